//! The interface through which faults perform an operator's procedures, such as a compaction or a backup.

use std::path::PathBuf;

use evidence::history::NodeId;

use crate::cluster::{Answer, ClusterError};

/// Performs the procedures of an operator. A system that lacks a procedure answers with
/// [`ClusterError::Refused`].
pub trait Maintenance {
    /// Asks the node to take a snapshot, or to discard old revisions.
    fn compact(&mut self, asked: NodeId) -> Answer<Compacted>;

    /// Asks the node to rewrite its files without their free space.
    fn defragment(&mut self, asked: NodeId) -> Answer<()>;

    /// Takes a backup through this node, and deletes it.
    fn back_up(&mut self, asked: NodeId) -> Answer<()>;

    /// Selects the version of the run that the node does not run now, for all later starts of the node.
    fn change_version(&mut self, node: NodeId) -> Result<VersionChange, ClusterError>;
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

/// The last response of a node that has accepted a compaction.
#[derive(Debug)]
pub enum Compacted {
    /// The response confirms the compaction.
    Confirmed(String),
    /// The response contradicts the compaction.
    Contradicted(String),
}
