//! Decides whether a run is idle: whether none of its threads can run.
//!
//! The [parent module](super) defines the terms. Linux has no call for this question, so there are two indirect checks. A wrong
//! "busy" costs only real time. A wrong "idle" lets stepped time pass while a node still has work.
//!
//! # The quick check
//!
//! The run has one CPU. It [seems idle](ThreadTable::seems_idle) if no thread takes that CPU when the stepper yields, and those
//! that [have run](super::switches) are in ordinary waits. This misses a thread that is runnable but does not get the CPU, because
//! sched_yield(2) is only a hint: the scheduler may pass over a thread that has recently had more than its share. So the stepper lets
//! only a few ticks pass on this check alone.
//!
//! # The scan
//!
//! [`ThreadTable::is_idle`] reads in `/proc` where each thread is blocked.
//!
//! The scan is not atomic: a thread that was seen blocked could be woken by one that is examined later, and that then blocks too.
//! But the waker must have used the CPU for that. So a scan counts only if the CPU time of every process is the same before and
//! after it.
//!
//! Most threads wait for a futex or sleep, and machines share no futexes. So only a thread of the same machine, a signal, or
//! the stepper, which ends timeouts, can wake them. They are not examined again until one of these has acted.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use nix::unistd::Pid;

use super::HARNESS;
use super::switches::Switch;
use crate::clock::node::assumptions::{DISK_THREADS, WokenBy, woken_by};

/// A thread in uninterruptible sleep usually waits for a real disk, so the run is not idle. After this real time, it probably waits
/// for something in the run that needs stepped time to pass, so it counts as blocked.
const UNINTERRUPTIBLE_MAX: Duration = Duration::from_secs(60);

/// The threads and processes of a run.
#[derive(Default)]
pub(super) struct ThreadTable {
    pub threads: BTreeMap<Pid, Thread>,
    pub processes: BTreeMap<Pid, Process>,
    /// Whether a signal may have woken any thread since the run was last idle.
    pub is_signalled: bool,
    /// Whether a thread was blocked on a faulty disk when the run was last idle.
    pub waits_for_faulty_disk: bool,
    /// The number of replies to FUSE requests that are withheld because a fault has frozen their disk.
    pub withheld_replies: i64,
    /// One element per machine.
    pub busy: Vec<BusyTime>,
    /// The CPU time of the run so far, except that of machines while they were over their CPU limit.
    pub used: Duration,
    /// The threads that have run or were woken since the run was last idle, each with whether it has blocked since.
    touched: BTreeMap<Pid, bool>,
    /// For each machine, whether it has run since the stepper last reset this.
    pub has_run: Vec<bool>,
    /// The runnable thread that ended the last scan. On a loaded host, it may wait long for the CPU, so it is examined first.
    running: Option<Pid>,
    /// The number of threads that have ever been registered.
    serial: u64,
}

/// The CPU time that the programs of a machine have used since it was last idle. The harness itself is not counted.
#[derive(Clone, Default)]
pub(super) struct BusyTime {
    pub since_idle: Duration,
    /// The part of it in the current tick.
    pub since_tick: Duration,
    /// Whether `since_idle` has exceeded the limit, so that the run counts as idle although these programs run.
    pub is_over_cpu_limit: bool,
}

pub(super) struct Thread {
    pub process: Pid,
    /// Numbers the threads in the order of their starts. Pids cannot do that, because they wrap around.
    pub serial: u64,
    /// Its files in `/proc`, which stay open: the kernel function in which it is blocked, and its state.
    wchan: Option<File>,
    stat: Option<File>,
    /// Whether it was last seen in a wait that no other machine can end.
    waits_for_own_machine: bool,
    /// Whether it only answers the requests to a faulty disk; its name shows that. `None` until it has blocked once, because a new
    /// thread sets its name only after its start.
    serves_disk: Option<bool>,
    uninterruptible_since: Option<Instant>,
}

pub(super) struct Process {
    pub machine: usize,
    /// Whether it or an ancestor has called exec, so that it no longer runs the code of the harness.
    pub is_program: bool,
    /// The clock that counts its CPU time.
    clock: Option<ClockId>,
    /// Its CPU time at the last measurement, and when the run was last idle.
    used: Duration,
    used_when_idle: Duration,
}

impl ThreadTable {
    pub(super) fn new(machines: usize) -> Self {
        Self { busy: vec![BusyTime::default(); machines], has_run: vec![false; machines], ..Self::default() }
    }

