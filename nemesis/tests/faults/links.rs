//! Tests of the network faults on in-memory links: which links change, which evidence is recorded, and what
//! remains after the heal.

use std::time::Duration;

use evidence::history::{NodeId, Outcome};
use nemesis::cluster::{ActiveFault, Cluster, Links};
use nemesis::faults::{FAULTS, Fault, heal};
use sandbox::net::{Link, Rule};

use crate::cluster::{Flaw, TestCluster};
use crate::common::{assert_outcome, healed, healed_with_others, in_parallel, injected};

fn link(from: u16, to: u16) -> Link {
    Link::new(NodeId(from), NodeId(to))
}

/// Every fault that cuts links.
fn partitions() -> impl Iterator<Item = &'static Fault> {
    FAULTS.iter().copied().filter(|fault| fault.group == "partitions")
}

/// Every fault that impairs packets.
fn impairment() -> impl Iterator<Item = &'static Fault> {
    FAULTS.iter().copied().filter(|fault| {
        fault.group == "packets" && fault.takes_links && !["hold", "reset-connections"].contains(&fault.name)
    })
}

#[test]
fn a_partition_cuts_its_links_and_no_others() {
    let mut cluster = TestCluster::new(3);
    let (receipt, mut active) = injected(&mut cluster, "partition", &[2]);
    assert_eq!(cluster.cuts(), "n1→n2 n2→n1 n2→n3 n3→n2");
    assert_outcome(&receipt, Outcome::Installed, "probe n2→n3: did not arrive within 30ms");
    assert_outcome(&receipt, Outcome::Installed, "switch counters n2→n3: blocked 0 → 1");
    assert_outcome(&receipt, Outcome::Installed, "probe n1→n3, not cut: arrived");

    cluster.traffic(link(2, 3));
    let receipt = healed(&mut cluster, &mut active);
    assert_eq!(cluster.cuts(), "");
    assert_outcome(&receipt, Outcome::Installed, "switch counters n2→n3: blocked 1, delivered 0 while cut");
    assert_outcome(&receipt, Outcome::Installed, "probe n2→n3: arrived");
}

#[test]
fn every_partition_of_every_size_is_verified_in_time_and_heals_completely() {
    for fault in partitions() {
        for size in [2, 3, 4, 5, 7].into_iter().filter(|&size| size >= fault.nodes_min) {
            let mut cluster = TestCluster::new(size);
            let (receipt, mut active) = injected(&mut cluster, fault.name, &[1]);
            assert_outcome(&receipt, Outcome::Installed, "blocked 0 → 1");
            let waited = cluster.waited.get();
            assert!(waited < Duration::from_millis(500), "{} of {size} waits for {waited:?}", fault.name);
            assert_eq!(cluster.cuts().split(' ').count(), active.cut.len());

            let receipt = healed(&mut cluster, &mut active);
            assert_outcome(&receipt, Outcome::Installed, "arrived");
            assert_eq!(cluster.cuts(), "", "{} of {size}", fault.name);
            assert!(active.is_empty());
        }
    }
}

#[test]
fn one_way_leaves_the_other_way_open() {
    let mut cluster = TestCluster::new(3);
    let (receipt, _) = injected(&mut cluster, "partition-one-way", &[1]);
    assert_eq!(cluster.cuts(), "n1→n2 n1→n3");
    assert_outcome(&receipt, Outcome::Installed, "probe n2→n1, not cut: arrived");
    assert_outcome(&receipt, Outcome::Installed, "probe n3→n1, not cut: arrived");
}

#[test]
fn a_cut_that_does_nothing_is_indeterminate() {
    in_parallel(partitions(), |fault| {
        let mut cluster = TestCluster::new(5).with(Flaw::CutIgnored);
        let (receipt, _) = injected(&mut cluster, fault.name, &[1]);
        assert_outcome(&receipt, Outcome::Indeterminate, "blocked 0 → 0");
    });
}

#[test]
fn a_cut_that_leaks_in_one_direction_is_indeterminate() {
    let mut cluster = TestCluster::new(3).with(Flaw::CutLeaksUpwards);
    let (receipt, _) = injected(&mut cluster, "partition", &[2]);
    assert_outcome(&receipt, Outcome::Indeterminate, "probe n2→n3: arrived");
    assert_outcome(&receipt, Outcome::Indeterminate, "probe n3→n2: did not arrive");
}

