//! Checks on a real program what the stepper [assumes](super::assumptions) about an idle Go runtime.

use std::io;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::launch;
use super::page::Page;
use super::tracer::{Tracer, pending_events};
use crate::time::ClockLevel;

/// Traces a Go program, and returns whether it makes both calls of an idle runtime within the limit. The
/// kernel kills the program when the calling thread ends.
///
/// # Errors
///
/// The program cannot be traced, or one of its threads ends.
pub fn makes_idle_calls_of_go(command: &mut Command, limit: Duration) -> io::Result<bool> {
    let page = Arc::new(Page::new(0)?);
    launch::start(command, ClockLevel::Waits, &page)?;
    let mut tracer = Tracer::new(page);

    let mut has_slept = false;
    let mut has_polled = false;
    let began = Instant::now();
    while !(has_slept && has_polled) && began.elapsed() < limit {
        for (id, status) in pending_events(false).unwrap_or_default() {
            tracer.stopped(id, libc::WSTOPSIG(status), status >> 16)?;
            if let Some(wait) = tracer.threads[&id].wait {
                has_slept |= wait.is_sysmon_sleep;
                has_polled |= wait.is_go_idle_call();
            }
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(has_slept && has_polled)
}
