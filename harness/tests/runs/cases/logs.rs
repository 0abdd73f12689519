//! Logs that are late, silent, coloured or unfinished, and the patterns that read them.

use super::Checkout;

const ONE_NODE: &str = "--nodes 1 --faults none --time-limit 1 --rate 50";

#[apply(case)]
#[ignore = "second tier"]
fn a_log_that_falls_silent_passes_no_scenario() {
    let checkout = Checkout::new("silent-log");
    // The logs end with the first fault, however long the boot takes.
    let filter = "while read -r line && ! grep -q receipt {data}/../../../history.jsonl; do echo $line; done";
    checkout.write("silent.toml", &checkout.edited("log-falls-silent.toml", "timeout 3 cat", filter));
    let text = checkout.run(2, "test --system silent.toml --scenario highest-node-flaps --pre-vote on --election-timeout 600ms --speed 2 --seed 1 --rate 50");
    assert!(text.contains("a log is late or silent"), "{text}");
    assert_eq!(checkout.finding("bounds")["verdict"], "unknown");
}

#[apply(case)]
fn a_buffered_log_is_not_judged_by_its_times() {
    // In real time, a slow boot could use up the period of the buffer.
    test_runner::require(test_runner::Needs::Steps);
    let checkout = Checkout::new("buffered-log");
    let text = checkout.run(2, "test --system buffered-log.toml --nodes 1 --faults none --time-limit 6 --rate 20 --election-timeout 300ms --mode stepped --seed 1");
    assert!(text.contains("when no log showed a leader"), "{text}");
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "missing-evidence");
}

#[apply(case)]
fn colours_do_not_hide_a_lost_term() {
    let checkout = Checkout::new("coloured");
    checkout.run(1, "test --system coloured.toml --scenario one-kill.toml --seed 1 --rate 100");
    assert_eq!(checkout.finding("monotone")["anomalies"][0]["kind"], "term-lost-at-a-restart");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_finding_quotes_its_line_and_pattern_even_without_a_newline() {
    let checkout = Checkout::new("old-term-line");
    let unfinished =
        checkout.edited("old-term-line.toml", r"%s\\n", r"\\n%s").replace("'became leader term=11'", "");
    checkout.write("unfinished.toml", &unfinished);
    for system in ["old-term-line.toml", "unfinished.toml"] {
        let text = checkout.run(1, &format!("test --system {system} {ONE_NODE}"));
        assert!(text.contains("n1 logged: replication ends term=9"), "{text}");
        assert!(text.contains("stepping down|replication ends"), "{text}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn negative_numbers_compare_and_a_pid_is_not_json() {
    let checkout = Checkout::new("small-languages");
    let tables = r#"
[requires]
"nodes - 5 < 0" = "-4 is not below 0"
[[steps]]
command = ["echo", 'kv[123]: {"term":7}']
expect = "/term"
"#;
    checkout.write("mine.toml", &(checkout.read("node.toml") + tables));
    checkout.run(0, &format!("test --system mine.toml {ONE_NODE}"));
}

#[apply(case)]
fn a_node_that_restarts_with_term_0_is_not_valid() {
    let checkout = Checkout::without_python("amnesia");
    let text =
        checkout.run(2, "test --system ./amnesia.toml --scenario ./n3-restarts.toml --rate 30 --seed 1");
    assert!(text.contains("n3 logged term 0 after a restart") && text.contains("`loaded term 0`"), "{text}");
    assert_eq!(checkout.finding("monotone")["doubts"][0]["reason"], "contrary-evidence");
}

#[apply(case)]
#[ignore = "second tier"]
fn digests_that_never_become_comparable_are_not_valid() {
    let checkout = Checkout::without_python("incomparable");
    let text =
        checkout.run(2, "test --system ./incomparable.toml --nodes 3 --faults none --time-limit 1 --rate 50");
    assert!(text.contains("n1: index 1; n2: index 2; n3: index 3"), "{text}");
}
