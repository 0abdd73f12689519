//! Skews and restores clocks for all clock faults, and verifies each change with a probe.
//!
//! A probe is a process of the harness that reads the same clocks as the node. Reading a clock takes some
//! time, so a probe measures the offset and the rate of a clock only as intervals that contain the true
//! value. On a busy machine the intervals are wider, but they still contain the true value. If an interval is
//! too wide for a conclusion, the measurement is repeated. If all intervals are too wide, there is no
//! evidence that the clock was skewed or restored.
//!
//! ```text
//! clock of the probe  is off by the offset, or runs at the rate       from two readings
//! wait in the probe   ends after its duration on the skewed clock     if MONOTONIC runs faster or slower
//! /proc/*/maps        every process of the node maps the control page
//! ```

use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use evidence::history::Source::{ClockProbe, File, Nemesis};
use sandbox::time::probe::{ClockReading, ProbeProcess};
use sandbox::time::{Clock, ClockChange};

use super::context::{FaultContext, ReceiptBuilder};
use super::error::{FaultError, FaultResult};
use super::process::running_target;
use super::{InjectionParams, Needs};
use crate::cluster::{ActiveFault, Clocks, SkewedClock};

pub(super) mod skews;

/// The time between the two readings from which a rate is computed. On an idle machine, the relative error of
/// the rate is 0.1 %.
const SPAN: Duration = Duration::from_millis(40);

/// The time limit for repeating a measurement that is not precise enough.
const MEASURED_MAX: Duration = Duration::from_secs(3);

/// The time limit within which a strobing clock must show both the correct time and the wrong time. Eight
/// periods of the strobe are added to this limit.
const BOTH_STATES_WITHIN: Duration = Duration::from_secs(1);

/// The smallest offset that a reading of a restored clock must distinguish from zero.
const OFFSET_MIN_NS: i64 = 100_000_000;

/// The maximum relative error of a measured rate. The usual rates of the clock faults differ from the correct
/// rate by much more than this error.
const RATE_ERROR_MAX: f64 = 0.05;

/// The maximum rounding error of a rate, in percent. The rate is computed from two readings that are [`SPAN`]
/// apart and rounded to nanoseconds.
const ROUNDING_PERCENT: f64 = 1e-4;

/// The expected real duration of a wait that the probe makes on the skewed clock.
const WAIT: Duration = Duration::from_millis(60);

/// A late wait is repeated with twice the duration, until the duration or its margin has reached this value.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The real time during which a wait on a stopped clock must not end.
const STOPPED_WAIT: Duration = Duration::from_millis(150);

/// Makes the `changes` to the clocks of all targets, and verifies that the clocks are skewed.
pub(super) fn skew(
    cx: &mut FaultContext<'_>,
    injection: &InjectionParams<'_>,
    changes: &[(Clock, ClockChange)],
) -> FaultResult {
    for &node in injection.targets {
        let Some(_) = running_target(cx, node)? else { continue };
        let clocks = cx.cluster.clocks().ok_or(Needs::Clocks)?;
        if let Some((clock, _)) = changes.iter().find(|(clock, _)| clocks.is_skewed(node, *clock)) {
            cx.proof
                .note(Nemesis.saw(format!("its {clock} clock is already skewed by another fault")).on(node));
            continue;
        }

        // The processes are examined first, because a node may stop as soon as its clock is wrong.
        let mapped = clocks.is_hooked(node)?;
        let mut probe = clocks.probe(node)?;
        let mut before = Vec::new();
        for &(clock, _) in changes {
            before.push(probed(node, probe.read(clock))?);
        }

        cx.acts_now();
        let clocks = cx.cluster.clocks().ok_or(Needs::Clocks)?;
        for &(clock, change) in changes {
            cx.active.skewed.insert((node, clock), SkewedClock { change, seen: None });
            clocks.skew(node, clock, change)?;
        }

        cx.proof.note(Nemesis.saw("the time-stamp counter (rdtsc) is not skewed").on(node));
        let seen = format!("{} process maps the control page", if mapped { "every" } else { "not every" });
        cx.proof.require(mapped, File.saw(seen).about("/proc/*/maps").on(node));
        for (&(clock, change), before) in changes.iter().zip(before) {
            let seen = probed(node, require_skewed(&mut probe, clock, change, before, node, &mut cx.proof))?;
            cx.active.skewed.insert((node, clock), SkewedClock { change, seen: Some(seen) });
        }

        if let Some((_, change)) = changes.iter().find(|(clock, _)| *clock == Clock::Monotonic) {
            probed(node, require_skewed_wait(probe, *change, node, &mut cx.proof))?;
            let unreached = cx.cluster.clocks().ok_or(Needs::Clocks)?.unreached_timers(node)?;
            if !unreached.is_empty() {
                let seen = format!("not every timer follows the clock: {}", unreached.join(", "));
                cx.proof.require(false, File.saw(seen).about("/proc").on(node));
            }
        }
    }
    Ok(())
}

