//! Decides whether any thread of a run can run.
//!
//! The threads are examined one after the other, so one that has been seen asleep could be woken by one that is examined later. So
//! a scan counts only if no process has used the processor meanwhile. Most threads wait for a futex, and only their own machine
//! can wake those. They are examined again only after it has run.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use nix::unistd::Pid;

/// A thread that cannot be interrupted usually waits for a real disk. After this real time, it probably waits for the run.
const UNINTERRUPTIBLE_MAX: Duration = Duration::from_secs(60);

/// How the names of the threads of a faulty disk begin.
const DISK_THREADS: [&str; 4] = ["fuser-", "disk-requests", "disk-replies", "disk-delay"];

/// The threads and processes of a run.
#[derive(Default)]
pub(super) struct Census {
    pub threads: BTreeMap<Pid, Thread>,
    pub processes: BTreeMap<Pid, Process>,
    /// Whether a signal may have woken any thread since the run was last idle.
    pub is_signalled: bool,
    /// Whether a faulty disk held a thread when the run was last idle.
    pub waits_for_faulty_disk: bool,
    /// The number of replies that frozen disks withhold.
    pub withheld: i64,
    /// The work of the programs on each machine, by the position of its control page.
    pub work: Vec<Work>,
    /// The processor time of the run so far, without overtime.
    pub used: Duration,
    /// The thread that kept the last scan from being idle. On a busy machine, it may wait long for its turn.
    running: Option<Pid>,
    /// The number of threads so far.
    serial: u64,
}

/// The processor time that the programs of a machine have used without a pause.
#[derive(Clone, Default)]
pub(super) struct Work {
    pub since_idle: Duration,
    /// The part of it in the current tick.
    pub since_tick: Duration,
    /// Whether the run counts as idle although these programs run.
    pub is_in_overtime: bool,
}

pub(super) struct Thread {
    pub process: Pid,
    /// Its position among the threads in the order of their starts, which pids lose when they wrap around.
    pub serial: u64,
    /// Its files in `/proc`: the function in which it sleeps, and its state.
    files: [Option<File>; 2],
    waits_for_own_machine: bool,
    /// Whether it only answers the requests to a faulty disk; `None` until it has slept, and so has its name.
    serves_disk: Option<bool>,
    uninterruptible_since: Option<Instant>,
}

pub(super) struct Process {
    /// The position of its control page.
    pub machine: usize,
    /// Whether it has executed a program, and so is no longer the harness.
    pub is_program: bool,
    clock: Option<ClockId>,
    /// Its processor time at the last look, and when the run was last idle.
    used: Duration,
    used_when_idle: Duration,
}

impl Census {
    pub(super) fn new(machines: usize) -> Self {
        Self { work: vec![Work::default(); machines], ..Self::default() }
    }

