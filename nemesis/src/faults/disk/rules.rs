//! Faults that make disk operations fail or take longer. Each fault arms a rule on the faulty disk of a node.
//!
//! A node may stop when a disk operation fails, because the content of the disk is unknown after a failed write or
//! sync. So the heal starts the nodes that are down. A probe verifies that the rule is in force after the injection,
//! and that the rule is not in force after the heal. A probe is a child process that writes its own file to the same
//! disk.

use std::collections::BTreeMap;
use std::time::Duration;

use checkers::history::{NodeId, Receipt};
use nix::errno::Errno;
use rand::RngExt;

use super::{NTH, PATH, TARGETS, disk, skip};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::disk::{Action, FaultyDisk, Operation, Pattern, Probe, Rule};
use crate::faults::proof::Proof;
use crate::faults::wait::on_own_thread;
use crate::faults::{Fault, FaultError, InjectionParams, Model, Needs, Param, Params, Range};
use crate::target::Target;

/// The minimum of the parameter `delay_ms`.
const DELAY_MIN: Duration = Duration::from_millis(10);
/// The maximum number of probes until one of them shows a sync without delay. Without a rule, a sync takes
/// microseconds, but on a busy machine some syncs take longer.
const PROBES_MAX: usize = 5;

/// A fault that arms a rule on the disks of its targets.
pub(in crate::faults) struct RuleFault {
    name: &'static str,
    about: &'static str,
    params: &'static [Param],
    /// Creates the rule from the settings. The injection sets the seed of the rule.
    rule: fn(&Params) -> Rule,
}

pub(super) const DISK_EIO: RuleFault = RuleFault {
    name: "disk-eio",
    about: "make disk operations of the target nodes fail with EIO",
    params: &[PATH, OPERATION, NTH, TIMES, PERCENT],
    rule: |params| {
        let operation =
            Operation::find(params.word("operation")).expect("the parameter takes only operations");
        let percent = u8::try_from(params.number("percent")).expect("it is at most 100");
        Rule { percent, ..with_occurrences(params, operation, Action::Fail(Errno::EIO)) }
    },
};

pub(super) const FSYNC_ERROR: RuleFault = RuleFault {
    name: "fsync-error",
    about: "make fsync fail with EIO on the target nodes, and optionally drop the unsynced pages",
    params: &[PATH, NTH, TIMES, PAGES],
    rule: |params| {
        let action = match params.word("pages") {
            "clean" => Action::FailAndForget(Errno::EIO),
            _ => Action::Fail(Errno::EIO),
        };
        with_occurrences(params, Operation::Fsync, action)
    },
};

pub(super) const DISK_FULL: RuleFault = RuleFault {
    name: "disk-full",
    about: "make writes of the target nodes fail with ENOSPC, as on a full disk",
    params: &[PATH],
    rule: |params| {
        let operations = vec![Operation::Write, Operation::Create];
        Rule { operations, ..always(params, Operation::Write, Action::Fail(Errno::ENOSPC)) }
    },
};

pub(super) const SLOW_FSYNC: RuleFault = RuleFault {
    name: "slow-fsync",
    about: "delay each fsync of the target nodes",
    params: &[PATH, DELAY],
    rule: |params| {
        let delay_ms =
            u64::try_from(params.number("delay_ms")).expect("the range of the parameter is positive");
        always(params, Operation::Fsync, Action::Delay(Duration::from_millis(delay_ms)))
    },
};

const OPERATION: Param = Param {
    name: "operation",
    about: "the operation that fails",
    // `read` is not drawn, because running nodes rarely read from the disk, so the fault would have no effect.
    range: Range::Choice { words: &["read", "write", "fsync"], usual: &["write", "fsync"] },
};
const TIMES: Param = Param {
    name: "times",
    about: "the number of operations that fail; 0: all",
    range: Range::Number { min: 0, max: 1_000_000, usual: &[0, 1, 3] },
};
const PERCENT: Param = Param {
    name: "percent",
    about: "the probability with which each of them fails",
    range: Range::Number { min: 1, max: 100, usual: &[100, 20] },
};
const PAGES: Param = Param {
    name: "pages",
    about: "clean: the next sync succeeds without writing the unsynced pages, as on Linux; dirty: it writes them",
    range: Range::Word(&["clean", "dirty"]),
};
const DELAY: Param = Param {
    name: "delay_ms",
    about: "the additional time of each fsync",
    range: Range::Number { min: 10, max: 10_000, usual: &[50, 200, 800] },
};

fn always(params: &Params, operation: Operation, action: Action) -> Rule {
    let path = Pattern::new(params.word("path"));
    Rule { operations: vec![operation], path, skip: 0, times: None, percent: 100, action, seed: 0 }
}

