//! Creates a plan that reproduces a recorded run by anchoring each fault to events. An anchored fault begins after the
//! same events as in the recorded run, such as the second election or the 400th acknowledged operation. The fault also
//! affects nodes with the same role, such as the current leader. If the events do not occur soon after the recorded
//! time, the fault begins anyway.
//!
//! The recorded times alone are not sufficient, because elections take random times. A fault that affected a leader
//! with uncommitted entries could affect a leader without uncommitted entries in the next run. Events are counted from
//! the previous step, so that the deviation of one step does not shift all later steps.

use std::collections::{BTreeMap, BTreeSet};

use checkers::Evidence;
use checkers::history::{Completion, Event, FaultPhase, NodeId, Outcome, Phase, Time};
use checkers::trace::{Role, Term, Trace, TraceEvent};
use nemesis::schedule::Step;
use nemesis::schedule::trigger::{Condition, Otherwise, Since, Trigger, Until};
use nemesis::target::Target;

use crate::plan::Plan;

/// Maximum time by which a step may begin earlier than in the recorded run, as a fraction of the recorded time since
/// the previous step.
const EARLY_FRACTION: f64 = 0.3;
/// Maximum time by which a step may begin later than in the recorded run, as a fraction of the recorded time since the
/// previous step. After this time, the step begins even if its events have not occurred. A step that follows an
/// election may wait longer: see [`ELECTION_TIMEOUTS_MAX`].
const LATE_FRACTION: f64 = 0.3;
/// The time allowed for an election, in election timeouts. An election takes up to two election timeouts, and longer
/// after a split vote.
const ELECTION_TIMEOUTS_MAX: u64 = 3;
/// A fault stays in force until clients have received this fraction of the acknowledgements that they received during
/// the recorded fault. On a slower machine, clients may never receive the full number of acknowledgements.
const ACKNOWLEDGED_FRACTION: f64 = 0.7;

/// A fault that was injected in the recorded run.
struct InjectedFault {
    /// The step of the recorded plan that injected the fault.
    step: Step,
    nodes: Vec<NodeId>,
    began: Time,
    ended: Time,
}

/// Returns the plan of a recorded run with its faults anchored to the events of this run. Steps that were skipped in
/// the run are omitted. If a violation ended the run early, the steps that the run did not reach are kept as planned.
/// If the violation does not occur in a repetition, the repetition continues with the steps that the recorded run did
/// not reach.
/// A plan of tactics is returned as it is: it waits for events anyway.
pub fn anchor(plan: &Plan, evidence: &Evidence) -> Plan {
    if plan.has_tactics() {
        return plan.clone();
    }
    let millis = |time| millis(time, plan.speed());
    let (recorded, facts) = (RecordedSchedule::new(plan, evidence), RunFacts::new(evidence));
    let mut steps = recorded.resolved(&facts);
    let (mut before, mut before_ms) = (recorded.drive, 0);
    for (index, (step, fault)) in steps.iter_mut().zip(&recorded.injected).enumerate() {
        if has_own_condition(&fault.step) {
            (before, before_ms) = (fault.began, step.at_ms);
            continue;
        }
        let gap_ms = millis(fault.began.saturating_sub(before));
        let early_ms = (gap_ms as f64 * EARLY_FRACTION) as u64;
        let elected = facts.elections(before, fault.began);
        let mut conditions = Vec::new();
        if facts.leader(fault.began).is_some() {
            conditions.push(Condition::LeaderKnown);
        }
        if elected > 0 {
            conditions.push(Condition::LeaderElected { times: elected, since: Since::Step });
        }
        let operations = facts.acknowledged(before, fault.began);
        conditions.push(Condition::Acknowledged { operations, since: Since::Step });
        let slack_ms = (gap_ms as f64 * LATE_FRACTION) as u64
            + ELECTION_TIMEOUTS_MAX * plan.settings.election_ms * elected.min(1);
        step.at_ms = before_ms + gap_ms - early_ms;
        step.trigger = Some(Trigger {
            when: Condition::All(conditions),
            within_ms: early_ms + slack_ms,
            otherwise: Otherwise::GoOn,
        });
        step.until = until(&facts, index + 1, fault, plan.settings.election_ms);
        // If a step waits for its trigger, the nemesis delays all later steps by the same time. So the next step is
        // planned relative to the planned start of this step.
        (before, before_ms) = (fault.began, step.at_ms);
    }
    if let (Some(last), Some(fault)) = (steps.last(), recorded.injected.last()) {
        let shifted = |at_ms: u64| (at_ms + last.at_ms).saturating_sub(fault.step.at_ms).max(last.at_ms);
        let not_reached =
            recorded.not_reached.iter().map(|step| Step { at_ms: shifted(step.at_ms), ..step.clone() });
        let not_reached = not_reached.collect::<Vec<_>>();
        steps.extend(not_reached);
    }
    with_steps(plan, steps)
}

