//! Situations of clients: requests during leader changes, and operations whose outcome was unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::Cluster;
use super::moment::Moment;
use super::{Frequent, Seen, Situation, Watch, WatchClients};
use crate::evidence::TraceCoverage;
use crate::history::hash::FastMap;
use crate::history::trace::{DiagnosticEvent, Role, Term, TraceEvent};
use crate::history::{
    Completion, EventRef, History, MicroOp, Op, Operation, ProcessId, Recorded, Reply, Value,
};

/// During a leader change, a read may be answered by the old leader or by the new leader.
pub(super) const READ_DURING_LEADER_CHANGE: Situation = Situation {
    name: "read-during-leader-change",
    about: "a read succeeded that had started before a leader change and ended after it",
    source: "Raft paper, section 8; thesis, section 6.4",
    needs: TraceCoverage::Leaders,
    steps: &["a new leader took over", "a read was in progress at that time", "that read succeeded"],
    watch: || Box::<ReadDuringChange>::default(),
};

#[derive(Default)]
struct ReadDuringChange {
    /// Processes with a read in progress.
    reading: BTreeSet<ProcessId>,
    /// Processes whose reads started before the latest leader change and are still in progress, with the event of the
    /// leader change.
    spanning: BTreeMap<ProcessId, EventRef>,
}

impl Watch for ReadDuringChange {
    fn of_clients(&mut self) -> Option<&mut dyn WatchClients> {
        Some(self)
    }

    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        if let Some((_, &TraceEvent::Role { role: Role::Leader, term })) = now.traced()
            && cluster.newest_leader().is_some_and(|(newest, _)| newest < term)
        {
            seen.step(0);
            for &process in &self.reading {
                if self.spanning.insert(process, now.locate()).is_none() {
                    seen.step(1);
                }
            }
        }
    }
}

impl WatchClients for ReadDuringChange {
    fn client(&mut self, event: Recorded<'_>, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        match event {
            Recorded::Invoke(Operation { process, op: Op::Read { .. }, .. }) => {
                self.reading.insert(*process);
            }
            Recorded::Complete(read @ Operation { process, op: Op::Read { .. }, .. }, completion) => {
                self.reading.remove(process);
                let Some(elected_at) = self.spanning.remove(process) else { return };
                if matches!(completion, Completion::Ok(_)) {
                    seen.reached(now.time, || {
                        let text = format!(
                            "a read of process {} was in progress during the leader change",
                            process.0
                        );
                        (text, vec![now.history().locate(read.invoke_event), elected_at, now.locate()])
                    });
                }
            }
            Recorded::Invoke(_) | Recorded::Complete(..) | Recorded::Incident(_) => {}
        }
    }
}

/// The answer of an old leader is correct only if the old leader committed the operation, or confirmed its leadership,
/// before the new leader was elected.
pub(super) const ANSWERED_BY_OLD_LEADER: Situation = Situation {
    name: "answered-by-old-leader",
    about: "a leader answered a client successfully while another node already led a newer term",
    source: "Raft thesis, section 6.4: stale reads by a deposed leader",
    needs: TraceCoverage::Leaders,
    steps: &["a client received an answer while two nodes led", "the answer came from the older leader"],
    watch: || Box::new(OldLeader),
};

struct OldLeader;

impl Watch for OldLeader {
    fn of_clients(&mut self) -> Option<&mut dyn WatchClients> {
        Some(self)
    }
}

impl WatchClients for OldLeader {
    fn client(&mut self, event: Recorded<'_>, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Recorded::Complete(operation, completion) = event else { return };
        let old = |term: Term| cluster.newest_leader().is_some_and(|(newest, _)| newest > term);
        if !cluster.nodes().any(|(_, node)| node.leads() && old(node.term)) {
            return;
        }
        seen.step(0);
        let asked = operation.node.and_then(|id| Some((id, cluster.node(id)?)));
        let Some((id, node)) = asked.filter(|(_, node)| node.leads() && old(node.term)) else { return };
        if matches!(completion, Completion::Ok(_)) {
            seen.reached(now.time, || {
                let text = format!("{id}, leader of term {}, answered a {}", node.term, operation.op.kind());
                (text, vec![now.history().locate(operation.invoke_event), now.locate()])
            });
        }
    }
}

