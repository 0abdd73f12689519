//! Keeps the stepped time, and decides which timer fires next.
//!
//! The [`Tracer`] of each machine has recorded the deadlines of its waits and timerfds. The earliest of all
//! fires first, and [`PendingTimer`] says how ties are broken.
//!
//! Three kinds of time occur here: *real* time, the *stepped* time that all machines share, and the *fake*
//! time that a node reads, which is the stepped time after the skew of clock faults.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nix::sys::ptrace;
use nix::unistd::Pid;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg32;

use super::idle::ThreadTable;
use super::{HARNESS, hash, obstacles};
use crate::time::Clock;
use crate::time::skew::arguments::SECOND_NS;
use crate::time::skew::page::{Page, TICK_NS};
use crate::time::skew::timers::TimerId;
use crate::time::skew::tracee::unless_ended;
use crate::time::skew::tracer::Tracer;
use crate::time::skew::unhooked::name;
use crate::time::skew::waits::Wait;

/// While the clock of a single node is advanced, it moves by at least this number of ticks at once, because a
/// JVM has timers that are due in every tick. A timer may thus fire a little late, which is harmless: no
/// timer is judged while a script controls the steps.
const SOLO_TICKS_MIN: i64 = 10;
/// The reading of MONOTONIC at the start of every run: about twelve days after a boot.
const UPTIME_S: i64 = 1_000_000;
/// The time by which a sleep of Go's `sysmon` thread is postponed while its program is idle.
const SYSMON_DELAY_NS: i64 = SECOND_NS;
/// A deadline that is further away than this, a month, is treated as no deadline.
const HORIZON_NS: i64 = 30 * 86_400 * SECOND_NS;

#[derive(Default)]
pub(super) struct SteppedTimers {
    seed: u64,
    /// The thread that stays stopped until the [alarm](super::await_alarm).
    alarm_waiter: Option<Pid>,
    /// The thread that stays stopped until the [end of this tick](super::await_end_of_tick).
    tick_waiter: Option<Pid>,
    /// During a request to advance the clock of a single machine: that machine, and the remaining ticks.
    solo: Option<(usize, i64)>,
    /// The sum of the ticks of all such requests.
    solo_ticks: i64,
    /// The stepped time since the start of the run.
    elapsed_ns: i64,
    /// While stepped time must not pass faster than real time: the real time that corresponds to the current
    /// stepped time.
    real_time_limit: Option<Instant>,
}

/// A timer that has not fired yet. The least one fires first, so the order of the fields breaks ties, equally
/// in every replay.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PendingTimer {
    /// The number of ticks until it is due.
    pub ticks: i64,
    /// The timers of nodes come first, so that the harness sees their effects when it wakes in the same tick.
    pub is_of_harness: bool,
    machine: usize,
    kind: TimerKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TimerKind {
    /// The [alarm](super::await_alarm). It is the first, so that the steps of a tick are recorded before
    /// clients and faults act.
    Alarm(Pid),
    /// The timeout of a blocked system call. The seed draws the `rank`, which orders simultaneous timeouts.
    Wait { rank: u64, thread: Pid },
    /// A timer of timerfd_create(2).
    TimerFd(TimerId),
    /// The end of a thread's [parking](super::polling).
    Parked { serial: u64, thread: Pid },
    /// This thread waits for the end of the tick, and so comes last.
    EndOfTick(Pid),
}

/// The time, and the requests that concern it.
impl SteppedTimers {
    /// Sets the clocks in the pages of all machines. The time of day begins at `date`, in seconds since 1970.
    pub(super) fn new(pages: &[Arc<Page>], seed: u64, date: u64) -> Self {
        set_origins(pages, seed, date);
        Self { seed, ..Self::default() }
    }

    /// The elapsed time, plus that which has passed for single machines.
    pub(super) fn time_of_all_clocks(&self) -> Duration {
        Duration::from_nanos((self.elapsed_ns + self.solo_ticks * TICK_NS) as u64)
    }

    /// Lets ticks pass for all machines, and publishes the time in their control pages.
    pub(super) fn advance(&mut self, ticks: i64, tracers: &[Tracer]) {
        self.elapsed_ns += ticks * TICK_NS;
        tracing::trace!(at_ms = self.elapsed_ns / TICK_NS, by_ms = ticks, "the time jumps");
        for tracer in tracers {
            tracer.page.set_ticks(self.elapsed_ns / TICK_NS);
        }
    }

    /// Sets whether stepped time passes at most as fast as real time. Returns the previous setting.
    pub(super) fn limit_to_real_time(&mut self, is_limited: bool) -> bool {
        std::mem::replace(&mut self.real_time_limit, is_limited.then(Instant::now)).is_some()
    }