/// Returns the plan of a recorded run with the recorded times. Each fault begins at the recorded time and lasts as long
/// as in the recorded run. The target of a fault is described by the roles that the affected nodes had. If the target
/// of a step depends on the leader, the step waits until a leader is known. A step waits for other events only if the
/// original plan specifies these events.
pub fn resolve(plan: &Plan, evidence: &Evidence) -> Plan {
    with_steps(plan, RecordedSchedule::new(plan, evidence).resolved(&RunFacts::new(evidence)))
}

fn with_steps(plan: &Plan, steps: Vec<Step>) -> Plan {
    let names = steps.iter().map(|step| step.fault.clone()).collect::<BTreeSet<_>>();
    let mut changed = plan.clone();
    changed.expectations.faults.retain(|expected| names.contains(&expected.name));
    changed.schedule.steps = steps;
    // At its recorded time, a step can begin too late for a condition that refers to it. The planned times are valid.
    if changed.schedule.check(usize::from(plan.nodes)).is_err() {
        return plan.clone();
    }
    changed.time_limit_ms = plan.time_limit_ms.max(changed.needs_ms());
    changed
}

/// Whether the plan itself specifies a condition for this step, other than a known leader. A condition in the plan is
/// more precise than a condition that is derived from the recorded run.
fn has_own_condition(step: &Step) -> bool {
    step.until.is_some()
        || step.trigger.as_ref().is_some_and(|trigger| trigger.when != Condition::LeaderKnown)
}

/// Returns the end condition of a repeated fault, or `None` if no leader was elected during the recorded fault. The
/// repeated fault ends after the same number of elections and after [`ACKNOWLEDGED_FRACTION`] of the acknowledged
/// operations. If the affected nodes had uncommitted entries at the end of the recorded fault, the repeated fault also
/// lasts until these nodes have uncommitted entries.
fn until(facts: &RunFacts, number: usize, fault: &InjectedFault, election_ms: u64) -> Option<Until> {
    let times = facts.elections(fault.began, fault.ended);
    if times == 0 {
        return None;
    }
    let operations = (facts.acknowledged(fault.began, fault.ended) as f64 * ACKNOWLEDGED_FRACTION) as u64;
    let mut conditions = vec![
        Condition::LeaderElected { times, since: Since::Step },
        Condition::Acknowledged { operations, since: Since::Step },
    ];
    if !fault.nodes.is_empty() && fault.nodes.iter().all(|node| facts.has_tail(*node, fault.ended)) {
        conditions.push(Condition::UncommittedTail { of: Target::Step(number), entries: 1 });
    }
    Some(Until { when: Condition::All(conditions), within_ms: ELECTION_TIMEOUTS_MAX * election_ms })
}

/// What happened to the steps of the plan in the recorded run.
struct RecordedSchedule {
    /// The time at which clients and nemesis started.
    drive: Time,
    /// The faults that were injected, in order.
    injected: Vec<InjectedFault>,
    /// The steps that the run did not reach because it ended early.
    not_reached: Vec<Step>,
    /// Whether a violation ended the run early. The end of the run also ended all faults in force.
    is_cut_short: bool,
    speed: u32,
}

