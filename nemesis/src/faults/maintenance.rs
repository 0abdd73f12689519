//! Faults that perform an operator's procedures: compaction, defragmentation, backup and change of version.

use std::fs;
use std::mem::take;
use std::path::Path;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{File, Nemesis, Response};
use evidence::text::wording::Wording;
use nix::unistd::Pid;

use super::context::FaultContext;
use super::error::FaultResult;
use super::process::kill::kill;
use super::process::running_target;
use super::{Fault, InjectionParams, Mechanism, Needs, Param};
use crate::Rng;
use crate::cluster::{ActiveFault, Answer, Cluster, ClusterError, Compacted, Maintenance, VersionChange};
use crate::targets::Target;

/// Discards the old revisions of all keys, again and again.
///
/// Each compaction keeps only the current revision, so it overtakes every watch that is behind. Such a watch
/// must report the compaction, and must not skip events. The evidence is the response of the node; for etcd,
/// it refuses a read at a discarded revision.
pub(super) const COMPACT: Fault = Fault {
    name: "compact",
    noun: "compaction",
    about: "repeatedly ask the target node to take a snapshot or to discard old revisions",
    wording: Wording::new("NODES WAS asked to compact", "the compactions on NODES ended"),
    targets: &[Target::One, Target::Leader],
    params: &[Param::number("period_ms", [50, 600_000], &[200, 500, 1000])
        .about("the time between two compactions")],
    affected_nodes: |_, _| 0,
    mechanism: Mechanism::Custom(compact, None),
    repeat: Some(compact_again),
    ..Fault::on(Needs::Compaction)
};

/// Rewrites the files of nodes while they serve. The script continues meanwhile, so that a later fault can
/// interrupt it.
pub(super) const DEFRAGMENT: Fault = Fault {
    name: "defragment",
    noun: "defragmentation",
    about: "ask the target nodes to rewrite their files without their free space",
    wording: Wording::new("NODES WAS asked to defragment", "the defragmentation of NODES ended"),
    targets: &[Target::Leader, Target::One],
    mechanism: Mechanism::Custom(
        |cx, injection, _| ask_each(cx, injection, |system, node| system.defragment(node)),
        None,
    ),
    ..Fault::on(Needs::Defragmentation)
};

/// Reads the whole state of nodes while they serve.
pub(super) const BACKUP: Fault = Fault {
    name: "backup",
    noun: "backup",
    about: "take a backup through the target nodes",
    wording: Wording::new("a backup was taken through NODES", "the backup through NODES ended"),
    targets: &[Target::Leader, Target::One],
    mechanism: Mechanism::Custom(
        |cx, injection, _| ask_each(cx, injection, |system, node| system.back_up(node)),
        None,
    ),
    ..Fault::on(Needs::Backups)
};

/// Kills nodes and restarts them as another version of the system, with their data.
///
/// A run has two versions, and each injection moves its targets to the version that they do not run. The heal
/// does not undo this change, so later faults act on a cluster of mixed versions. If the system does not
/// support a change, the node keeps running. The evidence is that `/proc` shows the new program in a process
/// of the node.
pub const CHANGE_VERSION: Fault = Fault {
    name: "change-version",
    noun: "version change",
    about: "kill the target nodes, then restart them as the other version (`--other-version`)",
    wording: Wording::new("NODES WAS stopped", "NODES WAS restarted as the other version").with_handover(),
    targets: &[Target::One, Target::Leader, Target::Minority],
    takes_down: true,
    mechanism: Mechanism::Custom(replace, None),
    ..Fault::on(Needs::Versions)
};

/// The time between a refused request and the request to the next node.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The time until a procedure that has failed is requested again. Each request may start a program.
const PROCEDURE_DELAY: Duration = Duration::from_secs(1);

/// The time within which a node must run its program. A script may prepare the node first.
const RUNS_WITHIN: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(10);

fn maintenance(cluster: &mut dyn Cluster) -> FaultResult<&mut dyn Maintenance> {
    Ok(cluster.maintenance().ok_or(Needs::Backups)?)
}

