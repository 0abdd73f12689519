//! Time limits on an overloaded machine.
//!
//! Nodes that wait for a CPU miss their heartbeats and start slowly, so even a correct system is late. To notice this, the
//! harness regularly times a short computation. Its *slowdown* is its real time divided by its CPU time, and a slowdown of at
//! least [`SLOWDOWN`] is recorded as an [`Event::Overload`]. Time limits count overloaded time only in part: 10 s, of which 5 s
//! were overloaded, count as 6 s.
//!
//! An overload explains nothing but lateness: no panic, and no forbidden event. A node that still does not serve at the end of
//! the extended limit is a violation, unless the overload was [severe](was_severe). The verdict is then unknown.

use crate::history::{Event, History, Time};

/// The lowest slowdown that counts as an overload. Overloaded time is divided by this number, whatever the measured slowdown was.
/// So a time limit is extended to at most this multiple, and a cluster that hangs still exceeds it.
pub const SLOWDOWN: u32 = 5;

/// Returns how much of a period of `length` counts towards a time limit, if the machine was `overloaded` for a part of it.
pub fn counted(length: Time, overloaded: Time) -> Time {
    let overloaded = overloaded.min(length);
    length - overloaded + overloaded / Time::from(SLOWDOWN)
}

/// Returns how much of the time between `from` and `until` counts towards a time limit.
pub fn counted_between(history: &History, from: Time, until: Time) -> Time {
    // Each measurement begins where the previous one has ended, so the sum counts no time twice.
    let overlaps = history.incidents().iter().map(|(_, event)| match *event {
        Event::Overload { time, began, .. } => time.min(until).saturating_sub(began.max(from)),
        _ => 0,
    });
    counted(until.saturating_sub(from), overlaps.fold(0, Time::saturating_add))
}

/// Returns the longest time that it takes anywhere in the history until `limit` has been [counted].
pub fn extended(history: &History, limit: Time) -> Time {
    let overloads = Vec::from_iter(history.incidents().iter().filter_map(|(_, event)| match *event {
        Event::Overload { time, began, .. } => Some((began, time.saturating_sub(began))),
        _ => None,
    }));
    // The longest such period begins with an overload. Each overload within it moves its end by the time that does not count.
    let from_overload = |first: usize| {
        let (start, mut length) = (overloads[first].0, limit);
        for &(began, lasted) in &overloads[first..] {
            let Some(left) = start.saturating_add(length).checked_sub(began) else { break };
            let overloaded = lasted.min(left.saturating_mul(SLOWDOWN.into()));
            length = length.saturating_add(overloaded - counted(overloaded, overloaded));
        }
        length.min(limit.saturating_mul(SLOWDOWN.into()))
    };
    (0..overloads.len()).map(from_overload).max().unwrap_or(limit)
}

/// The slowdown from which a longer limit does not help. The timeouts of clients and nodes are not extended, so requests and
/// elections may then time out again and again in a correct system.
const SEVERE_SLOWDOWN: u32 = 3 * SLOWDOWN;

/// Whether the overload was severe for at least half of the time between `from` and `until`.
pub fn was_severe(history: &History, from: Time, until: Time) -> bool {
    let mut severe: Time = 0;
    for (_, event) in history.incidents() {
        if let Event::Overload { time, began, slowdown } = *event
            && slowdown >= SEVERE_SLOWDOWN
        {
            severe = severe.saturating_add(time.min(until).saturating_sub(began.max(from)));
        }
    }
    severe > 0 && severe >= until.saturating_sub(from) / 2
}
