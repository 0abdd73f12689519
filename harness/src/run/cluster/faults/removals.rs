//! Tracks the nodes that were removed from the cluster, and must return as new members.
//!
//! In some systems, a removed node ends by itself. A node counts as removed from the request for its removal
//! until its start as a new member, and the harness reports no unexpected exit if it ends during this time.

use std::collections::BTreeSet;

use evidence::history::NodeId;
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Removals(Mutex<Requested>);

#[derive(Default)]
struct Requested {
    /// The nodes that were removed from the cluster and have not been started as a new member yet.
    removed: BTreeSet<NodeId>,
    /// The removed nodes whose addition was requested.
    added: BTreeSet<NodeId>,
}

impl Removals {
    /// Notes the request to remove a node. Unless it `rejoins_empty`, it keeps running, and needs no new
    /// start.
    pub(crate) fn note_removal(&self, node: NodeId, rejoins_empty: bool) {
        let mut requested = self.0.lock();
        requested.added.remove(&node);
        if rejoins_empty {
            requested.removed.insert(node);
        }
    }

    pub(crate) fn note_addition(&self, node: NodeId) {
        self.0.lock().added.insert(node);
    }

    pub(crate) fn note_rejoin(&self, node: NodeId) {
        self.0.lock().removed.remove(&node);
    }

    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.0.lock().removed.contains(&node)
    }

    /// Whether the node was removed and added again, but has not been started as a new member yet.
    pub(crate) fn must_rejoin(&self, node: NodeId) -> bool {
        let requested = self.0.lock();
        requested.removed.contains(&node) && requested.added.contains(&node)
    }
}
