//! The timeline of a run: its leaders, members, links and faults at each moment, and the named [counters](COUNTERS) on them.
//!
//! ```text
//! trace events, requests, answers, faults ─▶ ClusterState ─▶ each counter ─▶ CounterValues
//! ```
//!
//! During a run, the harness feeds a timeline with what it observes, and the nemesis waits for its counters. Afterwards,
//! [`Timeline::of`] feeds one from the evidence, for expectations, coverage, comparisons and the search. So
//! `until truncation` in a scenario and `truncations` in a report mean the same. [`Health`] says when nodes and links were healthy.

pub mod connectivity;
mod counters;
mod health;
mod leadership;
mod recorded;
mod state;

use std::collections::BTreeMap;

pub use counters::{COUNTERS, Counter};
pub use health::{Episode, Health, Impact, Window};
pub use leadership::{LeadershipInterval, leadership_intervals};
pub use state::{ClusterState, Moment, NodeState};

use crate::history::{NodeId, Time};
use crate::trace::TraceEvent;
use counters::Counting;

/// The number of occurrences of each aim whose times are kept. A run can have thousands.
const MARKS_MAX: u64 = 10;

/// The state of a cluster, and what has been counted so far.
#[derive(Debug)]
pub struct Timeline {
    /// The state after the last moment.
    pub state: ClusterState,
    /// The first occurrences of the counters that are [aims](Counter::is_aim).
    pub marks: Vec<(Time, &'static Counter)>,
    counts: CounterValues,
    /// For each counter of a condition that holds now, the time until which it has been counted.
    since: [Option<Time>; COUNTERS.len()],
}

/// The counters at one moment. The difference between two of these shows what happened between them.
#[derive(Clone, Debug, Default)]
pub struct CounterValues {
    /// The values in the order of [`COUNTERS`], by the node that they belong to, if any. Times are in nanoseconds.
    values: BTreeMap<Option<NodeId>, [u64; COUNTERS.len()]>,
    /// The time of the last moment.
    pub now: Time,
    /// The latest time at which a write was requested that has been acknowledged.
    pub last_write_request: Time,
    /// The index in the last status of each node that has reported one since its start.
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

    /// Whether the node has reached the highest index that any node had reported at an earlier moment.
    pub fn has_caught_up(&self, node: NodeId, earlier: &Self) -> bool {
        self.reached.get(&node) >= earlier.reached.values().max()
    }

    /// Adds to a counter that no moment shows, such as `packets`.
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
    pub fn new(nodes: &[NodeId]) -> Self {
        Self {
            state: ClusterState::new(nodes),
            marks: Vec::new(),
            counts: CounterValues::default(),
            since: [None; COUNTERS.len()],
        }
    }

    /// Returns the counters after the last moment.
    pub fn counts(&self) -> CounterValues {
        CounterValues {
            now: self.state.now,
            last_write_request: self.state.last_write_request,
            ..self.counts.clone()
        }
    }

    /// Adds the next moment. Time never runs backwards: an earlier time counts as the current one.
    pub fn follow(&mut self, time: Time, moment: Moment<'_>) {
        self.state.now = self.state.now.max(time);
        match moment {
            Moment::Traced(node, event) => {
                self.count_event(node, event);
                if let TraceEvent::Progress(status) = event {
                    self.counts.reached.extend(status.reached().map(|index| (node, index)));
                } else if event.ends_process() {
                    self.counts.reached.remove(&node);
                }
            }
            Moment::Answer { node, .. } => self.counts.add("answers", node, 1),
            Moment::Request(..) | Moment::Incident(_) => {}
        }
        if self.state.follow(moment) {
            self.count_conditions();
        }
    }

    fn count_event(&mut self, node: NodeId, event: &TraceEvent) {
        for (position, counter) in COUNTERS.iter().enumerate() {
            if let Counting::Events(is_counted) = counter.counting
                && is_counted(&self.state, node, event)
            {
                self.count(position, Some(node));
            }
        }
    }

    fn count_conditions(&mut self) {
        let now = self.state.now;
        for (position, counter) in COUNTERS.iter().enumerate() {
            let (Counting::Onsets(condition) | Counting::Duration(condition)) = counter.counting else {
                continue;
            };
            let holds = condition(&self.state);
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
        if counter.is_aim && self.counts.get(counter.name, None) <= MARKS_MAX {
            self.marks.push((self.state.now, counter));
        }
    }
}
