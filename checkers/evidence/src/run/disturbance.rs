//! Disturbances: periods in which a fault was in force, or in which a node was down after it had exited on
//! its own.
//!
//! A disturbance lasts from the start of the injection to the end of the heal. Injection and heal include the
//! time in which the nemesis collects evidence.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::history::trace::TraceEvent;
use crate::history::{Event, EventIndex, FaultAction, FaultEffect, NodeId, Outcome, RunStage, Time};
use crate::run::Evidence;
use crate::text::joined;

/// A fault or the unexpected exit of a node, with its start and its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disturbance {
    /// The name of the fault; `exit` for a node that exited on its own.
    pub fault: String,
    /// The targets of the fault.
    pub nodes: Vec<NodeId>,
    /// The earliest time at which the disturbance may have had an effect.
    pub began: Time,
    /// The end of the disturbance; `None` if no event shows the end.
    pub ended: Option<Time>,
    /// Whether the evidence shows that the fault was in force.
    pub shown: bool,
    /// What the fault did to nodes and links.
    pub effect: FaultEffect,
    /// The event that records the beginning of the disturbance.
    pub event: EventIndex,
    /// The number of the injection; see [`Event::Fault`].
    pub injection: Option<usize>,
    /// The event of the heal that ended the fault; `None` if the history contains no such event.
    pub heal: Option<EventIndex>,
    /// The end of the injection.
    pub(crate) injected: Time,
    /// The start and the end of the heal. Only a change of members without proof lasts longer.
    pub(crate) healing: Option<(Time, Time)>,
    /// The start of the fault's heal, if that heal has failed to prove the return of a member.
    doubtful_from: Option<Time>,
    /// The start of the heal of a replacement by which nodes that this fault has removed may have arrived.
    /// They stay voters after that heal.
    overtaken: Option<Time>,
}

impl Disturbance {
    /// Returns whether the disturbance was in force at any time between `from` and `until`.
    pub fn touches(&self, from: Time, until: Time) -> bool {
        self.began <= until && self.ended.is_none_or(|ended| ended >= from)
    }

    /// Returns the time at which a majority had reported the removal that this fault requested; `None` if it
    /// never did.
    pub fn removed_at(&self) -> Option<Time> {
        (self.shown && !self.effect.abandoned).then_some(self.injected)
    }

    /// Returns whether the evidence shows what the fault did until this time. A heal that has failed leaves
    /// only the time from its own start in doubt.
    pub fn is_known_until(&self, time: Time) -> bool {
        self.shown && self.doubtful_from.is_none_or(|from| time <= from)
    }

    /// Returns whether the heal had not begun before this time.
    pub(crate) fn is_before_heal(&self, time: Time) -> bool {
        self.healing.is_none_or(|(began, _)| time <= began)
    }

    /// Returns whether the nodes that the fault removes were certainly no voters from `from` to `until`.
    pub(crate) fn has_removed(&self, from: Time, until: Time) -> bool {
        self.removed_at().is_some_and(|at| at <= from)
            && self.is_before_heal(until)
            && self.overtaken.is_none_or(|at| until <= at)
    }

    /// Returns the time from the proof of the injection to the start of the heal, in which the fault has
    /// certainly acted; `None` if the history lacks either.
    pub fn certain_period(&self) -> Option<Range<Time>> {
        let (healed, _) = self.healing?;
        self.shown.then_some(self.injected..healed)
    }

    /// Names the fault and its nodes: `kill of n1+n2`.
    pub fn label(&self) -> String {
        format!("{} of {}", self.fault, joined(&self.nodes, "+"))
    }

    /// Returns true for the unexpected exit of a node, and false for a fault.
    pub fn is_unexpected_exit(&self) -> bool {
        self.fault == EXIT
    }
}

const EXIT: &str = "exit";

/// Returns the time at which the [ending](crate::Expectations::ending) began, if the run got that far.
pub fn start_of_ending(evidence: &Evidence) -> Option<Time> {
    let first = evidence.expectations.ending?;
    disturbances(evidence).iter().find(|fault| fault.injection >= Some(first)).map(|fault| fault.began)
}

