//! The maintenance procedures that an adapter can provide. All functions block, and have a time limit. An error is a
//! message for the user.

use std::collections::BTreeMap;
use std::path::Path;

use checkers::history::Revision;

use crate::node::NodeSpec;

/// Discards the old revisions of keys.
pub trait Compaction: Sync {
    /// Discards all revisions of the cluster before the current one, and returns the current one.
    fn compact(&self, asked: &NodeSpec) -> Result<Revision, String>;
    /// Returns whether the node refuses a read at this revision because of a compaction.
    fn is_compacted(&self, asked: &NodeSpec, revision: Revision) -> Result<bool, String>;
}

/// The documented procedure with which a system recovers from the loss of a majority.
pub trait Backups: Sync {
    /// Writes a backup to `file`. The backup must contain every update that any node acknowledged before this call.
    fn save(&self, asked: &NodeSpec, file: &Path) -> Result<(), String>;
    /// Creates the data directory of a node from a backup. The nodes that are restored from one file form a new cluster.
    fn restore(&self, node: &NodeSpec, file: &Path) -> Result<(), String>;
}

/// A function that asks a node for the settings that must be equal on all nodes, whatever their versions.
pub type AskSettings = fn(&NodeSpec) -> Result<BTreeMap<String, String>, String>;
