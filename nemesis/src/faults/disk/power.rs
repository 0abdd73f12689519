//! Simulates power losses: at any time, in the middle of a sync, or just before a chosen operation.
//!
//! All targets are killed before the first disk loses its unsynced data, because a running node would write the data
//! again. The evidence is that files have changed although no process was running that could change them. If there was
//! no unsynced data, the power loss has the same effect as a kill, and the receipt contains this.
//!
//! If a node syncs its data immediately, it has unsynced data for only some microseconds at a time. A power loss at a
//! random time rarely discards any data of such a node. So for the faults `torn-write` and `disk-crash`, the disk
//! blocks before a chosen operation, and the node is killed at this point.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use checkers::history::{NodeId, Receipt};

use super::{MODE, NTH, PATH, View, changes, disk, kill, look, mode, skip};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::disk::{Action, Losses, Mode, Operation, Pattern, Rule, Unsynced};
use crate::faults::proof::Proof;
use crate::faults::wait::wait_for;
use crate::faults::{Fault, FaultError, InjectionParams, Model, Needs, Param, Params, Range};
use crate::target::Target;

/// The time limit within which the chosen operation must occur. A cluster with clients syncs many times per second. But
/// files are renamed only with snapshots, which are several seconds apart.
const OPERATION_WITHIN: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(2);

/// A fault that kills nodes and may discard their unsynced data.
pub(in crate::faults) struct PowerFault {
    name: &'static str,
    about: &'static str,
    params: &'static [Param],
    targets: &'static [Target],
    moment: Option<fn(&Params) -> Moment>,
    unsynced: fn(&Params) -> Loss,
}

/// The operation before which a node is killed.
struct Moment {
    operation: Operation,
    path: Pattern,
    skip: u64,
}

impl Moment {
    /// The rule that freezes the disk at this moment.
    fn freeze(&self) -> Rule {
        Rule {
            operations: vec![self.operation],
            path: self.path.clone(),
            skip: self.skip,
            times: Some(1),
            percent: 100,
            action: Action::Freeze,
            seed: 0,
        }
    }
}

/// The data that is lost.
#[derive(Clone, Copy)]
struct Loss {
    mode: Mode,
    /// What happens to unsynced data; `None` if it is kept, as with a kill.
    unsynced: Option<Unsynced>,
}

pub(super) const POWER_LOSS: PowerFault = PowerFault {
    name: "power-loss",
    about: "kill the target nodes and discard their unsynced data, as in a power loss, then restart them",
    params: &[MODE],
    targets: &[Target::Majority, Target::Leader, Target::One, Target::All],
    moment: None,
    unsynced: |params| Loss { mode: mode(params), unsynced: Some(Unsynced::Lost) },
};

pub(super) const TORN_WRITE: PowerFault = PowerFault {
    name: "torn-write",
    about: "cut the power of the target nodes during a sync, so that only parts of the unsynced data reach the disk",
    params: &[MODE, PATH, NTH, SURVIVE, UNIT],
    targets: &[Target::Leader, Target::One, Target::Minority, Target::Majority],
    moment: Some(|params| moment(Operation::Fsync, params)),
    unsynced: |params| {
        let survive_percent = u8::try_from(params.number("survive_percent")).expect("it is at most 100");
        let unsynced = match params.word("unit") {
            "page" => Unsynced::TornPages { survive_percent },
            _ => Unsynced::TornSectors { survive_percent },
        };
        Loss { mode: mode(params), unsynced: Some(unsynced) }
    },
};

pub(super) const DISK_CRASH: PowerFault = PowerFault {
    name: "disk-crash",
    about: "kill the target nodes just before a chosen disk operation, with or without losing unsynced data",
    params: &[MODE, PATH, OPERATION, NTH, UNSYNCED],
    targets: &[Target::Leader, Target::One, Target::Minority, Target::Majority],
    moment: Some(|params| {
        let operation =
            Operation::find(params.word("operation")).expect("the parameter takes only operations");
        moment(operation, params)
    }),
    unsynced: |params| {
        let unsynced = (params.word("unsynced") == "lost").then_some(Unsynced::Lost);
        Loss { mode: mode(params), unsynced }
    },
};

const SURVIVE: Param = Param {
    name: "survive_percent",
    about: "the probability with which each unsynced unit reaches the disk",
    range: Range::Number { min: 0, max: 100, usual: &[20, 50, 80] },
};
const UNIT: Param = Param {
    name: "unit",
    about: "the unit that is written completely or not at all: a page of 4096 bytes or a sector of 512 bytes",
    range: Range::Word(&["page", "sector"]),
};
const OPERATION: Param = Param {
    name: "operation",
    about: "the operation before which the node is killed",
    // Only frequent operations are drawn. If the chosen operation does not occur in time, the fault is skipped.
    range: Range::Choice {
        words: &["write", "fsync", "fsync-dir", "truncate", "create", "rename", "unlink"],
        usual: &["write", "fsync"],
    },
};
const UNSYNCED: Param = Param {
    name: "unsynced",
    about: "lost: unsynced data is lost, as in a power loss; kept: it is kept, as with a kill",
    range: Range::Word(&["lost", "kept"]),
};

fn moment(operation: Operation, params: &Params) -> Moment {
    Moment { operation, path: Pattern::new(params.word("path")), skip: skip(params) }
}

impl Fault for PowerFault {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn needs(&self) -> Needs {
        Needs::Disks
    }

