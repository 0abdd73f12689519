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
/// votes. The function returns `None` if the system has removed voters by itself.
///
/// A winner has all committed entries, but may not have applied the last change among them. So a removal may
/// matter even after its heal, until a later one has been committed. A replacement has two entries, so
/// a winner knows at least the first, and needs a majority of the new voters.
pub(super) fn electorates(evidence: &Evidence) -> impl Fn(Time, Time) -> Option<Configurations> {
    let nodes = &evidence.expectations.nodes;
    let counts = logged_counts(evidence);
    let mut removals = disturbances(evidence);
    removals.retain(|fault| !fault.effect.removed.is_empty());

    move |began, won| {
        let since = oldest_possible_view(&removals, began);
        let period = since.max(booted_at(evidence))..=won;
        for &(at, count) in counts.iter().filter(|(at, _)| period.contains(at)) {
            let has_shrunk_by_itself = count as usize + changed_voters_at(&removals, at) < nodes.len();
            if has_shrunk_by_itself {
                return None;
            }
        }

        let possible =
            possible_voters(nodes, removals.iter().filter(|fault| fault.touches(since, won)), since, won);
        possible.iter().all(|voters| !voters.is_empty()).then_some(possible)
    }
}

/// The earliest time whose configuration a campaign that `began` at this time may still use: the start of the
/// last committed removal, or the end of the last committed replacement.
fn oldest_possible_view(removals: &[Disturbance], began: Time) -> Time {
    let mut since = 0;
    for fault in removals.iter().filter(|fault| fault.is_known_until(began)) {
        if let Some(committed) = fault.removed_at().filter(|&at| at <= began) {
            let is_replacement = !fault.effect.arrived.is_empty();
            since = since.max(if is_replacement { committed } else { fault.began });
        }
    }
    since
}

/// The number of voters that faults may have taken out of the configuration at this time.
fn changed_voters_at(removals: &[Disturbance], at: Time) -> usize {
    let in_force = removals.iter().filter(|fault| fault.touches(at, at));
    in_force.map(|fault| fault.effect.removed.len() + fault.effect.arrived.len()).sum()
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
