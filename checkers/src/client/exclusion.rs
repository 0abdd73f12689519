//! Exclusion: no process is elected while another process still believes that it leads.
//!
//! An election service that revokes the leadership of unresponsive processes cannot guarantee exclusion. An
//! unresponsive process still believes that it leads until it resumes and learns of the revocation. So this checker
//! applies only to systems that claim to guarantee exclusion. [`crate::LINEARIZABLE`] checks what every
//! election service can guarantee: one leader at a time from the view of the service, with increasing fencing tokens.

use crate::evidence::claims::{Belief, Believers, Elected};
use crate::evidence::{Consistency, Evidence};
use crate::finding::{Anomaly, AnomalyKind, Budget, Checker, Finding, Suspect};
use crate::history::{EventIndex, History, Operation, Reply, Time};
use crate::text::{count, seconds};

pub(crate) const CHECKER: Checker = Checker {
    name: "exclusion",
    about: "no process is elected while another process still believes that it leads",
    applies: |evidence| evidence.expectations.consistency == Consistency::Exclusive,
    suspect: Some(Suspect::SkewedClock),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let replies = history.operations().iter().filter_map(Operation::reply);
    let elections = replies.filter(|reply| matches!(reply, Reply::Elected { .. })).count();
    if elections == 0 {
        return Finding::unknown("not checked: no process was elected");
    }
    let mut believers = Believers::default();
    let mut anomalies = Vec::new();
    for (index, event) in history.recorded() {
        let Some(belief) = believers.follow(index, event) else { continue };
        if !belief.others.is_empty() {
            anomalies.push(anomaly(history, &belief, index, event.time()));
        }
    }
    let found = anomalies.len();
    let valid = format!("{}, at most one at a time", count(elections, "leader"));
    Finding::from_anomalies(anomalies, found, valid).with_checked("leaders", elections)
}

fn anomaly(history: &History, belief: &Belief, end: EventIndex, resigned_at: Time) -> Anomaly {
    let Belief { key, elected, others } = belief;
    let mut text = vec![format!(
        "p{} led {key} with token {} from {}, and believed that it led until {}",
        elected.process.0,
        elected.token,
        seconds(elected.time),
        seconds(resigned_at),
    )];
    let other = |Elected { process, token, time, .. }: &Elected| {
        format!("p{} was elected with token {token} at {}", process.0, seconds(*time))
    };
    text.extend(others.iter().take(OTHERS_MAX).map(other));
    if others.len() > OTHERS_MAX {
        text.push(format!("and {} more", count(others.len() - OTHERS_MAX, "leader")));
    }
    let events = std::iter::once(elected).chain(others.iter().take(OTHERS_MAX)).map(|elected| elected.event);
    Anomaly::new(
        AnomalyKind::TwoLeadersAtTheSameTime,
        text,
        events.chain([end]).map(|event| history.locate(event)).collect(),
    )
}

/// The maximum number of other leaders that an anomaly lists. While a process is paused for a long time, hundreds of
/// other processes may be elected.
const OTHERS_MAX: usize = 3;
