//! Makes the timeline of a recorded run. The times of all nodes are comparable, because they come from one clock.

use std::collections::{BTreeMap, BTreeSet};

use super::counters::{COUNTERS, Counting};
use super::leadership::untraced_exits;
use super::state::Moment;
use super::{CounterValues, Timeline};
use crate::history::{Event, FaultPhase, Phase, Time, is_write};
use crate::trace::TraceEvent;
use crate::{Evidence, TraceCoverage, gaps};

impl Timeline {
    /// Follows a run, and counts from its first request until its final reads.
    pub fn of(evidence: &Evidence) -> Self {
        let history = &evidence.history;
        // After the last event of a run, the harness stops the nodes.
        let last = history.phase_start(Phase::Drive).map_or(Time::MAX, |_| history.last_time());
        let end = history.phase_start(Phase::FinalReads).unwrap_or(last);
        let mut timeline = Self::new(&evidence.expectations.nodes);
        for (time, moment) in moments(evidence).into_iter().take_while(|(time, _)| *time <= end) {
            timeline.follow(time, moment);
            if let Moment::Incident(Event::Phase { phase: Phase::Drive, .. }) = moment {
                timeline.counts = CounterValues::default();
                timeline.marks.clear();
            }
        }
        timeline.state.end_write_gap();
        timeline.count_conditions();
        timeline
    }

    /// Returns the counters just before each of these times. Their differences show what happened in the periods between.
    pub fn counts_at(evidence: &Evidence, times: &BTreeSet<Time>) -> BTreeMap<Time, CounterValues> {
        let mut timeline = Self::new(&evidence.expectations.nodes);
        let mut moments = moments(evidence).into_iter().peekable();
        let mut counts = BTreeMap::new();
        for &end in times {
            while let Some((time, moment)) = moments.next_if(|(time, _)| *time < end) {
                timeline.follow(time, moment);
            }
            counts.insert(end, timeline.counts());
        }
        counts
    }

    /// Returns the counters of a recorded run by name, without those that its evidence cannot show.
    pub fn totals(&self, evidence: &Evidence) -> BTreeMap<String, u64> {
        let expected = &evidence.expectations;
        let is_traced = evidence.shows_leaders() && gaps::in_logs(evidence).is_none();
        let mut totals = BTreeMap::new();
        for counter in COUNTERS {
            let counted = self.counts.get(counter.name, None);
            let value = match counter.counting {
                Counting::Events(_) | Counting::Onsets(_) | Counting::Answers => Some(counted),
                Counting::Duration(_) => Some(counted / 1_000_000),
                Counting::Value(value) => value(&self.state),
                Counting::OnlyLive | Counting::Elsewhere => None,
            };
            if let Some(value) = value
                && counter.lacks(expected).is_none()
                && (is_traced || counter.needs == TraceCoverage::Nothing)
            {
                totals.insert(counter.name.to_owned(), value);
            }
        }
        if expected.trace_coverage == TraceCoverage::LeadersWithoutTerms {
            totals.remove("term_rise");
        }
        totals
    }
}

/// Returns the moments of the history and of all traces, in the order of their times.
fn moments(evidence: &Evidence) -> Vec<(Time, Moment<'_>)> {
    let mut moments = Vec::new();
    for (_, event) in evidence.history.incidents() {
        let time = match event {
            // A fault acts before its evidence is complete.
            Event::Fault { began, phase: FaultPhase::Inject, .. } => *began,
            _ => event.time(),
        };
        moments.push((time, Moment::Incident(event)));
    }
    for operation in evidence.history.operations() {
        let Some(node) = operation.node else { continue };
        moments.push((operation.invoked_at, Moment::Request(node, &operation.op)));
        if let (Some(time), Some(_)) = (operation.completed_at, operation.reply()) {
            let write = is_write(operation).then_some((&operation.op, operation.invoked_at));
            moments.push((time, Moment::Answer { node, write }));
        }
    }
    for trace in &evidence.traces {
        // The lines of a trace keep their order, even if a timestamp is earlier than the previous one.
        let mut latest = 0;
        for (time, event) in evidence.timed(trace) {
            latest = time.max(latest);
            moments.push((latest, Moment::Traced(trace.node(), event)));
        }
        for time in untraced_exits(evidence, trace) {
            moments.push((time, Moment::Traced(trace.node(), &TraceEvent::Exit)));
        }
    }
    moments.sort_by_key(|(time, _)| *time);
    moments
}
