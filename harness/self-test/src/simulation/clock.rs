//! A simulated clock, which faults can step, speed up, slow down and stop.

use evidence::history::Time;
use sandbox::time::ClockChange;

use super::agenda::{NEVER, nanos};

pub(super) struct SimClock {
    /// The virtual time of the last change, and the reading of this clock at that time.
    since: (Time, Time),
    rate_percent: u64,
    /// The offset of a strobing clock, and the time between two jumps.
    strobe: Option<(i64, Time)>,
}

impl SimClock {
    /// Returns a correct clock that read `origin` at the start of the run.
    pub(super) fn new(origin: Time) -> Self {
        Self { since: (0, origin), rate_percent: 100, strobe: None }
    }

    pub(super) fn read(&self, now: Time) -> Time {
        let offset = self.strobe.filter(|(_, period)| now / period % 2 == 1).map_or(0, |(offset, _)| offset);
        (self.since.1 + (now - self.since.0) * self.rate_percent / 100).saturating_add_signed(offset)
    }

    /// Returns the virtual time at which this clock reaches `reading`.
    pub(super) fn reaches(&self, reading: Time) -> Time {
        let ahead = reading.saturating_sub(self.since.1);
        match self.rate_percent {
            0 => NEVER,
            100 => self.since.0 + ahead,
            rate => self.since.0 + (ahead * 100).div_ceil(rate),
        }
    }

    pub(super) fn change(&mut self, change: ClockChange, now: Time) {
        self.since = (now, self.read(now));
        match change {
            ClockChange::Step { offset_ns } => self.since.1 = self.since.1.saturating_add_signed(offset_ns),
            ClockChange::Rate { percent } => self.rate_percent = percent.unsigned_abs(),
            ClockChange::Strobe { offset_ns, period } => self.strobe = Some((offset_ns, nanos(period))),
        }
    }
}
