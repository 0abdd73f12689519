//! Detects that the machine has run out of disk space, memory, threads or open files.
//!
//! A node that dies of a full disk has no bug, but one that has filled the disk may have. And a log line
//! alone proves nothing about the machine. So a *shortage* needs one of two things:
//!
//! - A measurement shows that nothing is left.
//! - A node fails just after it was refused the resource, and a measurement shows that little is left.
//!
//! The event says whether a node may have *leaked*, which means that it has grown to several times its size
//! after the boot, and by enough to matter on this machine. A leak during the boot goes unnoticed, and so
//! does a shortage that lasts only milliseconds.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use checkers::STOP_LIMIT;
use evidence::history::{Event, NodeId, Resource};
use nix::unistd::Pid;
use parking_lot::Mutex;
use regex::RegexSet;
use sandbox::os::resources;

use super::error_logs::ErrorLogs;
use crate::plan::Plan;
use crate::results::run_dir::RunDir;
use crate::run::cluster::nodes::processes::Nodes;
use crate::run::history_writer::Recorder;
use crate::run::overload;

const MIB: u64 = 1 << 20;
/// The time between two measurements while no node fails.
const PERIOD: Duration = Duration::from_millis(500);
/// With fewer [units](unit) than this left, a single request can be too large, such as that for a heap.
const LITTLE: u64 = 1024;
/// A node that grows by more than this many times its normal size leaks.
const GROWTH_MAX: u64 = 4;
/// Nodes that have taken less than one in this many parts of what was free have not caused a shortage. It is
/// well below a half, because several runs of a leaking system can share the machine.
const SHARES: u64 = 10;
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
pub(crate) fn refusals_in(log: &str) -> impl Iterator<Item = Resource> {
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

/// The amounts of one resource at the end of the boot.
#[derive(Clone, Copy)]
struct Baseline {
    largest_node: u64,
    free: u64,
}

/// Measures the machine and the nodes.
pub(crate) struct Shortages {
    ids: Vec<NodeId>,
    nodes: Nodes,
    errors: Arc<ErrorLogs>,
    run: RunDir,
    has_faulty_disks: bool,
    value_bytes: u64,
    /// Empty until the cluster has booted.
    after_boot: Mutex<BTreeMap<Resource, Baseline>>,
    measured_at: Mutex<Option<Instant>>,
}

impl Shortages {
    pub(crate) fn new(plan: &Plan, run: &RunDir, nodes: &Nodes, errors: &Arc<ErrorLogs>) -> Self {
        Self {
            ids: plan.node_ids(),
            nodes: nodes.clone(),
            errors: Arc::clone(errors),
            run: run.clone(),
            has_faulty_disks: plan.has_faulty_disks(),
            value_bytes: plan.value_bytes.unwrap_or(0).into(),
            after_boot: Mutex::default(),
            measured_at: Mutex::default(),
        }
    }

    /// Whether it is time for the next regular measurement.
    pub(crate) fn is_due(&self) -> bool {
        self.measured_at.lock().is_none_or(|at| at.elapsed() >= PERIOD)
    }

    /// Notes what the nodes normally use. Call it at the end of the boot.
    pub(crate) fn measure_normal_usage(&self) {
        let measure =
            |resource| Baseline { largest_node: self.largest_node(resource), free: self.free(resource) };
        *self.after_boot.lock() = REFUSALS.map(|(resource, _)| (resource, measure(resource))).into();
    }

    /// Measures the machine, and records its shortages. The `failed` nodes have just exited or crashed.
    pub(crate) fn record(&self, recorder: &Recorder, failed: &[NodeId]) {
        *self.measured_at.lock() = Some(Instant::now());
        recorder.reserve_space();

        for (resource, _) in REFUSALS {
            let free = self.free(resource);
            let is_exhausted = free < unit(resource);
            let mut nodes = Vec::new();
            if is_exhausted {
                nodes.extend(&self.ids);
            } else if free < LITTLE * unit(resource) {
                nodes.extend(failed.iter().filter(|&&node| self.was_refused(node, resource)));
            }
            if nodes.is_empty() {
                continue;
            }
            let after_growth = self.is_explained_by_leak(resource, recorder);
            let event = |time| Event::Shortage { time, resource, free, nodes, after_growth };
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
        if resource.is_on_disk() && self.has_faulty_disks {
            return false;
        }
        let refused_at = self.errors.refused_at(node, resource);
        refused_at.is_some_and(|at| overload::elapsed(at) <= Duration::from_nanos(STOP_LIMIT))
    }

    fn is_explained_by_leak(&self, resource: Resource, recorder: &Recorder) -> bool {
        let has_leaked = |suspect| self.has_leaked(suspect, recorder.ok_operations());
        if resource.is_on_disk() {
            // A lack of inodes and one of space cause the same error, so a leak of either explains it.
            has_leaked(Resource::DiskSpace) || has_leaked(Resource::Inodes)
        } else {
            has_leaked(resource)
        }
    }

    /// Whether a node has grown by far more than the data of this number of operations explains, and by
    /// enough to be the cause of a shortage.
    fn has_leaked(&self, resource: Resource, operations: u64) -> bool {
        let Some(booted) = self.after_boot.lock().get(&resource).copied() else { return false };
        let mut normal = booted.largest_node.max(smallest_node(resource));
        if resource.is_in_bytes() {
            normal += operations * (OPERATION_BYTES + self.value_bytes);
        }
        let mut size = self.largest_node(resource);
        // Only files outlast a process. Of the rest, a node that has died of a refusal held all that is free
        // now.
        if !resource.is_on_disk() {
            size = size.max(self.free(resource));
        }
        let growth = size.saturating_sub(booted.largest_node);

        // Many correct stores allocate their files or their heap only after the boot.
        let taken_at_most = growth.saturating_mul(self.ids.len() as u64);
        growth > GROWTH_MAX * normal && taken_at_most >= booted.free / SHARES
    }

    fn free(&self, resource: Resource) -> u64 {
        match resource {
            Resource::DiskSpace => resources::free_disk_space(self.run.path()),
            Resource::Inodes => resources::free_inodes(self.run.path()),
            Resource::Memory => resources::free_memory(),
            Resource::Threads => resources::free_threads(),
            Resource::OpenFiles => resources::free_files(),
        }
    }

    fn largest_node(&self, resource: Resource) -> u64 {
        self.ids.iter().map(|&node| self.used_by(node, resource)).max().unwrap_or(0)
    }

    fn used_by(&self, node: NodeId, resource: Resource) -> u64 {
        let pids = self.nodes.remaining_pids(node);
        match resource {
            Resource::DiskSpace => self.file_sizes(node, &pids).iter().sum(),
            Resource::Inodes => self.file_sizes(node, &pids).len() as u64,
            Resource::Memory => pids.into_iter().map(resources::used_memory).sum(),
            Resource::Threads => pids.into_iter().map(resources::used_threads).sum(),
            // Each process has its own limit, so a leak does not change what is free for a new one.
            Resource::OpenFiles => 0,
        }
    }

    /// The sizes of a node's files, including the deleted ones that its processes keep open.
    fn file_sizes(&self, node: NodeId, pids: &[Pid]) -> Vec<u64> {
        let directory = self.run.node(node);
        // Looking into a faulty disk could hang, or trigger its fault.
        let skipped = self.run.mount_point(node);
        let mut sizes = resources::file_sizes(&directory, &skipped);
        sizes.extend(pids.iter().flat_map(|&pid| resources::deleted_file_sizes(pid, &directory, &skipped)));
        sizes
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