    /// Under that limit, sleeps until these ticks may pass.
    pub(super) fn wait_for_real_time(&mut self, ticks: i64) {
        if let Some(real) = &mut self.real_time_limit {
            *real += Duration::from_nanos((ticks * TICK_NS) as u64);
            std::thread::sleep(real.saturating_duration_since(Instant::now()));
        }
    }

    pub(super) fn await_alarm(&mut self, thread: Pid) {
        self.alarm_waiter = Some(thread);
    }

    pub(super) fn await_end_of_tick(&mut self, thread: Pid) {
        self.tick_waiter = Some(thread);
    }

    /// Begins to let ticks pass for a single machine.
    pub(super) fn begin_solo(&mut self, machine: usize, ticks: i64) {
        tracing::debug!(machine, by_ms = ticks, "the clock of one machine advances alone");
        self.solo = Some((machine, ticks));
        self.solo_ticks += ticks;
    }

    /// Moves that machine's clock to its next timer and returns it, so that the node reacts to each in turn.
    /// After the last one, moves the clock by the rest of the time, and returns `None`.
    pub(super) fn continue_solo(&mut self, table: &ThreadTable, tracers: &[Tracer]) -> Option<PendingTimer> {
        let (machine, left) = self.solo.take()?;
        let tracer = &tracers[machine];
        let next = earliest(&deadlines(tracer, table), &tracer.page).filter(|timer| timer.ticks <= left);
        let ticks = match next {
            None => left,
            Some(PendingTimer { ticks: 0, .. }) => 0,
            Some(timer) => timer.ticks.max(SOLO_TICKS_MIN).min(left),
        };
        tracer.page.run_ahead(ticks * TICK_NS);
        if next.is_some() {
            self.solo = Some((machine, left - ticks));
        }
        next
    }
}

/// The timers.
impl SteppedTimers {
    /// Draws the rank of a thread that may be about to wait. Those of the harness keep the order of their
    /// starts.
    pub(super) fn draw_rank(&self, thread: Pid, table: &mut ThreadTable) {
        if table.machine_of(thread) != HARNESS
            && let Some(known) = table.threads.get_mut(&thread)
        {
            known.rank = hash((self.seed, known.serial, self.elapsed_ns));
        }
    }

    /// Returns the timer that fires next.
    pub(super) fn next(&self, table: &ThreadTable, tracers: &[Tracer]) -> Option<PendingTimer> {
        let of_harness = |ticks, kind| PendingTimer { ticks, is_of_harness: true, machine: HARNESS, kind };
        let mut pending = Vec::new();
        if let Some(thread) = self.alarm_waiter {
            let due = tracers[HARNESS].page.alarm().load(Ordering::Relaxed);
            let ticks = (due - self.elapsed_ns / TICK_NS).clamp(0, HORIZON_NS / TICK_NS);
            pending.push(of_harness(ticks, TimerKind::Alarm(thread)));
        }
        if let Some(thread) = self.tick_waiter {
            pending.push(of_harness(0, TimerKind::EndOfTick(thread)));
        }
        for tracer in tracers {
            pending.extend(earliest(&deadlines(tracer, table), &tracer.page));
        }
        pending.into_iter().min()
    }

    /// Fires a timer. The caller has moved the clock to its deadline. Returns the thread whose parking has
    /// ended, if that was the timer.
    pub(super) fn fire(
        &mut self,
        timer: PendingTimer,
        table: &mut ThreadTable,
        tracers: &mut [Tracer],
    ) -> io::Result<Option<Pid>> {
        let PendingTimer { ticks, machine, kind, .. } = timer;
        let at_ms = self.elapsed_ns / TICK_NS;
        tracing::trace!(at_ms, waited_ms = ticks, machine, timer = ?kind, "a timer fires");

        let tracer = &mut tracers[machine];
        match kind {
            TimerKind::Alarm(thread) => {
                self.alarm_waiter = None;
                table.resume(thread)?;
            }
            TimerKind::EndOfTick(thread) => {
                self.tick_waiter = None;
                table.resume(thread)?;
            }
            TimerKind::Parked { thread, .. } => return Ok(Some(thread)),
            TimerKind::TimerFd(id) => {
                if let Err(error) = tracer.timers.expire(id, &tracer.page) {
                    obstacles::report(
                        tracers,
                        format!("{} has a timerfd that cannot be stepped: {error}", name(id.0)),
                    );
                }
            }
            // The interruption ends the system call. At its return, `Wait::end` gives it the result of a
            // timeout.
            TimerKind::Wait { thread, .. } => {
                if let Some(wait) = tracer.threads.get_mut(&thread).and_then(|traced| traced.wait.as_mut()) {
                    wait.is_expired = true;
                }
                table.wake(thread);
                unless_ended(ptrace::interrupt(thread))?;
            }
        }
        Ok(None)
    }
}

