//! Ends a check that takes too much time or memory.
//!
//! The checkers themselves limit only their work, so that a verdict does not depend on the speed of the
//! machine. With a limit from outside, the work is unlimited, and the same history can be undecided on a
//! slower machine.
//!
//! At a limit, the searches get a signal, so that they can still report the violations that they have found.
//! Readers and other steps do not look at this signal. So if the check continues, the caller must end the
//! process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use checkers::Budget;
use checkers::finding::Stop;
use evidence::text::ParseError;
use sandbox::os::proc::resident_bytes;

use crate::spec::Span;

/// The limits of a check. `None` means that there is no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CheckLimits {
    /// The maximum elapsed time.
    pub(crate) time: Option<Duration>,
    /// The maximum memory of this process, in bytes.
    pub(crate) memory: Option<u64>,
}

/// Ends the running check.
static STOP: AtomicBool = AtomicBool::new(false);

/// The time between two comparisons with the limits.
const INTERVAL: Duration = Duration::from_millis(20);

/// The time that a check has for its report after the signal.
const GRACE: Duration = Duration::from_millis(500);

/// The memory that one key may use if only the time is limited, in bytes.
const KEY_BYTES: u64 = 8 << 30;

impl CheckLimits {
    /// Returns whether there is a limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.time.is_some() || self.memory.is_some()
    }

    /// Runs a check within these limits. Also returns the limit that ended the check, as the user wrote it.
    /// If the check does not end at a limit, another thread calls `exit` with the limit.
    pub(crate) fn run<T>(
        &self,
        check: impl FnOnce(Budget) -> T,
        exit: impl FnOnce(&str) + Send,
    ) -> (T, Option<String>) {
        if !self.is_limited() {
            return (check(Budget::default()), None);
        }
        STOP.store(false, Ordering::Relaxed);
        let bytes = self.memory.unwrap_or(KEY_BYTES);
        let budget = Budget { configurations: u64::MAX, bytes, stop: Some(Stop(&STOP)) };
        thread::scope(|scope| {
            // The channel closes when the check ends, even by a panic.
            let (running, finished) = mpsc::channel::<()>();
            let watching = scope.spawn(move || self.watch(&finished, exit));
            let result = check(budget);
            drop(running);
            (result, watching.join().expect("watching the limits never panics"))
        })
    }

    /// Waits until the check has finished. Returns the limit that was reached.
    fn watch(&self, finished: &Receiver<()>, exit: impl FnOnce(&str)) -> Option<String> {
        let started = Instant::now();
        let mut reached: Option<(String, Instant)> = None;
        loop {
            let used = resident_bytes().unwrap_or(0);
            if let Some((limit, since)) = &reached {
                // The check was asked to stop. The check gets a grace period, and a tenth more memory.
                if since.elapsed() >= GRACE
                    || self.memory.is_some_and(|limit| used >= limit.saturating_add(limit / 10))
                {
                    exit(limit);
                    break;
                }
            } else {
                let late = self.time.filter(|limit| started.elapsed() >= *limit);
                let large = self.memory.filter(|limit| used >= *limit);
                reached = late
                    .map(|limit| format!("--max-time {}", Span::<false>(limit.as_millis() as u64)))
                    .or(large.map(|limit| format!("--max-memory {}M", limit >> 20)))
                    .map(|limit| (limit, Instant::now()));
                STOP.store(reached.is_some(), Ordering::Relaxed);
            }

            if finished.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }

        reached.map(|(limit, _)| limit)
    }
}

/// Parses `500M` or `4G`.
pub(crate) fn bytes(text: &str) -> Result<u64, ParseError> {
    let invalid = || ParseError("write a whole number with a unit, such as 500M or 4G".to_owned());
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).ok_or_else(invalid)?);
    let shift = match &*unit.to_lowercase() {
        "m" | "mb" | "mi" | "mib" => 20,
        "g" | "gb" | "gi" | "gib" => 30,
        _ => return Err(invalid()),
    };
    let number = number.trim_end().parse::<u64>().map_err(|_| invalid())?;
    number.checked_mul(1 << shift).filter(|bytes| *bytes > 0).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_ends_the_check_and_is_named() {
        let wait_for_signal = |budget: Budget| {
            let deadline = Instant::now() + Duration::from_secs(60);
            let Some(Stop(signal)) = budget.stop else { return false };
            while !signal.load(Ordering::Relaxed) && Instant::now() < deadline {
                thread::sleep(INTERVAL);
            }
            signal.load(Ordering::Relaxed)
        };
        let limits = CheckLimits { time: Some(Duration::from_secs(1)), memory: None };
        let (stopped, reached) = limits.run(wait_for_signal, |_| ());
        assert_eq!((stopped, reached.as_deref()), (true, Some("--max-time 1s")));
        assert_eq!(limits.run(|_| 7, |_| ()), (7, None));
        let limits = CheckLimits { time: None, memory: Some(1 << 20) };
        let (stopped, reached) = limits.run(wait_for_signal, |_| ());
        assert_eq!((stopped, reached.as_deref()), (true, Some("--max-memory 1M")));
        // This check ignores the signal.
        let (exit, exited) = std::sync::mpsc::channel();
        let (limit, _) = limits.run(|_| exited.recv(), move |limit| drop(exit.send(limit.to_owned())));
        assert_eq!(limit.as_deref(), Ok("--max-memory 1M"));
    }

    #[test]
    fn limits_have_units() {
        assert_eq!((bytes("2G"), bytes("512M")), (Ok(2 << 30), Ok(512 << 20)));
        for wrong in ["", "5", "0M", "0s", "-1s", "99999999999999999999G", "é"] {
            assert!(bytes(wrong).is_err(), "{wrong}");
        }
    }
}
