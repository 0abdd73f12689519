//! Stepped time: all clocks of a run stand still while any of its threads can run, and then jump to the next timeout.
//!
//! ```text
//! stepper ──traces──▶ the run: clients, nemesis, switch, disks ──starts──▶ nodes, client programs, commands
//!    └── waits until all of them sleep, and then ends the one wait that is due first
//! ```
//!
//! The harness itself lives in this time, like its nodes. So every fault, client and receipt works as in real time, computing takes
//! no time, and waiting costs nothing. A thread that wants to see all effects of what it has just done calls [`settle`].
//!
//! A machine that has computed for [`FREE_COMPUTING`](crate::clock::FREE_COMPUTING) without a pause is *in overtime*. Until it
//! sleeps again, the others no longer wait for it, and time passes as fast as it uses the processor. So a run always reaches its
//! end. The stepper never ends a run, and judges nothing: it only sends [notices](crate::clock::Notice).
//!
//! Each node has its own control page, on which faults skew its clocks against the stepped time. Everything else shares
//! page 0. The threads within a process are still scheduled by the kernel, so two runs can differ.

mod breakpoints;
mod file_times;
mod idle;
mod processor;
mod stepper;
mod symbols;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::personality::{self, Persona};
use nix::sys::signal::{Signal, raise};
use nix::unistd::{ForkResult, Pid, fork};

use super::arguments::SECOND_NS;
use super::filter::{self, Timed};
use super::inject::read_vdso;
use super::page::Page;
use super::tracee::Tracee;
use crate::clock::{Child, Clock, ClusterTime};
pub use breakpoints::{ThreadCommand, ThreadReport};
use stepper::Stepper;

/// The run calls the stepper through `getppid`, which every container allows, with this first argument.
const CALL: i32 = 0x5354_4550;
const SETTLE: u64 = 1;
const JOIN: u64 = 2;
const STAND: u64 = 3;
const WITHHOLD: u64 = 4;
const ADVANCE: u64 = 5;
const PACE: u64 = 6;
const SKIP: u64 = 7;
const THREAD: u64 = 8;

/// The memory in which the run passes a [`ThreadCommand`], and gets its [`ThreadReport`].
type ThreadMessage = [u8; 1024];

/// What the stepper sees in addition to waits. A signal can wake a thread of another process.
const FURTHER_CALLS: &[(i64, Timed)] = &[
    (libc::SYS_getppid, Timed::IfEqual(0, CALL)),
    (libc::SYS_clock_gettime, Timed::IfEqual(0, libc::CLOCK_MONOTONIC)),
    (libc::SYS_getrandom, Timed::Always),
    (libc::SYS_kill, Timed::Always),
    (libc::SYS_pidfd_send_signal, Timed::Always),
];

/// The control pages, in a process that is stepped.
static PAGES: OnceLock<Vec<Arc<Page>>> = OnceLock::new();

/// Whether the nodes must start so that single threads of them can be paused.
static PAUSES_THREADS: AtomicBool = AtomicBool::new(false);

/// Continues in a child process whose time is stepped. This process becomes the stepper, and ends with the status of the child.
/// Call it before any thread is started. The seed determines the random bytes that programs get from the kernel, and the
/// offsets of the clocks. The time of day begins at `date`, in seconds since 1970.
/// Unless the run `has_disks` that can lose data, the syncs of programs are skipped, because they would only make it wait.
///
/// # Errors
///
/// The machine does not allow stepping. No node has been started then.
pub fn enter(nodes: usize, seed: u64, date: u64, has_disks: bool) -> io::Result<()> {
    let page = |machine| Page::new(ClusterTime { machine, ..ClusterTime::new(1) }).map(Arc::new);
    let pages = (0..=nodes).map(page).collect::<io::Result<Vec<_>>>()?;
    let stepper = Stepper::new(&pages, seed, date);
    let parent = Pid::this();
    // SAFETY: the process has one thread.
    if let ForkResult::Parent { child } = unsafe { fork() }? {
        std::process::exit(stepper.run(child)?);
    }
    // If a signal ends the stepper before it traces this process, nothing would continue it, and it would hold its pipes open.
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    raise(if Pid::parent() == parent { Signal::SIGSTOP } else { Signal::SIGKILL })?;
    prepare(pages, has_disks)
}

fn prepare(pages: Vec<Arc<Page>>, has_disks: bool) -> io::Result<()> {
    let mut calls = FURTHER_CALLS.to_vec();
    if !has_disks {
        calls.extend([(libc::SYS_fsync, Timed::Always), (libc::SYS_fdatasync, Timed::Always)]);
    }

    // Some programs order things by their addresses. A container may refuse this.
    let _ = personality::set(Persona::ADDR_NO_RANDOMIZE);
    filter::install(&mut filter::program(&calls))?;
    for page in PAGES.get_or_init(|| pages) {
        fcntl(page.descriptor(), FcntlArg::F_SETFD(FdFlag::empty()))?;
    }
    // The C library of this process has long found the vDSO, so its function is overwritten: `mov rax, ADDRESS; jmp rax`.
    // SAFETY: the call takes only an integer.
    let vdso = unsafe { libc::getauxval(libc::AT_SYSINFO_EHDR) };
    let offset =
        read_vdso(Tracee(Pid::this()), vdso)?.find("clock_gettime").ok_or(io::ErrorKind::NotFound)?;
    let jump = [&[0x48, 0xb8][..], &(own_clock as *const () as u64).to_le_bytes(), &[0xff, 0xe0]].concat();
    File::options().write(true).open("/proc/self/mem")?.write_all_at(&jump, vdso + offset)
}

