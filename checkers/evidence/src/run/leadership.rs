//! Leadership intervals: the periods in which a node considered itself leader, according to its trace.

use crate::history::trace::{Role, Term, Trace, TraceEvent};
use crate::history::{NodeId, Time};
use crate::run::Evidence;
use crate::run::disturbance::disturbances;

/// A period in which a node considered itself leader.
pub struct LeadershipInterval {
    /// The leader.
    pub node: NodeId,
    /// The term in which it led.
    pub term: Term,
    /// The start of the period.
    pub from: Time,
    /// The end of the period; [`Time::MAX`] if no event shows the end.
    pub until: Time,
}

impl LeadershipInterval {
    /// Returns whether the node led at any time between `from` and `until`.
    pub fn touches(&self, from: Time, until: Time) -> bool {
        self.from <= until && self.until >= from
    }
}

/// Returns all leadership intervals in the traces, ordered by their start. A leadership interval ends when the node
/// records another role or term, or when its process ends for any reason.
pub fn leadership_intervals(evidence: &Evidence) -> Vec<LeadershipInterval> {
    let mut intervals = Vec::new();
    for trace in &evidence.traces {
        let ends = recorded_ends(evidence, trace);
        let mut present: Option<(Term, Time)> = None;
        let mut end = |present: &mut Option<(Term, Time)>, at: Time| {
            let Some((term, from)) = present.take() else { return };
            let ended = ends.iter().copied().filter(|ended| *ended >= from).min();
            let until = ended.map_or(at, |ended| ended.min(at));
            intervals.push(LeadershipInterval { node: trace.node(), term, from, until });
        };
        for (at, event) in evidence.timed(trace) {
            if event.entered_term().is_some() || event.ends_process() {
                end(&mut present, at);
            }
            if let TraceEvent::Role { role: Role::Leader, term } = *event {
                present = Some((term, at));
            }
        }
        end(&mut present, Time::MAX);
    }
    intervals.sort_by_key(|interval| (interval.from, interval.node));
    intervals
}

/// Returns the times when the processes of a node ended, according to the history. Returns an empty list if the trace
/// of the node contains these times.
fn recorded_ends(evidence: &Evidence, trace: &Trace) -> Vec<Time> {
    if trace.records_exits() {
        return Vec::new();
    }
    let ended = disturbances(evidence).into_iter().filter(|known| known.effect.down.contains(&trace.node()));
    ended.map(|known| known.began).collect()
}
