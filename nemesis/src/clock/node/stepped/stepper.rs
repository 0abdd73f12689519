//! The process that traces a stepped run. It repeats two things: wait until the run is idle, and wake one thread.

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::ptrace;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use rand::RngExt;

use super::super::arguments::{Registers, SECOND_NS, timespec};
use super::super::inject::find_auxiliary;
use super::super::page::Page;
use super::super::timers::TimerId;
use super::super::tracee::Tracee;
use super::super::tracer::{Tracer, pending_events, seize_stopped};
use super::super::unreached::name;
use super::super::waits::Wait;
use super::idle::Census;
use super::{ADVANCE, GIVE_UP, JOIN, PACE, SETTLE, SKIP, STAND};
use crate::Rng;
use crate::clock::Clock;

/// The clocks show whole milliseconds. A program that rounds the rest of a timeout down would otherwise poll forever.
const TICK_NS: i64 = 1_000_000;
/// A clock that runs alone moves at least this far at once. No limit applies then, and the timers of a JVM wake every tick.
const SOLO_TICKS_MIN: i64 = 10;
/// The readings at the start of every run: twelve days after a boot, and 2027-01-01. Some programs seed their random numbers with them.
const ORIGINS_S: [(Clock, i64); 2] = [(Clock::Monotonic, 1_000_000), (Clock::Realtime, 1_798_761_600)];
/// After this processor time without a pause, a program may be waiting for its clock, so a tick passes.
const STRETCH: Duration = Duration::from_millis(500);
/// A program that needs more in such stretches never becomes idle. The start of a JVM takes a few seconds.
const SPIN_MAX: Duration = Duration::from_secs(10);
/// A program can also spin through traced calls, so its time is measured after this number of events.
const STRETCH_EVENTS: u32 = 256;
/// Short-lived processes cannot be measured. A node that starts this number without a pause never becomes idle.
const SPIN_STARTS_MAX: u32 = 2000;
/// A run may use this processor time, and this multiple of its stepped time. A more costly one would seem to hang.
const BOOT_COST_MAX: Duration = Duration::from_secs(90);
const COST_MAX: u32 = 10;
/// The stepped time between two searches for timers that are out of reach.
const AUDIT_NS: i64 = 2 * SECOND_NS;
/// How long the monitor of an idle program in Go may oversleep.
const OVERSLEEP_NS: i64 = SECOND_NS;
/// Later deadlines stand for "never": a month.
const HORIZON_NS: i64 = 30 * 86_400 * SECOND_NS;

pub(super) struct Stepper {
    /// For each control page, the waits of its threads and the source of their random bytes.
    machines: Vec<(Tracer, Rng)>,
    census: Census,
    /// The threads that have called `settle`.
    settling: VecDeque<Pid>,
    /// The machine whose clock runs alone, and its remaining ticks.
    solo: Option<(usize, i64)>,
    /// The sum of such ticks.
    solo_ticks: i64,
    elapsed_ns: i64,
    audited_ns: i64,
    is_standing: bool,
    /// The batches of events, and the new processes and threads, since the run was last idle.
    busy_events: u32,
    busy_starts: u32,
    /// While time must not pass faster than real time, the real time that corresponds to the stepped one.
    paced: Option<Instant>,
    /// For how many further pauses the processor counts as shared with other work.
    contended: u32,
    /// The claim to the processor of the run. It ends when the run leaves the processor idle.
    claim: Option<UnixDatagram>,
    root: Pid,
    /// The exit status of the run, or why it cannot be stepped.
    end: Option<io::Result<i32>>,
}

/// What is due. The order decides between things that are due at the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Alarm {
    Wait { serial: u64, thread: Pid },
    Timer(TimerId),
}

impl Stepper {
    pub(super) fn new(pages: &[Arc<Page>], seed: u64) -> Self {
        let machine = |(page, number): (&Arc<Page>, u64)| {
            (
                Tracer { page: Arc::clone(page), threads: Default::default(), timers: Default::default() },
                Rng::new(seed, number),
            )
        };
        let mut stepper = Self {
            machines: pages.iter().zip(0..).map(machine).collect(),
            census: Census::default(),
            settling: VecDeque::new(),
            solo: None,
            solo_ticks: 0,
            elapsed_ns: 0,
            audited_ns: 0,
            is_standing: false,
            busy_events: 0,
            busy_starts: 0,
            paced: None,
            contended: 0,
            claim: None,
            root: Pid::this(),
            end: None,
        };
        stepper.advance(0);
        stepper
    }

