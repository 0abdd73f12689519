//! Chooses the one processor on which the stepper and its run take turns. That makes steps faster and more repeatable.
//!
//! Parallel runs should have different processors. Those in one network namespace agree on that by binding abstract sockets. Runs
//! in different containers cannot see each other, so a run also moves when it has to share its processor while another one idles.

use std::collections::BTreeMap;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

/// The real time over which a processor must have been mostly idle.
const SAMPLE: Duration = Duration::from_millis(300);
/// The unit of the times in `/proc/stat`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

pub(super) struct Processor {
    allowed: Vec<usize>,
    current: Option<usize>,
    /// It keeps other runs away from the current processor.
    claim: Option<UnixDatagram>,
    /// The idle time of each processor at the last look.
    sample: Option<(Instant, BTreeMap<usize, Duration>)>,
}

impl Processor {
    /// Knows the processors that this process may use, and has not chosen one yet.
    pub(super) fn new() -> Self {
        Self { allowed: allowed(), current: None, claim: None, sample: None }
    }

    /// Moves the stepper and its child to the processor with the fewest claims.
    pub(super) fn choose(&mut self, child: Pid) {
        let turns = (0..1024).flat_map(|turn| self.allowed.iter().map(move |&processor| (processor, turn)));
        let mut free = turns.filter_map(|(processor, turn)| Some((processor, claim(processor, turn).ok()?)));
        if let Some((processor, claim)) = free.next() {
            self.take(processor, claim, [child].into_iter());
        }
    }

    /// Gives up the claim, because the run will leave its processor idle.
    pub(super) fn release(&mut self) {
        self.claim = None;
    }

    /// Moves the stepper and these threads to an idle processor, if there is one. Call it while other work competes for the current one.
    pub(super) fn evade(&mut self, threads: impl Iterator<Item = Pid>) {
        if self.allowed.len() < 2 || self.sample.as_ref().is_some_and(|(at, _)| at.elapsed() < SAMPLE) {
            return;
        }
        let now = idle_times();
        let Some((at, before)) = self.sample.replace((Instant::now(), now.clone())) else { return };
        // The competitor may be another run, which sees the same. If both always moved, they would meet again.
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
        let mut one = CpuSet::new();
        one.set(processor).expect("it came from such a set");
        for thread in threads.chain([Pid::this()]) {
            let _costs_only_speed = sched_setaffinity(thread, &one);
        }
        self.current = Some(processor);
        self.claim = Some(claim);
    }
}

fn allowed() -> Vec<usize> {
    let set = sched_getaffinity(Pid::this()).unwrap_or_default();
    (0..CpuSet::count()).filter(|&processor| set.is_set(processor) == Ok(true)).collect()
}

fn claim(processor: usize, turn: usize) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("harness-processor-{processor}-{turn}"))?)
}

/// Reads the fourth number of each line `cpuN`: see proc_stat(5).
fn idle_times() -> BTreeMap<usize, Duration> {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let parse = |line: &str| {
        let mut words = line.split(' ');
        let processor = words.next()?.strip_prefix("cpu")?.parse().ok()?;
        Some((processor, CLOCK_TICK * words.nth(3)?.parse().ok()?))
    };
    text.lines().filter_map(parse).collect()
}
