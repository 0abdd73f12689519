//! Faults that make disk operations fail or take longer. Each fault arms a rule on the faulty disk of a node.
//!
//! A node may stop when a disk operation fails, because the content of the disk is unknown after a failed
//! write or sync. So the heal starts the nodes that are down. A probe verifies that the rule is in force
//! after the injection, and that the rule is not in force after the heal. A probe is a child process that
//! writes its own file to the same disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{DiskJournal, DiskProbe, FilledDisk, IdleDisk, Nemesis, UnusedPath};
use evidence::text::wording::{Remark, Wording};
use nix::errno::Errno;
use parking_lot::Mutex;
use rand::RngExt;
use sandbox::disk::{DiskAction, DiskOperation, DiskRule, FaultyDisk, HANG, Pattern, ProbeResults};

use super::{DISK, NTH, PATH, always, arm, disk, from_nth, operation};
use crate::Rng;
use crate::cluster::{ActiveFault, Answer};
use crate::faults::context::{FaultContext, ReceiptBuilder};
use crate::faults::error::{FaultError, FaultResult};
use crate::faults::process::kill::KILL;
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Needs, Param, Params};

/// The minimum of the parameter `delay_ms`.
const DELAY_MIN: Duration = Duration::from_millis(10);

/// The maximum number of probes until one of them shows a sync without delay. Without a rule, a sync takes
/// microseconds, but on a busy machine some syncs take longer.
const PROBES_MAX: usize = 5;

pub(crate) const DISK_EIO: Fault = Fault {
    name: "disk-eio",
    noun: "disk error",
    about: "make disk operations of the target nodes fail with EIO",
    simpler: Some(&KILL),
    wording: Wording::new("the disk of NODES began to return errors", "the disk of NODES worked again"),
    params: &[PATH, OPERATION, NTH, TIMES, PERCENT],
    mechanism: Mechanism::DiskRule(|params| {
        let rule = with_occurrences(params, operation(params), DiskAction::Fail(Errno::EIO));
        DiskRule { percent: params.get(PERCENT.name), ..rule }
    }),
    ..DISK
};

pub(crate) const FSYNC_ERROR: Fault = Fault {
    name: "fsync-error",
    noun: "failed fsync",
    about: "make fsync fail with EIO on the target nodes, and optionally drop the unsynced pages",
    simpler: Some(&KILL),
    wording: Wording::new("syncs began to fail on NODES", "syncs worked again on NODES"),
    params: &[PATH, NTH, TIMES, PAGES],
    mechanism: Mechanism::DiskRule(|params| {
        let fail =
            if params.has_word(PAGES.name, "clean") { DiskAction::FailAndForget } else { DiskAction::Fail };
        with_occurrences(params, DiskOperation::Fsync, fail(Errno::EIO))
    }),
    ..DISK
};

pub(crate) const DISK_FULL: Fault = Fault {
    name: "disk-full",
    noun: "full disk",
    about: "make writes of the target nodes fail with ENOSPC, as on a full disk",
    simpler: Some(&KILL),
    wording: Wording::new("the disk of NODES was full", "the disk of NODES had space again"),
    params: &[PATH],
    mechanism: Mechanism::DiskRule(|params| {
        let operations = vec![DiskOperation::Write, DiskOperation::Create];
        DiskRule { operations, ..always(params, DiskOperation::Write, DiskAction::Fail(Errno::ENOSPC)) }
    }),
    ..DISK
};

pub(crate) const SLOW_FSYNC: Fault = Fault {
    name: "slow-fsync",
    noun: "slow fsync",
    about: "delay each fsync of the target nodes",
    wording: Wording::new("syncs became slow on NODES", "syncs were fast again on NODES"),
    params: &[PATH, DELAY],
    // A slow disk does not make a node stop.
    takes_down: false,
    mechanism: Mechanism::DiskRule(|params| {
        always(params, DiskOperation::Fsync, DiskAction::Delay(params.millis(DELAY.name)))
    }),
    ..DISK
};

pub(crate) const DISK_HANG: Fault = Fault {
    name: "disk-hang",
    noun: "hanging disk",
    about: "make each sync of the target nodes wait until the fault ends",
    // A hang lasts until its heal, so its delay is only a very large number.
    wording: Wording::new("syncs began to hang on NODES", "syncs worked again on NODES")
        .with(Remark::Nothing),
    params: &[PATH],
    mechanism: Mechanism::Custom(hang, Some(|_, injection, _| FaultModel::Disk(hanging(injection.params)))),
    ..SLOW_FSYNC
};

