//! Fixes the order in which the threads of a run execute, so that the same plan gives the same run.
//!
//! The usual scheduler takes the CPU from a thread when its time slice ends, which depends on real time.
//! Under `SCHED_FIFO` there are no slices: a thread runs until it blocks, and the threads that it has woken
//! follow in the order of their wakeups (see sched(7)). The run has one CPU, so that order depends only on
//! the programs.
//!
//! ```text
//! priority 4   the watchdog   ends the fixed order if the run does not give up the CPU
//!          3   the run        nodes, clients, nemesis and disks
//!          2   the network    its switch wakes when TCP retransmits in real time, so it must not overtake
//!          1   the stepper    continues one stopped thread whenever all others are blocked
//! ```
//!
//! The stepper has the lowest priority, so whenever it runs, no thread of the run is waiting for the CPU. An
//! ordinary process could not conclude that. If real-time threads, also those of other programs, have kept a
//! CPU for most of a second, Linux gives ordinary processes a turn ahead of them (see "Limiting the CPU usage
//! of real-time and deadline processes" in sched(7)). That throttling holds up the stepper with its run.
//!
//! Real-time threads keep all other work off their CPU. So the stepper regularly
//! [queues up](FixedOrder::share_cpu) with the host's ordinary processes. If a node spins and the stepper
//! gets no more turns, the watchdog returns all threads to the usual scheduler. The run then continues
//! correctly, but is no longer exact.
//!
//! One thing escapes this order. A thread that waits for the host, usually for its disk, wakes at a real
//! time, and other threads may or may not have run by then. So the harness compares a replay with its record,
//! and never assumes that they are the same.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use nix::errno::Errno;
use nix::sys::personality::{self, Persona};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use nix::unistd::Pid;
use procfs_core::process::Status;
use serde::{Deserialize, Serialize};

use super::context_switches::{ContextSwitches, CpuTime};
use crate::os::{MissingCapability, in_child, proc, remedy};
use crate::time::skew::timers::can_be_adjusted;

/// In the calls of the scheduler, 0 stands for the calling thread.
const STEPPER: Pid = Pid::from_raw(0);

const STEPPER_PRIORITY: i32 = 1;
const NETWORK_PRIORITY: i32 = 2;
const RUN_PRIORITY: i32 = 3;
const WATCHDOG_PRIORITY: i32 = 4;
/// The real time after which the stepper offers its CPU to the host again. That is about the time slice of an
/// ordinary process, so the run gets a similar share of a busy CPU.
const SHARING_PERIOD: Duration = Duration::from_millis(2);
const WATCHDOG_PERIOD: Duration = Duration::from_millis(100);
/// The CPU time that the run may use between two turns of the stepper.
const TURN_MAX: Duration = Duration::from_secs(1);

/// Why a stepped run cannot be expected to repeat exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Inexact {
    /// The process has neither `CAP_SYS_NICE` nor a high enough `RLIMIT_RTPRIO`, or its control group has no
    /// real-time budget.
    #[error("the machine refuses the scheduling policy SCHED_FIFO")]
    NoFifo,
    /// The kernel would kill a node that computes for longer than this limit.
    #[error("the machine limits the CPU time under SCHED_FIFO (RLIMIT_RTTIME)")]
    LimitedFifo,
    /// The stepper cannot see which threads have run.
    #[error("the machine refuses perf_event_open")]
    NoContextSwitches,
    /// The stepper cannot choose the ports of connections.
    #[error("the machine refuses pidfd_getfd")]
    NoSockets,
    /// Some programs order objects by their addresses.
    #[error("the machine refuses to turn off address randomization")]
    RandomAddresses,
    /// The fixed order was ended, so that the rest of the run and the host could use the CPU.
    #[error("a program computed for too long without waiting")]
    LongComputation,
    /// The fixed order was ended, because nothing watches the threads of a suspended run.
    #[error("the run was suspended")]
    Suspended,
}

/// The order of a run, as long as it is fixed.
pub(super) struct FixedOrder {
    pub switches: ContextSwitches,
    shared: Arc<Progress>,
    /// When the host last had a chance to use the CPU.
    cpu_shared_at: Instant,
}

