//! Lost writes: the number of acknowledged writes that are missing at the end of a run.
//!
//! One example is enough to prove a violation of linearizability. But for a system that loses writes by
//! design, the number of lost writes matters. A write counts as lost if it is missing in the final reads
//! through all nodes:
//!
//! | object | a write is lost if |
//! |---|---|
//! | set, list | its element is missing |
//! | register | it was invoked after all writes of the current value had returned |
//!
//! ```text
//! write 1  |---|
//! write 2         |---|                    ← lost: it began after write 1 had returned, but the value is 1
//! last read                  |- 1 -|
//! ```
//!
//! In a register, most lost writes cannot be detected, because a later write would have overwritten their
//! values anyway. So the reported number of lost writes is a minimum, and a valid finding counts only the
//! writes whose loss would have shown.
//!
//! If reads may be stale, a missing write may only be late. The harness then repeats the final reads until
//! they show all writes, or until the cluster has had [time to settle](evidence::Expectations::settling_ms).
//! A write that only followers still lack after that time shows that they do not catch up. One that the last
//! leader lacks is lost, even if another node still has it, because no follower can give it back. The same
//! holds for each leader whose keys a script reads back, because a later leader may hide its loss.
//!
//! A key is checked only if clients read it through a majority of the nodes at the end, because a single node
//! may be behind. If a run ends early, some keys are not read. The report lists the writes to unread keys as
//! not checked. If the traces contain the entries of the log, this checker does not apply, because
//! `durable-commit` reports each entry that can be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::finding::{
    Budget, Checker, Doubt, Finding, Opportunities, Stall, UnknownReason, Violation, ViolationKind, Workloads,
};
use evidence::history::{
    History, MILLISECOND, NodeId, Object, Op, Operation, Reply, RunStage, Time, Value, by_key,
};
use evidence::text::{count, listed, seconds};
use evidence::timeline::leadership_intervals;
use evidence::{Evidence, Exception, receipts, script};
use rustc_hash::FxHashSet;

pub(crate) const CHECKER: Checker = Checker {
    name: "lost-writes",
    about: "acknowledged writes are still present at the end of the run; lost writes are counted",
    applies: |evidence| {
        !evidence.is_traced()
            && has_final_state(&evidence.history)
            && evidence.history.operations().iter().any(|operation| written(operation).is_some())
    },
    workloads: Workloads::Each,
    occasions: Some(occasions),
    ..Checker::new(check)
};

fn has_final_state(history: &History) -> bool {
    matches!(history.object(), Object::Register | Object::Set | Object::List)
}

/// Returns whether the latest final read of some key through some node lacks an acknowledged write.
pub fn final_reads_lack_writes(history: &History) -> bool {
    let Some(end) = history.stage_start(RunStage::FinalReads) else { return false };
    let lacks_writes = |operations: &Vec<&Operation>| {
        let reads = last_reads(operations, end);
        writes(operations).into_iter().any(|write| reads.iter().any(|(_, shown)| shown.lacks(write)))
    };
    let of_workloads = history.by_workload();
    of_workloads
        .iter()
        .any(|workload| has_final_state(workload) && by_key(workload.operations()).values().any(lacks_writes))
}

/// Returns whether the latest read of some key at a leader, `since` this time, lacks a write that had been
/// acknowledged by then.
pub fn leader_lacks_writes(history: &History, leader: NodeId, since: Time) -> bool {
    let lacks = |workload: &History| !lacking_at(workload, leader, since..=Time::MAX).is_empty();
    history.by_workload().iter().filter(|workload| has_final_state(workload)).any(lacks)
}

/// Returns the writes from before a period that the last read of their key in it lacks at a node, each with
/// that read.
fn lacking_at(
    history: &History,
    node: NodeId,
    period: RangeInclusive<Time>,
) -> Vec<(&Operation, &Operation)> {
    let mut lacking = Vec::new();
    for operations in by_key(history.operations()).values() {
        let mut reads = operations
            .iter()
            .rev()
            .filter(|read| read.node == Some(node) && period.contains(&read.invoked_at));
        let Some((read, shown)) = reads.find_map(|&read| Some((read, Shown::by(read, operations)?))) else {
            continue;
        };
        let earlier =
            writes(operations).into_iter().filter(|(write, _)| write.completed_at < Some(*period.start()));
        lacking.extend(earlier.filter(|&write| shown.lacks(write)).map(|(write, _)| (write, read)));
    }
    lacking
}

