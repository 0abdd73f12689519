//! Tests the Bully algorithm on real processes. The algorithm is correct only if every node that does not respond is
//! dead.

use crate::common::{Scratch, harness, object, shown};

#[apply(case)]
fn bully_is_valid_while_nodes_only_crash() {
    let scratch = Scratch::new("bully-kill");
    let args = ["test", "--system", "bully", "--faults", "kill:leader", "--time-limit", "10", "--json"];
    let output =
        harness(scratch.path(), &args).args(["--seed=1", "--rate=100"]).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let object = object(&output);
    assert!(
        object["leader_changes"].as_u64() >= Some(2),
        "another node takes over, and the restarted node becomes leader again: {object}"
    );
    let judged = object["findings"].as_array().expect("a list");
    for name in ["linearizable", "election-safety"] {
        assert!(judged.iter().any(|f| f["checker"] == name && f["verdict"] == "valid"), "{name}: {object}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn both_sides_of_a_partition_elect_a_coordinator() {
    let scratch = Scratch::new("bully-partition");
    let args = ["test", "--system", "bully", "--scenario", "returning-leader", "--keep-going", "--json"];
    let output = harness(scratch.path(), &args).arg("--seed=1").output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(1), "{}", shown(&output));
    let object = object(&output);
    let judged = object["findings"].as_array().expect("a list");
    let split = judged.iter().find(|finding| finding["checker"] == "election-safety").expect("it applies");
    assert_eq!(split["verdict"], "invalid", "{object}");
    assert!(split["summary"].as_str().is_some_and(|summary| summary.contains("each led term")), "{split}");
}