/// A lease relies on a bounded clock drift, and a skewed clock can violate the bound.
pub(super) const LEASE_UNDER_BENT_CLOCK: Situation = Situation {
    name: "lease-under-skewed-clock",
    about: "a node served a read by lease while its clock was skewed",
    source: "Raft thesis, section 6.4.1: bounded clock drift",
    needs: TraceCoverage::Everything,
    steps: &[
        "a clock was skewed",
        "a read was served by lease",
        "both happened on one node at the same time",
    ],
    watch: || Box::new(SkewedLease),
};

struct SkewedLease;

impl Watch for SkewedLease {
    fn frequent(&self) -> &'static [Frequent] {
        &[Frequent::Read]
    }

    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        if Cluster::installed(now).is_some_and(|effect| !effect.skewed.is_empty()) {
            seen.step(0);
        }
        let Some((
            id,
            &TraceEvent::Diagnostic(DiagnosticEvent::Read { term, lease_age_ms: Some(age_ms), .. }),
        )) = now.traced()
        else {
            return;
        };
        seen.step(1);
        if let Some(skew) = cluster.fault_on(|effect| &effect.skewed, id) {
            seen.reached(now.time, || {
                let text = format!(
                    "{id} served a read by a lease of term {term}, {age_ms} ms old, during {}",
                    skew.fault
                );
                (text, vec![skew.at.clone(), now.locate()])
            });
        }
    }
}

/// An update can take effect although its client timed out. So the result of a timeout is `info` (unknown outcome) and
/// not `fail`.
pub(super) const INFO_OPERATION_TOOK_EFFECT: Situation = Situation {
    name: "info-operation-took-effect",
    about: "an update without an answer took effect: a later operation observed its value",
    source: "Raft paper, section 8: a command may be executed without a reply",
    needs: TraceCoverage::Nothing,
    steps: &["an update ended without an answer", "another operation observed its value"],
    watch: || Box::<TookEffect>::default(),
};

/// The updates that end without an answer. Tracking all updates would need too much memory.
#[derive(Default)]
struct TookEffect {
    /// The tracked updates by key and value; `None` before the first event.
    updates: Option<FastMap<String, FastMap<Value, Update>>>,
}

/// The state of a value whose update ends without an answer.
enum Update {
    /// No update has written the value yet.
    NotWritten,
    /// The update is in progress. `seen_at` is the first event that showed the value.
    Open { seen_at: Option<EventRef> },
    /// The update ended without an answer.
    Info { ended_at: EventRef },
    /// The value is no longer tracked, because it was already counted or another update also wrote it.
    Done,
}

impl Watch for TookEffect {
    fn of_clients(&mut self) -> Option<&mut dyn WatchClients> {
        Some(self)
    }
}

impl WatchClients for TookEffect {
    fn client(&mut self, event: Recorded<'_>, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        let updates = self.updates.get_or_insert_with(|| unanswered_updates(now.history()));
        if updates.is_empty() {
            return;
        }
        match event {
            Recorded::Invoke(operation) => {
                for (key, value) in written(&operation.op) {
                    let Some(update) = find(updates, key, value) else { continue };
                    *update = match update {
                        Update::NotWritten if is_unanswered(operation) => Update::Open { seen_at: None },
                        _ => Update::Done,
                    };
                }
            }
            Recorded::Complete(Operation { op, .. }, Completion::Info { .. }) => {
                for (key, value) in written(op) {
                    seen.step(0);
                    let update = find(updates, key, value).expect("every value of such an update is tracked");
                    end_unanswered(update, (key, value), now, seen);
                }
            }
            Recorded::Complete(Operation { op, .. }, Completion::Ok(reply)) => {
                for (key, value) in shown(op, reply) {
                    if let Some(update) = find(updates, key, value) {
                        observe(update, (key, value), now, seen);
                    }
                }
            }
            Recorded::Complete(_, Completion::Fail { .. }) | Recorded::Incident(_) => {}
        }
    }
}