/// The time for which a sync must wait to show that the disk hangs.
const HANG_MIN: Duration = Duration::from_millis(100);

// `read` is not drawn, because running nodes rarely read from the disk, so the fault would have no effect.
const OPERATION: Param = Param::choice("operation", &["read", "write", "fsync"], &["write", "fsync"])
    .about("the operation that fails");

const TIMES: Param =
    Param::number("times", [0, 1_000_000], &[0, 1, 3]).about("the number of operations that fail; 0: all");

const PERCENT: Param =
    Param::number("percent", [1, 100], &[100, 20]).about("the probability with which each of them fails");

const PAGES: Param = Param::word("pages", &["clean", "dirty"]).about(
    "clean: the next sync succeeds without writing the unsynced pages, as on Linux; dirty: it writes them",
);

const DELAY: Param =
    Param::number("delay_ms", [10, 10_000], &[50, 200, 800]).about("the additional time of each fsync");

fn with_occurrences(params: &Params, operation: DiskOperation, action: DiskAction) -> DiskRule {
    from_nth(params, operation, action, Some(params.get(TIMES.name)).filter(|&times| times > 0))
}

/// Arms the rule on the disk of each target, with its own seed. The probes follow, because each may take a
/// while.
pub(in crate::faults) fn inject(
    cx: &mut FaultContext<'_>,
    targets: &[NodeId],
    rule: &DiskRule,
    rng: &mut Rng,
) -> FaultResult {
    cx.active.sync_delay_ms = rule.delay_ms();
    let delay = Duration::from_millis(rule.delay_ms().unwrap_or(0));
    for &node in targets {
        arm(cx, &[node], &DiskRule { seed: rng.random(), ..rule.clone() })?;
    }

    for &node in targets {
        let disk = disk(cx.cluster, node)?;
        let path = rule.path.clone();
        let mut probe = Answer::from_request(move || match disk.probe(&path, delay) {
            // When a node ends, all delayed syncs on its disk fail, including that of the probe.
            Ok(ProbeResults { sync: Err(Errno::EIO), .. }) if !delay.is_zero() => {
                Ok(disk.probe(&path, delay))
            }
            probe => Ok(probe),
        });

        let Some(probe) = cx.answer(&mut probe) else {
            cx.proof.require(false, DiskProbe.saw("did not finish before the fault was due to end").on(node));
            continue;
        };
        let probe = probe?.map_err(FaultError::examining(Needs::Disks, node))?;
        cx.proof.require(shows(rule, &probe), DiskProbe.saw(in_words(&probe)).on(node));
    }
    Ok(())
}

fn hanging(params: &Params) -> DiskRule {
    let operations = vec![DiskOperation::Fsync, DiskOperation::FsyncDirectory];
    DiskRule { operations, ..always(params, DiskOperation::Fsync, DiskAction::Delay(HANG)) }
}

/// Starts a probe on each disk, whose sync must not return before the heal.
fn hang(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    let rule = hanging(injection.params);
    cx.active.sync_delay_ms = rule.delay_ms();
    for (node, _) in arm(cx, injection.targets, &rule)? {
        let disk = disk(cx.cluster, node)?;
        let path = rule.path.clone();
        let probe = Answer::from_request(move || Ok(disk.probe(&path, HANG)));
        cx.active.hanging.insert(node, Arc::new(Mutex::new(probe)));
    }
    cx.wait(HANG_MIN);
    require_waiting(cx);
    Ok(())
}

fn require_waiting(cx: &mut FaultContext<'_>) {
    cx.active.hanging.retain(|&node, probe| {
        let (shows, seen) = match probe.lock().take() {
            None => {
                cx.proof.note(DiskProbe.saw("has not returned from its fsync").on(node));
                return true;
            }
            // When a node ends, all delayed syncs on its disk fail.
            Some(Ok(Ok(probe))) => (probe.sync.is_err() || probe.sync_time >= HANG_MIN, in_words(&probe)),
            Some(failed) => (false, format!("{failed:?}")),
        };
        cx.proof.require(shows, DiskProbe.saw(seen).on(node));
        false
    });
}

