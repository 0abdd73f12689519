//! The statistics of a comparison, over the pairs of runs that have the same seed.
//!
//! One run cannot show whether a setting such as PreVote helps, because elections are random. The sign test
//! over the pairs is sequential, so an entry can end as soon as it shows a difference.

use serde::Serialize;

use crate::report::statistics::{self, Estimate, median};
use crate::series::journal::tally::{self, Tally, is_usable};
use crate::series::suite::Comparison;

/// The statistics of one counter, over all pairs in which both runs have a value for it. A is the first case
/// of the entry, which is its control if it has one, and B the second. `a` and `b` are their medians.
#[derive(Debug, Serialize)]
pub(crate) struct CounterRow {
    pub counter: String,
    pub a: Estimate,
    pub b: Estimate,
    /// The median of B − A within pairs.
    pub difference: Estimate,
    /// The numbers of pairs in which A, and in which B, was higher.
    pub higher: [usize; 2],
    pub pairs: usize,
    /// Whether the pairs show a difference; `false` means undecided. `None` if the counter is not tested.
    pub differs: Option<bool>,
}

/// The number by which the replaced pairs may outnumber the used ones. Beyond that, the used pairs are not
/// representative.
const SPARE_PAIRS: u64 = 2;

/// The numbers of pairs of a comparison.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct PairCounts {
    /// Both runs are valid or invalid.
    pub used: u64,
    /// A run is unknown or has not exercised its scenario, so the pair is not part of the statistics.
    pub replaced: u64,
    /// The runs had different faults, because the options of the sides allow no common schedule.
    pub unequal: u64,
}

impl PairCounts {
    pub(super) fn from_tallies(tallies: &[Tally]) -> Self {
        let mut counts = Self::default();
        for pair @ [a, b] in tally::pairs(tallies, u64::MAX) {
            if is_usable(&pair) {
                counts.used += 1;
            } else {
                counts.replaced += 1;
            }
            counts.unequal += u64::from(a.schedule != b.schedule);
        }
        counts
    }

    /// Whether the used pairs are representative enough for a result.
    pub(super) fn are_enough(self) -> bool {
        self.used > 0 && self.replaced <= self.used + SPARE_PAIRS
    }

    /// The number of pairs that an entry gets in addition to its `runs`.
    pub(super) fn replacements(self, runs: Option<u64>) -> u64 {
        self.replaced.min(runs.unwrap_or(0) + SPARE_PAIRS)
    }
}

/// The values of the pairs with a seed below `end` whose runs are both valid or invalid.
fn pairs(tallies: &[Tally], counter: &str, end: u64) -> Vec<(f64, f64)> {
    let judged = tally::pairs(tallies, end).into_iter().filter(is_usable);
    judged.filter_map(|[a, b]| Some((*a.values.get(counter)?, *b.values.get(counter)?))).collect()
}

fn differences(pairs: &[(f64, f64)]) -> Vec<f64> {
    pairs.iter().map(|(a, b)| b - a).collect()
}

/// Whether the pairs with a seed below `end` differ in a tested counter.
pub(super) fn differs(Comparison { tested, .. }: &Comparison, tallies: &[Tally], end: u64) -> bool {
    tested
        .iter()
        .any(|counter| statistics::differs(&differences(&pairs(tallies, counter, end)), tested.len()))
}

/// One row per counter.
pub(super) fn rows(Comparison { expectation, tested }: &Comparison, tallies: &[Tally]) -> Vec<CounterRow> {
    let untested = expectation.counters.iter().filter(|counter| !tested.contains(counter));
    let row = |counter: &String| {
        let pairs = pairs(tallies, counter, u64::MAX);
        let (a, b): (Vec<_>, Vec<_>) = pairs.iter().copied().unzip();
        let differences = differences(&pairs);
        Some(CounterRow {
            counter: counter.clone(),
            a: median(&a)?,
            b: median(&b)?,
            difference: median(&differences)?,
            higher: [-1.0, 1.0]
                .map(|sign| differences.iter().filter(|difference| *difference * sign > 0.0).count()),
            pairs: pairs.len(),
            differs: tested.contains(counter).then(|| statistics::differs(&differences, tested.len())),
        })
    };
    tested.iter().chain(untested).filter_map(row).collect()
}

impl CounterRow {
    /// Whether this side, 0 for A or 1 for B, is significantly higher.
    pub(super) fn is_higher(&self, side: usize) -> bool {
        self.differs == Some(true) && self.higher[side] > self.higher[1 - side]
    }
}
