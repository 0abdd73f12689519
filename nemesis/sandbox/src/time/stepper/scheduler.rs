//! The stepper: the process that traces a stepped run with ptrace, and owns its time.
//!
//! The [parent module](super) defines the terms. *Stepped time* is a virtual time that passes, in *ticks* of
//! 1 ms, only while all threads of the run are blocked. *The run* is all that the stepper traces. A *machine*
//! is the processes of one node, or those of the harness, and not the host.
//!
//! Unmodified programs wait for timeouts in the kernel, which knows only real time. So a [`Tracer`] replaces
//! each timeout by one that practically never expires, and records the deadline. The stepper then runs a
//! discrete-event loop:
//!
//! 1. Whenever all threads are blocked, continue one that has stopped for the stepper, until there is none
//!    ([`Stepper::wait_until_idle`]).
//! 2. Move the clocks to the earliest deadline, and wake the one thread that waits for it
//!    ([`Stepper::wake_next`]).
//!
//! The invariant is that time passes only while the run is idle, so the load of the host cannot make a
//! timeout expire. There are two exceptions, because a program that never blocks would stop the time for
//! ever. A tick passes after a long burst of computing or of clock readings, and the run does not wait for a
//! machine that is [over its CPU limit](super).
//!
//! While the [order](super::order) is fixed, no decision that the run can notice may depend on real time or
//! CPU time. So the stepper counts readings and yields instead, and ends the fixed order before it lets CPU
//! time force a tick.
//!
//! Three kinds of time occur here: *real* time, the *stepped* time that all machines share, and the *fake*
//! time that a node reads, which is the stepped time after the skew of clock faults.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use nix::sys::ptrace;
use nix::sys::signal::{SigSet, Signal, kill, raise};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg32;

use super::breakpoints::{self, Breakpoints, SymbolCache};
use super::cycles::{CYCLES_PER_NS, Handlers};
use super::file_times::{self, FileClock, FileTimes};
use super::idle::{BusyTime, ThreadTable};
use super::order::{FixedOrder, Inexact, set_preemptive};
use super::processor::Processor;
use super::request::StepperRequest;
use super::sockets::{self, Sockets};
use super::{HARNESS, ThreadMessage, hash, release};
use crate::time::skew::arch::Registers;
use crate::time::skew::arguments::{SECOND_NS, timespec};
use crate::time::skew::inject::find_auxiliary;
use crate::time::skew::page::{Page, TICK_NS};
use crate::time::skew::timers::TimerId;
use crate::time::skew::tracee::{Tracee, unless_ended};
use crate::time::skew::tracer::{Tracer, pending_events, seize_stopped};
use crate::time::skew::unhooked::name;
use crate::time::skew::waits::Wait;
use crate::time::{Clock, FREE_COMPUTING, Notice};

/// While the clock of a single node is advanced, it moves by at least this number of ticks at once, because a
/// JVM has timers that are due in every tick. A timer may thus fire a little late, which is harmless: no
/// timer is judged while a script controls the steps.
const SOLO_TICKS_MIN: i64 = 10;
/// The reading of MONOTONIC at the start of every run: about twelve days after a boot.
const UPTIME_S: i64 = 1_000_000;
/// A tick passes when a machine has used this CPU time within one tick, because it may be busy-waiting for
/// its clock.
const CPU_PER_TICK_MAX: Duration = Duration::from_millis(500);
/// A tick also passes after this number of clock readings by one machine. On real hardware, they take at
/// least as long.
const READINGS_PER_TICK: i64 = 50_000;
/// A tick also passes after this number of yields and readings of the cycle counter by one machine.
const POLLS_PER_TICK: i64 = 2000;
/// The real time between two measurements of the CPU time, and two looks for a signal.
const MEASUREMENT_PERIOD: Duration = Duration::from_millis(10);
/// In the fixed order, a machine that has been busy for this CPU time leaves a tenth of the CPU to the host.
const LONG_BURST: Duration = Duration::from_millis(100);
/// A thread that sleeps in the kernel for this real time may be waiting for a stopped one, so the stepper
/// continues those.
const KERNEL_WAIT_MAX: Duration = Duration::from_secs(2);
/// The CPU time that a run may use in addition to [`CPU_PER_SECOND_MAX`], mostly for the start of its nodes.
const BOOT_CPU_MAX: Duration = Duration::from_secs(90);
/// The CPU seconds that a run may use per stepped second. A slower run would seem to hang, so it is reported
/// as not steppable.
const CPU_PER_SECOND_MAX: u32 = 10;
/// The stepped time between two searches for timers that run in real time.
const CHECK_PERIOD_NS: i64 = 2 * SECOND_NS;
/// The time by which a sleep of Go's `sysmon` thread is postponed while its program is idle.
const SYSMON_DELAY_NS: i64 = SECOND_NS;
/// A deadline that is further away than this, a month, is treated as no deadline.
const HORIZON_NS: i64 = 30 * 86_400 * SECOND_NS;
/// The real time that the run gets to end after a signal. It is then killed, and its record stays unjudged.
const SHUTDOWN_MAX: Duration = Duration::from_secs(30);

