//! Bounds for the reads of a counter.
//!
//! If all amounts are positive, the difference between two reads has these bounds:
//!
//! ```text
//! read       |- 3 -|
//! add 1                |---|
//! add 1                   |-------|
//! read                        |- 4 … 5 -|
//! ```
//!
//! - at least the additions that began after the first read had returned, and returned before the second read
//!   began,
//! - at most the additions that returned after the first read began, and began before the second read
//!   returned.
//!
//! For additions with the same amount, the bounds are also sufficient. The reads limit the time at which the
//! counter can reach each value. So the question is whether each addition can be assigned to a value that the
//! counter reaches while the addition is open. Both the limits and the open times are intervals, and in this
//! case Hall's theorem needs to be checked only for ranges of values. These ranges are the differences
//! between reads.

use evidence::history::{Operation, Time};
use evidence::text::count;

use super::{Addition, CounterCalls, CounterRead};
use crate::finding::{FindingBuilder, ViolationKind};
/// The number of additions that a violation lists.
const LISTED_MAX: usize = 5;

/// Reports the first read that is out of bounds. A lost addition shifts all later reads, so these prove
/// nothing new.
pub(super) fn check(counter: &CounterCalls<'_>, report: &mut FindingBuilder<'_>) {
    let before = report.total();
    check_from_start(counter, report);
    if report.total() > before {
        return;
    }
    // A counter that only decreases has the same bounds as one that only increases, with opposite signs.
    let has_sign = |sign: &i128| counter.additions.iter().all(|addition| addition.amount * sign > 0);
    if let Some(sign) = [1, -1].into_iter().find(has_sign) {
        let pairs = Pairs { counter, sign };
        pairs.check_certain(report);
        if report.total() == before {
            pairs.check_possible(report);
        }
    }
}

/// Returns the first time at which an invocation is not concurrent with the operation.
fn just_after(operation: &Operation) -> Time {
    operation.returned().map_or(Time::MAX, |returned| returned.saturating_add(1))
}

/// Sums of amounts by time.
struct Sums(Vec<(Time, i128)>);

impl Sums {
    fn new(amounts: impl Iterator<Item = (Time, i128)>) -> Sums {
        let mut sums: Vec<_> = amounts.collect();
        sums.sort_unstable();
        let mut total = 0;
        for (_, amount) in &mut sums {
            total += *amount;
            *amount = total;
        }
        Sums(sums)
    }

    /// Returns the sum of the amounts before a time.
    fn before(&self, time: Time) -> i128 {
        let position = self.0.partition_point(|&(at, _)| at < time);
        position.checked_sub(1).map_or(0, |last| self.0[last].1)
    }
}

/// Compares each read with all additions since the start. These bounds also hold for amounts with different
/// signs.
fn check_from_start(counter: &CounterCalls<'_>, report: &mut FindingBuilder<'_>) {
    let began = |sign: i128| {
        let additions = counter.additions.iter().filter(move |addition| addition.amount * sign > 0);
        Sums::new(additions.map(|addition| (addition.operation.invoked_at, addition.amount)))
    };
    let returned = |sign: i128| {
        let additions = counter.additions.iter().filter(move |addition| addition.amount * sign > 0);
        Sums::new(additions.filter_map(|addition| Some((addition.operation.returned()?, addition.amount))))
    };
    let began_up = began(1);
    let began_down = began(-1);
    let returned_up = returned(1);
    let returned_down = returned(-1);

    for read in &counter.reads {
        let start = read.operation.invoked_at;
        let end = just_after(read.operation);
        let low = counter.initial + returned_up.before(start) + began_down.before(end);
        let high = counter.initial + returned_down.before(start) + began_up.before(end);
        if (low..=high).contains(&read.value) {
            continue;
        }

        let is_low = read.value < low;
        let bound = if is_low { format!("at least {low}") } else { format!("at most {high}") };
        let kind = if is_low { ViolationKind::ValueTooLow } else { ViolationKind::ValueTooHigh };
        let returned = counter.additions.iter().rev().map(|addition| addition.operation);
        let returned =
            returned.filter(|addition| addition.returned().is_some_and(|returned| returned < start));
        let proof: Vec<_> = std::iter::once(read.operation).chain(returned.take(LISTED_MAX)).collect();
        report.violation(kind, &proof, &|| {
            vec![
                format!(
                    "{} returned {}, but the additions until then give {bound}",
                    read.operation.label(),
                    read.value
                ),
                format!("the counter started at {}; the list shows the last additions", counter.initial),
            ]
        });
        return;
    }
}

/// Compares reads with each other.
struct Pairs<'a> {
    counter: &'a CounterCalls<'a>,
    /// The sign of all amounts.
    sign: i128,
}

