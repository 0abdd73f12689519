//! How often a failure occurs, and how many runs must pass before its absence is unlikely to be chance.
//!
//! A bug that fails one run in ten passes five replays in a row more often than not, so no fixed number of
//! passes would do.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A failure has occurred in `hits` of `runs` independent runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rate {
    pub hits: u32,
    pub runs: u32,
}

impl Rate {
    pub(crate) fn count(&mut self, is_hit: bool) {
        self.hits += u32::from(is_hit);
        self.runs += 1;
    }

    /// Whether the next run is less than half as likely to fail as with the `other` rate, by the rule of
    /// succession. One or two runs say too little for that.
    pub(crate) fn is_much_lower_than(self, other: Self) -> bool {
        let chance = |rate: Self| (f64::from(rate.hits) + 1.0) / (f64::from(rate.runs) + 2.0);
        self.runs > 2 && 2.0 * chance(self) < chance(other)
    }

    /// The smallest number of successive passes that has a probability of at most `risk` if the bug is still
    /// there. `None` without any hit, because the rate may then be arbitrarily low.
    ///
    /// The measured rate is uncertain itself. Laplace's rule of succession allows for that: after `h` hits in
    /// `n` runs, the next run hits with the probability `(h + 1) / (n + 2)`. Each pass increments `n`.
    pub(crate) fn passes_needed(self, risk: f64) -> Option<u32> {
        if self.hits == 0 {
            return None;
        }
        let mut all_miss = 1.0;
        for passes in 1..1_000_000 {
            all_miss *= 1.0 - (f64::from(self.hits) + 1.0) / (f64::from(self.runs) + f64::from(passes) + 1.0);
            if all_miss <= risk {
                return Some(passes);
            }
        }
        None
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
        let needed = [(50, 50), (2, 8), (1, 8), (0, 8)].map(|counts| rate(counts).passes_needed(0.01));
        assert_eq!(needed, [Some(2), Some(29), Some(77), None]);
    }
}
