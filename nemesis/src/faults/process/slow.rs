//! Slows nodes: each node runs for only a part of the time, in intervals that are much shorter than a
//! heartbeat interval.
//!
//! For the other nodes, a slow node can be worse than a dead node, because the slow node still takes part in
//! quorums but answers late. A slow leader stays the leader, and its clients have to wait.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use evidence::history::Source::{File, Nemesis, Processes};
use evidence::text::wording::Wording;
use sandbox::os::Throttle;

use super::pause::resume;
use super::{PROCESS, all_running, heal_each, in_stat, running, running_target};
use crate::Rng;
use crate::cluster::{ActiveFault, ClusterError, Slowed};
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Param};

pub(crate) const SLOW: Fault = Fault {
    name: "slow",
    noun: "slow CPU",
    about: "limit the CPU time of the target nodes by alternating SIGSTOP and SIGCONT many times per second",
    wording: Wording::new("NODES WAS starved of CPU time", "NODES got the full CPU again"),
    params: &[Param::number("percent", [1, 90], &[10, 25, 50])
        .about("the percentage of the time for which the target nodes run")],
    mechanism: Mechanism::Custom(
        slow,
        Some(|_, injection, _| FaultModel::Slow(injection.params.get("percent"))),
    ),
    ..PROCESS
};

/// The minimum number of samples of the process state that are taken to verify the fault.
const SAMPLES: u32 = 40;

/// The time between two samples. The period of the throttle is not a multiple of this time, so the samples
/// cover all parts of the period.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(7);

/// The time limit within which one sample must show that the node runs. This limit suffices even for a node
/// that runs for 1 % of the time.
const SAMPLING_MAX: Duration = Duration::from_secs(3);

fn slow(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    let percent = injection.params.get("percent");
    for &node in injection.targets {
        let Some((identity, stat)) = running_target(cx, node)? else { continue };
        if stat.is_stopped() {
            cx.proof.note(in_stat(node, identity, "already stopped"));
            continue;
        }
        let os = |source| ClusterError::Os { action: "slow", node, source };
        let list = cx.cluster.processes().list_pids(node)?;
        let throttle = Arc::new(Throttle::start(list, percent).map_err(os)?);
        cx.active.slowed.insert(node, Slowed { identity, throttle, percent });
        require_slow(cx, node, percent)?;
    }
    Ok(())
}

pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, others: &ActiveFault) -> FaultResult {
    heal_each(cx, |active| &mut active.slowed, &others.slowed, "slow", &|cx, node, slowed: Slowed| {
        let is_same = running(cx.cluster, node)?.is_some_and(|(process, _)| process == slowed.identity);
        let is_paused = others.paused.contains_key(&node);
        match (is_same, is_paused) {
            // A paused node does not run at all, so the effect of the throttle cannot be verified.
            (true, true) => cx.proof.note(Nemesis.saw("is paused because of another fault").on(node)),
            (true, false) => require_slow(cx, node, slowed.percent)?,
            (false, _) => {
                cx.proof.note(Processes.saw("is down, or was restarted and has a new process").on(node));
            }
        }
        // The throttle must end before the node is resumed, because a running throttle could stop the node
        // again.
        slowed.throttle.end();
        if is_same && !is_paused { resume(cx, node) } else { Ok(()) }
    })
}

/// Samples the state of the node's processes. Verifies that the processes run at least once, and that they
/// are stopped for at least half of the intended time.
fn require_slow(cx: &mut FaultContext<'_>, node: NodeId, percent: u32) -> FaultResult {
    let began = Instant::now();
    let mut samples = 0_u32;
    let mut stopped = 0_u32;
    while samples < SAMPLES || (stopped == samples && began.elapsed() < SAMPLING_MAX) {
        let processes = all_running(cx.cluster, node)?;
        if processes.is_empty() {
            break;
        }
        stopped += u32::from(processes.iter().all(|(_, stat)| stat.is_stopped()));
        samples += 1;
        thread::sleep(SAMPLE_INTERVAL);
    }
    let seen = format!("stopped in {stopped} of {samples} samples; should run for {percent} % of the time");
    // Half of the intended time is enough, because samples are inexact and a busy machine sends the signals
    // late.
    let is_slow = stopped < samples && 200 * stopped >= samples * (100 - percent);
    cx.proof.require(is_slow, File.saw(seen).about("/proc/*/stat").on(node));
    Ok(())
}