fn compact(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    // A compaction affects the whole cluster, so any node can replace a target that another fault has taken
    // down.
    let others = cx.cluster.topology().members().into_iter().filter(|node| !injection.targets.contains(node));
    for node in injection.targets.iter().copied().chain(others) {
        let request = maintenance(cx.cluster)?.compact(node);
        let response = match cx.answered(request) {
            Ok(response) => response,
            Err(reason) => {
                cx.proof.note(Response.saw(reason.to_string()).on(node));
                if cx.wait(RETRY_DELAY) {
                    continue;
                }
                break;
            }
        };
        cx.active.compacting.insert(node);
        let is_confirmed = matches!(response, Compacted::Confirmed(_));
        let (Compacted::Confirmed(seen) | Compacted::Contradicted(seen)) = response;
        cx.proof.require(is_confirmed, Response.saw(seen).about("to the compaction").on(node));
        return Ok(());
    }
    Ok(())
}

fn compact_again(cx: &mut FaultContext<'_>) -> FaultResult {
    for &node in &cx.active.compacting {
        // The answer is ignored: other faults may prevent a compaction, and the first one is already proven.
        drop(maintenance(cx.cluster)?.compact(node));
    }
    Ok(())
}

/// Requests a procedure that leaves nothing to heal. The evidence is that the node has confirmed it.
fn ask_each(
    cx: &mut FaultContext<'_>,
    injection: &InjectionParams<'_>,
    ask: fn(&mut dyn Maintenance, NodeId) -> Answer<()>,
) -> FaultResult {
    for &node in injection.targets {
        let began = cx.cluster.now();
        let request = ask(maintenance(cx.cluster)?, node);
        match cx.answered(request) {
            Ok(()) => {
                cx.active.acts_from.get_or_insert(began);
                cx.proof.note(Response.saw("done").on(node));
            }
            // The node may still be at work, so the checkers must know of the request.
            Err(ClusterError::Unanswered) => {
                cx.proof.require(false, Response.saw("none before the heal").on(node));
            }
            Err(reason) => {
                cx.proof.note(Response.saw(reason.to_string()).on(node));
                if !cx.wait(PROCEDURE_DELAY) {
                    break;
                }
            }
        }
    }
    Ok(())
}

fn replace(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    for &node in injection.targets {
        let Some(_) = running_target(cx, node)? else { continue };
        match maintenance(cx.cluster)?.change_version(node) {
            Ok(change) => {
                cx.proof.note(Nemesis.saw(format!("changes from {} to {}", change.from, change.to)).on(node));
                cx.active.versions.insert(node, change);
                kill(cx, node)?;
            }
            Err(refusal) => cx.proof.note(Nemesis.saw(refusal.to_string())),
        }
    }
    Ok(())
}

/// Ends the compactions. Verifies that the nodes that the heal has started run their new version.
pub(super) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    if !take(&mut cx.active.compacting).is_empty() {
        cx.proof.note(Nemesis.saw("no more compactions are requested"));
    }
    let changes = take(&mut cx.active.versions).into_iter();
    for (node, VersionChange { to, location, .. }) in
        changes.filter(|(node, _)| !others.killed.contains_key(node))
    {
        let found = cx.wait_for(RUNS_WITHIN, POLL, |cluster| {
            Ok(cluster.processes().pids(node)?.into_iter().find_map(|pid| uses(pid, &location)))
        })?;
        let observation = match &found {
            Some((source, path)) => File.saw(format!("version {to}: {path}")).about(source),
            None => File.saw(format!("no process uses {}", location.display())).about("/proc"),
        };
        cx.proof.require(found.is_some(), observation.on(node));
    }
    Ok(())
}

/// Finds a path at or below `location` that the process uses. Returns the file in `/proc` that shows it, and
/// the path. The program of an interpreter is not its executable, but an argument or a part of a search path.
fn uses(pid: Pid, location: &Path) -> Option<(String, String)> {
    ["exe", "cmdline", "environ"].into_iter().find_map(|name| {
        let source = format!("/proc/{pid}/{name}");
        let text = match name {
            "exe" => fs::read_link(&source).ok()?.display().to_string(),
            _ => String::from_utf8_lossy(&fs::read(&source).ok()?).into_owned(),
        };
        let mut paths = text.split(['\0', ':', '=']).chain(text.split('\0'));
        paths.find(|path| Path::new(path).starts_with(location)).map(|path| (source, path.to_owned()))
    })
}
