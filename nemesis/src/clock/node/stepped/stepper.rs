//! The process that traces a stepped run. It repeats two things: wait until the run is idle, and wake one thread.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::ptrace;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::super::arguments::{Registers, SECOND_NS, timespec};
use super::super::inject::find_auxiliary;
use super::super::page::{Page, TICK_NS};
use super::super::timers::TimerId;
use super::super::tracee::Tracee;
use super::super::tracer::{Tracer, pending_events, seize_stopped};
use super::super::unreached::name;
use super::super::waits::Wait;
use super::breakpoints::{self, Breakpoints, SymbolCache};
use super::file_times::{self, FileTimes};
use super::idle::{Census, Work};
use super::processor::Processor;
use super::{ADVANCE, JOIN, PACE, SETTLE, SKIP, STAND, THREAD, ThreadMessage, WITHHOLD};
use crate::Rng;
use crate::clock::{Clock, FREE_COMPUTING, Notice};

/// A clock that runs alone moves at least this far at once. No limit applies then, and the timers of a JVM wake every tick.
const SOLO_TICKS_MIN: i64 = 10;
/// MONOTONIC at the start of every run: twelve days after a boot.
const UPTIME_S: i64 = 1_000_000;
/// After this processor time without a pause, a program may be waiting for its clock, so a tick passes.
const STRETCH: Duration = Duration::from_millis(500);
/// A tick also passes after this number of readings of a clock, which take a real machine at least that long.
const READINGS_PER_TICK: i64 = 50_000;
/// A program can also spin through traced calls, so its time is measured after this number of events.
const STRETCH_EVENTS: u32 = 256;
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
    file_times: Vec<FileTimes>,
    breakpoints: Vec<Breakpoints>,
    symbols: SymbolCache,
    /// The threads that are in one of [`file_times::CALLS`].
    in_file_call: BTreeSet<Pid>,
    /// The processor time after which a busy machine is in overtime.
    free_computing: Duration,
    /// The threads that have called `settle`.
    settling: VecDeque<Pid>,
    /// The machine whose clock runs alone, and its remaining ticks.
    solo: Option<(usize, i64)>,
    /// The sum of such ticks.
    solo_ticks: i64,
    elapsed_ns: i64,
    audited_ns: i64,
    is_standing: bool,
    /// The batches of events since the run was last idle.
    busy_events: u32,
    /// While time must not pass faster than real time, the real time that corresponds to the stepped one.
    paced: Option<Instant>,
    /// For how many further pauses the processor counts as shared with other work.
    contended: u32,
    processor: Processor,
    root: Pid,
    /// The exit status of the run.
    end: Option<i32>,
}

/// What is due. The order decides between things that are due at the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Alarm {
    Wait { serial: u64, thread: Pid },
    Timer(TimerId),
}

impl Stepper {
    pub(super) fn new(pages: &[Arc<Page>], seed: u64, date: u64) -> Self {
        set_origins(pages, seed, date);
        let machine = |(page, number): (&Arc<Page>, u64)| {
            (
                Tracer { page: Arc::clone(page), threads: Default::default(), timers: Default::default() },
                Rng::new(seed, number),
            )
        };
        let mut stepper = Self {
            machines: pages.iter().zip(0..).map(machine).collect(),
            census: Census::new(pages.len()),
            file_times: pages.iter().map(|_| FileTimes::default()).collect(),
            breakpoints: pages.iter().map(|_| Breakpoints::default()).collect(),
            symbols: SymbolCache::new(),
            in_file_call: BTreeSet::new(),
            free_computing: FREE_COMPUTING,
            settling: VecDeque::new(),
            solo: None,
            solo_ticks: 0,
            elapsed_ns: 0,
            audited_ns: 0,
            is_standing: false,
            busy_events: 0,
            paced: None,
            contended: 0,
            processor: Processor::new(),
            root: Pid::this(),
            end: None,
        };
        stepper.begin_tick();
        stepper
    }

    /// Steps the run of a child that stops itself. Afterwards, no process of it is left.
    pub(super) fn run(mut self, child: Pid) -> io::Result<i32> {
        self.root = child;
        let forwarded = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
        (forwarded | Signal::SIGCHLD).thread_block()?;
        self.processor.choose(child);
        for process in [Pid::this(), child] {
            set_preemptive(process, false);
        }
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
        ended
    }

