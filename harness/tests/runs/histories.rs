//! A history is enough: each command takes that one file, and says what it lacks.

use std::fs;
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use test_runner::{Needs, require};

use crate::support::{Checkout, assert_contains};

/// Moves the history of the latest run to another checkout, as the compressed file `bug.gz`.
fn sent(from: &Checkout, to: &Checkout) {
    let mut encoder =
        GzEncoder::new(fs::File::create(to.path("bug.gz")).expect("a file"), Compression::fast());
    encoder.write_all(from.read("results/latest/history.jsonl").as_bytes()).expect("a temporary file");
    encoder.finish().expect("a temporary file");
}

#[apply(case)]
fn a_lone_history_is_checked_explained_and_replayed_with_consent() {
    let (theirs, ours) = (Checkout::with_python(), Checkout::with_python());
    theirs.write("flaws", "lose-data");
    ours.write("flaws", "lose-data");
    theirs.run(1, "test --system ./store.toml --scenario ./one-kill.toml --seed 1 --rate 100");
    sent(&theirs, &ours);
    drop(theirs);
    assert_contains(
        &ours.run(1, "check bug.gz"),
        &["lost write", "the rules of Raft are not checked", "replay bug.gz"],
    );
    assert_contains(
        &ours.run(1, "explain bug.gz"),
        &["lost write", "kill of n1", "the rules of Raft are not checked"],
    );
    assert_contains(&ours.run(0, "report bug.gz"), &["bug.gz.html"]);
    assert_contains(&ours.read("bug.gz.html"), &["lost write", "harness shrink bug.gz"]);
    for command in ["replay", "shrink"] {
        assert_contains(&ours.run(254, &format!("{command} bug.gz")), &["--allow-programs"]);
    }
    let text = ours.run(1, "replay bug.gz --allow-programs --jobs 1");
    assert!(text.contains("the failure has recurred") && !text.contains("exact"), "{text}");
}

#[apply(case)]
#[ignore = "many runs"]
fn a_failure_that_only_the_logs_showed_is_taken_from_a_new_run() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.run(1, "test --system coloured.toml --scenario one-kill.toml --mode stepped --seed 1 --rate 20");
    sent(&checkout, &checkout);
    assert_contains(&checkout.run(0, "check bug.gz"), &["the rules of Raft are not checked"]);
    assert_contains(
        &checkout.run(1, "replay bug.gz --jobs 1"),
        &["a replay has failed", "shrink results/replay/"],
    );
    assert_contains(&checkout.run(0, "shrink bug.gz --jobs 1"), &["term lost at a restart", "kill n1"]);
}

#[apply(case)]
fn the_history_in_a_run_means_that_run_and_the_latest_run_is_the_default() {
    let checkout = Checkout::new();
    assert_contains(&checkout.run(254, "explain"), &["results/latest", "harness test"]);
    checkout.simulate(0, "--rate 10 --faults none --time-limit 2");
    for command in ["check", "explain"] {
        let of_run = checkout.run(0, &format!("{command} results/latest"));
        assert_eq!(checkout.run(0, command), of_run);
        assert_eq!(checkout.run(0, &format!("{command} results/latest/history.jsonl")), of_run);
    }
    assert_contains(&checkout.run(0, "report results/latest/history.jsonl"), &["report.html"]);
    assert_contains(&checkout.run(254, "shrink"), &["results/latest has no failure"]);
}

#[apply(case)]
fn missing_logs_cause_neither_an_alarm_nor_a_claim() {
    let checkout = Checkout::new();
    checkout.simulate(0, "--system black-box --rate 10 --faults kill,partition --time-limit 20");
    sent(&checkout, &checkout);
    let text = checkout.run(0, "check bug.gz --verbose");
    assert_contains(
        &text,
        &["one leader per term (the history came without the logs of its run)", "recovery ✓"],
    );
    assert!(!text.contains("election-safety ✓"), "{text}");

    // Only the logs could show that a correct cluster has this outage too.
    checkout.simulate(1, "--rate 10 --scenario outage-under-clock-step.toml --check-quorum off");
    sent(&checkout, &checkout);
    assert_contains(&checkout.run(2, "check bug.gz"), &["no update succeeded", "a log could excuse that"]);
}

#[apply(case)]
fn a_history_without_a_usable_plan_is_judged_but_not_run() {
    let checkout = Checkout::new();
    checkout.simulate(0, "--rate 10 --faults none --time-limit 2");
    let later =
        checkout.edited("results/latest/history.jsonl", r#""plan":{"format":4"#, r#""plan":{"format":99"#);
    checkout.write("history.jsonl", &later);
    assert_contains(&checkout.run(0, "check history.jsonl"), &["in format 99", "judged without a plan"]);
    assert_contains(&checkout.run(254, "replay history.jsonl"), &["has no plan", "plan.json"]);
}

#[apply(case)]
fn the_history_of_another_tool_is_explained_but_not_run() {
    let checkout = Checkout::new();
    for file in ["stale-read.edn", "porcupine-operations.json"] {
        assert_contains(&checkout.run(1, &format!("check {file}")), &["stale read"]);
        assert_contains(&checkout.run(1, &format!("explain {file}")), &["stale read", file]);
        checkout.run(0, &format!("report {file}"));
        assert_contains(&checkout.read(&format!("{file}.html")), &["stale read", "<svg"]);
        for command in ["replay", "shrink"] {
            assert_contains(&checkout.run(254, &format!("{command} {file}")), &["another tool recorded it"]);
        }
    }
}

#[apply(case)]
fn a_set_may_show_an_element_late_unless_the_user_says_otherwise() {
    let checkout = Checkout::new();
    assert_contains(&checkout.run(0, "check set-late-element.edn"), &["set-full", "after stale reads"]);
    checkout.run(1, "check set-late-element.edn --model set");
}

const HEADER: &str =
    r#"{"format":2,"kind":"history","origin_ns":0,"system":"raft-kv","workload":"register","seed":1}"#;

#[apply(case)]
fn a_damaged_line_is_an_error_and_an_incomplete_last_one_makes_the_verdict_unknown() {
    let without_value = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"x"}"#;
    let invocation = r#"{"time":1,"type":"invoke","process":0,"f":"read","key":"x"}"#;
    let completion = r#"{"time":2,"type":"ok","process":0,"reply":"read","value":null}"#;
    let checkout = Checkout::new();
    for (lines, status, expected) in [
        ([HEADER, without_value, HEADER, ""], 254, &["line 2", "`value`"][..]),
        ([HEADER, invocation, completion, r#"{"time":3,"ty"#], 2, &["warning"]),
    ] {
        checkout.write("sent/history.jsonl", &lines.join("\n"));
        assert_contains(&checkout.run(status, "check sent/history.jsonl"), expected);
        assert_eq!(checkout.read("sent/history.jsonl"), lines.join("\n"));
        assert_eq!(
            fs::read_dir(checkout.path("sent")).expect("a directory").count(),
            1,
            "no file was created"
        );
    }
}
