//! Lasting members: a committed change of members is never undone, just like a write.
//!
//! A node that forgets a removal, for example at a restart, counts its majorities among the old members
//! again. No client notices that until two majorities fail to overlap.
//!
//! The harness asks for the members before each of its own attempts to add a node. A change counts as
//! committed once a majority has reported it, and the same leader has acknowledged a later write. The
//! reports alone do not count, because a node may pass the question on to its leader. Nor does the answer to
//! the request, because many stores send it as soon as they have proposed the change.

use evidence::Evidence;
use evidence::disturbance::{Disturbance, disturbances};
use evidence::history::{Event, EventIndex, FaultAction, FaultEffect, NodeId, Source, Time, is_write};
use evidence::text::{count, seconds};
use evidence::timeline::leadership_intervals;

use crate::finding::{Budget, Checker, Finding, Opportunities, Violation, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "lasting-members",
    about: "a committed removal or addition of a member is never undone",
    applies: |evidence| !comparisons(evidence).is_empty(),
    ..Checker::new(check)
};

/// A committed change of one node, and what the cluster has reported about that node later.
struct Comparison {
    node: NodeId,
    is_removal: bool,
    is_undone: bool,
    /// When a majority had reported the change, and the event that records this.
    changed: (Time, EventIndex),
    /// The same for the later report.
    seen: (Time, EventIndex),
}

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let all = comparisons(evidence);
    let violations = all.iter().filter(|comparison| comparison.is_undone).map(|comparison| {
        let Comparison { node, changed, seen, .. } = *comparison;
        let (change, state) =
            if comparison.is_removal { ("removal", "a voter again") } else { ("return", "no member") };
        let text = format!(
            "a majority reported the {change} of {node} at {}, and a later write was acknowledged; but at {}, \
             the leader and a majority reported that {node} was {state}",
            seconds(changed.0),
            seconds(seen.0)
        );
        let events = [changed.1, seen.1].map(|index| evidence.history.locate(index)).into();
        Violation::new(ViolationKind::MembershipChangeUndone, vec![text], events)
    });

    let opportunities = Opportunities::new(all.len(), "no change of members was seen to commit");
    let valid = format!("{} of members lasted", count(all.len(), "change"));
    Finding::new(opportunities, violations.collect(), valid)
}

/// Pairs each report before an addition with the last change of that node, unless something else could
/// explain a difference.
fn comparisons(evidence: &Evidence) -> Vec<Comparison> {
    let faults = disturbances(evidence);
    let mut all = Vec::new();
    for (index, event) in evidence.history.incidents() {
        let Event::Fault { action: FaultAction::Heal, began, time, receipt, .. } = event else { continue };
        for report in &receipt.evidence {
            let (Source::FoundVoter | Source::FoundRemoved, Some(node)) = (report.source, report.node) else {
                continue;
            };
            let Some((is_removal, changed)) = last_change(evidence, &faults, node, *index, *began) else {
                continue;
            };
            if is_confirmed(evidence, changed.0, *began) && is_committed(evidence, changed.0, *began, *time) {
                let is_undone = is_removal == (report.source == Source::FoundVoter);
                all.push(Comparison { node, is_removal, is_undone, changed, seen: (*began, *index) });
            }
        }
    }
    all
}

/// Returns whether the last change of a node before this `heal` was its removal, and when a majority had
/// reported that change. Returns `None` if the node may have changed again for a good reason.
fn last_change(
    evidence: &Evidence,
    faults: &[Disturbance],
    node: NodeId,
    heal: EventIndex,
    healed_at: Time,
) -> Option<(bool, (Time, EventIndex))> {
    let changes_it = |effect: &FaultEffect| effect.removed.contains(&node) || effect.arrived.contains(&node);
    let mut removals = faults.iter().filter(|fault| changes_it(&fault.effect) && fault.began <= healed_at);
    let removal = removals.next_back().filter(|last| last.effect.removed.contains(&node))?;
    let removed_at = removal.removed_at().filter(|_| removal.is_known_until(Time::MAX))?;

    // A request for an earlier change can still be on its way if it was sent to a leader that was replaced.
    let leaders = leadership_intervals(evidence);
    let is_settled = |earlier: &Disturbance| {
        let heal = earlier.certain_period().zip(earlier.ended).map(|(period, ended)| period.end..=ended);
        heal.is_some_and(|heal| {
            *heal.end() <= removal.began && leaders.iter().all(|leader| !heal.contains(&leader.from))
        })
    };
    if !removals.all(is_settled) {
        return None;
    }

    // Figure 8 lets a later leader replace what a majority has, if two elections came between.
    let elections = leaders.iter().filter(|leader| (removal.began..=removed_at).contains(&leader.from));
    let (is_removal, changed) = match removal.heal {
        // Some stores promote a learner by themselves.
        Some(own) if own == heal => (removal.effect.learners.is_empty() && elections.count() < 2)
            .then_some((true, (removed_at, removal.event)))?,
        Some(own) if !removal.effect.stale_request => (false, (removal.ended?, own)),
        _ => return None,
    };

    // Some stores take a node back when it starts, and some remove one that they cannot reach.
    let explains = |other: &Disturbance| {
        let is_hit = other.effect.down.contains(&node) || (!is_removal && other.nodes.contains(&node));
        other.event != removal.event && is_hit && other.touches(changed.0, healed_at)
    };
    (!faults.iter().any(explains)).then_some((is_removal, changed))
}

/// Whether a write that began after the change was acknowledged before the next election. Its leader had the
/// change in its log, and so has committed that too.
fn is_confirmed(evidence: &Evidence, changed_at: Time, asked_at: Time) -> bool {
    let elections = leadership_intervals(evidence).into_iter().map(|leader| leader.from);
    let until = elections.filter(|&at| at > changed_at).fold(asked_at, Time::min);
    evidence.history.operations().iter().any(|write| {
        is_write(write) && write.invoked_at >= changed_at && write.completed_at.is_some_and(|at| at <= until)
    })
}

/// Whether the leader at the time of the report had acknowledged a write that began after the change. It has
/// then applied all earlier entries, whereas a leader that has just restarted may still report older members.
fn is_committed(evidence: &Evidence, changed_at: Time, asked_at: Time, answered_at: Time) -> bool {
    let elections = leadership_intervals(evidence).into_iter().map(|leader| leader.from);
    let since = elections.filter(|&at| at <= answered_at).fold(changed_at, Time::max);
    evidence.history.operations().iter().any(|write| {
        is_write(write) && write.invoked_at >= since && write.completed_at.is_some_and(|at| at <= asked_at)
    })
}
