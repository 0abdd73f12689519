//! Bounded staleness: determines for each read how long ago the returned value had been overwritten.
//!
//! This checker is for systems that serve reads from followers or caches. Without its reads, the history must
//! be linearizable. A read must return a value that was written. The *age* of a read is the time from the
//! overwriting of the returned value to the start of the read. The age must not exceed the limit that the
//! system promises. For registers whose values are unique, the checker determines a lower bound of the age as
//! follows:
//!
//! - A value is *shown* when the first operation that wrote or observed the value returns. A value that was
//!   shown has certainly been written.
//! - If a compare-and-set replaced value v, or if a write was invoked after v was shown, v is certainly
//!   overwritten when the new value is shown.
//! - If a read of v is invoked after v was certainly overwritten, the time between the two events is a lower
//!   bound of the age.
//!
//! A delete counts as a write of nil. A read of nil gets the lowest age that the initial value or any delete
//! explains. Reads of keys with other repeated values are not judged.

mod by_node;

use std::cmp::max_by_key;
use std::collections::BTreeMap;

use evidence::history::{History, MILLISECOND, Object, Operation, Time, by_key};
use evidence::text::{count, seconds};
use evidence::{Consistency, Evidence};

use crate::finding::{
    Budget, Checker, Finding, Opportunities, UnknownReason, Violation, ViolationKind, Workloads,
};
use crate::linearizable::{ModelCall, ObjectJudgement, judge};
use crate::model::{Held, Model, Register, RegisterView};

use by_node::ByNode;

/// The checker for systems whose reads may be stale.
pub const CHECKER: Checker = Checker {
    name: "staleness",
    about: "updates are linearizable; no read returns a value that was overwritten longer ago than the bound",
    promise: Some("reads are no older than promised"),
    applies: |evidence| {
        let operations = evidence.history.operations();
        matches!(evidence.expectations.consistency, Consistency::Stale | Consistency::StaleWithinMs(_))
            && (operations.is_empty() || operations.iter().any(|operation| operation.op.key().is_some()))
    },
    needs_reads: true,
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, budget: Budget) -> Finding {
    let history = &evidence.history;
    let bound = match evidence.expectations.consistency {
        Consistency::StaleWithinMs(bound_ms) => Some(bound_ms.saturating_mul(MILLISECOND)),
        // Without a limit, the checker reports the ages of the reads, but no read is too old.
        _ => None,
    };
    let unsupported = Object::Register.first_unsupported(history);
    if history.object() != Object::Register || unsupported.is_some() {
        let summary = "the age of a read is only known for registers";
        return Finding::unknown(UnknownReason::CheckerFailed, summary);
    }
    let keys = by_key(history.operations().iter().filter(|operation| !operation.failed()));

    let mut violations = Vec::new();
    let mut undecided: Vec<String> = Vec::new();
    let mut ages: Vec<Time> = Vec::new();
    let mut nodes = ByNode::default();
    for (key, operations) in &keys {
        match judge_updates(history, key, operations, budget) {
            Ok(violation) => violations.extend(violation),
            Err(reason) => undecided.push(reason),
        }
        let Some(values) = Overwrites::from_operations(operations) else {
            undecided.push(format!("values of {key} repeat, so the age of its reads is unknown"));
            continue;
        };
        for &read in operations {
            match values.judge(read) {
                ReadAge::NotARead => {}
                ReadAge::Fresh => {
                    ages.push(0);
                    nodes.add(read, 0);
                }
                ReadAge::Stale { age, overwriter } => {
                    ages.push(age);
                    nodes.add(read, age);
                    if bound.is_some_and(|bound| age > bound) {
                        violations.push(too_old(history, key, read, age, overwriter));
                    }
                }
                ReadAge::Impossible(why) => violations.push(impossible(history, key, read, &why)),
            }
        }
    }
    ages.sort_unstable();
    let stale = ages.iter().filter(|&&age| age > 0).count();
    let oldest = ages.last().copied().unwrap_or(0);
    let reads = Opportunities::new(ages.len(), "no read succeeded");
    let finding = if !violations.is_empty() {
        Finding::new(reads, violations, "")
    } else if let Some(why) = undecided.first() {
        Finding::unknown(UnknownReason::Undecided, why.clone())
    } else if ages.is_empty() {
        Finding::unknown(UnknownReason::NotExercised, "no read succeeded, so there is nothing to check")
    } else {
        let limit = bound.map_or_else(String::new, |bound| format!(", the limit is {}", seconds(bound)));
        let summary = format!(
            "{stale} of {} were stale{}, maximum age {}, median {}, 99th percentile {}{limit}",
            count(ages.len(), "read"),
            nodes.summary(),
            seconds(oldest),
            seconds(percentile(&ages, 50)),
            seconds(percentile(&ages, 99)),
        );
        let is_too_short =
            bound.is_some_and(|bound| history.last_time() <= bound) && evidence.expectations.complete;
        Finding::new(reads, Vec::new(), summary)
            .skipped_if(is_too_short, "the run was shorter than the bound")
    };
    let finding = finding
        .with_checked("reads", ages.len())
        .with_checked("stale reads", stale)
        .with_checked("oldest read ms", (oldest / MILLISECOND) as usize)
        .with_checked("median age ms", (percentile(&ages, 50) / MILLISECOND) as usize)
        .with_checked("99th percentile age ms", (percentile(&ages, 99) / MILLISECOND) as usize);
    nodes.checked().into_iter().fold(finding, |finding, (what, number)| finding.with_checked(&what, number))
}

