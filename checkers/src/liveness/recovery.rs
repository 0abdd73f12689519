//! Recovery: after all faults are healed, every node serves clients again within a time limit.
//!
//! [`super::availability`] needs only a majority, so it does not notice a single node that never rejoins.
//! After the last heal, no fault can explain an outage any more, so this checker requires service from every
//! node. The limit starts at that heal.
//!
//! A node has recovered when it acknowledges a write, and answers each kind of operation and each query of an
//! operator that worked before. Reads do not suffice, because a node that is permanently cut off from its
//! cluster may still answer them from its own state. `availability.rs` defines *update* and *write*.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use evidence::connectivity::StablePeriod;
use evidence::disturbance::disturbances;
use evidence::history::trace::TraceEvent;
use evidence::history::{
    Event, FaultEffect, History, MILLISECOND, NodeId, Operation, RunStage, Time, is_answer, is_update,
    is_write,
};
use evidence::overload::{counted_between, was_severe};
use evidence::text::log_lines::printable;
use evidence::text::{count, names, seconds};
use evidence::timeline::leadership_intervals;
use evidence::{Evidence, Exception, receipts};

use crate::finding::{
    Budget, Checker, Doubt, Finding, Opportunities, Stall, UnknownReason, Violation, ViolationForm,
    ViolationKind, Workloads,
};

/// Checks that every node serves again after the faults.
pub const CHECKER: Checker = Checker {
    name: "recovery",
    about: "within a time limit after the heal, every node acknowledges a write and serves every kind of request that it served before",
    violation_form: ViolationForm::NoRecovery,
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let expected = &evidence.expectations;
    let Some(healed_at) = history.stage_start(RunStage::Recovery) else {
        return Finding::unknown(UnknownReason::Incomplete, "the run ended before its recovery stage");
    };
    if expected.nodes.is_empty() {
        return Finding::unknown(
            UnknownReason::CheckerFailed,
            "the plan contains no nodes that should recover",
        );
    }

    let mut recovery = Recovery {
        evidence,
        deadline: Deadline::new(history, healed_at, expected.recovery_limit_ms.saturating_mul(MILLISECOND)),
        only_writer: only_writer(evidence, healed_at),
        served: BTreeMap::new(),
        late: Vec::new(),
        undecided: Vec::new(),
    };

    for node in expected.topology().servers() {
        recovery.judge_node(node);
    }
    recovery.judge_writes();
    recovery.judge_kinds();
    recovery.judge_queries();
    recovery.judge_final_reads();

    // If exits have left no majority, they explain the outage of the surviving nodes too.
    if !exits_spare_majority(evidence) {
        for violation in &mut recovery.late {
            violation.identity = AFTER_AN_EXIT.to_owned();
        }
    }

    for violation in super::stuck::nodes(evidence, recovery.deadline.limit, recovery.only_writer.is_none()) {
        // A node that is still stuck after the final heal is reported once.
        let node_of = |violation: &Violation| violation.stall.and_then(|stall| stall.node);
        if recovery.late.iter().all(|late| node_of(late) != node_of(&violation)) {
            recovery.late.push(violation);
        }
    }

    recovery.finding()
}

/// The identity of the violations that an exit explains. Without it, a user who accepts a known crash and the
/// outage that follows would also accept a hang without a crash. Users' rules match it, so it must not
/// change.
const AFTER_AN_EXIT: &str = "after-exit";

/// A kind of operation has not recovered only if a node has failed it this often.
const ERRORS_MIN: usize = 3;

/// The results for the nodes that have been judged so far.
struct Recovery<'a> {
    evidence: &'a Evidence,
    deadline: Deadline<'a>,
    /// See [`only_writer`].
    only_writer: Option<NodeId>,
    /// When each node served again.
    served: BTreeMap<NodeId, Time>,
    late: Vec<Violation>,
    /// What had not recovered when the history ended before the limit.
    undecided: Vec<String>,
}

