//! Tests a scenario that does not reach its required situations, on real processes.

use std::fs;

use crate::common::{Scratch, harness, object, shown};

#[test]
fn a_scenario_that_misses_its_situations_is_unknown() {
    let scratch = Scratch::new("nothing");
    let file = scratch.path().join("calm.toml");
    let text = r#"
        about = "a link is slow for a short time, and a node is expected to campaign because of it"
        must = "A node campaigns."
        may = ""
        must_not = ""
        nodes = 3
        time_limit_s = 4
        situations = ["campaign-against-working-leader", { reach = "leader-stepped-down", when = ["no-check-quorum"] }]
        [[bounds]]
        measure = "leader_changes"
        at_least = 1
        because = "the file says so"
        [[steps]]
        at_ms = 500
        duration_ms = 1000
        fault = "delay"
        target = "follower"
        params = { delay_ms = 10, jitter_ms = 0 }
        trigger = { when = "leader-known", within_ms = 3000 }
    "#;
    fs::write(&file, text).expect("it is ours");
    let file = file.to_str().expect("a temporary path is text");
    let args = ["test", "--seed", "3", "--json", "--scenario", file];
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(2), "{}", shown(&output));
    let findings = object(&output)["findings"].to_string();
    assert!(findings.contains("situation campaign-against-working-leader was not reached"), "{findings}");
    assert!(
        !findings.contains("leader-stepped-down"),
        "this situation is required only for other settings: {findings}"
    );
    assert!(
        findings.contains("leader_changes was 0, but at least 1 was expected: the file says so"),
        "{findings}"
    );
}
