//! Logs that are late, silent, rotated, coloured or unfinished, and the patterns that read them.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, with_store, with_toy, with_toy_on_disk};

const RESTART: &str = "--scenario one-kill.toml --mode stepped --seed 1 --rate 20";

const ONE_NODE: &str = "--mode stepped --seed 1 --nodes 1 --faults none --time-limit 1 --rate 50";

#[apply(case)]
fn a_log_that_falls_silent_passes_no_scenario() {
    let checkout = Checkout::new();
    let text = checkout.run(2, "test --system log-falls-silent.toml --scenario highest-node-flaps.toml --pre-vote on --election-timeout 600ms --seed 1 --rate 50");
    assert!(text.contains("a log is late or silent"), "{text}");
    assert_eq!(checkout.finding("coverage")["verdict"], "unknown");
    assert_ne!(checkout.finding("bounds")["verdict"], "valid");
}

#[apply(case)]
fn a_buffered_log_is_not_judged_by_its_times() {
    // In real time, a slow boot could use up the period of the buffer.
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let text = checkout.run(2, "test --system buffered-log.toml --nodes 1 --faults kill --time-limit 8 --rate 20 --election-timeout 900ms --mode stepped --seed 1");
    assert!(text.contains("when no log showed a leader"), "{text}");
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "missing-evidence");
}

#[apply(case)]
fn colours_do_not_hide_a_lost_term() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let text = checkout.run(1, &format!("test --system coloured.toml {RESTART} --verbose"));
    assert_contains(&text, &["had been in term 4", "the leader n1 was"]);
    assert_eq!(checkout.violations("monotone"), ["term-lost-at-a-restart"]);
}

#[apply(case)]
fn a_restarted_node_may_resume_its_term_or_announce_a_reset() {
    for line in ["starts = 1", "print('reset'); flaws = ['forget-term']"] {
        let checkout = with_store(2, line);
        checkout.edit("store.toml", "leader = { ", "leader = { reset = 'reset', ");
        let text = checkout.run(0, &format!("test --system store.toml {RESTART} --verbose"));
        assert_contains(&text, &["Not checked:", "logs match", "a connected majority serves"]);
    }
}

#[apply(case)]
fn a_node_that_restarts_with_term_0_is_not_valid() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let text = checkout.run(
        2,
        "test --system ./amnesia.toml --scenario ./n3-restarts.toml --mode stepped --rate 30 --seed 1",
    );
    assert!(text.contains("n3 logged term 0 after a restart") && text.contains("`loaded term 0`"), "{text}");
    assert_eq!(checkout.finding("monotone")["doubts"][0]["reason"], "contrary-evidence");
}

#[apply(case)]
fn a_finding_quotes_its_line_and_pattern_and_needs_the_end_of_that_line() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let unfinished =
        checkout.edited("old-term-line.toml", r"%s\\n", r"\\n%s").replace("'became leader term=11'", "");
    checkout.write("unfinished.toml", &unfinished);
    assert_contains(
        &checkout.run(2, &format!("test --system unfinished.toml {ONE_NODE}")),
        &["which had no end"],
    );

    let text = checkout.run(1, &format!("test --system old-term-line.toml {ONE_NODE}"));
    assert!(text.contains("n1 logged: replication ends term=9"), "{text}");
    let pattern = "stepping down|replication ends";
    assert!(!text.contains(pattern) && checkout.run(1, "explain").contains(pattern), "{text}");
}

#[apply(case)]
fn corrected_patterns_apply_to_a_copy_of_the_run() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.run(1, &format!("test --system old-term-line.toml {ONE_NODE}"));
    checkout.write("right.toml", &checkout.edited("old-term-line.toml", "|replication ends", ""));
    // Without its role, the line proves nothing. But the pattern of the term still calls it the node's own.
    assert!(
        checkout.run(2, "check results/latest --system right.toml").contains("`replication ends term=9`")
    );
    checkout.edit("right.toml", "term = 'term=", "term = '(?:leader|down) term=");
    assert!(
        checkout.run(0, "check results/latest --system right.toml").contains("one leader per term (2 terms)")
    );
    // The history of the copy has the new elections and the new verdict.
    let copies = checkout.find("results", "history.jsonl");
    let copy = copies.iter().find(|path| path.contains("-reread-2/")).expect("the second copy");
    checkout.write("sent.jsonl", &checkout.read(copy));
    assert!(checkout.run(0, "check sent.jsonl").contains("one leader per term (2 terms)"));
    checkout.run(1, "check results/latest --system old-term-line.toml");
    checkout.run(1, "check results/latest");

    checkout.remove("results/latest/nodes/n1/stderr.log");
    assert!(checkout.run(254, "check results/latest --system right.toml").contains("missing or shortened"));
}

#[apply(case)]
fn the_lines_of_rotated_and_truncated_log_files_are_read_once_on_any_disk() {
    require(Needs::Disks);
    let script = "
def log(mode, term):
    with open('raft.log', mode) as file: print('leads term', term, file=file)
    while f'term {term}' not in open(f'{sys.argv[1]}/../n1/stderr.log').read(): time.sleep(0.01)
if not os.path.exists('state'):
    with open('state', 'w') as file: file.write('x')
    log('a', 1)
    os.rename('raft.log', 'raft.log.1')
    log('a', 2)
    log('w', 3)
else: log('a', 4)";
    let fields = r"node.logs = 'raft.log'
node.sync_after_boot = true
leader = { term = 'term (\d+)', leader = 'leads', follower = 'follows' }";
    let checkout = with_toy_on_disk(fields, script);
    for (steps, terms) in [("until 30 answers", 3), ("until 30 answers; power-loss all; until injected", 4)] {
        checkout.write_steps(1, steps);
        checkout.run(0, "test --system mine.toml --seed 1 --rate 50 --scenario ./steps.toml");
        assert_eq!(checkout.finding("election-safety")["checked"]["terms"], terms);
        assert_eq!(checkout.read("results/latest/nodes/n1/stderr.log").lines().count(), terms);
    }
}

#[apply(case)]
fn a_status_shows_two_leaders_in_a_term() {
    require(Needs::Steps);
    let test =
        "test --system mine.toml --mode stepped --seed 1 --nodes 2 --rate 20 --faults none --time-limit 2";
    let fields = "leader = { status = 'GET /status{id}', term = '/term', leader = '/leads' }";
    let script = r#"open(f'{sys.argv[1]}/status{node}', 'wb', 0).write(b'{"term":%d,"leads":true}' % node)"#;
    let checkout = with_toy(fields, script);
    checkout.run(0, test);
    assert_eq!(checkout.finding("election-safety")["checked"]["terms"], 2);
    checkout.edit("mine.py", "% node", "% 7");
    assert!(checkout.run(1, test).contains("n1 and n2 each led term 7"));
}
