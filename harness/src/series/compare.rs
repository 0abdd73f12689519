//! Compares the two cases of an entry within pairs of runs that have the same seed.
//!
//! One run cannot show whether a setting such as PreVote helps, because elections are random. The sign test
//! over the pairs is sequential, so an entry can end as soon as it shows a difference.

use evidence::text::{count, listed};
use serde::Serialize;

use super::suite::SuiteEntry;
use super::tally::{Sample, Tally};
use crate::report::statistics::{self, Estimate, median};

/// The counters that `harness compare` tests, each with its phrase in the answer. The tested counters share
/// the error probability of 5 %, so each later one would make a comparison need more pairs.
pub(crate) const DECISIVE: [(&str, &str); 5] = [
    ("lost_writes", "lost write"),
    ("term_rise", "new term"),
    ("leader_changes", "leader change"),
    ("leaderless_ms", "without a leader"),
    ("write_gap_ms", "without writes"),
];

/// The statistics of one counter, over all pairs in which both runs have a value for it. A is the first case
/// of the entry, which is its control if it has one, and B the second. `a` and `b` are their medians.
#[derive(Debug, Serialize)]
pub(super) struct CounterRow {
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
pub(super) struct PairCounts {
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
        for pair @ (a, b) in samples(tallies, u64::MAX) {
            if is_judged(&pair) {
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
}

/// Returns the number of pairs that an entry gets in addition to its `runs`.
pub(super) fn replacements(entry: &SuiteEntry, tallies: &[Tally]) -> u64 {
    if !entry.replaces_pairs() {
        return 0;
    }
    PairCounts::from_tallies(tallies).replaced.min(entry.runs.unwrap_or(0) + SPARE_PAIRS)
}

/// The complete pairs with a seed below `end`, in the order of their seeds.
fn samples(tallies: &[Tally], end: u64) -> Vec<(&Sample, &Sample)> {
    let [a, b] = tallies else { return Vec::new() };
    a.samples.range(..end).filter_map(|(seed, a)| Some((a, b.samples.get(seed)?))).collect()
}

/// Returns the two runs of the first pair that has a result.
pub(super) fn first_pair(tallies: &[Tally]) -> Option<[&Sample; 2]> {
    samples(tallies, u64::MAX).into_iter().find(is_judged).map(Into::into)
}

/// Whether both runs of a pair have a verdict other than unknown, and have exercised their scenario.
fn is_judged((a, b): &(&Sample, &Sample)) -> bool {
    a.is_usable && b.is_usable
}

/// The values of the pairs with a seed below `end` whose runs are both valid or invalid.
fn pairs(tallies: &[Tally], counter: &str, end: u64) -> Vec<(f64, f64)> {
    let judged = samples(tallies, end).into_iter().filter(is_judged);
    judged.filter_map(|(a, b)| Some((*a.values.get(counter)?, *b.values.get(counter)?))).collect()
}

fn differences(pairs: &[(f64, f64)]) -> Vec<f64> {
    pairs.iter().map(|(a, b)| b - a).collect()
}

/// Whether the pairs with a seed below `end` differ in a tested counter.
pub(super) fn differs(entry: &SuiteEntry, tallies: &[Tally], end: u64) -> bool {
    entry
        .compare
        .iter()
        .any(|counter| statistics::differs(&differences(&pairs(tallies, counter, end)), entry.compare.len()))
}

/// One row per counter. Empty if the entry is not a comparison.
pub(super) fn rows(entry: &SuiteEntry, tallies: &[Tally]) -> Vec<CounterRow> {
    let untested =
        entry.counters.iter().filter(|counter| !entry.compare.is_empty() && !entry.compare.contains(counter));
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
            differs: entry
                .compare
                .contains(counter)
                .then(|| statistics::differs(&differences, entry.compare.len())),
        })
    };
    entry.compare.iter().chain(untested).filter_map(row).collect()
}

impl CounterRow {
    /// Whether this side, 0 for A or 1 for B, is significantly higher.
    pub(super) fn is_higher(&self, side: usize) -> bool {
        self.differs == Some(true) && self.higher[side] > self.higher[1 - side]
    }
}

