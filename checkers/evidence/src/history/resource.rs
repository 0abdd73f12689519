//! The resources that a machine can run out of.

use serde::{Deserialize, Serialize};

/// The subject of an [`Event::Shortage`](super::Event::Shortage).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    /// Bytes in the file system of the run's directory.
    DiskSpace,
    /// Files that can still be created there.
    Inodes,
    /// Main memory.
    Memory,
    /// Threads and processes, which share their limits.
    Threads,
    /// File descriptors.
    OpenFiles,
}

impl Resource {
    /// Whether it belongs to a file system.
    pub fn is_on_disk(self) -> bool {
        matches!(self, Self::DiskSpace | Self::Inodes)
    }

    /// Whether its amounts are in bytes. Otherwise, they are counts.
    pub fn is_in_bytes(self) -> bool {
        matches!(self, Self::DiskSpace | Self::Memory)
    }
}