/// Returns all faults that were or may have been in force, and all unexpected exits of nodes, ordered by
/// their start.
pub fn disturbances(evidence: &Evidence) -> Vec<Disturbance> {
    let mut all: Vec<Disturbance> = Vec::new();
    for &(index, ref event) in evidence.history.incidents() {
        match event {
            Event::Fault { action: FaultAction::Inject, receipt, .. }
                if receipt.outcome == Outcome::Skipped => {}
            Event::Fault {
                time,
                began,
                injection,
                fault,
                action: FaultAction::Inject,
                nodes,
                receipt,
                effect,
            } => all.push(Disturbance {
                fault: fault.clone(),
                nodes: nodes.clone(),
                began: *began,
                // A fault without a lasting effect, such as a leadership transfer, ends when its evidence is
                // complete.
                ended: effect.is_empty().then_some(*time),
                shown: receipt.outcome == Outcome::Installed,
                effect: (**effect).clone(),
                event: index,
                injection: *injection,
                heal: None,
                injected: *time,
                healing: None,
                doubtful_from: None,
                overtaken: None,
            }),
            Event::Fault {
                time, began, injection, fault, action: FaultAction::Heal, nodes, receipt, ..
            } => {
                let mut returned = BTreeSet::new();
                let mut arrived = BTreeSet::new();
                for healed in undone(&mut all, *injection, fault, nodes) {
                    // A change of members without proof, or a stale request for it, can still commit later,
                    // so it stays possible.
                    let keeps_members = healed.effect.removed.is_empty();
                    healed.doubtful_from =
                        (!keeps_members && receipt.outcome != Outcome::Installed).then_some(*began);
                    let is_proven = healed.shown && healed.doubtful_from.is_none();
                    let is_over = keeps_members || (is_proven && !healed.effect.stale_request);
                    healed.ended = is_over.then_some(*time);
                    healed.heal = Some(index);
                    arrived.extend(healed.effect.arrived.iter().copied());
                    healed.healing = Some((*began, *time));
                    if is_over && !healed.effect.abandoned {
                        returned.extend(healed.effect.removed.iter().copied());
                    }
                }

                for earlier in open(&mut all) {
                    if !earlier.effect.removed.is_disjoint(&arrived) {
                        earlier.overtaken.get_or_insert(*began);
                    }
                    // The proof that a node has left and returned since then ends this doubt.
                    if earlier.heal.is_some()
                        && (&earlier.effect.removed | &earlier.effect.arrived).is_subset(&returned)
                    {
                        earlier.ended = Some(*time);
                    }
                }
            }
            Event::UnexpectedExit { time, node, .. } => {
                let (began, ended) = exit(evidence, *node, *time);
                all.push(Disturbance {
                    fault: EXIT.to_owned(),
                    nodes: vec![*node],
                    began,
                    ended,
                    shown: true,
                    effect: FaultEffect { down: [*node].into(), ..FaultEffect::default() },
                    event: index,
                    injection: None,
                    heal: None,
                    injected: began,
                    healing: None,
                    doubtful_from: None,
                    overtaken: None,
                });
            }
            Event::Stage { time, stage: RunStage::Recovery } => {
                open(&mut all).for_each(|disturbance| disturbance.ended = Some(*time));
            }
            _ => {}
        }
    }

    all.sort_by_key(|disturbance| disturbance.began);
    all
}

/// Like [`disturbances`], for reports: each ends with its heal, even if the checkers must allow for a later
/// effect.
pub fn until_healed(evidence: &Evidence) -> Vec<Disturbance> {
    let mut all = disturbances(evidence);
    for fault in &mut all {
        fault.ended = fault.healing.map(|(_, healed)| healed).or(fault.ended);
    }
    all
}

/// Returns the disturbances that a heal ends: the injection with its number. Without a number, it ends the
/// oldest injection of its fault on the same nodes, or all injections of the fault if none has exactly these
/// nodes.
fn undone<'a>(
    all: &'a mut [Disturbance],
    injection: Option<usize>,
    fault: &str,
    nodes: &[NodeId],
) -> Vec<&'a mut Disturbance> {
    let mut candidates =
        open(all).filter(|open| open.fault == fault && open.heal.is_none()).collect::<Vec<_>>();
    if injection.is_some() {
        candidates.retain(|open| open.injection == injection);
    } else if let Some(exact) = candidates.iter().position(|open| open.nodes == nodes) {
        return vec![candidates.swap_remove(exact)];
    }
    candidates
}

fn open(all: &mut [Disturbance]) -> impl Iterator<Item = &mut Disturbance> {
    all.iter_mut().filter(|disturbance| disturbance.ended.is_none())
}

/// Returns the period from the exit of a node on its own to its restart, according to its trace. If the trace
/// does not show the exit, the period starts at `noticed`, when the harness noticed the unexpected exit.
fn exit(evidence: &Evidence, node: NodeId, noticed: Time) -> (Time, Option<Time>) {
    let exits = evidence.of_node(node).filter(|(_, event)| matches!(event, TraceEvent::Exit));
    let ended = exits.map(|(at, _)| at).take_while(|at| *at <= noticed).last().unwrap_or(noticed);
    let boot =
        evidence.of_node(node).find(|(at, event)| matches!(event, TraceEvent::Boot { .. }) && *at >= ended);
    (ended, boot.map(|(at, _)| at))
}
