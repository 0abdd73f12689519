//! The clocks of one node. All processes of the node share a control page, which stores the state of the
//! clocks. After a restart, the new processes use the same control page.
//!
//! When REALTIME is restored, the clock jumps back to the real time, like the clock of a real machine that is
//! set. MONOTONIC must never go backward, because programs rely on this property. When MONOTONIC is restored,
//! its rate returns to normal, but the running process keeps the accumulated offset. The next process of the
//! node starts without this offset.

mod alarm;
pub(super) mod arch;
pub(super) mod arguments;
pub(super) mod assumptions;
pub(super) mod filter;
mod fixed_timers;
pub(super) mod go_calls;
mod hook;
pub(super) mod inject;
mod launch;
mod mapping;
pub(super) mod page;
pub(super) mod readings;
pub(super) mod socket_timeouts;
pub(super) mod timers;
pub(super) mod tracee;
pub(super) mod tracer;
pub(super) mod unhooked;
mod vdso;
pub(super) mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::unistd::Pid;

use super::child::Child;
use super::{Clock, ClockChange, ClockLevel, Notice, stepper};
use alarm::Alarm;
use launch::launch;
use mapping::{RATE_ONE, rate_of_percent};
use page::Page;

/// Skews the clocks of a node.
#[derive(Debug)]
pub struct NodeClock {
    level: ClockLevel,
    page: Arc<Page>,
    active: Mutex<ActiveChanges>,
    /// One for each program that was started, because each has its own tracer.
    alarms: Mutex<Vec<Weak<Alarm>>>,
}

/// The clocks that are skewed, each with its strobe if it has one.
type ActiveChanges = BTreeMap<Clock, Option<Strobe>>;

impl NodeClock {
    /// Creates clocks that initially show the real time. `level` determines which clocks can be skewed, and
    /// whether a skew also affects waits.
    ///
    /// # Errors
    ///
    /// The control page cannot be created.
    pub fn new(level: ClockLevel) -> io::Result<Self> {
        Ok(Self {
            level,
            page: stepper::next_page().map_or_else(|| Page::new(0).map(Arc::new), Ok)?,
            active: Mutex::default(),
            alarms: Mutex::default(),
        })
    }

    /// Lets the node date a trace: its direct system calls for MONOTONIC get the time of the history, which
    /// no fault changes.
    pub fn allow_trace(&self) {
        self.page.allow_trace();
    }

    pub(super) fn machine(&self) -> usize {
        self.page.machine
    }

    /// Starts the node's program. If a clock is skewed at this time, the process starts with the skewed
    /// clock.
    ///
    /// # Errors
    ///
    /// The program cannot be started or hooked.
    pub fn spawn(&self, command: Command) -> io::Result<Child> {
        let active = self.active();
        // Remove the offset of MONOTONIC. The new process has not read the clock yet, so it cannot observe
        // that the clock goes backward.
        if !active.contains_key(&Clock::Monotonic) {
            self.page.clear(Clock::Monotonic);
        }
        self.spawn_with_same_clocks(command)
    }

    /// Starts another program with the clocks of the node.
    ///
    /// # Errors
    ///
    /// The same errors as [`spawn`](Self::spawn).
    pub fn spawn_with_same_clocks(&self, command: Command) -> io::Result<Child> {
        let (child, alarm) = launch(command, self.level, &self.page)?;
        let mut alarms = self.alarms();
        alarms.push(alarm);
        alarms.retain(|alarm| alarm.strong_count() > 0);
        Ok(child)
    }

    /// Skews a clock. The previous change of the same clock ends, but the clock keeps its accumulated offset.
    /// If the waits of the node are traced, the tracer also adjusts the current waits.
    ///
    /// # Errors
    ///
    /// The [`ClockLevel`] of the node is too low for this clock, or a system call fails.
    ///
    /// # Panics
    ///
    /// The change would make MONOTONIC go backward.
    pub fn skew(&self, clock: Clock, change: ClockChange) -> io::Result<()> {
        if self.level < ClockLevel::needed_by(clock) {
            let text = format!(
                "cannot skew the {clock} clock: the node was started with support for {} only",
                self.level
            );
            return Err(io::Error::other(text));
        }

        let mut active = self.active();
        active.remove(&clock);
        let strobe = match change {
            ClockChange::Step { offset_ns } => {
                assert!(clock == Clock::Realtime || offset_ns >= 0, "a monotonic clock never goes back");
                self.page.change(clock, offset_ns, RATE_ONE);
                None
            }
            ClockChange::Rate { percent } => {
                self.page.change(clock, 0, rate_of_percent(percent));
                None
            }
            ClockChange::Strobe { offset_ns, period } => {
                assert!(clock == Clock::Realtime, "a monotonic clock never goes back");
                Some(Strobe::start(Arc::clone(&self.page), offset_ns, period)?)
            }
        };
        active.insert(clock, strobe);

        self.restart_waits()
    }

