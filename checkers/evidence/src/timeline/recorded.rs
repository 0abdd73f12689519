//! Builds the timeline of a recorded run. The times of all nodes are comparable, because they come from one
//! clock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::counters::{COUNTERS, Counter, Counting};
use super::leadership::untraced_exits;
use super::state::TimelineEvent;
use super::{CounterValues, Timeline};
use crate::disturbance::start_of_ending;
use crate::history::{Event, FaultAction, MILLISECOND, RunStage, Time, is_write};
use crate::script::steps;
use crate::trace::TraceEvent;
use crate::{Evidence, Quirk, gaps};

impl Timeline {
    /// Returns the timeline of a run before its first event.
    fn before(evidence: &Evidence) -> Self {
        let mut timeline = Self::new(&evidence.expectations.topology());
        timeline.state.resigns_into_next_term = evidence.expectations.declares(Quirk::TermAfterResignation);
        timeline.state.end_of_clients = end_of_clients(evidence);
        timeline
    }

    /// Follows a run, and counts from its first request until its final reads. The elections of an
    /// [ending](crate::Expectations::ending) are not part of the scenario whose counters are asserted or
    /// compared, so it ends the count too.
    pub fn from_evidence(evidence: &Evidence) -> Self {
        Self::until(evidence, start_of_ending(evidence).map(|began| began.saturating_sub(1)))
    }

    /// Like [`of`](Self::from_evidence), but includes the ending.
    pub fn with_ending(evidence: &Evidence) -> Self {
        Self::until(evidence, None)
    }

    fn until(evidence: &Evidence, end: Option<Time>) -> Self {
        let history = &evidence.history;
        // After the last event of a run, the harness stops the nodes.
        let last = history.stage_start(RunStage::Drive).map_or(Time::MAX, |_| history.last_time());
        let end = end.or(history.stage_start(RunStage::FinalReads)).unwrap_or(last);
        let mut timeline = Self::before(evidence);
        for (time, event) in events(evidence).into_iter().take_while(|(time, _)| *time <= end) {
            timeline.follow_recorded(time, event);
        }
        timeline.state.end_write_gap();
        timeline.count_conditions();
        timeline
    }

    /// Returns by how much each counter has risen in each of these periods, which must be in order.
    pub fn rises(evidence: &Evidence, periods: &[Range<Time>]) -> Vec<BTreeMap<&'static str, u64>> {
        assert!(
            periods.is_sorted_by_key(|period| period.start),
            "one pass over the events serves all periods"
        );
        let mut timeline = Self::before(evidence);
        let mut events = events(evidence).into_iter().peekable();
        let mut totals_at = |end: Time| {
            while let Some((time, event)) = events.next_if(|(time, _)| *time < end) {
                timeline.follow_recorded(time, event);
            }
            let totals = COUNTERS.iter().map(|counter| (counter.name, timeline.total(counter).unwrap_or(0)));
            totals.collect::<BTreeMap<_, _>>()
        };

