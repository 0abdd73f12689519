//! Estimates the range of a system's election timeouts from the times after which followers have timed out.
//!
//! A sample is late by up to one tick of the node's timer, and by the resolution of the
//! [stopwatch](super::stopwatch). It can also be early by a tick, if the node counts ticks. So a stated
//! timeout is more exact than any estimate, and counts unless the samples contradict it.

use crate::Timers;

/// The samples that can confirm the stated timeout and the usual range. Timeouts of up to 2.5 times the
/// shortest pass for that range in one of 140 such measurements.
const SAMPLES_TO_CONFIRM: usize = 16;
/// The samples from which another range is estimated. On average, they miss each of its ends by 2 %.
const SAMPLES_MAX: usize = 48;
/// What one tick of a node's timer can change, in percent of the shortest timeout.
const TICK_PERCENT: u64 = 12;

pub(super) struct TimeoutSamples {
    stated_ms: u64,
    /// In ascending order.
    times_ms: Vec<u64>,
}

impl TimeoutSamples {
    /// `stated_ms` is the shortest timeout according to the plan, which may be a guess.
    pub(super) fn new(stated_ms: u64) -> Self {
        Self { stated_ms, times_ms: Vec::new() }
    }

    /// The interval at which to look for a timeout of at least this length.
    pub(super) fn resolution_ms(time_ms: u64) -> u64 {
        (time_ms / 25).max(2)
    }

    /// Whether a sample would be much lower than the `lowest_ms` so far.
    pub(super) fn is_surprising(time_ms: u64, lowest_ms: Option<u64>) -> bool {
        lowest_ms.is_none_or(|lowest_ms| time_ms < percent(lowest_ms, 100 - TICK_PERCENT))
    }

    pub(super) fn extend(&mut self, times_ms: Vec<u64>) {
        self.times_ms.extend(times_ms);
        self.times_ms.sort_unstable();
    }

    pub(super) fn lowest_ms(&self) -> Option<u64> {
        self.times_ms.first().copied()
    }

    pub(super) fn are_enough(&self) -> bool {
        let is_confirmed = || self.timers(None) == Timers::usual(self.stated_ms);
        self.times_ms.len() >= SAMPLES_MAX || (self.times_ms.len() >= SAMPLES_TO_CONFIRM && is_confirmed())
    }

    /// Returns the timers that fit the samples, and the time for which followers have defended their leader,
    /// if that was measured.
    pub(super) fn timers(&self, promise_ms: Option<u64>) -> Timers {
        let (Some(&lowest_ms), Some(&highest_ms)) = (self.times_ms.first(), self.times_ms.last()) else {
            return Timers::usual(self.stated_ms);
        };
        // Twice the average distance between a sample and the end of the range.
        let margin_ms = 2 * (highest_ms - lowest_ms) / SAMPLES_MAX as u64;
        let estimate_ms = lowest_ms.saturating_sub(Self::resolution_ms(lowest_ms) + margin_ms).max(1);

        let is_too_high = promise_ms.unwrap_or(lowest_ms) < percent(self.stated_ms, 100 - TICK_PERCENT);
        let is_too_low = match promise_ms {
            Some(promise_ms) => promise_ms > percent(self.stated_ms, 102),
            None => estimate_ms > percent(self.stated_ms, 100 + TICK_PERCENT),
        };
        let measured_ms = promise_ms.unwrap_or(estimate_ms);
        let usual = Timers::usual(if is_too_high || is_too_low { measured_ms } else { self.stated_ms });

        // The highest of a few samples is often well below the end of the range.
        let usual_percents = 170..=200 + TICK_PERCENT + 4;
        if usual_percents.contains(&(100 * highest_ms / usual.shortest_ms)) {
            return usual;
        }
        Timers { longest_ms: (highest_ms + margin_ms).max(usual.shortest_ms), ..usual }
    }
}

fn percent(time_ms: u64, share: u64) -> u64 {
    time_ms * share / 100
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the shortest and the longest timeout, and the number of samples that were needed.
    fn measure(stated_ms: u64, [from_ms, until_ms]: [u64; 2], promise_ms: Option<u64>) -> (u64, u64, u64) {
        let mut samples = TimeoutSamples::new(stated_ms);
        let mut taken = 0;
        while !samples.are_enough() {
            // These multiples are spread evenly over the range.
            taken += 1;
            samples.extend(vec![from_ms + (until_ms - from_ms) * (taken * 62 % 101) / 100]);
        }
        let timers = samples.timers(promise_ms);
        (timers.shortest_ms, timers.longest_ms, taken)
    }

    #[test]
    fn a_few_samples_confirm_a_stated_timeout_despite_ticks() {
        assert_eq!(measure(1000, [1050, 2100], None), (1000, 2000, 16));
        assert_eq!(measure(1000, [900, 1900], None), (1000, 2000, 16));
    }

    #[test]
    fn another_range_replaces_the_usual_one() {
        assert!(matches!(measure(1000, [1000, 3000], None), (1000, 3000..3150, 48)));
        assert!(matches!(measure(1000, [1000, 1200], None), (1000, 1200..1230, 48)));
    }

    #[test]
    fn the_samples_count_if_they_contradict_the_stated_timeout() {
        assert!(matches!(measure(1000, [150, 300], None), (135..=150, 270..320, 48)));
        assert!(matches!(measure(1000, [4000, 8000], None), (3650..=4000, 7300..8400, 48)));
    }

    #[test]
    fn the_promise_of_a_follower_makes_the_shortest_timeout_exact() {
        assert_eq!(measure(1500, [1050, 2100], Some(1004)), (1004, 2008, 48));
        // openraft adds a random timeout to its promise.
        assert_eq!(measure(1000, [1500, 2000], Some(1004)), (1000, 2000, 48));
    }
}