/// Returns the age that `percent` percent of the reads do not exceed; 0 if there are no reads.
fn percentile(sorted: &[Time], percent: usize) -> Time {
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or(0)
}

/// Judges whether the updates of a key are linearizable. A compare-and-set that did not find the expected
/// value counts as a read, because a follower may have answered it.
fn judge_updates(
    history: &History,
    key: &str,
    operations: &[&Operation],
    budget: Budget,
) -> Result<Option<Violation>, String> {
    let is_update = |operation: &Operation| !Register::is_pure(&operation.op, operation.reply());
    let call = |(id, operation): (usize, &&Operation)| ModelCall::<Register> {
        id,
        op: operation.op.clone(),
        ret: operation.reply().cloned(),
        invoked: operation.invoked_at,
        returned: operation.reply().and(operation.completed_at),
    };
    let updates = operations.iter().enumerate().filter(|(_, operation)| is_update(operation)).map(call);

    match judge(&Register::default(), &updates.collect::<Vec<_>>(), budget) {
        ObjectJudgement::Linearizable => Ok(None),
        ObjectJudgement::Unknown { .. } => {
            Err(format!("no verdict for the updates of {key} within the budget"))
        }
        ObjectJudgement::NotLinearizable(core) => {
            let mut text =
                vec![format!("no valid order exists for these {} on key {key}", count(core.len(), "update"))];
            text.extend(core.iter().take(LISTED_MAX).map(|call| history.row(operations[call.id])));
            let events = core.iter().map(|call| history.locate(operations[call.id].invoke_event)).collect();
            Ok(Some(Violation::new(ViolationKind::UpdatesNotLinearizable, text, events)))
        }
    }
}

/// The maximum number of operations that the text of a violation lists.
const LISTED_MAX: usize = 12;

