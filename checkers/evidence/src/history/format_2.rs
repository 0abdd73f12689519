//! Converts the steps of a history in format 2, where they are part of the receipt of the next fault.
//!
//! Those receipts stay as they are, because the name of a failure depends on a digest of the events.

use serde::{Deserialize, Serialize};

use super::script::{
    FailureCause, Measurements, ScriptEntry, ScriptEvent, ScriptStart, Step, StepEffect, StepFailure,
    StepKind, StepOutcome,
};
use super::{Event, EventIndex, Observation, Source};

/// The sources with which format 2 describes a script. Only this file interprets them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FormerSource {
    Trigger,
    Until,
    Step,
    Opening,
    NotHeld,
    Expired,
    Waived,
    LeftBehind,
    Elected,
    TimedOut,
    ShortestTimeout,
    LongestTimeout,
    Promise,
    StartDelay,
    Lease,
    Failover,
    Rejoined,
    StateRead,
    StateUnread,
}

/// Appends the events that the receipt of this `event` contains. They get its index.
pub(super) fn convert(index: EventIndex, event: &Event, entries: &mut Vec<ScriptEntry>) {
    let &Event::Fault { time, injection, ref receipt, .. } = event else { return };
    for observation in &receipt.evidence {
        let &Observation { source: Source::Former(source), node, value, .. } = observation else { continue };
        let Observation { subject, seen, age_ns, .. } = observation;

        let step = |step| ScriptEvent::Step(Box::new(step));
        let told = |kind| step(Step { account: seen.clone(), ..Step::new(kind, subject) });
        let showing = |kind, effect| step(Step { effect, ..Step::new(kind, "") });
        let failed = |kind, text: &str, cause, seen: &str| {
            let outcome = StepOutcome::Failed(StepFailure::new(text, cause, seen));
            step(Step { is_optional: source == FormerSource::Waived, outcome, ..Step::new(kind, text) })
        };
        let no_effect = StepEffect::default();
        let no_times = Measurements::default();

        let event = match source {
            FormerSource::Trigger => {
                let name = seen.trim_start_matches("scenario ").to_owned();
                ScriptEvent::Script(ScriptStart { name, first_injection: injection })
            }
            FormerSource::Until => step(Step::new(StepKind::Until, format!("until {seen}"))),
            FormerSource::Step => told(StepKind::Command),
            FormerSource::Opening => told(StepKind::Opening),
            FormerSource::NotHeld => failed(StepKind::Fault, "hold", FailureCause::NotHeld, seen),
            FormerSource::Expired | FormerSource::Waived => match &**subject {
                "" => failed(StepKind::Until, &format!("until {seen}"), FailureCause::TimedOut, ""),
                command => failed(StepKind::Command, command, FailureCause::Unrecorded, seen),
            },
            FormerSource::LeftBehind => {
                if let Some(ScriptEntry { event: ScriptEvent::Step(step), .. }) = entries.last_mut()
                    && let StepOutcome::Failed(failure) = &mut step.outcome
                {
                    failure.earlier = Some(seen.clone());
                }
                continue;
            }
            FormerSource::Elected => {
                showing(StepKind::Command, StepEffect { elected: node.zip(value), ..no_effect })
            }
            FormerSource::Rejoined => showing(StepKind::Until, StepEffect { needed_all: true, ..no_effect }),
            FormerSource::StateRead | FormerSource::StateUnread => {
                let read_back = node.map(|leader| (leader, source == FormerSource::StateRead));
                showing(StepKind::Until, StepEffect { read_back, ..no_effect })
            }
            FormerSource::TimedOut => ScriptEvent::Timeouts(node.zip(value).into_iter().collect()),
            FormerSource::Failover => ScriptEvent::Failover(true),
            FormerSource::ShortestTimeout => {
                ScriptEvent::Timers(Measurements { shortest_ms: value, ..no_times })
            }
            FormerSource::LongestTimeout => {
                ScriptEvent::Timers(Measurements { longest_ms: value, ..no_times })
            }
            FormerSource::Promise => ScriptEvent::Timers(Measurements { promise_ms: value, ..no_times }),
            FormerSource::StartDelay => ScriptEvent::Timers(Measurements { start_ms: value, ..no_times }),
            FormerSource::Lease => ScriptEvent::Timers(Measurements { lease_ms: value, ..no_times }),
        };
        let began = time.saturating_sub(age_ns.unwrap_or(0));
        entries.push(ScriptEntry { index, began, time: began, event });
    }
}