pub(super) struct Stepper {
    /// The harness, followed by the nodes.
    machines: Vec<Machine>,
    table: ThreadTable,
    symbols: SymbolCache,
    handlers: Handlers,
    /// The threads that are in one of [`file_times::CALLS`], and will stop again when it returns.
    in_file_call: BTreeSet<Pid>,
    /// The CPU time that a machine may use without becoming idle before the run no longer waits for it.
    cpu_limit: Duration,
    /// The threads of the harness that stay stopped in their request until the run is idle, in the order of
    /// their requests.
    idle_waiters: VecDeque<Pid>,
    /// The thread that stays stopped until the [alarm](super::await_alarm).
    alarm_waiter: Option<Pid>,
    /// The thread that stays stopped until the [end of this tick](super::await_end_of_tick).
    tick_waiter: Option<Pid>,
    /// The threads that have stopped and wait for the stepper, the oldest first, each with its wait status.
    stops: Vec<(Pid, i32)>,
    /// The thread that runs [alone](super::alone).
    alone: Option<Pid>,
    /// `None` if the kernel's scheduler decides the order of the threads, and then usually with the reason.
    order: Option<FixedOrder>,
    inexact: Option<Inexact>,
    seed: u64,
    file_clock: FileClock,
    measured_at: Instant,
    /// During a request to advance the clock of a single machine: that machine, and the remaining ticks.
    solo: Option<(usize, i64)>,
    /// The sum of the ticks of all such requests.
    solo_ticks: i64,
    /// The stepped time since the start of the run.
    elapsed_ns: i64,
    /// The value of `elapsed_ns` at the last search for timers that run in real time.
    checked_ns: i64,
    /// Whether the run is [frozen](super::freeze).
    is_frozen: bool,
    /// While stepped time must not pass faster than real time: the real time that corresponds to the current
    /// stepped time.
    real_time_limit: Option<Instant>,
    /// When the user first asked the run to end.
    signalled_at: Option<Instant>,
    processor: Option<Processor>,
    /// The child that the stepper has forked, from which all other processes of the run descend.
    root: Pid,
    /// The exit status of `root`, once it has ended.
    exit_status: Option<i32>,
}

/// The state of one [machine](super).
struct Machine {
    /// Its control page, and the deadlines of its waits and timers.
    tracer: Tracer,
    /// The source of the random bytes that its programs request from the kernel.
    rng: Pcg32,
    /// Draws which of its stopped threads continues.
    order_rng: Pcg32,
    /// Its yields and readings of the cycle counter in this tick.
    polls: i64,
    sockets: Sockets,
    file_times: FileTimes,
    breakpoints: Breakpoints,
}

/// A timer that has not fired yet. The least one fires first, so the order of the fields breaks ties, equally
/// in every replay.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PendingTimer {
    /// The number of ticks until it is due.
    ticks: i64,
    /// The timers of nodes come first, so that the harness sees their effects when it wakes in the same tick.
    is_of_harness: bool,
    machine: usize,
    kind: TimerKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TimerKind {
    /// The [alarm](super::await_alarm). It is the first, so that the steps of a tick are recorded before
    /// clients and faults act.
    Alarm,
    /// The timeout of a blocked system call. The seed draws the `rank`, which orders simultaneous timeouts.
    Wait { rank: u64, thread: Pid },
    /// A timer of timerfd_create(2).
    TimerFd(TimerId),
    /// This thread waits for the end of the tick, and so comes last.
    EndOfTick(Pid),
}

impl Stepper {
    pub(super) fn new(pages: &[Arc<Page>], seed: u64, date: u64) -> io::Result<Self> {
        set_origins(pages, seed, date);
        let machine = |(page, number): (&Arc<Page>, u64)| Machine {
            tracer: Tracer::new(Arc::clone(page)),
            rng: Pcg32::new(seed, number),
            order_rng: Pcg32::new(hash(seed), number),
            polls: 0,
            sockets: Sockets::new(page.machine),
            file_times: FileTimes::default(),
            breakpoints: Breakpoints::default(),
        };
        let mut stepper = Self {
            machines: pages.iter().zip(0..).map(machine).collect(),
            table: ThreadTable::new(pages.len()),
            symbols: SymbolCache::new(),
            handlers: Handlers::default(),
            in_file_call: BTreeSet::new(),
            cpu_limit: FREE_COMPUTING,
            idle_waiters: VecDeque::new(),
            alarm_waiter: None,
            tick_waiter: None,
            stops: Vec::new(),
            alone: None,
            order: None,
            inexact: None,
            seed,
            file_clock: FileClock::new()?,
            measured_at: Instant::now(),
            solo: None,
            solo_ticks: 0,
            elapsed_ns: 0,
            checked_ns: 0,
            is_frozen: false,
            real_time_limit: None,
            signalled_at: None,
            processor: None,
            root: Pid::this(),
            exit_status: None,
        };
        stepper.begin_tick();
        Ok(stepper)
    }

