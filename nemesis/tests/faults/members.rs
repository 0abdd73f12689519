//! Tests of the faults that need failpoints, membership changes or leadership transfers.

use evidence::history::{NodeId, Outcome, Source};
use nemesis::cluster::{Processes, Suffrage};
use nemesis::faults::{FaultError, Needs, heal};

use crate::cluster::{Flaw, TestCluster};
use crate::common::{assert_outcome, healed, healed_with_others, inject, injected};

/// The members as text, for example `n1 n2 (n3)`. Members without a vote are in parentheses.
fn members(cluster: &TestCluster) -> String {
    let shown = cluster.members.iter().map(|(node, suffrage)| match suffrage {
        Suffrage::Voter => node.to_string(),
        Suffrage::Learner => format!("({node})"),
        Suffrage::Leaving => format!("[{node}]"),
    });
    shown.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_node_dies_at_its_failpoint_and_is_started_again() {
    let mut cluster = TestCluster::new(2);
    let (receipt, mut active) = injected(&mut cluster, "crash-at", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "armed to crash at ");
    assert_outcome(&receipt, Outcome::Installed, "ended");
    assert_eq!(cluster.states(), "n1 up, n2 down");
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, "a new process");
    assert_eq!(cluster.states(), "n1 up, n2 up");
    assert!(active.is_empty());
}

#[test]
fn a_failpoint_that_is_never_reached_is_no_crash() {
    let mut cluster = TestCluster::new(1).with(Flaw::FailpointsNotReached);
    let (receipt, active) = injected(&mut cluster, "crash-at", &[1]);
    assert_outcome(&receipt, Outcome::Skipped, "did not crash: it did not reach ");
    assert!(active.is_empty());
    assert_eq!(cluster.states(), "n1 up");
}

#[test]
fn if_the_drawn_failpoint_is_not_reached_any_other_is_used() {
    let mut cluster = TestCluster::new(1).with(Flaw::SingleFailpointNotReached);
    let (receipt, _) = injected(&mut cluster, "crash-at", &[1]);
    assert_outcome(&receipt, Outcome::Installed, " or ");
    assert_eq!(cluster.states(), "n1 down");
}

#[test]
fn a_system_without_the_required_capability_is_an_error() {
    let mut cluster = TestCluster::new(3);
    cluster.has_system = false;
    assert!(matches!(
        inject(&mut cluster, "crash-at", &[1]).0,
        Err(FaultError::Unsupported(Needs::Failpoints))
    ));
    for fault in ["remove-member", "transfer-leadership", "wipe"] {
        assert!(
            matches!(inject(&mut cluster, fault, &[1]).0, Err(FaultError::Unsupported(Needs::Membership))),
            "{fault}"
        );
    }
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 up");
}

#[test]
fn a_member_is_removed_while_it_runs_and_has_its_vote_again_after_the_heal() {
    let mut cluster = TestCluster::new(3);
    let before = cluster.pid(NodeId(2));
    let (receipt, mut active) = injected(&mut cluster, "remove-member", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "n2 members reported by n1 n3: n1 n3");
    assert_eq!((members(&cluster).as_str(), cluster.pid(NodeId(2))), ("n1 n3", before));

    let other = active.clone();
    let receipt = healed_with_others(&mut cluster, &mut active.clone(), &other);
    assert_outcome(&receipt, Outcome::Installed, "stays removed because of another fault");
    assert_eq!(members(&cluster), "n1 n3");

    // Another fault in force does not delay the promotion.
    let (_, cut) = injected(&mut cluster, "partition", &[3]);
    let receipt = healed_with_others(&mut cluster, &mut active, &cut);
    assert_outcome(&receipt, Outcome::Installed, "n2 members reported by n1 n2 n3: n1 n2 n3");
    assert_eq!(members(&cluster), "n1 n2 n3");
    assert!(active.is_empty());
}

