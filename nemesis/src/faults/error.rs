//! The errors of injections and heals.

use std::io;

use evidence::history::NodeId;

use super::Needs;
use crate::cluster::ClusterError;

pub(super) type FaultResult<T = ()> = Result<T, FaultError>;

/// Why a fault could not be injected or healed.
#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    /// The cluster does not provide the part that the fault changes.
    #[error("this cluster does not support faults on {0}; run `harness doctor`, or remove these faults")]
    Unsupported(Needs),
    /// The processes, the clocks or the disk of a node could not be examined.
    #[error("failed to examine the {part} of {node}: {source}")]
    Examine {
        /// The part of the node.
        part: Needs,
        /// The node.
        node: NodeId,
        /// The error.
        source: io::Error,
    },
    /// The cluster refused the action.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl From<Needs> for FaultError {
    fn from(needs: Needs) -> Self {
        Self::Unsupported(needs)
    }
}

impl FaultError {
    pub(super) fn examining(part: Needs, node: NodeId) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Examine { part, node, source }
    }

    /// Returns true if the harness or the machine caused the error, which must then end the run. Returns
    /// false if, for instance, the node crashed by itself just before the injection.
    pub fn is_fatal(&self) -> bool {
        !matches!(
            self,
            Self::Cluster(ClusterError::Down(_) | ClusterError::Up(_) | ClusterError::Refused { .. })
        )
    }
}
