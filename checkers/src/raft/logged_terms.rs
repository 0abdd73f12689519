//! Keeps a term that a log line merely quotes from proving a violation.
//!
//! A pattern such as `term=(\d+)` matches both of these lines, but only the first shows the node's own term:
//!
//! ```text
//! starting election term=4
//! vote request from=3 term=4 pre=true
//! ```
//!
//! Neither matches the pattern of a role. Many stores log their candidates in no other way, so such a line
//! does count as a rise of the term. But a PreVote request names a term that no node has entered, and that
//! leaves one of two signs: the node later logs a lower term, or the run ends without any role in that term.
//! With either sign, a violation that rests on rising terms becomes a doubt that quotes the line.

use evidence::history::trace::{Place, Term, Trace, TraceEvent};
use evidence::{Evidence, Exception};

use super::when;
use crate::finding::{Doubt, Finding, UnknownReason, Violation, ViolationKind};

/// The counters that depend on the terms of nodes that do not lead.
const TERM_COUNTERS: [&str; 4] = ["term_rise", "term_jumps", "terms_ahead", "quorumless_terms"];

/// Returns a doubt about the terms in a log. All have the same identity, so that a series reports them once.
pub(super) fn doubt(text: String) -> Doubt {
    Doubt::new(UnknownReason::ContraryEvidence, text)
        .about("leader.term")
        .excused_by(Exception::AmbiguousEvidence)
}

/// Returns the log line of an event, to be appended to a clause about it.
pub(super) fn quote(place: Place<'_>) -> String {
    place.source().map(|source| format!(" (`{}`)", source.line)).unwrap_or_default()
}

/// Replaces the violations that a quoted term can explain by a doubt.
pub(crate) fn discount_rises(evidence: &Evidence, findings: &mut [Finding]) {
    for finding in findings {
        if !finding.violations.iter().any(rests_on_rises) {
            continue;
        }
        let Some(suspicion) = suspicion(evidence) else { return };
        finding.violations.retain(|violation| !rests_on_rises(violation));
        finding.total = finding.violations.len();
        finding.doubts.push(doubt(format!("a term seems to have risen without need; {suspicion}")));
        finding.summarize();
    }
}

/// Quotes the first line that may show the term of a request, and says what to do about it.
pub(crate) fn suspicion(evidence: &Evidence) -> Option<String> {
    if evidence.is_traced() {
        return None;
    }
    let (term, place) = evidence.traces.iter().find_map(|trace| suspect_rise(evidence, trace))?;
    Some(format!(
        "{} logged term {term} without a role{}. If that is its own term, let a pattern such as \
         `leader.candidate` match the line. If not, narrow `leader.term`",
        when(evidence, place),
        quote(place)
    ))
}

fn rests_on_rises(violation: &Violation) -> bool {
    use ViolationKind::*;

    match violation.kind {
        OutOfBounds => TERM_COUNTERS.contains(&&*violation.identity),
        kind => [
            TermWithoutACandidate,
            TermWithoutAMajority,
            TermJump,
            StepDownWithoutACause,
            LeaderDeposedByAReturningNode,
        ]
        .contains(&kind),
    }
}

/// Returns the first term of a node that has one of the signs of a quoted PreVote request.
fn suspect_rise<'a>(evidence: &Evidence, trace: &'a Trace) -> Option<(Term, Place<'a>)> {
    let highest_with_a_role = evidence
        .events()
        .filter_map(|(_, event)| match *event {
            TraceEvent::Role { term, .. } => Some(term),
            _ => None,
        })
        .max();
    // A request is only one term ahead of its sender, so a term beyond that shows a real rise.
    let requested = highest_with_a_role.unwrap_or(0).saturating_add(1);

    let mut without_role = None::<(Term, Place<'a>)>;
    for (place, event) in trace.events() {
        match *event {
            TraceEvent::Term { term } | TraceEvent::OlderTerm { term }
                if without_role.is_some_and(|(higher, _)| term < higher) =>
            {
                return without_role;
            }
            TraceEvent::Term { term } => without_role = Some((term, place)),
            // After a restart, the term of the role is not known yet.
            TraceEvent::Role { term: 1.., .. } | TraceEvent::Reset => without_role = None,
            _ => {}
        }
    }
    without_role.filter(|&(term, _)| term == requested)
}
