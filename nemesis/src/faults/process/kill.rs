//! Stops or kills nodes and restarts them, once or repeatedly.

use std::mem::take;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{Processes, Waitid};
use evidence::text::wording::Wording;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use sandbox::os::proc::Identity;

use super::named::{self, NAMED_PROCESS};
use super::{PROCESS, all_running, heal_each, in_stat, require_ended, running, running_target};
use crate::Rng;
use crate::cluster::{ActiveFault, ClusterError, Storm};
use crate::faults::context::FaultContext;
use crate::faults::error::{FaultError, FaultResult};
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Param, Range};
use crate::targets::Target;

/// Kills nodes with SIGKILL and restarts them.
///
/// A killed node loses its memory, but keeps all data that it has written. Even unsynced data is kept,
/// because the page cache belongs to the kernel. The kernel closes the connections of the killed node, so the
/// other nodes notice the crash.
pub const KILL: Fault = Fault {
    name: "kill",
    noun: "kill",
    about: "kill the target nodes with SIGKILL, then restart them",
    targets: &[Target::Leader, Target::One, Target::Minority, Target::Majority, Target::All],
    params: &[NAMED_PROCESS, BEFORE],
    takes_down: true,
    mechanism: Mechanism::Custom(kill_targets, Some(|_, _, _| FaultModel::Kill)),
    ..PROCESS
};

/// The boot of the cluster reads this setting: see
/// [`Schedule::late_founder`](crate::script::Schedule::late_founder).
pub const BEFORE: Param = Param::new("before", Range::OptionalWord(&["boot"])).about(
    "the node is not started with the others, so that the heal is its first boot; only in the first line of a run's first scenario",
);

/// Stands for the former process of a node that has never had one.
const NO_PROCESS: Identity = Identity { pid: Pid::from_raw(0), start_ticks: 0 };

/// Stops nodes as a service manager does. Only this fault runs the code with which a node shuts down.
pub(crate) const STOP: Fault = Fault {
    name: "stop",
    noun: "shutdown",
    about: "stop the target nodes with SIGTERM, and with SIGKILL after a deadline, then restart them",
    simpler: Some(&KILL),
    wording: Wording::new("NODES got SIGTERM", "NODES WAS restarted").with_handover(),
    params: &[Param::number("deadline_ms", [1, 600_000], &[3_000]).about("the time from SIGTERM to SIGKILL")],
    mechanism: Mechanism::Custom(stop_targets, Some(|_, _, _| FaultModel::Stop)),
    ..KILL
};

fn stop_targets(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    let began = cx.cluster.now();
    let mut stopping = Vec::new();
    for &node in injection.targets {
        let Some((process, _)) = running_target(cx, node)? else { continue };
        cx.active.killed.insert(node, process);
        cx.cluster.processes().terminate(node)?;
        stopping.push((node, process));
    }
    for (node, process) in stopping {
        let left = (began + injection.params.millis("deadline_ms")).saturating_sub(cx.cluster.now());
        let status =
            cx.wait_for(left, Duration::from_millis(5), |cluster| Ok(cluster.processes().terminated(node)))?;
        let after = format!("{} ms after SIGTERM", cx.cluster.now().saturating_sub(began).as_millis());
        let status = match status.map_or_else(|| cx.cluster.processes().kill(node), Ok) {
            Err(ClusterError::Down(_)) => {
                cx.cluster.processes().terminated(node).unwrap_or("ended".to_owned())
            }
            status => status?,
        };
        cx.proof.note(Waitid.saw(format!("{status}, {after}")).on(node));
        require_ended(node, &[process], &mut cx.proof)?;
    }
    Ok(())
}

/// Kills nodes repeatedly and restarts them immediately.
///
/// A restart storm tests two properties that a single kill does not test. First, a node that restarts before
/// the other nodes notice the crash must still have its term, vote and log. Second, if a node is killed while
/// it starts, its next start must succeed.
pub(crate) const RESTART_STORM: Fault = Fault {
    name: "restart-storm",
    noun: "restart storm",
    about: "kill the target nodes with SIGKILL and restart them at once, repeatedly",
    simpler: Some(&KILL),
    wording: Wording::new("NODES began to be killed and restarted repeatedly", "the restarts of NODES ended"),
    params: &[Param::number("period_ms", [50, 60_000], &[200, 500, 1_200])
        .about("the time between two restarts of a node")],
    takes_down: true,
    mechanism: Mechanism::Custom(begin_storm, Some(|_, _, _| FaultModel::Restart)),
    repeat: Some(continue_storm),
    ..PROCESS
};

fn kill_targets(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    if sandbox::mutant::is("nemesis-only-reports-success") {
        cx.acts_now();
        return Ok(());
    }
    if let Some(name) = injection.params.optional_word(NAMED_PROCESS.name) {
        return named::inject(cx, injection.targets, name, Signal::SIGKILL);
    }
    if injection.params.optional_word(BEFORE.name).is_some() {
        return injection.targets.iter().try_for_each(|&node| keep_down(cx, node));
    }
    injection.targets.iter().try_for_each(|&node| kill(cx, node))
}

