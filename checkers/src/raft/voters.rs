//! The voters of a system whose log does not show its configurations.

use evidence::Evidence;
use evidence::connectivity::{Configurations, possible_voters};
use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::trace::{Role, TraceEvent};
use evidence::history::{Event, NodeId, RunStage, Time};

use crate::finding::Finding;

pub(super) const NOT_FIXED: &str = "the voters changed, and a log does not show which of them a node counts";

/// Returns the time at which the boot was over. Before it, the cluster may have had fewer members.
pub(super) fn booted_at(evidence: &Evidence) -> Time {
    evidence.history.stage_start(RunStage::Drive).unwrap_or(0)
}

/// Returns all nodes of a system without a trace, and the time until which they were its voters.
pub(super) fn fixed_voters(evidence: &Evidence) -> (&[NodeId], Time) {
    let nodes = &evidence.expectations.nodes;
    if evidence.is_traced() {
        return (&[], Time::MAX);
    }
    let removals = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
        Event::Fault { began, effect, .. } if !effect.removed.is_empty() => Some(*began),
        _ => None,
    });
    let counts = logged_counts(evidence);
    let in_force = counts.partition_point(|(at, _)| *at < booted_at(evidence)).saturating_sub(1);
    let changed =
        counts[in_force..].iter().find(|(_, count)| *count != nodes.len() as u64).map(|(at, _)| *at);
    // The log shows a change only after it has taken effect. If no fault has requested it, its start is
    // unknown.
    match removals.min() {
        Some(removed) if changed.is_none_or(|changed| removed <= changed) => (nodes, removed),
        _ if changed.is_none() => (nodes, Time::MAX),
        _ => (&[], 0),
    }
}

/// Returns the numbers of voters that leaders have logged, in order. A follower that restarts logs old ones
/// again.
fn logged_counts(evidence: &Evidence) -> Vec<(Time, u64)> {
    let mut counts = Vec::new();
    let mut leads = false;
    for (place, event) in evidence.events() {
        match *event {
            TraceEvent::Role { role, .. } => leads = role == Role::Leader,
            TraceEvent::Voters { count } if leads => counts.push((evidence.time(place), count)),
            _ => {}
        }
    }
    counts.sort_by_key(|(at, _)| *at);
    counts
}

/// Returns a function for the configurations with which a campaign between two times may have counted its
/// votes. That returns `None` if the system has removed voters by itself.
///
/// A winner has all committed entries, but may not have applied the last change among them. So a removal may
/// matter even after its heal, until a later one has been committed. A replacement has two entries, so
/// a winner knows at least the first, and needs a majority of the new voters.
pub(super) fn electorates(evidence: &Evidence) -> impl Fn(Time, Time) -> Option<Configurations> {
    let counts = logged_counts(evidence);
    let mut removals = disturbances(evidence);
    removals.retain(|fault| !fault.effect.removed.is_empty());
    move |began, won| {
        let committed = removals
            .iter()
            .filter(|fault| fault.is_known_until(began) && fault.removed_at().is_some_and(|at| at <= began));
        let settled = |fault: &Disturbance| {
            fault.removed_at().filter(|_| !fault.effect.arrived.is_empty() && fault.is_known_until(began))
        };
        let since = committed.map(|fault| settled(fault).unwrap_or(fault.began)).max().unwrap_or(0);
        let may_matter = |fault: &&Disturbance| fault.touches(since, won);
        let possible =
            possible_voters(&evidence.expectations.nodes, removals.iter().filter(may_matter), since, won);
        let is_requested = |&(at, count): &(Time, u64)| {
            let removed = removals
                .iter()
                .filter(|fault| fault.touches(at, at))
                .map(|fault| fault.effect.removed.len() + fault.effect.arrived.len());
            count as usize + removed.sum::<usize>() >= evidence.expectations.nodes.len()
        };
        let mut logged = counts.iter().filter(|(at, _)| (since.max(booted_at(evidence))..=won).contains(at));
        (logged.all(is_requested) && possible.iter().all(|voters| !voters.is_empty())).then_some(possible)
    }
}

/// Names the part of a run that a check has left out because the voters changed.
pub(super) fn while_fixed(evidence: &Evidence, finding: Finding, promise: &str) -> Finding {
    match fixed_voters(evidence).1 {
        Time::MAX => finding,
        0 => finding.skipped_if(true, NOT_FIXED),
        _ if finding.is_skipped() => finding,
        _ => finding.without(&format!("{promise} after a change of members"), NOT_FIXED),
    }
}
