//! Crashes nodes at a chosen point in their own code.
//!
//! The fault `kill` kills a node at an arbitrary time. But some bugs appear only if a node crashes in an
//! interval of a few microseconds, for instance between a sync and the answer that depends on this sync. A
//! failpoint is a named place in the code at which the node can be made to crash in such an interval.
//!
//! A node does not crash if it does not reach the failpoint before the time limit. If this failpoint was
//! drawn at random, all other failpoints of the system are then armed. If no target reaches any failpoint,
//! the fault is skipped, and the receipt lists the failpoints.

use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{Processes, Waitid};
use evidence::text::wording::{Remark, Wording};
use rand::seq::SliceRandom;

use super::{all_running, require_ended, running_target};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster, Failpoints};
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Fault, FaultModel, InjectionParams, Mechanism, Needs, Param, Params, Range};
use crate::targets::Target;

pub(crate) const CRASH_AT: Fault = Fault {
    name: "crash-at",
    noun: "crash at a failpoint",
    about: "crash the target nodes at a chosen point in their code, then restart them",
    simpler: Some(&super::kill::KILL),
    wording: Wording::OF_EFFECT.with(Remark::Settings),
    targets: &[Target::Leader, Target::One],
    params: &[
        Param::new("point", Range::Text(&[ANY]))
            .about("the name of the failpoint; `any` is a random one that working nodes reach"),
        Param::number("nth", [1, 1_000_000], &[1, 3, 20])
            .about("crash when the point is reached for the nth time"),
        Param::number("wait_ms", [100, 60_000], &[1_000])
            .about("how long to wait until the point is reached"),
    ],
    waits_for_writes: true,
    takes_down: true,
    mechanism: Mechanism::Custom(crash_at, Some(model)),
    ..Fault::on(Needs::Failpoints)
};

/// The value of `point` that selects a random failpoint of the system.
const ANY: &str = "any";

/// The time for which a node may still crash after its failpoints were disarmed. Nodes check only every few
/// milliseconds which failpoints are armed.
const STILL_ARMED: Duration = Duration::from_millis(200);

const POLL: Duration = Duration::from_millis(5);

/// The failpoint that the parameters of an injection name; `None` if they name none, or a random one.
pub fn failpoint(params: &Params) -> Option<&str> {
    params.optional_word("point").filter(|point| *point != ANY)
}

fn model(_: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> FaultModel {
    let params = injection.params;
    let point = failpoint(injection.params).map(str::to_owned);
    FaultModel::CrashAt { point, nth: params.get("nth"), wait: params.millis("wait_ms") }
}

fn crash_at(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    let nth = injection.params.get("nth");
    let wait = injection.params.millis("wait_ms");
    let mut points = match injection.params.word("point") {
        ANY => failpoints(cx.cluster)?.points(),
        point => vec![point],
    };

    for &node in injection.targets {
        points.shuffle(rng);
        let Some((identity, _)) = running_target(cx, node)? else { continue };
        let all = all_running(cx.cluster, node)?.into_iter().map(|(process, _)| process).collect::<Vec<_>>();

        // Arm one random point first. If the node does not crash there, arm all the other points for their
        // first hit.
        cx.active.armed.insert(node);
        let (first, others) = points.split_at(1);
        let mut armed = first;
        let mut crashed = crash(cx, node, first, nth, wait)?;
        if crashed.is_none() && !others.is_empty() {
            armed = others;
            crashed = crash(cx, node, others, 1, wait)?;
        }
        cx.active.armed.remove(&node);

        let Some(status) = crashed else {
            let seen = format!("did not crash: it did not reach {} within {wait:?}", points.join(", "));
            cx.proof.note(Processes.saw(seen).on(node));
            continue;
        };

        cx.acts_now();
        cx.active.killed.insert(node, identity);
        cx.proof.note(Waitid.saw(format!("{status}, armed to crash at {}", armed.join(" or "))).on(node));
        require_ended(node, &all, &mut cx.proof)?;
    }
    Ok(())
}

pub(in crate::faults) fn disarm(cx: &mut FaultContext<'_>, _others: &ActiveFault) -> FaultResult {
    for node in cx.active.armed.clone() {
        failpoints(cx.cluster)?.disarm(node)?;
        cx.active.armed.remove(&node);
    }
    Ok(())
}

fn failpoints(cluster: &mut dyn Cluster) -> FaultResult<&mut dyn Failpoints> {
    Ok(cluster.failpoints().ok_or(Needs::Failpoints)?)
}

/// Arms failpoints, and waits until the node has crashed at one of them, but at most for `wait`. Then disarms
/// the failpoints, because an armed failpoint would also crash the next process of the node. Returns how the
/// node ended; `None` if it did not crash.
fn crash(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    points: &[&str],
    nth: u64,
    wait: Duration,
) -> FaultResult<Option<String>> {
    failpoints(cx.cluster)?.arm(node, points, nth)?;
    let look = |cluster: &mut dyn Cluster| Ok(failpoints(cluster)?.ended(node));
    let ended = cx.wait_for(wait, POLL, look)?;
    failpoints(cx.cluster)?.disarm(node)?;
    if ended.is_some() { Ok(ended) } else { cx.wait_for(STILL_ARMED, POLL, look) }
}