/// Records a node that the boot has left out, so that the heal starts it.
fn keep_down(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    if running(cx.cluster, node)?.is_some() || cx.cluster.counts().get("exits", Some(node)) > 0 {
        let seen = "it has already been started, which the boot does if the others do not serve without it";
        cx.proof.note(Processes.saw(seen).on(node));
        return Ok(());
    }
    cx.active.killed.insert(node, NO_PROCESS);
    cx.proof.require(all_running(cx.cluster, node)?.is_empty(), Processes.saw("it has never run").on(node));
    Ok(())
}

fn begin_storm(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _: &mut Rng) -> FaultResult {
    for &node in injection.targets {
        let Some(_) = running_target(cx, node)? else { continue };
        cx.active.storms.insert(node, Storm::default());
        restart(cx, node)?;
    }
    Ok(())
}

fn continue_storm(cx: &mut FaultContext<'_>) -> FaultResult {
    for node in cx.active.storms.clone().into_keys() {
        match restart(cx, node) {
            // The node is down because of another fault or a crash. The heal will start the node.
            Ok(()) | Err(FaultError::Cluster(ClusterError::Down(_))) => (),
            Err(error) => return Err(error),
        }
        cx.active.storms.entry(node).or_default().unconfirmed += u64::from(take(&mut cx.proof).is_missing());
    }
    Ok(())
}

/// Kills and starts the node once, unless it is down.
fn restart(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    let Some((before, _)) = running(cx.cluster, node)? else { return Ok(()) };
    send_sigkill(cx, node, before)?;
    start(cx, node, Some(before))?;
    cx.active.storms.entry(node).or_default().restarts += 1;
    Ok(())
}

/// Starts the nodes that the fault has killed. A node that another fault has killed stays down. If another
/// restart storm affects the same node, the node is still started.
pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    heal_each(cx, |active| &mut active.storms, &others.killed, "down", &|cx, node, storm: Storm| {
        let seen = format!("restarts: {}, not confirmed: {}", storm.restarts, storm.unconfirmed);
        cx.proof.require(storm.unconfirmed == 0, Waitid.saw(seen).about("and /proc").on(node));
        start(cx, node, None)
    })?;
    heal_each(cx, |active| &mut active.killed, &others.killed, "down", &|cx, node, killed| {
        start(cx, node, Some(killed).filter(|&killed| killed != NO_PROCESS))
    })
}

/// Kills a node if it is running, and records it for the heal.
pub(in crate::faults) fn kill(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    let Some((process, _)) = running_target(cx, node)? else { return Ok(()) };
    cx.active.killed.insert(node, process);
    send_sigkill(cx, node, process)
}

/// Kills a node. Verifies that all its processes have ended.
pub(in crate::faults) fn send_sigkill(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    process: Identity,
) -> FaultResult {
    let others = all_running(cx.cluster, node)?.into_iter().map(|(other, _)| other);
    let all = std::iter::once(process).chain(others.filter(|&other| other != process)).collect::<Vec<_>>();
    let status = cx.cluster.processes().kill(node)?;
    cx.proof.note(Waitid.saw(status).on(node));
    require_ended(node, &all, &mut cx.proof)
}

/// Starts a node if it is down. Verifies that the new main process of the node is not the former process
/// `before`.
pub(in crate::faults) fn start(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    before: Option<Identity>,
) -> FaultResult {
    let mut started = cx.cluster.processes().start(node);
    if matches!(started, Err(ClusterError::Up(_))) && running(cx.cluster, node)?.is_none() {
        // The node is exiting: its main thread has ended, but not yet all others. `kill` waits for them.
        match cx.cluster.processes().kill(node) {
            Ok(_) | Err(ClusterError::Down(_)) => started = cx.cluster.processes().start(node),
            Err(error) => return Err(error.into()),
        }
    }
    let pid = match started {
        Ok(pid) => Some(pid),
        Err(ClusterError::Up(_)) => None,
        Err(error) => return Err(error.into()),
    };
    let Some((identity, stat)) = running(cx.cluster, node)? else {
        // A node that exits at once has been started too. The history records its end, and the checkers judge
        // it.
        let has_ended = match pid {
            Some(pid) => super::look(node, pid)?.is_none_or(|stat| !stat.is_alive()),
            None => false,
        };
        let seen =
            if has_ended { "its new process has already ended" } else { "not running after its start" };
        cx.proof.require(has_ended, Processes.saw(seen).on(node));
        return Ok(());
    };

    // The start time detects a reused pid. It is a real time, so it must not appear in the history.
    let seen = match before {
        Some(before) if before == identity => format!("state {}, the same process as before", stat.state),
        Some(before) => format!("state {}, a new process; before: pid {}", stat.state, before.pid),
        None => format!("state {}", stat.state),
    };
    cx.proof.require(before != Some(identity), in_stat(node, identity, seen));
    Ok(())
}
