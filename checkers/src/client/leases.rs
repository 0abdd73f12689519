//! A lease lasts for its time to live after each renewal (Gray and Cheriton 1989).
//!
//! The time counts from the invocation of the renewal until the client learns of the end, so no delay can
//! cause a violation.

use std::collections::HashMap;

use evidence::disturbance::disturbances;
use evidence::history::{Completion, MILLISECOND, Object, Recorded, Reply};
use evidence::text::{count, seconds};
use evidence::{Evidence, Exception};

use crate::finding::{Budget, Checker, Finding, Opportunities, Violation, ViolationKind, Workloads};

pub(crate) const CHECKER: Checker = Checker {
    name: "leases",
    about: "a lease that was renewed does not end before its time to live has passed",
    applies: |evidence| evidence.history.object() == Object::Lease,
    needs_plan: false,
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let faults = disturbances(evidence);
    let mut last = HashMap::new();
    let mut renewals = 0;
    let mut skewed = 0;
    let mut violations = Vec::new();
    let mut invoked = HashMap::new();

    for (index, event) in history.recorded() {
        let now = event.time();
        match event {
            Recorded::Invoke(operation) => drop(invoked.insert(operation.process, now)),
            Recorded::Complete(renewal, &Completion::Ok(Reply::Renewed { ttl_ms })) => {
                renewals += usize::from(
                    last.insert(renewal.op.key(), (index, invoked[&renewal.process], ttl_ms)).is_some(),
                );
            }
            Recorded::Complete(operation, Completion::Ok(Reply::Expired)) => {
                let Some((renewal, from, ttl_ms)) = last.remove(&operation.op.key()) else { continue };
                if now - from >= ttl_ms.saturating_mul(MILLISECOND) {
                    continue;
                }
                if faults.iter().any(|fault| !fault.effect.skewed.is_empty() && fault.touches(from, now)) {
                    skewed += 1;
                    continue;
                }

                let key = operation.op.key().unwrap_or_default();
                let [from, now] = [from, now].map(seconds);
                let text = format!("{key} was renewed at {from} for {ttl_ms} ms, but had ended at {now}");
                let events = [renewal, index].map(|event| history.locate(event)).into();
                violations.push(Violation::new(ViolationKind::LeaseEndedEarly, vec![text], events));
            }
            _ => {}
        }
    }

    let valid = format!("{}, and no lease ended early", count(renewals, "renewal"));
    Finding::new(Opportunities::new(renewals, "no lease was renewed"), violations, valid)
        .with_checked("renewals", renewals)
        .excusing(Exception::UnhealthyPeriod, skewed)
}
