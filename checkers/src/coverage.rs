//! Coverage: whether a run exercised enough for its verdict to be meaningful.
//!
//! A cluster that answers no request violates no rule, and a fault without an effect tests nothing. If a run
//! exercised less than expected, its verdict is unknown, and the finding lists what is missing.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use evidence::history::Source;
use evidence::history::script::{Step, StepKind};
use evidence::history::{
    Event, FaultAction, History, NodeId, Op, Outcome, RunStage, Time, is_update, is_write,
};
use evidence::summary::{FaultCounts, OperationCounts, Summary};
use evidence::text::log_lines::printable;
use evidence::text::{count, identity, joined, names, seconds};
use evidence::timeline::{Health, SETTLING, Timeline, Window, leadership_intervals};
use evidence::{Evidence, Exception, NO_LOGS, Observable, gaps, overload, receipts, script};

use crate::finding::{
    Budget, Checker, Doubt, Finding, Opportunities, UnknownReason, Violation, ViolationKind,
};
use crate::liveness::shortage;
use crate::raft::{logged_terms, unreliable_logs};

/// The number of undeclared replies of a healthy cluster from which a run is unknown.
const UNDECLARED_MIN: usize = 3;
/// The number of failed deletes from which a run without a successful one is unknown.
const FAILED_DELETES_MIN: usize = 3;

/// The checker of what a run has exercised.
pub const CHECKER: Checker = Checker {
    name: "coverage",
    about: "the run was complete, operations of each kind succeeded, and the faults took effect",
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    let summary = Summary::from_evidence(evidence);
    let exercised = exercised(evidence, &summary);
    let events =
        Opportunities::new(history.operations().len() + history.incidents().len(), "the history is empty");
    let mut finding = with_counts(Finding::new(events, Vec::new(), exercised.join(", ")), &summary);

    let is_torn =
        |event: &Event| matches!(event, Event::Fault { receipt, .. } if receipt.has(Source::TornFile));
    if let torn @ 1.. = history.incidents().iter().filter(|(_, event)| is_torn(event)).count() {
        finding = finding.with_checked("torn writes", torn);
    }

    let doubts = doubts(evidence, &summary);
    if !doubts.is_empty() {
        finding.violations.push(Violation::new(ViolationKind::WhatTheRunExercised, exercised, Vec::new()));
        return finding.doubting(doubts);
    }
    for fault in summary.faults.iter().filter(|fault| fault.installed == 0 && fault.idle > 0) {
        finding = finding.without(&format!("the fault {}", fault.name), "it met no disk operation of a node");
    }
    let optional =
        not_installed(&summary) + failed_steps(history).count() + script::failovers(history, false).count();
    with_unchecked_parts(evidence, finding.excusing(Exception::OptionalStep, optional))
}

/// Returns the only finding of a run that has ended after its boot, because no log showed a leader. All other
/// doubts would be consequences.
pub(crate) fn without_visible_leader(evidence: &Evidence) -> Option<Finding> {
    evidence.history.incidents().iter().find_map(|(_, event)| {
        let Event::NoVisibleLeader { text, .. } = event else { return None };
        let doubt = unreliable_logs::lost_events(evidence)
            .unwrap_or_else(|| Doubt::new(UnknownReason::MissingEvidence, text).about("leader"));
        Some(Finding::default().doubting([doubt]).by(CHECKER.name).escaped())
    })
}

/// Returns the only finding of a run in which a part of the harness has failed. A disk that has vanished can
/// cause any violation.
pub(crate) fn with_failed_sandbox(evidence: &Evidence) -> Option<Finding> {
    evidence.history.incidents().iter().find_map(|(_, event)| {
        let Event::SandboxFailed { text, .. } = event else { return None };
        let doubt = Doubt::new(UnknownReason::Incomplete, format!("{text}; the run cannot be judged"));
        Some(Finding::default().doubting([doubt]).by(CHECKER.name).escaped())
    })
}

/// Returns the only finding of a run whose boot has failed because it was stepped.
pub(crate) fn with_unsteppable_boot(evidence: &Evidence) -> Option<Finding> {
    let has_booted = evidence.history.stage_start(RunStage::Drive).is_some();
    let obstacle = evidence.expectations.boot_obstacle.as_ref().filter(|_| !has_booted)?;
    let doubt = Doubt::new(UnknownReason::NotSteppable, format!("{obstacle}; use --mode real-time"));
    Some(Finding::default().doubting([doubt]).by(CHECKER.name).escaped())
}