/// Says in one sentence how the sides differ significantly, or that they do not.
pub(super) fn answer(labels: [&str; 2], rows: &[CounterRow]) -> String {
    let mut sentences = Vec::new();
    for side in [0, 1] {
        let lower = rows.iter().filter(|row| row.is_higher(1 - side));
        // Only for the decisive counters do we know that less is better. If most pairs are tied, the
        // median difference is zero, and no amount was avoided per run.
        let (known, others): (Vec<_>, Vec<_>) =
            lower.partition(|row| phrase(&row.counter).is_some() && row.difference.value != 0.0);

        if let Some(pairs) = known.iter().map(|row| row.higher[1 - side]).min() {
            let all = known.iter().map(|row| row.pairs).max().unwrap_or(pairs);
            let avoided = known.iter().filter_map(|row| amount(&row.counter, row.difference.value.abs()));
            sentences.push(format!(
                "{} was better in {pairs} of {all} pairs of runs; per run, it avoided {}",
                labels[side],
                listed(&avoided.into_iter().collect::<Vec<_>>())
            ));
        }

        for row in others {
            let difference = row.difference.value.abs();
            let by =
                if difference > 0.0 { format!(", by {} per run", number(difference)) } else { String::new() };
            sentences.push(format!(
                "`{}` was higher with {} in {} of {} pairs of runs{by}",
                row.counter,
                labels[1 - side],
                row.higher[1 - side],
                row.pairs,
            ));
        }
    }

    if !sentences.is_empty() {
        return sentences.join("; ");
    }
    let pairs = count(rows.iter().map(|row| row.pairs).max().unwrap_or(0), "pair");
    format!("undecided after {pairs}: too few to show a difference between {} and {}", labels[0], labels[1])
}

/// Says what each run of a single pair did to the cluster:
/// `PreVote off: 8 new terms, leader deposed. On: none`. `None` if the logs do not show that, or if neither
/// run had any such event.
pub(super) fn one_pair(labels: [&str; 2], samples: [&Sample; 2]) -> Option<String> {
    let events = |sample: &Sample| {
        sample.values.get("leader_changes")?;
        let changes = (!sample.has_deposal).then_some("leader_changes");
        let mut events = Vec::new();
        for name in ["lost_writes", "term_rise"].into_iter().chain(changes) {
            events.extend(
                sample.values.get(name).filter(|value| **value > 0.0).and_then(|&value| amount(name, value)),
            );
        }
        if sample.has_deposal {
            events.push("leader deposed".to_owned());
        }
        Some(events)
    };

    let sides = [events(samples[0])?, events(samples[1])?];
    if sides.iter().all(Vec::is_empty) {
        return None;
    }

    let [a, b] = sides.map(|events| if events.is_empty() { "none".to_owned() } else { events.join(", ") });
    let [first, second] = match labels {
        ["pre-vote=off", "pre-vote=on"] => ["PreVote off", "On"],
        ["pre-vote=on", "pre-vote=off"] => ["PreVote on", "Off"],
        labels => labels,
    };
    Some(format!("{first}: {a}. {second}: {b}"))
}

fn phrase(counter: &str) -> Option<&'static str> {
    DECISIVE.iter().find(|(name, _)| *name == counter).map(|(_, phrase)| *phrase)
}

/// Puts the value of a decisive counter into words, such as `3 new terms`.
fn amount(counter: &str, value: f64) -> Option<String> {
    let what = phrase(counter)?;
    Some(if counter.ends_with("_ms") {
        format!("{} {what}", duration(value))
    } else {
        format!("{} {what}{}", number(value), if value == 1.0 { "" } else { "s" })
    })
}

/// Formats a time in seconds, unless that would round it to nearly nothing.
pub(super) fn duration(ms: f64) -> String {
    if ms > 0.0 && ms < 100.0 { format!("{} ms", number(ms)) } else { format!("{:.1} s", ms / 1000.0) }
}

/// Formats a number with one decimal place. Integers and numbers of at least 100 get none.
pub(super) fn number(value: f64) -> String {
    if value.fract() == 0.0 || value.abs() >= 100.0 { format!("{value:.0}") } else { format!("{value:.1}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_claims_only_significant_differences() {
        let answer_for = |counter: &str, values: [f64; 2], pairs: u64| {
            let entry = SuiteEntry { compare: vec![counter.to_owned()], ..SuiteEntry::default() };
            let sample = |value| Sample {
                verdict: checkers::Verdict::Valid,
                run: None,
                is_usable: true,
                story: Vec::new(),
                has_deposal: false,
                schedule: String::new(),
                values: [(counter.to_owned(), value)].into(),
            };
            let tallies = values.map(|value| Tally {
                samples: (0..pairs).map(|seed| (seed, sample(value))).collect(),
                ..Tally::default()
            });
            answer(["off", "on"], &rows(&entry, &tallies))
        };
        assert_eq!(
            answer_for("answers", [20.0, 58.0], 9),
            "`answers` was higher with on in 9 of 9 pairs of runs, by 38 per run"
        );
        let answer = |values, pairs| answer_for("leader_changes", values, pairs);
        assert_eq!(
            answer([2.0, 1.0], 9),
            "on was better in 9 of 9 pairs of runs; per run, it avoided 1 leader change"
        );
        assert_eq!(
            answer([0.0, 3.0], 10),
            "off was better in 10 of 10 pairs of runs; per run, it avoided 3 leader changes"
        );
        assert!(answer([10.0, 0.0], 3).starts_with("undecided after 3 pairs"));
        assert!(answer([1.0, 1.0], 20).starts_with("undecided after 20 pairs"));
    }
}
