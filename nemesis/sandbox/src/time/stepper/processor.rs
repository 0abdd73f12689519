//! Pins the stepper and its run to one CPU. They take turns anyway, and the [fixed order](super::order) of
//! the threads needs that.
//!
//! Parallel runs should use different CPUs. A run claims its CPU by binding an abstract Unix socket with the
//! CPU's number in the name, which the kernel releases when the run ends. These names are visible only within
//! one network namespace. So among the free CPUs, a run prefers the one on which the kernel has started it,
//! which also spreads the runs of different containers.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;

use crate::os::cpus;

/// The CPU of a run.
pub(super) struct Processor {
    pub number: usize,
    /// The socket that keeps other runs away.
    claim: Option<UnixDatagram>,
}

impl Processor {
    /// Moves the stepper and `root`, the first process of the run, to a CPU with the fewest claims. All that
    /// `root` starts later inherits its affinity. Returns `None` if the machine refuses that.
    pub(super) fn choose(root: Pid) -> Option<Self> {
        let mut allowed = cpus::allowed();
        let current = sched_getcpu().ok();
        allowed.sort_by_key(|&number| Some(number) != current);
        // A CPU can have several claims, numbered from 0. Try claim 0 of every CPU, then claim 1, and so on.
        let mut turns = (0..1024).flat_map(|turn| allowed.iter().map(move |&number| (number, turn)));
        let (number, claim) = turns.find_map(|(number, turn)| Some((number, claim(number, turn).ok()?)))?;

        tracing::debug!(number, "the run moves to a CPU");
        let mut one = CpuSet::new();
        one.set(number).expect("it came from such a set");
        for process in [root, Pid::this()] {
            sched_setaffinity(process, &one).ok()?;
        }
        Some(Self { number, claim: Some(claim) })
    }

    /// Gives up the claim, so that another run may take the CPU. The stepper calls this if the run stays
    /// limited to the pace of real time, in which it mostly sleeps. The run remains pinned.
    pub(super) fn release(&mut self) {
        self.claim = None;
    }
}

fn claim(number: usize, turn: usize) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("harness-processor-{number}-{turn}"))?)
}