impl Recovery<'_> {
    /// Each node must serve in time. A request that was sent before the heal counts if it completed
    /// afterwards.
    fn judge_node(&mut self, node: NodeId) {
        let Deadline { history, healed_at, limit, .. } = self.deadline;
        let mut requests = Vec::new();
        for operation in history.operations() {
            if operation.first_node == Some(node) && operation.completed_at.is_none_or(|at| at >= healed_at) {
                requests.push(operation);
            }
        }

        // Any successful request suffices if the node got no update that must succeed, as with locks, or if
        // only the leader accepts writes.
        let must_write = self.only_writer.is_none() && requests.iter().any(|request| is_update(request));
        let (what, first) = if must_write {
            requests.retain(|request| is_update(request));
            ("write", self.deadline.first_write(requests.iter().copied()))
        } else {
            ("request", requests.iter().filter_map(|request| request.returned()).min())
        };
        if let Some(at) = first {
            self.served.insert(node, at);
        }

        let (kind, line) = match self.deadline.judge(first) {
            Served::InTime => return,
            Served::Undecided => return self.undecided.push(node.to_string()),
            Served::Late(took) => {
                (ViolationKind::NodeDidNotRecoverInTime, format!("{node} served its first {what} {took}"))
            }
            Served::Never => {
                let line = format!(
                    "{node} served 0 of {} within {} after the heal at {}",
                    count(requests.len(), what),
                    seconds(limit),
                    seconds(healed_at)
                );
                (ViolationKind::NodeDidNotRecover, line)
            }
        };
        let mut violation = self.deadline.violation(kind, line, Some(node));
        if let Some(failed) = requests.iter().rfind(|request| request.reply().is_none()) {
            violation.events.push(history.locate(failed.invoke_event));
        }
        if stayed_down(history, node, 0) {
            violation.identity = AFTER_AN_EXIT.to_owned();
        }
        self.late.push(violation);
    }

    /// Some node must acknowledge a write in time, even if any request sufficed for each single node.
    fn judge_writes(&mut self) {
        let deadline = &self.deadline;
        match deadline.judge(deadline.first_write(deadline.history.operations().iter())) {
            Served::InTime => {}
            Served::Late(took) => {
                let line = format!("the first write succeeded {took}");
                self.late.push(deadline.violation(ViolationKind::WritesDidNotRecoverInTime, line, None));
            }
            Served::Never => {
                let line = format!("no write succeeded within {} after the heal", seconds(deadline.limit));
                self.late.push(deadline.violation(ViolationKind::WritesDidNotRecover, line, None));
            }
            Served::Undecided => self.undecided.push("writes".to_owned()),
        }
    }

    /// Each kind of operation that worked before the heal must work again. Every node must answer reads, and
    /// the kinds that a follower has answered before the first fault or after the heal. For other kinds, one
    /// node suffices, because only the leader may serve them.
    fn judge_kinds(&mut self) {
        let Deadline { history, healed_at, limit, .. } = self.deadline;
        let Some(first_write) = self.deadline.first_write(history.operations().iter()) else { return };
        // The clients repeat an operation that fails until the limit.
        if counted_between(history, healed_at, history.last_time()) < limit {
            return;
        }

        let first_fault = disturbances(self.evidence).first().map_or(healed_at, |fault| fault.began);
        let leaders = leadership_intervals(self.evidence);
        let follower_answered = |operations: &[&Operation], period: Range<Time>| {
            let mut led: Vec<_> = leaders.iter().collect();
            led.retain(|interval| interval.touches(period.start, period.end));
            let nodes = answering(operations, period);
            // Without logs, one of two nodes must be the follower.
            if led.is_empty() {
                return nodes.len() > 1;
            }
            nodes.iter().any(|node| led.iter().all(|interval| interval.node != *node))
        };

        let mut kinds = BTreeMap::<&str, Vec<&Operation>>::new();
        for operation in history.operations() {
            kinds.entry(operation.op.name()).or_default().push(operation);
        }

        for (name, operations) in kinds {
            let needs_each_node = operations[0].op.is_read()
                || follower_answered(&operations, 0..first_fault)
                || follower_answered(&operations, healed_at..Time::MAX);
            if !needs_each_node && answering(&operations, 0..healed_at).is_empty() {
                continue;
            }

            let after = answering(&operations, healed_at..Time::MAX);
            for (&node, &served) in &self.served {
                if after.contains(&node) || !(needs_each_node || after.is_empty()) {
                    continue;
                }

                // Earlier errors belong to an outage that has been judged already.
                let from = served.max(first_write);
                let mut errors = operations.clone();
                errors.retain(|error| {
                    error.first_node == Some(node) && error.reason().is_some() && error.invoked_at >= from
                });
                self.late.extend(self.deadline.only_errors(node, name, from, &errors));
            }
        }
    }

    /// A node must answer the queries that the others answer. Clients may not notice that its state machine
    /// is stuck, for example if it redirects them to the leader.
    fn judge_queries(&mut self) {
        let Deadline { history, .. } = self.deadline;
        // A node that is still removed or cut off need not answer.
        if history.incidents().iter().any(|(_, event)| receipts::heal(event).is_some()) {
            return;
        }
        for (place, event) in self.evidence.events() {
            let TraceEvent::Unanswered { action, waited_ms, reason } = event else { continue };
            let node = place.node();
            let until = self.evidence.time(place);
            let from = until.saturating_sub(waited_ms.saturating_mul(MILLISECOND));
            let text = vec![
                format!(
                    "{node} did not answer `{action}` from {} to {}, although other nodes did",
                    seconds(from),
                    seconds(until)
                ),
                format!("it had answered after the boot; the last error: {reason}"),
            ];
            self.late.push(Violation {
                stall: Some(Stall { node: Some(node), from, until }),
                ..Violation::new(ViolationKind::NodeIsStuck, text, vec![place.locate()])
            });
        }
    }

    /// A node that serves must answer the read of every key. Its reader repeats a read until the limit, and
    /// then gives up, so the failures are its last operations.
    fn judge_final_reads(&mut self) {
        let Deadline { history, limit, .. } = self.deadline;
        let Some(began) = history.stage_start(RunStage::FinalReads) else { return };
        // Any other failure to recover explains these.
        if !self.late.is_empty() {
            return;
        }

        for &node in self.served.keys() {
            let reads = history
                .operations()
                .iter()
                .filter(|read| read.invoked_at >= began && read.first_node == Some(node));
            let failed: Vec<_> = reads.rev().take_while(|read| read.reason().is_some()).collect();
            let (Some(last), Some(first)) = (failed.first(), failed.last()) else { continue };
            let (Some(until), Some(reason)) = (last.completed_at, last.reason()) else { continue };

            let from = first.invoked_at;
            // The reader's own timer starts a moment before its first request.
            if counted_between(history, from, until) < limit - limit / 10 {
                continue;
            }

            let text = vec![
                format!(
                    "{node} answered no read of {} from {} to {}, although all faults were healed",
                    last.op.key().unwrap_or("its state"),
                    seconds(from),
                    seconds(until)
                ),
                format!("the last error: {}", printable(&reason.text, 200)),
            ];
            self.late.push(Violation {
                stall: Some(Stall { node: Some(node), from, until }),
                ..Violation::new(ViolationKind::NodeIsStuck, text, vec![history.locate(last.invoke_event)])
            });
        }
    }

    /// Returns why the run shows neither a recovery nor a violation, if that is so.
    fn doubt(&self) -> Option<Doubt> {
        if let Some(violation) = self.late.first() {
            let Deadline { history, healed_at, .. } = self.deadline;
            if !was_severe(history, healed_at, history.last_time()) {
                return None;
            }
            let text = format!(
                "{}, but the machine was too slow for the timeouts of the nodes; reduce the load",
                violation.headline()
            );
            return Some(Doubt::new(UnknownReason::Overload, text).excused_by(Exception::Overload));
        }
        if self.undecided.is_empty() {
            return super::rejoined::doubt(self.evidence);
        }
        let text = format!(
            "the run ended {} after the heal, before these nodes had recovered: {}",
            seconds(self.evidence.history.last_time() - self.deadline.healed_at),
            self.undecided.join(", ")
        );
        Some(Doubt::new(UnknownReason::Incomplete, text))
    }

    /// Describes a recovery that was in time.
    fn summary(&self) -> String {
        let Some((slowest, at)) = self.served.iter().max_by_key(|(_, at)| **at) else { return String::new() };
        let nodes = count(self.served.len(), "node");
        let took = seconds(at - self.deadline.healed_at);
        format!("{nodes} served requests again, {slowest} last, {took} after the heal")
    }

    fn finding(mut self) -> Finding {
        let Deadline { history, healed_at, .. } = self.deadline;
        let topology = self.evidence.expectations.topology();
        let servers = topology.servers().len();
        let extended = self.served.values().filter(|&&at| self.deadline.is_extended_for(at)).count();
        // A node that served and then exited has not recovered for good. The checker `crashes` judges the
        // exit; here, the node is only reported as not checked.
        let mut exited: Vec<_> = self.served.keys().copied().collect();
        exited.retain(|&node| stayed_down(history, node, healed_at));
        self.served.retain(|node, _| !exited.contains(node));
        // A node whose clients were served elsewhere, or only from its own copy, may never have rejoined.
        let rejoined = super::rejoined::nodes(self.evidence, healed_at);
        let mut unproven: Vec<_> = self.served.keys().copied().collect();
        unproven
            .retain(|&node| !rejoined.contains(&node) && !has_acknowledged_write(history, node, healed_at));
        self.served.retain(|node, _| !unproven.contains(node));

        let summary = self.summary();
        let opportunities =
            Opportunities::new(servers - exited.len() - unproven.len(), "all nodes ended after the heal");
        let mut finding = match self.doubt() {
            Some(doubt) => Finding::default().doubting([doubt]),
            None => Finding::new(opportunities, self.late, summary),
        };
        if let Some(node) = self.only_writer {
            let missing = format!("before the first fault, only {node} accepted writes");
            finding = finding.without("every node accepts writes again", &missing);
        }
        for group in topology.0.iter().filter(|group| !group.serves) {
            finding = finding
                .without(&format!("each node of the group {} recovers", group.name), "it has no clients");
        }
        if !exited.is_empty() {
            finding =
                finding.without("every node recovers", &format!("{} ended after the heal", names(&exited)));
        }
        if !unproven.is_empty() {
            let missing = format!(
                "no write needed {} after the faults; add `actions.status` to the description",
                names(&unproven)
            );
            finding = finding.without("followers recover", &missing);
        }
        // The rules of a suite require this entry before they claim that a node catches up.
        if rejoined.len() == topology.members().len() {
            finding = finding.with_checked("rejoined nodes", rejoined.len());
        }
        for (node, at) in self.served {
            finding = finding
                .with_checked(&format!("{node} served after ms"), ((at - healed_at) / MILLISECOND) as usize);
        }
        finding
            .excusing(Exception::Load, extended)
            .with_checked("nodes", servers)
            .with_limit(self.deadline.limit)
    }
}

