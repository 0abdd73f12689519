//! Crashes: no node may exit by itself, lose one of its processes to a crash, or spin in a busy loop.
//!
//! If a node panics, the run is invalid, even if its process keeps running. A node often panics because
//! another violation has corrupted its state. If a node exits without a crash, or because the machine has run
//! out of a [resource](shortage), the run proves nothing about the node, and the verdict is unknown.
//!
//! Some exits are correct: a node may stop after a failed sync, or after its removal from the cluster. The
//! harness records every exit that it did not cause as an [`Event::UnexpectedExit`], including these. Only
//! [`is_expected`] decides which of them are ignored.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::{Event, EventIndex, ExitIntent, MILLISECOND, NodeId, Time};
use evidence::text::log_lines::readable;
use evidence::text::{identity, seconds};
use evidence::{Evidence, Exception, overload};

use super::shortage;
use crate::finding::{
    Budget, Checker, Doubt, Finding, Opportunities, Stall, UnknownReason, Violation, ViolationForm,
    ViolationKind, listed,
};

/// The longest time between a cause, such as a disk error or a panic, and the exit that is attributed to it.
/// A node may print a backtrace first.
pub const STOP_LIMIT: Time = 5_000_000_000;
/// How often a node may exit because it cannot join the cluster yet, between two injections or heals.
const RETRIES_MAX: usize = 10;

/// Checks that no node exits or panics without a fault that explains it.
pub const CHECKER: Checker = Checker {
    name: "crashes",
    about: "no node panics, crashes, spins or exits on its own",
    violation_form: ViolationForm::Crash,
    needs_plan: false,
    occasions: Some(|evidence| evidence.history.recorded().map(|(_, event)| event.time()).collect()),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let incidents = evidence.history.incidents();
    let faults = LazyCell::new(|| disturbances(evidence));
    let mut crashes = Vec::new();
    let mut doubts: Vec<_> = shortage::first(&evidence.history).map(|(_, doubt)| doubt).into_iter().collect();
    let mut exits = Vec::new();
    let mut excused = 0;
    let mut retries = BTreeMap::<NodeId, usize>::new();

    for &(index, ref event) in incidents {
        match event {
            // Each injection or heal can be a new reason why a node cannot join, so the count starts again.
            Event::Fault { .. } => retries.clear(),
            Event::NodeError { time, node, panic: true, .. }
            | Event::ChildCrash { time, node, .. }
            | Event::UnexpectedExit { time, node, .. }
                if shortage::explains_exit(&evidence.history, *node, *time) =>
            {
                let text = format!(
                    "{node} crashed or exited at {}, when the machine lacked a resource",
                    seconds(*time)
                );
                doubts.push(Doubt::new(UnknownReason::Shortage, text).excused_by(Exception::Shortage));
            }
            Event::NodeError { time, node, panic: true, text } if !ended_in_crash(evidence, *node, text) => {
                crashes.push(survived_panic(evidence, index, *time, *node, text));
            }
            Event::ChildCrash { time, node, text } => {
                let line = format!("a process of {node} had crashed by {}: {text}", seconds(*time));
                crashes.push(Violation {
                    at: Some(*time),
                    identity: text.clone(),
                    ..Violation::new(
                        ViolationKind::NodeCrashed,
                        vec![line],
                        vec![evidence.history.locate(index)],
                    )
                });
            }
            // A spin is measured in CPU time, which a node does not use while it waits for a CPU. So overload
            // excuses nothing.
            &Event::Spin { time, node, began, cpu_ms } => {
                let line = format!(
                    "{node} has been busy, without sleeping or answering, since {}, for {} s of CPU time; see nodes/{node}/stacks.txt",
                    seconds(began),
                    cpu_ms / 1000
                );

                // A long computation is a violation only if both its CPU time and its duration reach the
                // recovery limit.
                if cpu_ms.min(time.saturating_sub(began) / MILLISECOND)
                    < evidence.expectations.recovery_limit_ms
                {
                    doubts.push(
                        Doubt::new(UnknownReason::PossibleSpin, line).excused_by(Exception::UnfinishedRun),
                    );
                    continue;
                }
                crashes.push(Violation {
                    at: Some(began),
                    stall: Some(Stall { node: Some(node), from: began.min(time), until: time }),
                    ..Violation::new(
                        ViolationKind::NodeSpins,
                        vec![line],
                        vec![evidence.history.locate(index)],
                    )
                });
            }
            Event::UnexpectedExit { time, node, status, crash, cause, intent, log } => {
                let retries = retries.entry(*node).or_default();
                *retries += usize::from(*intent == Some(ExitIntent::Retry));

                // The harness may notice an unexpected exit only after a fault was healed. So use the time at
                // which the node died.
                let died = faults.iter().find(|exit| exit.event == index).map_or(*time, |exit| exit.began);
                let end = NodeExit { node: *node, died, crash: *crash, intent: *intent, retries: *retries };
                if is_expected(evidence, &faults, &end) {
                    excused += 1;
                    continue;
                }

                let mut headline = format!("{node} died at {} with {status}", seconds(*time));
                if *intent == Some(ExitIntent::Retry) {
                    headline += &format!(", after the limit of {RETRIES_MAX} retries");
                }
                if !cause.is_empty() {
                    headline += &format!(": {cause}");
                }
                let log = log.iter().map(|line| format!("{node}: {}", readable(line)));
                let text = [headline].into_iter().chain(log).collect();

                let kind =
                    if *crash { ViolationKind::NodeCrashed } else { ViolationKind::NodeExitedWithoutACrash };
                let violation = Violation {
                    at: Some(*time),
                    identity: if cause.is_empty() { status.clone() } else { identity(cause) },
                    ..Violation::new(kind, text, vec![evidence.history.locate(index)])
                };
                if *crash { crashes.push(violation) } else { exits.push(violation) }
            }
            _ => {}
        }
    }

    let total = crashes.len() + exits.len();
    // Nodes are supervised during the whole run, so any recorded event shows that a crash would have been
    // noticed.
    let events =
        Opportunities::new(incidents.len() + evidence.history.operations().len(), "the history is empty");
    let mut finding =
        Finding::new(events, crashes, "no node crashed").with_checked("exits", total).doubting(doubts);

    // An exit without a crash is listed, but only makes the verdict unknown. Exits with the same cause give
    // one reason.
    for exit in listed(exits, |exit| exit.identity.clone()) {
        if finding.doubts.iter().all(|doubt| doubt.identity != exit.identity) {
            finding = finding
                .doubting([Doubt::new(UnknownReason::UnexpectedExit, exit.headline()).about(&exit.identity)]);
        }
        finding.violations.push(exit);
    }

    finding.excusing(Exception::ExpectedExit, excused)
}

