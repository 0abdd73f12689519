//! Judges a linearizable set that only grows and is read as a whole.
//!
//! The verdict is exact, and the work is nearly proportional to the size of the recording. A set has a valid order if and
//! only if none of these rules is broken:
//!
//! - A read returns only elements whose addition had begun, and each element once.
//! - An element stays in the set: if an addition or a read of the element has returned, all later reads return it.
//! - Of two reads, one returns all elements of the other.
//! - If an addition returned before another addition began, no read returns only the later element:
//!
//! ```text
//! p0  |- add 1 -|
//! p1               |- add 2 -|
//! p2         |--- read {2} ------|      ← 2 was added after 1, so the read must also return 1
//! ```
//!
//! These rules are sufficient because the reads, in the order of their sizes, divide the additions into groups. The rules
//! state that no operation of a group returned before an operation of an earlier group began.
//!
//! An addition with an unknown outcome may take effect at any later time or never. A failed addition had no effect.

use super::elements::{Elements, Read, has_results};
use super::report::{Report, and_more, by_key, phrase};
use super::{ModelName, Question};
use crate::finding::Finding;
use crate::history::Recording;
use crate::text::count;

pub(super) fn check(recording: &Recording, question: &Question) -> Finding {
    let has_results = has_results(recording);
    let mut report = Report::new(recording);
    let (mut elements, mut reads, mut initial_elements) = (0, 0, 0);
    for operations in by_key(recording).into_values() {
        let set = match Elements::of(&operations, question.initial(), has_results) {
            Ok(set) => set,
            Err(reason) => {
                report.undecided(reason);
                continue;
            }
        };
        elements += set.elements.len();
        reads += set.reads.len();
        set.check_origins(&mut report);
        initial_elements += set.elements.iter().filter(|element| element.is_initial).count();
        let before = report.found();
        check_missing(&set, &mut report);
        // Missing elements often cause contradictions between reads. The cause is enough.
        if report.found() == before {
            check_inclusion(&set, &mut report);
        }
        if report.found() == before {
            check_order_of_additions(&set, &mut report);
        }
    }
    if reads == 0 {
        report.undecided("no read returned a set, so there is nothing to check");
    }
    report.checked("elements", elements);
    report.checked("reads", reads);
    let mut valid = format!(
        "all reads agree with the additions ({}, {})",
        count(reads, "read"),
        count(elements, "element")
    );
    if initial_elements > 0 {
        valid.push_str(&format!("; the set started with {}", count(initial_elements, "element")));
    }
    report.finding(ModelName::Set, valid)
}

/// Reports elements that were in the set before a read began, but that the read did not return.
fn check_missing(set: &Elements<'_>, report: &mut Report<'_>) {
    let missing = set.missing(&set.reads);
    for is_lost in [true, false] {
        for (read, missed) in &missing {
            let last_seen = |position: usize| {
                set.elements[position].last_seen.filter(|last| last.invoked > read.operation.invoked)
            };
            let missed = missed.iter().filter(|&&position| last_seen(position).is_none() == is_lost);
            let missed: Vec<usize> = missed.copied().collect();
            let Some(&first) = missed.first() else { continue };
            let element = &set.elements[first];
            let proof: Vec<_> =
                element.proof().into_iter().chain([read.operation]).chain(last_seen(first)).collect();
            let title = if is_lost { "lost element" } else { "stale read" };
            report.anomaly(title, &proof, || {
                let (read, first) = (phrase(read.operation), element.value.shown());
                let missing = and_more(element.value, missed.len());
                if is_lost {
                    format!("{read} and all later reads lack {missing}, although the set had contained {first}")
                } else {
                    format!("{read} lacks {missing}, although the set had contained {first}; a later read returned {first}")
                }
            });
        }
    }
}

/// Reports two reads of which neither returned all elements of the other.
fn check_inclusion(set: &Elements<'_>, report: &mut Report<'_>) {
    let mut reads: Vec<&Read<'_>> = set.reads.iter().collect();
    reads.sort_by_key(|read| (read.elements.len(), read.operation.invoked));
    for pair in reads.windows(2) {
        let [smaller, larger] = pair else { continue };
        let lacks = |read: &Read<'_>, position: &usize| read.elements.binary_search(position).is_err();
        let only_smaller = smaller.elements.iter().find(|position| lacks(larger, position));
        let Some(&only_smaller) = only_smaller else { continue };
        let only_larger = larger.elements.iter().find(|position| lacks(smaller, position));
        let only_larger = *only_larger.expect("a set of the same size with another element lacks an element");
        report.anomaly("contradicting reads", &[smaller.operation, larger.operation], || {
            let (one, other) =
                (set.elements[only_smaller].value.shown(), set.elements[only_larger].value.shown());
            format!(
                "{} returned {one} without {other}, and {} returned {other} without {one}",
                phrase(smaller.operation),
                phrase(larger.operation)
            )
        });
    }
}

