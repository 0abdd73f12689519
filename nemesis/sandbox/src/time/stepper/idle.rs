//! Decides whether all threads of a run are blocked.
//!
//! The [parent module](super) defines the terms. Linux has no call for this question, so the stepper reads in
//! `/proc` where each *suspect* is blocked: each thread that may have left its last wait. A wrong "busy"
//! costs only real time. A wrong "blocked" lets stepped time pass while a node still has work.
//!
//! In the [fixed order](super::order), the stepper runs only after every runnable thread has had the CPU.
//! So the suspects are the few threads that [have run](super::context_switches). One of them may be waiting
//! for the host's disk, which needs no stepped time.
//!
//! Otherwise a runnable thread may not have run yet, and the stepper must [scan](ThreadTable::scan) them all.
//! A scan is not atomic: a thread that was seen blocked could be woken by one that is examined later, and
//! that then blocks too. But the waker must have used the CPU for that. So a scan counts only if the CPU time
//! of every process is the same before and after it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use nix::sys::ptrace;
use nix::time::ClockId;
use nix::unistd::Pid;
use procfs_core::FromRead;
use procfs_core::process::Status;

use super::HARNESS;
use super::context_switches::Switch;
use super::loopback::LoopbackQueue;
use super::polling::Pollers;
use crate::time::skew::assumptions::{DISK_THREADS, WokenBy, woken_by};
use crate::time::skew::tracee::{has_ended, unless_ended};

/// A thread in uninterruptible sleep usually waits for a real disk, so the run is not idle. After this real
/// time, it probably waits for something in the run that needs stepped time to pass, so it counts as blocked.
const UNINTERRUPTIBLE_MAX: Duration = Duration::from_secs(60);

/// This many threads keep their two files in `/proc` open, which is faster. The others open them for each
/// look, so that the usual limit of 1,024 descriptors does not limit the threads.
const THREADS_WITH_OPEN_FILES: usize = 256;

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
    pub pollers: Pollers,
    /// The CPU time of the run since this was last reset, except that of machines while they were over their
    /// CPU limit.
    pub used: Duration,
    /// The threads that must be examined, each with whether it is known to have blocked since it last ran.
    suspects: BTreeMap<Pid, bool>,
    /// For each machine, whether it has run since the stepper last reset this.
    pub has_run: Vec<bool>,
    /// The number of threads that have ever been registered.
    serial: u64,
    /// `None` if the host has no loopback to ask.
    loopback: Option<LoopbackQueue>,
}

/// The CPU time that the programs of a machine have used since it was last idle. The harness itself is not
/// counted.
#[derive(Clone, Default)]
pub(super) struct BusyTime {
    pub since_idle: Duration,
    /// The part of it in the current tick.
    pub since_tick: Duration,
    /// Whether `since_idle` has exceeded the limit, so that the run counts as idle although these programs
    /// run.
    pub is_over_cpu_limit: bool,
}

pub(super) struct Thread {
    pub process: Pid,
    /// Numbers the threads in the order of their starts. Pids cannot do that, because they wrap around.
    pub serial: u64,
    /// Orders its timeout among the simultaneous ones of its machine. For the threads of nodes, the seed
    /// draws it.
    pub rank: u64,
    /// Its files in `/proc`: the kernel function in which it is blocked, and its state.
    wchan: ProcFile,
    stat: ProcFile,
    /// Whether it was last seen in a wait that no other machine can end.
    waits_for_own_machine: bool,
    uninterruptible_since: Option<Instant>,
}

pub(super) struct Process {
    pub machine: usize,
    /// Whether it or an ancestor has called exec, so that it no longer runs the code of the harness.
    pub is_program: bool,
    /// Whether it has called exec itself. A child can do so before the stepper handles the fork of its
    /// parent.
    pub has_executed: bool,
    /// Whether the process has set up an io_uring, whose workers are threads that no tracer sees.
    pub has_ring: bool,
    /// The clock that counts its CPU time.
    clock: Option<ClockId>,
    /// Its CPU time at the last measurement, and when the run was last idle.
    used: Duration,
    used_when_idle: Duration,
}

impl ThreadTable {
    pub(super) fn new(machines: usize) -> Self {
        Self {
            busy: vec![BusyTime::default(); machines],
            has_run: vec![false; machines],
            loopback: LoopbackQueue::open().ok(),
            ..Self::default()
        }
    }

