//! The timeline of a run: its leaders, members, links and faults over time, and the named
//! [counters](COUNTERS) on them.
//!
//! A scenario waits for events while it runs (`until truncation`), and reports count the same events
//! afterwards (`truncations`). Two implementations could disagree, so both use one state machine, which
//! consumes the events of a run in the order of time:
//!
//! ```text
//! trace events, requests, answers, faults ─▶ ClusterState ─▶ each counter ─▶ CounterValues
//! ```
//!
//! During a run, the harness feeds a timeline with what it observes, and the nemesis waits for its counters.
//! Afterwards, [`Timeline::from_evidence`] feeds one from the evidence, for expectations, coverage,
//! comparisons and the search.
//!
//! [`Health`] is a second view of a recorded run: it says when nodes and links were free of faults.

pub mod connectivity;
mod counters;
mod health;
mod leadership;
mod recorded;
mod state;

use std::collections::BTreeMap;

pub use counters::{ANSWERS, COUNTERS, Counter};
pub use health::{FaultPeriod, Health, Impact, SETTLING, Window};
pub use leadership::{LeadershipInterval, leadership_intervals};
pub use state::{ClusterState, NodeState, TimelineEvent};

use crate::Topology;
use crate::history::{NodeId, Time};
use crate::trace::TraceEvent;
use counters::Counting;

/// The number of occurrences of each key event whose times are kept. A run can have thousands.
const MARKS_MAX: u64 = 10;

/// The state of a cluster, and what has been counted so far.
#[derive(Debug)]
pub struct Timeline {
    /// The state after the last event.
    pub state: ClusterState,
    /// The first occurrences of the counters that have a [phrase](Counter::phrase).
    pub marks: Vec<(Time, &'static Counter)>,
    counts: CounterValues,
    /// For each counter of a condition that holds now, the time until which it has been counted.
    since: [Option<Time>; COUNTERS.len()],
}

/// The counters at one point in time. The difference between two of these shows what happened between them.
#[derive(Clone, Debug, Default)]
pub struct CounterValues {
    /// The values in the order of [`COUNTERS`], by the node that they belong to, if any. Times are in
    /// nanoseconds.
    values: BTreeMap<Option<NodeId>, [u64; COUNTERS.len()]>,
    /// The time of the last event.
    pub now: Time,
    /// The latest invocation time of any acknowledged write. The cluster has committed an entry after this
    /// time.
    pub last_write_request: Time,
    /// The highest term of any node.
    pub highest_term: u64,
    /// Whether a running node considers itself leader, although the faults separate it from the majority.
    pub has_cut_off_leader: bool,
    /// The log index that each node has last reported in its status. A node that has not reported one since
    /// its start is absent.
    pub reached: BTreeMap<NodeId, u64>,
}

impl CounterValues {
    /// Returns the value of a counter for one node, or for the whole cluster.
    ///
    /// # Panics
    ///
    /// There is no counter with this name.
    pub fn get(&self, counter: &str, node: Option<NodeId>) -> u64 {
        let position = counters::position(counter);
        let rows = self.values.iter().filter(|(owner, _)| node.is_none() || **owner == node);
        rows.map(|(_, row)| row[position]).sum()
    }

    /// Whether the node has reached the highest index that any node had reported in `earlier`.
    pub fn has_caught_up(&self, node: NodeId, earlier: &Self) -> bool {
        self.reached.get(&node) >= earlier.reached.values().max()
    }

    /// Adds to a counter that is not derived from events, such as `packets`.
    ///
    /// # Panics
    ///
    /// There is no counter with this name.
    pub fn add(&mut self, counter: &str, node: NodeId, amount: u64) {
        self.row(Some(node))[counters::position(counter)] += amount;
    }

    fn row(&mut self, node: Option<NodeId>) -> &mut [u64] {
        self.values.entry(node).or_insert([0; COUNTERS.len()])
    }
}

impl Timeline {
    /// Returns the timeline of a cluster whose nodes have not started yet.
    pub fn new(topology: &Topology) -> Self {
        Self {
            state: ClusterState::new(topology),
            marks: Vec::new(),
            counts: CounterValues::default(),
            since: [None; COUNTERS.len()],
        }
    }

    /// Returns the counters after the last event.
    pub fn counts(&self) -> CounterValues {
        let links = &self.state.links;
        let is_cut_off = |node| links.running.contains(&node) && links.lacks_majority(node);
        CounterValues {
            now: self.state.now,
            highest_term: self.state.highest_term,
            has_cut_off_leader: links.disturbed && self.state.leaders().any(|(node, _)| is_cut_off(node)),
            last_write_request: self.state.last_write_request,
            ..self.counts.clone()
        }
    }

    /// Adds the next event. Time never runs backwards: an event with an earlier time is treated as happening
    /// now.
    pub fn follow(&mut self, time: Time, event: TimelineEvent<'_>) {
        self.state.advance(time);
        // Counters of events see the state before the event. For example, a step-down is a new role of a node
        // that was leader.
        match event {
            TimelineEvent::Traced(node, event) => {
                self.count_event(node, event);
                if let TraceEvent::Progress(status) = event {
                    self.counts.reached.extend(status.reached().map(|index| (node, index)));
                } else if event.ends_process() {
                    // A restarted node may have lost entries, so its old status no longer shows that it has
                    // caught up.
                    self.counts.reached.remove(&node);
                }
            }
            TimelineEvent::Answer { first_node, node, write } => {
                self.counts.add(ANSWERS, first_node, 1);
                if let Some((_, requested_at)) = write {
                    self.count_write(node, requested_at);
                }
            }
            TimelineEvent::Request(..) | TimelineEvent::Incident(_) | TimelineEvent::Joint => {}
        }
        // Counters of conditions see the state after the event. Most events cannot change a condition, and
        // skip their evaluation.
        if self.state.follow(event) {
            self.count_conditions();
        }
    }

    /// Increments each counter of trace events that accepts this one.
    fn count_event(&mut self, node: NodeId, event: &TraceEvent) {
        for (position, counter) in COUNTERS.iter().enumerate() {
            if let Counting::Events(is_counted) = counter.counting
                && is_counted(&self.state, node, event)
            {
                self.count(position, Some(node));
            }
        }
    }

    fn count_write(&mut self, node: NodeId, requested_at: Time) {
        for (position, counter) in COUNTERS.iter().enumerate() {
            if let Counting::Writes(is_counted) = counter.counting
                && is_counted(&self.state, node, requested_at)
            {
                self.count(position, Some(node));
            }
        }
    }

    /// Evaluates the conditions on the state, such as "several nodes consider themselves leader".
    fn count_conditions(&mut self) {
        let now = self.state.now;
        for (position, counter) in COUNTERS.iter().enumerate() {
            let (Counting::Onsets(condition) | Counting::Duration(condition)) = counter.counting else {
                continue;
            };
            let holds = condition(&self.state);
            // `since` is set if the condition held at the previous evaluation. It can have changed only now,
            // so all the time in between counts towards its duration.
            match (counter.counting, self.since[position]) {
                (Counting::Onsets(_), None) if holds => self.count(position, None),
                (Counting::Duration(_), Some(since)) => self.counts.row(None)[position] += now - since,
                _ => {}
            }
            self.since[position] = holds.then_some(now);
        }
    }

    fn count(&mut self, position: usize, node: Option<NodeId>) {
        let counter = &COUNTERS[position];
        self.counts.row(node)[position] += 1;
        if counter.phrase.is_some() && self.counts.get(counter.name, None) <= MARKS_MAX {
            self.marks.push((self.state.now, counter));
        }
    }
}
