//! Pauses one thread of a node in the middle of its work, while the other threads continue.
//!
//! The [parent module](super) defines the terms. *Stepped time* is a virtual time that passes, in *ticks* of
//! 1 ms, only while all threads of the run are blocked. The *stepper* is the process that traces the run with
//! ptrace and advances that time.
//!
//! In a stepped run, faults act only when all nodes are idle. So no kill ever falls between two actions of
//! one thread, and no thread is ever overtaken by another. The stepper already traces every thread, so it can
//! do what a debugger does: it replaces the first byte of a function by `int3`, and does not continue the
//! thread that hits this breakpoint.
//!
//! Most functions of a server never run under a given workload. So a *survey* first sets a breakpoint in
//! every function. Each is removed at its first hit, which costs one stop per executed function. Afterwards
//! the functions that were hit are the *usual* code, and those that still have their breakpoint are the
//! *rare* code.
//!
//! A program without [symbols](super::symbols) is paused before a system call that writes or sends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::rc::Rc;

use nix::sys::ptrace;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::hash;
use super::symbols::{BREAKPOINT, Symbols};
use crate::os::MissingCapability;
use crate::time::skew::arch::legacy;
use crate::time::skew::tracee::Tracee;

/// The system calls before which a program without symbols can be paused. In a run that pauses threads, all
/// nodes stop at each.
pub(super) const CALLS: [(i64, &str); 7] = [
    (libc::SYS_write, "write"),
    (libc::SYS_pwrite64, "pwrite64"),
    (libc::SYS_writev, "writev"),
    (libc::SYS_sendto, "sendto"),
    (libc::SYS_sendmsg, "sendmsg"),
    (legacy::RENAME, "rename"),
    (legacy::UNLINK, "unlink"),
];

/// The thread is paused within this number of [`CALLS`]. A node makes fewer for one request of a client.
const CALLS_MAX: u64 = 32;
/// The thread is paused within this number of rare functions. The installation of a snapshot executes a few
/// hundred.
const RARE_HITS_MAX: u64 = 256;
const PAGE_BYTES: u64 = 4096;
/// The length to which names are cut in reports. Generic functions have names of several kilobytes.
const NAME_CHARS: usize = 160;

/// Whether the stepper can set breakpoints on this processor.
///
/// # Errors
///
/// It is not x86-64. A port needs another instruction than `int3`, and another way to find the code of a Go
/// program.
pub fn check_breakpoints() -> Result<(), MissingCapability> {
    if cfg!(target_arch = "x86_64") {
        return Ok(());
    }
    Err(MissingCapability::new(
        &"the harness can set breakpoints only on x86-64",
        "to pause single threads, use an x86-64 machine",
    ))
}

/// What the run asks of the stepper for one node. The numbers are random draws of the plan. The same number
/// chooses the same function, provided that the node executes the same code.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ThreadCommand {
    /// Begins to record which functions run.
    Survey,
    /// Pauses the next thread that enters a randomly chosen function that has run during the survey.
    PauseInUsualCode(u64),
    /// Pauses the thread that enters the nth function that has not run so far, for a random n.
    PauseInRareCode(u64),
    /// Pauses the next thread that enters a function whose name ends with this text.
    PauseIn(String),
    /// Only asks for the report.
    Look,
    /// Removes all breakpoints, and continues the paused thread.
    Release,
}

/// The answer to a [`ThreadCommand`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ThreadReport {
    /// No thread is paused.
    Running,
    /// A thread is paused at this place: a function or a system call.
    Paused(String),
    /// The command is not possible, for this reason.
    Refused(String),
}

/// The breakpoints of one node.
#[derive(Default)]
pub(super) struct Breakpoints {
    target: Option<Target>,
    /// Each program that has ever had breakpoints, with its load offset. A thread may have hit one just
    /// before its removal, and a forked child keeps its copies of them for its whole life.
    programs: Vec<(Rc<Symbols>, u64)>,
    /// The number of hits until a thread is paused.
    countdown: Option<u64>,
    /// The paused thread, and the name of its function or system call.
    paused: Option<(Pid, String)>,
}

/// A process with breakpoints. The vectors have one element per function.
struct Target {
    process: Pid,
    memory: File,
    symbols: Rc<Symbols>,
    /// The load offset: what the loader has added to all addresses of the file.
    shift: u64,
    is_set: Vec<bool>,
    has_run: Vec<bool>,
}

/// The symbols of each program, which all nodes and their restarts share.
pub(super) type SymbolCache = BTreeMap<PathBuf, Rc<Symbols>>;

