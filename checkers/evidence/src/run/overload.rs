//! Time limits on an overloaded machine.
//!
//! Nodes that wait for a CPU miss their heartbeats and start slowly, so even a correct system is late. To
//! notice this, the harness regularly times a short computation and a sync. The *slowdown* says how many
//! times longer than usual they took, and a slowdown of at least [`SLOWDOWN`] is recorded as an
//! [`Event::Overload`]. Time limits count overloaded time only in part: 10 s, of which 5 s were overloaded,
//! count as 6 s.
//!
//! An overload explains nothing but lateness: no panic, and no forbidden event. A node that still does not
//! serve at the end of the extended limit is a violation, unless the overload was [severe](was_severe). The
//! verdict is then unknown.

use crate::history::{Event, History, RunStage, Time};

/// The lowest slowdown that counts as an overload. Overloaded time is divided by this number, whatever the
/// measured slowdown was. So a time limit is extended to at most this multiple, and a cluster that hangs
/// still exceeds it.
pub const SLOWDOWN: u32 = 5;

/// Returns how much of a period of `length` counts towards a time limit, if the machine was `overloaded` for
/// a part of it.
pub fn counted(length: Time, overloaded: Time) -> Time {
    let overloaded = overloaded.min(length);
    length - overloaded + overloaded / Time::from(SLOWDOWN)
}

/// Returns how much of the time between `from` and `until` counts towards a time limit.
pub fn counted_between(history: &History, from: Time, until: Time) -> Time {
    // Each measurement begins where the previous one has ended, so the sum counts no time twice.
    let overlaps = overloads(history).map(|(began, ended)| ended.min(until).saturating_sub(began.max(from)));
    counted(until.saturating_sub(from), overlaps.fold(0, Time::saturating_add))
}

/// Returns the time at which a `limit` that begins at `from` expires.
pub fn after(history: &History, from: Time, limit: Time) -> Time {
    let ahead =
        overloads(history).map(|(began, ended)| (began.saturating_sub(from), ended.saturating_sub(from)));
    from.saturating_add(stretched(limit, ahead))
}

/// Returns the time at which a `limit` that expires at `until` has begun.
pub fn before(history: &History, until: Time, limit: Time) -> Time {
    let back = overloads(history)
        .rev()
        .map(|(began, ended)| (until.saturating_sub(ended), until.saturating_sub(began)));
    until.saturating_sub(stretched(limit, back))
}

/// Returns the longest time that a `limit` lasts anywhere after the boot.
pub fn extended(history: &History, limit: Time) -> Time {
    let booted = history.stage_start(RunStage::Drive).unwrap_or(0);
    // The longest such period begins with an overload.
    let starts = overloads(history).map(|(began, _)| began.max(booted));
    starts.map(|from| after(history, from, limit) - from).max().unwrap_or(limit)
}

/// Whether the machine was overloaded at any time between `from` and `until`.
pub fn occurred(history: &History, from: Time, until: Time) -> bool {
    overloads(history).any(|(began, ended)| began <= until && from <= ended)
}

/// The start and the end of each overload, in the order of time.
fn overloads(history: &History) -> impl DoubleEndedIterator<Item = (Time, Time)> {
    history.incidents().iter().filter_map(|(_, event)| match *event {
        Event::Overload { time, began, .. } => Some((began, time)),
        _ => None,
    })
}

/// Returns how long a limit lasts. The ends of the `overloads` are distances from its start, in rising order.
fn stretched(limit: Time, overloads: impl Iterator<Item = (Time, Time)>) -> Time {
    let mut length = limit;
    // Each overload within the limit moves its end by the time that does not count.
    for (near, far) in overloads {
        let Some(left) = length.checked_sub(near) else { break };
        let overloaded = far.saturating_sub(near).min(left.saturating_mul(SLOWDOWN.into()));
        length = length.saturating_add(overloaded - counted(overloaded, overloaded));
    }
    length.min(limit.saturating_mul(SLOWDOWN.into()))
}

/// The slowdown from which a longer limit does not help. The timeouts of clients and nodes are not extended,
/// so requests and elections may then time out again and again in a correct system.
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
