//! Keeps the [`Errors`] of each node up to date with its logs, its tracer and its disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use evidence::history::{NodeId, Resource};
use parking_lot::{Mutex, MutexGuard};
use sandbox::disk::FaultyDisk;

use super::errors::Errors;
use crate::run::cluster::faults::clocks::NodeClocks;
use crate::run::cluster::faults::disks::NodeDisks;
use crate::run::cluster::nodes::specs::NodeSpecs;

pub(crate) struct ErrorLogs {
    errors: BTreeMap<NodeId, Mutex<Errors>>,
    clocks: Arc<NodeClocks>,
    disks: NodeDisks,
}

impl ErrorLogs {
    pub(crate) fn new(specs: &NodeSpecs, clocks: &Arc<NodeClocks>, disks: &NodeDisks) -> Self {
        let mut errors = BTreeMap::new();
        for spec in specs.iter() {
            errors.insert(spec.id, Mutex::new(Errors::new(spec, specs.system_of(spec.id))));
        }
        Self { errors, clocks: Arc::clone(clocks), disks: disks.clone() }
    }

    /// Returns the errors of a node, after reading its logs to their end. See [`Errors::read`] for
    /// `has_ended`.
    pub(crate) fn read(&self, node: NodeId, has_ended: bool) -> MutexGuard<'_, Errors> {
        // A process logs its last message before it exits. So collect the exits first, and read the logs
        // afterwards.
        let signalled = self.clocks.read_notices(node);
        let mut errors = self.errors[&node].lock();
        errors.read(has_ended, || self.disks.get(node).map_or(0, |disk| disk.counts().failed));
        for (program, signal) in signalled {
            errors.add_child(program, signal);
        }
        errors
    }

    /// Reads the new log lines of a running node, and the notices of its tracer.
    pub(crate) fn refresh(&self, node: NodeId) {
        drop(self.read(node, false));
    }

    /// Keeps the processes that a signal has ended since the last read from counting as crashed.
    pub(crate) fn ignore_signalled(&self, node: NodeId) {
        self.clocks.read_notices(node);
    }

    /// When a node was last refused this resource, as far as its logs have been read.
    pub(crate) fn refused_at(&self, node: NodeId, resource: Resource) -> Option<Instant> {
        self.errors[&node].lock().refusals.get(&resource).copied()
    }
}