        let mut rises = Vec::new();
        for period in periods {
            let before = totals_at(period.start);
            let mut rise = totals_at(period.end);
            for (name, total) in &mut rise {
                *total = total.saturating_sub(before[name]);
            }
            rises.push(rise);
        }
        rises
    }

    /// Returns the time of the event with which a counter first exceeded this value after the boot.
    pub fn first_above(evidence: &Evidence, counter: &Counter, value: u64) -> Option<Time> {
        let booted = evidence.history.stage_start(RunStage::Drive).unwrap_or(0);
        let mut timeline = Self::before(evidence);
        for (time, event) in events(evidence) {
            timeline.follow_recorded(time, event);
            if time > booted && timeline.total(counter) > Some(value) {
                return Some(time);
            }
        }
        None
    }

    /// Like [`follow`](Self::follow), but forgets what was counted during the boot.
    fn follow_recorded(&mut self, time: Time, event: TimelineEvent<'_>) {
        self.follow(time, event);
        if let TimelineEvent::Incident(Event::Stage { stage: RunStage::Drive, .. }) = event {
            self.counts = CounterValues::default();
            self.marks.clear();
        }
    }

    fn total(&self, counter: &Counter) -> Option<u64> {
        let counted = self.counts.get(counter.name, None);
        match counter.counting {
            Counting::Events(_) | Counting::Onsets(_) | Counting::Answers | Counting::Writes(_) => {
                Some(counted)
            }
            Counting::Duration(_) => Some(counted / MILLISECOND),
            Counting::Value(value) => value(&self.state),
            Counting::OnlyLive | Counting::Elsewhere => None,
        }
    }

    /// Returns the counters just before each of these times. Their differences show what happened in the
    /// periods between.
    pub fn counts_at(evidence: &Evidence, times: &BTreeSet<Time>) -> BTreeMap<Time, CounterValues> {
        let mut timeline = Self::before(evidence);
        let mut events = events(evidence).into_iter().peekable();
        let mut counts = BTreeMap::new();
        for &end in times {
            while let Some((time, event)) = events.next_if(|(time, _)| *time < end) {
                timeline.follow(time, event);
            }
            counts.insert(end, timeline.counts());
        }
        counts
    }

    /// Returns the counters of a recorded run by name, without those that its evidence cannot show.
    pub fn totals(&self, evidence: &Evidence) -> BTreeMap<String, u64> {
        let expected = &evidence.expectations;
        let has_timely_events =
            evidence.shows_leaders() && !expected.lacks_logs && gaps::in_logs(evidence).is_none();
        let mut totals = BTreeMap::new();
        for counter in COUNTERS {
            if let Some(value) = self.total(counter)
                && counter.lacks(expected).is_none()
                && (has_timely_events || counter.needs.is_empty())
            {
                totals.insert(counter.name.to_owned(), value);
            }
        }
        totals
    }
}

/// Returns the time of the last request or success before the final reads. After it, the harness only waits
/// for timeouts and for the status of each node, which can take seconds.
fn end_of_clients(evidence: &Evidence) -> Option<Time> {
    let final_reads = evidence.history.stage_start(RunStage::FinalReads)?;
    let mut end = None;
    for operation in evidence.history.operations() {
        if operation.invoked_at < final_reads {
            let succeeded_at = operation.reply().and(operation.completed_at);
            end = end.max(Some(succeeded_at.unwrap_or(operation.invoked_at)));
        }
    }
    end
}

/// Returns the events of the history and of all traces, in the order of their times.
fn events(evidence: &Evidence) -> Vec<(Time, TimelineEvent<'_>)> {
    let mut events = Vec::new();
    for (_, event) in evidence.history.incidents() {
        let time = match event {
            // An injection or a heal acts before its evidence is complete. Its start may be rounded down to a
            // millisecond, and a heal must follow the event that the script has waited for.
            Event::Fault { began, action: FaultAction::Inject, .. } => *began,
            Event::Fault { began, time, .. } => began.saturating_add(MILLISECOND).min(*time),
            _ => event.time(),
        };
        events.push((time, TimelineEvent::Incident(event)));
    }

    let joint = steps(evidence.history.script()).filter(|(_, step)| step.effect.saw_joint);
    events.extend(joint.map(|(entry, _)| (entry.time, TimelineEvent::Joint)));

    for operation in evidence.history.operations() {
        // Only the main workload shows service. The renewal of a lease, for example, needs no commit.
        if evidence.history.header().workload_of(operation.process) > 0 {
            continue;
        }
        let (Some(first_node), Some(node)) = (operation.first_node, operation.node) else { continue };
        events.push((operation.invoked_at, TimelineEvent::Request(first_node, &operation.op)));
        if let (Some(time), Some(_)) = (operation.completed_at, operation.reply()) {
            let write = is_write(operation).then_some((&operation.op, operation.invoked_at));
            events.push((time, TimelineEvent::Answer { first_node, node, write }));
        }
    }

    for trace in &evidence.traces {
        // The lines of a trace keep their order, even if a timestamp is earlier than the previous one.
        let mut latest = 0;
        for (time, event) in evidence.timed(trace) {
            latest = time.max(latest);
            events.push((latest, TimelineEvent::Traced(trace.node(), event)));
        }
        for time in untraced_exits(evidence, trace) {
            events.push((time, TimelineEvent::Traced(trace.node(), &TraceEvent::Exit)));
        }
    }

    events.sort_by_key(|(time, _)| *time);
    events
}