    /// Adds a thread, unless it is known. A new process belongs to the machine of its parent.
    pub(super) fn register(&mut self, thread: Pid) {
        if self.threads.contains_key(&thread) {
            return;
        }
        let Ok(status) = std::fs::read_to_string(format!("/proc/{thread}/status")) else { return };
        let field = |name| {
            status
                .lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
                .map_or(thread, Pid::from_raw)
        };
        let process = field("Tgid:");
        if field("TracerPid:") != Pid::this() {
            // The stepper traces every live thread of the run. So this one has already ended, and the fork event of its parent
            // is handled only now.
            return;
        }
        let parent = self.processes.get(&field("PPid:"));
        let (machine, is_program) =
            parent.map_or((HARNESS, false), |parent| (parent.machine, parent.is_program));
        self.processes.entry(process).or_insert_with(|| Process {
            machine,
            is_program,
            clock: ClockId::pid_cpu_clock_id(process).ok(),
            used: Duration::ZERO,
            used_when_idle: Duration::ZERO,
        });
        let [wchan, stat] =
            ["wchan", "stat"].map(|name| File::open(format!("/proc/{process}/task/{thread}/{name}")).ok());
        self.serial += 1;
        self.threads.insert(
            thread,
            Thread {
                process,
                serial: self.serial,
                wchan,
                stat,
                waits_for_own_machine: false,
                serves_disk: None,
                uninterruptible_since: None,
            },
        );
    }

    pub(super) fn forget(&mut self, thread: Pid) {
        self.threads.remove(&thread);
        // The end of a process sends SIGCHLD to its parent, which may belong to another machine.
        self.is_signalled |= self.processes.remove(&thread).is_some();
    }

    pub(super) fn process_of(&mut self, thread: Pid) -> Option<&mut Process> {
        self.processes.get_mut(&self.threads.get(&thread)?.process)
    }

    /// Guesses which process of a machine is the server, and not a script around it: the one with the most threads, and among
    /// equals the one with the highest pid.
    pub(super) fn server_process(&self, machine: usize) -> Option<Pid> {
        let own =
            self.processes.iter().filter(|(_, process)| process.machine == machine).map(|(&pid, _)| pid);
        own.max_by_key(|&pid| self.threads.values().filter(|thread| thread.process == pid).count())
    }

    /// Notes that the stepper has continued or interrupted a thread, so that the next scan must examine it.
    pub(super) fn wake(&mut self, thread: Pid) {
        self.touched.insert(thread, false);
        if let Some(thread) = self.threads.get_mut(&thread) {
            thread.waits_for_own_machine = false;
        }
    }

    pub(super) fn note(&mut self, switch: &Switch) {
        match *switch {
            Switch::Blocked(thread) => drop(self.touched.insert(thread, true)),
            Switch::Runnable(thread) => drop(self.touched.insert(thread, false)),
            Switch::Lost => self.touched = self.threads.keys().map(|&thread| (thread, false)).collect(),
        }
    }

    /// The second half of the quick check: whether all threads that have run sleep again. It reads `/proc` only for those that are
    /// neither `parked` in a request to the stepper, nor blocked in a wait that the tracer has seen begin. `is_waiting` gets the
    /// machine and the thread.
    pub(super) fn seems_idle(
        &mut self,
        is_parked: impl Fn(Pid) -> bool,
        is_waiting: impl Fn(usize, Pid) -> bool,
    ) -> bool {
        // Only the scan knows the rules for these states.
        if self.is_signalled || self.waits_for_faulty_disk {
            return false;
        }
        while let Some((id, has_blocked)) = self.touched.pop_first() {
            let Some(thread) = self.threads.get_mut(&id) else { continue };
            let Some(process) = self.processes.get(&thread.process) else { continue };
            self.has_run[process.machine] = true;
            let is_known =
                has_blocked && (thread.serves_disk == Some(true) || is_waiting(process.machine, id));
            if !is_known && !is_parked(id) && !matches!(thread.examine(), State::Asleep) {
                self.touched.insert(id, false);
                return false;
            }
        }
        true
    }

    /// Updates all CPU times. Returns how much the run has used since the last call, without the machines that are over their limit.
    pub(super) fn measure(&mut self) -> Duration {
        let mut sum = Duration::ZERO;
        for process in self.processes.values_mut() {
            let used = process.clock.and_then(|clock| clock.now().ok()).map_or(process.used, Duration::from);
            let added = used.saturating_sub(std::mem::replace(&mut process.used, used));
            self.has_run[process.machine] |= !added.is_zero();
            if process.is_program {
                self.busy[process.machine].since_idle += added;
                self.busy[process.machine].since_tick += added;
            }
            if !process.is_over_cpu_limit(&self.busy) {
                sum += added;
            }
        }
        self.used += sum;
        sum
    }

