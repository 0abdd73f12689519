//! Detects that the machine has run out of disk space, memory, threads or open files.
//!
//! A node that dies of a full disk has no bug, but one that has filled the disk has. And a log line alone
//! proves nothing about the machine. So a *shortage* needs one of two things:
//!
//! - A measurement shows that nothing is left.
//! - A node fails just after it was refused the resource, and a measurement shows that little is left.
//!
//! Neither counts if a node has *leaked*, which means that it has grown to several times its size after the
//! boot. So a leak during the boot is mistaken for a shortage. And a shortage that lasts only milliseconds
//! goes unnoticed.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use checkers::STOP_LIMIT;
use evidence::history::{Event, NodeId, Resource};
use regex::RegexSet;
use sandbox::os::resources;

use super::RunningCluster;
use crate::run::history_writer::Recorder;
use crate::run::overload;

const MIB: u64 = 1 << 20;
/// The time between two measurements while no node fails.
const PERIOD: Duration = Duration::from_millis(500);
/// With fewer [units](unit) than this left, a single request can be too large, such as that for a heap.
const LITTLE: u64 = 1024;
/// A node that grows by more than this many times its normal size leaks.
const GROWTH_MAX: u64 = 4;
/// The bytes that a node may need for one operation, apart from its value: a log entry and a few log lines.
const OPERATION_BYTES: u64 = 1024;

/// Each resource, and how the C library and the runtimes of common languages report a refusal.
const REFUSALS: [(Resource, &str); 5] = [
    (Resource::Inodes, "no space left|enospc"),
    (Resource::DiskSpace, "no space left|enospc|disk (is )?full"),
    (
        Resource::Memory,
        "cannot allocate memory|out of memory|(outof)?memoryerror|memory allocation|bad_alloc",
    ),
    (Resource::Threads, "temporarily unavailable|(new|new os|native) thread|cannot fork"),
    (Resource::OpenFiles, "too many open files|emfile"),
];

/// Returns the resources that these log lines report as refused.
pub(super) fn refusals_in(log: &str) -> impl Iterator<Item = Resource> {
    static PATTERNS: LazyLock<RegexSet> = LazyLock::new(|| {
        RegexSet::new(REFUSALS.map(|(_, words)| format!(r"(?i-u)\b({words})")))
            .expect("every run compiles them")
    });
    PATTERNS.matches(log).into_iter().map(|position| REFUSALS[position].0)
}

/// The smallest amount that is of any use to a node.
fn unit(resource: Resource) -> u64 {
    if resource.is_in_bytes() { MIB } else { 1 }
}

/// The size that counts as normal even for a node that has booted with next to nothing.
fn smallest_node(resource: Resource) -> u64 {
    match resource {
        Resource::DiskSpace | Resource::Memory | Resource::Threads => 8 * unit(resource),
        Resource::Inodes | Resource::OpenFiles => 64,
    }
}

/// What has been measured so far.
#[derive(Default)]
pub(super) struct Shortages {
    /// The size of the largest node; empty until the cluster has booted.
    after_boot: BTreeMap<Resource, u64>,
    measured_at: Option<Instant>,
}

impl Shortages {
    /// Whether it is time for the next regular measurement.
    pub(super) fn is_due(&self) -> bool {
        self.measured_at.is_none_or(|at| at.elapsed() >= PERIOD)
    }
}

impl RunningCluster {
    /// Notes what the nodes normally use. Call it at the end of the boot.
    pub(crate) fn measure_normal_usage(&self) {
        let sizes = REFUSALS.map(|(resource, _)| (resource, self.largest_node(resource)));
        self.states().shortages.after_boot = sizes.into();
    }

