//! Pauses one thread of a node at a random place in its program, and optionally kills the node during the
//! pause.
//!
//! A scheduler may stop any thread anywhere, so a correct system tolerates this. It exposes what another
//! thread does with half-done work: etcd 3.5.1 stored the index of an entry that the paused thread had not
//! applied yet, and skipped the entry after a kill.
//!
//! ```text
//! survey ─▶ set the breakpoint ─▶ a thread reaches it ─┬─ the heal continues the thread
//!                                                      └─ after `kill_after_ms`, the node is killed
//! ```
//!
//! The evidence is the place that the tracer reports, and a stopped thread in `/proc` while the run is idle.

use std::collections::BTreeMap;
use std::time::Duration;

use evidence::history::NodeId;
use evidence::history::Source::{File, Processes};
use evidence::text::wording::{Remark, Wording};
use rand::RngExt;
use sandbox::time::stepper::{self, ThreadCommand, ThreadReport};

use super::kill::kill;
use super::pause::{task_source, threads};
use super::running_target;
use crate::Rng;
use crate::cluster::ActiveFault;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Fault, InjectionParams, Mechanism, Needs, Param, Params, Range};
use crate::targets::Target;

pub(crate) const PAUSE_THREAD: Fault = Fault {
    name: "pause-thread",
    noun: "paused thread",
    about: "pause one thread of the target nodes at a place in their program while the others continue; needs a stepped run",
    simpler: Some(&super::kill::KILL),
    wording: Wording::new("one thread of NODES was paused", "that thread of NODES was resumed")
        .with(Remark::Settings),
    targets: &[Target::Leader, Target::One, Target::All],
    params: &[
        Param::choice("code", &["usual", "rare"], &["usual"]).about(
            "usual: a function that runs in the first 300 ms of the fault; rare: one that first runs later",
        ),
        Param::number("place", [0, PLACES], &[0])
            .about("a number that selects the place pseudo-randomly; with 0, the seed selects it"),
        Param::new("function", Range::OptionalWord(&[]))
            .about("the end of the name of a function, instead of a random place"),
        Param::number("kill_after_ms", [0, 60_000], &[0, 200])
            .about("the time from the pause until the node is killed; with 0, the heal continues the thread"),
    ],
    takes_down: true,
    mechanism: Mechanism::Custom(inject, None),
    ..Fault::on(Needs::Threads)
};

const PLACES: i64 = 1_000_000;
/// Several heartbeats and requests.
const SURVEY: Duration = Duration::from_millis(300);
/// A usual function that has not run again for this time is replaced by another. Further targets get this
/// time too.
const PATIENCE: Duration = Duration::from_millis(400);
const POLL: Duration = Duration::from_millis(20);

fn inject(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, rng: &mut Rng) -> FaultResult {
    for &node in injection.targets {
        if running_target(cx, node)?.is_some() {
            cx.active.paused_threads.insert(node);
            command(cx, node, &ThreadCommand::Survey)?;
        }
    }

    let places = if cx.wait(SURVEY) { await_places(cx, injection.params, rng)? } else { BTreeMap::new() };
    for node in cx.active.paused_threads.clone() {
        let Some(place) = places.get(&node) else {
            cx.proof.note(Processes.saw("no thread has reached the place").on(node));
            release(cx, node)?;
            continue;
        };
        cx.proof.note(Processes.saw(format!("a thread is paused at {place}")).on(node));

        // Other threads stop for the tracer too, but never while the run is idle.
        stepper::wait_until_idle();
        let (pids, all) = threads(cx.cluster, node)?;
        let stopped = all.iter().filter(|thread| thread.is_stopped()).count();
        let seen = format!("{stopped} of {} threads in state t", all.len());
        cx.proof.require(stopped > 0, File.saw(seen).about(task_source(&pids)).on(node));
    }

    let kill_after = injection.params.millis("kill_after_ms");
    if !kill_after.is_zero() && !places.is_empty() {
        // An abort of the run only shortens the wait.
        let _ = cx.wait(kill_after);
        for &node in places.keys() {
            kill(cx, node)?;
        }
    }
    Ok(())
}

/// Sets the breakpoints, and returns the place of each node at which a thread has been paused. Gives up at
/// the heal.
fn await_places(
    cx: &mut FaultContext<'_>,
    params: &Params,
    rng: &mut Rng,
) -> FaultResult<BTreeMap<NodeId, String>> {
    let drawn = Some(params.get::<u64>("place")).filter(|place| *place > 0).unwrap_or_else(|| rng.random());
    let mut places = BTreeMap::new();
    let mut first_pause = None;
    let mut attempts = 0;
    let mut next_attempt = cx.cluster.now();

    loop {
        let is_due = cx.cluster.now() >= next_attempt;
        for node in cx.active.paused_threads.clone() {
            // Each node and each attempt has its own place.
            let draw = drawn.wrapping_add(PLACES as u64 * (u64::from(node.0) + 100 * attempts));
            let next = match params.optional_word("function") {
                _ if !is_due => ThreadCommand::Look,
                Some(name) => ThreadCommand::PauseIn(name.to_owned()),
                None if params.has_word("code", "usual") => ThreadCommand::PauseInUsualCode(draw),
                None if attempts == 0 => ThreadCommand::PauseInRareCode(draw),
                None => ThreadCommand::Look,
            };
            if let ThreadReport::Paused(place) = command(cx, node, &next)? {
                places.insert(node, place);
                first_pause.get_or_insert(cx.cluster.now());
            }
        }

        if is_due {
            attempts += 1;
            next_attempt = cx.cluster.now() + PATIENCE;
        }

        let is_complete = places.len() == cx.active.paused_threads.len();
        if is_complete || first_pause.is_some_and(|at| cx.cluster.now() >= at + PATIENCE) || !cx.wait(POLL) {
            return Ok(places);
        }
    }
}

/// Sends a command to the tracer. After a refusal, the fault leaves the node alone.
fn command(cx: &mut FaultContext<'_>, node: NodeId, command: &ThreadCommand) -> FaultResult<ThreadReport> {
    let report = cx.cluster.steps().ok_or(Needs::Threads)?.command_thread(node, command);
    if let ThreadReport::Refused(reason) = &report {
        cx.proof.note(Processes.saw(reason).on(node));
        release(cx, node)?;
    }
    Ok(report)
}

fn release(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    cx.cluster.steps().ok_or(Needs::Threads)?.command_thread(node, &ThreadCommand::Release);
    cx.active.paused_threads.remove(&node);
    Ok(())
}

pub(in crate::faults) fn restore(cx: &mut FaultContext<'_>, _others: &ActiveFault) -> FaultResult {
    for node in cx.active.paused_threads.clone() {
        release(cx, node)?;
        cx.proof.note(Processes.saw("has no breakpoint and no paused thread").on(node));
    }
    Ok(())
}