impl Pairs<'_> {
    /// Finds reads that lack additions which returned between an earlier read and this read.
    fn check_certain(&self, report: &mut FindingBuilder<'_>) {
        let returned = |operation: &Operation| operation.returned().unwrap_or(Time::MAX);
        let mut earlier: Vec<&CounterRead<'_>> = self.counter.reads.iter().collect();
        earlier.sort_by_key(|read| returned(read.operation));
        let count_before = |time: Time| earlier.partition_point(|read| returned(read.operation) < time);

        let mut additions: Vec<&Addition<'_>> = self.counter.additions.iter().collect();
        additions.retain(|addition| addition.operation.returned().is_some());
        additions.sort_by_key(|addition| returned(addition.operation));
        let mut additions = additions.into_iter().peekable();

        let mut least = Prefixes::new(earlier.iter().map(|read| read.value * self.sign));
        for read in &self.counter.reads {
            let began = read.operation.invoked_at;
            while let Some(addition) = additions.next_if(|addition| returned(addition.operation) < began) {
                least.add(count_before(addition.operation.invoked_at), addition.amount * self.sign);
            }

            if let Some((least, position)) = least.max(count_before(began))
                && read.value * self.sign < least
            {
                let first = earlier[position];
                let between =
                    self.counter.additions.iter().map(|addition| addition.operation).filter(|addition| {
                        addition.invoked_at > returned(first.operation) && returned(addition) < began
                    });
                let between: Vec<_> = between.collect();
                let kind =
                    if between.is_empty() { ViolationKind::StaleRead } else { ViolationKind::LostAddition };
                let how = format!("{} began and returned in between", count(between.len(), "addition"));
                return self.report(kind, (first, read), least, (&between, &how), report);
            }
        }
    }

    /// Finds reads that exceed an earlier read by more than the additions that can have taken effect in
    /// between.
    fn check_possible(&self, report: &mut FindingBuilder<'_>) {
        let reads = &self.counter.reads;
        let count_before = |time: Time| reads.partition_point(|read| read.operation.invoked_at < time);
        let mut by_return: Vec<&CounterRead<'_>> = reads.iter().collect();
        by_return.sort_by_key(|read| read.operation.returned());

        let mut additions = self.counter.additions.iter().peekable();
        // The minimum of the bounds is the maximum of the opposite numbers.
        let mut most = Prefixes::new(reads.iter().map(|read| -read.value * self.sign));
        for read in by_return {
            let end = just_after(read.operation);
            while let Some(addition) = additions.next_if(|addition| addition.operation.invoked_at < end) {
                let returned = just_after(addition.operation);
                most.add(count_before(returned), -addition.amount * self.sign);
            }

            if let Some((most, position)) = most.max(count_before(end))
                && read.value * self.sign > -most
            {
                let first = &reads[position];
                let possible =
                    self.counter.additions.iter().map(|addition| addition.operation).filter(|addition| {
                        addition.invoked_at < end
                            && addition
                                .returned()
                                .is_none_or(|returned| returned >= first.operation.invoked_at)
                    });
                let possible: Vec<_> = possible.collect();
                let how = format!("{} can have taken effect in between", count(possible.len(), "addition"));
                return self.report(
                    ViolationKind::ValueFromNowhere,
                    (first, read),
                    -most,
                    (&possible, &how),
                    report,
                );
            }
        }
    }

    fn report(
        &self,
        kind: ViolationKind,
        (first, read): (&CounterRead<'_>, &CounterRead<'_>),
        bound: i128,
        (additions, how): (&[&Operation], &str),
        report: &mut FindingBuilder<'_>,
    ) {
        let listed = additions.iter().copied().take(LISTED_MAX);
        let proof: Vec<_> = [first.operation, read.operation].into_iter().chain(listed).collect();
        let is_low = read.value < bound * self.sign;
        report.violation(kind, &proof, &|| {
            vec![
                format!(
                    "{} returned {}, but the counter was at {} {}",
                    read.operation.label(),
                    read.value,
                    if is_low { "least" } else { "most" },
                    bound * self.sign
                ),
                format!("{} returned {}, and {how}", first.operation.label(), first.value),
            ]
        });
    }
}

/// Numbers in a fixed order. An amount can be added to all numbers of a prefix, and the maximum of a prefix
/// can be queried. Both take logarithmic time, because the numbers are the leaves of a binary tree.
struct Prefixes {
    /// The number of leaves, a power of two.
    width: usize,
    /// The maximum of each subtree and its position, without the amounts that were added to larger subtrees.
    maxima: Vec<(i128, usize)>,
    /// The amounts that were added to whole subtrees.
    added: Vec<i128>,
}

impl Prefixes {
    fn new(numbers: impl ExactSizeIterator<Item = i128>) -> Prefixes {
        let width = numbers.len().next_power_of_two();
        let mut maxima = vec![(i128::MIN / 2, 0); 2 * width];
        for (position, number) in numbers.enumerate() {
            maxima[width + position] = (number, position);
        }
        for node in (1..width).rev() {
            maxima[node] = maxima[2 * node].max(maxima[2 * node + 1]);
        }
        Prefixes { width, maxima, added: vec![0; 2 * width] }
    }

    /// Adds an amount to the first `length` numbers.
    fn add(&mut self, length: usize, amount: i128) {
        self.add_below(1, self.width, length, amount);
    }

    fn add_below(&mut self, node: usize, width: usize, length: usize, amount: i128) {
        if length == 0 {
            return;
        }
        if length >= width {
            self.maxima[node].0 += amount;
            self.added[node] += amount;
            return;
        }
        let half = width / 2;
        self.add_below(2 * node, half, length.min(half), amount);
        self.add_below(2 * node + 1, half, length.saturating_sub(half), amount);
        let (maximum, position) = self.maxima[2 * node].max(self.maxima[2 * node + 1]);
        self.maxima[node] = (maximum + self.added[node], position);
    }

    /// Returns the maximum of the first `length` numbers, and its position. Of equal numbers, the last one
    /// counts.
    fn max(&self, length: usize) -> Option<(i128, usize)> {
        (length > 0).then(|| self.max_below(1, self.width, length))
    }

    fn max_below(&self, node: usize, width: usize, length: usize) -> (i128, usize) {
        if length >= width {
            return self.maxima[node];
        }
        let half = width / 2;
        let mut best = self.max_below(2 * node, half, length.min(half));
        if length > half {
            best = best.max(self.max_below(2 * node + 1, half, length - half));
        }
        (best.0 + self.added[node], best.1)
    }
}
