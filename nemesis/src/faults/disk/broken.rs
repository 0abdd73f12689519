//! Faults that lose or corrupt synced data: a sync that writes nothing, and a flipped bit.
//!
//! Raft does not claim to tolerate the loss of synced data, so these faults are opt-in.
//!
//! If a bit in the middle of a log is flipped, the node should detect the error with a checksum and refuse to start.
//! The heal flips the bit back and starts the node. In the last record of a log, a flipped bit cannot be distinguished
//! from an incomplete write, so the node silently loses this record. A single node cannot detect at all that a sync
//! wrote nothing.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};
use rand::RngExt;

use super::{MODE, PATH, TARGETS, View, changes, disk, kill, look, mode, power, start};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, Flip};
use crate::disk::{Action, Operation, Pattern, Rule, Unsynced};
use crate::faults::process::running;
use crate::faults::proof::Proof;
use crate::faults::wait::wait_for;
use crate::faults::{Fault, FaultError, InjectionParams, Model, Needs, Param, Range};
use crate::target::Target;

/// The time limit within which the nodes must make the required number of syncs.
const SYNCS_WITHIN: Duration = Duration::from_secs(3);
const SYNCS_POLL: Duration = Duration::from_millis(5);
/// The maximum number of attempts to find a byte that was written. Several attempts may be necessary, because files can
/// have holes.
const DRAWS_MAX: u32 = 64;

/// Makes the syncs of the targets succeed without writing anything. Then kills the targets and discards their unsynced
/// data.
pub(in crate::faults) struct LostWrite;

const SYNCS: Param = Param {
    name: "syncs",
    about: "the minimum number of syncs without effect before the power is cut",
    range: Range::Number { min: 1, max: 1_000_000, usual: &[1, 10, 100] },
};

impl Fault for LostWrite {
    fn name(&self) -> &'static str {
        "lost-write"
    }

    fn about(&self) -> &'static str {
        "make fsync on the target nodes succeed without writing anything, then cut their power"
    }

    fn needs(&self) -> Needs {
        Needs::Disks
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn params(&self) -> &'static [Param] {
        &[MODE, PATH, SYNCS]
    }

    fn opt_in_reason(&self) -> Option<&'static str> {
        Some("a node that loses synced data may lose a vote or an acknowledged entry")
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        let params = injection.params;
        let after = Some((lie(Pattern::new(params.word("path"))), params.number("syncs").unsigned_abs()));
        Some(Model::PowerLoss { after, mode: mode(params), unsynced: Some(Unsynced::Lost) })
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let path = Pattern::new(injection.params.word("path"));
        let syncs =
            u64::try_from(injection.params.number("syncs")).expect("the range of the parameter is positive");
        let mut armed = Vec::new();
        for &node in injection.targets {
            let id = disk(cluster, node)?.arm(lie(path.clone()));
            active.disk_rules.insert((node, id), path.clone());
            armed.push((node, id));
        }
        wait_for(cluster, active, SYNCS_WITHIN, SYNCS_POLL, |cluster| {
            for &(node, id) in &armed {
                if disk(cluster, node)?.hits(id) < syncs {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })?;
        // All nodes are killed before the first disk loses data.
        for &(node, _) in &armed {
            kill(cluster, node, active, &mut proof)?;
        }
        let mut ineffective = 0;
        for (node, id) in armed {
            let hits = disk(cluster, node)?.disarm(id);
            active.disk_rules.remove(&(node, id));
            ineffective += hits;
            proof.note("disk journal", Some(node), format!("{hits} syncs of the node wrote nothing"));
            power::lose_power(
                cluster,
                node,
                mode(injection.params),
                Unsynced::Lost,
                rng,
                active,
                &mut proof,
            )?;
        }
        proof.require(ineffective > 0, "disk journal", None, format!("{ineffective} syncs wrote nothing"));
        Ok(proof.receipt())
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        super::heal(cluster, active, others)
    }
}

/// The rule that makes the syncs of these files write nothing.
fn lie(path: Pattern) -> Rule {
    Rule {
        operations: vec![Operation::Fsync],
        path,
        skip: 0,
        // Every sync until the power loss must write nothing, because a later sync would save the pages that
        // the node has written again in the meantime.
        times: None,
        percent: 100,
        action: Action::Lie,
        seed: 0,
    }
}

/// Flips one bit in one file of each target.
pub(in crate::faults) struct BitFlip;