impl RecordedSchedule {
    fn new(plan: &Plan, evidence: &Evidence) -> Self {
        let incidents = evidence.history.incidents();
        let drive = evidence.history.phase_start(Phase::Drive).unwrap_or(0);
        let recovery = evidence.history.phase_start(Phase::Recovery);
        let last = recovery.unwrap_or_else(|| evidence.history.last_time());
        // The history contains one injection event per step, even for skipped steps. An event is recorded when the
        // injection was confirmed, so the events may not be in the order of the steps.
        let event = |step: usize, wanted: FaultPhase| {
            incidents.iter().find_map(|(_, event)| match event {
                Event::Fault { injection, phase, began, nodes, receipt, .. }
                    if (*injection, *phase) == (Some(step), wanted) =>
                {
                    Some((*began, nodes, receipt.outcome))
                }
                _ => None,
            })
        };
        let (mut injected, mut was_injected) = (Vec::new(), Vec::new());
        // In the recorded run, a step that waited for its condition may have begun after later steps. In the new plan,
        // all steps begin in order.
        let mut earliest = drive;
        for index in 0..plan.schedule.steps.len() {
            let injection =
                event(index, FaultPhase::Inject).filter(|(.., outcome)| *outcome != Outcome::Skipped);
            was_injected.push(injection.is_some());
            let Some((began, nodes, _)) = injection else { continue };
            earliest = earliest.max(began);
            let ended = event(index, FaultPhase::Heal).map_or(last, |(began, ..)| began);
            injected.push((nodes.clone(), earliest, ended.max(earliest)));
        }
        let is_cut_short = recovery.is_none();
        let begun = was_injected.iter().rposition(|was_injected| *was_injected).map_or(0, |last| last + 1);
        let left = plan.schedule.only(|index| {
            was_injected.get(index).copied().unwrap_or(false) || (is_cut_short && index >= begun)
        });
        let mut steps = left.steps.into_iter();
        let injected = injected
            .into_iter()
            .zip(steps.by_ref())
            .map(|((nodes, began, ended), step)| InjectedFault { step, nodes, began, ended })
            .collect();
        let not_reached = steps.collect();
        Self { drive, injected, not_reached, is_cut_short, speed: plan.speed() }
    }

    /// The injected steps with their recorded times and targets.
    fn resolved(&self, facts: &RunFacts) -> Vec<Step> {
        let millis = |time| millis(time, self.speed);
        let steps = self.injected.iter().enumerate().map(|(index, fault)| {
            if has_own_condition(&fault.step) {
                return fault.step.clone();
            }
            let mut lasted_ms = millis(fault.ended.saturating_sub(fault.began));
            if self.is_cut_short {
                // Without the violation that ended the run, the fault would have lasted as planned.
                lasted_ms = lasted_ms.max(fault.step.duration_ms);
            }
            let target = facts.target(fault, &self.injected[..index]);
            let trigger = target.needs_leader().then_some(Trigger::LEADER_KNOWN);
            Step {
                at_ms: millis(fault.began.saturating_sub(self.drive)),
                duration_ms: lasted_ms,
                fault: fault.step.fault.clone(),
                target,
                params: fault.step.params.clone(),
                trigger,
                until: None,
            }
        });
        steps.collect()
    }
}

/// Elections, acknowledgements and uncommitted entries, from the history and the traces of a run.
struct RunFacts {
    /// The won elections in order of time, each with its time, term and leader.
    elected: Vec<(Time, Term, NodeId)>,
    /// The times at which operations were acknowledged, in order.
    acknowledged: Vec<Time>,
    /// For each node, the number of entries after its commit index, listed with the time of each change.
    uncommitted_tails: BTreeMap<NodeId, Vec<(Time, u64)>>,
}