#[test]
fn a_leak_that_no_probe_found_is_detected_at_the_heal() {
    let mut cluster = TestCluster::new(5);
    let (receipt, mut active) = injected(&mut cluster, "partition", &[1, 2]);
    assert_eq!(receipt.outcome, Outcome::Installed);
    cluster.flaw = Flaw::CutLeaksUpwards;
    cluster.traffic(link(2, 5));
    cluster.flaw = Flaw::None;
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(
        &receipt,
        Outcome::Indeterminate,
        "switch counters n2→n5: blocked 0, delivered 1 while cut",
    );
}

#[test]
fn a_leak_while_the_cut_is_being_verified_is_detected_at_the_heal() {
    let mut cluster = TestCluster::new(3).with(Flaw::CutLeaksWhileProbed);
    let (_, mut active) = injected(&mut cluster, "partition", &[2]);
    cluster.flaw = Flaw::None;
    let receipt = healed(&mut cluster, &mut active);
    let leaked = receipt.evidence.iter().find(|evidence| evidence.label() == "switch counters n3→n2");
    assert_ne!(leaked.expect("every cut link is counted").seen, "blocked 0, delivered 0 while cut");
    assert_eq!(receipt.outcome, Outcome::Indeterminate);
}

#[test]
fn a_dead_network_is_no_partition() {
    let mut cluster = TestCluster::new(3).with(Flaw::NetworkDead);
    let (receipt, _) = injected(&mut cluster, "partition", &[2]);
    assert_outcome(&receipt, Outcome::Indeterminate, "probe n1→n3, not cut: did not arrive within 2s");
}

#[test]
fn a_heal_that_does_nothing_is_indeterminate() {
    let mut cluster = TestCluster::new(2).with(Flaw::OpenIgnored);
    let (_, mut active) = injected(&mut cluster, "partition", &[1]);
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "probe n1→n2: no probe arrived, attempts: 40");
}

#[test]
fn a_link_cut_twice_opens_with_the_second_heal() {
    let mut cluster = TestCluster::new(3);
    let (_, mut first) = injected(&mut cluster, "partition", &[1]);
    let (receipt, mut second) = injected(&mut cluster, "partition", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "probe n1→harness, not cut: arrived");
    assert_eq!(cluster.cuts(), "n1→n2 n1→n3 n2→n1 n2→n3 n3→n1 n3→n2");

    let receipt = healed_with_others(&mut cluster, &mut first, &second);
    assert_outcome(&receipt, Outcome::Installed, "n1→n2 stays cut because of another fault");
    assert_eq!(cluster.cuts(), "n1→n2 n2→n1 n2→n3 n3→n2");
    healed(&mut cluster, &mut second);
    assert_eq!(cluster.cuts(), "");
}

#[test]
fn a_cut_does_not_change_the_impairment_of_a_link() {
    let mut cluster = TestCluster::new(2);
    let impairment = Rule { delay: Duration::from_millis(5), ..Rule::default() };
    cluster.set(link(1, 2), impairment);
    let (_, mut active) = injected(&mut cluster, "partition", &[1]);
    assert_eq!(cluster.rule(link(1, 2)), Rule { block: true, ..impairment });
    healed(&mut cluster, &mut active);
    assert_eq!(cluster.rule(link(1, 2)), impairment);
    heal::everything(&mut cluster, &[].into()).expect("nothing is refused");
    assert_eq!(cluster.cuts(), "", "the final heal also removes impairments");
}

#[test]
fn cutting_nothing_is_skipped() {
    let mut cluster = TestCluster::new(3);
    let (receipt, _) = injected(&mut cluster, "partition", &[1, 2, 3]);
    assert_outcome(&receipt, Outcome::Skipped, "there is no link to cut between the targets");
}

#[test]
fn a_link_stays_cut_for_the_second_fault_when_the_first_is_healed() {
    let mut cluster = TestCluster::new(3);
    let (_, mut first) = injected(&mut cluster, "partition", &[1]);
    let (receipt, second) = injected(&mut cluster, "partition-one-way", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "did not arrive");
    heal::changes(&mut cluster, &mut first, &second).expect("it is up");
    assert_eq!(cluster.cuts(), "n1→n2 n1→n3");
}

#[test]
fn impairment_that_does_nothing_is_indeterminate() {
    in_parallel(impairment(), |fault| {
        let mut cluster = TestCluster::new(3);
        let (receipt, active) = injected(&mut cluster, fault.name, &[1]);
        assert_outcome(&receipt, Outcome::Indeterminate, " 0 of ");
        assert!(!active.impairment.is_empty(), "{}", fault.name);
    });
}

