//! Simulates power losses: at any time, in the middle of a sync, or just before a chosen operation.
//!
//! All targets are killed before the first disk loses its unsynced data, because a running node would write
//! the data again. The evidence is that files have changed although no process was running that could change
//! them. If there was no unsynced data, the power loss has the same effect as a kill, and the receipt says
//! so.
//!
//! If a node syncs its data immediately, it has unsynced data for only some microseconds at a time. A power
//! loss at a random time rarely discards any data of such a node. So for the faults `torn-write` and
//! `disk-crash`, the disk blocks before a chosen operation, and the node is killed at this point.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{DiskJournal, DiskLoss, File, Mount, TornFile};
use evidence::text::wording::{Remark, Wording};
use sandbox::disk::{DiskAction, DiskOperation, DiskRule, FaultyDisk, FileId, Losses, Mode, Unsynced};
use sandbox::net::Resets;

use super::{DISK, MODE, NTH, PATH, View, arm, changes, disk, from_nth, look, mode, operation};
use crate::Rng;
use crate::cluster::Cluster;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::process::kill::KILL;
use crate::faults::process::kill::kill;
use crate::faults::process::running;
use crate::faults::{Fault, FaultError, Mechanism, Needs, Param, Params};
use crate::targets::Target;

/// The time limit within which the chosen operation must occur. A cluster with clients syncs many times per
/// second. But files are renamed only with snapshots, which are several seconds apart.
const OPERATION_WITHIN: Duration = Duration::from_secs(3);

const POLL: Duration = Duration::from_millis(2);

/// How the power of the targets is cut.
pub(in crate::faults) struct PowerCut {
    /// The rule that freezes the disk before the operation at which a node is killed; `None` to kill it at
    /// once.
    pub(in crate::faults) freeze: Option<DiskRule>,
    pub(in crate::faults) mode: Mode,
    /// What happens to unsynced data; `None` if it is kept, as with a kill.
    pub(in crate::faults) unsynced: Option<Unsynced>,
}

/// The defaults of the faults that cut the power before a chosen operation.
const BEFORE_OPERATION: Fault = Fault {
    targets: &[Target::Leader, Target::One, Target::Minority, Target::Majority],
    waits_for_writes: true,
    ..DISK
};

/// Kills nodes, and discards what they have not synced.
pub const POWER_LOSS: Fault = Fault {
    name: "power-loss",
    noun: "power loss",
    about: "kill the target nodes and discard their unsynced data, as in a power loss, then restart them",
    simpler: Some(&KILL),
    wording: Wording::new("NODES lost power", "NODES WAS restarted").with(Remark::NoLoss),
    params: &[MODE],
    targets: &[Target::Majority, Target::Leader, Target::One, Target::All],
    mechanism: Mechanism::CutPower(|params| PowerCut {
        freeze: None,
        mode: mode(params),
        unsynced: Some(Unsynced::Lost),
    }),
    ..DISK
};

pub(crate) const TORN_WRITE: Fault = Fault {
    name: "torn-write",
    noun: "torn write",
    about: "cut the power of the target nodes during a sync, so that only parts of the unsynced data reach the disk",
    simpler: Some(&POWER_LOSS),
    wording: Wording::new("NODES lost power during a sync", "NODES WAS restarted"),
    params: &[MODE, PATH, NTH, SURVIVE, UNIT],
    mechanism: Mechanism::CutPower(|params| {
        let survive_percent = params.get(SURVIVE.name);
        let unsynced = match params.word(UNIT.name) {
            "page" => Unsynced::TornPages { survive_percent },
            _ => Unsynced::TornSectors { survive_percent },
        };
        before(vec![DiskOperation::Fsync], params, Some(unsynced))
    }),
    ..BEFORE_OPERATION
};

pub(crate) const DISK_CRASH: Fault = Fault {
    name: "disk-crash",
    noun: "crash during disk I/O",
    about: "kill the target nodes just before a chosen disk operation, with or without losing unsynced data",
    simpler: Some(&POWER_LOSS),
    wording: Wording::OF_EFFECT.with(Remark::Settings),
    params: &[MODE, PATH, OPERATION, NTH, UNSYNCED],
    mechanism: Mechanism::CutPower(|params| {
        let operations = match params.word(OPERATION.name) {
            "any" => DiskOperation::NAMES
                .into_iter()
                .map(|(_, operation)| operation)
                .filter(|operation| *operation != DiskOperation::Read)
                .collect(),
            _ => vec![operation(params)],
        };
        before(operations, params, params.has_word(UNSYNCED.name, "lost").then_some(Unsynced::Lost))
    }),
    ..BEFORE_OPERATION
};

