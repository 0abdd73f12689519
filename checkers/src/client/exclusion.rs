//! Exclusion: no process is elected while another process still believes that it leads.
//!
//! An election service that revokes the leadership of unresponsive processes cannot guarantee exclusion. An
//! unresponsive process still believes that it leads until it resumes and learns of the revocation. So this
//! checker applies only to systems that claim to guarantee exclusion. [`crate::LINEARIZABLE`] checks what
//! every election service can guarantee: one leader at a time from the view of the service, with increasing
//! fencing tokens.

use evidence::history::{Completion, EventIndex, History, Op, Operation, Recorded, Reply, Time, Value};
use evidence::text::{count, seconds};
use evidence::{Consistency, Evidence};

use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, Violation, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "exclusion",
    about: "no process is elected while another process still believes that it leads",
    applies: |evidence| evidence.expectations.consistency == Consistency::Exclusive,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let replies = history.operations().iter().filter_map(Operation::reply);
    let elections = replies.filter(|reply| matches!(reply, Reply::Elected { .. })).count();
    if elections == 0 {
        return Finding::unknown(UnknownReason::NotExercised, "not checked: no process was elected");
    }

    // The campaigns of the processes that consider themselves leader, each followed by the later elections of
    // its key.
    let mut claims: Vec<Vec<Elected<'_>>> = Vec::new();
    let mut violations = Vec::new();
    for (index, event) in history.recorded() {
        match event {
            // The claim of a process that never resigns is not judged, because its end is unknown.
            Recorded::Invoke(Operation {
                process,
                op: op @ (Op::Campaign { .. } | Op::Resign { .. }),
                ..
            }) => {
                let is_own = |claim: &mut Vec<Elected<'_>>| {
                    claim[0].0.process == *process && claim[0].0.op.key() == op.key()
                };
                let ended = claims.extract_if(.., is_own).next().filter(|claim| claim.len() > 1);
                if let (Some(claim), Op::Resign { key }) = (ended, op) {
                    violations.push(violation(history, key, &claim, index, event.time()));
                }
            }
            Recorded::Complete(campaign, &Completion::Ok(Reply::Elected { token })) => {
                let elected = (campaign, token, event.time());
                let of_key = claims.iter_mut().filter(|claim| claim[0].0.op.key() == campaign.op.key());
                of_key.for_each(|claim| claim.push(elected));
                claims.push(vec![elected]);
            }
            _ => {}
        }
    }

    let valid = format!("{}, at most one at a time", count(elections, "leader"));
    Finding::new(Opportunities::new(elections, "no process was elected"), violations, valid)
        .with_checked("leaders", elections)
}

/// A successful campaign, with its token and the time of the reply.
type Elected<'a> = (&'a Operation, Value, Time);

fn violation(
    history: &History,
    key: &str,
    claim: &[Elected<'_>],
    end: EventIndex,
    resigned: Time,
) -> Violation {
    let (listed, more) = claim.split_at(claim.len().min(1 + OTHERS_MAX));
    let mut text = Vec::new();
    let resigned = seconds(resigned);
    for (position, (campaign, token, time)) in listed.iter().enumerate() {
        let process = campaign.process.0;
        let time = seconds(*time);
        text.push(match position {
0 => format!("p{process} led {key} with token {token} from {time}, and believed that it led until {resigned}"),
_ => format!("p{process} was elected with token {token} at {time}"),
});
    }
    if !more.is_empty() {
        text.push(format!("and {} more", count(more.len(), "leader")));
    }
    let events = listed.iter().filter_map(|(campaign, ..)| campaign.complete_event).chain([end]);
    let events = events.map(|event| history.locate(event)).collect();
    Violation::new(ViolationKind::TwoLeadersAtTheSameTime, text, events)
}

/// The maximum number of other leaders that a violation lists. While a process is paused for a long time,
/// hundreds of other processes may be elected.
const OTHERS_MAX: usize = 3;