impl Breakpoints {
    /// Performs a command for the node that has this main process. Also returns a thread that the caller must
    /// continue.
    pub(super) fn perform(
        &mut self,
        command: &ThreadCommand,
        process: Option<Pid>,
        cache: &mut SymbolCache,
    ) -> (ThreadReport, Option<Pid>) {
        let released = if matches!(command, ThreadCommand::Release) { self.paused.take() } else { None };
        // A thread may have been paused since the last report. It then stays where it is, and the command
        // only reports that.
        let result = if self.paused.is_none() { self.apply(command, process, cache) } else { Ok(()) };
        let report = match (result, &self.paused) {
            (Err(error), _) => ThreadReport::Refused(error.to_string()),
            (Ok(()), Some((_, place))) => ThreadReport::Paused(place.clone()),
            (Ok(()), None) => ThreadReport::Running,
        };
        (report, released.map(|(thread, _)| thread))
    }

    fn apply(
        &mut self,
        command: &ThreadCommand,
        process: Option<Pid>,
        cache: &mut SymbolCache,
    ) -> io::Result<()> {
        if let ThreadCommand::Survey = command {
            self.countdown = None;
            let process = process.ok_or_else(|| io::Error::other("the node has no process"))?;
            let target = self.target.insert(Target::new(process, cache)?);
            if !self
                .programs
                .iter()
                .any(|(symbols, shift)| Rc::ptr_eq(symbols, &target.symbols) && *shift == target.shift)
            {
                self.programs.push((Rc::clone(&target.symbols), target.shift));
            }
            return target.set(|_| true);
        }

        let Some(target) = &mut self.target else { return Ok(()) };
        let symbols = Rc::clone(&target.symbols);
        let functions = &symbols.functions;

        match *command {
            ThreadCommand::Survey | ThreadCommand::Look => {}
            ThreadCommand::Release => {
                self.countdown = None;
                // This fails only if the process has ended.
                let _ = target.set(|_| false);
            }
            ThreadCommand::PauseInUsualCode(draw) | ThreadCommand::PauseInRareCode(draw)
                if functions.is_empty() =>
            {
                self.countdown = Some(1 + hash(draw) % CALLS_MAX);
            }
            // Choose the function with the least hash of its name. Unlike an index into the list, this choice
            // rarely changes if a replay executes a few other functions.
            ThreadCommand::PauseInUsualCode(draw) => {
                let usual = (0..functions.len()).filter(|&nth| target.has_run[nth]);
                let chosen = usual.min_by_key(|&nth| hash((draw, &functions[nth].name)));
                target.set(|nth| chosen.is_none_or(|chosen| chosen == nth))?;
                self.countdown = Some(1);
            }
            // A short phase executes few rare functions, so small numbers must be more likely: the bound is
            // 256, 64 or 16.
            ThreadCommand::PauseInRareCode(draw) => {
                self.countdown = Some(1 + hash(draw) % (RARE_HITS_MAX >> (2 * (draw % 3))));
            }
            ThreadCommand::PauseIn(ref name) => {
                let fits = |nth: usize| functions[nth].name.ends_with(name);
                if !(0..functions.len()).any(fits) {
                    return Err(io::Error::other(format!(
                        "the symbols of the program have no function `{name:.NAME_CHARS$}`"
                    )));
                }
                target.set(fits)?;
                self.countdown = Some(1);
            }
        }
        Ok(())
    }

    /// Handles a SIGTRAP in a thread of this process. If one of these breakpoints has caused it, removes that
    /// one, and returns `true`. The thread will then execute the original instruction, and must not get the
    /// signal.
    pub(super) fn hit(&mut self, tracee: Tracee, process: Pid) -> io::Result<bool> {
        // The SIGTRAP of `int3` comes from the kernel. One that a process has sent is not ours.
        if self.programs.is_empty() || ptrace::getsiginfo(tracee.0)?.si_code != libc::SI_KERNEL {
            return Ok(false);
        }

        let mut registers = tracee.registers()?;
        // `int3` is a trap, so the instruction pointer has already passed it.
        let address = registers.instruction_pointer().wrapping_sub(1);
        registers.set_instruction_pointer(address);

        // Find the function that begins at this address, in the target or else in the surveyed programs, from
        // the latest to the earliest.
        let position = |symbols: &Symbols, shift: u64| {
            symbols
                .functions
                .binary_search_by_key(&address.wrapping_sub(shift), |function| function.address)
                .ok()
        };
        let target = self.target.as_mut().filter(|target| target.process == process);
        let own = target.iter().map(|target| (&target.symbols, target.shift));
        let mut programs = own.chain(self.programs.iter().rev().map(|(symbols, shift)| (symbols, *shift)));
        let Some(function) =
            programs.find_map(|(symbols, shift)| Some(&symbols.functions[position(symbols, shift)?]))
        else {
            return Ok(false);
        };

        // Restore the first byte of the function, and let the thread execute it from there.
        let address = address as ptrace::AddressType;
        ptrace::write(
            tracee.0,
            address,
            ptrace::read(tracee.0, address)? & !0xff | i64::from(function.first_byte),
        )?;
        tracee.set_registers(registers)?;

        let place = function.name.chars().take(NAME_CHARS).collect();
        if let Some(target) = target
            && let Some(nth) = position(&target.symbols, target.shift)
        {
            target.has_run[nth] = true;
            // A hit of a breakpoint that was removed meanwhile does not count.
            if std::mem::take(&mut target.is_set[nth]) {
                self.count(tracee.0, place);
            }
        }

        Ok(true)
    }

