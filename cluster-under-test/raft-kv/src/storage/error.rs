//! The errors of a data directory. Each error message contains the path of the file or directory.

use std::io;
use std::path::PathBuf;

/// An error while reading or writing the data directory. Do not retry the failed operation. After a failed
/// sync, a second sync may report success although the kernel has already discarded the unwritten data.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// An I/O error from the kernel.
    #[error("{action} {}: {}", .path.display(), describe(.source))]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error from the kernel.
        source: io::Error,
    },
    /// Another node runs in this directory.
    #[error(
        "lock {}: another node is running in this data directory; stop it or choose another directory",
        .path.display()
    )]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// Durable data in a file has changed.
    #[error(
        "read {} at offset {offset}: {what}; the file is damaged, and removing the damaged part could lose \
         acknowledged writes: restore the directory from a copy, or replace the node under a new id",
        .path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The offset at which the damage begins.
        offset: u64,
        /// A description of the damage.
        what: String,
    },
    /// All files are intact, but at least one is missing.
    #[error(
        "recover {}: {what}; files are missing: restore the directory from a copy, or replace the node under a new id",
        .dir.display()
    )]
    Missing {
        /// The data directory.
        dir: PathBuf,
        /// A description of the missing data.
        what: String,
    },
    /// The file was written by another version of raft-kv.
    #[error(
        "read {}: format version {found}, this program reads version {known}; start the version that wrote it",
        .path.display()
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// The format version of the file.
        found: u32,
        /// The format version that this program reads.
        known: u32,
    },
}

/// Returns the kernel's error message, followed by the name of the errno.
pub(crate) fn describe(error: &io::Error) -> String {
    match error.raw_os_error().map(nix::errno::Errno::from_raw) {
        Some(errno) => format!("{} ({errno:?})", errno.desc().to_lowercase()),
        None => error.to_string(),
    }
}