/// Returns the writes that a leader still lacked when a script had read it back for the time to settle.
fn lost_at_leaders(history: &History, settling: Time) -> Vec<(&Operation, &Operation)> {
    let mut lost = Vec::new();
    for (entry, step) in script::steps(history.script()) {
        if let Some((leader, true)) = step.effect.read_back {
            let lacking = lacking_at(history, leader, entry.began..=entry.time);
            lost.extend(lacking.into_iter().filter(|(_, read)| read.invoked_at - entry.began >= settling));
        }
    }
    lost
}

/// Returns the acknowledged writes of a key, each with its value.
fn writes<'a>(operations: &[&'a Operation]) -> Vec<(&'a Operation, Option<Value>)> {
    operations.iter().filter_map(|&write| Some((write, written(write)?))).collect()
}

/// Returns the latest final read of a key through each node.
fn last_reads<'a>(operations: &[&'a Operation], end: Time) -> Vec<(&'a Operation, Shown)> {
    let mut nodes = BTreeSet::new();
    let mut reads = Vec::new();
    for &read in operations.iter().rev().filter(|operation| operation.invoked_at >= end) {
        if let Some(shown) = Shown::by(read, operations)
            && nodes.insert(read.first_node)
        {
            reads.push((read, shown));
        }
    }
    reads.reverse();
    reads
}

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let history = &evidence.history;
    // A number in place of a set, for example, lacks every element, but proves no loss.
    if let Some(reason) = history.object().unsupported_reason(history) {
        return Finding::unknown(UnknownReason::CheckerFailed, reason);
    }
    let Some(end) = history.stage_start(RunStage::FinalReads) else {
        return Finding::unknown(UnknownReason::Incomplete, "the run ended before its final reads");
    };
    // Reads that have failed are in the history too, so this concerns only a workload without any.
    if !history.operations().iter().any(|operation| operation.op.is_read()) {
        return Finding::skipped("the workload has no reads");
    }

    let mut checked = Scope::default();
    let mut lost = Vec::new();
    let mut all = Scope::default();
    let majority = evidence.expectations.topology().servers().len() / 2 + 1;
    let settling = evidence.expectations.settling_ms().saturating_mul(MILLISECOND);
    let leader = last_leader(evidence);
    let mut behind = BTreeMap::new();
    let mut is_unsettled = false;
    let mut exposed = 0;

    for operations in by_key(history.operations()).values() {
        let writes = writes(operations);
        all.add(writes.len());
        let last = last_reads(operations, end);
        if last.len() < majority {
            continue;
        }

        checked.add(writes.len());
        exposed += exposed_writes(history.object(), operations).len();

        for write in writes {
            let lacking = last.iter().filter(|(_, shown)| shown.lacks(write));
            let lacking: Vec<_> = lacking.map(|&(read, _)| read).collect();
            if lacking.iter().any(|read| read.invoked_at - end < settling) {
                is_unsettled = true;
            } else if lacking.len() == last.len() {
                lost.push((write.0, lacking[0]));
            } else if settling == 0 {
                // Reads must not be stale, so the checker of that promise reports these.
            } else if let Some(read) = lacking.iter().find(|read| leader.is_some() && read.node == leader) {
                lost.push((write.0, read));
            } else {
                behind.extend(lacking.iter().filter_map(|read| Some((read.node?, (write.0, *read)))));
            }
        }
    }

    if checked.writes == 0 {
        let missing = "no key was read from a majority of the nodes at the end";
        // The run of a lone history may have had traces, and then did not need this checker. Otherwise, it
        // has recorded the doubt.
        if evidence.expectations.lacks_logs {
            return Finding::skipped(missing);
        }
        return Finding::unknown(UnknownReason::MissingEvidence, format!("not checked: {missing}"));
    }

    if settling > 0 {
        lost.extend(lost_at_leaders(history, settling));
    }
    lost.sort_by_key(|(write, _)| write.index);
    lost.dedup_by_key(|(write, _)| write.index);
    let unchecked = all.writes - checked.writes;
    let rest = (unchecked > 0).then(|| {
        let writes = count(unchecked, "acknowledged write");
        format!(
            "{writes} not checked, because their keys were not read from a majority of the nodes at the end"
        )
    });

    let mut violations = violation(evidence, &lost, checked, all).into_iter().collect::<Vec<_>>();
    violations.iter_mut().for_each(|violation| violation.text.extend(rest.clone()));
    // A node that is still removed or cut off cannot catch up.
    if history.incidents().iter().all(|(_, event)| receipts::heal(event).is_none()) {
        violations
            .extend(behind.into_iter().map(|(node, (write, read))| stays_behind(history, node, write, read)));
    }

    let doubt = is_unsettled.then(|| {
        let text = "the final reads lack acknowledged writes, but ended before the cluster had to settle";
        Doubt::new(UnknownReason::Incomplete, text.to_owned()).excused_by(Exception::UnfinishedRun)
    });

    let valid = format!("none of {} was lost", count(exposed, "acknowledged write"));
    let finding = Finding::new(
        Opportunities::new(exposed.max(lost.len()), "other writes would have hidden the loss of each write"),
        violations,
        valid,
    )
    .doubting(doubt)
    .with_checked("acknowledged writes", checked.writes)
    .with_checked("lost writes", lost.len());
    rest.iter().fold(finding, |finding, rest| finding.without("no write at all is lost", rest))
}

