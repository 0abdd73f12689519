//! The interface through which faults perform the procedures of an operator: compaction, change of version, backup and
//! restoration.

use std::path::PathBuf;

use checkers::history::{Backup, NodeId, Revision};

use crate::cluster::{Answer, ClusterError};

/// Performs the procedures of an operator. A system that lacks a procedure answers with [`ClusterError::Refused`].
pub trait Maintenance {
    /// Asks the node to discard all revisions of the cluster before the current one. The answer is this revision.
    fn compact(&mut self, asked: NodeId) -> Answer<Revision>;
    /// Reads at an old revision. The answer is `true` if the node refuses the read because of a compaction.
    fn is_compacted(&mut self, asked: NodeId, revision: Revision) -> Answer<bool>;
    /// Selects the version of the run that the node does not run now, for all later starts of the node.
    fn change_version(&mut self, node: NodeId) -> Result<VersionChange, ClusterError>;
    /// Takes a backup of the cluster through this node.
    fn back_up(&mut self, asked: NodeId) -> Answer<Backup>;
    /// Deletes the data of a node that is down, and returns the deleted directory. The node cannot be started before it
    /// is restored.
    fn destroy(&mut self, node: NodeId) -> Result<PathBuf, ClusterError>;
    /// Creates the data of a destroyed node from a backup. All nodes with the same backup form a new cluster.
    fn restore(&mut self, node: NodeId, backup: Backup) -> Answer<()>;
}

/// The change of a node from one program to another.
#[derive(Clone, Debug)]
pub struct VersionChange {
    /// The former version.
    pub from: String,
    /// The new version.
    pub to: String,
    /// The new program, or a directory that contains the new program and not the former one.
    pub location: PathBuf,
}