    /// In a stepped run, lets this time pass on the clocks of this node only. An active skew still applies.
    pub fn advance(&self, time: Duration) {
        stepper::advance(&self.page, time);
    }

    /// In a stepped run, pauses a thread of the node or continues it.
    pub fn command_thread(&self, command: &stepper::ThreadCommand) -> stepper::ThreadReport {
        stepper::command_thread(&self.page, command)
    }

    /// Restores a clock.
    ///
    /// # Errors
    ///
    /// The clock was restored, but current waits could not be adjusted.
    pub fn restore(&self, clock: Clock) -> io::Result<()> {
        let mut active = self.active();
        // Stop an active strobe first. Otherwise the strobe could skew the clock again after the restore.
        active.remove(&clock);
        match clock {
            Clock::Realtime => self.page.clear(clock),
            Clock::Monotonic if self.page.mapping(clock.id()).is_some() => self.page.keep_offset(clock),
            Clock::Monotonic => {}
        }
        self.restart_waits()
    }

    fn restart_waits(&self) -> io::Result<()> {
        self.alarms().iter().filter_map(Weak::upgrade).try_for_each(|alarm| alarm.report_clock_change())
    }

    fn alarms(&self) -> MutexGuard<'_, Vec<Weak<Alarm>>> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether [`skew`](Self::skew) changed the clock and [`restore`](Self::restore) was not called since
    /// then. To check the time that programs really read, use the [probe](super::probe).
    pub fn is_skewed(&self, clock: Clock) -> bool {
        self.active().contains_key(&clock)
    }

    /// Whether a process has mapped the control page, according to `/proc`. Only a process with a clock hook
    /// maps the control page. With [`ClockLevel::Reads`], the node's program has a hook, but the programs
    /// that it executes have none.
    ///
    /// # Errors
    ///
    /// `/proc` cannot be read.
    pub fn is_mapped_by(&self, pid: Pid) -> io::Result<bool> {
        Ok(self.page.address_in(pid)?.is_some())
    }

    /// Describes the programs and timers that do not follow a skew of MONOTONIC.
    pub fn unreached_by_faults(&self, processes: &[Pid]) -> BTreeSet<String> {
        self.page.unhooked.by_faults(processes)
    }

    /// Returns what the tracers of the node have seen since the last call. With [`ClockLevel::Reads`], there
    /// is no tracer.
    pub fn notices(&self) -> Vec<Notice> {
        std::iter::from_fn(|| self.page.next_notice()).collect()
    }

    /// In a stepped run, the CPU time that the node has used since it was last idle. The time for which a
    /// thread has been polling its clock counts too.
    pub fn busy(&self) -> Duration {
        self.page.busy() + self.page.polling()
    }

    fn active(&self) -> MutexGuard<'_, ActiveChanges> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A thread that makes REALTIME jump by an offset and back until the `Strobe` is dropped.
#[derive(Debug)]
struct Strobe {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Strobe {
    fn start(page: Arc<Page>, offset_ns: i64, period: Duration) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let thread = std::thread::Builder::new().name("clock strobe".into()).spawn(move || {
            for jumps in [true, false].into_iter().cycle() {
                match jumps {
                    true => page.change(Clock::Realtime, offset_ns, RATE_ONE),
                    false => page.clear(Clock::Realtime),
                }
                if stopped.recv_timeout(period) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        })?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Strobe {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        if let Some(thread) = self.thread.take() {
            // `join` fails only if the strobe thread panicked, and this thread does not panic.
            let _ = thread.join();
        }
    }
}