impl RunFacts {
    fn new(evidence: &Evidence) -> Self {
        let origin_ns = evidence.history.header().origin_ns;
        let mut elected = Vec::new();
        for trace in &evidence.traces {
            elected.extend(trace.lines().iter().filter_map(|line| match line.event {
                TraceEvent::Role { role: Role::Leader, term } => {
                    Some((line.at_ns.saturating_sub(origin_ns), term, Trace::node(trace)))
                }
                _ => None,
            }));
        }
        elected.sort_unstable();
        let ok = |completion: &Option<Completion>| matches!(completion, Some(Completion::Ok(_)));
        let operations = evidence.history.operations().iter();
        let acknowledged = operations.filter(|operation| ok(&operation.completion));
        let mut acknowledged =
            acknowledged.filter_map(|operation| operation.completed_at).collect::<Vec<_>>();
        acknowledged.sort_unstable();
        let uncommitted_tails =
            evidence.traces.iter().map(|trace| (trace.node(), uncommitted_tails(trace, origin_ns))).collect();
        Self { elected, acknowledged, uncommitted_tails }
    }

    /// Whether the node had entries after its commit index at this time.
    fn has_tail(&self, node: NodeId, at: Time) -> bool {
        let uncommitted_tails = self.uncommitted_tails.get(&node).map_or(&[][..], Vec::as_slice);
        let seen = uncommitted_tails.partition_point(|(changed_at, _)| *changed_at <= at);
        seen.checked_sub(1).is_some_and(|last| uncommitted_tails[last].1 > 0)
    }

    /// The number of elections won after `from` and up to `until`.
    fn elections(&self, from: Time, until: Time) -> u64 {
        self.elected.iter().filter(|(at, ..)| (from + 1..=until).contains(at)).count() as u64
    }

    fn acknowledged(&self, from: Time, until: Time) -> u64 {
        let up_to = |time: Time| self.acknowledged.partition_point(|at| *at <= time);
        (up_to(until) - up_to(from)) as u64
    }

    /// The leader of the highest term in which a leader was elected up to this time.
    fn leader(&self, at: Time) -> Option<NodeId> {
        let won = self.elected.iter().filter(|(won_at, ..)| *won_at <= at);
        won.max_by_key(|(_, term, _)| *term).map(|(.., node)| *node)
    }

    /// Returns the target that selects nodes with the same roles in the next run. For example, if the recorded fault
    /// affected the leader, the target is the leader.
    fn target(&self, fault: &InjectedFault, before: &[InjectedFault]) -> Target {
        let nodes = &fault.nodes;
        let leader = self.leader(fault.began);
        // Keep targets that do not depend on random choices, and roles and links, which a set of nodes cannot replace.
        if matches!(
            fault.step.target,
            Target::Leader | Target::Followers | Target::All | Target::Role(_) | Target::Links(_)
        ) {
            return fault.step.target.clone();
        }
        if leader.is_some_and(|leader| *nodes == [leader]) {
            return Target::Leader;
        }
        // If the fault affected the same nodes as an earlier step, refer to the earlier step.
        if let Some(index) = before.iter().rposition(|earlier| earlier.nodes == *nodes) {
            return Target::Step(index + 1);
        }
        match leader {
            Some(leader) if nodes.contains(&leader) => Target::LeaderAnd(nodes.len() - 1),
            Some(_) if !nodes.is_empty() => Target::SomeFollowers(nodes.len()),
            _ => Target::Nodes(nodes.iter().copied().collect()),
        }
    }
}

/// Returns the number of entries after the node's commit index, listed with the time of each change.
fn uncommitted_tails(trace: &Trace, origin_ns: Time) -> Vec<(Time, u64)> {
    let (mut last, mut committed) = (0, 0);
    let changes = trace.lines().iter().filter_map(|line| {
        match &line.event {
            // When a node starts, count all entries on its disk as committed. Most of these entries are committed, but
            // the restarted node does not know its commit index yet.
            TraceEvent::Boot { last_index, .. } => (last, committed) = (*last_index, *last_index),
            TraceEvent::Append { first_index, entries, .. } if !entries.is_empty() => {
                last = first_index + entries.len() as u64 - 1;
            }
            TraceEvent::Truncate { from_index } => last = from_index - 1,
            TraceEvent::Commit { index, .. } => committed = *index,
            _ => return None,
        }
        Some((line.at_ns.saturating_sub(origin_ns), last.saturating_sub(committed)))
    });
    changes.collect()
}

/// Converts real time to the time of the nodes.
fn millis(time: Time, speed: u32) -> u64 {
    time * u64::from(speed) / 1_000_000
}