    /// Steps the run of a child that stops itself. Afterwards, no process of it is left, and this one is as it was before.
    pub(super) fn run(mut self, child: Pid) -> io::Result<i32> {
        self.root = child;
        let processors = sched_getaffinity(Pid::this())?;
        let forwarded = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
        let mask = (forwarded | Signal::SIGCHLD).thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        self.claim = share_one_processor(child, &processors);
        let ended = self.step(&forwarded);
        let mut left: Vec<_> =
            self.census.processes.keys().copied().chain(ended.is_err().then_some(child)).collect();
        loop {
            for &process in &left {
                let _has_ended = kill(process, Signal::SIGKILL);
            }
            let Some(events) = pending_events(true) else { break };
            left = events
                .into_iter()
                .filter(|(_, status)| libc::WIFSTOPPED(*status))
                .map(|(thread, _)| thread)
                .collect();
        }
        sched_setaffinity(Pid::this(), &processors)?;
        set_policy(Pid::this(), libc::SCHED_OTHER);
        if ended.is_err() {
            mask.thread_set_mask()?;
        }
        ended
    }

    fn step(&mut self, forwarded: &SigSet) -> io::Result<i32> {
        let signals = SignalFd::with_flags(forwarded, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        seize_stopped(self.root)
            .map_err(|error| io::Error::other(format!("this machine refuses ptrace: {error}")))?;
        self.census.meet(self.root);
        loop {
            let is_idle = self.settle();
            if let Some(end) = self.end.take() {
                return end;
            }
            if let Some(signal) = signals.read_signal()? {
                self.is_standing = false;
                self.census.is_signalled = true;
                // A terminal sends its signals to the run too.
                if signal.ssi_code != libc::SI_KERNEL {
                    kill(self.root, Signal::try_from(signal.ssi_signo as i32)?)?;
                }
            } else if is_idle {
                self.wake_next()?;
            } else {
                self.advance(TICK_NS);
                while let Some((0, _, machine, alarm)) = self.next_alarm(None) {
                    self.ring(machine, alarm)?;
                }
            }
            self.audit()?;
        }
    }

    /// Handles the events of the run until it is idle. Returns `false` if it has ended, or if a program spins.
    fn settle(&mut self) -> bool {
        let mut futile = 0;

        while self.end.is_none() {
            self.pause(futile);

            if let Some((pid, process)) = self.census.spinning(STRETCH) {
                if process.spun > SPIN_MAX {
                    self.end = Some(Err(io::Error::other(format!("{} never becomes idle", name(pid)))));
                }
                return false;
            }
            if let Some(events) = pending_events(false) {
                for (thread, status) in events {
                    let _has_ended = self.handle(thread, status);
                }
                futile = 0;
                self.busy_events += 1;
                if self.busy_events.is_multiple_of(STRETCH_EVENTS) {
                    self.census.measure();
                }
                if self.busy_starts >= SPIN_STARTS_MAX {
                    return false;
                }
                continue;
            }
            self.census.measure();
            // A thread may have stopped before that measurement.
            if self.census.is_idle() && !has_event() {
                self.busy_events = 0;
                self.busy_starts = 0;
                return true;
            }
            futile += 1;
        }
        false
    }

    /// Lets the run use the processor. To yield is fastest, but it gives any other work a whole time slice.
    fn pause(&mut self, futile: u64) {
        if self.contended > 0 || futile > 8 {
            self.contended = self.contended.saturating_sub(1);
            // Each event of a traced thread comes with a SIGCHLD, but a thread that falls asleep has none.
            let limit = libc::timespec {
                tv_sec: 0,
                tv_nsec: 20_000
                    << (if self.contended > 0 { futile } else { futile.saturating_sub(8) }).min(6),
            };
            // SAFETY: the call only reads the set and the time.
            unsafe {
                libc::sigtimedwait(
                    SigSet::from(Signal::SIGCHLD).as_ref(),
                    std::ptr::null_mut(),
                    &raw const limit,
                )
            };
            return;
        }
        let began = Instant::now();
        std::thread::yield_now();
        let excess = began.elapsed().saturating_sub(Duration::from_millis(1));
        if !excess.is_zero() && excess > self.census.measure() {
            self.contended = 100;
        }
    }

    fn handle(&mut self, thread: Pid, status: i32) -> io::Result<()> {
        if !libc::WIFSTOPPED(status) {
            self.census.forget(thread);
            for (tracer, _) in &mut self.machines {
                tracer.threads.remove(&thread);
            }
            if thread == self.root {
                self.end = Some(Ok(if libc::WIFEXITED(status) {
                    libc::WEXITSTATUS(status)
                } else {
                    128 + libc::WTERMSIG(status)
                }));
            }
            return Ok(());
        }
        self.census.meet(thread);
        self.census.wake(thread);
        let process = self.census.process_of(thread).ok_or(io::ErrorKind::NotFound)?;
        let machine = process.machine;
        let tracee = Tracee(thread);
        match status >> 16 {
            libc::PTRACE_EVENT_CLONE | libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_VFORK => {
                self.busy_starts += 1;
                self.census.meet(Pid::from_raw(ptrace::getevent(thread)? as i32));
            }
            libc::PTRACE_EVENT_EXEC => {
                process.is_program = true;
                // The hook reports a program whose stack cannot be read.
                let _ = find_auxiliary(tracee, libc::AT_RANDOM)
                    .and_then(|(_, address)| self.write_random(machine, tracee, address, 16));
            }
            libc::PTRACE_EVENT_SECCOMP => {
                let is_program = process.is_program;
                let registers = tracee.registers()?;
                match registers.orig_rax as i64 {
                    libc::SYS_getppid => return self.serve(tracee, &registers),
                    libc::SYS_clock_gettime => {
                        let written =
                            tracee.write(registers.rsi, &timespec(self.machines[0].0.page.stamp_ns()));
                        return answer(tracee, registers, written.ok().and(Some(0)));
                    }
                    libc::SYS_getrandom if is_program => {
                        return answer(
                            tracee,
                            registers,
                            self.write_random(machine, tracee, registers.rdi, registers.rsi).ok(),
                        );
                    }
                    libc::SYS_fsync | libc::SYS_fdatasync if is_program => {
                        return answer(tracee, registers, Some(0));
                    }
                    libc::SYS_kill | libc::SYS_pidfd_send_signal => self.census.is_signalled = true,
                    _ => {}
                }
            }
            _ => {}
        }
        self.machines[machine].0.stopped(thread, libc::WSTOPSIG(status), status >> 16)
    }

    /// Returns the number of bytes. Like the kernel, it may write fewer than were requested.
    fn write_random(&mut self, machine: usize, tracee: Tracee, address: u64, length: u64) -> io::Result<u64> {
        let mut bytes = vec![0_u8; length.min(1 << 25) as usize];
        self.machines[machine].1.fill(&mut bytes[..]);
        tracee.write(address, &bytes).map(|()| bytes.len() as u64)
    }

    /// Handles a call of the run.
    fn serve(&mut self, tracee: Tracee, registers: &Registers) -> io::Result<()> {
        let machine = self
            .machines
            .iter()
            .position(|(tracer, _)| tracer.page.descriptor().as_raw_fd() as u64 == registers.rdx)
            .unwrap_or(0);
        match registers.rsi {
            PACE => {
                self.claim.take_if(|_| self.paced.is_some() && registers.rdx != 0);
                self.paced = (registers.rdx != 0).then(Instant::now);
            }
            STAND => self.is_standing = true,
            SETTLE => {
                self.settling.push_back(tracee.0);
                return Ok(());
            }
            SKIP => {
                let ticks = registers.r10 as i64;
                let is_free = self.settling.is_empty() && self.paced.is_none() && !self.is_standing;
                if is_free && self.next_alarm(None).is_none_or(|(due, ..)| due > ticks) {
                    self.advance(ticks * TICK_NS);
                }
            }
            JOIN => self.census.process_of(tracee.0).ok_or(io::ErrorKind::NotFound)?.machine = machine,
            ADVANCE => {
                self.solo = Some((machine, registers.r10 as i64));
                self.solo_ticks += registers.r10 as i64;
                self.settling.push_back(tracee.0);
                return Ok(());
            }
            GIVE_UP => {
                let mut reason = vec![0; registers.r10.min(4096) as usize];
                tracee.read(registers.rdx, &mut reason)?;
                self.end = Some(Err(io::Error::other(String::from_utf8_lossy(&reason))));
                return Ok(());
            }
            _ => {}
        }
        Ok(ptrace::cont(tracee.0, None)?)
    }

    /// Wakes one thread: that of a node whose timeout is due, or else one that settles, or else the one with the next timeout.
    fn wake_next(&mut self) -> io::Result<()> {
        if let Some((machine, left)) = self.solo.take() {
            let next = self.next_alarm(Some(machine)).filter(|(ticks, ..)| *ticks <= left);
            let ticks = next
                .map_or(left, |(ticks, ..)| if ticks == 0 { 0 } else { ticks.max(SOLO_TICKS_MIN).min(left) });
            self.machines[machine].0.page.run_ahead(ticks * TICK_NS);
            if let Some((.., alarm)) = next {
                self.solo = Some((machine, left - ticks));
                return self.ring(machine, alarm);
            }
        }
        match (self.next_alarm(None), self.settling.front()) {
            _ if self.is_standing => std::thread::sleep(Duration::from_millis(10)),
            (Some((0, false, machine, alarm)), _) => self.ring(machine, alarm)?,
            (_, Some(&thread)) => {
                self.settling.pop_front();
                let _has_ended = ptrace::cont(thread, None);
            }
            (Some((ticks, _, machine, alarm)), None) => {
                if let Some(real) = &mut self.paced {
                    *real += Duration::from_nanos((ticks * TICK_NS) as u64);
                    std::thread::sleep(real.saturating_duration_since(Instant::now()));
                }
                self.advance(ticks * TICK_NS);
                self.ring(machine, alarm)?;
            }
            // The run waits for something outside, such as the reader of its output.
            (None, None) => std::thread::sleep(Duration::from_millis(1)),
        }
        Ok(())
    }

    /// Returns the first alarm: the ticks until it is due, whether it belongs to no node, and its machine. With `solo`, only
    /// the MONOTONIC clock of that machine counts.
    fn next_alarm(&self, solo: Option<usize>) -> Option<(i64, bool, usize, Alarm)> {
        let mut alarms = Vec::new();
        for (machine, (Tracer { page, threads, timers }, _)) in self.machines.iter().enumerate() {
            let process_of = |thread| self.census.threads.get(&thread).map(|known| known.process);
            let waits = threads.iter().filter_map(|(&thread, traced)| {
                let wait = traced.wait.as_ref().filter(|wait| !wait.is_expired)?;
                let (clock, mut due_ns) = wait.due?;
                // The naps of Go are a third of all wakeups. They matter only while a system call keeps the program from its work.
                let is_polling = || {
                    threads.iter().any(|(&other, traced)| {
                        traced.wait.as_ref().is_some_and(Wait::polls)
                            && process_of(other) == process_of(thread)
                    })
                };
                if wait.is_nap && !self.census.waits_for_faulty_disk && is_polling() {
                    due_ns += OVERSLEEP_NS;
                }
                Some((
                    Alarm::Wait { serial: self.census.threads.get(&thread)?.serial, thread },
                    (clock, due_ns),
                ))
            });
            for (alarm, (clock, fake_ns)) in
                waits.chain(timers.due().map(|(id, due)| (Alarm::Timer(id), due)))
            {
                let due_ns = page.mapping(clock).map_or(fake_ns, |mapping| mapping.real_ns(fake_ns));
                let left_ns =
                    page.stepped_ns(clock).map_or(HORIZON_NS, |now_ns| due_ns.saturating_sub(now_ns).max(0));
                if left_ns < HORIZON_NS
                    && solo.is_none_or(|solo| solo == machine && Clock::Monotonic.ids().contains(&clock))
                {
                    alarms.push(((left_ns + TICK_NS - 1) / TICK_NS, machine == 0, machine, alarm));
                }
            }
        }
        alarms.into_iter().min()
    }

    fn ring(&mut self, machine: usize, alarm: Alarm) -> io::Result<()> {
        let tracer = &mut self.machines[machine].0;
        match alarm {
            Alarm::Timer(id) => tracer.timers.expire(id).map_err(|error| {
                io::Error::other(format!(
                    "{} has a timerfd, which this kernel cannot step: {error}",
                    name(id.0)
                ))
            })?,
            Alarm::Wait { thread, .. } => {
                if let Some(wait) = tracer.threads.get_mut(&thread).and_then(|traced| traced.wait.as_mut()) {
                    wait.is_expired = true;
                }
                self.census.wake(thread);
                let _has_ended = ptrace::interrupt(thread);
            }
        }
        Ok(())
    }

    fn advance(&mut self, time_ns: i64) {
        self.elapsed_ns += time_ns;
        for (tracer, _) in &self.machines {
            for (clock, origin_s) in ORIGINS_S {
                tracer.page.set_stepped(clock, origin_s * SECOND_NS + self.elapsed_ns);
            }
        }
    }

    /// Fails if a node has a timer that runs in real time, which could make a correct node look stuck, or if the run is too slow.
    fn audit(&mut self) -> io::Result<()> {
        if self.busy_starts >= SPIN_STARTS_MAX {
            return Err(io::Error::other("a node never becomes idle"));
        }
        let stepped = Duration::from_nanos((self.elapsed_ns + self.solo_ticks * TICK_NS) as u64);
        if self.census.used > BOOT_COST_MAX + stepped * COST_MAX && !self.is_standing {
            return Err(io::Error::other(format!(
                "the nodes are hardly ever idle: {:.0} s of their time took {:.0} s of a processor",
                stepped.as_secs_f64(),
                self.census.used.as_secs_f64()
            )));
        }
        if self.elapsed_ns < self.audited_ns + AUDIT_NS {
            return Ok(());
        }
        self.audited_ns = self.elapsed_ns;
        for (machine, (tracer, _)) in self.machines.iter().enumerate().skip(1) {
            let processes = self.census.processes.iter().filter(|(_, process)| process.machine == machine);
            if let Some(reason) =
                tracer.page.unreached.by_faults(&Vec::from_iter(processes.map(|(&pid, _)| pid))).pop_first()
            {
                return Err(io::Error::other(reason));
            }
        }
        Ok(())
    }
}

fn has_event() -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT | WaitPidFlag::__WALL;
    waitid(Id::All, flags) != Ok(WaitStatus::StillAlive)
}