/// What the stepper and its watchdog share.
#[derive(Default)]
struct Progress {
    /// How often the stepper has found all threads blocked.
    turns: AtomicU64,
    has_ended: AtomicBool,
}

impl FixedOrder {
    /// Fixes the order of `root` and of all that it starts. `root` and the caller must be pinned to `cpu`.
    pub(super) fn begin(root: Pid, cpu: Option<usize>) -> Result<Self, Inexact> {
        if !personality::get().is_ok_and(|persona| persona.contains(Persona::ADDR_NO_RANDOMIZE)) {
            return Err(Inexact::RandomAddresses);
        }
        if !getrlimit(Resource::RLIMIT_RTTIME).is_ok_and(|(soft, _)| soft == RLIM_INFINITY) {
            return Err(Inexact::LimitedFifo);
        }
        if !can_be_adjusted() {
            return Err(Inexact::NoSockets);
        }
        let cpu = cpu.ok_or(Inexact::NoFifo)?;
        let switches = ContextSwitches::open(cpu, root).map_err(|_| Inexact::NoContextSwitches)?;
        let cpu_time = switches.cpu_time().map_err(|_| Inexact::NoContextSwitches)?;
        let order = Self { switches, shared: Arc::default(), cpu_shared_at: Instant::now() };

        // The watchdog inherits the priority, so that the run is never without one.
        set_priority(STEPPER, WATCHDOG_PRIORITY).map_err(|_| Inexact::NoFifo)?;
        let shared = Arc::clone(&order.shared);
        let watchdog =
            thread::Builder::new().name("watchdog".into()).spawn(move || watch(&shared, &cpu_time));

        set_priority(STEPPER, STEPPER_PRIORITY).map_err(|_| Inexact::NoFifo)?;
        watchdog.and_then(|_| set_priority(root, RUN_PRIORITY)).map_err(|_| Inexact::NoFifo)?;
        Ok(order)
    }

    /// Lets the host's ordinary processes use the CPU, unless they had that chance a moment ago. Doing so at
    /// every stop would make a stop much more expensive.
    ///
    /// The stepper has its priority again when this returns, so the threads that woke meanwhile have run.
    pub(super) fn share_cpu(&mut self) -> io::Result<()> {
        if self.cpu_shared_at.elapsed() < SHARING_PERIOD {
            return Ok(());
        }
        set_policy(STEPPER, libc::SCHED_BATCH, 0)?;
        nix::sched::sched_yield()?;
        set_priority(STEPPER, STEPPER_PRIORITY)?;
        self.cpu_shared_at = Instant::now();
        Ok(())
    }

    /// Notifies the watchdog that all threads are blocked.
    pub(super) fn count_turn(&self) {
        self.shared.turns.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the watchdog has ended the order.
    pub(super) fn has_ended(&self) -> bool {
        self.shared.has_ended.load(Ordering::Relaxed)
    }

    /// Lets this thread run only while all other threads of the run are blocked.
    pub(super) fn run_last(&self, thread: Pid) {
        // Lowering a priority fails only if the thread has ended.
        let _ = set_priority(thread, NETWORK_PRIORITY);
    }

    /// Returns these threads to the usual scheduler.
    pub(super) fn end(self, threads: impl Iterator<Item = Pid>) {
        for thread in threads {
            set_preemptive(thread, false);
        }
    }
}

impl Drop for FixedOrder {
    /// Ends the watchdog, and returns the stepper to the usual scheduler.
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::Relaxed);
        set_preemptive(STEPPER, false);
    }
}

/// The watchdog. It counts the CPU time of its own run, so neither load nor another run can set it off.
fn watch(shared: &Progress, cpu_time: &CpuTime) {
    let mut turns = 0;
    let mut used_at_turn = Duration::ZERO;
    while !shared.has_ended.load(Ordering::Relaxed) {
        thread::sleep(WATCHDOG_PERIOD);
        let used = cpu_time.read().unwrap_or(Duration::MAX);
        let latest = shared.turns.load(Ordering::Relaxed);
        if latest != turns {
            turns = latest;
            used_at_turn = used;
        } else if used.saturating_sub(used_at_turn) > TURN_MAX {
            shared.has_ended.store(true, Ordering::Relaxed);
            for thread in traced_threads() {
                set_preemptive(thread, false);
            }
        }
    }
}

