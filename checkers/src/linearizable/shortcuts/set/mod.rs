//! Judges a linearizable set that only grows and is read as a whole.
//!
//! The verdict is exact, and the work is nearly proportional to the size of the history. A set has a valid
//! order if and only if none of these rules is broken:
//!
//! - A read returns only elements whose addition had begun, and each element once.
//! - An element stays in the set: if an addition or a read of the element has returned, all later reads
//!   return it.
//! - Of two reads, one returns all elements of the other.
//! - If an addition returned before another addition began, no read returns only the later element:
//!
//! ```text
//! p0  |- add 1 -|
//! p1               |- add 2 -|
//! p2         |--- read {2} ------|      ← 2 was added after 1, so the read must also return 1
//! ```
//!
//! These rules are sufficient because the reads, in the order of their sizes, divide the additions into
//! groups. The rules state that no operation of a group returned before an operation of an earlier group
//! began.
//!
//! An addition with an unknown outcome may take effect at any later time or never. A failed addition had no
//! effect.

mod elements;
mod positions;

use evidence::history::Operation;

use crate::finding::{Budget, FindingBuilder, ViolationKind};
pub(crate) use elements::{Elements, SetRead};
/// Checks the operations of one set.
pub(crate) fn check(operations: &[&Operation], _: Budget, report: &mut FindingBuilder<'_>) {
    let set = Elements::new(report.history, operations);
    set.check_origins(report);
    let before = report.total();
    // Missing elements often cause contradictions between reads. The cause is enough.
    for rule in [check_missing, check_inclusion, check_order_of_additions] {
        if report.total() == before {
            rule(&set, report);
        }
    }
}

/// Reports elements that were in the set before a read began, but that the read did not return.
fn check_missing(set: &Elements<'_>, report: &mut FindingBuilder<'_>) {
    let values = report.history.values();
    let missing = set.missing(&set.reads);
    for is_lost in [true, false] {
        for (read, missed) in &missing {
            let last_seen = |position: usize| {
                set.elements[position]
                    .last_seen
                    .filter(|last| last.invoke_event > read.operation.invoke_event)
            };
            let missed = missed.iter().filter(|&&position| last_seen(position).is_none() == is_lost);
            let missed: Vec<usize> = missed.copied().collect();
            let Some(&first) = missed.first() else { continue };

            let element = &set.elements[first];
            // Reports blame the last read of a proof, so the later read, which is correct, is no part of it.
            let proof: Vec<_> = element.proof().into_iter().chain([read.operation]).collect();
            let kind = if is_lost { ViolationKind::LostElement } else { ViolationKind::StaleRead };
            report.violation(kind, &proof, &|| {
                let read = read.operation.label();
                let first = values.show(element.value);
                let missing = values.and_more(element.value, missed.len());
vec![if is_lost {
                    format!("{read} and all later reads lack {missing}, although the set had contained {first}")
                } else {
                    format!("{read} lacks {missing}, although the set had contained {first}; a later read returned {first}")
                }]});
        }
    }
}

/// Reports two reads of which neither returned all elements of the other.
fn check_inclusion(set: &Elements<'_>, report: &mut FindingBuilder<'_>) {
    let values = report.history.values();
    let mut reads: Vec<&SetRead<'_>> = set.reads.iter().collect();
    reads.sort_by_key(|read| (read.elements.len(), read.operation.invoke_event));
    for pair in reads.windows(2) {
        let [smaller, larger] = pair else { continue };
        let Some(only_smaller) = smaller.elements.without(&larger.elements).next() else { continue };
        let only_larger = larger.elements.without(&smaller.elements).next();
        let only_larger = only_larger.expect("a set of the same size with another element lacks an element");
        report.violation(ViolationKind::ContradictingReads, &[smaller.operation, larger.operation], &|| {
            let one = values.show(set.elements[only_smaller].value);
            let other = values.show(set.elements[only_larger].value);
            vec![format!(
                "{} returned {one} without {other}, and {} returned {other} without {one}",
                smaller.operation.label(),
                larger.operation.label()
            )]
        });
    }
}

/// Reports reads that returned an element without another element whose addition had returned before.
fn check_order_of_additions(set: &Elements<'_>, report: &mut FindingBuilder<'_>) {
    let values = report.history.values();
    let known = set.in_order_of_proof();
    for read in &set.reads {
        let began = |position: &usize| {
            let element = &set.elements[*position];
            if element.is_initial { None } else { element.attempt.map(|attempt| attempt.invoked_at) }
        };
        let Some(last) = read.elements.iter().max_by_key(began) else { continue };

        // At most as many elements are skipped as the read returned.
        let missed = known.iter().find(|(_, position)| !read.elements.contains(*position));
        let Some(&(since, missed)) = missed else { continue };
        if began(&last).is_none_or(|began| began <= since) {
            continue;
        }

        let missed = &set.elements[missed];
        let last = &set.elements[last];
        let proof: Vec<_> = missed.proof().into_iter().chain(last.attempt).chain([read.operation]).collect();
        report.violation(ViolationKind::AdditionsOutOfOrder, &proof, &|| {
            let missed = values.show(missed.value);
            let last = values.show(last.value);
vec![format!(
                "{} returned {last} without {missed}, but {missed} was in the set before the addition of {last} began",
                read.operation.label()
            )]});
    }
}