/// Returns the node that led during the final reads, if the logs show exactly one.
fn last_leader(evidence: &Evidence) -> Option<NodeId> {
    let from = evidence.history.stage_start(RunStage::FinalReads)?;
    let until = evidence.history.operations().last()?.invoked_at;
    let mut leaders = leadership_intervals(evidence);
    leaders.retain(|leader| leader.touches(from, until));
    if let [only] = &leaders[..] { Some(only.node) } else { None }
}

fn occasions(evidence: &Evidence) -> Vec<Time> {
    let mut times = Vec::new();
    for part in evidence.by_workload().iter().filter(|part| has_final_state(&part.history)) {
        for operations in by_key(part.history.operations()).values() {
            times.extend(exposed_writes(part.history.object(), operations));
        }
    }
    times
}

/// Returns when those writes of one key began whose loss its final reads would show.
fn exposed_writes(object: Object, operations: &[&Operation]) -> Vec<Time> {
    let mut times = writes(operations).into_iter().map(|(write, _)| write.invoked_at);
    match object {
        Object::Register => {
            times.next_back().filter(|_| is_last_write_exposed(operations)).into_iter().collect()
        }
        _ => times.collect(),
    }
}

/// Returns whether the final reads of a register would show the loss of its last write. That write must have
/// changed the value, and must have begun after all others had ended: any of those could otherwise have
/// replaced it.
fn is_last_write_exposed(operations: &[&Operation]) -> bool {
    let mut writes = Vec::new();
    for &operation in operations {
        if let Some(value) = written(operation) {
            writes.push((operation, value));
        } else if !operation.op.is_read() && operation.reply().is_none() && !operation.failed() {
            // A write without a reply may take effect at any later time.
            return false;
        }
    }
    let Some((last, value)) = writes.pop() else { return false };
    let value_before = writes.last().and_then(|(_, value)| *value);
    value != value_before && writes.iter().all(|(write, _)| write.completed_at < Some(last.invoked_at))
}

/// A number of acknowledged writes, and the number of their keys.
#[derive(Clone, Copy, Default)]
struct Scope {
    writes: usize,
    keys: usize,
}

impl Scope {
    fn add(&mut self, writes: usize) {
        self.writes += writes;
        self.keys += usize::from(writes > 0);
    }
}

/// Returns the value that an acknowledged write leaves in the object. Returns `Some(None)` for a delete, and
/// `None` for any other operation.
pub(crate) fn written(operation: &Operation) -> Option<Option<Value>> {
    match (&operation.op, operation.reply()?) {
        (Op::Write { value, .. } | Op::Add { value, .. } | Op::Append { value, .. }, _) => Some(Some(*value)),
        (Op::Cas { to, .. }, Reply::Swapped) => Some(Some(*to)),
        (Op::Delete { .. }, _) => Some(None),
        _ => None,
    }
}

/// What a read shows about the writes before it.
pub(crate) enum Shown {
    /// The elements of the object.
    Elements(FxHashSet<Value>),
    /// The time when all writes of the returned value had completed.
    WrittenUntil(Time),
}