    /// Whether all threads are blocked, and none has run since the last [`measure`](Self::measure). Machines that are over their
    /// CPU limit are ignored.
    pub(super) fn is_idle(&mut self) -> bool {
        if self
            .running
            .filter(|&running| !self.is_over_cpu_limit(running))
            .and_then(|running| self.threads.get_mut(&running))
            .is_some_and(|thread| matches!(thread.examine(), State::Running))
        {
            return false;
        }
        self.running = None;
        // Only on these machines can a thread have left a futex wait since the run was last idle.
        let active: Vec<_> = self
            .processes
            .values()
            .filter(|process| process.used != process.used_when_idle)
            .map(|process| process.machine)
            .collect();
        let mut waits_for_faulty_disk = false;
        // Whether some thread is in uninterruptible sleep (state `D`), and has been for less than `UNINTERRUPTIBLE_MAX`.
        let mut waits_for_kernel = false;
        // The threads that serve faulty disks come last, when it is known whether any thread waits for them.
        let (servers, others): (Vec<_>, Vec<_>) =
            self.threads.iter_mut().rev().partition(|(_, thread)| thread.serves_disk == Some(true));
        for (&id, thread) in others.into_iter().chain(servers) {
            // An optimization: the FUSE threads are a third of all threads, and their work matters only to a thread that is
            // blocked on a disk.
            if thread.serves_disk == Some(true) && !waits_for_faulty_disk && !waits_for_kernel {
                break;
            }
            if self
                .processes
                .get(&thread.process)
                .is_some_and(|process| process.is_over_cpu_limit(&self.busy))
            {
                continue;
            }
            let has_run = || {
                self.processes.get(&thread.process).is_some_and(|process| active.contains(&process.machine))
            };
            if thread.waits_for_own_machine && !self.is_signalled && !has_run() {
                continue;
            }
            match thread.examine() {
                State::Running => {
                    self.running = Some(id);

                    return false;
                }
                State::Uninterruptible => {
                    waits_for_kernel |=
                        thread.uninterruptible_since.get_or_insert_with(Instant::now).elapsed()
                            < UNINTERRUPTIBLE_MAX;
                    continue;
                }
                State::OnFaultyDisk => waits_for_faulty_disk = true,
                State::Asleep => {}
            }
            thread.uninterruptible_since = None;
            thread.serves_disk.get_or_insert_with(|| {
                let is_harness =
                    self.processes.get(&thread.process).is_some_and(|process| !process.is_program);
                let name = std::fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default();
                is_harness && DISK_THREADS.iter().any(|start| name.starts_with(start))
            });
        }
        // The writeback of a mapped page to a frozen disk shows only as an uninterruptible sleep.
        waits_for_faulty_disk |= waits_for_kernel && self.withheld_replies > 0;
        // An uninterruptible sleep normally ends without stepped time, so the run is not idle. But if a fault delays an
        // `fsync`, its thread holds kernel locks for which others wait in this way, and it returns only if stepped time passes.
        // So while any thread waits for a faulty disk, all uninterruptible sleeps are taken to wait for that thread. Last, the
        // second measurement proves that no thread has run during the scan.
        if (waits_for_kernel && !waits_for_faulty_disk) || !self.measure().is_zero() {
            return false;
        }
        self.is_signalled = false;
        self.touched.clear();
        self.waits_for_faulty_disk = waits_for_faulty_disk;
        for process in self.processes.values_mut() {
            process.used_when_idle = process.used;
        }
        true
    }

    pub(super) fn is_over_cpu_limit(&self, thread: Pid) -> bool {
        let process = self.threads.get(&thread).and_then(|thread| self.processes.get(&thread.process));
        process.is_some_and(|process| process.is_over_cpu_limit(&self.busy))
    }

    /// Whether a machine that is over its CPU limit has blocked too. The rest of the run must be idle.
    pub(super) fn is_machine_idle(&mut self, machine: usize) -> bool {
        let before = self.busy[machine].since_idle;
        for thread in self.threads.values_mut() {
            if self.processes.get(&thread.process).is_some_and(|process| process.machine == machine)
                && matches!(thread.examine(), State::Running)
            {
                return false;
            }
        }
        self.measure();
        self.busy[machine].since_idle == before
    }
}

impl Process {
    fn is_over_cpu_limit(&self, busy: &[BusyTime]) -> bool {
        self.is_program && busy[self.machine].is_over_cpu_limit
    }
}

enum State {
    /// On a CPU, or waiting for one.
    Running,
    Asleep,
    /// In state `D`, for an unknown reason.
    Uninterruptible,
    /// Waiting for the reply of a faulty disk.
    OnFaultyDisk,
}

impl Thread {
    /// Reads the state of the thread. `wchan` comes first, because it also shows what can wake the thread.
    fn examine(&mut self) -> State {
        let mut buffer = [0; 64];
        let cause = woken_by(str::from_utf8(read(self.wchan.as_ref(), &mut buffer)).unwrap_or_default());
        self.waits_for_own_machine = cause == Some(WokenBy::OwnMachine);
        match cause {
            Some(WokenBy::OwnMachine | WokenBy::AnyProcess) => State::Asleep,
            Some(WokenBy::FaultyDisk) => State::OnFaultyDisk,
            // The state follows the name of the thread, which is in parentheses: see proc_pid_stat(5).
            None => match read(self.stat.as_ref(), &mut buffer).rsplit(|&byte| byte == b')').next() {
                Some([_, b'R', ..]) => State::Running,
                Some([_, b'D', ..]) => State::Uninterruptible,
                _ => State::Asleep,
            },
        }
    }
}

/// Returns the beginning of a file in `/proc`; nothing if its thread has ended.
fn read<'a>(file: Option<&File>, buffer: &'a mut [u8]) -> &'a [u8] {
    let length = file.and_then(|file| file.read_at(buffer, 0).ok());
    &buffer[..length.unwrap_or(0)]
}
