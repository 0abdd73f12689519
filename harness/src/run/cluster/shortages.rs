//! Detects that the machine has run out of disk space, memory, threads or open files.
//!
//! A node that dies of a full disk has no bug, but one that has filled the disk has. And a log line alone
//! proves nothing about the machine. So a *shortage* needs both a sign and a measurement:
//!
//! - **The sign:** a node logs that the resource was refused, the kernel kills it for lack of memory, or
//!   next to nothing is left.
//! - **The measurement:** what is left, together with what the greediest node has taken since the boot, is
//!   less than a node's *allowance*. That is a few times what a node used at the end of the boot.
//!
//! A leak fails the measurement: the node either still holds more than its allowance, or has freed that much
//! by dying. This rule has two limits: a leak during the boot is mistaken for a shortage, and a shortage that
//! lasts only milliseconds goes unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use evidence::history::{Event, NodeId, Resource};
use sandbox::os::resources;

use super::RunningCluster;
use crate::run::history_writer::Recorder;

const MIB: u64 = 1 << 20;
/// The time between two measurements while no node reports a problem.
const PERIOD: Duration = Duration::from_millis(500);
/// A node may take this many times what the largest one used at the end of the boot.
const GROWTH_MAX: u64 = 4;
/// The bytes that a node may need for one operation, apart from its value: a log entry and a few log lines.
const OPERATION_BYTES: u64 = 1024;
/// A node that is within its allowance may ask for this much disk space at once, for a new log segment.
const SEGMENT_BYTES: u64 = 128 * MIB;

/// The thresholds for one resource, in bytes, threads or files.
struct Thresholds {
    resource: Resource,
    /// How the C library and the runtimes of common languages report a refusal, in lower case.
    refusals: &'static [&'static str],
    /// With less than this left, a request can fail at any moment, and its error may never be logged.
    exhausted: u64,
    /// The allowance during the boot, when nothing is known about the system.
    boot_allowance: u64,
    /// The lowest allowance after the boot.
    allowance_min: u64,
}

const THRESHOLDS: [Thresholds; 5] = [
    Thresholds {
        resource: Resource::Inodes,
        refusals: &["no space left", "enospc"],
        exhausted: 1,
        boot_allowance: 16,
        allowance_min: 256,
    },
    Thresholds {
        resource: Resource::DiskSpace,
        refusals: &["no space left", "enospc", "disk full", "disk is full"],
        exhausted: MIB,
        boot_allowance: 1024 * MIB,
        allowance_min: 16 * MIB,
    },
    Thresholds {
        resource: Resource::Memory,
        refusals: &[
            "cannot allocate memory",
            "out of memory",
            "memoryerror",
            "memory allocation",
            "bad_alloc",
        ],
        exhausted: 4 * MIB,
        boot_allowance: 2048 * MIB,
        allowance_min: 32 * MIB,
    },
    Thresholds {
        resource: Resource::Threads,
        refusals: &["temporarily unavailable", "new thread", "new os thread", "native thread", "cannot fork"],
        exhausted: 1,
        boot_allowance: 256,
        allowance_min: 32,
    },
    Thresholds {
        resource: Resource::OpenFiles,
        refusals: &["too many open files", "emfile"],
        exhausted: 1,
        boot_allowance: 1024,
        allowance_min: 256,
    },
];

/// Returns the resources that these log lines report as refused.
pub(super) fn refusals_in(log: &str) -> impl Iterator<Item = Resource> {
    let log = log.to_ascii_lowercase();
    let is_refused = move |limits: &&Thresholds| limits.refusals.iter().any(|text| log.contains(text));
    THRESHOLDS.iter().filter(is_refused).map(|limits| limits.resource)
}

/// How much of a resource is left, and how much the largest node uses.
#[derive(Clone, Copy, Debug)]
struct Usage {
    free: u64,
    largest_node: u64,
}