/// Restores the clocks that no other fault skews, and verifies that they are correct.
pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    let mut restored = Ok(());
    for ((node, clock), skewed) in cx.active.skewed.clone() {
        let clocks = cx.cluster.clocks().ok_or(Needs::Clocks)?;
        if others.skewed.contains_key(&(node, clock)) {
            let seen = format!("its {clock} clock stays skewed because of another fault");
            cx.proof.note(Nemesis.saw(seen).on(node));
        } else if let Err(error) = restore_one(clocks, node, clock, Some(skewed), &mut cx.proof) {
            // After an error, the other clocks must still be restored.
            restored = restored.and(Err(error));
            continue;
        }
        cx.active.skewed.remove(&(node, clock));
    }
    restored
}

/// Restores every clock of every node.
pub(super) fn restore_all(cx: &mut FaultContext<'_>) -> FaultResult {
    let nodes = cx.cluster.nodes();
    // If the clocks of this cluster cannot be skewed, nothing has to be restored.
    let Some(clocks) = cx.cluster.clocks() else { return Ok(()) };
    let mut restored = Ok(());
    for (node, clock) in nodes.iter().flat_map(|&node| Clock::ALL.map(|clock| (node, clock))) {
        restored = restored.and(restore_one(clocks, node, clock, None, &mut cx.proof));
    }
    restored
}

/// Restores a clock and verifies that it is correct. If `skewed` is given, first verifies that the clock is
/// still skewed.
fn restore_one(
    clocks: &mut dyn Clocks,
    node: NodeId,
    clock: Clock,
    skewed: Option<SkewedClock>,
    proof: &mut ReceiptBuilder,
) -> FaultResult {
    let before = skewed.map(|skewed| require_still_skewed(clocks, node, clock, skewed, proof));
    clocks.restore(node, clock)?;
    // The error of the verification is returned only now, because the clock must be restored even if the
    // verification failed.
    before.transpose()?;

    let mut probe = clocks.probe(node)?;
    match clock {
        Clock::Realtime => {
            let change = skewed.map(|skewed| skewed.change);
            let period =
                if let Some(ClockChange::Strobe { period, .. }) = change { period } else { Duration::ZERO };
            // A strobing clock shows the correct time for one period and the wrong time for the next period.
            // So the clock is checked for two periods, to detect a strobe that is still active. The readings
            // are counted, because a busy machine may stall for both periods.
            let mut readings = 0..2 * period.as_millis();
            let (is_correct, offset) = loop {
                let offset = probed(node, narrow(&mut probe, clock, OFFSET_MIN_NS))?.offset_ns();
                let is_correct = within(offset, 0);
                if !is_correct || readings.next().is_none() {
                    break (is_correct, offset);
                }
                thread::sleep(Duration::from_millis(1));
            };

            let observation =
                ClockProbe.saw(format!("off by {} after the heal", in_ms(offset))).about(clock).on(node);
            proof.require(is_correct, observation);
        }
        Clock::Monotonic => {
            let (rate, _) = probed(node, rate(&mut probe, clock))?;
            let seen = format!("runs at {} after the heal", in_percent(rate));
            let observation = ClockProbe.saw(seen).about(clock).on(node);
            proof.require(contains(rate, 100.0) && is_precise(rate, 100.0), observation);
        }
    }
    Ok(())
}

