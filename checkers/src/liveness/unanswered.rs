//! Requests that a healthy cluster never answers.
//!
//! A server that drops one request in a hundred is linearizable, and has no outage. Only its clients notice, as timeouts. But faults,
//! elections and slow machines cause timeouts too. So a request counts as *overtaken* only if all of this holds:
//!
//! - Its client waited for at least half an election timeout.
//! - No fault acted and no leader changed around it, because Raft may lose the requests of an old leader.
//! - Meanwhile its node answered a later request of the same kind, in a small part of that time. So the node was not just slow.
//!
//! An impatient client cannot tell a dropped request from a late one. So a violation needs several overtaken requests, of which one has
//! stayed without an answer for as long as a patient client waits.

use evidence::history::{Event, OpKind, Operation, Time};
use evidence::text::log_lines::printable;
use evidence::text::{count, seconds};
use evidence::timeline::{Health, Window, leadership_intervals};
use evidence::{Evidence, MajorityService};

use crate::finding::{Anomaly, AnomalyKind, Stall};

const MILLISECOND: Time = 1_000_000;
/// The number of overtaken requests that a violation needs.
const OVERTAKEN_MIN: usize = 3;
/// A request that overtakes another one takes at most this part of the time for which the other one waits.
const PROMPT_PART: Time = 10;
/// A patient client waits for this number of election timeouts, unless its own timeout is shorter.
const PATIENT_TIMEOUTS: Time = 4;
/// Fast clocks do not shorten a garbage collection.
const PATIENT_MIN: Time = 1500 * MILLISECOND;

/// Returns the violation, if the run has one.
pub(super) fn requests(evidence: &Evidence) -> Option<Anomaly> {
    let history = &evidence.history;
    let MajorityService::Required(times) = &evidence.expectations.majority_service else { return None };
    let election = times.answer_ms.saturating_mul(MILLISECOND);
    // A client program gives up a tenth earlier.
    let timeout = times.operation_timeout_ms.saturating_mul(MILLISECOND / 10 * 9);
    let patient = timeout.min(election.saturating_mul(PATIENT_TIMEOUTS)).max(PATIENT_MIN);
    let leaders = leadership_intervals(evidence);
    // Without logs, an election that no fault has caused cannot be ruled out.
    leaders.first()?;
    let health = Health::of(evidence);
    let operations = history.operations();
    let mut overtaken = Vec::new();
    for (position, operation) in operations.iter().enumerate() {
        // Other operations wait for other clients, or repeat a guarded update until they win.
        let is_single = matches!(operation.op.kind(), OpKind::Read | OpKind::Write | OpKind::Cas);
        let (Some(reason), Some(ended), true) = (operation.reason(), operation.completed_at, is_single)
        else {
            continue;
        };
        // A fault that comes later does not explain why there was no answer until then.
        let from = operation.invoked_at;
        let waited = ended.saturating_sub(from).min(patient);
        let until = from + waited;
        if waited < (election / 2).min(patient) {
            continue;
        }
        let around = from.saturating_sub(election)..=until.saturating_add(election);
        let has_election = leaders.iter().any(|leader| {
            around.contains(&leader.from)
                || (around.contains(&leader.until) && leader.until < history.last_time())
        });
        let is_overloaded = history.incidents().iter().any(
            |(_, event)| matches!(*event, Event::Overload { began, time, .. } if began <= until && from <= time),
        );
        let overtakes = |later: &Operation| {
            (later.node, later.op.kind()) == (operation.node, operation.op.kind())
                && later.reply().is_some()
                && later.completed_at.is_some_and(|at| {
                    at < until && at.saturating_sub(later.invoked_at) < waited / PROMPT_PART
                })
        };
        if !has_election
            && !is_overloaded
            && health.acting_on_connections(Window { from, until }).next().is_none()
            && operations[position + 1..].iter().take_while(|later| later.invoked_at < until).any(overtakes)
        {
            overtaken.push((operation, reason, ended));
        }
    }
    let dropped = overtaken.iter().find(|(operation, _, ended)| ended - operation.invoked_at >= patient);
    let &(example, reason, ended) = dropped.filter(|_| overtaken.len() >= OVERTAKEN_MIN)?;
    let text = vec![
        format!(
            "a healthy cluster left {} unanswered, while the same nodes answered later ones",
            count(overtaken.len(), "request")
        ),
        format!(
            "a {} at {} ended after {}: {}",
            example.op.kind(),
            seconds(example.invoked_at),
            seconds(ended - example.invoked_at),
            printable(&reason.text, 200)
        ),
    ];
    let stall = Some(Stall { node: example.node, from: example.invoked_at, until: ended });
    Some(Anomaly {
        stall,
        ..Anomaly::new(AnomalyKind::RequestsNeverAnswered, text, vec![history.locate(example.invoke_event)])
    })
}
