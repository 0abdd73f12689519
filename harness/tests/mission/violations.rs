//! With a planted bug, raft-kv breaks each of the two main promises, and the right checker reports it.

use evidence::history::Time;

use crate::support::assert_contains;
use crate::{INVALID, run_scenario, with_scenario};

#[apply(case)]
fn two_leaders_in_one_term_are_caught() {
    // With this bug, one of three nodes is a majority, so each isolated follower elects itself.
    let checkout = with_scenario("partition n1<->n2, n1<->n3, n2<->n3; until 2 leader_changes within 60");
    let record = run_scenario(&checkout, INVALID, "--bug half-quorum --keep-going --recovery-limit 3s");
    checkout.assert_verdicts("invalid", &["election-safety"]);

    let leaders = record.leaders(0..Time::MAX);
    let has_rival = |&(node, term): &_| leaders.iter().any(|&(other, won)| other != node && won == term);
    assert!(leaders.iter().any(has_rival), "the traces show both leaders: {leaders:?}");
}

#[apply(case)]
fn a_stale_read_from_a_deposed_leader_is_caught() {
    // With this bug, a leader answers reads without asking a majority. Without CheckQuorum, it continues to
    // do so for as long as it is cut off. On a busy machine, its answer can take longer than a heal waits.
    let checkout =
        with_scenario("partition @old; until deposed_read within 60; until 10 answers by @old within 60");
    let record = run_scenario(&checkout, INVALID, "--bug stale-read --check-quorum off");
    checkout.assert_verdicts("invalid", &["linearizable"]);

    let old = record.injections()[0].nodes[0];
    assert_contains(&checkout.run(INVALID, "check results/latest"), &[&format!("stale read on {old}")]);
}
