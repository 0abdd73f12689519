//! Virtual time, and the events that are due later. Time jumps from one event to the next.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use evidence::history::{MILLISECOND, Time};

pub(super) const MICROSECOND: Time = 1000;
pub(super) const SECOND: Time = 1000 * MILLISECOND;
/// The time of an event that is not scheduled.
pub(super) const NEVER: Time = Time::MAX;

pub(super) fn nanos(duration: Duration) -> Time {
    duration.as_secs() * SECOND + Time::from(duration.subsec_nanos())
}

/// The machine, client or frame that needs attention, by its index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    Machine(u32),
    Client(u32),
    Frame(u32),
}

#[derive(Default)]
pub(super) struct EventQueue {
    pub(super) now: Time,
    events: BinaryHeap<Reverse<(Time, Due)>>,
}

impl EventQueue {
    pub(super) fn add(&mut self, at: Time, due: Due) {
        self.events.push(Reverse((at, due)));
    }

    /// Ensures that `due` occurs at `at` or earlier. `alarm` is the time for which it is already scheduled.
    /// Timers are mostly postponed, so waking early now and then is cheaper than removing events.
    pub(super) fn wake(&mut self, alarm: &mut Time, at: Time, due: Due) {
        if at < *alarm {
            *alarm = at;
            self.add(at, due);
        }
    }

    /// Advances to the next event, but not beyond `limit`. Returns the event and the time for which it was
    /// scheduled.
    pub(super) fn next(&mut self, limit: Time) -> Option<(Time, Due)> {
        let is_due = self.events.peek().is_some_and(|Reverse((at, _))| *at <= limit);
        let event = is_due.then(|| self.events.pop()).flatten().map(|Reverse(event)| event);
        self.now = self.now.max(event.map_or(limit, |(at, _)| at));
        event
    }

    /// Returns a timestamp. No two timestamps are equal, so their order is the order of the events.
    pub(super) fn stamp(&mut self) -> Time {
        self.now += 1;
        self.now
    }
}