/// Returns all reasons why the run is not valid, even if no other checker finds anything.
fn doubts(evidence: &Evidence, summary: &Summary) -> Vec<Doubt> {
    let expected = &evidence.expectations;
    let history = &evidence.history;
    let mut doubts: Vec<_> = unreliable_logs::lost_events(evidence).into_iter().collect();
    let can_read_logs = doubts.is_empty();
    doubts.extend(undeclared_replies(evidence));
    doubts.extend(invalid_responses(history));
    // Users accept a doubt by its reason and its tag, so the tags must not change.
    let mut doubt = |reason, tag: &str, text| doubts.push(Doubt::new(reason, text).about(tag));

    for (_, event) in history.incidents() {
        if let Event::NotSteppable { text, .. } = event {
            let text = format!("the system cannot be stepped: {text}; use --mode real-time");
            doubt(UnknownReason::NotSteppable, "", text);
            // The stepper may repeat its report before the run has ended.
            break;
        }
    }
    if can_read_logs && let Some(gap) = gaps::in_logs(evidence) {
        // A leader that quotes a higher term seems to step down.
        let cause = logged_terms::suspicion(evidence).map(|text| format!("; {text}")).unwrap_or_default();
        doubt(UnknownReason::MissingEvidence, "log", format!("{}: {gap}{cause}", gaps::LATE_OR_SILENT));
    }
    let step = failed_step(evidence).filter(|_| expected.every_step);
    for text in unexercised_parts(evidence, summary).into_iter().chain(step) {
        doubt(UnknownReason::NotExercised, "", text);
    }
    for (_, event) in history.incidents() {
        if let (Event::Fault { fault, .. }, Some(text)) = (event, receipts::heal(event)) {
            doubt(UnknownReason::for_heal(event), fault, text);
        }
    }
    // Other faults of the run must not hide that its disk faults test nothing.
    if let Some(text) = history.incidents().iter().find_map(|(_, event)| receipts::unused_disk(event)) {
        doubt(UnknownReason::MissingEvidence, "disk", text);
    }
    if history.stage_start(RunStage::End).is_some() {
        for (fault, text) in never_healed(history) {
            doubt(UnknownReason::UnprovenHeal, fault, text);
        }
        let mut lost = unread_keys(history);
        lost.retain(|_, reads| !reads.is_answered);
        if let Some(key) = lost.keys().next() {
            let text =
                format!("no node answered the final reads of {}, such as {key}", count(lost.len(), "key"));
            doubt(UnknownReason::MissingEvidence, "final-reads", text);
        }
    } else if expected.complete {
        doubt(UnknownReason::Incomplete, "", "the run ended early".to_owned());
    }
    doubts
}

/// Says where the run has first departed from its script.
fn failed_step(evidence: &Evidence) -> Option<String> {
    if let Some(text) = script::unheld_messages(evidence) {
        return Some(text.to_owned());
    }
    script::first_failure(&evidence.history).map(|(step, failure)| script::describe_failure(step, failure))
}

/// Adds what a run has not shown, although it may be valid without that.
fn with_unchecked_parts(evidence: &Evidence, mut finding: Finding) -> Finding {
    let unread = unread_keys(&evidence.history);
    if let Some((key, reads)) = unread.first_key_value() {
        let keys = count(unread.len(), "key");
        let nodes = names(&reads.failed.iter().collect::<Vec<_>>());
        let missing = format!("the final reads of {keys} failed on some nodes, such as {key} on {nodes}");
        finding = finding.without("every node has every key", &missing);
    }

    let unread = unread_replicas(evidence);
    if !unread.is_empty() {
        let missing = format!("the harness could not read every key from {} as the leader", names(&unread));
        finding = finding.without("each replica has the right state", &missing);
    }

    let expected = &evidence.expectations;
    if unread.is_empty() && (expected.ending.is_some() || expected.shown.shows_states()) {
        finding = finding.with_checked("compared replicas", expected.nodes.len());
    }

    if expected.successor && !expected.faults.is_empty() && leadership_intervals(evidence).is_empty() {
        let missing = if expected.lacks_logs { NO_LOGS } else { "no log patterns show leaders and terms" };
        finding = finding.without("a successor takes over", missing);
    }

    // The tour and random faults do not aim at snapshots, and short runs rarely reach the usual threshold.
    if expected.successor
        && expected.shown.contains(Observable::SnapshotInstalled)
        && Timeline::from_evidence(evidence).counts().get("installed_snapshots", None) == 0
    {
        let missing = "no node installed a snapshot; lower --snapshot-entries, or run `harness suite raft`";
        finding = finding.without("a node catches up from a snapshot", missing);
    }

    finding
}