    /// Adds a thread, unless it is known. A new process belongs to the machine of its parent.
    pub(super) fn meet(&mut self, thread: Pid) {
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
            // It has already ended, and its parent reports its start only now.
            return;
        }
        let parent = self.processes.get(&field("PPid:"));
        let (machine, is_program) = parent.map_or((0, false), |parent| (parent.machine, parent.is_program));
        self.processes.entry(process).or_insert_with(|| Process {
            machine,
            is_program,
            clock: ClockId::pid_cpu_clock_id(process).ok(),
            used: Duration::ZERO,
            used_when_idle: Duration::ZERO,
        });
        let files =
            ["wchan", "stat"].map(|name| File::open(format!("/proc/{process}/task/{thread}/{name}")).ok());
        self.serial += 1;
        self.threads.insert(
            thread,
            Thread {
                process,
                serial: self.serial,
                files,
                waits_for_own_machine: false,
                serves_disk: None,
                uninterruptible_since: None,
            },
        );
    }

    pub(super) fn forget(&mut self, thread: Pid) {
        self.threads.remove(&thread);
        self.is_signalled |= self.processes.remove(&thread).is_some();
    }

    pub(super) fn process_of(&mut self, thread: Pid) -> Option<&mut Process> {
        self.processes.get_mut(&self.threads.get(&thread)?.process)
    }

    /// The process of a machine that has the most threads, or else the newest. It is the server, and not a script around it.
    pub(super) fn largest_process(&self, machine: usize) -> Option<Pid> {
        let own =
            self.processes.iter().filter(|(_, process)| process.machine == machine).map(|(&pid, _)| pid);
        own.max_by_key(|&pid| self.threads.values().filter(|thread| thread.process == pid).count())
    }

    /// Notes that the stepper has let a thread continue.
    pub(super) fn wake(&mut self, thread: Pid) {
        if let Some(thread) = self.threads.get_mut(&thread) {
            thread.waits_for_own_machine = false;
        }
    }

    /// Returns the processor time that the run has used since the last call, without overtime.
    pub(super) fn measure(&mut self) -> Duration {
        let mut sum = Duration::ZERO;
        for process in self.processes.values_mut() {
            let used = process.clock.and_then(|clock| clock.now().ok()).map_or(process.used, Duration::from);
            let added = used.saturating_sub(std::mem::replace(&mut process.used, used));
            if process.is_program {
                self.work[process.machine].since_idle += added;
                self.work[process.machine].since_tick += added;
            }
            if !process.is_in_overtime(&self.work) {
                sum += added;
            }
        }
        self.used += sum;
        sum
    }

    /// Whether all threads sleep, and none has run since the last [`measure`](Self::measure). Those in overtime do not count.
    pub(super) fn is_idle(&mut self) -> bool {
        if self
            .running
            .filter(|&running| !self.is_in_overtime(running))
            .and_then(|running| self.threads.get_mut(&running))
            .is_some_and(|thread| matches!(thread.examine(), State::Running))
        {
            return false;
        }
        self.running = None;
        let active: Vec<_> = self
            .processes
            .values()
            .filter(|process| process.used != process.used_when_idle)
            .map(|process| process.machine)
            .collect();
        let mut waits_for_faulty_disk = false;
        let mut waits_for_kernel = false;
        let (servers, others): (Vec<_>, Vec<_>) =
            self.threads.iter_mut().rev().partition(|(_, thread)| thread.serves_disk == Some(true));
        for (&id, thread) in others.into_iter().chain(servers) {
            // These are a third of all threads, and their work matters only to one that waits for it.
            if thread.serves_disk == Some(true) && !waits_for_faulty_disk && !waits_for_kernel {
                break;
            }
            if self.processes.get(&thread.process).is_some_and(|process| process.is_in_overtime(&self.work)) {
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
        waits_for_faulty_disk |= waits_for_kernel && self.withheld > 0;
        // A thread in a slow sync holds locks for which others wait, and that sync needs time to pass.
        if (waits_for_kernel && !waits_for_faulty_disk) || !self.measure().is_zero() {
            return false;
        }
        self.is_signalled = false;
        self.waits_for_faulty_disk = waits_for_faulty_disk;
        for process in self.processes.values_mut() {
            process.used_when_idle = process.used;
        }
        true
    }

    pub(super) fn is_in_overtime(&self, thread: Pid) -> bool {
        let process = self.threads.get(&thread).and_then(|thread| self.processes.get(&thread.process));
        process.is_some_and(|process| process.is_in_overtime(&self.work))
    }

    /// Whether a machine in overtime sleeps too, while the rest of the run is idle.
    pub(super) fn has_paused(&mut self, machine: usize) -> bool {
        let before = self.work[machine].since_idle;
        for thread in self.threads.values_mut() {
            if self.processes.get(&thread.process).is_some_and(|process| process.machine == machine)
                && matches!(thread.examine(), State::Running)
            {
                return false;
            }
        }
        self.measure();
        self.work[machine].since_idle == before
    }
}

impl Process {
    fn is_in_overtime(&self, work: &[Work]) -> bool {
        self.is_program && work[self.machine].is_in_overtime
    }
}

enum State {
    Running,
    Asleep,
    Uninterruptible,
    OnFaultyDisk,
}

impl Thread {
    fn examine(&mut self) -> State {
        let mut buffer = [0; 64];
        let function = str::from_utf8(self.read(0, &mut buffer)).unwrap_or_default();
        self.waits_for_own_machine =
            ["futex", "nanosleep", "signalfd"].iter().any(|name| function.contains(name));
        // The parent of a `vfork` waits for its child, although it cannot be interrupted.
        if self.waits_for_own_machine
            || ["poll", "fuse_dev", "pipe_read", "pipe_write", "more_packets", "kernel_clone"]
                .iter()
                .any(|name| function.contains(name))
        {
            return State::Asleep;
        }
        if function.contains("request_wait_answer") {
            return State::OnFaultyDisk;
        }
        // The state follows the name of the thread, which is in parentheses: see proc_pid_stat(5).
        match self.read(1, &mut buffer).rsplit(|&byte| byte == b')').next() {
            Some([_, b'R', ..]) => State::Running,
            Some([_, b'D', ..]) => State::Uninterruptible,
            _ => State::Asleep,
        }
    }

    fn read<'a>(&self, file: usize, buffer: &'a mut [u8]) -> &'a [u8] {
        let length = self.files[file].as_ref().and_then(|file| file.read_at(buffer, 0).ok());
        &buffer[..length.unwrap_or(0)]
    }
}
