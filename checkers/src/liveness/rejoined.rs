//! Finds the nodes that have demonstrably rejoined their cluster. This is a part of [`super::recovery`].
//!
//! A follower that sends its clients to the leader can do so without ever receiving another entry. Two things
//! show that it does receive them: its own reports, or a write that could not be committed without it.

use std::collections::BTreeSet;

use evidence::disturbance::bare_majorities;
use evidence::history::trace::TraceEvent;
use evidence::history::{NodeId, Time, is_write};
use evidence::text::seconds;
use evidence::timeline::leadership_intervals;
use evidence::{Evidence, Exception, Observable};

use crate::finding::{Doubt, UnknownReason};

/// Returns the members that have rejoined after the faults, the last of which was healed at this time.
pub(super) fn nodes(evidence: &Evidence, healed_at: Time) -> BTreeSet<NodeId> {
    // The checker `replication` lets no run pass in which the status of a node stays behind.
    if evidence.shows(Observable::Status) {
        return evidence.expectations.nodes.iter().copied().collect();
    }
    let mut rejoined = needed_for_a_write(evidence);
    for (place, event) in evidence.events() {
        if matches!(event, TraceEvent::Commit { .. }) && evidence.time(place) >= healed_at {
            rejoined.insert(place.node());
        }
    }
    rejoined
}

/// Returns the time of the first election during the bare majorities. A leader that depends on a stuck
/// follower steps down, and the election may cure that follower. So later writes do not show that it had
/// rejoined.
fn election_at_the_end(evidence: &Evidence) -> Option<Time> {
    let partitions = bare_majorities(evidence);
    let period = partitions.first()?.began..partitions.last()?.ended?;
    leadership_intervals(evidence).iter().map(|leader| leader.from).filter(|at| period.contains(at)).min()
}

/// Returns a doubt if a Raft leader fell when it needed its followers, and they report nothing themselves. It
/// is no violation, because a follower may only have been slow to reconnect.
pub(super) fn doubt(evidence: &Evidence) -> Option<Doubt> {
    if evidence.shows(Observable::Status) || evidence.is_traced() || !evidence.shows(Observable::DurableTerm)
    {
        return None;
    }
    let text = format!(
        "a bare majority needed an election at {} before it could write, so one of its nodes may not have rejoined; `actions.status` would show that",
        seconds(election_at_the_end(evidence)?)
    );
    Some(Doubt::new(UnknownReason::NotExercised, text).excused_by(Exception::UnhealthyPeriod))
}

/// Returns the nodes of the bare majorities that have acknowledged a write.
fn needed_for_a_write(evidence: &Evidence) -> BTreeSet<NodeId> {
    let mut needed = BTreeSet::new();
    let next_election = election_at_the_end(evidence).unwrap_or(Time::MAX);
    for partition in bare_majorities(evidence) {
        let Some(period) = partition.certain_period() else { continue };
        let mut remaining = evidence.expectations.nodes.clone();
        remaining.retain(|node| !partition.nodes.contains(node));
        let is_bare = remaining.len() == evidence.expectations.nodes.len() / 2 + 1;
        let is_same_leader = period.end < next_election;
        let has_write = evidence.history.operations().iter().any(|write| {
            is_write(write) && period.start <= write.invoked_at && write.completed_at <= Some(period.end)
        });
        if is_bare && is_same_leader && has_write {
            needed.extend(remaining);
        }
    }
    needed
}