/// Returns the nodes that have answered one of these operations in this period.
fn answering(operations: &[&Operation], period: Range<Time>) -> BTreeSet<NodeId> {
    let mut nodes = BTreeSet::new();
    for operation in operations {
        if let (Some(completion), Some(at)) = (&operation.completion, operation.completed_at)
            && period.contains(&at)
            && is_answer(&operation.op, completion)
        {
            nodes.extend(operation.first_node);
        }
    }
    nodes
}

/// Returns whether this very node has acknowledged a write since that time.
fn has_acknowledged_write(history: &History, node: NodeId, since: Time) -> bool {
    let mut writes = history.operations().iter().filter(|operation| is_write(operation));
    writes.any(|write| write.node == Some(node) && write.completed_at >= Some(since))
}

/// Returns whether the cluster can serve without the nodes that have exited for good.
fn exits_spare_majority(evidence: &Evidence) -> bool {
    let topology = evidence.expectations.topology();
    let mut exits = FaultEffect::default();
    for node in topology.all() {
        if stayed_down(&evidence.history, node, 0) {
            exits.down.insert(node);
        }
    }
    StablePeriod::under(&topology, &[exits], 0).spares_majority()
}

/// Returns whether the node exited by itself after `healed_at`, and served no request that was sent after
/// this exit.
fn stayed_down(history: &History, node: NodeId, healed_at: Time) -> bool {
    let served = history
        .operations()
        .iter()
        .rfind(|operation| operation.first_node == Some(node) && operation.reply().is_some());
    let alive_at = served.map_or(0, |operation| operation.invoked_at).max(healed_at);
    history.incidents().iter().any(|(_, event)| matches!(*event, Event::UnexpectedExit { time, node: dead, .. } if dead == node && time >= alive_at))
}

