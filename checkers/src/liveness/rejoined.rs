//! Finds the nodes that have demonstrably rejoined their cluster. This is a part of [`super::recovery`].
//!
//! A follower that sends its clients to the leader can do so without ever receiving another entry. Two things
//! show that it does receive them: its own reports, or a write that could not be committed without it. For
//! such writes, `until rejoined` pauses the other followers.

use std::collections::BTreeSet;

use evidence::disturbance::disturbances;
use evidence::history::trace::TraceEvent;
use evidence::history::{Event, FaultAction, NodeId, Outcome, Source, Time};
use evidence::text::{joined, names, seconds};
use evidence::timeline::leadership_intervals;
use evidence::{Evidence, Exception, Observable, overload, script};

use crate::finding::{Doubt, UnknownReason};

/// Returns the members that have rejoined after the faults, the last of which was healed at this time.
pub(super) fn nodes(evidence: &Evidence, healed_at: Time) -> BTreeSet<NodeId> {
    // The checker `replication` lets no run pass in which the status of a node stays behind.
    if evidence.shows(Observable::Status) || were_all_needed(evidence) {
        return evidence.expectations.nodes.iter().copied().collect();
    }
    let mut rejoined = BTreeSet::new();
    for (place, event) in evidence.events() {
        if matches!(event, TraceEvent::Commit { .. }) && evidence.time(place) >= healed_at {
            rejoined.insert(place.node());
        }
    }
    rejoined
}

/// Whether each member has been needed for a write since the last fault of the schedule.
fn were_all_needed(evidence: &Evidence) -> bool {
    let history = &evidence.history;
    let last_test = script::steps(history.script()).rfind(|(_, step)| step.effect.needed_all);
    let is_scheduled = |event: &Event| {
        let Event::Fault { action: FaultAction::Inject, receipt, effect, .. } = event else { return false };
        receipt.outcome != Outcome::Skipped && !receipt.has(Source::RejoinTest) && !effect.is_empty()
    };
    let last_fault = history.incidents().iter().rfind(|(_, event)| is_scheduled(event));
    last_test.map(|(entry, _)| entry.index) > last_fault.map(|(index, _)| *index)
}

/// Returns a doubt if an election came between a pause of `until rejoined` and its write. A leader that
/// depends on a stuck follower steps down, and the election may cure that follower.
///
/// Only a pause that a timer could notice is recorded. On a store that is not slow, it follows a whole
/// recovery limit of failed attempts.
pub(super) fn doubt(evidence: &Evidence) -> Option<Doubt> {
    let mut tests = Vec::new();
    for (index, event) in evidence.history.incidents() {
        if matches!(event, Event::Fault { receipt, .. } if receipt.has(Source::RejoinTest)) {
            tests.push(*index);
        }
    }

    let leaders = leadership_intervals(evidence);
    for pause in disturbances(evidence).iter().filter(|fault| tests.contains(&fault.event)) {
        let Some(election) = leaders.iter().find(|leader| pause.touches(leader.from, leader.from)) else {
            continue;
        };

        let mut needed = evidence.expectations.nodes.clone();
        let leader = leaders.iter().rfind(|leader| leader.from < pause.began).map(|leader| leader.node);
        needed.retain(|&node| !pause.nodes.contains(&node) && Some(node) != leader);
        let text = format!(
            "{} may not have rejoined: while {} paused, no write was committed from {} until an election at {}",
            joined(&needed, " or "),
            names(&pause.nodes),
            seconds(pause.began),
            seconds(election.from)
        );

        if overload::occurred(&evidence.history, pause.began, election.from) {
            let text = format!("{text}, but the machine was overloaded");
            return Some(Doubt::new(UnknownReason::Overload, text).excused_by(Exception::Overload));
        }
        return Some(
            Doubt::new(UnknownReason::ContraryEvidence, text).excused_by(Exception::AmbiguousEvidence),
        );
    }
    None
}