/// Skips the system call of a thread, and gives it this result. Without one, the kernel performs the call, and reports the bad address.
fn answer(tracee: Tracee, registers: Registers, result: Option<u64>) -> io::Result<()> {
    if let Some(rax) = result {
        tracee.set_registers(Registers { orig_rax: u64::MAX, rax, ..registers })?;
    }
    Ok(ptrace::cont(tracee.0, None)?)
}

/// Moves the stepper and the run to one processor, on which a thread that wakes does not preempt the running one. That makes
/// steps faster and more repeatable. Parallel runs choose different processors, as long as they keep the returned socket.
fn share_one_processor(child: Pid, allowed: &CpuSet) -> Option<UnixDatagram> {
    let processors: Vec<_> =
        (0..CpuSet::count()).filter(|&processor| allowed.is_set(processor) == Ok(true)).collect();
    for (turn, &processor) in processors.iter().cycle().take(4096).enumerate() {
        let Ok(claim) = claim(processor, turn / processors.len()) else { continue };
        let mut one = CpuSet::new();
        one.set(processor).ok()?;
        for process in [Pid::this(), child] {
            sched_setaffinity(process, &one).ok()?;
            set_policy(process, libc::SCHED_BATCH);
        }
        return Some(claim);
    }
    None
}

fn claim(processor: usize, turn: usize) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("harness-processor-{processor}-{turn}"))?)
}

/// The number of processors of this process that stepped runs keep busy.
pub fn claimed_processors() -> usize {
    let allowed = sched_getaffinity(Pid::this()).unwrap_or_default();
    (0..CpuSet::count())
        .filter(|&processor| allowed.is_set(processor) == Ok(true) && claim(processor, 0).is_err())
        .count()
}

fn set_policy(process: Pid, policy: i32) {
    // SAFETY: the call only reads the priority, which is the only field of its parameters. A failure costs only speed.
    unsafe { libc::syscall(libc::SYS_sched_setscheduler, process.as_raw(), policy, &0_i32) };
}