    fn step(&mut self, forwarded: &SigSet) -> io::Result<i32> {
        let signals = SignalFd::with_flags(forwarded, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        seize_stopped(self.root)
            .map_err(|error| io::Error::other(format!("this machine refuses ptrace: {error}")))?;
        self.census.meet(self.root);
        loop {
            let is_idle = self.settle();
            if let Some(status) = self.end {
                return Ok(status);
            }
            self.account(is_idle);
            if let Ok(Some(signal)) = signals.read_signal() {
                self.is_standing = false;
                self.census.is_signalled = true;
                // The run needs some time to end in order, which a busy node must not hold up.
                self.free_computing = STRETCH;
                // A terminal sends its signals to the run too.
                if signal.ssi_code != libc::SI_KERNEL {
                    let _has_ended = kill(self.root, Signal::try_from(signal.ssi_signo as i32).ok());
                }
            } else if is_idle {
                if self.contended > 0 {
                    self.processor.evade(self.census.threads.keys().copied());
                }
                self.wake_next();
            } else {
                self.advance(TICK_NS);
                while let Some((0, _, machine, alarm)) = self.next_alarm(None) {
                    self.ring(machine, alarm);
                }
            }
            self.audit();
        }
    }

    /// Handles the events of the run until it is idle. Returns `false` if it has ended, or if a tick must pass first.
    fn settle(&mut self) -> bool {
        let mut futile = 0;

        while self.end.is_none() {
            self.pause(futile);

            let mut has_woken = false;
            for (thread, status) in pending_events(false).unwrap_or_default() {
                let is_in_overtime = self.census.is_in_overtime(thread);
                let _has_ended = self.handle(thread, status);
                has_woken |= !is_in_overtime;
            }
            if has_woken {
                futile = 0;
                self.busy_events += 1;
                if !self.busy_events.is_multiple_of(STRETCH_EVENTS) {
                    continue;
                }
            }
            self.census.measure();
            // A thread may have stopped before that measurement.
            if self.census.is_idle() && !has_event() {
                self.busy_events = 0;
                return true;
            }
            for ((tracer, _), work) in self.machines.iter().zip(&self.census.work) {
                let polls_clock = !work.is_in_overtime && tracer.page.readings() > READINGS_PER_TICK;
                if polls_clock || work.since_tick > STRETCH {
                    return false;
                }
            }
            futile += 1;
        }
        false
    }

    /// Begins and ends the overtime of each machine, and shows the run how long it has been busy.
    fn account(&mut self, is_idle: bool) {
        for machine in 0..self.machines.len() {
            let Work { since_idle, is_in_overtime, .. } = self.census.work[machine];
            if is_idle && (!is_in_overtime || (self.census.has_paused(machine) && !has_event())) {
                self.census.work[machine] = Work::default();
            } else if !is_in_overtime && since_idle >= self.free_computing {
                self.census.work[machine].is_in_overtime = true;
                // Otherwise, each thread that wakes would wait for the end of a time slice of that machine.
                for &thread in self.census.threads.keys().chain([&Pid::this()]) {
                    set_preemptive(thread, !self.census.is_in_overtime(thread));
                }
            }
            self.machines[machine].0.page.set_busy(self.census.work[machine].since_idle);
        }
    }

    /// The ticks that may pass now. A machine in overtime gets as much processor time as it would on a processor of its own,
    /// whatever the load is.
    fn ticks_allowed(&self) -> i64 {
        let in_overtime = self.census.work.iter().filter(|work| work.is_in_overtime);
        in_overtime.map(|work| work.since_tick.as_nanos() as i64 / TICK_NS).min().unwrap_or(i64::MAX)
    }

    /// Lets the run use the processor. To yield is fastest, but it gives any other work a whole time slice.
    fn pause(&mut self, futile: u64) {
        if self.census.work.iter().any(|work| work.is_in_overtime) {
            self.contended = self.contended.max(2);
        }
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
            // A node can also spin by starting processes that end at once.
            if self.census.processes.contains_key(&thread) {
                self.census.measure();
            }
            self.census.forget(thread);
            self.in_file_call.remove(&thread);
            for ((tracer, _), breakpoints) in self.machines.iter_mut().zip(&mut self.breakpoints) {
                tracer.ended(thread, status);
                breakpoints.forget(thread);
            }
            if thread == self.root {
                self.end = Some(if libc::WIFEXITED(status) {
                    libc::WEXITSTATUS(status)
                } else {
                    crate::os::memory::status_after(libc::WTERMSIG(status))
                });
            }
            return Ok(());
        }
        self.census.meet(thread);
        self.census.wake(thread);
        let pid = self.census.threads.get(&thread).ok_or(io::ErrorKind::NotFound)?.process;
        let process = self.census.process_of(thread).ok_or(io::ErrorKind::NotFound)?;
        let machine = process.machine;
        let tracee = Tracee(thread);
        match status >> 16 {
            // No other stop can precede the return of the call.
            0 if self.in_file_call.remove(&thread) => {
                let _is_unmapped = self.file_times[machine].convert(tracee);
                return Ok(ptrace::cont(thread, None)?);
            }
            0 if libc::WSTOPSIG(status) == libc::SIGTRAP && self.breakpoints[machine].hit(tracee, pid)? => {
                return self.resume_unless_paused(machine, thread);
            }
            libc::PTRACE_EVENT_CLONE | libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_VFORK => {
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
                    call if file_times::CALLS.contains(&call) => {
                        self.in_file_call.insert(thread);
                        return Ok(ptrace::syscall(thread, None)?);
                    }
                    libc::SYS_kill | libc::SYS_pidfd_send_signal => self.census.is_signalled = true,
                    call => {
                        if let Some((_, name)) = breakpoints::CALLS.iter().find(|(number, _)| *number == call)
                        {
                            self.breakpoints[machine].call(thread, pid, name);
                            return self.resume_unless_paused(machine, thread);
                        }
                    }
                }
            }
            _ => {}
        }
        self.machines[machine].0.stopped(thread, libc::WSTOPSIG(status), status >> 16)
    }

    fn resume_unless_paused(&mut self, machine: usize, thread: Pid) -> io::Result<()> {
        let tracer = &mut self.machines[machine].0;
        if !self.breakpoints[machine].is_paused(thread) {
            return tracer.resume(thread, 0);
        }
        // Its last wait has ended, so the timeout of that wait must not interrupt it.
        tracer.threads.entry(thread).or_default().wait = None;
        Ok(())
    }

    /// Performs the command at this address of the run, and replaces it by the report.
    fn command_thread(&mut self, machine: usize, run: Tracee, address: u64) -> io::Result<()> {
        let mut message: ThreadMessage = [0; _];
        run.read(address, &mut message)?;
        let command = postcard::from_bytes(&message).map_err(io::Error::other)?;
        let server = self.census.largest_process(machine);
        let (report, released) = self.breakpoints[machine].perform(&command, server, &mut self.symbols);
        if let Some(thread) = released {
            self.census.wake(thread);
            let _has_ended = self.machines[machine].0.resume(thread, 0);
        }
        run.write(address, postcard::to_slice(&report, &mut message).map_err(io::Error::other)?)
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
                if self.paced.is_some() && registers.rdx != 0 {
                    self.processor.release();
                }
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
                if is_free
                    && ticks <= self.ticks_allowed()
                    && self.next_alarm(None).is_none_or(|(due, ..)| due > ticks)
                {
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
            THREAD => self.command_thread(machine, tracee, registers.r10)?,
            WITHHOLD => self.census.withheld += registers.rdx.cast_signed(),
            _ => {}
        }
        Ok(ptrace::cont(tracee.0, None)?)
    }

    /// Wakes one thread: that of a node whose timeout is due, or else one that settles, or else the one with the next timeout.
    fn wake_next(&mut self) {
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
            (Some((0, false, machine, alarm)), _) => self.ring(machine, alarm),
            (_, Some(&thread)) => {
                self.settling.pop_front();
                let _has_ended = ptrace::cont(thread, None);
            }
            (Some((ticks, ..)), None) if ticks > self.ticks_allowed() => {
                self.advance(self.ticks_allowed() * TICK_NS);
                std::thread::sleep(Duration::from_millis(1));
            }
            (Some((ticks, _, machine, alarm)), None) => {
                if let Some(real) = &mut self.paced {
                    *real += Duration::from_nanos((ticks * TICK_NS) as u64);
                    std::thread::sleep(real.saturating_duration_since(Instant::now()));
                }
                self.advance(ticks * TICK_NS);
                self.ring(machine, alarm);
            }
            // The run waits for something outside, such as the reader of its output.
            (None, None) => std::thread::sleep(Duration::from_millis(1)),
        }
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

    fn ring(&mut self, machine: usize, alarm: Alarm) {
        let tracer = &mut self.machines[machine].0;
        match alarm {
            Alarm::Timer(id) => {
                if let Err(error) = tracer.timers.expire(id) {
                    self.object(format!(
                        "{} has a timerfd, which this kernel cannot step: {error}",
                        name(id.0)
                    ));
                }
            }
            Alarm::Wait { thread, .. } => {
                if let Some(wait) = tracer.threads.get_mut(&thread).and_then(|traced| traced.wait.as_mut()) {
                    wait.is_expired = true;
                }
                self.census.wake(thread);
                let _has_ended = ptrace::interrupt(thread);
            }
        }
    }

    fn advance(&mut self, time_ns: i64) {
        if time_ns > 0 {
            self.elapsed_ns += time_ns;
            self.begin_tick();
        }
    }

    fn begin_tick(&mut self) {
        for (machine, (Tracer { page, .. }, _)) in self.machines.iter().enumerate() {
            page.set_ticks(self.elapsed_ns / TICK_NS);
            self.census.work[machine].since_tick = Duration::ZERO;
            if let Some(mapping) = page.mapping_of_timers(libc::CLOCK_REALTIME) {
                self.file_times[machine].tick(mapping.base_fake_ns);
            }
        }
    }

    /// Objects if a node has a timer that runs in real time, which could make a correct node look stuck, or if the run is too slow.
    fn audit(&mut self) {
        let stepped = Duration::from_nanos((self.elapsed_ns + self.solo_ticks * TICK_NS) as u64);
        if self.census.used > BOOT_COST_MAX + stepped * COST_MAX && !self.is_standing {
            let used = std::mem::take(&mut self.census.used);
            self.object(format!(
                "the nodes are hardly ever idle: {:.0} s of their time took {:.0} s of a processor",
                stepped.as_secs_f64(),
                used.as_secs_f64()
            ));
        }
        if self.elapsed_ns < self.audited_ns + AUDIT_NS {
            return;
        }
        self.audited_ns = self.elapsed_ns;
        for (machine, (tracer, _)) in self.machines.iter().enumerate().skip(1) {
            let processes = self.census.processes.iter().filter(|(_, process)| process.machine == machine);
            if let Some(reason) =
                tracer.page.unreached.by_faults(&Vec::from_iter(processes.map(|(&pid, _)| pid))).pop_first()
            {
                self.object(reason);
            }
        }
    }

    /// Tells the run why it should end. The reason concerns all nodes, so it goes to the first one.
    fn object(&self, reason: String) {
        self.machines[1].0.page.notify(&Notice::NotSteppable(reason));
    }
}

/// Sets the clocks as well as NTP would: the nodes are a few milliseconds apart, and no two show the same millisecond or the same
/// last digits. Nodes that seed their election timeouts from equal clocks would split every vote.
fn set_origins(pages: &[Arc<Page>], seed: u64, date: u64) {
    let mut rng = Rng::new(seed, pages.len() as u64);
    let date_s = date.clamp(1, u32::MAX.into()).cast_signed();
    for (clock, origin_s) in [(Clock::Monotonic, UPTIME_S), (Clock::Realtime, date_s)] {
        pages[0].set_origin(clock, origin_s * SECOND_NS);
        let mut nodes = pages[1..].to_vec();
        nodes.shuffle(&mut rng);
        for (page, ticks) in nodes.iter().zip(0..) {
            page.set_origin(clock, origin_s * SECOND_NS + ticks * TICK_NS + rng.random_range(0..1000));
        }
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

/// Sets whether a thread that wakes takes the processor from the running one. Since Linux 6.12, that needs a shorter time slice.
fn set_preemptive(thread: Pid, is_preemptive: bool) {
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
