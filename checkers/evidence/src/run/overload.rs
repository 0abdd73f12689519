//! Time on an overloaded machine.
//!
//! Nodes that wait for a processor miss their heartbeats and start slowly, so even a correct system is late. Time limits
//! therefore count overloaded time only in part. An overload explains nothing but lateness: no panic, no forbidden event. Only a
//! severe overload explains a node that still does not serve when the extended limit has passed.

use crate::history::{Event, History, Time};

/// The lowest slowdown that counts as an overload. Overloaded time is divided by this number, so a time limit is extended to at
/// most this multiple.
pub const SLOWDOWN: u32 = 5;

/// Returns how much of a period of `length` counts towards a time limit, if the machine was `overloaded` for a part of it.
pub fn counted(length: Time, overloaded: Time) -> Time {
    let overloaded = overloaded.min(length);
    length - overloaded + overloaded / Time::from(SLOWDOWN)
}

/// Returns how much of the time between `from` and `until` counts towards a time limit.
pub fn counted_between(history: &History, from: Time, until: Time) -> Time {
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

/// A slowdown at which no extension of a limit helps, because the timeouts of clients and nodes are not extended.
const SEVERE_SLOWDOWN: u32 = 3 * SLOWDOWN;

/// Whether the overload was severe for at least half of the time between `from` and `until`. Fast clocks multiply the slowdown by `speed`.
pub fn was_severe(history: &History, from: Time, until: Time, speed: u32) -> bool {
    let mut severe: Time = 0;
    for (_, event) in history.incidents() {
        if let Event::Overload { time, began, slowdown } = *event
            && slowdown.saturating_mul(speed) >= SEVERE_SLOWDOWN
        {
            severe = severe.saturating_add(time.min(until).saturating_sub(began.max(from)));
        }
    }
    severe > 0 && severe >= until.saturating_sub(from) / 2
}
