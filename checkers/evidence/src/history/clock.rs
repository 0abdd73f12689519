//! Converts the times of a run with fast clocks from real time to the clocks of its nodes.
//!
//! Files have real times, but timeouts and limits are stated for the clocks of the nodes. So a history is converted once, when
//! it becomes [evidence](crate::Evidence::of_run). Checkers and reports then see a run at normal speed on a slower machine.
//!
//! ```text
//! real time    |- boot -|- 2 s -|
//! at speed 3   |- boot -|-------- 6 s --------|
//! ```

use super::{Event, Time};

/// The clock of a node without a clock fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HistoryClock {
    /// How many times faster than real time it runs after the boot.
    pub(super) speed: u32,
    /// The end of the boot, until which it runs at normal speed.
    pub(super) booted_at: Time,
}

impl HistoryClock {
    pub(super) const REAL: Self = Self { speed: 1, booted_at: 0 };

    /// Converts a real duration, in any unit.
    pub(super) fn duration(self, real: u64) -> u64 {
        real.saturating_mul(self.speed.into())
    }

    /// Converts a real time since the start of the run. The order of times is preserved.
    pub(super) fn time(self, real: Time) -> Time {
        match real.checked_sub(self.booted_at) {
            Some(since_boot) => self.booted_at.saturating_add(self.duration(since_boot)),
            None => real,
        }
    }

    /// Converts the times and delays of an event.
    pub(super) fn convert(self, event: &mut Event) {
        if let Event::Fault { effect, .. } = event {
            effect.sync_delay_ms = effect.sync_delay_ms.map(|real| self.duration(real));
            effect.packet_delay_ms = effect.packet_delay_ms.map(|real| self.duration(real));
        }
        // The timeouts of the nodes are shorter in real time, so the same wait for a CPU disturbs them more.
        if let Event::Overload { slowdown, .. } = event {
            *slowdown = slowdown.saturating_mul(self.speed);
        }
        match event {
            Event::Fault { time, began, .. }
            | Event::Spin { time, began, .. }
            | Event::Overload { time, began, .. } => {
                *time = self.time(*time);
                *began = self.time(*began);
            }
            Event::Invoke { time, .. }
            | Event::Complete { time, .. }
            | Event::UnexpectedExit { time, .. }
            | Event::NodeError { time, .. }
            | Event::ChildCrash { time, .. }
            | Event::NotSteppable { time, .. }
            | Event::Shortage { time, .. }
            | Event::Stage { time, .. } => *time = self.time(*time),
        }
    }
}