    /// Handles the beginning of one of [`CALLS`] in a thread of this process.
    pub(super) fn call(&mut self, thread: Pid, process: Pid, name: &str) {
        let is_place = |target: &Target| target.process == process && target.symbols.functions.is_empty();
        if self.countdown.is_some() && self.target.as_ref().is_some_and(is_place) {
            self.count(thread, format!("the system call {name}"));
        }
    }

    /// Counts a hit, and pauses the thread if it is the chosen one.
    fn count(&mut self, thread: Pid, place: String) {
        if self.countdown == Some(1) {
            tracing::debug!(%thread, %place, "a thread is paused");
            self.paused = Some((thread, place));
        }
        self.countdown = self.countdown.map(|hits| hits - 1).filter(|hits| *hits > 0);
    }

    /// Whether the stepper must leave this thread stopped.
    pub(super) fn is_paused(&self, thread: Pid) -> bool {
        self.paused.as_ref().is_some_and(|(paused, _)| *paused == thread)
    }

    /// Notes that a thread has ended.
    pub(super) fn forget(&mut self, thread: Pid) {
        self.paused.take_if(|(paused, _)| *paused == thread);
    }
}

impl Target {
    fn new(process: Pid, cache: &mut SymbolCache) -> io::Result<Self> {
        let program = format!("/proc/{process}/exe");
        let path = std::fs::read_link(&program)?;
        if !cache.contains_key(&path) {
            cache.insert(path.clone(), Rc::new(Symbols::parse(&std::fs::read(&program)?)));
        }
        let symbols = Rc::clone(&cache[&path]);
        // `AT_ENTRY` is the entry point in memory. Its distance from the entry point in the file is the load
        // offset.
        let auxiliary = std::fs::read(format!("/proc/{process}/auxv"))?;
        let words: Vec<_> = auxiliary.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word)).collect();
        let pair = words.as_chunks().0.iter().find(|[kind, _]| *kind == libc::AT_ENTRY);
        let [_, entry] = pair.ok_or(io::ErrorKind::NotFound)?;
        let count = symbols.functions.len();
        Ok(Self {
            process,
            memory: File::options().read(true).write(true).open(format!("/proc/{process}/mem"))?,
            shift: entry.wrapping_sub(symbols.entry),
            symbols,
            is_set: vec![false; count],
            has_run: vec![false; count],
        })
    }

    /// Gives exactly the `wanted` functions a breakpoint. A server has about 20,000 functions, so whole pages
    /// are written at once.
    fn set(&mut self, wanted: impl Fn(usize) -> bool) -> io::Result<()> {
        let address = |nth: &usize| self.symbols.functions[*nth].address.wrapping_add(self.shift);
        let changed: Vec<_> = (0..self.is_set.len()).filter(|&nth| self.is_set[nth] != wanted(nth)).collect();
        for same_page in
            changed.chunk_by(|one, other| address(one) / PAGE_BYTES == address(other) / PAGE_BYTES)
        {
            let start = address(&same_page[0]) / PAGE_BYTES * PAGE_BYTES;
            let mut page = [0; PAGE_BYTES as usize];
            self.memory.read_exact_at(&mut page, start)?;
            for nth in same_page {
                self.is_set[*nth] = wanted(*nth);
                page[(address(nth) - start) as usize] =
                    if wanted(*nth) { BREAKPOINT } else { self.symbols.functions[*nth].first_byte };
            }
            self.memory.write_all_at(&page, start)?;
        }
        Ok(())
    }
}