const SURVIVE: Param = Param::number("survive_percent", [0, 100], &[20, 50, 80])
    .about("the probability with which each unsynced unit reaches the disk");

const UNIT: Param = Param::word("unit", &["page", "sector"]).about(
    "the unit that is written completely or not at all: a page of 4096 bytes or a sector of 512 bytes",
);

// Only frequent operations are drawn. If the chosen operation does not occur in time, the fault is skipped.
const OPERATION: Param = Param::choice(
    "operation",
    &["write", "fsync", "fsync-dir", "truncate", "create", "rename", "unlink", "any"],
    &["write", "fsync"],
)
.about("the operation before which the node is killed");

const UNSYNCED: Param = Param::word("unsynced", &["lost", "kept"])
    .about("lost: unsynced data is lost, as in a power loss; kept: it is kept, as with a kill");

fn before(operations: Vec<DiskOperation>, params: &Params, unsynced: Option<Unsynced>) -> PowerCut {
    let rule = from_nth(params, operations[0], DiskAction::Freeze, Some(1));
    let freeze = Some(DiskRule { operations, ..rule });
    PowerCut { freeze, mode: mode(params), unsynced }
}

pub(in crate::faults) fn inject(
    cx: &mut FaultContext<'_>,
    targets: &[NodeId],
    cut: &PowerCut,
    rng: &mut Rng,
) -> FaultResult {
    let nodes = cut.freeze.as_ref().map_or(Ok(targets.to_vec()), |rule| stop_before(cx, targets, rule))?;
    if nodes.is_empty() {
        return Ok(());
    }
    cx.acts_now();
    let mut result = if cut.unsynced.is_some() {
        switch_off(cx, &nodes)
    } else {
        nodes.iter().try_for_each(|&node| kill(cx, node))
    };
    if let (Ok(()), Some(unsynced)) = (&result, cut.unsynced) {
        result = nodes.iter().try_for_each(|&node| lose_power(cx, node, cut.mode, unsynced, rng));
    }
    // The frozen disks must be thawed even if an error occurred.
    for &node in &nodes {
        disk(cx.cluster, node)?.thaw();
    }
    result
}

/// Kills the nodes so that their peers do not notice: no FIN or reset leaves a machine until its node is
/// started again.
pub(super) fn switch_off(cx: &mut FaultContext<'_>, nodes: &[NodeId]) -> FaultResult {
    for &node in nodes {
        let is_running = running(cx.cluster, node)?.is_some();
        if is_running && let Some(tcp) = cx.cluster.links().and_then(|links| links.tcp()) {
            tcp.set_power(node, false);
        }
        kill(cx, node)?;
    }
    for &node in nodes.iter().filter(|node| cx.active.killed.contains_key(node)) {
        cx.cluster.processes().clear_memory(node);
        let Some(tcp) = cx.cluster.links().and_then(|links| links.tcp()) else { continue };
        let Resets { found, left } = tcp.forget(node).map_err(FaultError::examining(Needs::Links, node))?;
        let seen = format!(
            "connections that ended without a packet to the peer: {}, still open: {left}",
            found - left
        );
        cx.proof.require(left == 0, File.saw(seen).about("/proc/net/tcp").on(node));
    }
    Ok(())
}

/// Freezes the disk of each target before the chosen operation. Returns the nodes that reached this
/// operation.
fn stop_before(cx: &mut FaultContext<'_>, targets: &[NodeId], freeze: &DiskRule) -> FaultResult<Vec<NodeId>> {
    let armed = arm(cx, targets, freeze)?;

    let mut reached = BTreeMap::new();
    let mut frozen_at = None;
    let mut look = |cluster: &mut dyn Cluster| {
        for &node in targets {
            if let Some((operation, path)) = disk(cluster, node)?.wait_until_frozen(Duration::ZERO) {
                reached.entry(node).or_insert_with(|| format!("stopped before {operation} of {path}"));
                frozen_at.get_or_insert(cluster.now());
            }
        }
        Ok((reached.len() == targets.len()).then_some(()))
    };
    cx.wait_for(OPERATION_WITHIN, POLL, &mut look)?;

    for (node, id) in armed {
        disk(cx.cluster, node)?.disarm(id);
        cx.active.disk_rules.remove(&(node, id));
    }
    // A disk may have been frozen between the last check and the removal of the rule.
    look(cx.cluster)?;

    // A node stands still from its operation on, however long the other targets need to reach theirs.
    cx.active.acts_from = frozen_at;

    // Note for each target where it has stopped, or which operation it has not reached.
    let operation = evidence::text::joined(&freeze.operations, " or ");
    let nth = freeze.skip + 1;
    let calls =
        if nth == 1 { format!("no {operation} call") } else { format!("fewer than {nth} {operation} calls") };
    let path = freeze.path.to_string();
    let on_path = if path == "*" { String::new() } else { format!(" on `{path}`") };
    let missed = format!("the node made {calls}{on_path} within {OPERATION_WITHIN:?}");
    for &node in targets {
        cx.proof.note(DiskJournal.saw(reached.get(&node).unwrap_or(&missed)).on(node));
    }

    Ok(reached.into_keys().collect())
}