/// When a wait or a timerfd is due, in the fake time of the clock with this ID.
struct Deadline {
    kind: TimerKind,
    clock: i32,
    due_ns: i64,
}

/// Returns the first of some deadlines of the machine that has this page.
fn earliest(deadlines: &[Deadline], page: &Page) -> Option<PendingTimer> {
    deadlines.iter().filter_map(|deadline| deadline.to_timer(page)).min()
}

impl Deadline {
    /// Converts it to stepped time. That is done each time, because a fault may have changed the node's clock
    /// since the wait began. Returns `None` if it is practically never due.
    fn to_timer(&self, page: &Page) -> Option<PendingTimer> {
        // In a stepped run, the "real" side of a mapping is the stepped time.
        let due_ns = page.mapping(self.clock).map_or(self.due_ns, |mapping| mapping.real_ns(self.due_ns));
        let left_ns = due_ns.saturating_sub(page.stepped_ns(self.clock)?).max(0);
        if left_ns >= HORIZON_NS {
            return None;
        }
        // Round up, because a wait must not end early.
        let ticks = (left_ns + TICK_NS - 1) / TICK_NS;
        Some(PendingTimer {
            ticks,
            is_of_harness: page.machine == HARNESS,
            machine: page.machine,
            kind: self.kind,
        })
    }
}

/// Returns the waits and timers of one machine.
fn deadlines(tracer: &Tracer, table: &ThreadTable) -> Vec<Deadline> {
    let mut deadlines = Vec::new();
    for (&thread, traced) in &tracer.threads {
        let Some(wait) = traced.wait.as_ref().filter(|wait| !wait.is_expired) else { continue };
        let Some((clock, mut due_ns)) = wait.due else { continue };
        let Some(known) = table.threads.get(&thread) else { continue };
        // Go's `sysmon` thread sleeps for 20 µs after each wakeup of its program, and these sleeps would
        // be a third of all timers. It is needed when a goroutine blocks in a system call, so that others
        // can run. If the scheduler waits in epoll, and no faulty disk blocks a call, there is nothing to
        // run, and the sleep can last longer.
        if wait.is_sysmon_sleep && !table.waits_for_faulty_disk && is_go_idle(tracer, table, known.process) {
            due_ns += SYSMON_DELAY_NS;
        }
        deadlines.push(Deadline { kind: TimerKind::Wait { rank: known.rank, thread }, clock, due_ns });
    }
    for (thread, due_ns) in table.pollers.parked(tracer.page.machine) {
        let serial = table.threads.get(&thread).map_or(0, |known| known.serial);
        deadlines.push(Deadline {
            kind: TimerKind::Parked { serial, thread },
            clock: libc::CLOCK_MONOTONIC,
            due_ns,
        });
    }
    for (id, (clock, due_ns)) in tracer.timers.due() {
        deadlines.push(Deadline { kind: TimerKind::TimerFd(id), clock, due_ns });
    }
    deadlines
}

/// Whether the scheduler of this Go process waits in epoll.
fn is_go_idle(tracer: &Tracer, table: &ThreadTable, process: Pid) -> bool {
    tracer.threads.iter().any(|(thread, traced)| {
        traced.wait.as_ref().is_some_and(Wait::is_go_idle_call)
            && table.threads.get(thread).is_some_and(|known| known.process == process)
    })
}

/// Sets the initial readings of all clocks. The nodes are a few milliseconds apart, as under NTP, and differ
/// in both the millisecond and, at random, the last digits. With equal clocks, nodes that seed their election
/// timeouts from the time would split every vote.
fn set_origins(pages: &[Arc<Page>], seed: u64, date: u64) {
    let mut rng = Pcg32::new(seed, pages.len() as u64);
    let date_s = date.clamp(1, u32::MAX.into()).cast_signed();
    for (clock, origin_s) in [(Clock::Monotonic, UPTIME_S), (Clock::Realtime, date_s)] {
        pages[HARNESS].set_origin(clock, origin_s * SECOND_NS);
        let mut nodes = pages[HARNESS + 1..].to_vec();
        nodes.shuffle(&mut rng);
        for (page, ticks) in nodes.iter().zip(0..) {
            page.set_origin(clock, origin_s * SECOND_NS + ticks * TICK_NS + rng.random_range(0..1000));
        }
    }
}
