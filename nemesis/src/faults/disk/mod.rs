//! The disk faults, and the code that they share.
//!
//! ```text
//! power-loss, torn-write, disk-crash             unsynced data is lost in a power loss             power.rs
//! disk-eio, fsync-error, disk-full, slow-fsync   operations fail or are slow for some time         rules.rs
//! lost-write, bit-flip                           synced data is lost or corrupted                  broken.rs
//! ```
//! A system must tolerate power losses and failing disk operations. The system may lose data that it never
//! synced, and a node may stop when a disk operation fails. The faults `lost-write` and `bit-flip` are
//! opt-in, because they violate an assumption of Raft: votes and entries that were synced still exist after a
//! restart. If a single node loses an entry that it acknowledged, a committed entry may be lost. If a node
//! loses a vote that it cast, a term may have two leaders.
//!
//! The evidence comes from a child process that accesses the disk through the mount, and from the journal of
//! the faulty disk. A power loss is verified by comparing the files of a node before and after the power
//! loss. During a power loss, no process is running that could change the files of the node.

use std::collections::BTreeMap;
use std::sync::Arc;

use evidence::history::NodeId;
use evidence::history::Source::{Nemesis, Processes, UnusedDisk};
use sandbox::disk::{DiskAction, DiskOperation, DiskRule, FaultyDisk, FileState, Mode, Pattern, RuleId};

use super::context::FaultContext;
use super::error::{FaultError, FaultResult};
use super::process::kill::start;
use super::process::running;
use super::{Fault, Needs, Param, Params, Range};
use crate::cluster::{ActiveFault, Cluster};
use crate::targets::Target;

pub(super) mod broken;
pub(super) mod power;
pub(super) mod rules;

/// The defaults of the disk faults. The leader is the first target, because it has the newest entries.
const DISK: Fault = Fault {
    targets: &[Target::Leader, Target::One, Target::Minority],
    takes_down: true,
    ..Fault::on(Needs::Disks)
};

const PATH: Param = Param::new("path", Range::Text(&["*"])).about("the files: a pattern with * and ? for the file name or, if it contains a slash, for the path in the data directory");

const NTH: Param = Param::number("nth", [1, 1_000_000], &[1, 2, 7])
    .about("the number of the first matching operation that is affected, counted from the injection");

// Systems may rely on the behavior of ext4, XFS and btrfs. So the mode `strict` is used only if the user
// selects it.
const MODE: Param = Param::choice("mode", &["ext4", "strict"], &["ext4"])
.about("ext4: any fsync makes file names durable; strict: only an fsync of their directory does, as POSIX permits");

fn mode(params: &Params) -> Mode {
    if params.word("mode") == "strict" { Mode::Strict } else { Mode::Ext4 }
}

/// A rule that affects every such operation on the files that the parameter [`PATH`] selects.
fn always(params: &Params, operation: DiskOperation, action: DiskAction) -> DiskRule {
    let path = Pattern::new(params.word(PATH.name));
    DiskRule { operations: vec![operation], path, skip: 0, times: None, percent: 100, action, seed: 0 }
}

/// Like [`always`], but the rule begins with the operation that the parameter [`NTH`] selects.
fn from_nth(params: &Params, operation: DiskOperation, action: DiskAction, times: Option<u64>) -> DiskRule {
    DiskRule { skip: params.get::<u64>(NTH.name) - 1, times, ..always(params, operation, action) }
}

fn operation(params: &Params) -> DiskOperation {
    DiskOperation::find(params.word("operation")).expect("the parameter takes only operations")
}

fn disk(cluster: &mut dyn Cluster, node: NodeId) -> FaultResult<Arc<dyn FaultyDisk>> {
    Ok(cluster.disks().ok_or(Needs::Disks)?.disk(node))
}

/// Requires that the nodes use their disks. A probe shows that a disk fails, but not that the data of its
/// node is there. A node that has never served may still be in its first boot, so the disk of another node
/// shows where its data will be.
pub(super) fn require_used(cx: &mut FaultContext<'_>, nodes: &[NodeId]) -> FaultResult {
    let topology = cx.cluster.topology();
    let mut stateless = 0;
    for &node in nodes {
        if disk(cx.cluster, node)?.is_used() {
            continue;
        }

        // Only members and voters must store something. A gateway need not.
        if topology.group_of(node).is_some_and(|group| !group.is_member && !group.votes) {
            stateless += 1;
            if stateless == nodes.len() {
                cx.proof.require(
                    false,
                    evidence::history::Source::DiskJournal.saw("no target has written anything to {data}"),
                );
            }
            continue;
        }

        let is_new = cx.cluster.counts().get("answers", Some(node)) == 0;
        let is_used = |other| disk(cx.cluster, other).is_ok_and(|disk| disk.is_used());
        if !(is_new && topology.peers(node).into_iter().any(is_used)) {
            let seen = "the node has written nothing to {data}, and disk faults reach no other directory";
            cx.proof.require(false, UnusedDisk.saw(seen).on(node));
        }
    }
    Ok(())
}

/// Arms a rule on the disk of each node, and records it for the heal.
fn arm(cx: &mut FaultContext<'_>, nodes: &[NodeId], rule: &DiskRule) -> FaultResult<Vec<(NodeId, RuleId)>> {
    let arm = |&node: &NodeId| {
        let id = disk(cx.cluster, node)?.arm(rule.clone());
        cx.active.disk_rules.insert((node, id), rule.path.clone());
        Ok((node, id))
    };
    nodes.iter().map(arm).collect()
}

/// Removes the rules, flips the bits back, and starts the nodes that stopped by themselves because of the
/// fault.
pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    let nodes = cx.active.effect().faulty_disk;
    rules::disarm(cx, others)?;
    broken::flip_back(cx)?;
    let mut started = Ok(());
    for node in nodes {
        if others.killed.contains_key(&node) {
            cx.proof.note(Nemesis.saw("stays down because of another fault").on(node));
        } else if running(cx.cluster, node)?.is_some() {
            cx.proof.note(Processes.saw("kept running").on(node));
        } else if !cx.active.killed.contains_key(&node) {
            cx.proof.note(Processes.saw("had stopped by itself").on(node));
            // After an error, the other nodes must still be started.
            started = started.and(start(cx, node, None));
        }
    }
    started
}

/// The size and hash of each file of a node, by path; `None` for files that do not exist. A child process
/// reads the files through the mount.
type View = BTreeMap<String, Option<FileState>>;

/// Reads all existing files, and all files of an earlier view. The result contains `None` for files that no
/// longer exist.
fn look(disk: &dyn FaultyDisk, node: NodeId, earlier: &View) -> FaultResult<View> {
    let mut paths = disk.files().into_keys().collect::<Vec<_>>();
    paths.extend(earlier.keys().filter(|path| !paths.contains(path)).cloned().collect::<Vec<_>>());
    let seen = disk.look(&paths).map_err(FaultError::examining(Needs::Disks, node))?;
    Ok(paths.into_iter().zip(seen).collect())
}

/// Describes the differences between two views, as a text for each changed path.
fn changes(before: &View, after: &View) -> BTreeMap<String, String> {
    let size =
        |seen: Option<FileState>| seen.map_or("absent".to_owned(), |seen| format!("{} bytes", seen.bytes));
    let paths = before.keys().chain(after.keys());
    let changed = paths.filter_map(|path| {
        let seen = |view: &View| view.get(path).copied().flatten();
        let was = seen(before);
        let is = seen(after);
        (was != is).then(|| (path.clone(), format!("{path}: {} → {}", size(was), size(is))))
    });
    changed.collect()
}
