//! Describes what happened in a run as timed lines, whatever its verdict and its system.
//!
//! ```text
//!  2.3 s  the leader n2 was cut off from the other nodes
//!  3.6 s  n4 won term 2 while n2 still led term 1
//!  4.2 s  n2 was reconnected in term 1
//!  4.3 s  n2 stepped down
//! ```
//!
//! `faults` writes the lines about faults and heals, `nodes` those about the nodes, `service` those about the
//! clients, and `violations` those about what the checkers found. `explain` prints [`all`] of them. So does
//! the [`story`] of a run, unless they are too many; then it is an `excerpt`.
//!
//! The invariants: lines are in the order of time, a story marks whatever it leaves out, and repeated
//! events are counted only between two fault lines. A line states only what the evidence shows, so if the
//! logs have no terms, the lines have none.

mod excerpt;
mod faults;
mod nodes;
mod service;
mod violations;

use std::fmt;

use evidence::disturbance::{Disturbance, start_of_ending, until_healed};
use evidence::history::script::{FailureCause, StepKind};
use evidence::history::{NodeId, RunStage, Time};
use evidence::script::{self, read_in_ending};
use evidence::text::plain::message;
use evidence::text::wording::{Wording, Wordings};
use evidence::timeline::leadership_intervals;
use evidence::{Evidence, Expectations};
use serde::{Deserialize, Serialize};

use super::diagnosis::Diagnosis;
pub(super) use faults::{links, settings};
use nodes::Nodes;
pub use violations::is_in_ending;

/// The story of a run with at most this many events is complete.
const EVENTS_MAX: usize = 32;
/// The heading of the last part, which the harness has added.
const ENDING: &str = "the ending, in which each node is made to lead";

/// One thing that happened.
#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    /// The time since the start of the run.
    pub at: Time,
    /// What the line is about.
    pub topic: Topic,
    /// A clause, or the name of a part.
    pub text: String,
}

/// What a line is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// What the scenario does. This line comes first.
    About,
    /// A named part of the run begins.
    Part,
    /// The injection of a fault. Faults are numbered from 0, in the order of their start.
    Fault(usize),
    /// The heal of the fault with this number.
    Heal(usize),
    /// A step command of the scenario.
    Step,
    /// A power loss has reverted files.
    Loss,
    /// An event that belongs to the proof of a violation.
    Proof,
    /// The proof of a violation is complete.
    Violation,
    /// A node has exited by itself or lost its term, or the cluster has no leader.
    Damage,
    /// A node has become leader, or has handed that role over.
    Election,
    /// The campaign of another node has ended the term of this leader.
    Deposal(NodeId),
    /// The leader has stayed, operations were counted, a step has failed, or no write has succeeded for a
    /// long time.
    Result,
    /// A leader has stepped down, or a node has lost an election or repaired its log.
    Detail,
}

/// A line as reports show and store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum StoryLine {
    /// Something that happened.
    Event {
        /// When it happened, such as `2.3 s`.
        time: String,
        /// What happened.
        text: String,
        /// Whether it is a violation, which a page must keep in view.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_violation: bool,
    },
    /// The heading of the following lines.
    Heading {
        /// The name of their scenario, or what it does.
        part: String,
    },
    /// A remark without a time, such as the number of lines that are left out.
    Note(String),
}

impl Line {
    fn new(at: Time, topic: Topic, text: impl AsRef<str>) -> Self {
        Self { at, topic, text: message(text.as_ref()) }
    }
}

impl From<&Line> for StoryLine {
    fn from(line: &Line) -> Self {
        if matches!(line.topic, Topic::About | Topic::Part) {
            return Self::Heading { part: line.text.clone() };
        }
        Self::Event {
            time: tenths(line.at),
            text: line.text.clone(),
            is_violation: line.topic == Topic::Violation,
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        StoryLine::from(self).fmt(f)
    }
}

impl fmt::Display for StoryLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event { time, text, .. } => write!(f, "{time:>6}  {text}"),
            Self::Heading { part } => write!(f, "{part}:"),
            Self::Note(text) => f.write_str(text),
        }
    }
}

