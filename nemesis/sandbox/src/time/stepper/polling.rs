//! Treats a thread that waits by polling its clock like one that sleeps.
//!
//! Such a thread never blocks, so its run would never be idle, and the clock would never reach the time for
//! which the thread waits. The stepper gets a *sample* at every few hundred readings of a machine's clock. A
//! thread is polling if it has had a long row of samples, and has neither blocked nor written anything in
//! between. The stepper then *parks* the thread: it stays stopped until a few milliseconds have passed on its
//! node's clock.
//!
//! No clock is changed for this. To the node, parking looks like a busy CPU, so it is also harmless for a
//! computation that was mistaken for polling. Only counts decide, so replays stay exact.
//!
//! An *episode* lasts until the thread blocks by itself. After [`EPISODE_TICKS_MAX`], the thread is no longer
//! parked. It then counts as computing, and if it never stops, the harness reports a spin.

use std::collections::{BTreeMap, BTreeSet};

use nix::unistd::Pid;

use crate::time::skew::page::{Page, TICK_NS};

/// The samples in a row that show polling.
const SAMPLES: u32 = 32;
/// The same for a thread that has polled before.
const SAMPLES_IF_KNOWN: u32 = 2;
/// The same for a program that has not been idle yet. A JVM reads its clock tens of thousands of times while
/// it starts.
const SAMPLES_AT_START: u32 = 512;
/// A thread is parked for a quarter of its episode so far, but at most for this time. A short wait thus ends
/// almost on time, and a long one costs few samples.
const PARKING_TICKS_MAX: i64 = 8;
const EPISODE_TICKS_MAX: i64 = 2500;
/// Those who wait until the run is idle also wait this long for the end of an episode, because the thread may
/// have more to do then, or hold a lock. Time passes meanwhile, for all machines.
const PATIENCE_TICKS: i64 = 100;

/// The threads of nodes that have been sampled since the run was last idle, or are parked.
#[derive(Default)]
pub(super) struct Pollers {
    episodes: BTreeMap<Pid, Episode>,
    /// The threads that have ever been parked.
    known: BTreeSet<Pid>,
    /// The machines that have not been idle since they last started a program.
    starting: BTreeSet<usize>,
    /// For each machine with a parked thread, the tick since which it has always had one.
    polling_since: BTreeMap<usize, i64>,
}

#[derive(Default)]
struct Episode {
    machine: usize,
    /// The length of the current row of samples.
    samples: u32,
    /// The number of writes that the thread had made at the last sample.
    writes: Option<u64>,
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

        let writes = count_writes(thread);
        if std::mem::replace(&mut episode.writes, writes) != writes {
            episode.samples = 0;
        }
        episode.samples += 1;

        let needed = if self.known.contains(&thread) {
            SAMPLES_IF_KNOWN
        } else if self.starting.contains(&page.machine) {
            SAMPLES_AT_START
        } else {
            SAMPLES
        };
        if episode.samples < needed {
            return false;
        }
        let Some(clock) = page.mapping_of_timers(libc::CLOCK_MONOTONIC) else { return false };

        let ticks = (episode.ticks / 4).clamp(1, PARKING_TICKS_MAX);
        tracing::trace!(machine = page.machine, %thread, ticks, so_far = episode.ticks, "a thread is parked");
        episode.ticks += ticks;
        // The readings within this tick have moved the clock, and a deadline is rounded up to a whole tick.
        episode.state = State::Parked(clock.base_fake_ns + (ticks - 1) * TICK_NS + 1);
        self.known.insert(thread);
        self.polling_since.entry(page.machine).or_insert_with(|| page.ticks());
        true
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

    pub(super) fn note_start(&mut self, machine: usize) {
        self.starting.insert(machine);
    }

    /// Call this when no thread of a machine can run. Those that are not parked have then blocked.
    pub(super) fn end_episodes(&mut self, machine: usize) {
        self.starting.remove(&machine);
        self.episodes.retain(|_, episode| episode.machine != machine || episode.state != State::Running);
        if !self.is_polling(machine) {
            self.polling_since.remove(&machine);
        }
    }

    /// Whether those who wait until the run is idle must still wait in this tick: see [`PATIENCE_TICKS`].
    pub(super) fn may_end_soon(&self, tick: i64) -> bool {
        self.polling_since.values().any(|since| tick - since < PATIENCE_TICKS)
    }

    /// Whether a thread of this machine was parked, and has not blocked since.
    pub(super) fn is_polling(&self, machine: usize) -> bool {
        self.episodes.values().any(|episode| episode.machine == machine && episode.ticks > 0)
    }

    pub(super) fn forget(&mut self, thread: Pid) {
        self.episodes.remove(&thread);
        self.known.remove(&thread);
    }
}

/// The calls of write(2) and its relatives that a thread has made; `None` if the kernel does not count them.
fn count_writes(thread: Pid) -> Option<u64> {
    let io = std::fs::read_to_string(format!("/proc/{thread}/task/{thread}/io")).ok()?;
    io.lines().find_map(|line| line.strip_prefix("syscw: ")?.parse().ok())
}
