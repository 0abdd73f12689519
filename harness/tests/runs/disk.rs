//! Tests complete runs with disk faults. Runs of correct raft-kv must be valid, and a missing fsync must be found.

use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::Value as Json;
use test_runner::{Needs, require};

use crate::common::{Scratch, harness, object, shown};

fn run(results: &Path, faults: &str, more: &[&str]) -> Output {
    let mut args = vec!["test", "--faults", faults, "--json", "--seed", "3", "--rate", "100"];
    args.extend(more);
    harness(results, &args).output().expect("the harness starts")
}

/// The fault events in the history of the latest run.
fn faults(results: &Path) -> Vec<Json> {
    let text = fs::read_to_string(results.join("latest/history.jsonl")).expect("the run has a history");
    let events = text.lines().map(|line| serde_json::from_str::<Json>(line).expect("a line is an event"));
    events.filter(|event| event["type"] == "fault").collect()
}

#[apply(case)]
#[ignore = "second tier"]
fn correct_raft_survives_all_disk_faults() {
    require(Needs::Disks);
    let scratch = Scratch::new("disk-valid");
    let all = "power-loss,torn-write,disk-crash,disk-eio,fsync-error,disk-full,slow-fsync";
    let output = run(scratch.path(), all, &["--time-limit", "30"]);
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let node = scratch.path().join("latest/nodes/n1");
    assert!(
        !node.join("disk").exists() && !node.join("data").exists(),
        "the disks of a valid run are deleted"
    );
}

#[apply(case)]
fn a_missing_fsync_survives_kills_but_not_a_power_loss() {
    require(Needs::Disks);
    let scratch = Scratch::new("disk-no-fsync");
    let bug = ["--bug", "no-fsync", "--nodes", "3", "--time-limit", "12"];
    let output = run(scratch.path(), "kill:majority", &bug);
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));

    let output = run(scratch.path(), "power-loss:all:mode=ext4", &bug);
    assert_eq!(output.status.code(), Some(1), "{}", shown(&output));
    let findings = object(&output)["findings"].as_array().expect("a list").clone();
    let invalid = |checker: &str| {
        findings.iter().any(|finding| finding["checker"] == checker && finding["verdict"] == "invalid")
    };
    // The power loss also discards the votes of the last seconds.
    assert!(invalid("monotone"), "{}", shown(&output));
    let injected = faults(scratch.path());
    assert!(injected.iter().all(|fault| fault["fault"] == "power-loss" || fault["fault"] == "heal"));
    let data = scratch.path().join("latest/nodes/n1/data");
    assert!(fs::read_dir(data).expect("it is kept").count() > 0, "the disks of a failed run are kept");
    assert!(scratch.path().join("latest/nodes/n1/disk.log").is_file());
}