/// Lists the threads of the run from `/proc`, because the stepper may have lost the CPU in the middle of an
/// update of its own list.
fn traced_threads() -> Vec<Pid> {
    let numbers_in = |directory: &str| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .map(Pid::from_raw)
            .collect::<Vec<_>>()
    };
    let mut threads = Vec::new();
    for process in numbers_in("/proc") {
        if let Ok(Some(status)) = proc::parse::<Status>(format!("/proc/{process}/status"))
            && Pid::from_raw(status.tracerpid) == Pid::this()
        {
            threads.extend(numbers_in(&format!("/proc/{process}/task")));
        }
    }
    threads
}

/// Changes what the run will inherit from this process: turns off address randomization, and lifts the limit
/// on the CPU time of real-time threads. [`FixedOrder::begin`] reports a refusal.
pub(super) fn prepare() {
    let _ = personality::set(Persona::ADDR_NO_RANDOMIZE);
    let _ = setrlimit(Resource::RLIMIT_RTTIME, RLIM_INFINITY, RLIM_INFINITY);
}

/// Tests whether stepped runs can be exact on this machine. The process must have only one thread.
///
/// # Errors
///
/// The machine refuses something that the fixed order needs.
pub fn check_exactness() -> Result<(), MissingCapability> {
    let trial = || {
        prepare();
        FixedOrder::begin(Pid::this(), nix::sched::sched_getcpu().ok()).map(drop)
    };
    match in_child(trial) {
        Ok(Some(Ok(()))) => Ok(()),
        // `ulimit -r` would allow the policy, but Debian's kernel also reserves perf_event_open for root.
        Ok(Some(Err(reason))) if !nix::unistd::geteuid().is_root() => {
            Err(MissingCapability::new(&reason, "use `sudo`"))
        }
        Ok(Some(Err(Inexact::NoFifo))) => Err(MissingCapability::new(
            &Inexact::NoFifo,
            "a container needs `--cap-add SYS_NICE`, and under cgroup v1 also `--cpu-rt-runtime`",
        )),
        Ok(Some(Err(reason))) => Err(MissingCapability::new(&reason, remedy())),
        Ok(None) | Err(_) => Err(MissingCapability::new(&"the test of SCHED_FIFO has failed", remedy())),
    }
}

fn set_priority(thread: Pid, priority: i32) -> io::Result<()> {
    set_policy(thread, libc::SCHED_FIFO, priority)
}

fn set_policy(thread: Pid, policy: i32, sched_priority: i32) -> io::Result<()> {
    let parameter = libc::sched_param { sched_priority };
    // SAFETY: the call only reads the parameter.
    Errno::result(unsafe { libc::sched_setscheduler(thread.as_raw(), policy, &raw const parameter) })?;
    Ok(())
}

/// Sets whether a thread preempts the running one when it wakes. Under `SCHED_BATCH` it does not: see
/// sched(7). Since Linux 6.12, preemption also needs a shorter time slice than that of the running thread.
pub(super) fn set_preemptive(thread: Pid, is_preemptive: bool) {
    const SHORTEST_SLICE_NS: u64 = 100_000;
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: if is_preemptive { libc::SCHED_OTHER } else { libc::SCHED_BATCH } as u32,
        sched_flags: 0,
        // SAFETY: the call takes only integers.
        sched_nice: unsafe { libc::getpriority(libc::PRIO_PROCESS, thread.as_raw().cast_unsigned()) },
        sched_priority: 0,
        sched_runtime: if is_preemptive { SHORTEST_SLICE_NS } else { 0 },
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the call only reads the attributes. A failure costs only speed.
    unsafe { libc::syscall(libc::SYS_sched_setattr, thread.as_raw(), &raw const attributes, 0) };
}