/// `clock_gettime` of the harness. Its time of day stays real, because it names files and dates logs.
extern "C" fn own_clock(id: i32, time: &mut libc::timespec) -> i32 {
    if let Some(ns) = now_ns(id).filter(|_| Clock::Monotonic.ids().contains(&id)) {
        *time = libc::timespec { tv_sec: ns / SECOND_NS, tv_nsec: ns % SECOND_NS };
        return 0;
    }
    // SAFETY: the kernel writes only to `time`.
    if unsafe { libc::syscall(libc::SYS_clock_gettime, id, time) } == 0 { 0 } else { -libc::EINVAL }
}

/// Whether the time of this process is stepped.
pub fn is_on() -> bool {
    PAGES.get().is_some()
}

pub(crate) fn now_ns(id: i32) -> Option<i64> {
    PAGES.get()?[0].stepped_ns(id)
}

/// What a program on this machine would read now, before any skew.
pub(crate) fn reading_ns(machine: usize, id: i32) -> Option<i64> {
    PAGES.get()?[machine].reading_ns(id)
}

/// The time for histories and traces: whole milliseconds, plus nanoseconds that order the events within them. A node gets the
/// same from a direct system call for MONOTONIC.
pub fn stamp_ns() -> Option<u64> {
    Some(PAGES.get()?[0].stamp_ns().cast_unsigned())
}

/// Returns when no other thread can run and no timeout of a node is due. No time passes.
pub fn settle() {
    call(SETTLE, 0, 0);
}

/// Lets this time pass at once, unless a timeout of any thread is due by then. That costs a fraction of a wait, because the
/// stepper does not examine the threads: the caller must have [settled](settle), and must not have woken a node since.
pub fn skip(time: Duration) {
    call(SKIP, 0, time.as_millis() as u64);
}

/// Lets this time pass on the MONOTONIC clock of one node, from timeout to timeout, and then settles.
pub(super) fn advance(page: &Page, time: Duration) {
    call(ADVANCE, page.descriptor().as_raw_fd() as u64, time.as_millis() as u64);
}

/// Sets whether time passes at most as fast as real time.
pub fn pace(is_paced: bool) {
    call(PACE, is_paced.into(), 0);
}

/// Keeps the time still until the user interrupts the run.
pub fn stand() {
    call(STAND, 0, 0);
}

/// Changes the number of replies that frozen disks withhold. A thread that waits for the writeback of a mapped page looks
/// the same whether its disk is real, so that time must stand still, or frozen, so that time must pass.
pub(crate) fn withhold(replies: i64) {
    if replies != 0 {
        call(WITHHOLD, replies.cast_unsigned(), 0);
    }
}

/// Prepares all nodes that start from now on for the fault `pause-thread`. This makes them slower.
pub fn allow_thread_pauses() {
    PAUSES_THREADS.store(true, Ordering::Relaxed);
}

pub(super) fn command_thread(page: &Page, command: &ThreadCommand) -> ThreadReport {
    let mut message: ThreadMessage = [0; _];
    if postcard::to_slice(command, &mut message).is_err() {
        return ThreadReport::Refused("the name of the function is too long".to_owned());
    }
    call(THREAD, page.descriptor().as_raw_fd() as u64, message.as_mut_ptr() as u64);
    postcard::from_bytes(&message).expect("the stepper has written its report")
}

fn call(request: u64, first: u64, second: u64) {
    // SAFETY: the system call ignores its arguments.
    unsafe { libc::syscall(libc::SYS_getppid, CALL, request, first, second) };
}

/// The page for the next node.
pub(super) fn next_page() -> Option<Arc<Page>> {
    static USED: AtomicUsize = AtomicUsize::new(1);
    Some(Arc::clone(&PAGES.get()?[USED.fetch_add(1, Ordering::Relaxed)]))
}

/// Starts a program whose clocks are those of a node.
pub(super) fn spawn(command: &mut Command, page: &Page) -> io::Result<Child> {
    let descriptor = page.descriptor().as_raw_fd() as u64;
    // Only nodes get this filter, because the harness examines files at every step.
    let mut calls = Vec::from(file_times::CALLS.map(|number| (number, Timed::Always)));
    if PAUSES_THREADS.load(Ordering::Relaxed) {
        calls.extend(breakpoints::CALLS.map(|(number, _)| (number, Timed::Always)));
        // A stepped run has one processor, so these runtimes would run all their tasks on the one thread that is paused.
        for variable in ["GOMAXPROCS", "TOKIO_WORKER_THREADS"] {
            if command.get_envs().all(|(name, _)| name != variable) {
                command.env(variable, "2");
            }
        }
    }
    let mut filter = filter::program(&calls);
    let join = move || {
        call(JOIN, descriptor, 0);
        filter::install(&mut filter)
    };
    // SAFETY: the closure makes only system calls, and does not allocate.
    Child::plain(unsafe { command.pre_exec(join) })
}
