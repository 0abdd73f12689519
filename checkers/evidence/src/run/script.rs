//! What the [events of the scripts](crate::history::script) say about a run: which lines have failed, and
//! what the others have shown.

use crate::Evidence;
use crate::history::script::{FailureCause, Measurements, ScriptEntry, ScriptEvent, Step, StepFailure};
use crate::history::trace::Term;
use crate::history::{History, NodeId, Time};
use crate::text::log_lines::printable;
use crate::text::seconds;

/// A step with its times.
pub type TimedStep<'h> = (&'h ScriptEntry, &'h Step);

/// Returns the steps among these events.
pub fn steps(entries: &[ScriptEntry]) -> impl DoubleEndedIterator<Item = TimedStep<'_>> {
    entries.iter().filter_map(|entry| match &entry.event {
        ScriptEvent::Step(step) => Some((entry, &**step)),
        _ => None,
    })
}

/// Returns the events of each script that has begun, in the order of the schedule.
pub fn by_script(history: &History) -> impl Iterator<Item = &[ScriptEntry]> {
    let is_start = |entry: &ScriptEntry| matches!(entry.event, ScriptEvent::Script(_));
    history.script().chunk_by(move |_, next| !is_start(next)).filter(move |entries| is_start(&entries[0]))
}

/// Splits the events where the [ending](crate::Expectations::ending) begins.
pub fn split_at_ending(evidence: &Evidence) -> (&[ScriptEntry], &[ScriptEntry]) {
    let entries = evidence.history.script();
    let ending = evidence.expectations.ending;
    let is_in_ending = |entry: &ScriptEntry| match &entry.event {
        ScriptEvent::Script(start) => ending.is_some() && start.first_injection >= ending,
        _ => false,
    };
    entries.split_at(entries.iter().position(is_in_ending).unwrap_or(entries.len()))
}

/// Returns the step at which the run has first left its script.
pub fn first_failure(history: &History) -> Option<(TimedStep<'_>, &StepFailure)> {
    let (entry, step) = steps(history.script()).find(|(_, step)| step.has_left_script())?;
    Some(((entry, step), step.failure()?))
}

/// Says which step has failed, and what it has seen.
pub fn describe_failure(timed: TimedStep<'_>, failure: &StepFailure) -> String {
    let text = match failure.cause {
        FailureCause::TimedOut if failure.seen.is_empty() => format!("{} timed out", name(timed)),
        _ => format!("{} failed: {}", name(timed), printable(&failure.seen, 400)),
    };
    match &failure.earlier {
        Some(earlier) => format!("{text}; before that, {}", printable(earlier, 400)),
        None => text,
    }
}

/// Quotes a step. Many scripts repeat a line, so this adds its number, or else its time.
pub fn name((entry, step): TimedStep<'_>) -> String {
    let place =
        step.line.map_or_else(|| format!("at {}", seconds(entry.began)), |line| format!("in line {line}"));
    format!("the step `{}` {place}", printable(&step.text, 100))
}

/// Reports that messages could pass the fault `hold`, so that step commands did not decide their order.
pub fn unheld_messages(evidence: &Evidence) -> Option<&'static str> {
    steps(evidence.history.script())
        .any(|(_, step)| step.failure().is_some_and(|failure| failure.cause == FailureCause::NotHeld))
        .then_some("the nodes commit over UDP, and the harness can hold only TCP")
}

/// Returns the nodes whose state these events have tried to read, each with whether that has succeeded.
pub fn read_backs(entries: &[ScriptEntry]) -> impl Iterator<Item = (NodeId, bool)> {
    steps(entries).filter_map(|(_, step)| step.effect.read_back)
}

/// Returns the nodes that have answered a read of every key in the ending, in this order.
pub fn read_in_ending(evidence: &Evidence) -> Vec<NodeId> {
    read_backs(split_at_ending(evidence).1).filter_map(|(node, is_read)| is_read.then_some(node)).collect()
}

/// Returns the winners and the terms of the elections that step commands have brought about.
pub fn staged_elections(history: &History) -> impl Iterator<Item = (NodeId, Term)> {
    steps(history.script()).filter_map(|(_, step)| step.effect.elected)
}

/// Whether the steps of a stepped run show that a node has begun this term without a leader's invitation.
pub fn has_campaigned_by_itself(history: &History, campaign: (NodeId, Term)) -> bool {
    history.script().iter().any(|entry| match &entry.event {
        ScriptEvent::Timeouts(timeouts) => timeouts.contains(&campaign),
        ScriptEvent::Step(step) => step.effect.elected == Some(campaign),
        _ => false,
    })
}

/// Returns the start of each wait for a failover that has succeeded, or of each that has not.
pub fn failovers(history: &History, has_succeeded: bool) -> impl Iterator<Item = Time> {
    let waits =
        history.script().iter().filter(move |entry| entry.event == ScriptEvent::Failover(has_succeeded));
    waits.map(|entry| entry.began)
}

/// Returns the last result of each experiment of `measure`.
pub fn measurements(history: &History) -> Measurements {
    let mut all = Measurements::default();
    for entry in history.script() {
        let ScriptEvent::Timers(new) = entry.event else { continue };
        all = Measurements {
            shortest_ms: new.shortest_ms.or(all.shortest_ms),
            longest_ms: new.longest_ms.or(all.longest_ms),
            promise_ms: new.promise_ms.or(all.promise_ms),
            start_ms: new.start_ms.or(all.start_ms),
            lease_ms: new.lease_ms.or(all.lease_ms),
            forwards_writes: new.forwards_writes.or(all.forwards_writes),
        };
    }
    all
}
