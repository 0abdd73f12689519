//! Checks the reads of a counter that is only eventually consistent.
//!
//! Such a counter promises only that all additions become visible in the end. So each [final](Operation::is_final) read
//! must return the sum of all acknowledged additions and of any selection of the additions with an unknown outcome. Other
//! reads may lack any addition.

use evidence::history::{History, by_key};

use crate::finding::{AnomalyKind, Finding, FindingBuilder, Opportunities};
use crate::linearizable::counter::CounterCalls;
/// The maximum number of separate ranges of possible sums. Additions of small amounts need only a few ranges.
const RANGES_MAX: usize = 1_000;

/// Checks that the final reads of the counters of a history contain all additions.
pub fn eventual_counter(history: &History) -> Finding {
    let mut report = FindingBuilder::new(history);
    let mut reads = 0;
    for operations in by_key(history.operations()).into_values() {
        let counter = CounterCalls::of(history, &operations);
        report.checked("additions", counter.additions.len());
        report.checked("reads", counter.reads.len());
        reads += counter.reads.len();
        check(&counter, &mut report);
    }
    report.finish(
        "counter",
        Opportunities::new(reads, "no read returned"),
        "all final reads agree with the additions",
    )
}

fn check(counter: &CounterCalls<'_>, report: &mut FindingBuilder<'_>) {
    let reads = || counter.reads.iter().filter(|read| read.operation.is_final);
    check_bounds(counter, report);
    if let Some(addition) = counter.additions.iter().find(|addition| addition.result.is_some()) {
        report.undecided_at(
            addition.operation,
            "the result of this addition cannot be judged, because the counter is only eventually consistent",
        );
    }
    let Some(begin) = reads().map(|read| read.operation.invoked_at).min() else {
        return report.undecided("no final read returned, and other reads may lack additions");
    };
    let is_certain = |returned: Option<u64>| returned.is_some_and(|returned| returned < begin);
    let (certain, possible): (Vec<_>, Vec<_>) =
        counter.additions.iter().partition(|addition| is_certain(addition.operation.returned()));
    let certain = counter.initial + certain.iter().map(|addition| addition.amount).sum::<i128>();
    let Some(sums) = sums(certain, possible.iter().map(|addition| addition.amount)) else {
        report.undecided(&format!(
            "{} additions with an unknown outcome allow too many different sums",
            possible.len()
        ));
        return;
    };
    for read in reads().filter(|read| !sums.iter().any(|&(low, high)| (low..=high).contains(&read.value))) {
        report.anomaly(AnomalyKind::WrongSum, &[read.operation], &|| {
            let unknown = match possible.len() {
                0 => "",
                _ => ", and no selection of the additions with an unknown outcome explains the difference",
            };
            let (read, value) = (read.operation.label(), read.value);
            vec![format!(
                "{read}, a final read, returned {value}, but the sum of all additions is {certain}{unknown}"
            )]
        });
    }
}

/// Reports reads that are beyond every selection of the additions that began before the read returned.
fn check_bounds(counter: &CounterCalls<'_>, report: &mut FindingBuilder<'_>) {
    let mut reads: Vec<_> = counter.reads.iter().filter(|read| !read.operation.is_final).collect();
    reads.sort_by_key(|read| read.operation.complete_event);
    let mut additions = counter.additions.iter().peekable();
    let (mut low, mut high) = (counter.initial, counter.initial);
    for read in reads {
        while let Some(addition) =
            additions.next_if(|next| Some(next.operation.invoke_event) < read.operation.complete_event)
        {
            low += addition.amount.min(0);
            high += addition.amount.max(0);
        }
        if !(low..=high).contains(&read.value) {
            report.anomaly(AnomalyKind::ImpossibleValue, &[read.operation], &|| {
                let (read, value) = (read.operation.label(), read.value);
                vec![format!("{read} returned {value}, but the additions until then give {low} to {high}")]
            });
        }
    }
}

/// Returns the possible sums of `certain` and any selection of the amounts, as ranges in ascending order. Returns `None`
/// if there are too many ranges.
fn sums(certain: i128, amounts: impl Iterator<Item = i128>) -> Option<Vec<(i128, i128)>> {
    let mut ranges = vec![(certain, certain)];
    for amount in amounts {
        let mut all = ranges.clone();
        all.extend(ranges.iter().map(|(low, high)| (low + amount, high + amount)));
        all.sort_unstable();
        ranges.clear();
        for (low, high) in all {
            match ranges.last_mut() {
                Some((_, end)) if low <= *end + 1 => *end = high.max(*end),
                _ => ranges.push((low, high)),
            }
        }
        if ranges.len() > RANGES_MAX {
            return None;
        }
    }
    Some(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_additions_may_count_or_not() {
        assert_eq!(sums(10, [5, -1, -1].into_iter()), Some(vec![(8, 10), (13, 15)]));
        assert_eq!(sums(0, std::iter::empty()), Some(vec![(0, 0)]));
        assert_eq!(sums(0, (0..20).map(|power| 3 << (2 * power))), None);
    }
}
