//! Finds the moment that a person means with `replay --until`.

use std::str::FromStr;
use std::time::Duration;

use evidence::Evidence;
use evidence::history::{Event, History, MILLISECOND, NodeId, Time};
use evidence::text::seconds;
use evidence::trace::TraceEvent;
use systems::error::{Error, Result};

use super::failure::RunOccurrence;
use crate::results::argument::Record;
use crate::run::cluster::{ERROR_PERIOD, SUPERVISION_PERIOD};
use crate::run::freeze::FreezePoint;
use crate::spec::Span;

/// The value of `--until`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Until {
    Point(FreezePoint),
    Violation,
}

impl FromStr for Until {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        const EXPECTED: &str = "write a step such as 412, a time such as 8.633s, or `violation`";
        if text == "violation" {
            return Ok(Self::Violation);
        }
        if let Ok(step) = text.parse() {
            return if step == 0 {
                Err("the first step is 1")
            } else {
                Ok(Self::Point(FreezePoint::Step(step)))
            };
        }
        // Reports print `8.633 s`, and a person may copy it with or without the unit.
        let mut time = text.replace(' ', "");
        if time.parse::<f64>().is_ok() {
            time.push('s');
        }
        let Span(ms) = time.parse::<Span>().map_err(|_| EXPECTED)?;
        Ok(Self::Point(FreezePoint::Millisecond(ms)))
    }
}

impl Until {
    /// Returns where the replay stops. `record` is the stepped run that it repeats, and `failure` its first
    /// one.
    ///
    /// # Errors
    ///
    /// The record has no such moment.
    pub(crate) fn resolve(
        self,
        record: Option<&Record>,
        failure: Option<&RunOccurrence>,
    ) -> Result<FreezePoint> {
        match (self, record) {
            (Self::Point(point), Some(record)) => check_within(point, record).map(|()| point),
            (Self::Point(point), None) => Ok(point),
            (Self::Violation, Some(record)) => {
                let Some(proven) = failure.and_then(|failure| failure.proven) else {
                    return Err(Error::usage("--until violation: the record has no violation with a time")
                        .help("name a step, or a time that `harness explain` prints"));
                };
                Ok(FreezePoint::Millisecond(millisecond_before(&record.evidence, proven)))
            }
            (Self::Violation, None) => Err(Error::usage(
                "--until violation needs the record of a stepped run with the same settings",
            )
            .help("replay without --until, and then name the run that has failed")),
        }
    }
}

fn check_within(point: FreezePoint, record: &Record) -> Result<()> {
    let history = &record.evidence.history;
    // A lone history has no steps. Otherwise they may go on after its last event.
    let steps = record.steps()?.unwrap_or_default();
    let Some(last) = steps.iter().rfind(|step| step.number.is_some()) else { return Ok(()) };
    let end = history.time_of(last.at_ns).max(history.last_time());
    let last_step = last.number.unwrap_or_default();
    let is_within = match point {
        FreezePoint::Step(number) => number <= last_step,
        FreezePoint::Millisecond(ms) => ms <= end / MILLISECOND,
    };
    if is_within {
        return Ok(());
    }
    Err(Error::usage(format!("--until: the run has only {last_step} steps, and ends at {}", seconds(end))))
}

/// The last millisecond that certainly precedes the violation that was proven at this time.
fn millisecond_before(evidence: &Evidence, proven: Time) -> u64 {
    let before_proof = (proven / MILLISECOND).saturating_sub(1);
    let Some((node, delay)) = crash_noticed_at(&evidence.history, proven) else { return before_proof };
    // A debugger needs the process alive, and many crashes come right after a restart.
    let mut started = 0;
    for trace in evidence.traces.iter().filter(|trace| trace.node() == node) {
        for line in trace.lines() {
            let time = evidence.history.time_of(line.at_ns);
            if matches!(line.event, TraceEvent::Boot { .. }) && time < proven {
                started = time / MILLISECOND;
            }
        }
    }
    before_proof.saturating_sub(delay.as_millis() as u64).max(started)
}

/// If a crash was recorded at this time, returns its node, and how much earlier it can have happened: the
/// harness polls for exits, and waits whether one follows a panic.
fn crash_noticed_at(history: &History, time: Time) -> Option<(NodeId, Duration)> {
    let mut survived = None;
    for (_, event) in history.incidents() {
        if event.time() < time || event.time() / MILLISECOND > time / MILLISECOND {
            continue;
        }
        match *event {
            Event::UnexpectedExit { node, .. } => return Some((node, 2 * SUPERVISION_PERIOD)),
            Event::NodeError { node, panic: true, .. } | Event::ChildCrash { node, .. } => {
                survived = Some((node, 2 * SUPERVISION_PERIOD + ERROR_PERIOD));
            }
            _ => {}
        }
    }
    survived
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_reports_print_it() {
        for text in ["8.633 s", "8.633s", "8.633", "8633ms"] {
            assert_eq!(text.parse(), Ok(Until::Point(FreezePoint::Millisecond(8633))), "{text}");
        }
        assert_eq!("8".parse(), Ok(Until::Point(FreezePoint::Step(8))));
        for wrong in ["0", "-1", "", "soon", "1.0005s"] {
            assert!(wrong.parse::<Until>().is_err(), "{wrong}");
        }
    }
}