/// Detects a system whose followers do not forward writes, so that no write can be required of each node.
///
/// Returns the only node that accepted writes before the first fault, if updates on other nodes failed. Until
/// then the cluster was healthy, so those failures show its normal behaviour.
fn only_writer(evidence: &Evidence, healed_at: Time) -> Option<NodeId> {
    let first_fault = disturbances(evidence).first().map_or(healed_at, |fault| fault.began);
    let leaders: BTreeSet<_> = leadership_intervals(evidence).iter().map(|interval| interval.node).collect();

    let mut asked = BTreeSet::new();
    let mut writers = BTreeSet::new();
    for operation in evidence.history.operations() {
        let Some(node) = operation.first_node else { continue };
        // A few requests can fail for other reasons. A write through a node that has never led shows that
        // followers do forward.
        if is_write(operation) && !leaders.is_empty() && !leaders.contains(&node) {
            return None;
        }

        if !is_update(operation) || operation.completed_at.is_none_or(|at| at >= first_fault) {
            continue;
        }
        // A reply that has changed nothing, such as the mismatch of a compare-and-set, is neither an accepted
        // write nor a refusal.
        if is_write(operation) {
            writers.insert(node);
            asked.insert(node);
        } else if operation.reply().is_none() {
            asked.insert(node);
        }
    }

    if writers.len() == 1 && asked.len() > 1 { writers.first().copied() } else { None }
}

