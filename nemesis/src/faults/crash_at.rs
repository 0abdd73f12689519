//! Crashes nodes at a chosen point in their own code.
//!
//! The fault `kill` kills a node at an arbitrary time. But some bugs appear only if a node crashes in an interval of a
//! few microseconds, for instance between a sync and the answer that depends on this sync. A failpoint is a named place
//! in the code at which the node can be made to crash in such an interval.
//!
//! A node does not crash if it does not reach the failpoint before the time limit. If this failpoint was drawn at
//! random, all other failpoints of the system are then armed. If no target reaches any failpoint, the fault is skipped,
//! and the receipt lists the failpoints.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};
use rand::seq::SliceRandom;

use super::kill::start;
use super::process::{all_running, heal_each, require_ended, running};
use super::proof::Proof;
use super::wait::wait_for;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, Failpoints};
use crate::faults::{Param, Params, Range};
use crate::os::proc::Identity;
use crate::target::Target;

/// Crashes each target at a failpoint. The heal restarts the targets.
pub(super) struct CrashAt;

const TARGETS: &[Target] = &[Target::Leader, Target::One];

/// The value of `point` that selects a random failpoint of the system.
const ANY: &str = "any";

/// The failpoint that the parameters of a step name; `None` if they name none, or a random one.
pub fn failpoint(params: &Params) -> Option<&str> {
    params.optional_word("point").filter(|point| *point != ANY)
}

const PARAMS: &[Param] = &[
    Param {
        name: "point",
        about: "the name of the failpoint; `any` is a random one that working nodes reach",
        range: Range::Text(&[ANY]),
    },
    Param {
        name: "nth",
        about: "crash when the point is reached for the nth time",
        range: Range::Number { min: 1, max: 1_000_000, usual: &[1, 3, 20] },
    },
    Param {
        name: "wait_ms",
        about: "how long to wait until the point is reached",
        range: Range::Number { min: 100, max: 60_000, usual: &[1_000] },
    },
];

/// The time for which a node may still crash after its failpoints were disarmed. Nodes check only every few
/// milliseconds which failpoints are armed.
const STILL_ARMED: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(5);

impl Fault for CrashAt {
    fn name(&self) -> &'static str {
        "crash-at"
    }

    fn about(&self) -> &'static str {
        "crash the target nodes at a chosen point in their code, then restart them"
    }

    fn needs(&self) -> Needs {
        Needs::Failpoints
    }

    fn targets(&self) -> &'static [Target] {
        TARGETS
    }

    fn params(&self) -> &'static [Param] {
        PARAMS
    }

    fn waits_for_writes(&self) -> bool {
        true
    }

    fn takes_down(&self) -> bool {
        true
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::CrashAt {
            point: failpoint(injection.params).map(str::to_owned),
            nth: injection.params.number("nth").unsigned_abs(),
            wait: Duration::from_millis(injection.params.number("wait_ms").unsigned_abs()),
        })
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let nth = injection.params.number("nth").unsigned_abs();
        let wait = Duration::from_millis(injection.params.number("wait_ms").unsigned_abs());
        let mut points = match injection.params.word("point") {
            ANY => failpoints(cluster)?.points().to_vec(),
            point => vec![point],
        };
        for &node in injection.targets {
            points.shuffle(rng);
            let Some((pid, stat)) = running(cluster, node)? else {
                proof.note("processes", Some(node), "already down");
                continue;
            };
            let identity = Identity { pid, start_ticks: stat.start_ticks };
            let all = all_running(cluster, node)?.into_iter().map(|(process, _)| process).collect::<Vec<_>>();
            active.armed.insert(node);
            let (first, others) = points.split_at(1);
            let mut armed = first;
            let mut crashed = crash(cluster, active, node, first, nth, wait)?;
            if crashed.is_none() && !others.is_empty() {
                armed = others;
                crashed = crash(cluster, active, node, others, 1, wait)?;
            }
            active.armed.remove(&node);
            let Some(status) = crashed else {
                let seen = format!("did not crash: it did not reach {} within {wait:?}", points.join(", "));
                proof.note("processes", Some(node), seen);
                continue;
            };
            active.acts_from(cluster.now());
            active.killed.insert(node, identity);
            proof.note("waitid", Some(node), format!("{status}, armed to crash at {}", armed.join(" or ")));
            require_ended(node, &all, &mut proof)?;
        }
        Ok(if active.killed.is_empty() { proof.skipped() } else { proof.receipt() })
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        for node in active.armed.clone() {
            failpoints(cluster)?.disarm(node)?;
            active.armed.remove(&node);
        }
        heal_each(&mut active.killed, &others.killed, "stays down", &mut proof, |node, killed, proof| {
            start(cluster, node, Some(killed), proof)
        })?;
        Ok(proof.receipt())
    }
}

fn failpoints(cluster: &mut dyn Cluster) -> Result<&mut dyn Failpoints, FaultError> {
    cluster.failpoints().ok_or(FaultError::NoFailpoints)
}

/// Arms failpoints, and waits until the node has crashed at one of them, but at most for `wait`. Then disarms the
/// failpoints, because an armed failpoint would also crash the next process of the node. Returns how the node ended;
/// `None` if it did not crash.
fn crash(
    cluster: &mut dyn Cluster,
    active: &ActiveFault,
    node: NodeId,
    points: &[&str],
    nth: u64,
    wait: Duration,
) -> Result<Option<String>, FaultError> {
    failpoints(cluster)?.arm(node, points, nth)?;
    let look = |cluster: &mut dyn Cluster| Ok(failpoints(cluster)?.ended(node));
    let ended = wait_for(cluster, active, wait, POLL, look)?;
    failpoints(cluster)?.disarm(node)?;
    if ended.is_some() { Ok(ended) } else { wait_for(cluster, active, STILL_ARMED, POLL, look) }
}
