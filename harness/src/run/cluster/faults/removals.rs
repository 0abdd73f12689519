//! Tracks the nodes that were removed from the cluster, until they are members again.
//!
//! A removed node may keep running, stop working, or exit. It counts as removed from the request for its
//! removal until it has been restarted or lists itself as a member. The harness reports no unexpected exit if
//! it ends during this time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use parking_lot::Mutex;

/// A node that has not noticed its return for this long has stopped working, and is restarted.
const SILENCE_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Removals(Mutex<BTreeMap<NodeId, Removed>>);

#[derive(Default)]
struct Removed {
    /// Whether the node's addition was requested.
    is_added: bool,
    /// Whether the node has exited.
    has_exited: bool,
    /// When the other nodes first listed it again.
    listed_at: Option<Instant>,
    /// Whether the node's last answer has shown that the node runs, but does not know that it is a member.
    is_unaware: bool,
}

impl Removals {
    pub(crate) fn note_removal(&self, node: NodeId) {
        let mut all = self.0.lock();
        let has_exited = all.get(&node).is_some_and(|removed| removed.has_exited);
        all.insert(node, Removed { has_exited, ..Removed::default() });
    }

    pub(crate) fn note_addition(&self, node: NodeId) {
        self.update(node, |removed| removed.is_added = true);
    }

    pub(crate) fn note_exit(&self, node: NodeId) {
        self.update(node, |removed| removed.has_exited = true);
    }

    pub(crate) fn note_answer(&self, node: NodeId, is_unaware: bool) {
        self.update(node, |removed| removed.is_unaware = is_unaware);
    }

    pub(crate) fn note_rejoin(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }

    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.0.lock().contains_key(&node)
    }

    pub(crate) fn has_exited(&self, node: NodeId) -> bool {
        self.0.lock().get(&node).is_some_and(|removed| removed.has_exited)
    }

    /// Whether the node was removed and added again, but has not been started as a new member yet.
    pub(crate) fn is_added(&self, node: NodeId) -> bool {
        self.0.lock().get(&node).is_some_and(|removed| removed.is_added)
    }

    /// Whether the node is removed, and has said so when it was last asked.
    pub(crate) fn is_unaware(&self, node: NodeId) -> bool {
        self.0.lock().get(&node).is_some_and(|removed| removed.is_unaware)
    }

    /// Whether a node that the others list as a member will not return without a restart.
    pub(crate) fn needs_restart(&self, node: NodeId) -> bool {
        let mut all = self.0.lock();
        let Some(removed) = all.get_mut(&node) else { return false };
        let waited = removed.listed_at.get_or_insert_with(Instant::now).elapsed();
        removed.has_exited || (removed.is_unaware && waited >= SILENCE_MAX)
    }

    fn update(&self, node: NodeId, change: impl FnOnce(&mut Removed)) {
        self.0.lock().get_mut(&node).map(change);
    }
}
