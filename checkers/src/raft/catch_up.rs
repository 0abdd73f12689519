//! Finds voters and learners that stay at one index for a long time, while the nodes around them commit.
//!
//! The end of a run does not show this, because a promotion, an election or a restart often repairs such a
//! member. The limit is long enough for real processes, and the indexes come from a trace or from status
//! responses.

use evidence::connectivity::StablePeriod;
use evidence::history::trace::{LogIndex, Place, Trace, TraceEvent};
use evidence::history::{MILLISECOND, NodeId, RunStage, Time};
use evidence::overload::counted_between;
use evidence::text::seconds;
use evidence::timeline::Health;
use evidence::{Evidence, receipts};

use super::Violations;
use crate::finding::Stall;

/// The lowest limit, in election timeouts. After many failed requests, hashicorp/raft waits for ten until the
/// next one.
const TIMEOUTS_MIN: u64 = 30;

/// An index that a node had reached.
#[derive(Clone, Copy)]
struct Report<'a> {
    at: Time,
    index: LogIndex,
    place: Place<'a>,
}

/// Returns the time within which a member that lags must advance.
pub(super) fn limit(evidence: &Evidence) -> Time {
    let expected = &evidence.expectations;
    let election_ms = expected.raft.map_or(0, |raft| raft.election_ms);
    let limit_ms = (expected.recovery_limit_ms / 2).max(election_ms.saturating_mul(TIMEOUTS_MIN));
    limit_ms.saturating_mul(MILLISECOND)
}

/// Adds a violation for each member and period in which it did not advance. Returns how many of these pairs
/// were judged.
pub(super) fn judge<'a>(evidence: &'a Evidence, violations: &mut Violations<'a>) -> usize {
    let history = &evidence.history;
    let Some(began) = history.stage_start(RunStage::Drive) else { return 0 };
    if !super::conditions::has_all_faults(evidence) {
        return 0;
    }

    // A link or a disk that is still faulty after its heal can keep any node behind.
    let healed = history.stage_start(RunStage::Recovery).unwrap_or(history.last_time());
    let healed = healed.min(receipts::in_doubt_from(history));

    let limit = limit(evidence);
    let mut periods = Health::from_evidence(evidence).periods(limit);
    periods.retain(|period| period.settled && began <= period.from && period.until <= healed);
    if periods.is_empty() {
        return 0;
    }

    let all: Vec<Vec<Report<'_>>> = evidence.traces.iter().map(|trace| reports(evidence, trace)).collect();
    let mut judged = 0;
    for period in &periods {
        for (trace, own) in evidence.traces.iter().zip(&all) {
            if own.is_empty() || !must_follow(period, trace.node()) {
                continue;
            }
            if committer(&all, period.from, period.until).is_some() {
                judged += 1;
            }

            for (last, from, until) in stalled_periods(evidence, own, period) {
                if counted_between(history, from, until) <= limit {
                    continue;
                }
                let Some(ahead) = committer(&all, until - limit, until) else { continue };
                if ahead.index <= last.index {
                    continue;
                }

                let role = if period.is_voter(trace.node()) { "voter" } else { "learner" };
                let text = vec![
                    format!(
                        "the {role} {} stayed at index {} from {} to {}, although no fault separated it from the leader",
                        trace.node(),
                        last.index,
                        seconds(from),
                        seconds(until)
                    ),
                    format!(
                        "{} had reached index {} at {}",
                        ahead.place.node(),
                        ahead.index,
                        seconds(ahead.at)
                    ),
                ];

                let reached =
                    own.iter().find(|report| report.index == last.index).map_or(from, |first| first.at);
                violations.add_stall(
                    Stall { node: Some(trace.node()), from: reached, until },
                    &[last.place, ahead.place],
                    text,
                );
                break;
            }
        }
    }
    judged
}

/// Returns whether the node is a member without a fault, and every possible leader can replicate to it.
fn must_follow(period: &StablePeriod, node: NodeId) -> bool {
    period.running.contains(&node)
        && !period.faulty.contains(&node)
        && !period.outside.contains(&node)
        && period.connected_majority().is_some()
        && period
            .possible_leaders()
            .all(|leader| period.well_connected(node, leader) && !period.faulty.contains(&leader))
}

fn reports<'a>(evidence: &Evidence, trace: &'a Trace) -> Vec<Report<'a>> {
    let is_traced = evidence.is_traced();
    let mut reports = Vec::new();
    for (place, event) in trace.events() {
        let index = match *event {
            TraceEvent::Progress(progress) if !is_traced => progress.reached(),
            TraceEvent::Commit { index, .. } | TraceEvent::Boot { snapshot_index: index, .. }
                if is_traced =>
            {
                Some(index)
            }
            _ => None,
        };
        reports.extend(index.map(|index| Report { at: evidence.time(place), index, place }));
    }
    reports
}

/// Returns the last report of each index, and the part of the period in which the node was certainly at this
/// index.
fn stalled_periods<'a>(
    evidence: &Evidence,
    reports: &[Report<'a>],
    period: &StablePeriod,
) -> Vec<(Report<'a>, Time, Time)> {
    let mut stalled_periods = Vec::new();
    let mut groups = reports.chunk_by(|one, next| one.index == next.index).peekable();
    while let Some(same) = groups.next() {
        let last = same[same.len() - 1];
        // A trace has every commit. A status says nothing about the time after it.
        let mut until = last.at;
        if evidence.is_traced() {
            until = groups.peek().map_or(Time::MAX, |next| next[0].at);
        }
        if same[0].at < period.until && until > period.from {
            stalled_periods.push((last, same[0].at.max(period.from), until.min(period.until)));
        }
    }
    stalled_periods
}

/// Of the nodes that still advanced in the second half of this time, returns the highest report from before
/// its start.
fn committer<'a>(all: &[Vec<Report<'a>>], from: Time, until: Time) -> Option<Report<'a>> {
    let advancing = all.iter().filter_map(|reports| {
        let latest = |at: Time| reports[..reports.partition_point(|report| report.at <= at)].last().copied();
        if latest(until)?.index > latest(from.midpoint(until))?.index { latest(from) } else { None }
    });
    advancing.max_by_key(|report| report.index)
}