/// The writer of each value of a key, and the time when the value was certainly overwritten.
struct Overwrites<'a> {
    writers: BTreeMap<u64, &'a Operation>,
    /// For each value, the time when the value was certainly overwritten, and the operation that overwrote
    /// it.
    overwritten: BTreeMap<Held, (Time, &'a Operation)>,
    /// The invocation of each delete, and the same for the nil that it has written.
    deletes: Vec<(Time, Option<(Time, &'a Operation)>)>,
}

/// The staleness of a read.
enum ReadAge<'a> {
    NotARead,
    Fresh,
    Stale { age: Time, overwriter: &'a Operation },
    Impossible(String),
}

impl<'a> Overwrites<'a> {
    /// Evaluates the operations of a key. Returns `None` if a value was written more than once.
    fn from_operations(operations: &[&'a Operation]) -> Option<Overwrites<'a>> {
        let mut writers = BTreeMap::new();
        let mut replaced: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        let mut shown: BTreeMap<u64, Time> = BTreeMap::new();
        let mut deletes = Vec::new();
        for &operation in operations {
            let view = view(operation);
            match view {
                RegisterView::Clear => deletes.push(operation),
                RegisterView::Swap { from, to } => replaced.entry(from).or_default().push(to),
                _ => {}
            }

            if let Some(value) = view.writes()
                && writers.insert(value, operation).is_some()
            {
                return None;
            }

            let value = view.writes().or(view.needs().flatten());
            if let (Some(value), Some(_), Some(at)) = (value, operation.reply(), operation.completed_at) {
                let first = shown.entry(value).or_insert(at);
                *first = at.min(*first);
            }
        }

        // `by_invocation` contains the writes whose values were shown, in the order of their invocations. For
        // each of these writes, `earliest` contains the write whose value was shown first among this write
        // and all later writes.
        let mut by_invocation: Vec<(Time, Time, &Operation)> = writers
            .iter()
            .filter_map(|(value, writer)| Some((writer.invoked_at, *shown.get(value)?, *writer)))
            .collect();
        by_invocation.extend(
            deletes.iter().filter_map(|&delete| Some((delete.invoked_at, delete.returned()?, delete))),
        );
        by_invocation.sort_by_key(|&(invoked, shown, writer)| (invoked, shown, writer.index));

        let mut earliest: Vec<(Time, &Operation)> = Vec::with_capacity(by_invocation.len());
        for &(_, shown, writer) in by_invocation.iter().rev() {
            let best = earliest.last().copied().filter(|&(best, _)| best <= shown);
            earliest.push(best.unwrap_or((shown, writer)));
        }
        earliest.reverse();

        let after = |time: Option<Time>| {
            let start = match time {
                Some(time) => by_invocation.partition_point(|&(invoked, ..)| invoked <= time),
                None => 0,
            };
            earliest.get(start).copied()
        };

        // For the initial value and each value that was shown, find the overwriting operation that was shown
        // first.
        let mut overwritten = BTreeMap::new();
        let shown_values = shown.iter().map(|(&value, &at)| (Some(value), Some(at)));
        for (value, at) in std::iter::once((None, None)).chain(shown_values) {
            let successors = value.and_then(|value| replaced.get(&value)).into_iter().flatten();
            let swaps = successors.filter_map(|to| Some((*shown.get(to)?, *writers.get(to)?)));
            let first = after(at).into_iter().chain(swaps).min_by_key(|&(at, writer)| (at, writer.index));
            if let Some(first) = first {
                overwritten.insert(value, first);
            }
        }

        let deletes = deletes
            .iter()
            .map(|delete| (delete.invoked_at, delete.returned().and_then(|at| after(Some(at)))));
        Some(Overwrites { writers, overwritten, deletes: deletes.collect() })
    }

    fn judge(&self, read: &Operation) -> ReadAge<'a> {
        let RegisterView::Read(held) = view(read) else { return ReadAge::NotARead };
        if let Some(value) = held {
            match self.writers.get(&value) {
                None => return ReadAge::Impossible(format!("no operation wrote {value}")),
                Some(writer) if read.completed_at.is_some_and(|at| at < writer.invoked_at) => {
                    let began = seconds(writer.invoked_at);
                    return ReadAge::Impossible(format!("{value} was written later, from {began} on"));
                }
                Some(_) => {}
            }
        }

        // Nil can come from the initial state or from any delete that began before the read ended. So nil is
        // overwritten only when all of these are.
        let mut overwritten = self.overwritten.get(&held).copied();
        for &(invoked, of_delete) in &self.deletes {
            if held.is_none() && read.completed_at.is_none_or(|at| invoked <= at) {
                overwritten =
                    overwritten.zip(of_delete).map(|(one, other)| max_by_key(one, other, |&(at, _)| at));
            }
        }

        match overwritten {
            Some((at, overwriter)) if at < read.invoked_at => {
                ReadAge::Stale { age: read.invoked_at - at, overwriter }
            }
            _ => ReadAge::Fresh,
        }
    }
}

fn view(operation: &Operation) -> RegisterView {
    Register::register_view(&operation.op, operation.reply())
}

fn too_old(history: &History, key: &str, read: &Operation, age: Time, overwriter: &Operation) -> Violation {
    let RegisterView::Read(held) = view(read) else { unreachable!("only reads have an age") };
    let text = vec![
        format!("{} on key {key} is {} old", history.phrase(read), seconds(age)),
        history.row(overwriter),
        history.row(read),
        format!(
            "{} was overwritten by {} at {} at the latest, and the read began at {}",
            history.values().show(held),
            history.phrase(overwriter),
            seconds(read.invoked_at - age),
            seconds(read.invoked_at)
        ),
    ];
    Violation::new(ViolationKind::ReadTooOld, text, history.places(&[overwriter, read]))
}

fn impossible(history: &History, key: &str, read: &Operation, why: &str) -> Violation {
    let text = vec![format!("{} on key {key}: {why}", history.phrase(read)), history.row(read)];
    Violation::new(ViolationKind::ImpossibleRead, text, history.places(&[read]))
}