/// Returns the nodes whose state the run was meant to read, but has not.
fn unread_replicas(evidence: &Evidence) -> Vec<NodeId> {
    let expected = &evidence.expectations;
    if expected.shown.shows_states() {
        return Vec::new();
    }
    let mut unread = BTreeSet::new();
    if expected.ending.is_some() {
        let read = script::read_in_ending(evidence);
        unread.extend(expected.nodes.iter().filter(|node| !read.contains(node)));
    }
    // Before the ending, a script reads a node because it is about to erase its memory.
    let before_ending = script::read_backs(script::split_at_ending(evidence).0);
    unread.extend(before_ending.filter_map(|(node, is_read)| (!is_read).then_some(node)));
    unread.into_iter().collect()
}

/// Returns the waits and the step commands that have failed, including the optional ones.
fn failed_steps(history: &History) -> impl Iterator<Item = &Step> {
    let steps = script::steps(history.script()).map(|(_, step)| step);
    steps.filter(|step| step.failure().is_some() && step.kind != StepKind::Fault)
}

/// Describes the extra workloads that wrote nothing for the faults to damage. The operations of the main one
/// would hide that.
fn idle_workloads(history: &History) -> Vec<String> {
    let header = history.header();
    let healed = history.stage_start(RunStage::Recovery).unwrap_or(history.last_time());
    let mut idle = Vec::new();
    for (position, name) in header.workloads().enumerate().skip(1) {
        let mut own =
            history.operations().iter().filter(|operation| header.workload_of(operation.process) == position);
        if !own.any(|operation| operation.invoked_at < healed && is_write(operation)) {
            idle.push(format!("no write of the workload {name} succeeded before the last heal"));
        }
    }
    idle
}

/// Reports deletes that never work. They are so rare that a short run may have none, or only some during an
/// outage. So only those count whose node had accepted its previous write.
fn failing_deletes(history: &History) -> Option<String> {
    let mut accepts_writes = BTreeMap::new();
    let mut errors = Vec::new();
    for operation in history.operations() {
        match operation.op {
            Op::Write { .. } => _ = accepts_writes.insert(operation.first_node, is_write(operation)),
            Op::Delete { .. } if is_write(operation) => return None,
            Op::Delete { .. } if accepts_writes.get(&operation.first_node) == Some(&true) => {
                errors.extend(operation.reason());
            }
            _ => {}
        }
    }
    if errors.len() < FAILED_DELETES_MIN {
        return None;
    }
    let last = errors.last()?;
    Some(format!("no delete succeeded; the last error: {}", printable(&last.text, 200)))
}

/// Describes what the run was meant to exercise, but did not.
fn unexercised_parts(evidence: &Evidence, summary: &Summary) -> Vec<String> {
    let expected = &evidence.expectations;
    let history = &evidence.history;
    let mut missing_items = Vec::new();

    for &kind in &expected.operation_kinds {
        if !history
            .operations()
            .iter()
            .any(|operation| operation.op.kind() == kind && operation.reply().is_some())
        {
            missing_items.push(format!("no {kind} succeeded"));
        }
    }
    if !expected.operation_kinds.is_empty() {
        missing_items.extend(failing_deletes(history));
        missing_items.extend(idle_workloads(history));
    }
    if summary.operations.ok < expected.ok_operations_min {
        missing_items.push(format!(
            "{} succeeded, needed {}",
            count(summary.operations.ok as usize, "operation"),
            expected.ok_operations_min
        ));
    }
    for fault in &expected.faults {
        let nothing = FaultCounts { name: fault.name.clone(), ..FaultCounts::default() };
        let counts = summary.faults.iter().find(|counts| counts.name == fault.name).unwrap_or(&nothing);
        if counts.installed + counts.idle < fault.times {
            missing_items.push(format!(
                "fault {} took effect {}, needed {} ({} skipped, {} unconfirmed)",
                fault.name,
                count(counts.installed as usize, "time"),
                fault.times,
                counts.skipped,
                counts.indeterminate
            ));
            missing_items.extend(not_injected(history, counts));
        }
    }
    let installed = summary.faults.iter().map(|fault| (fault.installed + fault.idle) as usize).sum::<usize>();
    let others = not_installed(summary);
    // Random step commands expect no fault, because many of theirs cannot apply.
    if missing_items.is_empty()
        && !expected.faults.is_empty()
        && installed < others
        && history.stage_start(RunStage::Recovery).is_some()
    {
        missing_items.push(format!("only {installed} of {} faults took effect", installed + others));
        missing_items.extend(summary.faults.iter().find_map(|counts| not_injected(history, counts)));
    }
    let injected = history.incidents().iter().filter_map(|(_, event)| match event {
        Event::Fault { injection, receipt, .. } if receipt.outcome != Outcome::Skipped => *injection,
        _ => None,
    });
    if injected.max() < expected.last_scenario && history.stage_start(RunStage::Recovery).is_some() {
        missing_items.push("the last scenario injected no fault; a scenario needs a known leader and service from all nodes within the recovery limit".to_owned());
    }

    if expected.successor && history.stage_start(RunStage::Recovery).is_some() {
        missing_items.extend(no_successor(evidence));
    }
    missing_items
}

