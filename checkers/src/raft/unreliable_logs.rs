//! Keeps a log that the harness cannot read reliably from proving a violation.
//!
//! The harness marks the place in the trace. What the log has proven before that place still counts, and so
//! does everything that the clients have seen.

use evidence::history::trace::{LogFlaw, Place, TraceEvent, UnreliableLog};
use evidence::text::log_lines::{BYTES_PER_SECOND_MAX, EVENTS_PER_SECOND_MAX, LINE_BYTES_MAX};
use evidence::{Evidence, Exception};

use crate::explain::diagnosis;
use crate::finding::{Doubt, Finding, UnknownReason, Violation};

/// Returns a doubt if a log has lost events, so that the run cannot be valid.
pub(crate) fn lost_events(evidence: &Evidence) -> Option<Doubt> {
    marks(evidence).find(|(_, mark)| mark.flaw.loses_events()).map(|(place, mark)| doubt(place, mark))
}

/// Replaces the violations that may rest on a flaw of a log by a doubt.
pub(crate) fn discount(evidence: &Evidence, finding: &mut Finding) {
    if finding.violations.is_empty() {
        return;
    }
    let read_at =
        |&(place, mark): &(Place<'_>, &UnreliableLog)| evidence.time(place).saturating_sub(mark.age_ns);
    let Some(first) = marks(evidence).min_by_key(read_at) else { return };

    // A violation of a time limit may name only the event at which the time began. Its stall has the end.
    let is_proven = |violation: &Violation| {
        let proven_at =
            diagnosis::completed_at(evidence, violation).max(violation.stall.map(|stall| stall.until));
        (violation.stall.is_some() || !violation.kind.depends_on_timers())
            && proven_at.is_some_and(|at| at < read_at(&first))
    };
    if finding.violations.extract_if(.., |violation| !is_proven(violation)).count() == 0 {
        return;
    }

    finding.total = finding.violations.len();
    let doubt = lost_events(evidence).unwrap_or_else(|| doubt(first.0, first.1));
    finding.doubts.push(doubt.excused_by(Exception::AmbiguousEvidence));
    finding.summarize();
}

fn marks(evidence: &Evidence) -> impl Iterator<Item = (Place<'_>, &UnreliableLog)> {
    evidence.events().filter_map(|(place, event)| match event {
        TraceEvent::UnreliableLog(mark) => Some((place, &**mark)),
        _ => None,
    })
}

fn doubt(place: Place<'_>, UnreliableLog { flaw, field, line, .. }: &UnreliableLog) -> Doubt {
    let problem = match flaw {
        LogFlaw::UnknownOrder => format!(
            "`{field}` matches `{line}`, whose order with the lines of another stream is unknown; \
             log all events to one stream, and name it as `leader.log`"
        ),
        LogFlaw::Unfinished => {
            format!(
                "`{field}` matches `{line}`, which had no end; write each line at once, with a line break"
            )
        }
        LogFlaw::Joined => {
            format!("`{field}` matches `{line}`, which has several events; end each with a line break")
        }
        LogFlaw::PartOfNumber => format!(
            "`{field}` captures only a part of a number in `{line}`; let it capture the whole number, or \
             match the character after it"
        ),
        LogFlaw::NotANumber => format!("`{field}` captures no whole number below 2^53 in `{line}`"),
        LogFlaw::LongLine => {
            format!("the line `{line}` is longer than the limit of {} MiB", LINE_BYTES_MAX >> 20)
        }
        LogFlaw::Flood => format!(
            "it exceeds the limit of {} MiB or {EVENTS_PER_SECOND_MAX} events per second, or grows faster than \
             the harness can read it, with lines such as `{line}`; lower the log level",
            BYTES_PER_SECOND_MAX >> 20
        ),
    };
    let text = format!("the log of {} cannot be read reliably: {problem}", place.node());
    Doubt::new(UnknownReason::MissingEvidence, text).about("unreliable-log")
}
