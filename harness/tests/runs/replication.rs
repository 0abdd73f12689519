//! Tests the modes of replication on real processes.

use serde_json::Value as Json;

use crate::common::{Scratch, harness, object, shown};

/// Runs a command that must end with this status, and returns its JSON output.
fn run(name: &str, words: &str, status: i32) -> Json {
    let scratch = Scratch::new(name);
    let args = words.split_whitespace().chain(["--json", "--seed=1"]).collect::<Vec<_>>();
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(status), "{}", shown(&output));
    object(&output)
}

/// Checks that the mode `lossy` loses writes, and that the mode `safe` does not.
fn check_losses(lossy: &str, safe: &str) {
    let summary = run(lossy, &format!("suite replication {lossy} {safe} --runs 1"), 0);
    let lost = |name: &str| {
        let mut cases = summary["cases"].as_array()?.iter();
        cases.find(|case| case["name"].as_str().and_then(|text| text.split(',').next()) == Some(name))?["samples"]["1"]["values"]["lost_writes"].as_f64()
    };
    assert_eq!(
        [lossy, safe].map(|name| lost(name).map(|lost| lost > 0.0)),
        [Some(true), Some(false)],
        "{summary}"
    );
}

#[apply(case)]
fn overlapping_quorums_with_read_repair_are_linearizable() {
    test_runner::require_program("python3");
    run(
        "quorum",
        "test --system quorum --nodes 3 --param w=all,r=1 --faults none --time-limit 2 --rate 50",
        0,
    );
}

#[apply(case)]
#[ignore = "takes up to 20 s"]
fn quorums_that_do_not_overlap_are_not_linearizable() {
    let run =
        run("quorum-one", "test --system quorum --param w=1,r=1 --scenario first-node-cut-off --rate 60", 1);
    let findings = run["findings"].as_array().expect("a list");
    assert!(findings.iter().any(|f| f["checker"] == "linearizable" && f["verdict"] == "invalid"), "{run}");
}

#[apply(case)]
#[ignore = "downloads MySQL"]
fn semi_synchronous_replication_loses_rows_after_its_timeout() {
    check_losses("mysql-semi-sync-1s", "mysql-semi-sync");
}

#[apply(case)]
#[ignore = "downloads Kafka"]
fn an_unclean_election_loses_committed_records() {
    check_losses("kafka-two-unclean", "kafka-two-clean");
}