/// Returns the number of injections that were skipped, or whose effect was not proven.
fn not_installed(summary: &Summary) -> usize {
    summary.faults.iter().map(|fault| (fault.skipped + fault.indeterminate) as usize).sum()
}

/// Reports the responses that the clients could not read. No checker has judged them, although they may
/// contain corrupt data.
fn invalid_responses(history: &History) -> Option<Doubt> {
    let mut invalid = history.operations().iter().filter_map(|operation| {
        let reason = operation.reason().filter(|reason| reason.invalid_response)?;
        Some((history.locate(operation.complete_event?), operation.op.name(), reason))
    });
    let (first, name, reason) = invalid.next()?;
    let responses = count(1 + invalid.count(), "response");
    let text =
        format!("{responses} could not be judged; the first is at {first}: {}", printable(&reason.text, 200));
    Some(Doubt::new(UnknownReason::UnreadableResponse, text).about(name))
}

/// Reports repeated replies that nothing declares and nothing explains. Their operations are indeterminate,
/// so an error such as `DATA_LOSS` would pass all other checkers.
fn undeclared_replies(evidence: &Evidence) -> Option<Doubt> {
    let history = &evidence.history;
    let health = LazyCell::new(|| Health::from_evidence(evidence));
    let leaders = LazyCell::new(|| leadership_intervals(evidence));
    let mut last_success = BTreeMap::new();
    let short_since = shortage::first(history).map_or(Time::MAX, |(time, _)| time);
    let mut unexplained = Vec::new();
    let mut under_overload = Vec::new();

    for operation in history.operations() {
        let endpoint = (operation.first_node, is_update(operation));
        if operation.reply().is_some() {
            last_success.insert(endpoint, operation.invoked_at);
        }
        let Some(reason) = operation.reason().filter(|reason| reason.undeclared) else { continue };

        // An outage can outlast its cause, and other checkers judge its length. So the cluster must have been
        // healthy, with one leader, since this node last served such a request.
        let from = last_success.get(&endpoint).copied().or(history.stage_start(RunStage::Drive)).unwrap_or(0);
        let until = operation.completed_at?;
        let around = overload::before(history, from, SETTLING)..=overload::after(history, until, SETTLING);
        let has_election = leaders.iter().skip(1).any(|leader| around.contains(&leader.from))
            || leaders
                .iter()
                .any(|leader| around.contains(&leader.until) && leader.until < history.last_time());
        let has_fault = health.acting_on_connections(Window { from, until }).next().is_some();
        if has_election || has_fault || short_since <= *around.end() {
            continue;
        }

        let is_overloaded = overload::occurred(history, operation.invoked_at, until);
        let replies = if is_overloaded { &mut under_overload } else { &mut unexplained };
        replies.push((operation.complete_event?, reason));
    }

    // A node's own timeouts expire under an overload, and many systems report that with a generic error.
    let (kind, cluster) = if unexplained.len() >= UNDECLARED_MIN {
        (UnknownReason::UnreadableResponse, "a healthy cluster")
    } else {
        unexplained.extend(under_overload);
        unexplained.sort_by_key(|&(event, _)| event);
        (UnknownReason::Overload, "the machine was overloaded, and the cluster")
    };
    if unexplained.len() < UNDECLARED_MIN {
        return None;
    }

    let &(first, reason) = unexplained.first()?;
    let text = format!(
        "{cluster} gave {} undeclared replies; the first is at {}: {}; if this error is normal, add \
         `expected_errors = 'PATTERN'` at the top of the description",
        unexplained.len(),
        history.locate(first),
        printable(&reason.text, 300)
    );
    if kind == UnknownReason::Overload {
        return Some(Doubt::new(kind, text).excused_by(Exception::Overload));
    }
    Some(Doubt::new(kind, text).about(identity(&reason.text)))
}

/// The results of the final reads of one key.
#[derive(Default)]
struct FinalReads {
    /// The nodes through which all of them failed.
    failed: BTreeSet<NodeId>,
    /// Whether any node answered.
    is_answered: bool,
}