    /// Measures the machine, and records its shortages. The `failed` nodes have just exited or crashed.
    pub(crate) fn record_shortages(&self, recorder: &Recorder, failed: &[NodeId]) {
        self.states().shortages.measured_at = Some(Instant::now());
        recorder.reserve_space();
        // A lack of inodes and one of space cause the same error, so a leak of either explains it.
        let has_leaked = |resource: Resource| {
            let suspects = if resource.is_on_disk() {
                vec![Resource::DiskSpace, Resource::Inodes]
            } else {
                vec![resource]
            };
            suspects.into_iter().any(|suspect| self.has_leaked(suspect, recorder.ok_operations()))
        };

        for (resource, _) in REFUSALS {
            let free = self.free(resource);
            let is_exhausted = free < unit(resource);
            let mut nodes = Vec::new();
            if is_exhausted {
                nodes = self.node_ids();
            } else if free < LITTLE * unit(resource) {
                nodes.extend(failed.iter().filter(|&&node| self.was_refused(node, resource)));
            }
            if nodes.is_empty() || has_leaked(resource) {
                continue;
            }
            let event = |time| Event::Shortage { time, resource, free, nodes };
            if is_exhausted && resource.is_on_disk() {
                // The logs would have gaps from now on.
                recorder.record_and_stop(event);
            } else {
                recorder.record(event);
            }
        }
    }

    /// Whether the machine has just refused the node this resource, according to its log or to the kernel.
    fn was_refused(&self, node: NodeId, resource: Resource) -> bool {
        // A faulty disk is in memory, and is full when the nemesis says so.
        if resource.is_on_disk() && !self.shared.disks.is_empty() {
            return false;
        }
        let refused_at = self.shared.errors[&node].lock().refusals.get(&resource).copied();
        refused_at.is_some_and(|at| overload::elapsed(at) <= Duration::from_nanos(STOP_LIMIT))
    }

    /// Whether a node has grown by far more than the data of this number of operations explains.
    fn has_leaked(&self, resource: Resource, operations: u64) -> bool {
        let Some(booted) = self.states().shortages.after_boot.get(&resource).copied() else { return false };
        let mut normal = booted.max(smallest_node(resource));
        if resource.is_in_bytes() {
            normal += operations * (OPERATION_BYTES + u64::from(self.shared.plan.value_bytes.unwrap_or(0)));
        }
        let mut size = self.largest_node(resource);
        // Only files outlast a process. Of the rest, a node that has died of a refusal held all that is free
        // now.
        if !resource.is_on_disk() {
            size = size.max(self.free(resource));
        }
        size.saturating_sub(booted) > GROWTH_MAX * normal
    }

    fn free(&self, resource: Resource) -> u64 {
        match resource {
            Resource::DiskSpace => resources::free_disk_space(self.shared.run.path()),
            Resource::Inodes => resources::free_inodes(self.shared.run.path()),
            Resource::Memory => resources::free_memory(),
            Resource::Threads => resources::free_threads(),
            Resource::OpenFiles => resources::free_files(),
        }
    }

    fn largest_node(&self, resource: Resource) -> u64 {
        self.node_ids().into_iter().map(|node| self.used_by(node, resource)).max().unwrap_or(0)
    }

    fn used_by(&self, node: NodeId, resource: Resource) -> u64 {
        let processes = self.shared.machines.lock().get(&node).and_then(|machine| machine.all.list().ok());
        let pids = || processes.iter().flatten().map(|process| process.pid);
        let files = || {
            let directory = self.shared.run.node(node);
            // Looking into a faulty disk could hang, or trigger its fault.
            let skipped = self.shared.run.mount_point(node);
            let mut sizes = resources::file_sizes(&directory, &skipped);
            sizes.extend(pids().flat_map(|pid| resources::deleted_file_sizes(pid, &directory, &skipped)));
            sizes
        };
        match resource {
            Resource::DiskSpace => files().iter().sum(),
            Resource::Inodes => files().len() as u64,
            Resource::Memory => pids().map(resources::used_memory).sum(),
            Resource::Threads => pids().map(resources::used_threads).sum(),
            // Each process has its own limit, so a leak does not change what is free for a new one.
            Resource::OpenFiles => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_of_the_jvm_is_no_refusal() {
        assert_eq!(refusals_in("arguments: -XX:+HeapDumpOnOutOfMemoryError").next(), None);
        assert_eq!(refusals_in("java.lang.OutOfMemoryError: Java heap space").next(), Some(Resource::Memory));
    }
}