/// Reports reads that returned an element without another element whose addition had returned before.
fn check_order_of_additions(set: &Elements<'_>, report: &mut Report<'_>) {
    let known = set.in_order_of_proof();
    for read in &set.reads {
        let began = |position: &usize| {
            let element = &set.elements[*position];
            element.attempt.filter(|_| !element.is_initial).map(|attempt| attempt.invoked)
        };
        let Some(&last) = read.elements.iter().max_by_key(|position| began(position)) else { continue };
        // At most as many elements are skipped as the read returned.
        let missed = known.iter().find(|(_, position)| read.elements.binary_search(position).is_err());
        let Some(&(since, missed)) = missed else { continue };
        if began(&last).is_none_or(|began| began.time <= since) {
            continue;
        }
        let (missed, last) = (&set.elements[missed], &set.elements[last]);
        let proof: Vec<_> = missed.proof().into_iter().chain(last.attempt).chain([read.operation]).collect();
        report.anomaly("additions out of order", &proof, || {
            let (missed, last) = (missed.value.shown(), last.value.shown());
            format!(
                "{} returned {last} without {missed}, but {missed} was in the set before the addition of {last} began",
                phrase(read.operation)
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, judged_with, violates};
    use super::*;
    use crate::finding::Verdict;

    const ADD_1: &str = "0 invoke add 1 | 0 ok add 1 |";

    #[test]
    fn reads_return_the_elements_in_the_order_of_their_additions() {
        for valid in [
            "1 invoke read | 1 ok read [1] | 1 invoke read | 1 ok read [1]",
            "1 invoke read | 1 ok read [1] | 0 invoke add 2 | 1 invoke read | 1 ok read [2 1] | 0 info add 2",
            "0 invoke add 2 | 1 invoke read | 1 ok read [1] | 0 fail add 2",
            "0 invoke write 2 | 1 invoke read | 0 ok write 2 | 1 ok read #{1}",
        ] {
            has_verdict(ModelName::Set, &format!("{ADD_1}{valid}"), Verdict::Valid);
        }
        has_verdict(ModelName::Set, "0 invoke read | 0 invoke add 1 | 0 ok read nil", Verdict::Unknown);
    }

    #[test]
    fn each_rule_finds_its_violation() {
        for (text, summary) in [
            (
                "1 invoke read | 1 ok read []",
                "lost element: p1's read and all later reads lack 1, although the set had contained 1",
            ),
            ("1 invoke read | 1 ok read [] | 1 invoke read | 1 ok read [1]", "stale read: p1's read lacks 1"),
            ("1 invoke read | 1 ok read [1 1]", "duplicate element: p1's read returned 1 more than once"),
            (
                "1 invoke read | 1 ok read [1] | 1 invoke read | 1 ok read [1 7]",
                "element from nowhere: p1's read returned 7",
            ),
            (
                "0 invoke add 2 | 0 fail add 2 | 1 invoke read | 1 ok read [1 2]",
                "failed addition: p1's read returned 2",
            ),
            (
                "1 invoke read | 1 ok read [1 2] | 0 invoke add 2 | 0 ok add 2 | 1 invoke read | 1 ok read [1]",
                "read from the future",
            ),
            (
                "1 invoke read | 2 invoke read | 0 invoke add 2 | 3 invoke add 3 | 1 ok read [1 2] | 2 ok read [1 3]",
                "contradicting reads: p1's read returned 2 without 3, and p2's read returned 3 without 2",
            ),
            (
                "1 invoke read | 0 invoke add 2 | 0 ok add 2 | 0 invoke add 3 | 0 ok add 3 | 1 ok read [1 3]",
                "additions out of order: p1's read returned 3 without 2",
            ),
        ] {
            violates(ModelName::Set, &format!("{ADD_1}{text}"), summary);
        }
    }

    #[test]
    fn every_read_returns_the_initial_elements() {
        let text =
            "0 invoke add 1 | 1 invoke read | 1 ok read [7] | 0 ok add 1 | 1 invoke read | 1 ok read [7 1]";
        let verdict = |initial: Option<&str>| {
            let question = Question {
                initial: initial.map(|text| text.parse().expect("a value")),
                ..Question::default()
            };
            judged_with(ModelName::Set, text, &question).verdict
        };
        assert_eq!(verdict(None), Verdict::Invalid);
        assert_eq!(verdict(Some("[7]")), Verdict::Valid);
        assert_eq!(verdict(Some("[]")), Verdict::Invalid);
        assert_eq!(verdict(Some("[7 8]")), Verdict::Invalid);
    }
}