    /// Adds a thread, unless it is known. A new process belongs to the machine of its parent.
    pub(super) fn register(&mut self, thread: Pid) -> io::Result<()> {
        if self.threads.contains_key(&thread) {
            return Ok(());
        }

        let status = match std::fs::read(format!("/proc/{thread}/status")) {
            Err(error) if has_ended(&error) => return Ok(()),
            // The name of a thread may be cut within a character.
            status => String::from_utf8_lossy(&status?).into_owned(),
        };
        let status = Status::from_read(status.as_bytes()).map_err(io::Error::other)?;
        let process = Pid::from_raw(status.tgid);
        if Pid::from_raw(status.tracerpid) != Pid::this() {
            // The stepper traces every live thread of the run. So this one has already ended, and the fork
            // event of its parent is handled only now.
            return Ok(());
        }

        let parent = self.processes.get(&Pid::from_raw(status.ppid));
        let (machine, is_program) =
            parent.map_or((HARNESS, false), |parent| (parent.machine, parent.is_program));
        self.processes.entry(process).or_insert_with(|| Process {
            machine,
            is_program,
            has_executed: false,
            has_ring: false,
            clock: ClockId::pid_cpu_clock_id(process).ok(),
            used: Duration::ZERO,
            used_when_idle: Duration::ZERO,
        });

        let stays_open = self.threads.len() < THREADS_WITH_OPEN_FILES;
        self.serial += 1;
        self.threads.insert(thread, Thread::new(process, thread, self.serial, stays_open));
        Ok(())
    }

    pub(super) fn forget(&mut self, thread: Pid) {
        self.wake(thread);
        self.threads.remove(&thread);
        self.pollers.forget(thread);
        // The end of a process sends SIGCHLD to its parent, which may belong to another machine.
        self.is_signalled |= self.processes.remove(&thread).is_some();
    }

    pub(super) fn process_of(&mut self, thread: Pid) -> Option<&mut Process> {
        self.processes.get_mut(&self.threads.get(&thread)?.process)
    }

    pub(super) fn machine_of(&self, thread: Pid) -> usize {
        let process = self.threads.get(&thread).and_then(|thread| self.processes.get(&thread.process));
        process.map_or(HARNESS, |process| process.machine)
    }

    /// Guesses which process of a machine is the server, and not a script around it: the one with the most
    /// threads, and among equals the one with the highest pid.
    pub(super) fn server_process(&self, machine: usize) -> Option<Pid> {
        let own =
            self.processes.iter().filter(|(_, process)| process.machine == machine).map(|(&pid, _)| pid);
        own.max_by_key(|&pid| self.threads.values().filter(|thread| thread.process == pid).count())
    }

    /// Notes that a thread is running or about to run, so that it must be examined.
    pub(super) fn wake(&mut self, id: Pid) {
        self.suspects.insert(id, false);
        let Some(thread) = self.threads.get_mut(&id) else { return };
        thread.waits_for_own_machine = false;
        thread.uninterruptible_since = None;
        if let Some(process) = self.processes.get(&thread.process) {
            self.has_run[process.machine] = true;
        }
    }

    /// Continues a thread that has been left stopped in a request.
    pub(super) fn resume(&mut self, thread: Pid) -> io::Result<()> {
        self.wake(thread);
        unless_ended(ptrace::cont(thread, None))
    }

    pub(super) fn note(&mut self, switch: &Switch) {
        match *switch {
            Switch::Blocked(thread) => drop(self.suspects.insert(thread, true)),
            Switch::Runnable(thread) => self.wake(thread),
            Switch::Lost => {
                for thread in self.threads.keys().copied().collect::<Vec<_>>() {
                    self.wake(thread);
                }
            }
        }
    }

