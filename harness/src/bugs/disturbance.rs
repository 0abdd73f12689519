//! Compares how much a cluster is disturbed with a bug and with the correct rules, under the same seeds.
//!
//! Some bugs cause only elections or messages that each could also have been caused by a fault. Both runs of a seed have
//! the same faults, so a sign test over many seeds shows what the faults do not explain.

use checkers::{Summary, Verdict};

use crate::child::FindingSummary;
use crate::simulation::Recording;

const MEASURES: [&str; 3] = ["leader changes", "terms", "messages"];
/// The number of standard deviations that count as a difference. By chance, this happens once in three million tests.
const DEVIATIONS_MIN: f64 = 5.0;

/// The value of each of the [`MEASURES`] in one run.
pub(super) type Measures = [u64; 3];

pub(super) fn measure(recording: &Recording) -> Measures {
    let summary = Summary::of(&recording.evidence);
    [summary.leader_changes, summary.terms, recording.messages]
}

/// Returns a finding if a measure is significantly higher in the first runs of the pairs, which have the bug.
pub(super) fn compare(pairs: &[[Measures; 2]]) -> Option<FindingSummary> {
    MEASURES.iter().enumerate().find_map(|(measure, name)| {
        let above =
            |side: usize| pairs.iter().filter(|pair| pair[side][measure] > pair[1 - side][measure]).count();
        let total = |side: usize| pairs.iter().map(|pair| pair[side][measure]).sum::<u64>();
        let (more, fewer) = (above(0), above(1));
        (more as f64 - fewer as f64 > DEVIATIONS_MIN * ((more + fewer) as f64).sqrt()).then(|| {
            FindingSummary {
                checker: "disturbance".to_owned(),
                verdict: Verdict::Invalid,
                summary: format!(
                    "{} {name} instead of {} with the correct rules: more in {more} seeds, fewer in {fewer}",
                    total(0),
                    total(1)
                ),
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_consistent_increase_is_a_finding() {
        let (more, fewer) = ([[1, 3, 9], [1, 2, 9]], [[1, 2, 9], [1, 3, 9]]);
        assert!(compare(&[more; 30]).expect("30 of 30 seeds").summary.starts_with("90 terms instead of 60"));
        assert_eq!(compare(&[more; 10]), None);
        assert_eq!(compare(&[more, fewer].repeat(100)), None);
        assert_eq!(compare(&[fewer; 100]), None);
    }
}
