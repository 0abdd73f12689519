//! Measures the overhead of clock faults: how long a clock reading, a wait and another system call take in a
//! hooked process.
//!
//! ```text
//! cargo bench --bench clock
//! ```
//! The benchmark starts this binary again as the measured program: without a hook, and with each
//! [`ClockLevel`], both with normal and with skewed clocks. The benchmark measures these configurations in
//! turn. The result is the fastest batch of calls, because other load on the machine has disturbed this batch
//! least.

use std::io::{self, Read};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use sandbox::time::{Child, Clock, ClockChange, ClockLevel, NodeClock, probe, test};

const MEASURED: &str = "measured";
const TURNS: usize = 5;
const BATCHES: usize = 20;
const READS_A_BATCH: u32 = 200_000;
const WAITS_A_BATCH: u32 = 100;
const CALLS_A_BATCH: u32 = 20_000;

/// The requested duration of a sleep. A sleep takes much longer than requested, mainly because of the
/// kernel's timer slack.
const WAIT: Duration = Duration::from_nanos(1);

fn main() -> io::Result<ExitCode> {
    match std::env::args().nth(1).as_deref() {
        Some(MEASURED) => {
            measured();
            return Ok(ExitCode::SUCCESS);
        }
        Some(probe::ARGUMENT) => return Ok(probe::main()),
        _ => {}
    }
    if let Err(reason) = test(ClockLevel::Waits) {
        println!("skipped: {reason}; {}", reason.help());
        return Ok(ExitCode::SUCCESS);
    }
    let kinds = [
        ("native", None, false),
        ("hook, not bent", Some(ClockLevel::Reads), false),
        ("hook, bent", Some(ClockLevel::Reads), true),
        ("hook and traced waits, not bent", Some(ClockLevel::Waits), false),
        ("hook and traced waits, bent", Some(ClockLevel::Waits), true),
    ];
    let mut best = [[f64::MAX; 3]; 5];
    for _ in 0..TURNS {
        for (best, (_, level, is_skewed)) in best.iter_mut().zip(kinds) {
            let measured = run(level, is_skewed)?;
            *best = std::array::from_fn(|nth| best[nth].min(measured[nth]));
        }
    }
    println!("{:<32} {:>22} {:>22} {:>22}", "", "clock_gettime", "sleep of 1 ns", "other system call");
    for ((name, ..), figures) in kinds.iter().zip(&best) {
        print!("{name:<32}");
        for (figure, native) in figures.iter().zip(&best[0]) {
            print!(" {figure:>12.1} ns ×{:<5.2}", figure / native);
        }
        println!();
    }
    Ok(ExitCode::SUCCESS)
}

fn run(level: Option<ClockLevel>, is_skewed: bool) -> io::Result<[f64; 3]> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(MEASURED).stdout(Stdio::piped());
    // `clock` exists until this function returns, so it outlives the process whose clocks it skews.
    let clock = level.map(NodeClock::new).transpose()?;
    if let (Some(clock), true) = (&clock, is_skewed) {
        clock.skew(Clock::Realtime, ClockChange::Rate { percent: 99 })?;
        if level == Some(ClockLevel::Waits) {
            clock.skew(Clock::Monotonic, ClockChange::Rate { percent: 99 })?;
        }
    }
    let mut child = match &clock {
        Some(clock) => clock.spawn(command)?,
        None => Child::plain(&mut command)?,
    };
    let mut text = String::new();
    child.stdout.take().expect("a pipe was asked for").read_to_string(&mut text)?;
    child.wait()?;
    let figures = text.split_whitespace().map(|figure| figure.parse().expect("a number")).collect::<Vec<_>>();
    Ok(figures.try_into().expect("three figures"))
}

/// Runs in the measured program and prints how long each call takes. The time comes from a direct system
/// call, which clock faults do not affect.
fn measured() {
    let read = || {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the call writes only to `time`.
        unsafe { libc::clock_gettime(libc::CLOCK_REALTIME, &raw mut time) };
        std::hint::black_box(time.tv_nsec);
    };
    let wait = || std::thread::sleep(WAIT);
    let call = || {
        // SAFETY: the call takes and returns only integers.
        std::hint::black_box(unsafe { libc::syscall(libc::SYS_getppid) });
    };
    println!("{} {} {}", best(READS_A_BATCH, read), best(WAITS_A_BATCH, wait), best(CALLS_A_BATCH, call));
}

fn best(calls: u32, call: impl Fn()) -> f64 {
    let batch = |_| {
        let began = true_ns();
        (0..calls).for_each(|_| call());
        (true_ns() - began) as f64 / f64::from(calls)
    };
    (0..BATCHES).map(batch).fold(f64::MAX, f64::min)
}

fn true_ns() -> i64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes only to `time`.
    unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, &raw mut time) };
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}
