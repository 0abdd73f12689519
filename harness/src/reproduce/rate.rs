//! The statistics of a failure that occurs only in some runs: how many passes prove its fix, and when it has become more
//! frequent.
//!
//! A bug that fails one run in ten passes five replays in a row more often than not, so no fixed number of passes would do.
//! Both tests take runs as independent, and allow for the uncertainty of a rate that was measured in few runs.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The accepted probability that chance alone makes a failure look fixed, or more frequent.
const RISK: f64 = 0.01;
/// The minimum number of passes that prove a fix. Even if a failure occurred in every run, a change may only have made it
/// rarer.
const PASSES_MIN: u32 = 4;

/// A failure has occurred in `hits` of `runs` independent runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rate {
    pub hits: u32,
    pub runs: u32,
}

impl Rate {
    pub(crate) fn count(&mut self, is_hit: bool) {
        self.add(Self { hits: is_hit.into(), runs: 1 });
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.hits = self.hits.saturating_add(other.hits);
        self.runs = self.runs.saturating_add(other.runs);
    }

    /// The number of passed runs that prove a fix. `None` without any hit, because the rate may then be arbitrarily low.
    pub(crate) fn passes_for_fix(self) -> Option<u32> {
        Some(self.passes_needed(RISK)?.max(PASSES_MIN))
    }

    /// The smallest number of successive passes that has a probability of at most `risk` if the bug is still there.
    ///
    /// The measured rate is uncertain itself. Laplace's rule of succession allows for that: after `h` hits in `n` runs, the
    /// next run hits with the probability `(h + 1) / (n + 2)`. Each pass increments `n`.
    pub(crate) fn passes_needed(self, risk: f64) -> Option<u32> {
        let mut all_miss = 1.0;
        (1..1_000_000).take_while(|_| self.hits > 0).find(|&passes| {
            all_miss *= 1.0 - (f64::from(self.hits) + 1.0) / (f64::from(self.runs) + f64::from(passes) + 1.0);
            all_miss <= risk
        })
    }

    /// Whether the odds of a hit are more than three times those of an earlier rate, perhaps by chance.
    pub(crate) fn is_far_above(self, earlier: Self) -> bool {
        let odds = |rate: Self| f64::from(rate.hits) / (f64::from(rate.runs) - f64::from(rate.hits));
        odds(self) > 3.0 * odds(earlier)
    }

    /// Whether it is far above an earlier rate, and not by chance (Fisher's exact test, one-sided).
    pub(crate) fn has_jumped(self, earlier: Self) -> bool {
        let ln_choose = |n: u32, k: u32| -> f64 {
            (0..k).map(|i| (f64::from(n.saturating_sub(i)) / f64::from(i + 1)).ln()).sum()
        };
        let mut both = self;
        both.add(earlier);
        // If the rate is unchanged, each way to distribute all hits over all runs is equally likely. The p-value is then the
        // tail of the hypergeometric distribution: the probability that at least this many hits fall into the new runs.
        let probabilities = (self.hits..=both.hits.min(self.runs)).map(|own| {
            let ways = ln_choose(self.runs, own) + ln_choose(earlier.runs, both.hits - own);
            (ways - ln_choose(both.runs, both.hits)).exp()
        });
        self.is_far_above(earlier) && probabilities.sum::<f64>() <= RISK
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.hits, self.runs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate((hits, runs): (u32, u32)) -> Rate {
        Rate { hits, runs }
    }

    #[test]
    fn a_rarer_failure_needs_more_passes() {
        let needed = [(98, 98), (2, 8), (1, 8), (0, 8)].map(|counts| rate(counts).passes_for_fix());
        assert_eq!(needed, [Some(4), Some(29), Some(77), None]);
    }

    #[test]
    fn a_jump_is_large_and_significant() {
        assert!(rate((6, 6)).has_jumped(rate((4, 16))));
        for (now, earlier) in [((3, 3), (4, 16)), ((300, 1000), (200, 1000)), ((6, 6), (0, 0))] {
            assert!(!rate(now).has_jumped(rate(earlier)), "{now:?}");
        }
    }
}