/// Whether the result of a probe shows that the rule is in force.
fn shows(rule: &DiskRule, probe: &ProbeResults) -> bool {
    match rule.action {
        DiskAction::Fail(errno) | DiskAction::FailAndForget(errno) => {
            let fails = |operation: &DiskOperation| outcome(*operation, probe) == Err(errno);
            rule.operations.iter().any(fails)
        }
        DiskAction::Delay(delay) => probe.sync == Ok(()) && probe.sync_time >= delay,
        DiskAction::Lie | DiskAction::Postpone | DiskAction::Freeze => false,
    }
}

fn outcome(operation: DiskOperation, probe: &ProbeResults) -> Result<(), Errno> {
    match operation {
        DiskOperation::Read => probe.read,
        DiskOperation::Write => probe.write,
        DiskOperation::Fsync => probe.sync,
        DiskOperation::Create => probe.create,
        _ => Ok(()),
    }
}

fn in_words(probe: &ProbeResults) -> String {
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
pub(super) fn disarm(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    require_waiting(cx);

    let mut hanging = std::mem::take(&mut cx.active.hanging);
    let mut paths = BTreeMap::new();
    let mut all_hits = 0;
    while let Some(((node, id), path)) = cx.active.disk_rules.pop_first() {
        let disk = disk(cx.cluster, node)?;
        let hits = disk.disarm(id);
        let no_effect = if hits == 0 { ", so the fault had no effect" } else { "" };
        cx.proof
            .note(DiskJournal.saw(format!("affected operations of the node: {hits}{no_effect}")).on(node));
        paths.insert(node, path);
        all_hits += hits;
    }

    // A probe makes up a file that matches, so it succeeds even if the pattern is misspelt. A fault on all
    // files was in force although its node was idle, but has tested nothing.
    match paths.values().next().map(Pattern::to_string).filter(|_| all_hits == 0).as_deref() {
        Some("*") => cx.proof.note(IdleDisk.saw("no operation was affected")),
        Some(path) => {
            cx.proof.note(UnusedPath.saw(format!("no operation on `{path}` was affected; check its `path`")));
        }
        None => {}
    }

    for (node, path) in paths {
        if others.disk_rules.keys().any(|&(other, _)| other == node) {
            cx.proof.note(Nemesis.saw("the disk is still affected by another fault").on(node));
            continue;
        }

        // Only now, because a thaw would fail the operation before which another fault has frozen the disk.
        disk(cx.cluster, node)?.thaw();
        // The next probe uses the same file.
        if let Some(probe) = hanging.remove(&node) {
            while probe.lock().take().is_none() {
                std::thread::sleep(Duration::from_millis(1));
            }
        }

        let was_delayed = cx.active.sync_delay_ms.is_some();
        require_sound(&*disk(cx.cluster, node)?, node, &path, was_delayed, &mut cx.proof)?;
    }
    Ok(())
}

/// Verifies with a probe that operations on files that match `path` succeed. If a fault may have delayed
/// syncs, they must also be fast again. Otherwise a slow sync only shows that the machine is busy.
pub(in crate::faults) fn require_sound(
    disk: &dyn FaultyDisk,
    node: NodeId,
    path: &Pattern,
    was_delayed: bool,
    proof: &mut ReceiptBuilder,
) -> FaultResult {
    let failed = FaultError::examining(Needs::Disks, node);
    let mut best = disk.probe(path, Duration::ZERO).map_err(failed)?;
    let is_still_delayed = |probe: &ProbeResults| was_delayed && probe.sync_time >= DELAY_MIN;
    for _ in 1..PROBES_MAX {
        if !is_still_delayed(&best) {
            break;
        }
        let next = disk.probe(path, Duration::ZERO).map_err(failed)?;
        best.sync_time = best.sync_time.min(next.sync_time);
    }

    let results = [best.create, best.write, best.sync, best.read];
    if results.contains(&Err(Errno::ENOSPC)) {
        proof.note(FilledDisk.saw("no space is left").on(node));
    }
    let shown = results.iter().all(Result::is_ok) && !is_still_delayed(&best);
    proof.require(shown, DiskProbe.saw(in_words(&best)).on(node));
    Ok(())
}
