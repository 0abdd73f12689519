//! Describes a fault: whom it hit, how, how hard and for how long.
//!
//! The words follow from the recorded effect of the fault and not from its name, so a new fault needs no change here.

use std::collections::BTreeSet;

use evidence::Evidence;
use evidence::disturbance::Disturbance;
use evidence::history::{Event, EventIndex, NodeId, Source, Time};

use super::{Fact, FactKind, listed, tenths};

/// Among several targets, this role is not worth a word.
pub(super) const FOLLOWER: &str = "follower";
/// More cut links than this are only counted.
const LINKS_MAX: usize = 4;

/// Returns the role that a node had when the fault began, such as `leader`, if the evidence shows it.
type Roles<'a> = &'a dyn Fn(NodeId) -> Option<&'static str>;

/// Returns the fact about a fault. The narrative ends at `end`.
pub(super) fn fact(evidence: &Evidence, fault: &Disturbance, role: Roles<'_>, end: Time) -> Fact {
    let (subject, mut predicate) = clause(evidence, fault, role);
    if let Some(ended) = fault.ended.filter(|ended| *ended <= end && !fault.effect.is_empty()) {
        predicate += &format!(" for {}", tenths(ended.saturating_sub(fault.began)));
    }
    // The clause says all about these plain faults. Any other is named, with the settings that give its strength.
    let settings = settings(evidence, fault);
    if !["partition", "partition-clients", "kill", "pause"].contains(&&*settings) {
        predicate += &format!(" ({settings})");
    }
    if !fault.shown {
        predicate += ", or at least the harness tried that";
    }
    Fact::of_cluster(fault.began, FactKind::Fault, &subject, predicate)
}

/// Returns the name of a fault with its settings, as a scenario writes them: `clock-rate:clock=both:rate_percent=10`.
pub(in crate::explain) fn settings(evidence: &Evidence, fault: &Disturbance) -> String {
    let mut text = fault.fault.clone();
    if let Some(Event::Fault { receipt, .. }) = incident(evidence, fault.event) {
        for params in receipt.evidence.iter().filter(|seen| seen.source == Source::Params) {
            text += &format!(":{}", params.seen);
        }
    }
    text
}

/// Returns when the heal of a fault began. Its nodes can act from then on, long before the evidence of the heal is complete.
pub(super) fn heal_began(evidence: &Evidence, fault: &Disturbance) -> Option<Time> {
    match fault.heal.and_then(|heal| incident(evidence, heal)) {
        Some(Event::Fault { began, .. }) => Some(*began),
        _ => fault.ended,
    }
}

fn incident(evidence: &Evidence, index: EventIndex) -> Option<&Event> {
    let incidents = evidence.history.incidents();
    let position = incidents.binary_search_by_key(&index, |(own, _)| *own).ok()?;
    Some(&incidents[position].1)
}

/// Whether the fault cuts exactly the links between its targets and all other nodes, in both directions.
pub(super) fn isolates(evidence: &Evidence, fault: &Disturbance) -> bool {
    let mut links = BTreeSet::new();
    for &target in &fault.nodes {
        for &other in evidence.expectations.topology().all().iter().filter(|node| !fault.nodes.contains(node))
        {
            links.extend([(target, other), (other, target)]);
        }
    }
    !links.is_empty() && links == fault.effect.cut
}

/// Returns the subject and the predicate.
fn clause(evidence: &Evidence, fault: &Disturbance, role: Roles<'_>) -> (String, String) {
    let effect = &fault.effect;
    let targets = targets(evidence, &fault.nodes, role);
    let was = if fault.nodes.len() == 1 { "was" } else { "were" };
    if let Some(percent) = effect.clock_rate_percent {
        return (format!("the clock of {targets}"), format!("ran at {percent} %"));
    }
    if !effect.down.is_empty() {
        return (targets, format!("{was} down"));
    }
    if !effect.stopped.is_empty() {
        return (targets, format!("{was} paused"));
    }
    if isolates(evidence, fault) {
        return (targets, format!("{was} cut off from the other nodes"));
    }
    if !effect.cut.is_empty() {
        return cut_links(&effect.cut);
    }
    if !effect.unreachable.is_empty() {
        return ("the clients".to_owned(), format!("were cut off from {targets}"));
    }
    if !effect.removed.is_empty() && !effect.abandoned {
        return (targets, format!("{was} removed from the voters"));
    }
    let kinds = [
        (&effect.faulty_disk, "a faulty disk"),
        (&effect.impaired, "a fault"),
        (&effect.skewed, "a wrong clock"),
    ];
    let what = match kinds.into_iter().find(|(nodes, _)| !nodes.is_empty()) {
        _ if !effect.impaired_links.is_empty() => "impaired links",
        _ if !effect.impaired_clients.is_empty() => "impaired links to the clients",
        Some((_, what)) => what,
        None => "a fault",
    };
    (targets, format!("had {what}"))
}

fn targets(evidence: &Evidence, nodes: &[NodeId], role: Roles<'_>) -> String {
    if nodes.is_empty() {
        return "the cluster".to_owned();
    }
    if nodes.len() > 1 && nodes.len() == evidence.expectations.topology().all().len() {
        return "all nodes".to_owned();
    }
    let mut names = Vec::new();
    for &node in nodes {
        names.push(match role(node) {
            Some(role) if role != FOLLOWER || nodes.len() == 1 => format!("the {role} {node}"),
            _ => node.to_string(),
        });
    }
    listed(&names)
}

fn cut_links(cut: &BTreeSet<(NodeId, NodeId)>) -> (String, String) {
    // A cut between two groups is easier to read than its links.
    let senders_to =
        |node| BTreeSet::from_iter(cut.iter().filter(|&&(_, to)| to == node).map(|&(from, _)| from));
    if let Some(&(one, other)) = cut.first() {
        let (near, far) = (senders_to(other), senders_to(one));
        let is_split = near.is_disjoint(&far)
            && cut.len() == 2 * near.len() * far.len()
            && near.iter().all(|&node| senders_to(node) == far)
            && far.iter().all(|&node| senders_to(node) == near);
        if is_split && cut.len() > 2 {
            let was = if near.len() == 1 { "was" } else { "were" };
            return (
                listed(&Vec::from_iter(near)),
                format!("{was} cut off from {}", listed(&Vec::from_iter(far))),
            );
        }
    }
    let mut links = Vec::new();
    for &(from, to) in cut {
        if !cut.contains(&(to, from)) {
            links.push(format!("{from}→{to}"));
        } else if from < to {
            links.push(format!("{from}↔{to}"));
        }
    }
    match links.len() {
        1 => (format!("the link {}", links[0]), "was cut".to_owned()),
        ..=LINKS_MAX => (format!("the links {}", listed(&links)), "were cut".to_owned()),
        number => (format!("{number} links"), "were cut".to_owned()),
    }
}