    /// Whether all suspects are blocked, and need something else than real time to continue. Machines that
    /// are over their CPU limit are ignored.
    ///
    /// `needs_no_look` gets the machine and a thread that has blocked, and says whether the stepper knows
    /// why.
    pub(super) fn are_suspects_blocked(
        &mut self,
        needs_no_look: impl Fn(usize, Pid) -> bool,
    ) -> io::Result<bool> {
        let mut is_running = false;
        let mut waits_for_faulty_disk = false;
        // Whether some thread is in uninterruptible sleep (state `D`), and has been for less than
        // `UNINTERRUPTIBLE_MAX`.
        let mut waits_for_kernel = false;

        // A thread remains a suspect only if it is inserted again.
        for (id, has_blocked) in std::mem::take(&mut self.suspects) {
            if is_running {
                self.suspects.insert(id, has_blocked);
                continue;
            }

            let Some(thread) = self.threads.get_mut(&id) else { continue };
            let Some(process) = self.processes.get(&thread.process) else { continue };
            if process.is_over_cpu_limit(&self.busy) || (has_blocked && needs_no_look(process.machine, id)) {
                continue;
            }

            match thread.examine()? {
                State::Asleep => {
                    thread.uninterruptible_since = None;
                    continue;
                }
                State::Running => is_running = true,
                // The server of a faulty disk can only be waiting for the host, and a node may be waiting for
                // it.
                State::Uninterruptible if !process.is_program && serves_disk(id) => is_running = true,
                State::Uninterruptible => {
                    let since = thread.uninterruptible_since.get_or_insert_with(Instant::now);
                    waits_for_kernel |= since.elapsed() < UNINTERRUPTIBLE_MAX;
                }
                State::OnFaultyDisk => waits_for_faulty_disk = true,
            }
            self.suspects.insert(id, has_blocked);
        }

        // The writeback of a mapped page to a frozen disk shows only as an uninterruptible sleep.
        self.waits_for_faulty_disk = waits_for_faulty_disk || (waits_for_kernel && self.withheld_replies > 0);

        // An uninterruptible sleep normally ends without stepped time. But if a fault delays an `fsync`, its
        // thread holds kernel locks for which others wait in this way, and it returns only if stepped time
        // passes. So while any thread waits for a faulty disk, all uninterruptible sleeps are taken to wait
        // for that thread.
        Ok(!is_running && (!waits_for_kernel || self.waits_for_faulty_disk))
    }