impl Fault for BitFlip {
    fn name(&self) -> &'static str {
        "bit-flip"
    }

    fn about(&self) -> &'static str {
        "kill the target nodes, flip one bit in a file, then restart them; the heal flips the bit back"
    }

    fn needs(&self) -> Needs {
        Needs::Disks
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn params(&self) -> &'static [Param] {
        &[PATH]
    }

    fn opt_in_reason(&self) -> Option<&'static str> {
        Some("a flipped bit in the last record of a log makes a node lose synced data")
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::BitFlip(Pattern::new(injection.params.word("path"))))
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let path = Pattern::new(injection.params.word("path"));
        let mut flipped_any = false;
        for &node in injection.targets {
            let was_running = running(cluster, node)?.is_some();
            kill(cluster, node, active, &mut proof)?;
            flipped_any |= flip(cluster, node, &path, rng, active, &mut proof)?;
            if was_running {
                let killed = active.killed.get(&node).copied();
                start(cluster, node, killed, &mut proof)?;
                active.killed.remove(&node);
            }
        }
        Ok(if flipped_any { proof.receipt() } else { proof.skipped() })
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        super::heal(cluster, active, others)
    }
}

/// Flips a bit on the disk of a node that is down. Returns false if no written byte was found.
fn flip(
    cluster: &mut dyn Cluster,
    node: NodeId,
    path: &Pattern,
    rng: &mut Rng,
    active: &mut ActiveFault,
    proof: &mut Proof,
) -> Result<bool, FaultError> {
    let disk = disk(cluster, node)?;
    let before = look(&*disk, node, &View::new())?;
    let files = disk.files().into_iter().filter(|(file, size)| *size > 0 && path.matches(within(file)));
    let files = files.collect::<Vec<_>>();
    if files.is_empty() {
        proof.note("disk", Some(node), format!("no file that matches `{path}` has any content"));
        return Ok(false);
    }
    for _ in 0..DRAWS_MAX {
        let (file, size) = &files[rng.random_range(0..files.len())];
        let (offset, bit) = (rng.random_range(0..*size), rng.random_range(0..8_u8));
        let failed = |source| FaultError::Disk { node, source };
        let was = disk.byte(file, offset).map_err(failed)?;
        let (Some(id), Some(turned)) = (disk.file(file), disk.flip(file, offset, bit)) else { continue };
        active.flips.insert(Flip { node, file: id, path: file.clone(), offset, bit, turned });
        let is = disk.byte(file, offset).map_err(failed)?;
        let seen = format!("{file}: byte {offset} {was:#04x} → {is:#04x}");
        proof.require(was ^ is == 1 << bit, "file through the mount", Some(node), seen);
        let changed = changes(&before, &look(&*disk, node, &before)?);
        let is_only_change = changed.keys().eq([file]);
        proof.require(
            is_only_change,
            "files through the mount",
            Some(node),
            format!("{} changed", changed.len()),
        );
        return Ok(true);
    }
    proof.note("disk", Some(node), format!("no written byte was found in the files that match `{path}`"));
    Ok(false)
}

/// Converts a path on the disk to a path relative to the data directory of the node.
fn within(path: &str) -> &str {
    path.split_once('/').map_or(path, |(_, within)| within)
}

/// Flips back the bits that a fault has flipped, unless their bytes have changed in the meantime. The nodes are killed
/// first, because a running node could write the flipped bit to the file again.
pub(super) fn flip_back(
    cluster: &mut dyn Cluster,
    active: &mut ActiveFault,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    while let Some(flip) = active.flips.first().cloned() {
        let Flip { node, file, path, offset, bit, turned } = &flip;
        match running(cluster, *node)? {
            Some(_) => kill(cluster, *node, active, proof)?,
            None => proof.note("processes", Some(*node), "had stopped by itself"),
        }
        let disk = disk(cluster, *node)?;
        // The byte with the flipped bit may no longer exist, because nodes truncate records that look like incomplete
        // writes. The file may also have been renamed, and another file may have its old name.
        let is_unchanged = |path: &String| disk.byte(path, *offset).is_ok_and(|byte| byte == *turned);
        if let Some(path) = disk.path(*file).filter(is_unchanged) {
            disk.flip(&path, *offset, *bit);
            let back =
                disk.byte(&path, *offset).map_err(|source| FaultError::Disk { node: *node, source })?;
            let seen = format!("{path}: byte {offset} {turned:#04x} → {back:#04x}");
            proof.require(back == turned ^ (1 << bit), "file through the mount", Some(*node), seen);
        } else {
            let seen = format!("{path}: byte {offset} was overwritten or deleted since");
            proof.note("file through the mount", Some(*node), seen);
        }
        active.flips.remove(&flip);
    }
    Ok(())
}
