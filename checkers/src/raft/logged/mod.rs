//! The parts of Raft's rules that the logs and the status responses of a system without a trace can show.
//!
//! A log is weaker evidence than a trace. A node may log an action before it is durable or after it is over, and the time
//! of a line is the time at which the harness read it. So these checks rely on terms and indexes where they can, and each
//! finding names the part of its promise that it leaves unchecked.

pub(super) mod entries;
pub(super) mod timers;
pub(super) mod votes;

use crate::evidence::Evidence;
use crate::evidence::restorations::restorations;
use crate::history::trace::{Place, Role, TraceEvent};
use crate::history::{Event, NodeId, Phase, Time};

const NO_ENTRIES: &str = "a log does not show the entries of a node";
const NOT_FIXED: &str = "the voters changed, and a log does not show which of them a node counts";

/// Returns the time at which the boot was over. Before it, the cluster may have had fewer members.
fn booted_at(evidence: &Evidence) -> Time {
    evidence.history.phase_start(Phase::Drive).unwrap_or(0)
}

/// Returns a function that numbers the cluster of an event. Terms and indexes begin again after a restoration.
fn clusters(evidence: &Evidence) -> impl Fn(Place<'_>) -> usize {
    let restorations = restorations(&evidence.history);
    move |place| restorations.partition_point(|restored| restored.began <= evidence.time(place))
}

/// Returns all nodes if they were the voters of a system without a trace since the boot, and otherwise none.
///
/// Only the configurations of leaders count, because a restarted node logs old ones again.
pub(super) fn fixed_voters(evidence: &Evidence) -> &[NodeId] {
    let nodes = &evidence.expectations.nodes;
    let removes =
        |(_, event): &(_, Event)| matches!(event, Event::Fault { effect, .. } if !effect.removed.is_empty());
    if evidence.expectations.trace_coverage.is_everything()
        || evidence.history.incidents().iter().any(removes)
    {
        return &[];
    }
    let (mut counts, mut leads) = (Vec::new(), false);
    for (place, event) in evidence.events() {
        match *event {
            TraceEvent::Role { role, .. } => leads = role == Role::Leader,
            TraceEvent::Voters { count } if leads => counts.push((evidence.time(place), count)),
            _ => {}
        }
    }
    counts.sort_by_key(|(at, _)| *at);
    let in_force = counts.partition_point(|(at, _)| *at < booted_at(evidence)).saturating_sub(1);
    if counts[in_force..].iter().all(|(_, count)| *count == nodes.len() as u64) { nodes } else { &[] }
}
