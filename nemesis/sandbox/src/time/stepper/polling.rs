//! Lets time pass for a thread that keeps reading its clock.
//!
//! A thread that waits by polling never blocks. So its run would never be idle, and the clock would never
//! reach the time for which the thread waits. Such a loop looks just like a computation that reads the
//! clock often, so both get the same treatment: their work takes about as long as on a slow machine.
//!
//! The stepper gets a *sample* at every few hundred readings of a machine's clock, and estimates the real
//! time that the thread has needed since the last one. For each whole tick of that, the thread is *parked*:
//! it stays stopped until the time has passed on its node's clock. To the node, that looks like a busy CPU.
//! No clock is changed, and the estimate uses only counts, so replays stay exact.
//!
//! An *episode* lasts until the thread blocks by itself. After [`EPISODE_TICKS_MAX`], the thread is no longer
//! parked. It then counts as computing, and if it never stops, the harness reports a spin.

use std::collections::BTreeMap;

use nix::unistd::Pid;

use crate::time::skew::page::{Page, READINGS_PER_SAMPLE, TICK_NS};

/// The estimate for the work around one reading. A short loop takes 50 ns in Go, and 150 ns in Python.
const READING_NS: i64 = 250;
/// The estimate for the work around a call that asks for the times of a file. A loop with such calls is slow
/// on a real machine, and far slower when each of them stops for the stepper.
const FILE_CALL_NS: i64 = 10_000;
/// This much of an episode takes no time, like any other computing.
const FREE_NS: i64 = 2 * TICK_NS;
const EPISODE_TICKS_MAX: i64 = 2500;
/// Those who wait until the run is idle also wait this long for the end of an episode, because the thread may
/// have more to do then, or hold a lock. Time passes meanwhile, for all machines.
const PATIENCE_TICKS: i64 = 100;

/// The threads of nodes that have been sampled since their machine was last idle, or are parked.
#[derive(Default)]
pub(super) struct Pollers {
    episodes: BTreeMap<Pid, Episode>,
    /// For each machine with a parked thread, the tick since which it has always had one.
    polling_since: BTreeMap<usize, i64>,
}

#[derive(Default)]
struct Episode {
    machine: usize,
    /// The calls on files since the last sample.
    file_calls: i64,
    /// The estimate for all work of the episode.
    work_ns: i64,
    /// For how long the thread has been parked so far.
    ticks: i64,
    state: State,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Running,
    /// Until the node's MONOTONIC shows this time.
    Parked(i64),
    /// The time has come, and the stop at which the thread was parked is handled again.
    Released,
}

impl Pollers {
    /// Takes a sample of a stopped thread. Returns whether the thread is now parked.
    pub(super) fn sample(&mut self, thread: Pid, page: &Page) -> bool {
        let episode = self.episodes.entry(thread).or_default();
        episode.machine = page.machine;
        if std::mem::take(&mut episode.state) == State::Released || episode.ticks >= EPISODE_TICKS_MAX {
            return false;
        }

        // A thread with more calls than readings is hardly waiting for its clock.
        let file_calls = std::mem::take(&mut episode.file_calls).min(READINGS_PER_SAMPLE);
        episode.work_ns += READINGS_PER_SAMPLE * READING_NS + file_calls * FILE_CALL_NS;
        let ticks = (episode.work_ns - FREE_NS) / TICK_NS - episode.ticks;
        if ticks < 1 {
            return false;
        }
        let Some(clock) = page.mapping_of_timers(libc::CLOCK_MONOTONIC) else { return false };

        tracing::trace!(machine = page.machine, %thread, ticks, so_far = episode.ticks, "a thread is parked");
        episode.ticks += ticks;
        // The readings within this tick have moved the clock, and a deadline is rounded up to a whole tick.
        episode.state = State::Parked(clock.base_fake_ns + (ticks - 1) * TICK_NS + 1);
        self.polling_since.entry(page.machine).or_insert_with(|| page.ticks());
        true
    }

    pub(super) fn note_file_call(&mut self, thread: Pid) {
        if let Some(episode) = self.episodes.get_mut(&thread) {
            episode.file_calls += 1;
        }
    }

    /// The parked threads of a machine, each with the time at which it continues.
    pub(super) fn parked(&self, machine: usize) -> impl Iterator<Item = (Pid, i64)> {
        self.episodes.iter().filter_map(move |(&thread, episode)| match episode.state {
            State::Parked(due_ns) if episode.machine == machine => Some((thread, due_ns)),
            _ => None,
        })
    }

    /// Ends the parking of a thread. The caller must handle its stop again.
    pub(super) fn release(&mut self, thread: Pid) {
        if let Some(episode) = self.episodes.get_mut(&thread) {
            episode.state = State::Released;
        }
    }

    /// Call this when no thread of a machine can run. Those that are not parked have then blocked.
    pub(super) fn end_episodes(&mut self, machine: usize) {
        self.episodes.retain(|_, episode| episode.machine != machine || episode.state != State::Running);
        if self.longest_ticks(machine) == 0 {
            self.polling_since.remove(&machine);
        }
    }

    /// Whether those who wait until the run is idle must still wait in this tick: see [`PATIENCE_TICKS`].
    pub(super) fn may_end_soon(&self, tick: i64) -> bool {
        self.polling_since.values().any(|since| tick - since < PATIENCE_TICKS)
    }

    /// The longest time for which a thread of this machine has been parked since it last blocked.
    pub(super) fn longest_ticks(&self, machine: usize) -> i64 {
        let own = self.episodes.values().filter(|episode| episode.machine == machine);
        own.map(|episode| episode.ticks).max().unwrap_or(0)
    }

    pub(super) fn forget(&mut self, thread: Pid) {
        self.episodes.remove(&thread);
    }
}