    fn targets(&self) -> &'static [Target] {
        self.targets
    }

    fn params(&self) -> &'static [Param] {
        self.params
    }

    fn waits_for_writes(&self) -> bool {
        self.moment.is_some()
    }

    fn loses_unsynced(&self) -> bool {
        true
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        let Loss { mode, unsynced } = (self.unsynced)(injection.params);
        let after = self.moment.map(|moment| (moment(injection.params).freeze(), 1));
        Some(Model::PowerLoss { after, mode, unsynced })
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let nodes = match self.moment.map(|moment| moment(injection.params)) {
            None => injection.targets.to_vec(),
            Some(moment) => {
                let reached = stop_before(&moment, cluster, injection.targets, active)?;
                for (&node, seen) in &reached {
                    proof.note("disk", Some(node), format!("stopped before {seen}"));
                }
                for &node in injection.targets.iter().filter(|node| !reached.contains_key(node)) {
                    proof.note("disk", Some(node), missed(&moment));
                }
                if reached.is_empty() {
                    return Ok(proof.skipped());
                }
                reached.into_keys().collect()
            }
        };
        let cut = cut_power(cluster, &nodes, (self.unsynced)(injection.params), rng, active, &mut proof);
        // The frozen disks must be thawed even if an error occurred.
        for &node in &nodes {
            disk(cluster, node)?.thaw();
        }
        cut?;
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

/// Freezes the disk of each target before the chosen operation. Returns the nodes that reached this operation, each
/// with a description of the operation.
fn stop_before(
    moment: &Moment,
    cluster: &mut dyn Cluster,
    targets: &[NodeId],
    active: &mut ActiveFault,
) -> Result<BTreeMap<NodeId, String>, FaultError> {
    let mut armed = Vec::new();
    for &node in targets {
        let id = disk(cluster, node)?.arm(moment.freeze());
        active.disk_rules.insert((node, id), moment.path.clone());
        armed.push((node, id));
    }
    let mut reached = BTreeMap::new();
    let mut look = |cluster: &mut dyn Cluster| {
        for &(node, _) in &armed {
            if let Some((operation, path)) = disk(cluster, node)?.wait_until_frozen(Duration::ZERO) {
                reached.entry(node).or_insert_with(|| format!("{operation} of {path}"));
            }
        }
        Ok((reached.len() == armed.len()).then_some(()))
    };
    wait_for(cluster, active, OPERATION_WITHIN, POLL, &mut look)?;
    for &(node, id) in &armed {
        disk(cluster, node)?.disarm(id);
        active.disk_rules.remove(&(node, id));
    }
    // A disk may have been frozen between the last check and the removal of the rule.
    look(cluster)?;
    Ok(reached)
}

fn missed(moment: &Moment) -> String {
    let Moment { operation, path, skip } = moment;
    format!("{operation} number {} of `{path}` did not occur within {OPERATION_WITHIN:?}", skip + 1)
}

/// Kills the nodes and then discards their unsynced data, unless `loss` keeps it.
fn cut_power(
    cluster: &mut dyn Cluster,
    nodes: &[NodeId],
    loss: Loss,
    rng: &mut Rng,
    active: &mut ActiveFault,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    active.acts_from(cluster.now());
    for &node in nodes {
        kill(cluster, node, active, proof)?;
    }
    let Some(unsynced) = loss.unsynced else { return Ok(()) };
    for &node in nodes {
        lose_power(cluster, node, loss.mode, unsynced, rng, active, proof)?;
    }
    Ok(())
}

/// Discards the unsynced data of a node that is down, and verifies that it is lost.
pub(super) fn lose_power(
    cluster: &mut dyn Cluster,
    node: NodeId,
    mode: Mode,
    unsynced: Unsynced,
    rng: &mut Rng,
    active: &mut ActiveFault,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let disk = disk(cluster, node)?;
    let before = look(&*disk, node, &BTreeMap::new())?;
    let losses = disk.lose_power(mode, unsynced, rng);
    let after = look(&*disk, node, &before)?;
    proof.note("disk journal", Some(node), losses.to_string());
    let changed = changes(&before, &after);
    let seen = if changed.is_empty() {
        format!("{} files, none changed", before.len())
    } else {
        changed.values().cloned().collect::<Vec<_>>().join("; ")
    };
    let shown = agrees(&losses, &changed.into_keys().collect(), &after);
    proof.require(shown, "files through the mount", Some(node), seen);
    if losses.is_empty() {
        proof.note("disk journal", Some(node), "the power loss had the same effect as a kill");
    } else {
        active.lost_unsynced.insert(node);
    }
    if !losses.by_strict_mode.is_empty() {
        let names = losses.by_strict_mode.join(", ");
        proof.note("disk journal", Some(node), format!("lost only because of mode=strict: {names}"));
        active.lost_by_strict_mode.insert(node);
    }
    Ok(())
}

/// Whether the changed files agree with the losses that the disk reports. Each change must be explained by a reported
/// loss. If the disk reports losses, at least one file must have changed.
fn agrees(losses: &Losses, changed: &BTreeSet<String>, after: &View) -> bool {
    // If all pages of a torn write reached the disk, no file has changed.
    let all_may_have_survived = losses.files.iter().any(|file| file.torn > 0);
    let explained = changed.iter().all(|path| explains(losses, path, after));
    explained && (losses.is_empty() || !changed.is_empty() || all_may_have_survived)
}

/// Whether the reported losses explain the change at this path. A change is explained if the name of the file or of a
/// parent directory was removed or restored. A change is also explained if the file lost pages and has the reported
/// size.
fn explains(losses: &Losses, path: &str, after: &View) -> bool {
    let mut names = losses.names_gone.iter().chain(&losses.names_back);
    let bytes = after.get(path).copied().flatten().map(|seen| seen.bytes);
    names.any(|name| Path::new(path).starts_with(name))
        || losses
            .files
            .iter()
            .any(|file| file.path_after.as_deref() == Some(path) && bytes == Some(file.size_after))
}