#[test]
fn impairment_on_links_that_another_fault_has_cut_is_indeterminate() {
    let mut cluster = TestCluster::new(2);
    let (_, _cut) = injected(&mut cluster, "partition", &[1]);
    let (receipt, _) = injected(&mut cluster, "loss", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "another fault has cut all of these links");
}

#[test]
fn two_impairments_on_a_link_combine_and_heal_independently() {
    let mut cluster = TestCluster::new(2);
    let loss = "loss:percent=50:direction=out";
    let (_, mut first) = injected(&mut cluster, loss, &[1]);
    let (_, mut second) = injected(&mut cluster, "delay:delay_ms=20:jitter_ms=0:direction=out", &[1]);
    let (_, mut third) = injected(&mut cluster, loss, &[1]);
    let rule = cluster.rule(link(1, 2));
    assert_eq!((rule.loss, rule.delay), (0.75, Duration::from_millis(20)));

    let others = ActiveFault::union([&second, &third]);
    let receipt = healed_with_others(&mut cluster, &mut first, &others);
    assert_outcome(&receipt, Outcome::Installed, "n1→n2 stays affected by other faults");
    let rule = cluster.rule(link(1, 2));
    assert_eq!((rule.loss, rule.delay), (0.5, Duration::from_millis(20)));
    healed_with_others(&mut cluster, &mut second, &third);
    assert_eq!(cluster.rule(link(1, 2)).delay, Duration::ZERO);
    let receipt = healed(&mut cluster, &mut third);
    assert_outcome(&receipt, Outcome::Installed, "probe n1→n2, must be unaffected: the switch lost 0 of 100");
    assert_eq!(cluster.cuts(), "");
}

#[test]
fn cut_and_impairment_on_a_link_heal_independently() {
    let mut cluster = TestCluster::new(2);
    let (_, mut impairment) = injected(&mut cluster, "loss", &[1]);
    let (_, mut cut) = injected(&mut cluster, "partition", &[1]);
    healed_with_others(&mut cluster, &mut impairment, &cut);
    assert_eq!(cluster.rule(link(1, 2)), Rule::BLOCK);
    healed(&mut cluster, &mut cut);
    assert_eq!(cluster.cuts(), "");
}

#[test]
fn a_constrained_election_leaves_one_node_that_sees_a_majority() {
    let mut cluster = TestCluster::new(5);
    let (receipt, active) = injected(&mut cluster, "constrained-election", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "an outage is permitted");
    let sees =
        |node: u16| (1..=5).filter(|&other| other == node || !cluster.rule(link(node, other)).block).count();
    let mut seen = (1..=5).map(sees).collect::<Vec<_>>();
    assert_eq!(seen[0], 1);
    seen.sort_unstable();
    assert_eq!(seen, [1, 2, 2, 2, 4]);
    assert_eq!(active.cut.len(), cluster.cuts().split(' ').count());
}

#[test]
fn clients_are_cut_from_the_target_until_the_final_heal() {
    let mut cluster = TestCluster::new(3);
    let (receipt, _) = injected(&mut cluster, "partition-clients", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "probe n2→harness: did not arrive");
    assert_eq!(cluster.cuts(), "n2→harness harness→n2");
    heal::everything(&mut cluster, &[].into()).expect("nothing is refused");
    assert_eq!(cluster.cuts(), "");
}

#[test]
fn the_final_heal_also_repairs_what_no_active_fault_has_recorded() {
    let mut cluster = TestCluster::new(3);
    let (_, _) = injected(&mut cluster, "partition-one-way", &[3]);
    let (_, _) = injected(&mut cluster, "pause", &[1]);
    let (_, _) = injected(&mut cluster, "kill", &[2]);
    let receipt = heal::everything(&mut cluster, &[].into()).expect("nothing is refused");
    assert_outcome(&receipt, Outcome::Installed, "probe n3→n1: arrived");
    assert_outcome(&receipt, Outcome::Installed, "0 of 1 threads in state T after SIGCONT");
    assert_eq!(cluster.cuts(), "");
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 up");

    let links = cluster.links().expect("it has a switch");
    assert!(!links.rule(link(3, 1)).block);
}

#[test]
fn a_final_heal_that_leaves_a_link_cut_is_indeterminate() {
    let mut cluster = TestCluster::new(2).with(Flaw::OpenIgnored);
    let (_, _) = injected(&mut cluster, "partition-one-way", &[1]);
    let receipt = heal::everything(&mut cluster, &[].into()).expect("nothing is refused");
    assert_outcome(&receipt, Outcome::Indeterminate, "probe n1→n2: no probe arrived");
}