/// Verifies that a clock is still skewed in the same way as after the injection.
fn require_still_skewed(
    clocks: &dyn Clocks,
    node: NodeId,
    clock: Clock,
    skewed: SkewedClock,
    proof: &mut ReceiptBuilder,
) -> FaultResult {
    // If the injection failed halfway, there is no reading to compare with.
    let Some(then) = skewed.seen else { return Ok(()) };

    let mut probe = clocks.probe(node)?;
    let (shows, seen) = match skewed.change {
        ClockChange::Step { offset_ns } => {
            let now = probed(node, narrow(&mut probe, clock, offset_ns))?;
            let moved = difference(now.offset_ns(), then.offset_ns());
            (within(moved, 0), format!("off by {} until the heal", in_ms(now.offset_ns())))
        }
        ClockChange::Rate { percent } => {
            // The average shows an interruption, but hardly an end shortly before the heal.
            let (current, now) = probed(node, rate(&mut probe, clock))?;
            let ran = if contains(current, percent as f64) { then.rate_percent(now) } else { current };
            (contains(ran, percent as f64), format!("ran at {} until the heal", in_percent(ran)))
        }
        ClockChange::Strobe { offset_ns, period } => {
            let states = probed(node, both_states(&mut probe, clock, offset_ns, period))?;
            (states == (true, true), format!("{} until the heal", in_words(states, offset_ns)))
        }
    };

    proof.require(shows, ClockProbe.saw(seen).about(clock).on(node));
    Ok(())
}

/// Verifies that a clock is skewed. Returns a reading of the clock, with which the heal compares a later
/// reading.
fn require_skewed(
    probe: &mut ProbeProcess,
    clock: Clock,
    change: ClockChange,
    before: ClockReading,
    node: NodeId,
    proof: &mut ReceiptBuilder,
) -> std::io::Result<ClockReading> {
    let (shows, what, seen) = match change {
        ClockChange::Step { offset_ns } => {
            let now = narrow(probe, clock, offset_ns)?;
            let moved = difference(now.offset_ns(), before.offset_ns());
            (within(moved, offset_ns) && !within(moved, 0), format!("moved by {}", in_ms(moved)), now)
        }
        ClockChange::Rate { percent } => {
            let (rate, now) = rate(probe, clock)?;
            let shows = contains(rate, percent as f64) && !contains(rate, 100.0);
            (shows, format!("runs at {}", in_percent(rate)), now)
        }
        ClockChange::Strobe { offset_ns, period } => {
            let states = both_states(probe, clock, offset_ns, period)?;
            (states == (true, true), in_words(states, offset_ns), before)
        }
    };

    proof.require(shows, ClockProbe.saw(what).about(clock).on(node));
    Ok(seen)
}

/// Verifies that waits use the skewed clock, if its rate was changed.
fn require_skewed_wait(
    mut probe: ProbeProcess,
    change: ClockChange,
    node: NodeId,
    proof: &mut ReceiptBuilder,
) -> std::io::Result<()> {
    match change {
        ClockChange::Rate { percent: 0 } => {
            let length = STOPPED_WAIT / 10;
            let waits = probe.still_waits(length, STOPPED_WAIT)?;
            let ended = if waits { "had not ended" } else { "had ended" };
            let seen = format!("{length:?} {ended} after {STOPPED_WAIT:?}");
            proof.require(waits, ClockProbe.saw(seen).about("monotonic, a wait").on(node));
        }
        ClockChange::Rate { percent } => {
            // The wait must not end early. On a fast clock, it must end before the requested duration has
            // passed in real time. A busy machine adds its latency to each wait, but a longer wait has a
            // larger margin.
            let mut expected = WAIT;
            let (in_time, requested, took) = loop {
                let requested = expected.mul_f64(percent as f64 / 100.0);
                let took = probe.wait(requested)?;
                let is_late = percent >= 100 && took >= requested;
                if !is_late || requested.saturating_sub(expected).max(expected) >= WAIT_MAX {
                    break (!is_late && took >= expected.mul_f64(0.999), requested, took);
                }
                expected *= 2;
            };

            let observation = ClockProbe
                .saw(format!("{requested:.1?} took {took:.1?}"))
                .about("monotonic, a wait")
                .on(node);
            proof.require(in_time, observation);
        }
        ClockChange::Step { .. } | ClockChange::Strobe { .. } => {}
    }
    Ok(())
}