fn with_occurrences(params: &Params, operation: Operation, action: Action) -> Rule {
    let times = u64::try_from(params.number("times")).expect("the range of the parameter begins with 0");
    let times = Some(times).filter(|&times| times > 0);
    Rule { skip: skip(params), times, ..always(params, operation, action) }
}

impl Fault for RuleFault {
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
        TARGETS
    }

    fn params(&self) -> &'static [Param] {
        self.params
    }

    fn takes_down(&self) -> bool {
        // A slow disk does not make a node stop.
        self.name != SLOW_FSYNC.name
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, rng: &mut Rng) -> Option<Model> {
        Some(Model::Disk(Rule { seed: rng.random(), ..(self.rule)(injection.params) }))
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        for &node in injection.targets {
            let disk = disk(cluster, node)?;
            let rule = Rule { seed: rng.random(), ..(self.rule)(injection.params) };
            let id = disk.arm(rule.clone());
            active.disk_rules.insert((node, id), rule.path.clone());
            active.sync_delay_ms = rule.delay_ms();
            let delay = Duration::from_millis(rule.delay_ms().unwrap_or(0));
            let path = rule.path.clone();
            let probe = move || match disk.probe(&path, delay)? {
                // When a node ends, all delayed syncs on its disk fail, including that of the probe.
                Probe { sync: Err(Errno::EIO), .. } if !delay.is_zero() => disk.probe(&path, delay),
                probe => Ok(probe),
            };
            let Some(probe) = on_own_thread(cluster, active, probe) else {
                proof.require(
                    false,
                    "probe on the disk",
                    Some(node),
                    "did not finish before the fault had to end",
                );
                continue;
            };
            let probe = probe.map_err(|source| FaultError::Disk { node, source })?;
            proof.require(shows(&rule, &probe), "probe on the disk", Some(node), in_words(&probe));
        }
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

/// Whether the result of a probe shows that the rule is in force.
fn shows(rule: &Rule, probe: &Probe) -> bool {
    match rule.action {
        Action::Fail(errno) | Action::FailAndForget(errno) => {
            let fails = |operation: &Operation| outcome(*operation, probe) == Err(errno);
            rule.operations.iter().any(fails)
        }
        Action::Delay(delay) => probe.sync == Ok(()) && probe.sync_time >= delay,
        Action::Lie | Action::Freeze => false,
    }
}

fn outcome(operation: Operation, probe: &Probe) -> Result<(), Errno> {
    match operation {
        Operation::Read => probe.read,
        Operation::Write => probe.write,
        Operation::Fsync => probe.sync,
        Operation::Create => probe.create,
        Operation::Truncate | Operation::FsyncDirectory | Operation::Rename | Operation::Unlink => Ok(()),
    }
}

fn in_words(probe: &Probe) -> String {
    let describe =
        |outcome: Result<(), Errno>| outcome.map_or_else(|errno| format!("{errno:?}"), |()| "ok".to_owned());
    format!(
        "create {}, write {}, fsync {} in {:.1} ms, read {}",
        describe(probe.create),
        describe(probe.write),
        describe(probe.sync),
        probe.sync_time.as_secs_f64() * 1e3,
        describe(probe.read)
    )
}

/// Removes the rules of a fault, and verifies with probes that the disks work normally.
pub(super) fn disarm(
    cluster: &mut dyn Cluster,
    active: &mut ActiveFault,
    others: &ActiveFault,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let mut paths = BTreeMap::new();
    while let Some(((node, id), path)) = active.disk_rules.pop_first() {
        let disk = disk(cluster, node)?;
        let hits = disk.disarm(id);
        disk.thaw();
        let no_effect = if hits == 0 { ", so the fault had no effect" } else { "" };
        proof.note("disk journal", Some(node), format!("affected operations of the node: {hits}{no_effect}"));
        paths.insert(node, path);
    }
    for (node, path) in paths {
        if others.disk_rules.keys().any(|&(other, _)| other == node) {
            proof.note("nemesis", Some(node), "the disk is still affected by another fault");
            continue;
        }
        require_sound(&*disk(cluster, node)?, node, &path, proof)?;
    }
    Ok(())
}

/// Verifies with a probe that operations on files that match `path` succeed without delay.
pub(in crate::faults) fn require_sound(
    disk: &dyn FaultyDisk,
    node: NodeId,
    path: &Pattern,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let failed = |source| FaultError::Disk { node, source };
    let mut best = disk.probe(path, Duration::ZERO).map_err(failed)?;
    for _ in 1..PROBES_MAX {
        if best.sync_time < DELAY_MIN {
            break;
        }
        let next = disk.probe(path, Duration::ZERO).map_err(failed)?;
        best.sync_time = best.sync_time.min(next.sync_time);
    }
    let all_done = [best.create, best.write, best.sync, best.read].iter().all(Result::is_ok);
    let shown = all_done && best.sync_time < DELAY_MIN;
    proof.require(shown, "probe on the disk", Some(node), in_words(&best));
    Ok(())
}
