//! Statistics of a sample of runs: medians and rates, each with a confidence interval. No distribution is
//! assumed.

use serde::Serialize;
use statrs::distribution::{Binomial, DiscreteCDF};
use statrs::function::beta::inv_beta_reg;

/// An estimate with its confidence interval of at least 95 %.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Estimate {
    /// The estimated value.
    pub value: f64,
    /// The lower end of the interval.
    pub low: f64,
    /// The upper end of the interval.
    pub high: f64,
}

impl std::fmt::Display for Estimate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.2} ({:.2} to {:.2})", self.value, self.low, self.high)
    }
}

/// The maximum probability that the true value is below the interval. The same maximum applies to the
/// probability that the true value is above the interval.
const TAIL: f64 = 0.025;

/// The median of the values, with the interval between two order statistics (sign test interval). With fewer
/// than six values, no interval between order statistics has 95 % confidence, so the interval is the whole
/// range of the values. Returns `None` if there are no values.
pub fn median(values: &[f64]) -> Option<Estimate> {
    if values.is_empty() {
        return None;
    }
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    let n = sorted.len();
    let value = f64::midpoint(sorted[(n - 1) / 2], sorted[n / 2]);
    // The number of values below the true median has a binomial distribution with p = ½. At each end, the
    // interval excludes as many values as possible, provided that their cumulative probability is at most
    // `TAIL`.
    let below = Binomial::new(0.5, n as u64).expect("½ is a probability");
    let excluded = (1..).take_while(|&count| below.cdf(count) <= TAIL).count();
    Some(Estimate { value, low: sorted[excluded], high: sorted[n - 1 - excluded] })
}

/// The rate of `hits` in `tries`, with the exact interval of Clopper and Pearson (1934). Returns `None` if
/// there were no tries.
pub(crate) fn rate(hits: usize, tries: usize) -> Option<Estimate> {
    if tries == 0 {
        return None;
    }
    // The smallest rate with which at least `hits` hits have the probability `TAIL`. The upper end follows by
    // symmetry.
    let lowest =
        |hits| if hits == 0 { 0.0 } else { inv_beta_reg(hits as f64, (tries - hits + 1) as f64, TAIL) };
    let (low, high) = (lowest(hits), 1.0 - lowest(tries - hits));
    Some(Estimate { value: hits as f64 / tries as f64, low, high })
}

