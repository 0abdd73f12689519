//! The arithmetic of skewed clocks. *Fake time* is the time that a program reads on a skewed clock. This
//! module converts real time to fake time, and deadlines in fake time to real time.
//!
//! Between two changes of a clock, fake time is a linear function of real time:
//! `fake = base_fake + (real - base_real) * rate`. After a change, fake time continues from its last value,
//! so the clock jumps only if the change adds a step. All times are in nanoseconds.

/// The normal rate of a clock. Rates are signed 32.32 fixed-point numbers, so that the hook can convert a
/// time by a multiplication and a shift.
pub(crate) const RATE_ONE: i64 = 1 << 32;

/// The timeout for waits that never end on a stopped clock: about 30 years. A longer timeout could overflow
/// the kernel's time values.
pub(crate) const FOREVER_NS: i64 = 1_000_000_000_000_000_000;

/// Converts a rate from percent to fixed point.
pub(crate) fn rate_of_percent(percent: i64) -> i64 {
    let fixed = i128::from(RATE_ONE) * i128::from(percent) / 100;
    i64::try_from(fixed).expect("rates are far below 2^31")
}

/// A linear function from real time to fake time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeMapping {
    pub(crate) base_real_ns: i64,
    pub(crate) base_fake_ns: i64,
    /// The rate as a 32.32 fixed-point number. The rate is never negative.
    pub(crate) rate: i64,
}

impl TimeMapping {
    /// The mapping of a clock that is not skewed.
    pub(crate) fn identity(real_ns: i64) -> Self {
        Self { base_real_ns: real_ns, base_fake_ns: real_ns, rate: RATE_ONE }
    }

    /// The time that the program reads at this real time, rounded down. The clock hook must compute exactly
    /// the same value.
    pub(crate) fn fake_ns(self, real_ns: i64) -> i64 {
        let run = i128::from(real_ns - self.base_real_ns) * i128::from(self.rate);
        self.base_fake_ns.wrapping_add((run >> 32) as i64)
    }

    /// The first real time at which the program reads at least `fake_ns`. At this time, a wait with the
    /// deadline `fake_ns` must end. If the clock is stopped and never reaches `fake_ns`, the result is
    /// [`FOREVER_NS`] after the last change of the clock.
    pub(crate) fn real_ns(self, fake_ns: i64) -> i64 {
        let ahead = i128::from(fake_ns) - i128::from(self.base_fake_ns);
        if self.rate == 0 {
            return if ahead <= 0 { self.base_real_ns } else { FOREVER_NS.saturating_add(self.base_real_ns) };
        }
        // Round up, because a wait must not end early.
        let run = div_ceil(ahead << 32, i128::from(self.rate));
        let real = i128::from(self.base_real_ns) + run;
        real.clamp(0, i128::from(FOREVER_NS) + i128::from(self.base_real_ns)) as i64
    }

    /// Converts the duration of a wait from fake time to real time.
    pub(crate) fn real_duration_ns(self, fake_ns: i64) -> i64 {
        if self.rate == 0 {
            return if fake_ns <= 0 { 0 } else { FOREVER_NS };
        }
        let real = div_ceil(i128::from(fake_ns) << 32, i128::from(self.rate));
        real.clamp(0, i128::from(FOREVER_NS)) as i64
    }

    /// The new mapping if the clock steps by `step_ns` and gets a new rate at this real time.
    pub(crate) fn changed(self, real_ns: i64, step_ns: i64, rate: i64) -> Self {
        Self { base_real_ns: real_ns, base_fake_ns: self.fake_ns(real_ns).wrapping_add(step_ns), rate }
    }
}

fn div_ceil(dividend: i128, divisor: i128) -> i128 {
    -(-dividend).div_euclid(divisor)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn a_clock_at_three_times_the_rate_shortens_waits_to_a_third() {
        let mapping = TimeMapping::identity(10 * SECOND).changed(20 * SECOND, 0, 3 * RATE_ONE);
        assert_eq!(mapping.fake_ns(21 * SECOND), 23 * SECOND);
        assert_eq!(mapping.real_ns(23 * SECOND), 21 * SECOND);
        assert_eq!(mapping.real_duration_ns(3 * SECOND), SECOND);
    }

    #[test]
    fn a_step_changes_readings_and_deadlines_but_not_durations() {
        let mapping = TimeMapping::identity(0).changed(SECOND, 5 * SECOND, RATE_ONE);
        assert_eq!(mapping.fake_ns(2 * SECOND), 7 * SECOND);
        assert_eq!(mapping.real_ns(7 * SECOND), 2 * SECOND);
        assert_eq!(mapping.real_duration_ns(SECOND), SECOND);
    }

    #[test]
    fn a_wait_on_a_stopped_clock_never_ends() {
        let mapping = TimeMapping::identity(0).changed(SECOND, 0, 0);
        assert_eq!(mapping.fake_ns(100 * SECOND), SECOND);
        assert_eq!(mapping.real_duration_ns(1), FOREVER_NS);
        assert!(mapping.real_ns(SECOND + 1) >= FOREVER_NS);
        assert_eq!(mapping.real_ns(SECOND), SECOND, "the clock already shows this time");
    }

    #[test]
    fn percentages_are_converted_to_fixed_point() {
        assert_eq!(rate_of_percent(100), RATE_ONE);
        assert_eq!(rate_of_percent(1500), 15 * RATE_ONE);
        assert_eq!(rate_of_percent(0), 0);
    }

    proptest! {
        #[test]
        fn a_wait_ends_when_the_clock_first_shows_its_deadline(
            base in 0..1_000 * SECOND,
            step in -500 * SECOND..500 * SECOND,
            percent in 1_i64..2_000,
            wait in 0..100 * SECOND,
        ) {
            let mapping = TimeMapping::identity(base).changed(base, step, rate_of_percent(percent));
            let deadline = mapping.fake_ns(base) + wait;
            let end = mapping.real_ns(deadline);
            prop_assert!(mapping.fake_ns(end) >= deadline);
            prop_assert!(wait == 0 || mapping.fake_ns(end - 1) < deadline);
            prop_assert!((mapping.real_duration_ns(wait) - (end - base)).abs() <= 1);
        }

        #[test]
        fn a_change_of_rate_is_continuous(
            now in 0..1_000 * SECOND,
            from in 0_i64..2_000,
            to in 0_i64..2_000,
        ) {
            let before = TimeMapping::identity(0).changed(0, 0, rate_of_percent(from));
            let after = before.changed(now, 0, rate_of_percent(to));
            prop_assert_eq!(before.fake_ns(now), after.fake_ns(now));
        }
    }
}
