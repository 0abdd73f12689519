//! Finds requests that a healthy cluster never answers.
//!
//! This is a part of [`super::availability`]. The cluster is *healthy* while no fault acts on it. A fault
//! still acts for a while after its heal, until the nodes have had time to reconnect.
//!
//! A server that drops one request in a hundred is linearizable, and has no outage. Only its clients notice,
//! as timeouts. But faults, elections and slow machines cause timeouts too. So a request counts as
//! *overtaken* only if all of this holds:
//!
//! - Its client waited for at least half an election timeout, and got no successful reply.
//! - No fault acted, the machine was not overloaded, and no leader changed around it: Raft may lose the
//!   requests of an old leader.
//! - Meanwhile, the same node answered a later request of the same kind in a tenth of that time. So the node
//!   was not just slow.
//!
//! A client that gives up early cannot tell a dropped request from a late one. So a violation needs several
//! overtaken requests, and one of them must have stayed without an answer for much longer; see
//! [`PATIENT_TIMEOUTS`].

use evidence::history::{MILLISECOND, OpKind, Operation, Time};
use evidence::overload;
use evidence::text::log_lines::printable;
use evidence::text::{count, seconds};
use evidence::timeline::{Health, Window, leadership_intervals};
use evidence::{Evidence, MajorityService};

use crate::finding::{Stall, Violation, ViolationKind};

/// The number of overtaken requests that a violation needs.
const OVERTAKEN_MIN: usize = 3;
/// A later request overtakes a waiting one only if it is answered this many times faster.
const PROMPT_PART: Time = 10;
/// A request counts as dropped after this number of election timeouts, or at the client's timeout if that is
/// shorter.
const PATIENT_TIMEOUTS: Time = 4;
/// No shorter wait counts as dropped, so clients with a shorter timeout cannot show a violation. The machine
/// may pause a node for this long, for example to collect garbage.
const PATIENT_MIN: Time = 1500 * MILLISECOND;

/// Returns why [`requests`] can find nothing in this run, so that the report does not claim to have checked
/// it.
pub(super) fn obstacle(evidence: &Evidence) -> Option<&'static str> {
    let MajorityService::Required(times) = &evidence.expectations.majority_service else { return None };
    if times.operation_timeout_ms.saturating_mul(MILLISECOND) < PATIENT_MIN {
        Some("clients time out within 1.5 s; raise --operation-timeout")
    } else if leadership_intervals(evidence).is_empty() {
        Some("no log shows a leader, so an election could explain any lost request")
    } else {
        None
    }
}

/// Returns the violation, if the run has one.
pub(super) fn requests(evidence: &Evidence) -> Option<Violation> {
    let history = &evidence.history;
    let MajorityService::Required(times) = &evidence.expectations.majority_service else { return None };

    // A working cluster must answer within one election timeout, so the plan sets `answer_ms` to that.
    let election = times.answer_ms.saturating_mul(MILLISECOND);
    // A user's client program gives up after nine tenths of the timeout, so that wait must already count as
    // the full timeout.
    let timeout = times.operation_timeout_ms.saturating_mul(MILLISECOND / 10 * 9);
    let patient = timeout.min(election.saturating_mul(PATIENT_TIMEOUTS)).max(PATIENT_MIN);

    let leaders = leadership_intervals(evidence);
    // If no log shows a leader, elections cannot be seen, and any of them could explain a lost request.
    leaders.first()?;

    let health = Health::from_evidence(evidence);
    let operations = history.operations();
    let mut overtaken = Vec::new();
    for (position, operation) in operations.iter().enumerate() {
        // Only these are single requests. Other operations may wait for other clients, or repeat a
        // conditional update until it succeeds, so they can be slow in a correct cluster.
        let is_single =
            matches!(operation.op.kind(), OpKind::Read | OpKind::Write | OpKind::Cas | OpKind::Delete);
        let (Some(reason), Some(ended), true) = (operation.reason(), operation.completed_at, is_single)
        else {
            continue;
        };

        // Look only at the first `patient` of the wait. A fault that begins later does not explain the
        // silence until then.
        let from = operation.invoked_at;
        let waited = ended.saturating_sub(from).min(patient);
        let until = from + waited;
        if waited < (election / 2).min(patient) {
            continue;
        }

        // A leadership that lasts until the end of the history has not ended, so the leader has not changed.
        let around = from.saturating_sub(election)..=until.saturating_add(election);
        let has_election = leaders.iter().any(|leader| {
            around.contains(&leader.from)
                || (around.contains(&leader.until) && leader.until < history.last_time())
        });
        // An overloaded machine can delay any single request.
        let is_overloaded = overload::occurred(history, from, until);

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

    if overtaken.len() < OVERTAKEN_MIN {
        return None;
    }

    // The shorter waits only show that it happens repeatedly. At least one request must have waited long
    // enough to be dropped.
    let &(example, reason, ended) =
        overtaken.iter().find(|(operation, _, ended)| ended - operation.invoked_at >= patient)?;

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
    Some(Violation {
        stall,
        ..Violation::new(
            ViolationKind::RequestsNeverAnswered,
            text,
            vec![history.locate(example.invoke_event)],
        )
    })
}
