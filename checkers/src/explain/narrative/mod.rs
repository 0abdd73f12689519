//! Describes what happened in a run as timed lines, whatever its verdict and its system.
//!
//! ```text
//!  2.3 s  the leader n2 was cut off from the other nodes
//!  3.6 s  n4 won term 2 while n2 still led term 1
//!  4.2 s  n2 was reconnected in term 1
//!  4.3 s  n2 stepped down
//! ```
//!
//! `faults` writes the lines about faults and heals, `nodes` those about the nodes, and `service` those
//! about the clients. `explain` prints [`all`] of them, and the [`story`] of a run is a selection.
//!
//! The invariants: lines are in the order of time, a fault never appears without its heal, and repeated
//! events are counted only between two fault lines. A line states only what the evidence shows, so if the
//! logs have no terms, the lines have none.

mod faults;
mod nodes;
mod selection;
mod service;

use std::fmt;

use evidence::Evidence;
use evidence::disturbance::{Disturbance, until_healed};
use evidence::history::{NodeId, RunStage, Time};
use evidence::text::plain::message;

use super::diagnosis::{Diagnosis, headline};
pub(super) use faults::settings;
use nodes::Nodes;

/// One thing that happened.
#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    /// The time since the start of the run.
    pub at: Time,
    /// What the line is about.
    pub topic: Topic,
    /// A clause in the past tense.
    pub text: String,
}

/// What a line is about. If a story has too many lines, it drops the topics at the end of this list first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// The injection of a fault. Faults are numbered from 0, in the order of their start.
    Fault(usize),
    /// The heal of the fault with this number.
    Heal(usize),
    /// The proof of a violation is complete.
    Violation,
    /// No write has succeeded since this time.
    Outage(Time),
    /// A node has exited by itself or lost its term, or the cluster has no leader.
    Damage,
    /// A node has become leader, or has handed that role over.
    Election,
    /// The campaign of another node has ended the term of this leader.
    Deposal(NodeId),
    /// The leader has stayed, or operations were counted.
    Result,
    /// A leader has stepped down, or a node has campaigned in vain or repaired its log.
    Detail,
    /// A story leaves out faults or elections here.
    Omission,
}

impl Line {
    fn new(at: Time, topic: Topic, text: impl AsRef<str>) -> Self {
        Self { at, topic, text: message(text.as_ref()) }
    }

    /// Its time in seconds, or `…` for an omission.
    pub fn time(&self) -> String {
        if self.topic == Topic::Omission { "…".to_owned() } else { tenths(self.at) }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6}  {}", self.time(), self.text)
    }
}

/// A fault, with the times of its two lines.
struct TimedFault {
    fault: Disturbance,
    from: Time,
    /// When its heal began; `None` if it has no lasting effect, or was never healed.
    healed: Option<Time>,
}

impl TimedFault {
    /// The last time at which it is in force.
    fn until(&self) -> Time {
        self.healed.or(self.fault.ended).unwrap_or(Time::MAX)
    }

    fn is_in_force(&self, at: Time) -> bool {
        (self.from..self.until()).contains(&at)
    }
}

/// Returns all lines about a run. Those of a `failure` say when its origin and its worst symptoms were
/// proven.
pub fn all(evidence: &Evidence, failure: &[Diagnosis]) -> Vec<Line> {
    lines(evidence, &timed_faults(evidence), failure)
}

/// Returns a few of [`all`] lines: those that lead to a `failure`, or else those about the first faults.
pub fn story(evidence: &Evidence, failure: &[Diagnosis]) -> Vec<Line> {
    let faults = timed_faults(evidence);
    selection::select(&lines(evidence, &faults, failure), &faults, failure)
}

fn timed_faults(evidence: &Evidence) -> Vec<TimedFault> {
    let mut all = until_healed(evidence);
    all.retain(|fault| !fault.is_unexpected_exit());
    let mut timed = Vec::from_iter(all.into_iter().map(|fault| faults::timed(evidence, fault)));
    timed.sort_by_key(|fault| fault.from);
    timed
}

fn lines(evidence: &Evidence, faults: &[TimedFault], failure: &[Diagnosis]) -> Vec<Line> {
    let history = &evidence.history;
    if !history.has_times() {
        return Vec::new();
    }
    let nodes = Nodes::of(evidence, faults);
    // After the clients, the harness only reads the final state and stops the nodes.
    let start = history.stage_start(RunStage::Drive).unwrap_or(0);
    let end = history.stage_start(RunStage::FinalReads).unwrap_or(history.last_time()).max(start);

    // Results come first, because each describes the time before the fault that has the same time.
    let mut lines = Vec::new();
    for (from, until) in periods(faults, start, end) {
        lines.extend(nodes.result(from, until));
    }
    let mut cuts = vec![start, end, history.last_time().saturating_add(1)];
    cuts.extend(faults.iter().flat_map(|fault| [Some(fault.from), fault.healed]).flatten());
    cuts.sort_unstable();
    cuts.dedup();
    let stretches = Vec::from_iter(cuts.windows(2).map(|pair| pair[0]..pair[1]));
    for stretch in stretches.iter().filter(|_| !nodes.are_observed()) {
        if faults.iter().any(|fault| fault.is_in_force(stretch.start)) {
            lines.extend(service::operations(history, stretch));
        }
    }
    for number in 0..faults.len() {
        lines.extend(faults::lines(evidence, faults, number, &nodes));
    }
    for stretch in &stretches {
        lines.extend(nodes.lines(stretch));
    }
    lines.extend(service::outages(evidence, start, end));
    // The first symptom is the probable origin of the others.
    let mut symptoms = headline(failure);
    symptoms.extend(failure.first().filter(|first| symptoms.iter().all(|own| own.title != first.title)));
    for symptom in symptoms {
        let proven = symptom.violation().extent.as_ref().map(|extent| extent.proven_ns);
        let text = match symptom.nodes[..] {
            [node] => format!("violation: {} on {node}", symptom.title),
            _ => format!("violation: {}", symptom.title),
        };
        lines.extend(proven.map(|at| Line::new(at, Topic::Violation, text)));
    }
    lines.sort_by_key(|line| line.at);
    lines
}

/// Divides a run into periods, and returns the start and the end of each. A period begins with a fault while
/// no other is in force, and lasts until the next period. A run without faults is one period.
fn periods(faults: &[TimedFault], start: Time, end: Time) -> Vec<(Time, Time)> {
    let mut starts = Vec::new();
    for (number, fault) in faults.iter().enumerate() {
        if !faults[..number].iter().any(|earlier| earlier.is_in_force(fault.from)) {
            starts.push(fault.from);
        }
    }
    if starts.is_empty() {
        starts.push(start);
    }
    let ends = starts.iter().skip(1).chain([&end]);
    starts.iter().zip(ends).map(|(&from, &until)| (from, until.max(from))).collect()
}

/// Formats a list: `a`, `a and b`, `a, b and c`.
fn listed(items: &[impl ToString]) -> String {
    match items {
        [] => String::new(),
        [only] => only.to_string(),
        [first @ .., last] => format!("{} and {}", evidence::text::joined(first, ", "), last.to_string()),
    }
}

/// Formats nanoseconds as seconds with one decimal.
fn tenths(time: Time) -> String {
    format!("{:.1} s", time as f64 / 1e9)
}