/// Returns the keys whose final reads have failed through at least one node.
fn unread_keys(history: &History) -> BTreeMap<&str, FinalReads> {
    let from = history.stage_start(RunStage::FinalReads).unwrap_or(Time::MAX);
    let mut keys = BTreeMap::<&str, FinalReads>::new();
    for read in history.operations().iter().filter(|operation| operation.invoked_at >= from) {
        let Some(node) = read.first_node else { continue };
        if !read.op.is_read_only() {
            continue;
        }
        for key in read.op.keys() {
            let reads = keys.entry(key).or_default();
            // The successful read is the last attempt.
            if read.reply().is_some() {
                reads.is_answered = true;
                reads.failed.remove(&node);
            } else {
                reads.failed.insert(node);
            }
        }
    }
    keys.retain(|_, reads| !reads.failed.is_empty());
    keys
}

/// Reports faults that took the leader away, if none of them lasted until a successor had acknowledged a
/// write.
fn no_successor(evidence: &Evidence) -> Option<String> {
    let counts = Timeline::from_evidence(evidence).counts();
    let losses = counts.get("leader_losses", None);
    if losses == 0 || counts.get("successor_writes", None) > 0 {
        return None;
    }
    Some(format!(
        "{} put the leader out of action, but no successor acknowledged a write in the meantime; \
         the faults must last longer than a failover, so check the election timeout",
        count(losses as usize, "fault")
    ))
}

/// Explains why a fault is missing. A run that ended early needs no explanation for the faults that it did
/// not attempt.
fn not_injected(history: &History, counts: &FaultCounts) -> Option<String> {
    if counts.indeterminate == 0 {
        history.stage_start(RunStage::Recovery)?;
        if counts.installed + counts.idle + counts.skipped == 0 {
            return Some(format!("the harness never tried to inject {}", counts.name));
        }
    }
    history.incidents().iter().find_map(|(_, event)| receipts::injection(event, &counts.name))
}

/// Returns the faults that were never healed. The recovery stage and the final reads took place while these
/// faults were still in force. Each injection needs its own heal, even if another fault affects the same
/// nodes.
fn never_healed(history: &History) -> impl Iterator<Item = (&String, String)> {
    let mut open = Vec::new();
    for (_, event) in history.incidents() {
        let Event::Fault { time, fault, action, nodes, receipt, .. } = event else { continue };
        match action {
            FaultAction::Inject if receipt.outcome == Outcome::Skipped => (),
            FaultAction::Inject => open.push((fault, nodes, *time)),
            FaultAction::Heal => {
                // If two injections have the same fault and the same nodes, the first heal belongs to the
                // first injection.
                let healed =
                    open.iter().position(|(other, affected, _)| *other == fault && *affected == nodes);
                if let Some(healed) = healed {
                    open.remove(healed);
                }
            }
        }
    }
    open.into_iter().map(|(fault, nodes, time)| {
        (fault, format!("{fault} of {} at {} was never healed", joined(nodes, "+"), seconds(time)))
    })
}

/// Describes what the run exercised, one line per item.
fn exercised(evidence: &Evidence, summary: &Summary) -> Vec<String> {
    let OperationCounts { ok, fail, info } = summary.operations;
    let operations = count((ok + fail + info) as usize, "operation");
    let mut lines = vec![format!("{operations} ({ok} ok, {fail} fail, {info} info)")];
    if evidence.shows(Observable::Leader) {
        let changes = count(summary.leader_changes as usize, "leader change");
        lines.push(format!("{changes} up to term {}", summary.terms));
    }
    for fault in &summary.faults {
        let mut line = format!("{} took effect {}", fault.name, count(fault.installed as usize, "time"));
        if fault.skipped + fault.indeterminate > 0 {
            line.push_str(&format!(" ({} skipped, {} unconfirmed)", fault.skipped, fault.indeterminate));
        }
        lines.push(line);
    }
    if let Some(first) = failed_steps(&evidence.history).next() {
        let steps = count(failed_steps(&evidence.history).count(), "step");
        lines.push(format!("{steps} failed or timed out, such as {}", printable(&first.text, 100)));
    }
    lines
}

fn with_counts(finding: Finding, summary: &Summary) -> Finding {
    let installed: u64 = summary.faults.iter().map(|fault| fault.installed).sum();
    finding
        .with_checked("ok operations", summary.operations.ok as usize)
        .with_checked("faults installed", installed as usize)
        .with_checked("leader changes", summary.leader_changes as usize)
}
