//! Faults that lose or corrupt synced data: a sync that writes nothing, and a flipped bit.
//!
//! Raft does not claim to tolerate the loss of synced data, so these faults are opt-in.
//!
//! If a bit in the middle of a log is flipped, the node should detect the error with a checksum and refuse to
//! start. The heal flips the bit back and starts the node. In the last record of a log, a flipped bit cannot
//! be distinguished from an incomplete write, so the node silently loses this record. A single node cannot
//! detect at all that a sync wrote nothing.

use std::ops::Range;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{DiskJournal, Mount, Nemesis, Processes};
use evidence::text::wording::Wording;
use rand::RngExt;
use sandbox::disk::{DiskAction, DiskOperation, DiskRule, Pattern, Unsynced};

use super::power::lose_power;
use super::{DISK, MODE, PATH, View, always, arm, changes, disk, look, mode};
use crate::Rng;
use crate::cluster::Flip;
use crate::faults::context::FaultContext;
use crate::faults::error::{FaultError, FaultResult};
use crate::faults::process::kill::{kill, start};
use crate::faults::process::running;
use crate::faults::{self, Fault, FaultModel, InjectionParams, Mechanism, Needs, Param, Params};

/// The time limit within which the nodes must make the required number of syncs.
const SYNCS_WITHIN: Duration = Duration::from_secs(3);

const SYNCS_POLL: Duration = Duration::from_millis(5);

/// Makes the syncs of the targets succeed without writing anything. Then kills the targets and discards their
/// unsynced data.
pub const LOST_WRITE: Fault = Fault {
    name: "lost-write",
    noun: "ignored fsync",
    about: "make fsync on the target nodes succeed without writing anything, then cut their power",
    wording: Wording::new("NODES lost power after syncs that wrote nothing", "NODES WAS restarted"),
    opt_in_reason: Some("a node that loses synced data may lose a vote or an acknowledged entry"),
    params: &[MODE, PATH, SYNCS, POWER],
    mechanism: Mechanism::Custom(lose_writes, Some(model)),
    ..DISK
};

const SYNCS: Param = Param::number("syncs", [1, 1_000_000], &[1, 10, 100])
    .about("the minimum number of syncs without effect before the power is cut");

const POWER: Param = Param::new("power", faults::Range::OptionalWord(&["kept"]))
    .about("the nodes keep running, and all their syncs, also of directories, take effect only at the heal; a `power-loss` before that does the harm");

/// The time for which a disk lies with [`POWER`] before it gives up on a first sync. No run is that long.
const KEPT_POWER_MAX: Duration = sandbox::disk::HANG;

/// Flips one bit in one file of each target.
pub(crate) const BIT_FLIP: Fault = Fault {
    name: "bit-flip",
    noun: "flipped bit",
    about: "kill the target nodes, flip one bit in a file, then restart them; the heal flips the bit back",
    wording: Wording::new("a bit was flipped in a file of NODES", "the bit was restored on NODES"),
    opt_in_reason: Some("a flipped bit in the last record of a log makes a node lose synced data"),
    params: &[PATH, SPARED],
    takes_down: false,
    mechanism: Mechanism::Custom(
        flip_bits,
        Some(|_, injection, _| FaultModel::BitFlip(path(injection), injection.params.get(SPARED.name))),
    ),
    ..DISK
};

const SPARED: Param = Param::number("spared_bytes", [0, 1_000_000_000], &[0])
    .about("how much of the end of each file stays intact, not counting trailing zeros; damage there would look like an incomplete write");

fn path(injection: &InjectionParams<'_>) -> Pattern {
    Pattern::new(injection.params.word(PATH.name))
}

/// The rule that makes syncs write nothing. It affects every sync until the power loss, because a later sync
/// would save the pages that the node has written again in the meantime.
fn lie(params: &Params) -> DiskRule {
    always(params, DiskOperation::Fsync, DiskAction::Lie)
}