fn is_unanswered(operation: &Operation) -> bool {
    matches!(operation.completion, Some(Completion::Info { .. }))
}

/// Returns the values written by updates that end without an answer.
fn unanswered_updates(history: &History) -> FastMap<String, FastMap<Value, Update>> {
    let mut updates: FastMap<String, FastMap<Value, Update>> = FastMap::default();
    for operation in history.operations().iter().filter(|operation| is_unanswered(operation)) {
        for (key, value) in written(&operation.op) {
            updates.entry(key.to_owned()).or_default().insert(value, Update::NotWritten);
        }
    }
    updates
}

fn find<'u>(
    updates: &'u mut FastMap<String, FastMap<Value, Update>>,
    key: &str,
    value: Value,
) -> Option<&'u mut Update> {
    updates.get_mut(key)?.get_mut(&value)
}

fn end_unanswered(update: &mut Update, (key, value): (&str, Value), now: &Moment<'_>, seen: &mut Seen) {
    let Update::Open { seen_at } = update else { return };
    match seen_at.take() {
        Some(shown) => {
            *update = Update::Done;
            let text = format!("{value} of {key} was observed, and its update then ended without an answer");
            seen.reached(now.time, || (text, vec![shown, now.locate()]));
        }
        None => *update = Update::Info { ended_at: now.locate() },
    }
}

fn observe(update: &mut Update, (key, value): (&str, Value), now: &Moment<'_>, seen: &mut Seen) {
    match update {
        Update::Open { seen_at } => {
            seen_at.get_or_insert_with(|| now.locate());
        }
        Update::Info { ended_at } => {
            let events = vec![ended_at.clone(), now.locate()];
            *update = Update::Done;
            let text = format!("{value} of {key} was observed after its update had ended without an answer");
            seen.reached(now.time, || (text, events));
        }
        Update::NotWritten | Update::Done => {}
    }
}

/// Returns the values by which a later read can identify the update. The amount that was added to a counter does not
/// identify its update.
fn written(op: &Op) -> Vec<(&str, Value)> {
    match op {
        Op::Write { key, value } | Op::Append { key, value } | Op::Enqueue { key, value } => {
            vec![(key, *value)]
        }
        Op::Cas { key, to, .. } => vec![(key, *to)],
        Op::Txn { ops } => {
            let append = |op| match op {
                &MicroOp::Append { ref key, value } => Some((key.as_str(), value)),
                MicroOp::Read { .. } => None,
            };
            ops.iter().filter_map(append).collect()
        }
        Op::Add { .. }
        | Op::Read { .. }
        | Op::Delete { .. }
        | Op::Dequeue { .. }
        | Op::Acquire { .. }
        | Op::Release { .. }
        | Op::Campaign { .. }
        | Op::Resign { .. }
        | Op::Watch { .. }
        | Op::Other { .. } => Vec::new(),
    }
}

/// Returns the values that a reply shows. An update must have written these values before the reply.
fn shown<'a>(op: &'a Op, reply: &'a Reply) -> Vec<(&'a str, Value)> {
    let key = op.key().unwrap_or_default();
    match (op, reply) {
        (_, Reply::Read { value } | Reply::NotSwapped { seen: value } | Reply::Dequeue { value }) => {
            value.iter().map(|value| (key, *value)).collect()
        }
        (Op::Cas { from, .. }, Reply::Swapped) => vec![(key, *from)],
        (_, Reply::ReadList { values }) => values.iter().map(|value| (key, *value)).collect(),
        (_, Reply::Txn { ops }) => {
            let read = |op: &'a MicroOp| match op {
                MicroOp::Read { key, values: Some(values) } => Some((key.as_str(), values)),
                MicroOp::Read { values: None, .. } | MicroOp::Append { .. } => None,
            };
            let reads = ops.iter().filter_map(read);
            reads.flat_map(|(key, values)| values.iter().map(move |value| (key, *value))).collect()
        }
        _ => Vec::new(),
    }
}
