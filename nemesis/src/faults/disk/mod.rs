//! The disk faults, and the code that they share.
//!
//! ```text
//! power-loss, torn-write, disk-crash             unsynced data is lost in a power loss             power.rs
//! disk-eio, fsync-error, disk-full, slow-fsync   operations fail or are slow for some time         rules.rs
//! lost-write, bit-flip                           synced data is lost or corrupted                  broken.rs
//! ```
//! A system must tolerate power losses and failing disk operations. The system may lose data that it never synced, and
//! a node may stop when a disk operation fails. The faults `lost-write` and `bit-flip` are opt-in, because they violate
//! an assumption of Raft: votes and entries that were synced still exist after a restart. If a single node loses an
//! entry that it acknowledged, a committed entry may be lost. If a node loses a vote that it cast, a term may have two
//! leaders.
//!
//! The evidence comes from a child process that accesses the disk through the mount, and from the journal of the faulty
//! disk. A power loss is verified by comparing the files of a node before and after the power loss. During a power
//! loss, no process is running that could change the files of the node.

mod broken;
mod power;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use checkers::history::{NodeId, Receipt};

use super::FaultError;
use super::kill::start;
use super::process::running;
use super::proof::Proof;
use crate::cluster::{ActiveFault, Cluster};
use crate::disk::{FaultyDisk, FileState, Mode};
use crate::faults::{Param, Params, Range};
use crate::os::proc::Identity;
use crate::target::Target;

pub(super) use rules::require_sound;

pub(super) const POWER_LOSS: power::PowerFault = power::POWER_LOSS;
pub(super) const TORN_WRITE: power::PowerFault = power::TORN_WRITE;
pub(super) const DISK_CRASH: power::PowerFault = power::DISK_CRASH;
pub(super) const DISK_EIO: rules::RuleFault = rules::DISK_EIO;
pub(super) const FSYNC_ERROR: rules::RuleFault = rules::FSYNC_ERROR;
pub(super) const DISK_FULL: rules::RuleFault = rules::DISK_FULL;
pub(super) const SLOW_FSYNC: rules::RuleFault = rules::SLOW_FSYNC;
pub(super) const LOST_WRITE: broken::LostWrite = broken::LostWrite;
pub(super) const BIT_FLIP: broken::BitFlip = broken::BitFlip;

/// The leader is the first target, because it has the newest entries.
const TARGETS: &[Target] = &[Target::Leader, Target::One, Target::Minority];

const PATH: Param = Param {
    name: "path",
    about: "the files: a pattern with * and ? for the file name or, if it contains a slash, for the path in the data directory",
    range: Range::Text(&["*"]),
};
const NTH: Param = Param {
    name: "nth",
    about: "the number of the first matching operation that is affected, counted from the injection",
    range: Range::Number { min: 1, max: 1_000_000, usual: &[1, 2, 7] },
};
const MODE: Param = Param {
    name: "mode",
    about: "ext4: any fsync makes file names durable; strict: only an fsync of their directory does, as POSIX permits",
    // Systems may rely on the behavior of ext4, XFS and btrfs. So the mode `strict` is used only if the user selects
    // it.
    range: Range::Choice { words: &["ext4", "strict"], usual: &["ext4"] },
};

fn mode(params: &Params) -> Mode {
    if params.word("mode") == "strict" { Mode::Strict } else { Mode::Ext4 }
}

/// The number of matching operations before the first operation that the fault affects.
fn skip(params: &Params) -> u64 {
    u64::try_from(params.number("nth") - 1).expect("the range of the parameter begins with 1")
}

fn disk(cluster: &mut dyn Cluster, node: NodeId) -> Result<Arc<dyn FaultyDisk>, FaultError> {
    Ok(cluster.disks().ok_or(FaultError::NoDisks)?.disk(node))
}

/// Heals any disk fault. Removes the rules, flips the bits back, and then starts the nodes that are down.
fn heal(
    cluster: &mut dyn Cluster,
    active: &mut ActiveFault,
    others: &ActiveFault,
) -> Result<Receipt, FaultError> {
    let mut proof = Proof::default();
    let nodes = nodes_of(active);
    rules::disarm(cluster, active, others, &mut proof)?;
    broken::flip_back(cluster, active, &mut proof)?;
    let mut first_error = None;
    for node in nodes {
        let killed = active.killed.get(&node).copied();
        if others.killed.contains_key(&node) {
            proof.note("nemesis", Some(node), "stays down because of another fault");
            active.killed.remove(&node);
        } else {
            match revive(cluster, node, killed, &mut proof) {
                Ok(()) => {
                    active.killed.remove(&node);
                }
                // After an error, the other nodes must still be started.
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
    }
    first_error.map_or(Ok(proof.receipt()), Err)
}

fn nodes_of(active: &ActiveFault) -> BTreeSet<NodeId> {
    let rules = active.disk_rules.keys().map(|&(node, _)| node);
    let flips = active.flips.iter().map(|flip| flip.node);
    active.killed.keys().copied().chain(rules).chain(flips).collect()
}

/// Starts a node that was killed, or that stopped by itself because of the disk fault.
fn revive(
    cluster: &mut dyn Cluster,
    node: NodeId,
    killed: Option<Identity>,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    match (killed, running(cluster, node)?) {
        (None, Some(_)) => proof.note("processes", Some(node), "kept running"),
        (None, None) => {
            proof.note("processes", Some(node), "had stopped by itself");
            start(cluster, node, None, proof)?;
        }
        (Some(_), _) => start(cluster, node, killed, proof)?,
    }
    Ok(())
}

/// Kills a node if it is running. A node that is already down is not an error, because a power loss can still discard
/// its unsynced data.
fn kill(
    cluster: &mut dyn Cluster,
    node: NodeId,
    active: &mut ActiveFault,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let Some((pid, stat)) = running(cluster, node)? else {
        proof.note("processes", Some(node), "already down");
        return Ok(());
    };
    let identity = Identity { pid, start_ticks: stat.start_ticks };
    active.killed.insert(node, identity);
    super::kill::kill(cluster, node, identity, proof)
}

/// The size and hash of each file of a node, by path; `None` for files that do not exist. A child process reads the
/// files through the mount.
type View = BTreeMap<String, Option<FileState>>;

/// Reads all existing files, and all files of an earlier view. The result contains `None` for files that no longer
/// exist.
fn look(disk: &dyn FaultyDisk, node: NodeId, earlier: &View) -> Result<View, FaultError> {
    let mut paths = disk.files().into_keys().collect::<Vec<_>>();
    paths.extend(earlier.keys().filter(|path| !paths.contains(path)).cloned().collect::<Vec<_>>());
    let seen = disk.look(&paths).map_err(|source| FaultError::Disk { node, source })?;
    Ok(paths.into_iter().zip(seen).collect())
}

/// Describes the differences between two views, as a text for each changed path.
fn changes(before: &View, after: &View) -> BTreeMap<String, String> {
    let size =
        |seen: Option<FileState>| seen.map_or("absent".to_owned(), |seen| format!("{} bytes", seen.bytes));
    let paths = before.keys().chain(after.keys());
    let changed = paths.filter_map(|path| {
        let seen = |view: &View| view.get(path).copied().flatten();
        let (was, is) = (seen(before), seen(after));
        (was != is).then(|| (path.clone(), format!("{path}: {} → {}", size(was), size(is))))
    });
    changed.collect()
}
