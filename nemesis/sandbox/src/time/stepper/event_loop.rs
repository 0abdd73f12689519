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
//! ever. A tick passes after a long burst of computing, or of clock readings that are no mere
//! [polling](super::polling), and the run does not wait for a
//! machine that is [over its CPU limit](super).
//!
//! While the [order](super::order) is fixed, no decision that the run can notice may depend on real time or
//! CPU time. So the stepper counts readings and yields instead, and ends the fixed order before it lets CPU
//! time force a tick.
//!
//! This file has the loop, the requests of the run, and the user's signals. Three parts make the decisions,
//! and each owns its state:
//!
//! | part | decides |
//! |---|---|
//! | [`Scheduler`] | which stopped thread continues |
//! | [`SystemCalls`] | what that thread's system call returns |
//! | [`SteppedTimers`] | which timer fires when no thread is left |

use std::io::{self, PipeWriter, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::ptrace;
use nix::sys::signal::{SigSet, Signal, kill, raise};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use serde::Serialize;

use super::calls::{FollowUp, Stop, SystemCalls};
use super::idle::ThreadTable;
use super::obstacles::{self, ObstacleWatch};
use super::order::{Inexact, set_preemptive};
use super::processor::Processor;
use super::request::StepperRequest;
use super::scheduler::{Scheduler, ThreadEvent, ticks_allowed};
use super::timers::{PendingTimer, SteppedTimers};
use super::{HARNESS, ThreadMessage, attach, release};
use crate::time::skew::page::Page;
use crate::time::skew::tracee::{Tracee, unless_ended};
use crate::time::skew::tracer::{Tracer, pending_events};

/// The real time between two measurements of the CPU time, and two looks for a signal.
const MEASUREMENT_PERIOD: Duration = Duration::from_millis(10);
/// A thread that sleeps in the kernel for this real time may be waiting for a stopped one, so the stepper
/// continues those.
const KERNEL_WAIT_MAX: Duration = Duration::from_secs(2);
/// The real time that the run gets to end after a signal. It is then killed, and its record stays unjudged.
const SHUTDOWN_MAX: Duration = Duration::from_secs(30);

pub(super) struct Stepper {
    scheduler: Scheduler,
    calls: SystemCalls,
    timers: SteppedTimers,
    /// What all three look at: the threads of the run, and for each machine its control page and its waits.
    table: ThreadTable,
    tracers: Vec<Tracer>,
    measured_at: Instant,
    /// Whether the run is [frozen](super::freeze).
    is_frozen: bool,
    /// When the user first asked the run to end.
    signalled_at: Option<Instant>,
    processor: Option<Processor>,
    /// The child that the stepper has forked, from which all other processes of the run descend.
    root: Pid,
    /// The exit status of `root`, once it has ended.
    exit_status: Option<i32>,
}

/// The loop.
impl Stepper {
    pub(super) fn new(pages: &[Arc<Page>], seed: u64, date: u64) -> io::Result<Self> {
        let mut stepper = Self {
            scheduler: Scheduler::new(pages.len(), seed),
            calls: SystemCalls::new(pages.len(), seed)?,
            timers: SteppedTimers::new(pages, seed, date),
            table: ThreadTable::new(pages.len()),
            tracers: pages.iter().cloned().map(Tracer::new).collect(),
            measured_at: Instant::now(),
            is_frozen: false,
            signalled_at: None,
            processor: None,
            root: Pid::this(),
            exit_status: None,
        };
        stepper.calls.begin_tick(&stepper.tracers);
        Ok(stepper)
    }

    /// Traces `child`, which must wait for a byte from `go_on`, until it ends. Then kills all its
    /// descendants, and returns its exit status.
    pub(super) fn run(mut self, child: Pid, go_on: PipeWriter) -> io::Result<i32> {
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

        let ended = self.event_loop(&handled, go_on);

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

    fn event_loop(&mut self, handled: &SigSet, mut go_on: PipeWriter) -> io::Result<i32> {
        let signals = SignalFd::with_flags(handled, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        attach(self.root)?;
        go_on.write_all(&[0])?;
        drop(go_on);
        self.table.register(self.root)?;
        let cpu = self.processor.as_ref().map(|processor| processor.number);
        self.scheduler.begin_fixed_order(self.root, cpu, &self.table);

        let mut watch = ObstacleWatch::default();
        loop {
            let is_idle = self.wait_until_idle(&signals)?;
            if let Some(status) = self.exit_status {
                return Ok(status);
            }
            if self.is_frozen {
                std::thread::sleep(MEASUREMENT_PERIOD);
                continue;
            }

            self.scheduler.update_busy_machines(is_idle, &mut self.table, &self.tracers)?;
            if is_idle {
                self.wake_next()?;
            } else {
                // A machine keeps computing, perhaps because it waits for its clock or for a sleeping thread.
                // The run may not become idle between two timers, so all that are due fire together.
                self.advance(1);
                while let Some(timer) = self.timers.next(&self.table, &self.tracers)
                    && timer.ticks == 0
                {
                    self.fire_timer(timer)?;
                }
            }

            watch.check(&self.timers, &mut self.table, &mut self.tracers);
        }
    }

    /// Continues stopped threads until the run is idle. Returns `false` if the run has ended, or if a busy
    /// machine needs a tick.
    fn wait_until_idle(&mut self, signals: &SignalFd) -> io::Result<bool> {
        // The number of consecutive sleeps, and when the first began.
        let mut sleeps = None::<(u32, Instant)>;
        while self.exit_status.is_none() {
            if self.measured_at.elapsed() >= MEASUREMENT_PERIOD {
                self.scheduler.measure(&mut self.table);
                self.measured_at = Instant::now();
                self.handle_signal(signals)?;
            }

            // Without the fixed order, the thread that the stepper has just continued is still waiting for
            // the CPU. A look at the run before that thread has had its turn would be in vain.
            if !self.scheduler.has_fixed_order() && sleeps.is_none() {
                nix::sched::sched_yield()?;
            }

            // A stopped thread waits for its turn only if that keeps an order.
            let is_overdue = sleeps.is_some_and(|(_, since)| since.elapsed() > KERNEL_WAIT_MAX);
            if !self.scheduler.has_fixed_order() || is_overdue {
                if self.needs_tick() {
                    return Ok(false);
                }
                if self.continue_one()? {
                    sleeps = None;
                    continue;
                }
            }

            if self.scheduler.are_all_blocked(&mut self.table, &self.tracers)? {
                if self.needs_tick() {
                    return Ok(false);
                }
                if !self.continue_one()? {
                    return Ok(true);
                }
                sleeps = None;
            } else {
                let (count, _) = sleeps.get_or_insert_with(|| (0, Instant::now()));
                back_off(*count);
                *count += 1;
            }
        }
        Ok(false)
    }

    /// Whether a machine seems to be busy-waiting for the time to pass.
    fn needs_tick(&self) -> bool {
        if self.is_frozen {
            return false;
        }
        for (busy, Tracer { page, .. }) in self.table.busy.iter().zip(&self.tracers) {
            let is_polling = !busy.is_over_cpu_limit && self.calls.has_used_up_its_readings(page);
            if is_polling || self.scheduler.has_used_up_its_tick(busy) {
                tracing::debug!(machine = page.machine, is_polling, "a busy machine forces a tick");
                return true;
            }
        }
        false
    }

    /// Handles the threads that have ended, or else continues a stopped one. Returns `false` if there was
    /// nothing to do, except for machines over their CPU limit.
    fn continue_one(&mut self) -> io::Result<bool> {
        let mut has_acted = false;
        for exit in self.scheduler.collect_events(&mut self.table)? {
            // Collecting an exit has woken the parent of the process.
            has_acted |= !self.table.is_over_cpu_limit(exit.thread);
            self.handle_exit(exit);
        }
        while !has_acted && let Some(stop) = self.scheduler.draw_stop(&self.table) {
            has_acted = !self.table.is_over_cpu_limit(stop.thread);
            Tracee(stop.thread).unless_killed(self.handle_stop(stop))?;
        }
        Ok(has_acted)
    }

    fn handle_stop(&mut self, ThreadEvent { thread, status }: ThreadEvent) -> io::Result<()> {
        self.table.wake(thread);
        let stop = Stop::new(thread, status, &self.table)?;
        match self.calls.handle(stop, &mut self.table, &mut self.tracers)? {
            FollowUp::Nothing => Ok(()),
            FollowUp::Serve(request) => self.serve(thread, request),
            FollowUp::PassToTracer => {
                self.timers.draw_rank(thread, &mut self.table);
                self.tracers[stop.machine].stopped(thread, stop.signal, stop.event)
            }
        }
    }

    fn handle_exit(&mut self, ThreadEvent { thread, status }: ThreadEvent) {
        self.table.forget(thread);
        self.scheduler.forget_missing(&self.table);
        self.calls.forget(thread);
        for tracer in &mut self.tracers {
            tracer.ended(thread, status);
        }
        if thread == self.root {
            self.exit_status = Some(if libc::WIFEXITED(status) {
                libc::WEXITSTATUS(status)
            } else {
                crate::os::memory::status_after(libc::WTERMSIG(status))
            });
        }
    }

    /// Wakes one thread of an idle run. Waking only one keeps the kernel's scheduler from deciding the order
    /// of their effects.
    fn wake_next(&mut self) -> io::Result<()> {
        // The thread waits for something outside, such as the reader of its output.
        if self.scheduler.is_one_alone() {
            back_off(u32::MAX);
            return Ok(());
        }

        if let Some(timer) = self.timers.continue_solo(&self.table, &self.tracers) {
            return self.fire_timer(timer);
        }

        // A node with a due timer still has work in this tick, which those who wait for idleness must see.
        let next = self.timers.next(&self.table, &self.tracers);
        if let Some(timer @ PendingTimer { ticks: 0, is_of_harness: false, .. }) = next {
            return self.fire_timer(timer);
        }

        // A thread that waits for idleness continues before any time passes.
        if !self.table.pollers.may_end_soon(self.tracers[HARNESS].page.ticks())
            && let Some(thread) = self.scheduler.take_idle_waiter()
        {
            return self.table.resume(thread);
        }

        let allowed = ticks_allowed(&self.table);
        match next {
            // The usual case: nothing can happen before the next timer, so the time jumps there.
            Some(timer) if timer.ticks <= allowed => {
                self.timers.wait_for_real_time(timer.ticks);
                self.advance(timer.ticks);
                self.fire_timer(timer)?;
            }
            // A machine over its CPU limit must compute more before that. The sleep gives it the CPU.
            Some(_) => {
                self.advance(allowed);
                std::thread::sleep(Duration::from_millis(1));
            }
            // The run waits for something outside.
            None => std::thread::sleep(Duration::from_millis(1)),
        }
        Ok(())
    }

    fn fire_timer(&mut self, timer: PendingTimer) -> io::Result<()> {
        let Some(thread) = self.timers.fire(timer, &mut self.table, &mut self.tracers)? else {
            return Ok(());
        };
        self.table.pollers.release(thread);
        Tracee(thread).unless_killed(self.handle_stop(ThreadEvent::at_call(thread)))
    }

    /// Lets stepped time pass for all machines.
    fn advance(&mut self, ticks: i64) {
        if ticks == 0 {
            return;
        }
        self.timers.advance(ticks, &self.tracers);
        self.calls.begin_tick(&self.tracers);
        for busy in &mut self.table.busy {
            busy.since_tick = Duration::ZERO;
        }
    }
}

/// Requests and signals.
impl Stepper {
    /// Handles a request of the run. The caller continues at once, unless it has asked to wait.
    fn serve(&mut self, caller: Pid, request: StepperRequest) -> io::Result<()> {
        tracing::trace!(thread = %caller, ?request, "the run sends a request");
        match request {
            StepperRequest::WaitUntilIdle => self.scheduler.add_idle_waiter(caller),
            StepperRequest::AwaitAlarm => self.timers.await_alarm(caller),
            StepperRequest::AwaitEndOfTick => self.timers.await_end_of_tick(caller),
            StepperRequest::Advance { machine, ticks } => {
                self.timers.begin_solo(machine, ticks);
                self.scheduler.add_idle_waiter(caller);
            }
            StepperRequest::LimitToRealTime(is_limited) => {
                let was_limited = self.timers.limit_to_real_time(is_limited);
                if was_limited && is_limited {
                    self.share_processor();
                }
            }
            StepperRequest::CheckTimers => obstacles::check_timers(&self.table, &mut self.tracers),
            StepperRequest::Freeze => self.freeze(),
            StepperRequest::ListProcesses { machine, address } => {
                reply(caller, address, &release::processes(&self.table, machine))?;
            }
            StepperRequest::Join { machine } => {
                self.table.process_of(caller).ok_or(io::ErrorKind::NotFound)?.machine = machine;
            }
            StepperRequest::CommandThread { machine, address } => {
                let mut message: ThreadMessage = [0; _];
                Tracee(caller).read(address, &mut message)?;
                let command = postcard::from_bytes(&message).map_err(io::Error::other)?;
                let report = self.calls.command_thread(&command, &mut self.table, &self.tracers[machine])?;
                reply(caller, address, &report)?;
            }
            StepperRequest::AddWithheldReplies(replies) => self.table.withheld_replies += replies,
            StepperRequest::RunLast => self.scheduler.run_last(caller),
            StepperRequest::RunAlone(is_alone) => self.scheduler.set_alone(is_alone.then_some(caller)),
            StepperRequest::EndFixedOrder { address } => {
                self.scheduler.end_fixed_order(None, &self.table);
                reply(caller, address, &self.scheduler.inexact())?;
            }
        }

        if !request.blocks_caller() {
            ptrace::cont(caller, None)?;
        }
        Ok(())
    }

    fn freeze(&mut self) {
        self.is_frozen = true;
        self.scheduler.end_fixed_order(None, &self.table);
        release::release_nodes(&mut self.table);
        self.scheduler.forget_missing(&self.table);
        self.share_processor();
    }

    /// Lets another run take the CPU, because this one will mostly sleep.
    fn share_processor(&mut self) {
        if let Some(processor) = &mut self.processor {
            processor.release();
        }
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
        self.scheduler.prepare_shutdown();
        self.table.is_signalled = true;

        // The signals of a terminal come from the kernel, and reach the run directly. It must not get them
        // twice. But only the session leader gets the SIGHUP of a closed terminal.
        if signal.ssi_code != libc::SI_KERNEL || signal.ssi_signo == Signal::SIGHUP as u32 {
            unless_ended(kill(self.root, Signal::try_from(signal.ssi_signo as i32)?))?;
        }
        Ok(())
    }

    /// Stops for Ctrl-Z, and returns after SIGCONT. The watchdog stops too, so no thread may keep its
    /// real-time priority: one that spins would block its CPU for the whole host.
    fn suspend(&mut self) -> io::Result<()> {
        if self.scheduler.has_fixed_order() {
            self.scheduler.end_fixed_order(Some(Inexact::Suspended), &self.table);
        }
        let stop = SigSet::from(Signal::SIGTSTP);
        raise(Signal::SIGTSTP)?;
        stop.thread_unblock()?;
        // A shutdown has made no progress meanwhile.
        self.signalled_at = self.signalled_at.and(Some(Instant::now()));
        Ok(stop.thread_block()?)
    }
}

/// Writes an answer into the [`ThreadMessage`] at this address in the caller's memory.
fn reply(caller: Pid, address: u64, answer: &impl Serialize) -> io::Result<()> {
    let mut message: ThreadMessage = [0; _];
    Tracee(caller).write(address, postcard::to_slice(answer, &mut message).map_err(io::Error::other)?)
}

/// Leaves the CPU to the run. SIGCHLD ends the sleep at the next stop. But no signal reports that a thread
/// has blocked, so it also has a timeout, which doubles with each `earlier` sleep from 20 µs to 1.28 ms.
fn back_off(earlier: u32) {
    let limit = libc::timespec { tv_sec: 0, tv_nsec: 20_000 << earlier.min(6) };
    // SAFETY: the call only reads the set and the time.
    unsafe {
        libc::sigtimedwait(SigSet::from(Signal::SIGCHLD).as_ref(), std::ptr::null_mut(), &raw const limit)
    };
}