#[test]
fn a_removed_node_is_not_asked_for_the_members() {
    let mut cluster = TestCluster::new(5);
    let (_, mut first) = injected(&mut cluster, "remove-member", &[1]);
    let (receipt, mut second) = injected(&mut cluster, "remove-member", &[3]);
    assert_outcome(&receipt, Outcome::Installed, "n3 members reported by n2 n4 n5: n2 n4 n5");
    healed(&mut cluster, &mut second);
    let receipt = healed(&mut cluster, &mut first);
    assert_outcome(&receipt, Outcome::Installed, "n1 members reported by n1 n2 n3 n4 n5: n1 n2 n3 n4 n5");
}

#[test]
fn a_replacement_takes_the_learners_first_and_its_heal_makes_all_nodes_voters() {
    let mut cluster = TestCluster::new(5);
    cluster.members.insert(NodeId(4), Suffrage::Learner);
    let (receipt, mut active) = injected(&mut cluster, "replace-members", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "n1 n3 n4 n5");
    assert_eq!(active.effect().arrived, [NodeId(4)].into());
    healed(&mut cluster, &mut active);

    let (_, mut active) = injected(&mut cluster, "replace-members", &[1, 2]);
    assert_eq!(members(&cluster), "n3 n4 n5");
    assert_eq!(active.effect().arrived, [NodeId(4), NodeId(5)].into());
    healed(&mut cluster, &mut active);
    assert_eq!(members(&cluster), "n1 n2 n3 n4 n5");
    assert!(active.is_empty());
}

#[test]
fn a_replacement_stays_open_if_the_lists_cannot_show_its_end() {
    for (flaw, is_open) in [(Flaw::None, false), (Flaw::JointHidden, true)] {
        let mut cluster = TestCluster::new(5).with(flaw);
        let (receipt, active) = injected(&mut cluster, "replace-members", &[2]);
        assert_outcome(&receipt, Outcome::Installed, "n1 n3 n4 n5");
        assert_eq!(active.effect().abandoned, is_open);
    }
}

#[test]
fn a_heal_repeats_the_request_of_a_change_that_has_stayed_joint() {
    let mut cluster = TestCluster::new(3);
    cluster.members.insert(NodeId(2), Suffrage::Leaving);
    let receipt = heal::everything(&mut cluster, &[NodeId(2)].into()).unwrap();
    assert_outcome(&receipt, Outcome::Installed, "n1 n2 n3");

    let mut cluster = TestCluster::new(3).with(Flaw::MembersFixed);
    cluster.members.insert(NodeId(2), Suffrage::Leaving);
    let receipt = heal::everything(&mut cluster, &[NodeId(2)].into()).unwrap();
    assert!(receipt.has(Source::StillJoint), "{receipt:?}");
}

#[test]
fn the_last_voter_is_not_removed() {
    let mut cluster = TestCluster::new(3);
    injected(&mut cluster, "remove-member", &[1, 2]);
    for fault in ["remove-member", "wipe"] {
        let (receipt, _) = injected(&mut cluster, fault, &[3]);
        assert_outcome(&receipt, Outcome::Indeterminate, "it is the last voter");
    }
    assert_eq!(members(&cluster), "n3");
}

#[test]
fn members_that_do_not_change_are_detected() {
    let mut cluster = TestCluster::new(3).with(Flaw::MembersFixed);
    let (receipt, _) = injected(&mut cluster, "remove-member", &[2]);
    assert_outcome(&receipt, Outcome::Indeterminate, "not applied within 10000 ms; n1: n1 n2 n3; n2: ");

    let mut cluster = TestCluster::new(3);
    let (_, mut active) = injected(&mut cluster, "remove-member", &[2]);
    cluster.flaw = Flaw::MembersFixed;
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "not applied within 60000 ms; n1: n1 n3; ");
}

#[test]
fn the_final_heal_gives_removed_members_their_vote_back() {
    let mut cluster = TestCluster::new(3);
    cluster.members.insert(NodeId(2), Suffrage::Learner);
    cluster.members.remove(&NodeId(3));
    let removed = [NodeId(2), NodeId(3)].into();
    let receipt = heal::everything(&mut cluster, &removed).expect("nothing is refused");
    assert_outcome(&receipt, Outcome::Installed, "n3 members reported by n1 n2 n3: n1 n2 n3");
}