impl Shown {
    /// Returns `None` if the operation is not a read or has no reply.
    pub(crate) fn by(read: &Operation, operations: &[&Operation]) -> Option<Self> {
        match read.reply()? {
            Reply::ReadList { values } => Some(Self::Elements(values.iter().copied().collect())),
            Reply::Read { value } => {
                let may_write = |operation: &&&Operation| match &operation.op {
                    Op::Write { value: new, .. } | Op::Cas { to: new, .. } => *value == Some(*new),
                    Op::Delete { .. } => value.is_none(),
                    _ => false,
                };
                let writers = operations.iter().filter(may_write).filter_map(|writer| match writer.reply() {
                    Some(_) => written(writer).and(writer.completed_at),
                    // A write without a reply may take effect at any later time.
                    None => (!writer.failed()).then_some(Time::MAX),
                });
                // If no operation wrote the value, the value is the initial value of the register.
                Some(Self::WrittenUntil(writers.max().unwrap_or(0)))
            }
            _ => None,
        }
    }

    /// Returns whether the read proves that the write is lost.
    pub(crate) fn lacks(&self, (write, value): (&Operation, Option<Value>)) -> bool {
        match self {
            Self::Elements(elements) => value.is_some_and(|value| !elements.contains(&value)),
            Self::WrittenUntil(returned) => write.invoked_at > *returned,
        }
    }
}

/// Describes a node that lacks a write which other nodes have.
fn stays_behind(history: &History, node: NodeId, write: &Operation, read: &Operation) -> Violation {
    let line = format!(
        "{node} still lacked an acknowledged write at {}, although other nodes had it and no fault was in force",
        seconds(read.invoked_at)
    );
    let text = vec![line, history.row(write), history.row(read)];
    Violation {
        stall: Some(Stall { node: Some(node), from: write.invoked_at, until: read.invoked_at }),
        ..Violation::new(ViolationKind::FollowerDoesNotCatchUp, text, history.places(&[write, read]))
    }
}

/// Creates one violation for all lost writes, with the first lost write as an example.
fn violation(
    evidence: &Evidence,
    lost: &[(&Operation, &Operation)],
    checked: Scope,
    all: Scope,
) -> Option<Violation> {
    let acknowledged_at = |write: &Operation| write.completed_at.unwrap_or(write.invoked_at);
    let &(first, read) = lost.iter().min_by_key(|(write, _)| acknowledged_at(write))?;
    let &(last, _) = lost.iter().max_by_key(|(write, _)| acknowledged_at(write))?;

    let mut nodes: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in lost.iter().filter_map(|(write, _)| write.node) {
        *nodes.entry(node).or_default() += 1;
    }
    let through = match nodes.iter().collect::<Vec<_>>()[..] {
        [] => String::new(),
        [(node, _)] => format!(" by {node}"),
        ref several => {
            let shares =
                several.iter().map(|(node, writes)| format!("{node} ({})", count(**writes, "write")));
            format!(" by {}", listed(&shares.into_iter().collect::<Vec<_>>()))
        }
    };

    let seen = match read.reply() {
        Some(Reply::ReadList { values }) => evidence.history.values().list(values),
        Some(Reply::Read { value }) => evidence.history.values().show(*value),
        _ => String::new(),
    };
    let key = first.op.key().unwrap_or_default();
    let [from, to] = [first, last].map(|write| seconds(acknowledged_at(write)));
    let when = if from == to { format!("at {from}") } else { format!("from {from} to {to}") };
    let text = vec![
        format!("acknowledged{through} {when}"),
        format!(
            "the first: p{}'s {} on key {key}; the final read returned {seen}",
            first.process.0, first.op
        ),
    ];

    let unchecked = match all.keys - checked.keys {
        0 => String::new(),
        keys => format!(" ({} could not be checked)", count(keys, "more key")),
    };
    let title = match (lost.len(), checked.writes) {
        (1, _) => format!("an acknowledged write was lost{unchecked}"),
        (lost, all) => format!("{lost} of {all} acknowledged writes were lost{unchecked}"),
    };

    // The first read that misses the write shows when it was lost.
    let of_key = evidence.history.operations().iter().filter(|operation| operation.op.key() == Some(key));
    let of_key = of_key.collect::<Vec<_>>();
    let value = written(first)?;
    let mut later = of_key.iter().copied().filter(|read| read.invoked_at > acknowledged_at(first));
    let missed = later.find(|read| Shown::by(read, &of_key).is_some_and(|shown| shown.lacks((first, value))));

    let events = [first.complete_event, missed.unwrap_or(read).complete_event].into_iter().flatten();
    let events = events.map(|event| evidence.history.locate(event)).collect();
    Some(Violation { title, ..Violation::new(ViolationKind::LostWrite, text, events) })
}
