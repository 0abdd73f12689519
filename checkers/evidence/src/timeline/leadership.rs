//! Leadership intervals: the periods in which a node considered itself leader, according to its trace.

use super::state::NodeState;
use crate::disturbance::disturbances;
use crate::history::{NodeId, Time};
use crate::trace::{Term, Trace};
use crate::{Evidence, Observable};

/// A period in which a node considered itself leader.
pub struct LeadershipInterval {
    /// The leader.
    pub node: NodeId,
    /// The term in which it led.
    pub term: Term,
    /// Whether the system has terms. Otherwise, `term` only orders the leaders.
    pub has_term: bool,
    /// The start of the period.
    pub from: Time,
    /// The end of the period; [`Time::MAX`] if no event shows the end.
    pub until: Time,
}

impl LeadershipInterval {
    /// Returns the term after a prefix such as ` of term `, or nothing for a system without terms.
    pub fn term_after(&self, prefix: &str) -> String {
        if self.has_term { format!("{prefix}{}", self.term) } else { String::new() }
    }

    /// Returns whether the node led at any time between `from` and `until`.
    pub fn touches(&self, from: Time, until: Time) -> bool {
        self.from <= until && self.until >= from
    }
}

/// Returns all leadership intervals in the traces, ordered by their start. A leadership interval ends when
/// the node records another role or term, or when its process ends for any reason.
pub fn leadership_intervals(evidence: &Evidence) -> Vec<LeadershipInterval> {
    let has_term = evidence.shows(Observable::Term);
    let mut intervals = Vec::new();
    for trace in &evidence.traces {
        let exits = untraced_exits(evidence, trace);
        let mut changes = evidence
            .timed(trace)
            .filter_map(|(at, event)| Some((at, NodeState::default().after(event)?)))
            .peekable();

        while let Some((from, state)) = changes.next() {
            if state.leads() {
                let next = changes.peek().map_or(Time::MAX, |(at, _)| *at);
                let until = exits.iter().copied().filter(|exit| *exit >= from).fold(next, Time::min);
                intervals.push(LeadershipInterval {
                    node: trace.node(),
                    term: state.term,
                    has_term,
                    from,
                    until,
                });
            }
        }
    }

    intervals.sort_by_key(|interval| (interval.from, interval.node));
    intervals
}

/// Returns the times when the processes of a node ended, according to the history. Returns an empty list if
/// the trace of the node contains these times.
pub(super) fn untraced_exits(evidence: &Evidence, trace: &Trace) -> Vec<Time> {
    if trace.records_exits() {
        return Vec::new();
    }
    let ended = disturbances(evidence).into_iter().filter(|known| known.effect.down.contains(&trace.node()));
    ended.map(|known| known.began).collect()
}