    /// Updates all CPU times. Returns how much the run has used since the last call, without the machines
    /// that are over their limit.
    pub(super) fn measure(&mut self) -> Duration {
        let mut sum = Duration::ZERO;
        for process in self.processes.values_mut() {
            let used = process.clock.and_then(|clock| clock.now().ok()).map_or(process.used, Duration::from);
            let added = used.saturating_sub(std::mem::replace(&mut process.used, used));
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

    /// Like [`are_suspects_blocked`](Self::are_suspects_blocked), but suspects every thread that could have
    /// been woken.
    pub(super) fn scan(&mut self) -> io::Result<bool> {
        // A thread that was just continued is the most likely to be running.
        if !self.are_suspects_blocked(|_, _| false)? {
            return Ok(false);
        }

        self.measure();
        if let Some(loopback) = &mut self.loopback
            && !loopback.is_empty()?
        {
            return Ok(false);
        }

        // A machine counts as active if it has used CPU time since the run was last idle. After a signal, all
        // machines do.
        let mut is_active = vec![self.is_signalled; self.busy.len()];
        for process in self.processes.values().filter(|process| process.used != process.used_when_idle) {
            is_active[process.machine] = true;
            self.has_run[process.machine] = true;
        }

        // Most threads wait for a futex or sleep, and machines share no futexes. So only a thread of the same
        // machine, a signal or the stepper can wake them.
        for (&id, thread) in &self.threads {
            let machine = self.processes.get(&thread.process).map_or(HARNESS, |process| process.machine);
            if is_active[machine] || !thread.waits_for_own_machine {
                self.suspects.insert(id, false);
            }
        }
        if !self.are_suspects_blocked(|_, _| false)?
            || !self.are_workers_blocked()?
            || !self.measure().is_zero()
        {
            return Ok(false);
        }

        // The run is idle. The present CPU times are the baseline for the next scan.
        self.is_signalled = false;
        for process in self.processes.values_mut() {
            process.used_when_idle = process.used;
        }
        Ok(true)
    }

    /// Whether some process may have workers of io_uring. Only a [scan](Self::scan) examines those.
    pub(super) fn has_rings(&self) -> bool {
        self.processes.values().any(|process| process.has_ring)
    }

    /// Whether no worker of io_uring runs, or waits for the host's disk.
    fn are_workers_blocked(&mut self) -> io::Result<bool> {
        let mut waits_for_kernel = false;
        for (&id, process) in &self.processes {
            if !process.has_ring || process.is_over_cpu_limit(&self.busy) {
                continue;
            }
            // The directory is missing if the process has just ended.
            for task in std::fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten() {
                let Ok(worker) = task.file_name().to_string_lossy().parse().map(Pid::from_raw) else {
                    continue;
                };
                if self.threads.contains_key(&worker) {
                    continue;
                }
                match Thread::new(id, worker, 0, false).examine()? {
                    State::Running => return Ok(false),
                    State::Uninterruptible => waits_for_kernel = true,
                    State::OnFaultyDisk => self.waits_for_faulty_disk = true,
                    State::Asleep => {}
                }
            }
        }
        Ok(!waits_for_kernel || self.waits_for_faulty_disk || self.withheld_replies > 0)
    }

    pub(super) fn is_over_cpu_limit(&self, thread: Pid) -> bool {
        let process = self.threads.get(&thread).and_then(|thread| self.processes.get(&thread.process));
        process.is_some_and(|process| process.is_over_cpu_limit(&self.busy))
    }

    /// Whether a machine that is over its CPU limit has blocked too. The rest of the run must be idle.
    pub(super) fn is_machine_idle(&mut self, machine: usize) -> io::Result<bool> {
        let before = self.busy[machine].since_idle;
        for thread in self.threads.values_mut() {
            if self.processes.get(&thread.process).is_some_and(|process| process.machine == machine)
                && matches!(thread.examine()?, State::Running)
            {
                return Ok(false);
            }
        }
        self.measure();
        Ok(self.busy[machine].since_idle == before)
    }
}

impl Process {
    fn is_over_cpu_limit(&self, busy: &[BusyTime]) -> bool {
        self.is_program && busy[self.machine].is_over_cpu_limit
    }
}

fn serves_disk(thread: Pid) -> bool {
    let name = std::fs::read_to_string(format!("/proc/{thread}/comm")).unwrap_or_default();
    DISK_THREADS.iter().any(|start| name.starts_with(start))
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
    fn new(process: Pid, id: Pid, serial: u64, keeps_files_open: bool) -> Self {
        let file = |name| ProcFile::new(format!("/proc/{process}/task/{id}/{name}"), keeps_files_open);
        Self {
            process,
            serial,
            rank: serial,
            wchan: file("wchan"),
            stat: file("stat"),
            waits_for_own_machine: false,
            uninterruptible_since: None,
        }
    }

    /// Reads the state of the thread. `wchan` comes first, because it also shows what can wake the thread.
    /// Under load it may show nothing for a sleeping thread, so no decision may rely on it alone.
    fn examine(&mut self) -> io::Result<State> {
        let mut buffer = [0; 64];
        let cause = woken_by(str::from_utf8(self.wchan.read(&mut buffer)?).unwrap_or_default());
        self.waits_for_own_machine = cause == Some(WokenBy::OwnMachine);
        Ok(match cause {
            Some(WokenBy::OwnMachine | WokenBy::AnyProcess) => State::Asleep,
            Some(WokenBy::FaultyDisk) => State::OnFaultyDisk,
            // The state follows the name of the thread, which is in parentheses: see proc_pid_stat(5).
            None => match self.stat.read(&mut buffer)?.rsplit(|&byte| byte == b')').next() {
                Some([_, b'R', ..]) => State::Running,
                Some([_, b'D', ..]) => State::Uninterruptible,
                _ => State::Asleep,
            },
        })
    }
}

/// A file in `/proc` that is read again and again.
struct ProcFile {
    path: String,
    stays_open: bool,
    open: Option<File>,
}

impl ProcFile {
    fn new(path: String, stays_open: bool) -> Self {
        Self { path, stays_open, open: None }
    }

    /// Returns its beginning; nothing if its thread has ended.
    fn read<'a>(&mut self, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
        match self.open_and_read(buffer) {
            Ok(length) => Ok(&buffer[..length]),
            Err(error) if has_ended(&error) => Ok(&[]),
            Err(error) => Err(error),
        }
    }

    fn open_and_read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let file = match self.open.take() {
            Some(file) => file,
            None => File::open(&self.path)?,
        };
        let length = file.read_at(buffer, 0)?;
        if self.stays_open {
            self.open = Some(file);
        }
        Ok(length)
    }
}