/// The time limit for the recovery, with the data for the check.
struct Deadline<'a> {
    history: &'a History,
    healed_at: Time,
    limit: Time,
    /// Whether the history ends before the time limit.
    cut_short: bool,
}

/// Whether a node or the whole cluster served clients within the time limit.
enum Served {
    InTime,
    /// Clients were served only after the time limit. The text states when.
    Late(String),
    Never,
    /// Clients were not served, but the history ends before the time limit. So there is no verdict.
    Undecided,
}

impl<'a> Deadline<'a> {
    fn new(history: &'a History, healed_at: Time, limit: Time) -> Self {
        // If the run was interrupted before the limit, a node that has not served yet might still have done
        // so. Only `End` shows a complete run. `FinalReads` does not, because a run that a violation has
        // stopped early records that too.
        let cut_short = history.stage_start(RunStage::End).is_none()
            && counted_between(history, healed_at, history.last_time()) < limit;
        Self { history, healed_at, limit, cut_short }
    }

    /// Returns the first time after the heal at which one of these operations was acknowledged as a write.
    fn first_write(&self, operations: impl Iterator<Item = &'a Operation>) -> Option<Time> {
        let writes = operations.filter(|operation| is_write(operation));
        writes.filter_map(Operation::returned).filter(|&at| at >= self.healed_at).min()
    }

    /// Returns whether a success was in time only because overloaded time counts in part.
    fn is_extended_for(&self, at: Time) -> bool {
        at - self.healed_at > self.limit && counted_between(self.history, self.healed_at, at) <= self.limit
    }

    /// Classifies the time of the first success, if there was one. Overloaded time counts only in part.
    fn judge(&self, at: Option<Time>) -> Served {
        match at {
            Some(at) if counted_between(self.history, self.healed_at, at) <= self.limit => Served::InTime,
            Some(at) => {
                let took = seconds(at - self.healed_at);
                let limit = seconds(self.limit);
                Served::Late(format!("{took} after the heal, the limit is {limit}"))
            }
            None if self.cut_short => Served::Undecided,
            None => Served::Never,
        }
    }

    /// Reports a node that has served other requests since `from`, but has kept failing the operation `name`.
    fn only_errors(&self, node: NodeId, name: &str, from: Time, errors: &[&Operation]) -> Option<Violation> {
        if errors.len() < ERRORS_MIN {
            return None;
        }
        let last = errors.last()?;
        if counted_between(self.history, from, last.completed_at?) < self.limit / 2 {
            return None;
        }
        let line = format!(
            "{node} served other requests after the heal at {}, but each `{name}` failed ({} times)",
            seconds(self.healed_at),
            errors.len()
        );
        let mut violation = self.violation(ViolationKind::NodeDidNotRecover, line, Some(node));
        violation.text.push(format!("the last error: {}", printable(&last.reason()?.text, 200)));
        violation.identity = name.to_owned();
        violation.events.push(self.history.locate(last.invoke_event));
        violation.stall = Some(self.stall(Some(node), |operation| operation.op.name() == name));
        Some(violation)
    }

    /// Returns the period from the last success of this kind before the heal until the end of the limit.
    fn stall(&self, node: Option<NodeId>, counts: impl Fn(&Operation) -> bool) -> Stall {
        let own = self
            .history
            .operations()
            .iter()
            .filter(|operation| node.is_none() || operation.first_node == node);
        let served = own.filter(|operation| operation.reply().is_some() && counts(operation));
        let last =
            served.filter_map(|operation| operation.completed_at).filter(|at| *at < self.healed_at).max();
        let from = last.or(self.history.stage_start(RunStage::Drive)).unwrap_or(0);
        Stall { node, from, until: self.healed_at.saturating_add(self.limit).min(self.history.last_time()) }
    }

    /// Creates a violation, and lists the unexpected exits of nodes that may explain the missing recovery.
    fn violation(&self, kind: ViolationKind, line: String, node: Option<NodeId>) -> Violation {
        let mut violation = Violation::new(kind, vec![line], Vec::new());
        violation.stall = Some(self.stall(node, is_write));
        for &(index, ref event) in self.history.incidents() {
            match event {
                Event::Stage { stage: RunStage::Recovery, .. } => {
                    violation.events.push(self.history.locate(index));
                }
                Event::UnexpectedExit { time, node: dead, status, .. }
                    if node.is_none_or(|node| node == *dead) =>
                {
                    violation
                        .text
                        .push(format!("{dead} had exited on its own at {} with {status}", seconds(*time)));
                    violation.events.push(self.history.locate(index));
                }
                _ => {}
            }
        }
        violation
    }
}