/// Whether the differences within successive pairs show that one side is higher more often than the other.
/// Differences of zero are ignored.
///
/// This is a sequential sign test: the caller may ask after every pair, and stop at the first `true`. If both
/// sides are equally likely to be higher, the ratio of the likelihoods is a martingale with the mean 1, so it
/// ever reaches `1 / p` with a probability of at most `p` (Ville's inequality). The caller tests `measures`
/// measures, which share the 5 %.
pub fn differs(differences: &[f64], measures: usize) -> bool {
    /// The alternatives: how often one side is higher, and the weight of this guess. Each side gets half of
    /// the weight.
    const ALTERNATIVES: [(f64, f64); 3] = [(1.0, 0.5), (0.9, 0.25), (0.75, 0.25)];
    let mut above = 0;
    let mut below = 0;
    differences.iter().any(|difference| {
        above += i32::from(*difference > 0.0);
        below += i32::from(*difference < 0.0);
        // Logarithms keep the powers of long series in range. No pair against a side is a factor of 1, also
        // if p is 1.
        let logarithm = |p: f64, pairs: i32| if pairs == 0 { 0.0 } else { f64::from(pairs) * (2.0 * p).ln() };
        let ratio = |p: f64| (logarithm(p, above) + logarithm(1.0 - p, below)).exp();
        let mixed = ALTERNATIVES.iter().map(|&(p, weight)| weight * f64::midpoint(ratio(p), ratio(1.0 - p)));
        mixed.sum::<f64>() >= measures as f64 / (2.0 * TAIL)
    })
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_pcg::Pcg64Mcg;
    use statrs::distribution::Discrete;

    use super::*;

    fn up_to(n: u32) -> Vec<f64> {
        (1..=n).map(f64::from).collect()
    }

    #[test]
    fn the_median_has_the_interval_of_the_sign_test() {
        let of = |n| median(&up_to(n)).map(|median| (median.value, median.low, median.high));
        assert_eq!(of(0), None);
        assert_eq!(of(1), Some((1.0, 1.0, 1.0)));
        // From tables of the sign test: n = 6 gives x(1)..x(6), n = 10 gives x(2)..x(9), n = 20 gives
        // x(6)..x(15).
        assert_eq!(of(6), Some((3.5, 1.0, 6.0)));
        assert_eq!(of(10), Some((5.5, 2.0, 9.0)));
        assert_eq!(of(20), Some((10.5, 6.0, 15.0)));
        // From 1,075 values on, ½ⁿ is too small for an `f64`.
        assert_eq!(of(2000), Some((1000.5, 956.0, 1045.0)));
    }

    #[test]
    fn a_rate_has_the_exact_interval() {
        // From tables of the binomial distribution.
        let near = |found: f64, expected: f64| (found - expected).abs() < 1e-4;
        let all = rate(10, 10).expect("ten tries");
        assert!(near(all.low, 0.6915) && near(all.high, 1.0), "{all:?}");
        let half = rate(5, 10).expect("ten tries");
        assert!(near(half.low, 0.1871) && near(half.high, 0.8129), "{half:?}");
        assert_eq!(rate(0, 0), None);
    }

    /// The probability that the interval contains the true rate is a sum over all outcomes.
    #[test]
    fn the_interval_of_a_rate_covers_the_truth_as_often_as_stated() {
        for tries in [1, 5, 20, 100] {
            let rates: Vec<_> = (0..=tries).map(|hits| rate(hits, tries)).collect();
            for percent in 1..100 {
                let truth = f64::from(percent) / 100.0;
                let outcomes = Binomial::new(truth, tries as u64).expect("a probability");
                let probability = |hits| outcomes.pmf(hits as u64);
                let covers =
                    |hits: &usize| rates[*hits].is_some_and(|rate| rate.low <= truth && truth <= rate.high);
                let coverage = (0..=tries).filter(covers).map(probability).sum::<f64>();
                assert!(coverage >= 0.95 - 1e-9, "{tries} tries, rate {truth}: {coverage}");
            }
        }
    }

    /// Draws samples with a known median from a skewed distribution.
    #[test]
    fn the_interval_of_a_median_covers_the_truth_as_often_as_stated() {
        const SAMPLES: usize = 4000;
        let mut rng = Pcg64Mcg::seed_from_u64(1);
        for n in [6, 7, 10, 20, 50] {
            let mut sample = || (0..n).map(|_| -rng.random::<f64>().ln()).collect::<Vec<_>>();
            let truth = std::f64::consts::LN_2;
            let covers = |sample: &[f64]| {
                median(sample).is_some_and(|median| median.low <= truth && truth <= median.high)
            };
            let covered = (0..SAMPLES).filter(|_| covers(&sample())).count() as f64 / SAMPLES as f64;
            // Three standard errors below 95 %.
            assert!(covered >= 0.94, "{n} values: {covered}");
        }
    }

    #[test]
    fn nine_pairs_decide_if_they_all_agree() {
        assert!(!differs(&[1.0; 8], 5));
        assert!(differs(&[1.0; 9], 5) && differs(&[-1.0; 9], 5));
        assert!(!differs(&[0.0; 100], 5));
        assert!(differs(&[-1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0].repeat(4), 5), "a few pairs may disagree");
    }

    /// The test looks at each of five measures after each of 200 pairs.
    #[test]
    fn equal_sides_rarely_differ_however_often_the_test_is_asked() {
        const SERIES: usize = 1000;
        let mut rng = Pcg64Mcg::seed_from_u64(1);
        let mut measure = || (0..200).map(|_| rng.random::<f64>() - 0.5).collect::<Vec<_>>();
        let wrong = (0..SERIES).filter(|_| (0..5).any(|_| differs(&measure(), 5))).count();
        assert!(wrong <= SERIES / 20, "{wrong} of {SERIES}");
    }
}