    /// Traces `child`, which must stop itself with SIGSTOP, until it ends. Then kills all its descendants,
    /// and returns its exit status.
    pub(super) fn run(mut self, child: Pid) -> io::Result<i32> {
        self.root = child;
        let handled = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGTSTP]);
        (handled | Signal::SIGCHLD).thread_block()?;
        // All processes of the run inherit the CPU and the scheduling policy of the child.
        self.processor = Processor::choose(child);
        for process in [Pid::this(), child] {
            set_preemptive(process, false);
        }
        // The stepper's shortest sleeps last 20 µs, to which the kernel would otherwise add 50.
        nix::sys::prctl::set_timerslack(1000)?;
        let ended = self.event_loop(&handled);
        // A process that was forked just now is not in the table, but reports its first stop. So kill
        // whatever still stops, until no traced process is left.
        let mut left: Vec<_> =
            self.table.processes.keys().copied().chain(ended.is_err().then_some(child)).collect();
        loop {
            for &process in &left {
                // This fails only if the process has ended.
                let _ = kill(process, Signal::SIGKILL);
            }
            // A node to which a debugger is attached is reaped only when that lets go, and its pid namespace
            // waits for that.
            if self.is_frozen {
                break;
            }
            let Some(events) = pending_events(true) else { break };
            left = events
                .into_iter()
                .filter(|(_, status)| libc::WIFSTOPPED(*status))
                .map(|(thread, _)| thread)
                .collect();
        }
        ended
    }

    fn event_loop(&mut self, handled: &SigSet) -> io::Result<i32> {
        let signals = SignalFd::with_flags(handled, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        seize_stopped(self.root)
            .map_err(|error| io::Error::other(format!("this machine refuses ptrace: {error}")))?;
        self.table.register(self.root)?;
        match FixedOrder::begin(self.root, self.processor.as_ref().map(|processor| processor.number)) {
            Ok(order) => self.order = Some(order),
            Err(reason) => self.end_fixed_order(Some(reason)),
        }
        loop {
            let is_idle = self.wait_until_idle(&signals)?;
            if let Some(status) = self.exit_status {
                return Ok(status);
            }
            if self.is_frozen {
                std::thread::sleep(MEASUREMENT_PERIOD);
                continue;
            }
            self.update_busy_machines(is_idle)?;
            if is_idle {
                self.wake_next()?;
            } else {
                // A machine keeps computing, perhaps because it waits for its clock or for a sleeping thread.
                // The run may not become idle between two timers, so all that are due fire together.
                self.advance(TICK_NS);
                while let Some(timer) = self.next_timer(None).filter(|timer| timer.ticks == 0) {
                    self.fire_timer(timer)?;
                }
            }
            self.check_steppable();
        }
    }

    /// Continues stopped threads until the run is idle. Returns `false` if the run has ended, or if a busy
    /// machine needs a tick.
    fn wait_until_idle(&mut self, signals: &SignalFd) -> io::Result<bool> {
        // The number of consecutive naps, and when the first began.
        let mut naps = None::<(u32, Instant)>;
        while self.exit_status.is_none() {
            if self.measured_at.elapsed() >= MEASUREMENT_PERIOD {
                self.measure();
                self.handle_signal(signals)?;
            }
            // A stopped thread waits for its turn only if that keeps an order.
            let is_overdue = naps.is_some_and(|(_, since)| since.elapsed() > KERNEL_WAIT_MAX);
            if self.order.is_none() || is_overdue {
                if self.needs_tick() {
                    return Ok(false);
                }
                if self.continue_one()? {
                    naps = None;
                    continue;
                }
            }
            if self.are_all_blocked()? {
                if self.needs_tick() {
                    return Ok(false);
                }
                if !self.continue_one()? {
                    return Ok(true);
                }
                naps = None;
            } else {
                let (count, _) = naps.get_or_insert_with(|| (0, Instant::now()));
                nap(*count);
                *count += 1;
            }
        }
        Ok(false)
    }

    /// Whether no thread can run before the stepper continues it, or lets time pass.
    fn are_all_blocked(&mut self) -> io::Result<bool> {
        if self.order.as_ref().is_some_and(FixedOrder::has_ended) {
            self.end_fixed_order(Some(Inexact::LongComputation));
        }
        let Some(order) = &mut self.order else { return self.table.scan() };
        let is_in_timed_wait = |machine: usize, thread| {
            let traced = self.machines[machine].tracer.threads.get(&thread);
            traced.and_then(|traced| traced.wait.as_ref()).is_some_and(|wait| wait.due.is_some())
        };
        // A thread that has waited for the host can run at any moment, also between two looks at others.
        let mut are_blocked = None;
        loop {
            for switch in &mut order.switches {
                self.table.note(&switch);
                are_blocked = None;
            }
            if let Some(are_blocked) = are_blocked {
                if are_blocked {
                    order.count_turn();
                }
                return Ok(are_blocked);
            }
            are_blocked = Some(self.table.are_suspects_blocked(is_in_timed_wait)?);
        }
    }

    /// Handles the threads that have ended, or else continues a stopped one. Returns `false` if there was
    /// nothing to do, except for machines over their CPU limit.
    fn continue_one(&mut self) -> io::Result<bool> {
        let mut events = Vec::from_iter(pending_events(false).unwrap_or_default());
        for &(thread, status) in &events {
            // The first stop of a new thread can arrive before the event of its parent.
            if libc::WIFSTOPPED(status) {
                self.table.register(thread)?;
            }
        }
        // Pids wrap around, so their order could differ in a replay.
        events.sort_by_key(|(thread, _)| self.table.threads.get(thread).map(|known| known.serial));
        let mut has_acted = false;
        for (thread, status) in events {
            if libc::WIFSTOPPED(status) {
                self.stops.push((thread, status));
            } else {
                // Collecting an exit has woken the parent of the process.
                has_acted |= !self.table.is_over_cpu_limit(thread);
                self.handle_exit(thread, status);
            }
        }
        while !has_acted && let Some((thread, status)) = self.draw_stop() {
            has_acted = !self.table.is_over_cpu_limit(thread);
            Tracee(thread).unless_killed(self.handle(thread, status))?;
        }
        Ok(has_acted)
    }

    /// Takes the next stop. Machines take turns in the order of their stops. Among the threads of a node the
    /// seed decides, so that different seeds meet different races.
    fn draw_stop(&mut self) -> Option<(Pid, i32)> {
        if let Some(alone) = self.alone {
            let position = self.stops.iter().position(|&(thread, _)| thread == alone)?;
            return Some(self.stops.remove(position));
        }
        let machine = self.table.machine_of(self.stops.first()?.0);
        let own = (0..self.stops.len()).filter(|&nth| self.table.machine_of(self.stops[nth].0) == machine);
        let position = match Vec::from_iter(own)[..] {
            ref own @ [_, _, ..] if machine != HARNESS => {
                own[self.machines[machine].order_rng.random_range(0..own.len())]
            }
            _ => 0,
        };
        Some(self.stops.remove(position))
    }

    /// Whether a machine seems to be busy-waiting for the time to pass.
    fn needs_tick(&self) -> bool {
        if self.is_frozen {
            return false;
        }
        for (machine, busy) in self.table.busy.iter().enumerate() {
            let Machine { tracer, polls, .. } = &self.machines[machine];
            let readings = tracer.page.readings();
            let is_polling =
                !busy.is_over_cpu_limit && (readings > READINGS_PER_TICK || *polls > POLLS_PER_TICK);
            if is_polling || (self.order.is_none() && busy.since_tick > CPU_PER_TICK_MAX) {
                tracing::debug!(machine, readings, polls, cpu = ?busy.since_tick, "a busy machine forces a tick");
                return true;
            }
        }
        false
    }

    /// Measures the CPU time of the run, and keeps a busy machine from starving the host.
    fn measure(&mut self) {
        let used = self.table.measure();
        let longest = self.table.busy.iter().map(|busy| busy.since_idle).max().unwrap_or_default();
        if self.order.is_some() && longest >= self.cpu_limit {
            self.end_fixed_order(Some(Inexact::LongComputation));
        } else if self.order.is_some() && longest >= LONG_BURST {
            std::thread::sleep(used / 10);
        }
        self.measured_at = Instant::now();
    }

    /// Leaves the order of the threads to the kernel from now on. Without a `reason`, the run has ended.
    fn end_fixed_order(&mut self, reason: Option<Inexact>) {
        tracing::debug!(?reason, "the order of the threads is no longer fixed");
        self.inexact = self.inexact.or(reason);
        if let Some(order) = self.order.take() {
            order.end(self.table.threads.keys().copied());
        }
    }

    /// Stops for Ctrl-Z, and returns after SIGCONT. The watchdog stops too, so no thread may keep its
    /// real-time priority: one that spins would block its CPU for the whole host.
    fn suspend(&mut self) -> io::Result<()> {
        if self.order.is_some() {
            self.end_fixed_order(Some(Inexact::Suspended));
        }
        let stop = SigSet::from(Signal::SIGTSTP);
        raise(Signal::SIGTSTP)?;
        stop.thread_unblock()?;
        // A shutdown has made no progress meanwhile.
        self.signalled_at = self.signalled_at.and(Some(Instant::now()));
        Ok(stop.thread_block()?)
    }

    /// Forwards a stop request from the user to the run. Fails if the run has not obeyed an earlier one.
    fn handle_signal(&mut self, signals: &SignalFd) -> io::Result<()> {
        if self.signalled_at.is_some_and(|at| at.elapsed() > SHUTDOWN_MAX) {
            return Err(io::Error::other(format!(
                "it did not end within {SHUTDOWN_MAX:?} of a signal, and was killed"
            )));
        }
        let Some(signal) = signals.read_signal()? else { return Ok(()) };
        if signal.ssi_signo == Signal::SIGTSTP as u32 {
            return self.suspend();
        }
        if self.is_frozen {
            self.exit_status = Some(0);
            return Ok(());
        }
        // Under `nohup`, the run ignores SIGHUP.
        if signal.ssi_signo != Signal::SIGHUP as u32 {
            self.signalled_at.get_or_insert_with(Instant::now);
        }
        // The shutdown needs stepped time, which neither a blocked terminal nor a busy node may hold up.
        self.alone = None;
        self.table.is_signalled = true;
        self.cpu_limit = CPU_PER_TICK_MAX;
        // The signals of a terminal come from the kernel, and reach the run directly. It must not get them
        // twice. But only the session leader gets the SIGHUP of a closed terminal.
        if signal.ssi_code != libc::SI_KERNEL || signal.ssi_signo == Signal::SIGHUP as u32 {
            unless_ended(kill(self.root, Signal::try_from(signal.ssi_signo as i32)?))?;
        }
        Ok(())
    }

    /// Decides which machines are over their CPU limit. Publishes the busy time of each in its control page,
    /// where the harness reads it to detect a node that spins.
    fn update_busy_machines(&mut self, is_idle: bool) -> io::Result<()> {
        for machine in 0..self.machines.len() {
            let BusyTime { since_idle, is_over_cpu_limit, .. } = self.table.busy[machine];
            // `is_idle` says nothing about a machine that is over its limit, so such a machine needs its own
            // check.
            if is_idle
                && (!is_over_cpu_limit
                    || (self.table.is_machine_idle(machine)? && !has_event() && self.stops.is_empty()))
            {
                if is_over_cpu_limit {
                    tracing::debug!(machine, cpu = ?since_idle, "a machine over its CPU limit is idle again");
                }
                self.table.busy[machine] = BusyTime::default();
            } else if !is_over_cpu_limit && since_idle >= self.cpu_limit {
                tracing::debug!(machine, cpu = ?since_idle, "a machine is over its CPU limit");
                self.table.busy[machine].is_over_cpu_limit = true;
                // The others must now be able to preempt this machine. Otherwise each wakeup would wait for
                // the end of its time slice.
                for &thread in self.table.threads.keys().chain([&Pid::this()]) {
                    set_preemptive(thread, !self.table.is_over_cpu_limit(thread));
                }
            }
            let page = &self.machines[machine].tracer.page;
            page.set_busy(self.table.busy[machine].since_idle);
            page.runs().fetch_add(std::mem::take(&mut self.table.has_run[machine]).into(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// The number of ticks that may pass now. Stepped time must not outrun the CPU time of a machine that is
    /// over its limit. So that machine gets as much done per stepped second as on a CPU of its own, whatever
    /// the load of the host is.
    fn ticks_allowed(&self) -> i64 {
        let over_limit = self.table.busy.iter().filter(|busy| busy.is_over_cpu_limit);
        over_limit.map(|busy| busy.since_tick.as_nanos() as i64 / TICK_NS).min().unwrap_or(i64::MAX)
    }

    /// Handles a stop of a traced thread: see "Stopped states" in ptrace(2). Whatever is not special to
    /// stepped runs is passed on to the [`Tracer`] of the thread's machine, which also continues the thread.
    fn handle(&mut self, thread: Pid, status: i32) -> io::Result<()> {
        self.table.wake(thread);
        let pid = self.table.threads.get(&thread).ok_or(io::ErrorKind::NotFound)?.process;
        let process = self.table.process_of(thread).ok_or(io::ErrorKind::NotFound)?;
        let (machine, is_program) = (process.machine, process.is_program);
        let tracee = Tracee(thread);
        // The event is 0 for the return of a system call and for a signal.
        let (event, signal) = (status >> 16, libc::WSTOPSIG(status));
        match event {
            // The kernel reports the return of a call before any signal, so this stop is that return.
            0 if self.in_file_call.remove(&thread) => {
                self.machines[machine].file_times.convert(tracee)?;
                return Ok(ptrace::cont(thread, None)?);
            }
            0 if signal == libc::SIGTRAP && self.machines[machine].breakpoints.hit(tracee, pid)? => {
                return self.resume_unless_paused(machine, thread);
            }
            0 if signal == libc::SIGSEGV && self.read_cycle_counter(machine, tracee, pid)? => {
                return self.machines[machine].tracer.resume(thread, 0);
            }
            // Register the child at once. Otherwise the run could look idle before the child has reported its
            // first stop.
            libc::PTRACE_EVENT_CLONE | libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_VFORK => {
                let child = Pid::from_raw(ptrace::getevent(thread)? as i32);
                self.table.register(child)?;
                if self.table.processes.get(&child).is_some_and(|process| !process.has_executed) {
                    self.handlers.inherit(pid, child);
                }
            }
            libc::PTRACE_EVENT_EXEC => {
                let process = self.table.process_of(thread).ok_or(io::ErrorKind::NotFound)?;
                (process.is_program, process.has_executed) = (true, true);
                self.handlers.forget(pid);
                // The kernel gives each program 16 random bytes, which must come from the seed too: see
                // getauxval(3). If the stack cannot be read, the installation of the clock hook fails as
                // well, and reports that.
                let _ = find_auxiliary(tracee, libc::AT_RANDOM).and_then(|(_, address)| {
                    write_random(&mut self.machines[machine].rng, tracee, address, 16)
                });
            }
            // The seccomp filter has stopped the thread at the beginning of a system call.
            libc::PTRACE_EVENT_SECCOMP => {
                let registers = tracee.registers()?;
                let call = registers.call();
                match (call.number, call.arguments) {
                    (libc::SYS_getppid, arguments) => {
                        return self.serve(tracee, StepperRequest::decode(arguments));
                    }
                    // Programs normally read clocks through the vDSO. A direct call for MONOTONIC is how a
                    // node gets an unskewed timestamp for its trace, so it gets the clock of the history.
                    (libc::SYS_clock_gettime, [_clock, result, ..]) => {
                        let now_ns = self.machines[HARNESS].tracer.page.stamp_ns();
                        let written = tracee.write(result, &timespec(now_ns));
                        return answer(tracee, registers, written.ok().and(Some(0)));
                    }
                    // The kernel refuses unknown flags.
                    (libc::SYS_getrandom, [_, _, flags, ..])
                        if flags as u32 >= libc::GRND_INSECURE | libc::GRND_RANDOM =>
                    {
                        return answer(tracee, registers, None);
                    }
                    (libc::SYS_getrandom, [buffer, length, ..]) if is_program => {
                        let written = write_random(&mut self.machines[machine].rng, tracee, buffer, length);
                        return answer(tracee, registers, written.ok());
                    }
                    // The harness seeds its hash tables with these. All its threads get the same bytes, so
                    // that a further thread changes nothing for its client programs.
                    (libc::SYS_getrandom, [buffer, length, ..]) => {
                        let written =
                            write_random(&mut Pcg32::new(self.seed, u64::MAX), tracee, buffer, length);
                        return answer(tracee, registers, written.ok());
                    }
                    (libc::SYS_rt_sigaction, _) => {
                        self.handlers.note(tracee, pid, &call);
                        return answer(tracee, registers, None);
                    }
                    // The stop has already let all other threads run.
                    (libc::SYS_sched_yield, _) => {
                        self.machines[machine].polls += 1;
                        return answer(tracee, registers, Some(0));
                    }
                    // The tracer must see this one, because it sets a timer.
                    (libc::SYS_setsockopt, [_, _, option, ..])
                        if matches!(option as i32, libc::SO_RCVTIMEO | libc::SO_SNDTIMEO) => {}
                    (number, _) if sockets::CALLS.contains(&number) => {
                        let is_done = self.machines[machine].sockets.intercept(tracee, pid, &call)?;
                        return answer(tracee, registers, is_done.then_some(0));
                    }
                    (number, _) if file_times::CALLS.contains(&number) => {
                        self.in_file_call.insert(thread);
                        return Ok(ptrace::syscall(thread, None)?);
                    }
                    (libc::SYS_kill | libc::SYS_pidfd_send_signal, _) => self.table.is_signalled = true,
                    (number, _) => {
                        if let Some((_, name)) = breakpoints::CALLS.iter().find(|(known, _)| *known == number)
                        {
                            self.machines[machine].breakpoints.call(thread, pid, name);
                            return self.resume_unless_paused(machine, thread);
                        }
                    }
                }
            }
            _ => {}
        }
        if machine != HARNESS
            && let Some(known) = self.table.threads.get_mut(&thread)
        {
            known.rank = hash((self.seed, known.serial, self.elapsed_ns));
        }
        self.machines[machine].tracer.stopped(thread, signal, event)
    }

    fn handle_exit(&mut self, thread: Pid, status: i32) {
        self.stops.retain(|&(stopped, _)| stopped != thread);
        self.alone.take_if(|alone| *alone == thread);
        self.table.forget(thread);
        self.handlers.forget(thread);
        self.in_file_call.remove(&thread);
        for machine in &mut self.machines {
            machine.tracer.ended(thread, status);
            machine.breakpoints.forget(thread);
        }
        if thread == self.root {
            self.exit_status = Some(if libc::WIFEXITED(status) {
                libc::WEXITSTATUS(status)
            } else {
                crate::os::memory::status_after(libc::WTERMSIG(status))
            });
        }
    }

    /// Continues a thread that has stopped at a breakpoint, unless the fault `pause-thread` has chosen this
    /// hit.
    fn resume_unless_paused(&mut self, machine: usize, thread: Pid) -> io::Result<()> {
        let Machine { tracer, breakpoints, .. } = &mut self.machines[machine];
        if !breakpoints.is_paused(thread) {
            return tracer.resume(thread, 0);
        }
        // The last wait of the thread has ended, so the deadline of that wait must not interrupt the pause.
        tracer.threads.entry(thread).or_default().wait = None;
        Ok(())
    }

    /// Reads a `ThreadCommand` at this address in the memory of the caller, performs it, and overwrites it
    /// with the report.
    fn command_thread(&mut self, machine: usize, caller: Tracee, address: u64) -> io::Result<()> {
        let mut message: ThreadMessage = [0; _];
        caller.read(address, &mut message)?;
        let command = postcard::from_bytes(&message).map_err(io::Error::other)?;
        let server = self.table.server_process(machine);
        let (report, released) =
            self.machines[machine].breakpoints.perform(&command, server, &mut self.symbols);
        if let Some(thread) = released {
            tracing::debug!(machine, %thread, "a paused thread continues");
            self.table.wake(thread);
            Tracee(thread).unless_killed(self.machines[machine].tracer.resume(thread, 0))?;
        }
        caller.write(address, postcard::to_slice(&report, &mut message).map_err(io::Error::other)?)
    }

    /// Gives a thread the value of the cycle counter, if it has got SIGSEGV for reading that. Each reading is
    /// later than the one before, and none reaches the next tick.
    fn read_cycle_counter(&mut self, machine: usize, tracee: Tracee, process: Pid) -> io::Result<bool> {
        let Machine { tracer, polls, .. } = &mut self.machines[machine];
        *polls += 1;
        let tick_ns = tracer.page.stepped_ns(libc::CLOCK_MONOTONIC).unwrap_or_default();
        let now_ns = tick_ns + (*polls * TICK_NS / (POLLS_PER_TICK + 2)).min(TICK_NS - 1);
        self.handlers.emulate(tracee, process, (now_ns * CYCLES_PER_NS).cast_unsigned())
    }

    /// Handles a request of the run. The caller continues at once, unless it must wait until the run is idle.
    fn serve(&mut self, caller: Tracee, request: Option<StepperRequest>) -> io::Result<()> {
        tracing::trace!(thread = %caller.0, ?request, "the run sends a request");
        match request {
            Some(StepperRequest::LimitToRealTime(is_limited)) => {
                // A run that stays limited to real time sleeps for most of it, so another run may take its
                // CPU.
                if self.real_time_limit.is_some()
                    && is_limited
                    && let Some(processor) = &mut self.processor
                {
                    processor.release();
                }
                self.real_time_limit = is_limited.then(Instant::now);
            }
            Some(StepperRequest::Freeze) => {
                self.is_frozen = true;
                self.end_fixed_order(None);
                release::release_nodes(&mut self.table);
                self.stops.retain(|(thread, _)| self.table.threads.contains_key(thread));
                // A person may look for hours, so another run may take the CPU.
                self.processor.iter_mut().for_each(Processor::release);
            }
            Some(StepperRequest::ListProcesses { machine, address }) => {
                let mut message: ThreadMessage = [0; _];
                let processes = release::processes(&self.table, machine);
                caller.write(
                    address,
                    postcard::to_slice(&processes, &mut message).map_err(io::Error::other)?,
                )?;
            }
            Some(StepperRequest::AwaitEndOfTick) => {
                self.tick_waiter = Some(caller.0);
                return Ok(());
            }
            Some(StepperRequest::WaitUntilIdle) => {
                self.idle_waiters.push_back(caller.0);
                return Ok(());
            }
            Some(StepperRequest::AwaitAlarm) => {
                self.alarm_waiter = Some(caller.0);
                return Ok(());
            }
            Some(StepperRequest::Join { machine }) => {
                self.table.process_of(caller.0).ok_or(io::ErrorKind::NotFound)?.machine = machine;
            }
            Some(StepperRequest::Advance { machine, ticks }) => {
                tracing::debug!(machine, by_ms = ticks, "the clock of one machine advances alone");
                self.solo = Some((machine, ticks));
                self.solo_ticks += ticks;
                self.idle_waiters.push_back(caller.0);
                return Ok(());
            }
            Some(StepperRequest::CommandThread { machine, address }) => {
                self.command_thread(machine, caller, address)?;
            }
            Some(StepperRequest::AddWithheldReplies(replies)) => self.table.withheld_replies += replies,
            Some(StepperRequest::RunLast) => self.order.iter().for_each(|order| order.run_last(caller.0)),
            Some(StepperRequest::RunAlone(is_alone)) => self.alone = is_alone.then_some(caller.0),
            Some(StepperRequest::EndFixedOrder { address }) => {
                self.end_fixed_order(None);
                caller.write(address, &postcard::to_stdvec(&self.inexact).map_err(io::Error::other)?)?;
            }
            None => {}
        }
        Ok(ptrace::cont(caller.0, None)?)
    }

    /// Wakes one thread of an idle run. Waking only one keeps the kernel's scheduler from deciding the order
    /// of their effects.
    fn wake_next(&mut self) -> io::Result<()> {
        // The thread waits for something outside, such as the reader of its output.
        if self.alone.is_some() {
            nap(u32::MAX);
            return Ok(());
        }
        // While a single clock is advanced, it moves from timer to timer, so that the node reacts to each in
        // turn. After the last one, it moves by the rest of the time, and the thread that has sent the
        // request continues below.
        if let Some((machine, left)) = self.solo.take() {
            let next = self.next_timer(Some(machine)).filter(|timer| timer.ticks <= left);
            let ticks = match next {
                None => left,
                Some(PendingTimer { ticks: 0, .. }) => 0,
                Some(timer) => timer.ticks.max(SOLO_TICKS_MIN).min(left),
            };
            self.machines[machine].tracer.page.run_ahead(ticks * TICK_NS);
            if let Some(timer) = next {
                self.solo = Some((machine, left - ticks));
                return self.fire_timer(timer);
            }
        }
        match (self.next_timer(None), self.idle_waiters.front()) {
            // A node with a due timer still has work in this tick, which those who wait for idleness must
            // see.
            (Some(timer), _) if timer.ticks == 0 && !timer.is_of_harness => self.fire_timer(timer)?,
            // A thread that waits for idleness continues before any time passes.
            (_, Some(&thread)) => {
                self.idle_waiters.pop_front();
                self.table.wake(thread);
                unless_ended(ptrace::cont(thread, None))?;
            }
            // A machine over its CPU limit must compute more before the next timer is due. The sleep gives it
            // the CPU.
            (Some(timer), None) if timer.ticks > self.ticks_allowed() => {
                self.advance(self.ticks_allowed() * TICK_NS);
                std::thread::sleep(Duration::from_millis(1));
            }
            // The usual case: nothing can happen before the next timer, so the time jumps there.
            (Some(timer), None) => {
                if let Some(real) = &mut self.real_time_limit {
                    *real += Duration::from_nanos((timer.ticks * TICK_NS) as u64);
                    std::thread::sleep(real.saturating_duration_since(Instant::now()));
                }
                self.advance(timer.ticks * TICK_NS);
                self.fire_timer(timer)?;
            }
            // The run waits for something outside, such as the reader of its output.
            (None, None) => std::thread::sleep(Duration::from_millis(1)),
        }
        Ok(())
    }

    /// The alarm, if a thread waits for it.
    fn alarm(&self) -> Option<PendingTimer> {
        self.alarm_waiter?;
        let due = self.machines[HARNESS].tracer.page.alarm().load(Ordering::Relaxed);
        let ticks = (due - self.elapsed_ns / TICK_NS).clamp(0, HORIZON_NS / TICK_NS);
        Some(PendingTimer { ticks, is_of_harness: true, machine: HARNESS, kind: TimerKind::Alarm })
    }

    /// Returns the timer that fires next. With `solo`, only the timers on the MONOTONIC clock of that machine
    /// count.
    fn next_timer(&self, solo: Option<usize>) -> Option<PendingTimer> {
        let mut pending = Vec::new();
        if solo.is_none() {
            pending.extend(self.alarm());
            if let Some(thread) = self.tick_waiter {
                let kind = TimerKind::EndOfTick(thread);
                pending.push(PendingTimer { ticks: 0, is_of_harness: true, machine: HARNESS, kind });
            }
        }
        for (machine, Machine { tracer, .. }) in self.machines.iter().enumerate() {
            let page = &tracer.page;
            for (kind, clock, fake_ns) in self.deadlines(tracer) {
                // Deadlines are in the fake time of the node. They are converted each time, because a fault
                // may have changed its clock since the wait began. In a stepped run, the "real" side of a
                // mapping is the stepped time.
                let due_ns = page.mapping(clock).map_or(fake_ns, |mapping| mapping.real_ns(fake_ns));
                let left_ns =
                    page.stepped_ns(clock).map_or(HORIZON_NS, |now_ns| due_ns.saturating_sub(now_ns).max(0));
                if left_ns < HORIZON_NS
                    && solo.is_none_or(|solo| solo == machine && Clock::Monotonic.ids().contains(&clock))
                {
                    // Round up, because a wait must not end early.
                    let ticks = (left_ns + TICK_NS - 1) / TICK_NS;
                    pending.push(PendingTimer { ticks, is_of_harness: machine == HARNESS, machine, kind });
                }
            }
        }
        pending.into_iter().min()
    }

    /// Returns the waits and timers of one machine, each with the ID of its clock and its deadline on that
    /// clock.
    fn deadlines(&self, tracer: &Tracer) -> Vec<(TimerKind, i32, i64)> {
        let mut deadlines = Vec::new();
        for (&thread, traced) in &tracer.threads {
            let Some(wait) = traced.wait.as_ref().filter(|wait| !wait.is_expired) else { continue };
            let Some((clock, mut due_ns)) = wait.due else { continue };
            let Some(known) = self.table.threads.get(&thread) else { continue };
            // Go's `sysmon` thread sleeps for 20 µs after each wakeup of its program, and these sleeps would
            // be a third of all timers. It is needed when a goroutine blocks in a system call, so that others
            // can run. If the scheduler waits in epoll, and no faulty disk blocks a call, there is nothing to
            // run, and the sleep can last longer.
            if wait.is_sysmon_sleep
                && !self.table.waits_for_faulty_disk
                && self.is_go_idle(tracer, known.process)
            {
                due_ns += SYSMON_DELAY_NS;
            }
            deadlines.push((TimerKind::Wait { rank: known.rank, thread }, clock, due_ns));
        }
        for (id, (clock, due_ns)) in tracer.timers.due() {
            deadlines.push((TimerKind::TimerFd(id), clock, due_ns));
        }
        deadlines
    }

    /// Whether the scheduler of this Go process waits in epoll.
    fn is_go_idle(&self, tracer: &Tracer, process: Pid) -> bool {
        tracer.threads.iter().any(|(thread, traced)| {
            traced.wait.as_ref().is_some_and(Wait::is_go_idle_call)
                && self.table.threads.get(thread).is_some_and(|known| known.process == process)
        })
    }

    /// Fires a timer. The caller has moved the clock to its deadline.
    fn fire_timer(&mut self, PendingTimer { ticks, machine, kind, .. }: PendingTimer) -> io::Result<()> {
        let at_ms = self.elapsed_ns / TICK_NS;
        tracing::trace!(at_ms, waited_ms = ticks, machine, timer = ?kind, "a timer fires");
        let tracer = &mut self.machines[machine].tracer;
        match kind {
            TimerKind::Alarm => {
                if let Some(thread) = self.alarm_waiter.take() {
                    self.table.wake(thread);
                    unless_ended(ptrace::cont(thread, None))?;
                }
            }
            TimerKind::EndOfTick(thread) => {
                self.tick_waiter = None;
                self.table.wake(thread);
                unless_ended(ptrace::cont(thread, None))?;
            }
            TimerKind::TimerFd(id) => {
                if let Err(error) = tracer.timers.expire(id, &tracer.page) {
                    self.report_unsteppable(format!(
                        "{} has a timerfd that cannot be stepped: {error}",
                        name(id.0)
                    ));
                }
            }
            // The interruption ends the system call. At its return, `Wait::end` gives it the result of a
            // timeout.
            TimerKind::Wait { thread, .. } => {
                if let Some(wait) = tracer.threads.get_mut(&thread).and_then(|traced| traced.wait.as_mut()) {
                    wait.is_expired = true;
                }
                self.table.wake(thread);
                unless_ended(ptrace::interrupt(thread))?;
            }
        }
        Ok(())
    }

    /// Lets stepped time pass for all machines.
    fn advance(&mut self, time_ns: i64) {
        if time_ns > 0 {
            self.elapsed_ns += time_ns;
            tracing::trace!(at_ms = self.elapsed_ns / TICK_NS, by_ms = time_ns / TICK_NS, "the time jumps");
            self.begin_tick();
        }
    }

    /// Publishes the stepped time in all control pages.
    fn begin_tick(&mut self) {
        let real_ns = self.file_clock.advance().expect("a file in memory can be touched");
        for (machine, busy) in self.machines.iter_mut().zip(&mut self.table.busy) {
            machine.tracer.page.set_ticks(self.elapsed_ns / TICK_NS);
            machine.polls = 0;
            busy.since_tick = Duration::ZERO;
            if let Some(mapping) = machine.tracer.page.mapping_of_timers(libc::CLOCK_REALTIME) {
                machine.file_times.tick(real_ns, mapping.base_fake_ns);
            }
        }
    }

    /// Reports a run that is too slow to be stepped, and a node with a timer that runs in real time. Stepped
    /// time can pass much faster than such a timer, so a correct node could look stuck.
    fn check_steppable(&mut self) {
        let stepped = Duration::from_nanos((self.elapsed_ns + self.solo_ticks * TICK_NS) as u64);
        if self.table.used > BOOT_CPU_MAX + stepped * CPU_PER_SECOND_MAX {
            // Reset the sum, so that the report is not repeated in every round.
            let used = std::mem::take(&mut self.table.used);
            self.report_unsteppable(format!(
                "the nodes are hardly ever idle: {:.0} s of their time took {:.0} s of CPU time",
                stepped.as_secs_f64(),
                used.as_secs_f64()
            ));
        }
        if self.elapsed_ns < self.checked_ns + CHECK_PERIOD_NS {
            return;
        }
        self.checked_ns = self.elapsed_ns;
        for (machine, Machine { tracer, .. }) in self.machines.iter().enumerate().skip(HARNESS + 1) {
            let processes = self.table.processes.iter().filter(|(_, process)| process.machine == machine);
            // A timer that clock faults cannot reach is not stepped either.
            if let Some(reason) =
                tracer.page.unhooked.by_faults(&Vec::from_iter(processes.map(|(&pid, _)| pid))).pop_first()
            {
                self.report_unsteppable(reason);
            }
        }
    }

    /// Reports to the harness why it should end the run. The reason concerns the whole run, so any node's
    /// notices can carry it.
    fn report_unsteppable(&self, reason: String) {
        tracing::debug!(%reason, "the run cannot be stepped");
        self.machines[HARNESS + 1].tracer.page.notify(&Notice::NotSteppable(reason));
    }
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

/// Whether a traced thread has a stop or an exit to report. The event stays pending.
fn has_event() -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT | WaitPidFlag::__WALL;
    waitid(Id::All, flags) != Ok(WaitStatus::StillAlive)
}

/// Continues a thread that seccomp has stopped. With a `result`, the kernel skips the call, because its
/// number becomes -1: see `SECCOMP_RET_TRACE` in seccomp(2). Without one, the kernel performs the call, and
/// so reports a bad address to the program.
fn answer(tracee: Tracee, mut registers: Registers, result: Option<u64>) -> io::Result<()> {
    if let Some(result) = result {
        registers.set_number(-1);
        registers.set_result(result.cast_signed());
        tracee.set_registers(registers)?;
    }
    Ok(ptrace::cont(tracee.0, None)?)
}

/// Fills a buffer of a thread, and returns the number of bytes. Like getrandom(2), it may write fewer than
/// requested.
fn write_random(rng: &mut Pcg32, tracee: Tracee, address: u64, length: u64) -> io::Result<u64> {
    let mut bytes = vec![0_u8; length.min(1 << 25) as usize];
    rng.fill(&mut bytes[..]);
    tracee.write(address, &bytes).map(|()| bytes.len() as u64)
}

/// Leaves the CPU to the run. SIGCHLD ends the nap at the next stop. But no signal reports that a thread has
/// blocked, so it also has a timeout, which doubles with each `earlier` nap from 20 µs to 1.28 ms.
fn nap(earlier: u32) {
    let limit = libc::timespec { tv_sec: 0, tv_nsec: 20_000 << earlier.min(6) };
    // SAFETY: the call only reads the set and the time.
    unsafe {
        libc::sigtimedwait(SigSet::from(Signal::SIGCHLD).as_ref(), std::ptr::null_mut(), &raw const limit)
    };
}
