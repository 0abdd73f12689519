//! Tests the systems in `examples/replication` on real processes.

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

/// Checks that the mode `lossy` loses writes in the scenario, and that the mode `safe` does not.
fn check_losses(lossy: &str, safe: &str, scenario: &str) {
    let summary = run(lossy, &format!("suite replication {lossy} {safe} --vary scenario={scenario}"), 0);
    let lost = |case: usize| summary["cases"][case]["samples"]["1"]["values"]["lost_writes"].as_f64();
    assert_eq!([0, 1].map(|case| lost(case).map(|lost| lost > 0.0)), [Some(true), Some(false)], "{summary}");
}

#[test]
fn overlapping_quorums_with_read_repair_are_linearizable() {
    if std::process::Command::new("python3").arg("--version").output().is_err() {
        eprintln!("skipped: this machine has no python3");
        return;
    }
    run(
        "quorum",
        "test --system quorum --nodes 3 --param w=all,r=1 --faults none --time-limit 2 --rate 50",
        0,
    );
}

#[test]
#[ignore = "takes up to 20 s"]
fn quorums_that_do_not_overlap_are_not_linearizable() {
    let run =
        run("quorum-one", "test --system quorum --param w=1,r=1 --scenario first-node-cut-off --rate 60", 1);
    let findings = run["findings"].as_array().expect("a list");
    assert!(findings.iter().any(|f| f["checker"] == "linearizable" && f["verdict"] == "invalid"), "{run}");
}

#[test]
#[ignore = "downloads MariaDB"]
fn semi_synchronous_replication_loses_rows_after_its_timeout() {
    check_losses("mariadb-semi-sync-1s", "mariadb-semi-sync", "first-node-cut-off");
}

#[test]
#[ignore = "downloads MariaDB and Galera"]
fn galera_keeps_its_rows_when_a_node_is_cut_off() {
    run("galera", "suite replication galera --vary scenario=first-node-cut-off", 0);
}

#[test]
#[ignore = "downloads ZooKeeper"]
fn an_unclean_election_loses_committed_records() {
    check_losses("isr-two-unclean", "isr-two-clean", "lagging-node-survives");
}
