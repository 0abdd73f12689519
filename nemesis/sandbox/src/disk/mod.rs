//! The faulty disk: a FUSE file system for a node's data. A simulated power loss discards all data that the
//! node did not sync.
//!
//! ```text
//! node ── write, fsync ──▶ kernel ── FUSE ──▶ serve ──▶ rules ──▶ tree: volatile and durable
//!                                                        ▲         ▲
//!                          faults ── arm, lose_power, flip ────────┘
//!                          faults ── look, probe ──▶ child process ──▶ kernel ── FUSE ──▶ serve
//! ```
//! After a SIGKILL, all written data still exists, because the page cache belongs to the kernel. So only a
//! power loss reveals that a program does not sync its data. Device mapper targets can also simulate a power
//! loss, but need root and a kernel that supports them. Preloaded libraries could also simulate a power loss,
//! but have no effect on statically linked programs.
//!
//! The disk keeps all data in memory, except pages of zeros. To prove that a disk fault is active or healed,
//! a child process accesses the disk through the mount.

mod content;
mod delay;
mod journal;
mod mount;
mod power;
mod probe;
mod rules;
mod self_test;
mod serve;
mod state;
pub(crate) mod syncfs;
mod tree;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use rand_pcg::Pcg32;

pub use journal::Counts;
pub use mount::{Disk, MountError};
pub use power::{FileLoss, Losses, Mode, Unsynced};
pub use probe::{FileState, ProbeResults};
pub use rules::{ArmedRules, DiskAction, DiskOperation, DiskRule, Pattern, RuleId};
pub use self_test::DEVICE;
pub use self_test::self_test;
pub use tree::FileId;

/// The delay of a sync on a disk that hangs, which is longer than any run. The heal ends every delay.
pub const HANG: Duration = Duration::from_hours(24);

/// The operations with which faults change and check a disk. Paths are relative to the root of the mount. The
/// directory `data` in this root contains the node's data, and paths in rules are relative to `data`.
pub trait FaultyDisk: Send + Sync {
    /// Arms a rule.
    fn arm(&self, rule: DiskRule) -> RuleId;
    /// Disarms a rule. Returns the number of operations of the node that the rule has affected. If no other
    /// rule delays operations as long, the disk completes all delayed operations now.
    fn disarm(&self, id: RuleId) -> u64;
    /// Disarms all rules and returns their number.
    fn disarm_all(&self) -> usize;
    /// The number of operations of the node that a rule has affected so far.
    fn hits(&self, id: RuleId) -> u64;
    /// The operation counts, summed over all files.
    fn counts(&self) -> Counts;
    /// Whether the directory `data` has ever contained a file with content.
    fn is_used(&self) -> bool;
    /// Whether the harness has synced what the node wrote during its boot.
    fn was_synced_after_boot(&self) -> bool {
        false
    }
    /// The data that a power loss would discard now.
    fn unsynced(&self, mode: Mode) -> Losses;
    /// Simulates a power loss. Kill the node before this call. Otherwise the node could write the lost data
    /// again.
    fn lose_power(&self, mode: Mode, unsynced: Unsynced, rng: &mut Pcg32) -> Losses;
    /// The id of the file at a path. The id stays the same when the file is renamed.
    fn file(&self, path: &str) -> Option<FileId>;
    /// The current path of a file; `None` if the file has no name any more.
    fn path(&self, file: FileId) -> Option<String>;
    /// Flips one bit of a file. If the byte was already synced, the bit stays flipped after a power loss.
    /// Returns the new byte; `None` if nothing was written at this offset.
    fn flip(&self, path: &str, offset: u64, bit: u8) -> Option<u8>;
    /// All files with their sizes in bytes.
    fn files(&self) -> BTreeMap<String, u64>;
    /// The parts of a file that have content, in order: without holes, and without the zeros with which
    /// programs allocate a log in advance.
    fn filled_ranges(&self, path: &str) -> Vec<Range<u64>>;
    /// Reads files through the mount and returns their sizes and hashes; `None` for files that do not exist.
    ///
    /// # Errors
    ///
    /// The files cannot be read, or the disk does not respond in time.
    fn look(&self, paths: &[String]) -> io::Result<Vec<Option<FileState>>>;
    /// Reads one byte of a file through the mount.
    ///
    /// # Errors
    ///
    /// The byte cannot be read, or the disk does not respond in time.
    fn byte(&self, path: &str, offset: u64) -> io::Result<u8>;
    /// Creates, writes, syncs and reads a file, and returns the result of each step. The name of the file
    /// matches the pattern, but the file is outside the node's data. `delay` is the expected duration of a
    /// sync.
    ///
    /// # Errors
    ///
    /// The disk did not respond in time, so the results are unknown.
    fn probe(&self, pattern: &Pattern, delay: Duration) -> io::Result<ProbeResults>;
    /// Waits until a rule with [`DiskAction::Freeze`] has stopped an operation, but at most for `limit`.
    /// Returns the operation and its path.
    fn wait_until_frozen(&self, limit: Duration) -> Option<(DiskOperation, String)>;
    /// Ends a freeze. All operations that waited because of the freeze fail with EIO.
    fn thaw(&self);
    /// Makes all waiting operations fail with EIO. Call this method before a node is killed, because a
    /// process that waits for the disk cannot be killed.
    fn abandon(&self);
}
