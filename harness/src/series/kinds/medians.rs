//! The medians of counters over the runs of a case.

use checkers::{UnknownReason, Verdict};

use super::JudgedRun;
use crate::report::statistics::Estimate;
use crate::series::journal::encode::digest;
use crate::series::journal::tally::{Sample, Tally};

/// The page has the timeline of the cases that measure this counter. Its median makes a run typical.
pub(super) const TIMELINE_COUNTER: &str = "leaderless_ms";
/// The note below a table of medians.
pub(crate) const MEDIANS: &str = "Counters are medians, with their 95 % confidence interval, or their range in fewer than 6 runs; see `harness list counters`.";

/// What one run contributes to the medians.
pub(super) fn sample(JudgedRun { plan, found, counters, .. }: &JudgedRun<'_>) -> Sample {
    let verdict = checkers::verdict(&found.findings);
    let mut doubts = found.findings.iter().flat_map(|finding| &finding.doubts);
    let was_exercised = doubts.all(|doubt| doubt.reason != UnknownReason::NotExercised);
    Sample {
        verdict,
        is_usable: verdict != Verdict::Unknown && was_exercised,
        run: None,
        values: (*counters).clone(),
        schedule: digest(&plan.schedule),
        story: Vec::new(),
        has_deposal: false,
    }
}

/// The seed of the first case's median run, among the seeds that are usable in all these cases.
pub(super) fn typical_seed(tallies: &[Tally]) -> Option<u64> {
    let is_usable =
        |seed| tallies.iter().all(|tally| tally.samples.get(seed).is_some_and(|sample| sample.is_usable));
    let mut samples: Vec<_> = tallies[0].samples.iter().filter(|(seed, _)| is_usable(*seed)).collect();
    samples.sort_by_key(|(_, sample)| sample.values.get(TIMELINE_COUNTER).map(|&ms| ms as u64));
    samples.get(samples.len() / 2).map(|(seed, _)| **seed)
}

/// Formats a median with its interval, as in `5 [3, 8]`.
pub(crate) fn interval(Estimate { value, low, high }: Estimate) -> String {
    if low == high { number(value) } else { format!("{} [{}, {}]", number(value), number(low), number(high)) }
}

/// Formats a number with one decimal place. Integers and numbers of at least 100 get none.
pub(super) fn number(value: f64) -> String {
    if value.fract() == 0.0 || value.abs() >= 100.0 { format!("{value:.0}") } else { format!("{value:.1}") }
}
