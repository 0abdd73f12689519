//! Groups the violations and deaths of a run into failures.
//!
//! One bug often violates many rules: a node forgets its term, so a term has two leaders, so a write is lost, so a node
//! panics. Each of these is a *symptom*. A *failure* is a leading symptom with those that can be its consequences.
//!
//! The grouping only arranges reports, and decides no verdict. A symptom stands by itself, unless it was proven after the
//! lead began, and the table in [`Symptom::can_cause`] connects the two. Only findings are needed, not the evidence.

use evidence::history::{NodeId, Time};
use serde::{Deserialize, Serialize};

use super::{Anomaly, AnomalyKind, Finding};

/// Where and when an anomaly occurred.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The affected nodes, beginning with the one that showed the anomaly. All nodes for an outage.
    pub nodes: Vec<NodeId>,
    /// The earliest time at which it can have begun, such as that of the lost write or of the last progress; 0 if it is unknown.
    pub onset_ns: Time,
    /// The time at which its proof was complete.
    pub proven_ns: Time,
}

/// The anomalies of one checker that have the same kind and identity.
#[derive(Clone, Debug)]
pub struct Symptom<'a> {
    /// The finding that contains them.
    pub finding: &'a Finding,
    /// The one that was proven first.
    pub anomaly: &'a Anomaly,
    /// The nodes that any of them affects.
    pub nodes: Vec<NodeId>,
    /// When the last one was proven.
    until: Time,
}

/// Returns the failures of a run, the most harmful first, and otherwise the earliest. The first symptom of each one leads: it
/// is the likely origin of the others.
pub fn failures(findings: &[Finding]) -> Vec<Vec<Symptom<'_>>> {
    let mut rest = symptoms(findings);
    let mut failures = Vec::new();
    while !rest.is_empty() {
        // If each of two symptoms can be the consequence of the other, the causal order of the findings decides. Which one was
        // noticed first differs between the runs of one bug.
        let is_lead =
            |one: &Symptom<'_>| rest.iter().all(|other| !other.can_cause(one) || one.can_cause(other));
        let first = rest.iter().position(is_lead).unwrap_or(0);
        // So does the order of two checkers that both notice a lost term.
        let twins = (first..rest.len()).filter(|&at| {
            [at, first].iter().all(|&one| rest[one].anomaly.kind == AnomalyKind::TermLostAtARestart)
                && is_lead(&rest[at])
        });
        let lead = twins.min_by_key(|&at| &rest[at].finding.checker).unwrap_or(first);
        let mut failure = vec![rest.remove(lead)];
        while let Some(next) = rest
            .iter()
            .position(|next| failure[0].precedes(next) && failure.iter().any(|known| known.can_cause(next)))
        {
            failure.push(rest.remove(next));
        }
        failures.push(failure);
    }
    failures.sort_by_key(|failure| {
        let worst = failure.iter().map(|symptom| symptom.anomaly.kind.harm()).min();
        (worst, failure[0].anomaly.proven())
    });
    failures
}

fn symptoms(findings: &[Finding]) -> Vec<Symptom<'_>> {
    let mut symptoms = Vec::new();
    for finding in findings {
        let mut rest = Vec::from_iter(finding.anomalies.iter().filter(|anomaly| anomaly.kind.is_symptom()));
        rest.sort_by_key(|anomaly| anomaly.kind);
        while let Some(&first) = rest.first() {
            let mut same = Vec::from_iter(
                rest.extract_if(.., |other| other.kind == first.kind && other.identity == first.identity),
            );
            same.sort_by_key(|anomaly| anomaly.proven());
            let mut symptom = Symptom { finding, anomaly: same[0], nodes: Vec::new(), until: 0 };
            for extent in same.iter().flat_map(|anomaly| &anomaly.extent) {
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

impl Symptom<'_> {
    /// Returns the onset of the first anomaly, and the time at which it was proven.
    pub fn period(&self) -> Option<(Time, Time)> {
        self.anomaly.extent.as_ref().map(|extent| (extent.onset_ns, extent.proven_ns))
    }

    fn precedes(&self, other: &Self) -> bool {
        let (Some((onset, proven)), Some((_, other_proven))) = (self.period(), other.period()) else {
            return false;
        };
        // An unknown onset must not cover every earlier crash and election of the run.
        let needs_proof = onset == 0
            && matches!(
                other.anomaly.kind.damage_kind(),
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
        let is_possible = match (self.anomaly.kind.damage_kind(), other.anomaly.kind.damage_kind()) {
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

/// What a kind of anomaly shows to be wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DamageKind {
    /// A term, a vote, a log, the members or the data are damaged or forgotten.
    State,
    /// A response is wrong or unsafe, but the state may be intact.
    Answer,
    /// The events of a watch are wrong.
    Events,
    /// A rule of PreVote or CheckQuorum is broken. Safety does not depend on them.
    Timer,
    /// An election was needless.
    Election,
    /// A node panics, dies or spins.
    Crash,
    /// A node makes no progress.
    Lag,
    /// The cluster makes no progress.
    Outage,
    /// A measure of the whole run is out of bounds.
    Bound,
}

impl AnomalyKind {
    /// Returns whether it is a violation or a death.
    pub fn is_symptom(self) -> bool {
        self.is_violation() || self == Self::NodeExitedWithoutACrash
    }

    /// Returns whether a node or the cluster made no progress within a time limit.
    pub fn is_lack_of_progress(self) -> bool {
        self == Self::NodeSpins || matches!(self.damage_kind(), DamageKind::Lag | DamageKind::Outage)
    }

    /// The kinds are declared in sections, one for each [`DamageKind`].
    pub(crate) fn damage_kind(self) -> DamageKind {
        let sections = [
            (Self::NewLeaderAppendedNoNoOp, DamageKind::Answer),
            (Self::LostEvent, DamageKind::Events),
            (Self::LeaderWithoutAQuorum, DamageKind::Timer),
            (Self::TermJump, DamageKind::Election),
            (Self::NodePanicked, DamageKind::Crash),
            (Self::FollowerDoesNotCatchUp, DamageKind::Lag),
            (Self::WritesDidNotRecover, DamageKind::Outage),
            (Self::OutOfBounds, DamageKind::Bound),
        ];
        sections
            .iter()
            .rfind(|(first, _)| *first <= self)
            .map_or(DamageKind::State, |(_, damage_kind)| *damage_kind)
    }
}
