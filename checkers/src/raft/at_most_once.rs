//! At most once: a client request is applied at no more than one index (Raft thesis, §6.3).
//!
//! A retry or a duplicated message can put a request into the log twice. All nodes then apply it twice and
//! still agree with each other, and clients notice only if the second execution changes a value that they
//! read. Applying the same index again after a restart is correct.

use evidence::history::trace::{Digest, LogIndex, Place, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Observable};

use super::{Violations, entry_map};
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "at-most-once",
    about: "a client request is applied at no more than one index (Raft thesis, 6.3)",
    promise: Some("each request is applied once"),
    needs: &[Observable::Entry],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut violations = Violations::new(evidence);
    let mut requests = 0;
    for same in executions(evidence).chunk_by(|((one, _), _), ((other, _), _)| one == other) {
        requests += 1;
        let ((request, first_index), first) = same[0];
        for &((_, index), place) in &same[1..] {
            let what = format!(
                "applied request {request} at index {index}, although it was already applied at index {first_index}"
            );
            let proof = [(first, format!("applied it at index {first_index}"))];
            violations.add(ViolationKind::RequestAppliedTwice, place, &what, &proof);
        }
    }
    let valid = format!("{}, each applied at one index", count(requests, "request"));
    violations
        .finding(Opportunities::new(requests, "no applied entry names a request"), valid)
        .with_checked("requests", requests)
}

/// Returns the earliest event for each pair of a request and an index, in the order of the pairs.
fn executions(evidence: &Evidence) -> Vec<((Digest, LogIndex), Place<'_>)> {
    let mut earliest = entry_map();
    for (place, event) in evidence.events() {
        if let TraceEvent::Apply { index, request: Some(request), .. } = *event {
            let first = earliest.entry((request, index)).or_insert(place);
            if place.at_ns() < first.at_ns() {
                *first = place;
            }
        }
    }
    let mut executions: Vec<_> = earliest.into_iter().collect();
    executions.sort_unstable_by_key(|(pair, _)| *pair);
    executions
}