/// Discards the unsynced data of a node that is down, and verifies that it is lost.
pub(super) fn lose_power(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    mode: Mode,
    unsynced: Unsynced,
    rng: &mut Rng,
) -> FaultResult {
    let disk = disk(cx.cluster, node)?;
    let before = look(&*disk, node, &BTreeMap::new())?;
    let losses = disk.lose_power(mode, unsynced, rng);
    let after = look(&*disk, node, &before)?;
    for (path, loss) in losses.by_path() {
        cx.proof.note(DiskLoss.saw(loss).about(path).on(node));
    }

    // Verify that the changes of the files agree with the losses that the disk has reported.
    let changed = changes(&before, &after);
    let seen = if changed.is_empty() {
        format!("{} files, none changed", before.len())
    } else {
        changed.values().cloned().collect::<Vec<_>>().join("; ")
    };
    if !changed.is_empty() && losses.files.iter().any(|file| file.torn > 0) {
        cx.proof.note(TornFile.saw("only a part of the unsynced data has survived").on(node));
    }
    let shown = agrees(&*disk, &losses, &changed.into_keys().collect(), &after);
    cx.proof.require(shown, Mount.saw(seen).on(node));

    if losses.is_empty() {
        cx.proof
            .note(DiskJournal.saw("no unsynced data; the power loss had the same effect as a kill").on(node));
    } else {
        cx.active.lost_unsynced.insert(node);
    }

    if disk.was_synced_after_boot() {
        let seen = "the harness had synced all files once, for `node.sync_after_boot` or the step `sync`";
        cx.proof.note(DiskJournal.saw(seen).on(node));
    }
    if !losses.by_strict_mode.is_empty() {
        let names = losses.by_strict_mode.join(", ");
        cx.proof.note(DiskJournal.saw(format!("lost only because of mode=strict: {names}")).on(node));
        cx.active.lost_by_strict_mode.insert(node);
    }

    Ok(())
}

/// Whether the changed files agree with the losses that the disk reports. Each change must be explained by a
/// reported loss. If the disk reports losses, at least one file must have changed.
fn agrees(disk: &dyn FaultyDisk, losses: &Losses, changed: &BTreeSet<String>, after: &View) -> bool {
    // If all pages of a torn write reached the disk, no file has changed.
    let all_may_have_survived = losses.files.iter().any(|file| file.torn > 0);
    // Only regular files are compared.
    let names = losses.names_gone.iter().chain(&losses.names_back);
    // An undone rename brings back the old file under the same name, and that may have the same content.
    let is_replaced = |name: &String| losses.names_gone.contains(name) && losses.names_back.contains(name);
    let is_visible = !losses.files.is_empty()
        || names
            .filter(|name| !is_replaced(name))
            .any(|name| after.contains_key(name) || disk.files().contains_key(name));
    let explained = changed.iter().all(|path| explains(losses, path, disk.file(path), after));
    explained && (!is_visible || !changed.is_empty() || all_may_have_survived)
}

/// Whether the reported losses explain the change at this path. A change is explained if the name of the file
/// or of a parent directory was removed or restored. A change is also explained if the file lost pages and
/// has the reported size.
fn explains(losses: &Losses, path: &str, id: Option<FileId>, after: &View) -> bool {
    let mut names = losses.names_gone.iter().chain(&losses.names_back);
    let bytes = after.get(path).copied().flatten().map(|seen| seen.bytes);
    names.any(|name| Path::new(path).starts_with(name))
        || losses.files.iter().any(|file| {
            (file.path_after.as_deref() == Some(path) || Some(file.file) == id)
                && bytes == Some(file.size_after)
        })
}
