//! Tests the Bully algorithm on real processes. The algorithm is correct only if every node that does not
//! respond is dead.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, QUICK, assert_contains};

#[apply(case)]
fn bully_is_valid_while_nodes_only_crash() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 1; kill leader; until successor; wait 1; heal; wait 3");
    let report = checkout.json(0, &format!("{QUICK} --system bully"));
    assert!(report["leader_changes"].as_u64() >= Some(2), "the restarted node leads again: {report}");
    checkout.assert_verdicts("valid", &["linearizable", "election-safety"]);
}

#[apply(case)]
fn both_sides_of_a_partition_elect_a_coordinator() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 1; partition all<->all; wait 4");
    assert_contains(
        &checkout.run(1, &format!("{QUICK} --system bully --keep-going --verbose")),
        &["each led term"],
    );
    checkout.assert_verdicts("invalid", &["election-safety"]);
}
