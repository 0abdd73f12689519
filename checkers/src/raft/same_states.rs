//! Same states: all nodes have the same state at the same index.
//!
//! This checker compares digests of whole states, so it also finds wrong values that no client has read. The
//! result shows that nodes differ, but not which node is wrong.

use std::collections::BTreeMap;

use evidence::Observable;
use evidence::history::NodeId;
use evidence::history::trace::{Digest, LogIndex, Place, TraceEvent};
use evidence::text::{count, joined, names};
use evidence::{Evidence, Exception};

use crate::finding::{Budget, Checker, Doubt, Finding, Violation, ViolationForm, ViolationKind};
use crate::finding::{Opportunities, UnknownReason};

/// Checks that the nodes end in the same state.
pub const CHECKER: Checker = Checker {
    name: "same-states",
    about: "nodes report the same digest of their state at the same index",
    promise: Some("nodes end in the same state"),
    // With complete traces, `state-machine-safety` compares the states after each entry.
    applies: |evidence| {
        !evidence.is_traced()
            || evidence.events().any(|(_, event)| {
                matches!(
                    event,
                    TraceEvent::State { .. }
                        | TraceEvent::UnsettledState { .. }
                        | TraceEvent::IncomparableStates { .. }
                )
            })
    },
    violation_form: ViolationForm::DifferenceAtTheEnd,
    needs: &[Observable::Digest],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let unsettled = evidence.events().find_map(|(_, event)| match *event {
        TraceEvent::UnsettledState { index, .. } => Some(index),
        _ => None,
    });

    let mut finding = compare(evidence);
    for (_, event) in evidence.events() {
        if let TraceEvent::IncomparableStates { positions } = event {
            let text = format!(
                "the nodes reported no comparable digests after the cluster had settled ({positions}); \
                 either `actions.digest` is wrong, or a node is stuck, lags behind or has different data"
            );
            finding = finding
                .doubting([Doubt::new(UnknownReason::ContraryEvidence, text)
                    .excused_by(Exception::AmbiguousEvidence)]);
        }
    }

    match unsettled {
        Some(index) if finding.proven_violations().next().is_none() => {
            let text = format!(
                "the digests differed at position {index} of the log, and then kept changing or could not be read; \
                 `actions.digest` should cover only the clients' data, or take `{{index}}`"
            );
            let doubt =
                Doubt::new(UnknownReason::ContraryEvidence, text).excused_by(Exception::AmbiguousEvidence);
            Finding::default().doubting([doubt])
        }
        _ => finding,
    }
}

fn compare(evidence: &Evidence) -> Finding {
    if reported_states(evidence).next().is_none() {
        return Finding::skipped("no node reported a digest of its state");
    }
    if evidence.expectations.nodes.len() == 1 {
        return Finding::skipped("the cluster has only one node");
    }

    let mut by_index: BTreeMap<LogIndex, Vec<(Place<'_>, Digest)>> = BTreeMap::new();
    for (place, index, state) in reported_states(evidence) {
        by_index.entry(index).or_default().push((place, state));
    }

    let mut violations = Vec::new();
    let mut compared = 0;
    for (index, states) in &by_index {
        compared += states.len() - 1;
        let (_, first) = states[0];
        if states.iter().all(|(_, state)| *state == first) {
            continue;
        }

        // If a majority agrees on a state, the headline names the nodes that differ from the majority.
        let mut groups: BTreeMap<Digest, Vec<NodeId>> = BTreeMap::new();
        for (place, state) in states {
            groups.entry(*state).or_default().push(place.node());
        }
        let headline = match groups.values().max_by_key(|nodes| nodes.len()) {
            Some(majority) if 2 * majority.len() > states.len() => {
                let others = states.iter().map(|(place, _)| place.node());
                let others = others.filter(|node| !majority.contains(node)).collect::<Vec<_>>();
                format!(
                    "the state of {} at position {index} of the log differs from that of {}",
                    names(&others),
                    names(majority)
                )
            }
            _ => {
                format!("the nodes have {} different states at position {index} of the log", groups.len())
            }
        };

        let each = states.iter().map(|(place, state)| format!("{}: {state}", place.node()));
        // The affected node is one with the rarest state.
        let rarest = states.iter().min_by_key(|(_, state)| groups[state].len());
        violations.push(Violation {
            at: rarest.map(|(place, _)| evidence.time(*place)),
            ..Violation::new(
                ViolationKind::DifferentStatesAfterTheSameIndex,
                std::iter::once(headline).chain(each).collect(),
                states.iter().map(|(place, _)| place.locate()).collect(),
            )
        });
    }

    let missing = missing(evidence);
    if violations.is_empty() && (compared == 0 || !missing.is_empty()) {
        let summary = match &missing[..] {
            [] => "not checked: no two nodes reported their state at the same index".to_owned(),
            missing => format!("not checked: no state reported by {}", joined(missing, " and ")),
        };
        return Finding::unknown(UnknownReason::MissingEvidence, summary);
    }

    let valid = format!("{} compared, all equal", count(compared, "state"));
    Finding::new(Opportunities::new(compared, "no states were compared"), violations, valid)
        .with_checked("states compared", compared)
}

fn reported_states(evidence: &Evidence) -> impl Iterator<Item = (Place<'_>, LogIndex, Digest)> {
    let events = evidence.events();
    events.filter_map(|(place, event)| match *event {
        TraceEvent::State { index, state } => Some((place, index, state)),
        _ => None,
    })
}

fn missing(evidence: &Evidence) -> Vec<NodeId> {
    let has_reported = |node: &NodeId| reported_states(evidence).any(|(place, ..)| place.node() == *node);
    evidence.expectations.nodes.iter().copied().filter(|node| !has_reported(node)).collect()
}
