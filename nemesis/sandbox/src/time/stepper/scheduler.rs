//! Decides which stopped thread continues next, and how long the run waits for a busy machine.
//!
//! A traced thread *stops* at each system call that the stepper must see, and at each signal. Between two
//! stops, the kernel runs it, in the [fixed order](super::order). When all threads are blocked or stopped,
//! the stepper continues exactly one:
//!
//! 1. If a thread runs [alone](super::alone), only that one.
//! 2. Otherwise the oldest stop chooses the machine. Stops that arrive together are ordered by the age of
//!    their threads.
//! 3. In the harness, that thread continues. In a node, the seed draws one of its stopped threads.
//!
//! Without the fixed order, the stepper does not wait for the other threads before it continues one.
//!
//! If no stop is left, the run is idle. `wake_next` in [`event_loop`](super::event_loop) then chooses between
//! the threads that wait for idleness and the next [timer](super::timers).

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use rand::RngExt;
use rand_pcg::Pcg32;

use super::idle::{BusyTime, ThreadTable};
use super::order::{FixedOrder, Inexact, set_preemptive};
use super::{HARNESS, hash};
use crate::time::FREE_COMPUTING;
use crate::time::skew::page::TICK_NS;
use crate::time::skew::tracer::{Tracer, pending_events};

/// A tick passes when a machine has used this CPU time within one tick, because it may be busy-waiting for
/// its clock.
const CPU_PER_TICK_MAX: Duration = Duration::from_millis(500);
/// In the fixed order, a machine that has been busy for this CPU time leaves a tenth of the CPU to the host.
const LONG_BURST: Duration = Duration::from_millis(100);

/// A stop or an exit of a thread, with its status from waitpid(2).
#[derive(Clone, Copy)]
pub(super) struct ThreadEvent {
    pub thread: Pid,
    pub status: i32,
}

impl ThreadEvent {
    /// The stop with which the seccomp filter reports a system call.
    pub(super) fn at_call(thread: Pid) -> Self {
        Self { thread, status: libc::W_STOPCODE(libc::SIGTRAP | libc::PTRACE_EVENT_SECCOMP << 8) }
    }
}

pub(super) struct Scheduler {
    /// The threads that have stopped and wait for the stepper, the oldest first.
    stops: Vec<ThreadEvent>,
    /// For each machine, draws which of its stopped threads continues.
    rngs: Vec<Pcg32>,
    /// The thread that runs [alone](super::alone).
    alone: Option<Pid>,
    /// The CPU time that a machine may use without becoming idle before the run no longer waits for it.
    cpu_limit: Duration,
    /// The threads of the harness that stay stopped in their request until the run is idle, in the order of
    /// their requests.
    idle_waiters: VecDeque<Pid>,
    /// `None` if the kernel's scheduler decides the order of the threads, and then usually with the reason.
    order: Option<FixedOrder>,
    inexact: Option<Inexact>,
}

/// The turns of the threads.
impl Scheduler {
    pub(super) fn new(machines: usize, seed: u64) -> Self {
        Self {
            stops: Vec::new(),
            rngs: (0..machines as u64).map(|machine| Pcg32::new(hash(seed), machine)).collect(),
            alone: None,
            cpu_limit: FREE_COMPUTING,
            idle_waiters: VecDeque::new(),
            order: None,
            inexact: None,
        }
    }

    /// Whether no thread can run before the stepper continues it, or lets time pass.
    pub(super) fn are_all_blocked(
        &mut self,
        table: &mut ThreadTable,
        tracers: &[Tracer],
    ) -> io::Result<bool> {
        if self.order.as_ref().is_some_and(FixedOrder::has_ended) {
            self.end_fixed_order(Some(Inexact::LongComputation), table);
        }
        let Some(order) = &mut self.order else { return table.scan() };

        let is_in_timed_wait = |machine: usize, thread| {
            let traced = tracers[machine].threads.get(&thread);
            traced.and_then(|traced| traced.wait.as_ref()).is_some_and(|wait| wait.due.is_some())
        };
        let needs_no_look = |machine, thread| is_in_timed_wait(machine, thread) || has_stopped(thread);
        loop {
            order.share_cpu()?;
            for switch in &mut order.switches {
                table.note(&switch);
            }
            let are_blocked = table.are_suspects_blocked(needs_no_look)?;
            // A thread that has waited for the host can run at any moment, also between two looks at others.
            if let Some(switch) = order.switches.next() {
                table.note(&switch);
                continue;
            }
            if are_blocked && table.has_rings() && !table.scan()? {
                return Ok(false);
            }
            if are_blocked {
                order.count_turn();
            }
            return Ok(are_blocked);
        }
    }

