//! The errors that end a node.

use std::io;
use std::path::PathBuf;

use crate::kv::DecodeError;
use crate::raft::Index;
use crate::storage::{StorageError, describe};

/// The reason why a node could not start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// An error while reading or writing the data directory.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// An error while writing the trace.
    #[error("write the trace {}: {}", .path.display(), describe(.source))]
    Trace {
        /// The trace file.
        path: PathBuf,
        /// The error from the kernel.
        source: io::Error,
    },
    /// The snapshot file is intact, but this program cannot decode the state in it.
    #[error("restore the snapshot of index {index}: {source}")]
    Restore {
        /// The last index that the snapshot includes.
        index: Index,
        /// The cause.
        source: DecodeError,
    },
    /// An error of the async runtime.
    #[error("{action}: {}", describe(.source))]
    Runtime {
        /// The action that failed.
        action: &'static str,
        /// The error from the kernel.
        source: io::Error,
    },
}
