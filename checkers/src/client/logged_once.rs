//! Logged once: the system's own log contains no operation more often than clients invoked it. A failed
//! invocation does not count, because it must have no effect.
//!
//! Clients never retry, so any repetition was caused by the system. Reads reveal a repetition only if it
//! changes a value, and an operation with an unknown outcome can explain the same value. The log is direct
//! evidence. Operations that the history does not contain, such as the probes of the boot, are ignored.

use std::collections::{BTreeMap, BTreeSet};

use crate::finding::{
    Budget, Checker, Finding, Opportunities, UnknownReason, Violation, ViolationKind, listed,
};
use evidence::Evidence;
use evidence::Observable;
use evidence::history::trace::{LogIndex, Trace, TraceEvent};
use evidence::history::{NodeId, Op, Operation};
use evidence::text::{count, names};
use rustc_hash::FxHashMap;

pub(crate) const CHECKER: Checker = Checker {
    name: "logged-once",
    about: "the system's own log contains no operation more often than clients invoked it",
    promise: Some("no operation is logged twice"),
    // With complete traces, `at-most-once` checks the same promise.
    applies: |evidence| !evidence.is_traced() || has_logs(evidence),
    needs: &[Observable::Log],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if !has_logs(evidence) {
        return Finding::skipped("no `log.command` listed the committed operations");
    }

    let mut invoked: FxHashMap<&Op, Vec<&Operation>> = FxHashMap::default();
    for operation in evidence.history.operations() {
        invoked.entry(&operation.op).or_default().push(operation);
    }

    let mut repeated = BTreeMap::new();
    let mut entries = 0;
    // Each log is counted on its own, because the nodes of some systems number their entries independently.
    for trace in &evidence.traces {
        let mut log: FxHashMap<&Op, BTreeSet<LogIndex>> = FxHashMap::default();
        for (index, op) in logged(trace) {
            log.entry(op).or_default().insert(index);
        }

        for (op, indexes) in log {
            let Some(operations) = invoked.get(op) else { continue };
            entries += indexes.len();
            if indexes.len() > operations.iter().filter(|operation| !operation.failed()).count() {
                repeated.entry(operations[0].index).or_insert((operations, trace.node(), indexes));
            }
        }
    }

    if entries == 0 {
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            "not checked: the logs contain no operation of the history",
        );
    }

    let listed = listed(repeated.values(), |(operations, _, indexes)| indexes.len() > operations.len());
    let violations =
        listed.map(|(operations, node, indexes)| violation(evidence, operations, *node, indexes));
    let valid = format!("{} in the logs, none repeated", count(entries, "operation"));
    let finding =
        Finding::new(Opportunities::new(entries, "the logs are empty"), violations.collect(), valid)
            .of_total(repeated.len());

    let mut unread = evidence.expectations.nodes.clone();
    unread.retain(|&node| {
        !evidence.traces.iter().any(|trace| trace.node() == node && logged(trace).next().is_some())
    });
    let finding = finding.with_checked("entries", entries);
    match unread[..] {
        [] => finding,
        _ => finding
            .without(CHECKER.promise(), &format!("`log.command` listed nothing for {}", names(&unread))),
    }
}

fn has_logs(evidence: &Evidence) -> bool {
    evidence.traces.iter().flat_map(logged).next().is_some()
}

fn logged(trace: &Trace) -> impl Iterator<Item = (LogIndex, &Op)> {
    trace.lines().iter().filter_map(|line| match &line.event {
        TraceEvent::Logged { index, op } => Some((*index, &**op)),
        _ => None,
    })
}

fn violation(
    evidence: &Evidence,
    operations: &[&Operation],
    node: NodeId,
    indexes: &BTreeSet<LogIndex>,
) -> Violation {
    let op = &operations[0].op;
    let key = op.on_key();
    let often = |times| if times == 1 { "once".to_owned() } else { count(times, "time") };
    let invoked = often(operations.len());

    let times = indexes.len();
    let (kind, failed) = if times > operations.len() {
        (ViolationKind::OperationRepeatedInTheLog, String::new())
    } else {
        let failed = operations.iter().filter(|operation| operation.failed()).count();
        (ViolationKind::FailedOperationInTheLog, format!(" and it failed {}", often(failed)))
    };

    let times = often(times);
    let indexes = indexes.iter().map(LogIndex::to_string).collect::<Vec<_>>().join(", ");
    let events =
        operations.iter().flat_map(|operation| [Some(operation.invoke_event), operation.complete_event]);
    Violation::new(
        kind,
        vec![
            format!("clients invoked {op}{key} {invoked}{failed}, but the log of {node} contains it {times}"),
            format!("committed at index {indexes}"),
        ],
        events.flatten().map(|event| evidence.history.locate(event)).collect(),
    )
}