    /// Queues the new stops, and returns the new exits.
    pub(super) fn collect_events(&mut self, table: &mut ThreadTable) -> io::Result<Vec<ThreadEvent>> {
        let mut events = Vec::new();
        for (thread, status) in pending_events(false).unwrap_or_default() {
            // The first stop of a new thread can arrive before the event of its parent.
            if libc::WIFSTOPPED(status) {
                table.register(thread)?;
            }
            events.push(ThreadEvent { thread, status });
        }
        // Pids wrap around, so their order could differ in a replay.
        events.sort_by_key(|event| table.threads.get(&event.thread).map(|known| known.serial));
        self.stops.extend(events.extract_if(.., |event| libc::WIFSTOPPED(event.status)));
        Ok(events)
    }

    /// Takes the stop that is handled next.
    pub(super) fn draw_stop(&mut self, table: &ThreadTable) -> Option<ThreadEvent> {
        if let Some(alone) = self.alone {
            let position = self.stops.iter().position(|stop| stop.thread == alone)?;
            return Some(self.stops.remove(position));
        }
        let machine = table.machine_of(self.stops.first()?.thread);
        let mut candidates = Vec::new();
        for (position, stop) in self.stops.iter().enumerate() {
            if table.machine_of(stop.thread) == machine {
                candidates.push(position);
            }
        }
        // Different seeds should meet different races in a node. Those of the harness are of no interest.
        let mut position = 0;
        if machine != HARNESS && candidates.len() > 1 {
            position = candidates[self.rngs[machine].random_range(0..candidates.len())];
        }
        Some(self.stops.remove(position))
    }

    /// Forgets the threads that are no longer in the table, because they have ended or were released.
    pub(super) fn forget_missing(&mut self, table: &ThreadTable) {
        self.stops.retain(|stop| table.threads.contains_key(&stop.thread));
        self.alone.take_if(|alone| !table.threads.contains_key(alone));
    }

    pub(super) fn set_alone(&mut self, thread: Option<Pid>) {
        self.alone = thread;
    }

    pub(super) fn is_one_alone(&self) -> bool {
        self.alone.is_some()
    }

    /// Leaves a thread stopped until the run is idle.
    pub(super) fn add_idle_waiter(&mut self, thread: Pid) {
        self.idle_waiters.push_back(thread);
    }

    pub(super) fn take_idle_waiter(&mut self) -> Option<Pid> {
        self.idle_waiters.pop_front()
    }

    /// A shutdown needs stepped time, which neither a blocked terminal nor a busy node may hold up.
    pub(super) fn prepare_shutdown(&mut self) {
        self.alone = None;
        self.cpu_limit = CPU_PER_TICK_MAX;
    }
}

/// The fixed order.
impl Scheduler {
    /// Fixes the order of `root` and its descendants on this CPU, or notes why the host refuses that.
    pub(super) fn begin_fixed_order(&mut self, root: Pid, cpu: Option<usize>, table: &ThreadTable) {
        match FixedOrder::begin(root, cpu) {
            Ok(order) => self.order = Some(order),
            Err(reason) => self.end_fixed_order(Some(reason), table),
        }
    }

    pub(super) fn has_fixed_order(&self) -> bool {
        self.order.is_some()
    }

    /// Why the run cannot be expected to repeat exactly, if a reason is known.
    pub(super) fn inexact(&self) -> Option<Inexact> {
        self.inexact
    }

    /// Lets this thread run only while all others are blocked.
    pub(super) fn run_last(&self, thread: Pid) {
        if let Some(order) = &self.order {
            order.run_last(thread);
        }
    }