/// A fault, with the times of its two lines.
struct TimedFault {
    fault: Disturbance,
    wording: Wording,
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

/// Returns all lines about a run with these `failures`, including the proof of the `shown` symptom.
pub fn all(
    evidence: &Evidence,
    wordings: Wordings,
    failures: &[Vec<Diagnosis>],
    shown: Option<&Diagnosis>,
) -> Vec<Line> {
    if !evidence.history.has_times() {
        return Vec::new();
    }

    let mut lines = events(evidence, &timed_faults(evidence, wordings));
    lines.extend(steps(evidence, !failures.is_empty()));

    // Without other events, these lines would only repeat the proof that every report has.
    if let Some(shown) = shown
        && !lines.is_empty()
    {
        lines.extend(violations::proof(evidence, shown, &lines));
    }
    lines.extend(violations::lines(evidence, failures, shown));

    lines.sort_by_key(|line| line.at);
    summarize_opening(evidence, &mut lines);

    let Expectations { about, parts, .. } = &evidence.expectations;
    if !about.is_empty() {
        // This replaces the heading with the name of the scenario.
        if !parts.is_empty()
            && let Some(heading) = lines.iter().position(|line| line.topic == Topic::Part)
        {
            lines.remove(heading);
        }
        lines.insert(0, Line::new(0, Topic::About, about));
    }

    lines
}

/// Replaces the first election, the fault `hold` and the [opening](StepKind::Opening) by their result, unless
/// something else has happened by then.
fn summarize_opening(evidence: &Evidence, lines: &mut Vec<Line>) {
    let is_routine = |line: &&Line| {
        use Topic::{Deposal, Detail, Election, Fault, Part};
        matches!(line.topic, Part | Fault(0) | Election | Deposal(_) | Detail)
    };
    let limit = lines.iter().find(|line| !is_routine(line)).map_or(Time::MAX, |line| line.at);
    let opening = script::steps(evidence.history.script()).filter(|(_, step)| step.kind == StepKind::Opening);
    let Some(end) = opening.map(|(entry, _)| entry.time).take_while(|at| *at < limit).last() else { return };
    let leaders = leadership_intervals(evidence);
    let Some(leader) = leaders.iter().filter(|led| led.touches(end, end)).max_by_key(|led| led.term) else {
        return;
    };
    lines.retain(|line| line.at > end || matches!(line.topic, Topic::Part | Topic::Fault(0)));
    if let Some(hold) = lines.iter_mut().find(|line| line.topic == Topic::Fault(0)) {
        hold.at = end;
        hold.text = format!("{} led{}, and {}", leader.node, leader.term_after(" term "), hold.text);
    }
}

/// Returns [`all`] lines of a short run. Of a long one, returns those around the `shown` symptom, or without
/// a violation only their number.
pub fn story(
    evidence: &Evidence,
    wordings: Wordings,
    failures: &[Vec<Diagnosis>],
    shown: Option<&Diagnosis>,
) -> Vec<StoryLine> {
    let mut lines = all(evidence, wordings, failures, shown);
    let ending = summarize_ending(evidence, &mut lines);
    let is_event = |line: &&Line| !matches!(line.topic, Topic::About | Topic::Part | Topic::Proof);
    let events = lines.iter().filter(is_event).count();
    // The step commands after a violation explain nothing, and would push it off the screen.
    let has_steps = shown.is_some() && lines.iter().any(|line| line.topic == Topic::Step);
    if (events <= EVENTS_MAX && !has_steps) || evidence.expectations.is_told_in_full {
        return lines.iter().map(StoryLine::from).chain(ending).collect();
    }
    match violations::period(evidence, shown) {
        Some((onset, proven)) => excerpt::around(&lines, &timed_faults(evidence, wordings), onset, proven),
        None => {
            let (about, rest) = lines.split_at(usize::from(lines[0].topic == Topic::About));
            about.iter().map(StoryLine::from).chain(excerpt::gap(rest)).collect()
        }
    }
}

/// Replaces the lines of an uneventful ending, whose many elections the harness has staged, by one note.
fn summarize_ending(evidence: &Evidence, lines: &mut Vec<Line>) -> Option<StoryLine> {
    let began = start_of_ending(evidence)?;
    let heading = lines.iter().position(|line| line.topic == Topic::Part && line.at >= began)?;
    let is_eventful =
        |line: &Line| matches!(line.topic, Topic::Part | Topic::Proof | Topic::Violation | Topic::Damage);
    let read = read_in_ending(evidence);
    if read.is_empty() || lines[heading + 1..].iter().any(is_eventful) {
        return None;
    }
    lines.truncate(heading + 1);
    Some(StoryLine::Note(format!("… {} led in turn, and every key was read from each", listed(&read))))
}

fn timed_faults(evidence: &Evidence, wordings: Wordings) -> Vec<TimedFault> {
    let leaders = leadership_intervals(evidence);
    let mut timed = Vec::new();
    for fault in until_healed(evidence) {
        if !fault.is_unexpected_exit() {
            let wording = wordings(&fault.fault);
            timed.push(faults::timed(evidence, &leaders, fault, wording));
        }
    }
    timed.sort_by_key(|fault| fault.from);
    timed
}

/// Returns the lines about faults, nodes and clients. Only those with the same time are in their final order.
fn events(evidence: &Evidence, faults: &[TimedFault]) -> Vec<Line> {
    let history = &evidence.history;
    let nodes = Nodes::new(evidence, faults);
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
    let stretches: Vec<_> = cuts.windows(2).map(|pair| pair[0]..pair[1]).collect();
    for stretch in &stretches {
        if !nodes.are_observed() && faults.iter().any(|fault| fault.is_in_force(stretch.start)) {
            lines.extend(service::operations(history, stretch));
        }
    }
    let mut current_part = None;
    for (number, TimedFault { fault, from, .. }) in faults.iter().enumerate() {
        let part =
            evidence.expectations.parts.iter().rfind(|part| Some(part.first_injection) <= fault.injection);
        if fault.injection.is_some() && part != current_part {
            if let Some(part) = part {
                let is_ending = Some(part.first_injection) == evidence.expectations.ending;
                lines.push(Line::new(*from, Topic::Part, if is_ending { ENDING } else { &part.name }));
            }
            current_part = part;
        }
        lines.extend(faults::lines(evidence, faults, number, &nodes));
    }
    // The reader must know who led at first, but not how many attempts that took.
    lines.extend(nodes.leaderships(&(0..cuts[0])));
    for stretch in &stretches {
        lines.extend(nodes.lines(stretch));
    }
    lines.extend(service::outages(evidence, start, end));
    lines
}

/// Returns a line for each required step that has failed. `in_full` adds the other step commands, which are
/// many, and explain only why something went wrong.
fn steps(evidence: &Evidence, in_full: bool) -> Vec<Line> {
    let mut lines = Vec::new();
    for (entry, step) in script::steps(evidence.history.script()) {
        let is_told = in_full && step.kind == StepKind::Command && !step.account.is_empty();
        if is_told {
            lines.push(Line::new(entry.began, Topic::Step, &step.account));
        }

        // A history of format 2 has the account of a failed command in another step.
        let untold = step.failure().filter(|failure| !is_told && failure.cause != FailureCause::Unrecorded);
        if let Some(failure) = untold.filter(|_| !step.is_optional) {
            lines.push(Line::new(
                entry.time,
                Topic::Result,
                script::describe_failure((entry, step), failure),
            ));
        }
    }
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
