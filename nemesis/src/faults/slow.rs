//! Slows nodes: each node runs for only a part of the time, in intervals that are much shorter than a heartbeat
//! interval.
//!
//! For the other nodes, a slow node can be worse than a dead node, because the slow node still takes part in quorums
//! but answers late. A slow leader stays the leader, and its clients have to wait.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use checkers::history::{NodeId, Receipt};

use super::pause::resume;
use super::process::{all_running, heal_each, running, stat_source};
use super::proof::Proof;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, ClusterError, Slowed};
use crate::faults::{Param, Range};
use crate::os::Throttle;
use crate::os::proc::Identity;
use crate::target::Target;

/// Stops and resumes the targets many times per second.
pub(super) struct Slow;

const TARGETS: &[Target] = &[Target::Leader, Target::One, Target::Minority];

const PARAMS: &[Param] = &[Param {
    name: "percent",
    about: "the percentage of the time for which the target nodes run",
    range: Range::Number { min: 1, max: 90, usual: &[10, 25, 50] },
}];

/// The minimum number of samples of the process state that are taken to verify the fault.
const SAMPLES: u32 = 40;
/// The time between two samples. The period of the throttle is not a multiple of this time, so the samples cover all
/// parts of the period.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(7);
/// The time limit within which one sample must show that the node runs. This limit suffices even for a node that runs
/// for 1 % of the time.
const SAMPLING_MAX: Duration = Duration::from_secs(3);

impl Fault for Slow {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn about(&self) -> &'static str {
        "limit the CPU time of the target nodes by alternating SIGSTOP and SIGCONT many times per second"
    }

    fn needs(&self) -> Needs {
        Needs::Processes
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn params(&self) -> &'static [Param] {
        PARAMS
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::Slow(injection.params.number("percent").unsigned_abs()))
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let percent =
            u32::try_from(injection.params.number("percent")).expect("the parameter's range is within a u32");
        for &node in injection.targets {
            let Some((pid, stat)) = running(cluster, node)? else {
                proof.note("processes", Some(node), "down");
                continue;
            };
            if stat.is_stopped() {
                proof.note(stat_source(pid), Some(node), "already stopped");
                continue;
            }
            let identity = Identity { pid, start_ticks: stat.start_ticks };
            let os = |source| ClusterError::Os { action: "slow", node, source };
            let list = cluster.processes().list_pids(node)?;
            let throttle = Arc::new(Throttle::start(list, percent).map_err(os)?);
            active.slowed.insert(node, Slowed { identity, throttle, percent });
            require_slow(cluster, node, percent, &mut proof)?;
        }
        Ok(if active.slowed.is_empty() { proof.skipped() } else { proof.receipt() })
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        heal_each(&mut active.slowed, &others.slowed, "stays slow", &mut proof, |node, slowed, proof| {
            let now = running(cluster, node)?;
            let same = now.filter(|(pid, stat)| {
                Identity { pid: *pid, start_ticks: stat.start_ticks } == slowed.identity
            });
            match same {
                // If another fault has paused the node, the node does not run at all, so the effect of the throttle
                // cannot be verified.
                Some(_) if others.paused.contains_key(&node) => {
                    proof.note("nemesis", Some(node), "is paused because of another fault");
                }
                Some(_) => require_slow(cluster, node, slowed.percent, proof)?,
                None => {
                    proof.note("processes", Some(node), "is down, or was restarted and has a new process");
                }
            }
            // The throttle must end before the node is resumed, because a running throttle could stop the node again.
            slowed.throttle.end();
            match same {
                Some(_) if !others.paused.contains_key(&node) => resume(cluster, node, proof),
                Some(_) | None => Ok(()),
            }
        })?;
        Ok(proof.receipt())
    }
}

/// Samples the state of the node's processes. Verifies that the processes run at least once, and that they are stopped
/// for at least half of the intended time.
fn require_slow(
    cluster: &mut dyn Cluster,
    node: NodeId,
    percent: u32,
    proof: &mut Proof,
) -> Result<(), FaultError> {
    let began = Instant::now();
    let (mut samples, mut stopped) = (0_u32, 0_u32);
    while samples < SAMPLES || (stopped == samples && began.elapsed() < SAMPLING_MAX) {
        let processes = all_running(cluster, node)?;
        if processes.is_empty() {
            break;
        }
        stopped += u32::from(processes.iter().all(|(_, stat)| stat.is_stopped()));
        samples += 1;
        thread::sleep(SAMPLE_INTERVAL);
    }
    let seen = format!("stopped in {stopped} of {samples} samples; should run for {percent} % of the time");
    // Half of the intended time is enough, because samples are inexact and a busy machine sends the signals late.
    let is_slow = stopped < samples && 200 * stopped >= samples * (100 - percent);
    proof.require(is_slow, "/proc/*/stat", Some(node), seen);
    Ok(())
}