    /// Leaves the order of the threads to the kernel from now on. Without a `reason`, the run has ended.
    pub(super) fn end_fixed_order(&mut self, reason: Option<Inexact>, table: &ThreadTable) {
        tracing::debug!(?reason, "the order of the threads is no longer fixed");
        self.inexact = self.inexact.or(reason);
        if let Some(order) = self.order.take() {
            order.end(table.threads.keys().copied());
        }
    }
}

/// Machines that keep computing.
impl Scheduler {
    /// Measures the CPU time of the run, and keeps a busy machine from starving the host.
    pub(super) fn measure(&mut self, table: &mut ThreadTable) {
        let used = table.measure();
        let longest = table.busy.iter().map(|busy| busy.since_idle).max().unwrap_or_default();
        if self.order.is_some() && longest >= self.cpu_limit {
            self.end_fixed_order(Some(Inexact::LongComputation), table);
        } else if self.order.is_some() && longest >= LONG_BURST {
            std::thread::sleep(used / 10);
        }
    }

    /// Whether a machine has computed for so long in this tick that time must pass. CPU time differs between
    /// replays, so it decides nothing while the order is fixed.
    pub(super) fn has_used_up_its_tick(&self, busy: &BusyTime) -> bool {
        self.order.is_none() && busy.since_tick > CPU_PER_TICK_MAX
    }

    /// Decides which machines are over their CPU limit. Publishes the busy time of each in its control page,
    /// where the harness reads it to detect a node that spins.
    pub(super) fn update_busy_machines(
        &mut self,
        is_idle: bool,
        table: &mut ThreadTable,
        tracers: &[Tracer],
    ) -> io::Result<()> {
        for (machine, Tracer { page, .. }) in tracers.iter().enumerate() {
            let BusyTime { since_idle, is_over_cpu_limit, .. } = table.busy[machine];
            // `is_idle` says nothing about a machine that is over its limit, so such a machine needs its own
            // check.
            if is_idle
                && (!is_over_cpu_limit
                    || (table.is_machine_idle(machine)? && !has_event() && self.stops.is_empty()))
            {
                if is_over_cpu_limit {
                    tracing::debug!(machine, cpu = ?since_idle, "a machine over its CPU limit is idle again");
                }
                table.busy[machine] = BusyTime::default();
                table.pollers.end_episodes(machine);
            } else if !is_over_cpu_limit && since_idle >= self.cpu_limit {
                tracing::debug!(machine, cpu = ?since_idle, "a machine is over its CPU limit");
                table.busy[machine].is_over_cpu_limit = true;
                // The others must now be able to preempt this machine. Otherwise each wakeup would wait for
                // the end of its time slice.
                for &thread in table.threads.keys().chain([&Pid::this()]) {
                    set_preemptive(thread, !table.is_over_cpu_limit(thread));
                }
            }

            page.set_busy(table.busy[machine].since_idle);
            page.set_polling(table.pollers.longest_ticks(machine));
            page.runs().fetch_add(std::mem::take(&mut table.has_run[machine]).into(), Ordering::Relaxed);
        }
        Ok(())
    }
}

/// The number of ticks that may pass now. Stepped time must not outrun the CPU time of a machine that is
/// over its limit. So that machine gets as much done per stepped second as on a CPU of its own, whatever
/// the load of the host is.
pub(super) fn ticks_allowed(table: &ThreadTable) -> i64 {
    let over_limit = table.busy.iter().filter(|busy| busy.is_over_cpu_limit);
    over_limit.map(|busy| busy.since_tick.as_nanos() as i64 / TICK_NS).min().unwrap_or(i64::MAX)
}

/// Whether a traced thread has a stop or an exit to report. The event stays pending.
fn has_event() -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT | WaitPidFlag::__WALL;
    waitid(Id::All, flags) != Ok(WaitStatus::StillAlive)
}

/// Whether this thread has a stop to report. The event stays pending. Asking costs much less than reading the
/// thread's state in `/proc`.
fn has_stopped(thread: Pid) -> bool {
    let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT | WaitPidFlag::__WALL;
    waitid(Id::Pid(thread), flags).is_ok_and(|status| status != WaitStatus::StillAlive)
}
