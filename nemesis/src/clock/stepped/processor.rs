//! Pins the stepper and its run to one CPU. They take turns anyway, and on one CPU steps are faster and more repeatable.
//!
//! The [parent module](super) defines the terms. *Stepped time* is a virtual time that passes, in *ticks* of 1 ms, only while
//! all threads of the run are blocked. The *stepper* is the process that traces the run with ptrace and advances that time.
//!
//! Parallel runs should use different CPUs. A run claims its CPU by binding an abstract Unix socket with the CPU's number in the
//! name, which the kernel releases when the run ends. These names are visible only within one network namespace, so runs in
//! different containers can still collide. Therefore a run also moves if it has to share its CPU while another one is idle.
//!
//! All of this affects only the speed of a run, so failures are ignored.

use std::collections::BTreeMap;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;

use crate::os::cpus::{allowed, idle_times};

/// The least real time over which a CPU must have been mostly idle before a run moves to it.
const SAMPLE: Duration = Duration::from_millis(300);

pub(super) struct Processor {
    /// The CPUs that the stepper could use at its start.
    allowed: Vec<usize>,
    current: Option<usize>,
    /// The socket that keeps other runs away from the current CPU.
    claim: Option<UnixDatagram>,
    /// When the idle times of the CPUs were last read, and their values.
    sample: Option<(Instant, BTreeMap<usize, Duration>)>,
}

impl Processor {
    pub(super) fn new() -> Self {
        Self { allowed: allowed(), current: None, claim: None, sample: None }
    }

    /// Moves the stepper and `child`, the root process of the run, to the first CPU with the fewest claims. The threads and
    /// nodes that `child` starts later inherit its affinity.
    pub(super) fn choose(&mut self, child: Pid) {
        // A CPU can have several claims, numbered from 0. Try claim 0 of every CPU, then claim 1, and so on.
        let turns = (0..1024).flat_map(|turn| self.allowed.iter().map(move |&processor| (processor, turn)));
        let mut free = turns.filter_map(|(processor, turn)| Some((processor, claim(processor, turn).ok()?)));
        if let Some((processor, claim)) = free.next() {
            self.take(processor, claim, [child].into_iter());
        }
    }

    /// The CPU of the run; `None` if it could not be pinned.
    pub(super) fn current(&self) -> Option<usize> {
        self.current
    }

    /// Gives up the claim, so that another run may take the CPU. The stepper calls this if the run stays limited to the pace of
    /// real time, in which it mostly sleeps. The run remains pinned.
    pub(super) fn release(&mut self) {
        self.claim = None;
    }

    /// Moves the stepper and these threads to an idle CPU, if there is one. Call it while other work competes for the current one.
    pub(super) fn move_to_idle_cpu(&mut self, threads: impl Iterator<Item = Pid>) {
        if self.allowed.len() < 2 || self.sample.as_ref().is_some_and(|(at, _)| at.elapsed() < SAMPLE) {
            return;
        }
        let now = idle_times();
        let Some((at, before)) = self.sample.replace((Instant::now(), now.clone())) else { return };
        // The competitor may be another run that sees the same idle CPU. If both always moved, they would collide again, so each
        // moves with a probability of one half. The last digit of the real time serves as the coin.
        if at.elapsed().subsec_micros().is_multiple_of(2) {
            return;
        }
        let is_idle = |processor: &&usize| {
            let idle = now
                .get(processor)
                .zip(before.get(processor))
                .map(|(now, before)| now.saturating_sub(*before));
            self.current != Some(**processor) && idle.is_some_and(|idle| idle > at.elapsed() * 3 / 4)
        };
        let mut idle = self.allowed.iter().filter(is_idle);
        if let Some((processor, claim)) =
            idle.find_map(|&processor| Some((processor, claim(processor, 0).ok()?)))
        {
            self.take(processor, claim, threads);
        }
    }

    fn take(&mut self, processor: usize, claim: UnixDatagram, threads: impl Iterator<Item = Pid>) {
        tracing::debug!(from = ?self.current, to = processor, "the run moves to a CPU");
        let mut one = CpuSet::new();
        one.set(processor).expect("it came from such a set");
        for thread in threads.chain([Pid::this()]) {
            // A thread that stays on another CPU only slows the run.
            let _ = sched_setaffinity(thread, &one);
        }
        self.current = Some(processor);
        self.claim = Some(claim);
    }
}

fn claim(processor: usize, turn: usize) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("harness-processor-{processor}-{turn}"))?)
}