#[test]
fn nodes_that_did_not_receive_their_removal_get_their_vote_back() {
    let mut cluster = TestCluster::new(5).with(Flaw::RemovedNodesUnaware);
    cluster.members.remove(&NodeId(1));
    cluster.members.remove(&NodeId(2));
    let removed = [NodeId(1), NodeId(2)].into();
    let receipt = heal::everything(&mut cluster, &removed).expect("nothing is refused");
    assert_outcome(&receipt, Outcome::Installed, "n2 members reported by n1 n2 n3 n4 n5: n1 n2 n3 n4 n5");
}

#[test]
fn leadership_is_transferred_to_another_node() {
    let mut cluster = TestCluster::new(3);
    let (receipt, active) = injected(&mut cluster, "transfer-leadership", &[1]);
    let leader = cluster.leader.get().expect("there is a leader");
    assert_ne!(leader, NodeId(1));
    assert_outcome(&receipt, Outcome::Installed, &format!("{leader} traces: {leader} leads"));
    assert!(active.is_empty(), "there is nothing to heal");
}

#[test]
fn a_removal_is_sent_to_the_next_leader_if_the_first_does_not_respond() {
    let mut cluster = TestCluster::new(5).with(Flaw::LeaderDoesNotRespond);
    let (receipt, _) = injected(&mut cluster, "remove-member", &[3]);
    assert_outcome(&receipt, Outcome::Installed, "n3 members reported by n1 n2 n4 n5: n1 n2 n4 n5");
}

#[test]
fn if_a_node_refuses_to_lead_another_one_is_chosen() {
    let mut cluster = TestCluster::new(3).with(Flaw::SuccessorRefuses);
    let (receipt, _) = injected(&mut cluster, "transfer-leadership", &[1]);
    assert_outcome(&receipt, Outcome::Installed, " leads");
    assert!(cluster.refuses.is_some() && cluster.refuses != cluster.leader.get());
}

#[test]
fn a_transfer_that_does_nothing_is_indeterminate() {
    let mut cluster = TestCluster::new(3).with(Flaw::TransferIgnored);
    let (receipt, _) = injected(&mut cluster, "transfer-leadership", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "traces: n1 leads");
}

#[test]
fn a_removal_that_only_a_cut_off_leader_reports_is_not_installed() {
    let mut cluster = TestCluster::new(5).with(Flaw::RemovalNotCommitted);
    let (receipt, active) = injected(&mut cluster, "remove-member", &[3]);
    assert_outcome(&receipt, Outcome::Indeterminate, "n1: n1 n2 n4 n5; n2: n1 n2 n3 n4 n5; ");
    assert!(active.removed.contains(&NodeId(3)), "it may be committed later, so the heal restores it");
}

#[test]
fn a_transfer_that_timed_out_is_not_installed_if_the_node_is_elected_later() {
    let mut cluster = TestCluster::new(3).with(Flaw::TransferTimesOut);
    let (receipt, _) = injected(&mut cluster, "transfer-leadership", &[1]);
    assert_ne!(cluster.leader.get(), Some(NodeId(1)), "the named node leads");
    assert_outcome(&receipt, Outcome::Indeterminate, "leader transfer took too long");
}

#[test]
fn a_wiped_node_is_removed_and_becomes_a_member_again() {
    let mut cluster = TestCluster::new(3);
    let (receipt, mut active) = injected(&mut cluster, "wipe", &[3]);
    assert_outcome(&receipt, Outcome::Installed, "n3 waitid: signal 9 (SIGKILL)");
    assert_eq!((members(&cluster).as_str(), &cluster.wiped), ("n1 n2", &vec![NodeId(3)]));
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 down");
    healed(&mut cluster, &mut active);
    assert_eq!(members(&cluster), "n1 n2 n3");
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 up");
}

#[test]
fn a_member_that_cannot_be_removed_keeps_its_data() {
    let mut cluster = TestCluster::new(3).with(Flaw::MembersFixed);
    let (receipt, _) = injected(&mut cluster, "wipe", &[3]);
    assert_outcome(&receipt, Outcome::Indeterminate, "not applied within 10000 ms");
    assert!(cluster.wiped.is_empty());
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 up");
}