/// The facts about an exit that decide whether it was expected.
struct NodeExit {
    node: NodeId,
    died: Time,
    crash: bool,
    intent: Option<ExitIntent>,
    /// How often the node has asked for a retry since the last injection or heal.
    retries: usize,
}

/// Returns whether the node has exited on purpose, and had a reason to.
///
/// The intent was recorded during the run, for example from the last log line. For a disk error, it does not
/// suffice: a matching fault must have been in force, so that a node that stops without a cause is still
/// reported.
fn is_expected(evidence: &Evidence, faults: &[Disturbance], end: &NodeExit) -> bool {
    let since = overload::before(&evidence.history, end.died, STOP_LIMIT);
    let recent = faults.iter().filter(|fault| fault.touches(since, end.died));
    let mut effects = recent.map(|fault| &fault.effect);
    match end.intent {
        _ if end.crash => false,
        Some(ExitIntent::Booting | ExitIntent::Removed) => true,
        Some(ExitIntent::Retry) => end.retries <= RETRIES_MAX,
        // After a failed sync, a node cannot know what its disk contains. A disk that is only slow is no
        // reason to stop.
        Some(ExitIntent::DiskError) => {
            effects.any(|effect| effect.faulty_disk.contains(&end.node) && effect.sync_delay_ms.is_none())
        }
        // The disk reports no error for a flipped bit, but the node should notice it and refuse to run.
        None => faults
            .iter()
            .filter(|fault| fault.shown && fault.touches(end.died, end.died))
            .any(|fault| fault.effect.corrupted.contains(&end.node)),
    }
}

/// Describes a panic after which the process kept running.
fn survived_panic(
    evidence: &Evidence,
    index: EventIndex,
    time: Time,
    node: NodeId,
    panic: &str,
) -> Violation {
    // A panic after a disk error is first recorded as an error, in case the node stops on purpose.
    let is_same = |event: &Event| matches!(event, Event::NodeError { node: of, text, .. } if *of == node && text == panic);
    let first = evidence.history.incidents().iter().find(|(_, event)| is_same(event));
    let (index, time) = first.map_or((index, time), |(index, event)| (*index, event.time()));
    let text = vec![format!("{node} panicked at {}: {panic}", seconds(time))];
    Violation {
        at: Some(time),
        identity: identity(panic),
        ..Violation::new(ViolationKind::NodePanicked, text, vec![evidence.history.locate(index)])
    }
}

/// Returns whether this panic was the cause of a crash. The crash is then reported instead, so that one bug
/// is reported once.
fn ended_in_crash(evidence: &Evidence, panicked: NodeId, panic: &str) -> bool {
    evidence.history.incidents().iter().any(|(_, event)| match event {
        Event::UnexpectedExit { time, node, crash: true, cause, .. } => {
            *node == panicked && cause == panic && !shortage::explains_exit(&evidence.history, *node, *time)
        }
        _ => false,
    })
}
