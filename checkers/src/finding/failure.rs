//! Groups the violations and unexpected exits of a run into failures.
//!
//! One bug often violates many rules: a node forgets its term, so a term has two leaders, so a write is lost,
//! so a node panics. Each of these is a *symptom*. A *failure* is a leading symptom with those that can be
//! its consequences.
//!
//! The grouping only arranges reports, and decides no verdict. A symptom is listed separately, unless it was
//! proven after the leading symptom began and the table in [`ViolationGroup::can_cause`] connects the two.
//! Only findings are needed, not the evidence.

use evidence::history::{NodeId, Time};
use serde::{Deserialize, Serialize};

use super::{DamageKind, Finding, Violation, ViolationKind};

/// Where and when a violation occurred.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The affected nodes, beginning with the one that showed the violation. All nodes for an outage.
    pub nodes: Vec<NodeId>,
    /// The earliest time at which it can have begun, such as that of the lost write or of the last progress;
    /// 0 if it is unknown.
    pub onset_ns: Time,
    /// The time at which its proof was complete.
    pub proven_ns: Time,
}

/// The violations of one checker that have the same kind and identity.
#[derive(Clone, Debug)]
pub struct ViolationGroup<'a> {
    /// The finding that contains them.
    pub finding: &'a Finding,
    /// The one that was proven first.
    pub violation: &'a Violation,
    /// The nodes that any of them affects.
    pub nodes: Vec<NodeId>,
    /// When the last one was proven.
    until: Time,
}

/// Returns the failures of a run, the most harmful first, and otherwise the earliest. The first symptom of
/// each one leads: it is the likely origin of the others.
pub fn failures(findings: &[Finding]) -> Vec<Vec<ViolationGroup<'_>>> {
    let mut rest = symptoms(findings);
    let mut failures = Vec::new();
    while !rest.is_empty() {
        let mut failure = vec![rest.remove(next_lead(&rest))];
        while let Some(next) = rest.iter().position(|next| next.can_follow(&failure)) {
            failure.push(rest.remove(next));
        }
        failures.push(failure);
    }
    failures.sort_by_key(|failure| {
        let worst = failure.iter().map(|symptom| symptom.violation.kind.harm()).min();
        (worst, failure[0].violation.proven())
    });
    failures
}

/// Returns the position of the symptom that leads the next failure.
///
/// If each of two symptoms can be the consequence of the other, the first in the list leads. Which one was
/// noticed first would differ between the runs of one bug.
fn next_lead(symptoms: &[ViolationGroup<'_>]) -> usize {
    let mut lead = symptoms.iter().position(|symptom| symptom.can_lead(symptoms)).unwrap_or(0);
    // Two checkers notice a lost term, and the order of their findings differs between runs too. So their
    // names decide.
    if symptoms[lead].violation.kind == ViolationKind::TermLostAtARestart {
        for (position, other) in symptoms.iter().enumerate() {
            if other.violation.kind == ViolationKind::TermLostAtARestart
                && other.finding.checker < symptoms[lead].finding.checker
                && other.can_lead(symptoms)
            {
                lead = position;
            }
        }
    }
    lead
}

/// Returns the symptoms in the causal order of their findings, and those of one finding in a fixed order.
fn symptoms(findings: &[Finding]) -> Vec<ViolationGroup<'_>> {
    let mut symptoms = Vec::new();
    for finding in findings {
        let mut rest: Vec<_> =
            finding.violations.iter().filter(|violation| violation.kind.is_symptom()).collect();
        rest.sort_by_key(|violation| violation.kind);
        while let Some(&first) = rest.first() {
            let mut same: Vec<_> = rest
                .extract_if(.., |other| other.kind == first.kind && other.identity == first.identity)
                .collect();
            same.sort_by_key(|violation| violation.proven());
            let mut symptom = ViolationGroup { finding, violation: same[0], nodes: Vec::new(), until: 0 };
            for extent in same.iter().flat_map(|violation| &violation.extent) {
                symptom.nodes.extend(&extent.nodes);
                symptom.until = extent.proven_ns;
            }
            symptom.nodes.sort_unstable();
            symptom.nodes.dedup();
            symptoms.push(symptom);
        }
    }
    symptoms
}

impl ViolationGroup<'_> {
    /// Returns the onset of the first violation, and the time at which it was proven.
    pub fn period(&self) -> Option<(Time, Time)> {
        self.violation.extent.as_ref().map(|extent| (extent.onset_ns, extent.proven_ns))
    }

    /// Returns whether this symptom can also be the cause of each one that can have caused it.
    fn can_lead(&self, all: &[Self]) -> bool {
        all.iter().all(|other| !other.can_cause(self) || self.can_cause(other))
    }

    /// Returns whether this symptom can be another consequence within a failure.
    fn can_follow(&self, failure: &[Self]) -> bool {
        failure[0].precedes(self) && failure.iter().any(|known| known.can_cause(self))
    }

    /// Returns whether this symptom had begun when the other one was proven.
    fn precedes(&self, other: &Self) -> bool {
        let (Some((onset, proven)), Some((_, other_proven))) = (self.period(), other.period()) else {
            return false;
        };
        // An unknown onset must not cover every earlier crash and election of the run.
        let needs_proof = onset == 0
            && matches!(
                other.violation.kind.damage_kind(),
                DamageKind::Crash | DamageKind::Timer | DamageKind::Election
            );
        other_proven >= if needs_proof { proven } else { onset }
    }

    /// Returns whether the other symptom can be a consequence of this one.
    fn can_cause(&self, other: &Self) -> bool {
        use DamageKind::{Answer, Bound, Crash, Election, Events, Lag, Outage, State, Timer};
        // The history of another tool may name no nodes.
        let shares_a_node =
            self.nodes == other.nodes || other.nodes.iter().any(|node| self.nodes.contains(node));
        let has_all_nodes = other.nodes.iter().all(|node| self.nodes.contains(node));
        let overlaps = other.period().is_some_and(|(onset, _)| onset <= self.until);
        let is_possible = match (self.violation.kind.damage_kind(), other.violation.kind.damage_kind()) {
            // Replication spreads a damaged state. Elections, outages and bounds concern the whole cluster.
            (State, _)
            | (Timer | Election, Election)
            | (Crash, Outage)
            | (Timer | Election | Crash | Lag | Outage, Bound) => true,
            (Answer, Answer) | (Events, Events) | (Timer, Timer) => shares_a_node,
            (Crash, Lag) => has_all_nodes,
            // These leave nothing behind when they end.
            (Timer | Lag | Outage, Lag) => overlaps && has_all_nodes,
            // A needless election ends within the limit of an outage, but a stuck leader causes both.
            (Timer | Outage, Outage) | (Outage, Election) => overlaps,
            _ => false,
        };
        is_possible && self.precedes(other)
    }
}