fn model(_: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> FaultModel {
    let after = Some((lie(injection.params), injection.params.get(SYNCS.name)));
    FaultModel::PowerLoss { after, mode: mode(injection.params), unsynced: Some(Unsynced::Lost) }
}

fn lose_writes(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    if injection.params.optional_word(POWER.name).is_some() {
        return keep_lying(cx, injection);
    }

    let syncs: u64 = injection.params.get(SYNCS.name);
    let armed = arm(cx, injection.targets, &lie(injection.params))?;
    cx.wait_for(SYNCS_WITHIN, SYNCS_POLL, |cluster| {
        for &(node, id) in &armed {
            if disk(cluster, node)?.hits(id) < syncs {
                return Ok(None);
            }
        }
        Ok(Some(()))
    })?;

    // All nodes are killed before the first disk loses data.
    for &(node, _) in &armed {
        kill(cx, node)?;
    }

    let mut ineffective = 0;
    for (node, id) in armed {
        let hits = disk(cx.cluster, node)?.disarm(id);
        cx.active.disk_rules.remove(&(node, id));
        ineffective += hits;
        cx.proof.note(DiskJournal.saw(format!("{hits} syncs of the node wrote nothing")).on(node));
        lose_power(cx, node, mode(injection.params), Unsynced::Lost, rng)?;
    }

    cx.proof.require(ineffective > 0, DiskJournal.saw(format!("{ineffective} syncs wrote nothing")));
    Ok(())
}

/// With the directories, a power loss takes the disk back to one earlier state. The node cannot tell that
/// from a true one, so no checksum defends it.
fn keep_lying(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>) -> FaultResult {
    let operations = vec![DiskOperation::Fsync, DiskOperation::FsyncDirectory];
    let armed = arm(
        cx,
        injection.targets,
        &DiskRule { operations, action: DiskAction::Postpone, ..lie(injection.params) },
    )?;
    let has_lied = cx.wait_for(KEPT_POWER_MAX, SYNCS_POLL, |cluster| {
        for &(node, id) in &armed {
            if disk(cluster, node)?.hits(id) > 0 {
                return Ok(Some(node));
            }
        }
        Ok(None)
    })?;

    let seen = has_lied.map_or("no sync came".to_owned(), |node| format!("a sync of {node} wrote nothing"));
    cx.proof.require(has_lied.is_some(), DiskJournal.saw(seen));
    Ok(())
}

fn flip_bits(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    for &node in injection.targets {
        // A skipped injection is repeated, and must not restart its node each time.
        if flippable(cx, node, injection)?.is_empty() {
            continue;
        }
        kill(cx, node)?;
        flip(cx, node, injection, rng)?;
        if let Some(&killed) = cx.active.killed.get(&node) {
            start(cx, node, Some(killed))?;
            cx.active.killed.remove(&node);
        }
    }
    Ok(())
}

/// Returns the files in which a bit may be flipped, each with the offsets of such bytes. The receipt says so
/// if there is none.
fn flippable(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    injection: &InjectionParams<'_>,
) -> FaultResult<Vec<(String, Vec<Range<u64>>)>> {
    let path = path(injection);
    let spared = injection.params.get::<u64>(SPARED.name);
    let disk = disk(cx.cluster, node)?;
    let mut files = Vec::new();
    for file in disk.files().into_keys().filter(|file| path.matches(within(file))) {
        let filled = disk.filled_ranges(&file);
        let end = filled.last().map_or(0, |last| last.end.saturating_sub(spared));
        let ranges = filled.iter().map(|range| range.start..range.end.min(end));
        let ranges: Vec<_> = ranges.filter(|range| !range.is_empty()).collect();
        if !ranges.is_empty() {
            files.push((file, ranges));
        }
    }
    if files.is_empty() {
        cx.proof.note(Nemesis.saw(format!("no file that matches `{path}` has any content")).on(node));
    }
    Ok(files)
}

/// Flips a bit on the disk of a node that is down. Changes nothing if no written byte is found.
fn flip(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    injection: &InjectionParams<'_>,
    rng: &mut Rng,
) -> FaultResult {
    let files = flippable(cx, node, injection)?;
    if files.is_empty() {
        return Ok(());
    }

    let disk = disk(cx.cluster, node)?;
    let before = look(&*disk, node, &View::new())?;

    // Choose a random bit in the written ranges of a random file.
    let (file, ranges) = &files[rng.random_range(0..files.len())];
    let range = ranges[rng.random_range(0..ranges.len())].clone();
    let offset = rng.random_range(range);
    let bit = rng.random_range(0..8_u8);

    let failed = FaultError::examining(Needs::Disks, node);
    let was = disk.byte(file, offset).map_err(failed)?;
    if let (Some(id), Some(turned)) = (disk.file(file), disk.flip(file, offset, bit)) {
        cx.active.flips.insert(Flip { node, file: id, path: file.clone(), offset, bit, turned });
    }

    // Verify that exactly this bit of the byte has flipped, and that no other file has changed.
    let is = disk.byte(file, offset).map_err(failed)?;
    let seen = format!("{file}: byte {offset} {was:#04x} → {is:#04x}");
    cx.proof.require(was ^ is == 1 << bit, Mount.saw(seen).on(node));
    let changed = changes(&before, &look(&*disk, node, &before)?);
    let is_only_change = changed.keys().eq([file]);
    cx.proof.require(is_only_change, Mount.saw(format!("{} changed", changed.len())).on(node));
    Ok(())
}

/// Converts a path on the disk to a path relative to the data directory of the node.
fn within(path: &str) -> &str {
    path.split_once('/').map_or(path, |(_, within)| within)
}

/// Flips back the bits that a fault has flipped, unless their bytes have changed in the meantime. The nodes
/// are killed first, because a running node could write the flipped bit to the file again.
pub(super) fn flip_back(cx: &mut FaultContext<'_>) -> FaultResult {
    while let Some(flip) = cx.active.flips.first().cloned() {
        let Flip { node, file, path, offset, bit, turned } = &flip;
        match running(cx.cluster, *node)? {
            Some(_) => kill(cx, *node)?,
            None => cx.proof.note(Processes.saw("had stopped by itself").on(*node)),
        }
        let disk = disk(cx.cluster, *node)?;
        // The byte with the flipped bit may no longer exist, because nodes truncate records that look like
        // incomplete writes. The file may also have been renamed, and another file may have its old name.
        let is_unchanged = |path: &String| disk.byte(path, *offset).is_ok_and(|byte| byte == *turned);
        if let Some(path) = disk.path(*file).filter(is_unchanged) {
            disk.flip(&path, *offset, *bit);
            let back = disk.byte(&path, *offset).map_err(FaultError::examining(Needs::Disks, *node))?;
            let seen = format!("{path}: byte {offset} {turned:#04x} → {back:#04x}");
            cx.proof.require(back == turned ^ (1 << bit), Mount.saw(seen).on(*node));
        } else {
            let seen = format!("{path}: byte {offset} was overwritten or deleted since");
            cx.proof.note(Mount.saw(seen).on(*node));
        }
        cx.active.flips.remove(&flip);
    }
    Ok(())
}