/// What has been measured so far.
#[derive(Default)]
pub(super) struct Shortages {
    /// Empty until the cluster has booted.
    after_boot: BTreeMap<Resource, Usage>,
    measured_at: Option<Instant>,
}

impl RunningCluster {
    /// Notes what the nodes normally use. Call it at the end of the boot.
    pub(crate) fn measure_normal_usage(&self) {
        let usage = THRESHOLDS.map(|limits| (limits.resource, self.usage(limits.resource)));
        self.states().shortages.after_boot = usage.into();
    }

    /// Records the current shortages. Unless a node `has_failed` or reports a refusal, this function measures
    /// only once per [`PERIOD`].
    pub(crate) fn record_shortages(&self, recorder: &Recorder, has_failed: bool) {
        let mut refused = BTreeSet::new();
        for (&node, errors) in &self.shared.errors {
            let refusals = std::mem::take(&mut errors.lock().refusals);
            refused.extend(refusals.into_iter().map(|resource| (resource, node)));
        }
        // A faulty disk is in memory, and is full when the nemesis says so.
        refused.retain(|(resource, _)| !resource.is_on_disk() || self.shared.disks.is_empty());
        let is_due = self.states().shortages.measured_at.is_none_or(|at| at.elapsed() >= PERIOD);
        if !is_due && !has_failed && refused.is_empty() {
            return;
        }
        self.states().shortages.measured_at = Some(Instant::now());
        recorder.reserve_space();

        for limits in &THRESHOLDS {
            let resource = limits.resource;
            let free = self.free(resource);
            let is_exhausted = free < limits.exhausted;
            let mut nodes = self.node_ids();
            nodes.retain(|&node| is_exhausted || refused.contains(&(resource, node)));
            if nodes.is_empty() || !self.is_short(limits, recorder.ok_operations()) {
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

    /// Whether the machine has offered the nodes less than their allowance.
    fn is_short(&self, limits: &Thresholds, operations: u64) -> bool {
        let now = self.usage(limits.resource);
        let Some(booted) = self.states().shortages.after_boot.get(&limits.resource).copied() else {
            return now.free < limits.boot_allowance;
        };
        let mut normal = booted.largest_node;
        if limits.resource.is_in_bytes() {
            normal += operations * (OPERATION_BYTES + u64::from(self.shared.plan.value_bytes.unwrap_or(0)));
        }
        let allowance = limits.allowance_min.max(GROWTH_MAX * normal);
        let offered = offered(booted, now, self.node_ids().len() as u64);
        // A lack of inodes causes the same error.
        let lacks_segment = limits.resource == Resource::DiskSpace
            && now.free < SEGMENT_BYTES
            && self.free(Resource::Inodes) > 0;
        offered < allowance || (lacks_segment && offered - now.free < allowance)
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

    fn usage(&self, resource: Resource) -> Usage {
        let used = self.node_ids().into_iter().map(|node| self.used_by(node, resource));
        Usage { largest_node: used.max().unwrap_or(0), free: self.free(resource) }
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

/// Returns the most that one of the `nodes` could have taken since the boot.
fn offered(booted: Usage, now: Usage, nodes: u64) -> u64 {
    let growth = now.largest_node.saturating_sub(booted.largest_node);
    // If other programs have taken most of what is gone, the shortage is theirs, however much a node has
    // grown.
    let is_taken_by_others = growth * nodes < booted.free.saturating_sub(now.free) / 2;
    if is_taken_by_others { now.free } else { now.free.saturating_add(growth) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_has_leaked_was_offered_to_it() {
        let booted = Usage { free: 1000, largest_node: 10 };
        assert_eq!(offered(booted, Usage { free: 0, largest_node: 1010 }, 3), 1000, "it still runs");
        assert_eq!(offered(booted, Usage { free: 1010, largest_node: 10 }, 3), 1010, "it has died");
        assert_eq!(offered(booted, Usage { free: 0, largest_node: 60 }, 3), 0, "another program has leaked");
    }
}