/// Repeats a reading until it is precise enough to distinguish this offset from zero, or until the time
/// limit.
fn narrow(probe: &mut ProbeProcess, clock: Clock, offset_ns: i64) -> std::io::Result<ClockReading> {
    let deadline = Instant::now() + MEASURED_MAX;
    loop {
        let seen = probe.read(clock)?;
        let (least, most) = seen.offset_ns();
        if most - least < offset_ns.abs() / 4 || Instant::now() >= deadline {
            return Ok(seen);
        }
    }
}

/// Measures the rate of a clock. Returns the lower and the upper bound of the rate in percent, and the last
/// reading.
fn rate(probe: &mut ProbeProcess, clock: Clock) -> std::io::Result<((f64, f64), ClockReading)> {
    let deadline = Instant::now() + MEASURED_MAX;
    let mut first = probe.read(clock)?;
    loop {
        thread::sleep(SPAN);
        let seen = probe.read(clock)?;
        let rate = first.rate_percent(seen);
        // The permitted error is proportional to the rate. So an interval that is precise enough for its
        // lower bound is precise enough for every rate in the interval.
        if is_precise(rate, rate.0) || Instant::now() >= deadline {
            return Ok((rate, seen));
        }
        // The uncertainty of the first reading affects every later result. So a more precise reading replaces
        // the first reading.
        if seen.width_ns() < first.width_ns() {
            first = seen;
        }
    }
}

fn is_precise(rate: (f64, f64), percent: f64) -> bool {
    rate.1 - rate.0 <= percent * RATE_ERROR_MAX
}

/// Observes a strobing clock. Returns whether any reading showed the correct time, and whether any reading
/// was off by the offset.
fn both_states(
    probe: &mut ProbeProcess,
    clock: Clock,
    offset_ns: i64,
    period: Duration,
) -> std::io::Result<(bool, bool)> {
    let deadline = Instant::now() + BOTH_STATES_WITHIN + 8 * period;
    let mut states = (false, false);
    while states != (true, true) && Instant::now() < deadline {
        let offset = probe.read(clock)?.offset_ns();
        match (within(offset, 0), within(offset, offset_ns)) {
            (true, false) => states.0 = true,
            (false, true) => states.1 = true,
            // The reading is too imprecise to distinguish the correct time from the wrong time, or it matches
            // neither of them.
            (true, true) | (false, false) => {}
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(states)
}

fn probed<T>(node: NodeId, result: std::io::Result<T>) -> FaultResult<T> {
    result.map_err(FaultError::examining(Needs::Clocks, node))
}

/// The difference between two values that are known only as intervals.
fn difference(now: (i64, i64), then: (i64, i64)) -> (i64, i64) {
    (now.0 - then.1, now.1 - then.0)
}

fn within((least, most): (i64, i64), ns: i64) -> bool {
    least <= ns && ns <= most
}

fn contains((least, most): (f64, f64), percent: f64) -> bool {
    least - ROUNDING_PERCENT <= percent && percent <= most + ROUNDING_PERCENT
}

fn in_ms((least, most): (i64, i64)) -> String {
    format!("{:.3} to {:.3} ms", least as f64 / 1e6, most as f64 / 1e6)
}

fn in_percent((least, most): (f64, f64)) -> String {
    format!("{least:.1} to {most:.1} %")
}

fn in_words((correct, off): (bool, bool), offset_ns: i64) -> String {
    let observed = |yes: bool| if yes { "observed" } else { "not observed" };
    let offset_ms = offset_ns / 1_000_000;
    format!("correct time {}, time off by {offset_ms} ms {}", observed(correct), observed(off))
}
