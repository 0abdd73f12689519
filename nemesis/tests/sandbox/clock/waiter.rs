//! A program that waits in one of several common ways.
//!
//! The program prints `began`, waits for an hour on its own clock, and prints the duration according to that
//! clock. If the program's clock runs fast but the wait ignores this clock, the wait does not end within the
//! time limit of a test.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{ChildStdout, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use sandbox::os::proc;
use sandbox::time::{Child, ClockChange, NodeClock};
use test_runner::again;

use crate::common::eventually;

pub(crate) const ROLE: &str = "waiter";

/// The duration of the wait, measured on the waiter's clock.
pub(crate) const LENGTH: Duration = Duration::from_secs(3_600);

/// A clock rate at which a wait of [`LENGTH`] takes 36 ms.
pub(crate) const FAST: ClockChange = ClockChange::Rate { percent: 10_000_000 };

/// The ways to wait: two relative sleeps, two futex waits with a deadline, four system calls with a
/// timeout, and three settings of a timer.
pub(crate) const WAYS: [&str; 11] = [
    "sleep",
    "nanosleep",
    "park",
    "condvar",
    "poll",
    "epoll",
    "select",
    "sigtimedwait",
    "timer",
    "periodic-timer",
    "absolute-timer",
];

pub(crate) fn main(way: &str) -> ExitCode {
    extern "C" fn handler(_signal: i32) {}
    // SAFETY: the handler does nothing.
    unsafe { libc::signal(libc::SIGUSR1, handler as *const () as usize) };
    print("began");
    let began = Instant::now();
    let left = || LENGTH.saturating_sub(began.elapsed());
    let timeout_ms = |left: Duration| i32::try_from(left.as_millis()).expect("seconds") + 1;
    match way {
        "sleep" => thread::sleep(LENGTH),
        // Go makes this call, which the C library avoids. Only here is the timeout the first argument.
        "nanosleep" => {
            let timeout = nix::sys::time::TimeSpec::from(LENGTH);
            // SAFETY: the kernel only reads the timeout.
            unsafe { libc::syscall(libc::SYS_nanosleep, timeout.as_ref(), 0_usize) };
        }
        "park" => {
            let (_sender, receiver) = mpsc::channel::<()>();
            let _nobody = receiver.recv_timeout(LENGTH);
        }
        "condvar" => {
            let shared = Arc::new((Mutex::new(()), Condvar::new()));
            let guard = shared.0.lock().expect("no thread panics");
            let _timeout = shared.1.wait_timeout_while(guard, LENGTH, |()| true).expect("no thread panics");
        }
        // SAFETY: no descriptors are given.
        "poll" => while unsafe { libc::poll(std::ptr::null_mut(), 0, timeout_ms(left())) } < 0 {},
        "epoll" => {
            // SAFETY: the call takes an integer.
            let epoll = unsafe { libc::epoll_create1(0) };
            let mut events = [libc::epoll_event { events: 0, u64: 0 }];
            // SAFETY: there is room for one event.
            unsafe { libc::epoll_wait(epoll, events.as_mut_ptr(), 1, timeout_ms(left())) };
        }
        "select" => {
            let mut timeout = nix::sys::time::TimeVal::new(LENGTH.as_secs().cast_signed(), 0);
            nix::sys::select::select(0, None, None, None, &mut timeout).expect("no handler runs");
            assert_eq!(timeout.tv_sec(), 0, "`select` reports the remaining time");
        }
        "sigtimedwait" => {
            let signals = nix::sys::signal::SigSet::empty();
            let timeout = nix::sys::time::TimeSpec::from(LENGTH);
            // SAFETY: the kernel only reads the set and the timeout.
            unsafe { libc::sigtimedwait(signals.as_ref(), std::ptr::null_mut(), timeout.as_ref()) };
        }
        "timer" => wait_for_timer(Expiration::OneShot(LENGTH.into()), TimerSetTimeFlags::empty()),
        "periodic-timer" => wait_for_timer(Expiration::Interval(LENGTH.into()), TimerSetTimeFlags::empty()),
        "absolute-timer" => {
            let now = nix::time::ClockId::CLOCK_MONOTONIC.now().expect("the clock exists");
            wait_for_timer(Expiration::OneShot(now + LENGTH.into()), TimerSetTimeFlags::TFD_TIMER_ABSTIME);
        }
        "spin" => while !left().is_zero() {},
        // Each of many threads waits again and again, until all of them have waited 300 times.
        "crowd" => {
            let behind = AtomicUsize::new(100);
            let wait = || thread::sleep(Duration::from_nanos(1));
            thread::scope(|scope| {
                for _ in 0..100 {
                    scope.spawn(|| {
                        (0..300).for_each(|_| wait());
                        behind.fetch_sub(1, Ordering::Relaxed);
                        while behind.load(Ordering::Relaxed) > 0 {
                            wait();
                        }
                    });
                }
            });
        }
        // Reads until the input is closed.
        "read" => {
            let _end = std::io::stdin().read_to_end(&mut Vec::new());
        }
        other => panic!("unknown way to wait: {other}"),
    }
    print(&began.elapsed().as_nanos().to_string());
    ExitCode::SUCCESS
}

/// Waits for a timer that another thread has set.
fn wait_for_timer(expiration: Expiration, flags: TimerSetTimeFlags) {
    let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::empty()).expect("a timer can be made");
    thread::scope(|scope| {
        let setter = scope.spawn(|| timer.set(expiration, flags).expect("the time is valid"));
        // Do not sleep yet, because the test changes the clock as soon as this thread sleeps.
        while !setter.is_finished() {
            thread::yield_now();
        }
    });
    timer.wait().expect("the timer is set");
}

fn print(text: &str) {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{text}").and_then(|()| output.flush()).expect("the test reads the output");
}

pub(crate) struct Waiter {
    pub(crate) child: Child,
    output: BufReader<ChildStdout>,
}

impl Waiter {
    /// Starts a waiter that uses the clocks of a node.
    pub(crate) fn start(clock: &NodeClock, way: &str) -> Self {
        Self::new(clock, command(way))
    }

    /// Starts a waiter and returns as soon as it is waiting.
    pub(crate) fn waiting(clock: &NodeClock, way: &str) -> Self {
        let waiter = Self::start(clock, way);
        let state = || proc::stat(waiter.child.pid()).expect("readable").expect("it is running").state;
        eventually("its wait", || state() == 'S');
        waiter
    }

    pub(crate) fn new(clock: &NodeClock, mut command: Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = clock.spawn(command).expect("the program can be hooked");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut waiter = Self { child, output };
        assert_eq!(waiter.line(), "began");
        waiter
    }

    /// Blocks until the waiter has finished. Returns the duration of the wait according to the waiter's
    /// clock.
    pub(crate) fn end(&mut self) -> Duration {
        let text = self.line();
        Duration::from_nanos(text.parse().unwrap_or_else(|_| panic!("`{text}` is a number")))
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("text");
        line.trim_end().to_owned()
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.child.kill().expect("it is our child");
        self.child.wait().expect("it is our child");
    }
}

pub(crate) fn command(way: &str) -> Command {
    let mut command = again(ROLE);
    command.arg(way);
    command
}
