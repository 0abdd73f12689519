//! The course of a stepped run: what a replay must repeat in order to be the same run.
//!
//! It consists of several sequences, each of which is compared by itself. Whatever a node or the harness has
//! put into words is left out, because it may contain a path, a pid or a line number.

use checkers::finding::ViolationKind;
use evidence::history::{
    Appendix, Completion, Event, FINAL_HEAL, FaultAction, History, MILLISECOND, NodeId, Operation, Recorded,
    RunStage, Time,
};
use evidence::text::{count, names};
use evidence::trace::{Role, TraceEvent};
use serde::Serialize;
use serde_json::{Value as Json, json};

use crate::results::argument::Record;
use crate::results::steps::{Cause, StepRecord};

/// One thing that has happened.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CourseEntry {
    pub time: Time,
    /// What is compared, besides the millisecond.
    pub data: Json,
    /// The gist of it for people, such as `n2 becomes leader in term 3`.
    pub words: String,
}

impl CourseEntry {
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        whole_ms(self.time) == whole_ms(other.time) && self.data == other.data
    }
}

/// Rounds a time down to the beginning of its millisecond.
pub(super) fn whole_ms(time: Time) -> Time {
    time - time % MILLISECOND
}

/// The steps, without those that only log.
pub(super) fn steps(record: &Record, steps: &[StepRecord]) -> Vec<CourseEntry> {
    let mut entries = Vec::new();
    for step in steps {
        let Some(number) = step.number else { continue };
        let mut words = format!("step {number}: {step}");
        if let Cause::Delivery { bytes, .. } | Cause::Loss { bytes, .. } = step.cause {
            words += &format!(", {}", count(bytes, "byte"));
        }
        if step.syncs > 0 {
            words += &format!(", {}", count(step.syncs as usize, "sync"));
        }
        entries.push(CourseEntry {
            time: record.evidence.history.time_of(step.at_ns),
            data: json!([step.node, step.cause, step.role, step.term, step.syncs]),
            words,
        });
    }
    entries
}

/// The operations, faults, crashes and stages.
pub(super) fn events(record: &Record) -> Vec<CourseEntry> {
    let history = &record.evidence.history;
    let mut entries = Vec::new();
    for (_, event) in history.recorded() {
        let described = match event {
            Recorded::Invoke(operation) => Some(invocation(operation)),
            Recorded::Complete(operation, result) => Some(completion(history, operation, result)),
            Recorded::Incident(event) => incident(event),
        };
        if let Some((data, words)) = described {
            entries.push(CourseEntry { time: event.time(), data, words });
        }
    }
    entries
}

fn invocation(Operation { process, first_node, op, .. }: &Operation) -> (Json, String) {
    let node = names(first_node.as_slice());
    (json!([process, first_node, op]), format!("client p{} sends {op}{} to {node}", process.0, op.on_key()))
}

fn completion(history: &History, operation: &Operation, result: &Completion) -> (Json, String) {
    let Operation { process, node, op, .. } = operation;
    let (outcome, ending) = match result {
        Completion::Ok(reply) => (json!(reply), format!("completes {}", history.result(operation))),
        Completion::Fail { .. } => (json!("fail"), format!("fails to {op}")),
        Completion::Info { .. } => (json!("info"), format!("gives up on {op}")),
    };
    let words = format!("client p{} {ending}{} at {}", process.0, op.on_key(), names(node.as_slice()));
    (json!([process, node, outcome]), words)
}

fn incident(event: &Event) -> Option<(Json, String)> {
    Some(match event {
        Event::Fault { began, fault, action, nodes, receipt, effect, .. } => {
            let words = match action {
                FaultAction::Inject => format!("{fault} is injected at {}", names(nodes)),
                FaultAction::Heal if fault == FINAL_HEAL => "all faults are healed".to_owned(),
                FaultAction::Heal => format!("{fault} is healed at {}", names(nodes)),
            };
            (json!([fault, action, nodes, receipt.outcome, effect, whole_ms(*began)]), words)
        }
        Event::UnexpectedExit { node, status, crash, .. } => {
            (json!(["exit", node, status, crash]), format!("{node} ends with {status}"))
        }
        Event::NodeError { node, panic: true, .. } => (json!(["panic", node]), format!("{node} panics")),
        Event::ChildCrash { node, .. } => (json!(["crash", node]), format!("a process of {node} crashes")),
        Event::Spin { node, .. } => (json!(["spin", node]), format!("{node} is found spinning")),
        Event::NoVisibleLeader { .. } => (json!("no-visible-leader"), "no log shows a leader".to_owned()),
        Event::SandboxFailed { .. } => (json!("sandbox-failed"), "the sandbox has failed".to_owned()),
        Event::NotSteppable { .. } => (json!("not-steppable"), "the run cannot be stepped".to_owned()),
        Event::Stage { stage, .. } => {
            let words = match stage {
                RunStage::Drive => "the boot ends",
                RunStage::Recovery => "the recovery begins",
                RunStage::FinalReads => "the final reads begin",
                RunStage::End => "the run ends",
            };
            (json!(stage), words.to_owned())
        }
        // These are log lines, and facts about the machine.
        Event::NodeError { .. } | Event::Overload { .. } | Event::Shortage { .. } | Event::Stepped { .. } => {
            return None;
        }
        Event::Invoke { .. } | Event::Complete { .. } | Event::Script { .. } => {
            unreachable!("it is no incident")
        }
    })
}

/// The roles, terms and votes of one node, with its starts and exits: what a lone history has of its trace.
pub(super) fn elections(record: &Record, node: NodeId) -> Vec<CourseEntry> {
    let history = &record.evidence.history;
    // A frozen replay has no appendix yet.
    let traces = history.appendix().map_or(&record.evidence.traces, |appendix| &appendix.traces);
    let Some(trace) = traces.iter().find(|trace| trace.node() == node) else { return Vec::new() };
    let mut entries = Vec::new();
    for line in trace.lines() {
        if Appendix::includes(&line.event) {
            let words = format!("{node} {}", election_words(&line.event));
            entries.push(CourseEntry { time: history.time_of(line.at_ns), data: json!(line.event), words });
        }
    }
    entries
}

fn election_words(event: &TraceEvent) -> String {
    match event {
        TraceEvent::Boot { term, .. } => format!("starts in term {term}"),
        TraceEvent::Term { term } => format!("enters term {term}"),
        TraceEvent::Role { role: Role::Leader, term } => format!("becomes the leader of term {term}"),
        TraceEvent::Role { role: Role::Candidate, term } => format!("campaigns in term {term}"),
        TraceEvent::Role { role: Role::PreCandidate, term } => format!("asks for PreVotes in term {term}"),
        TraceEvent::Role { role: Role::Follower, term } => format!("becomes a follower in term {term}"),
        TraceEvent::Vote { term, candidate } => format!("votes for {candidate} in term {term}"),
        TraceEvent::Members { voters, .. } => format!("has the voters {}", names(voters)),
        TraceEvent::Exit => "ends".to_owned(),
        other => format!("reports `{}`", <&str>::from(other)),
    }
}

/// The first violation of each kind, at the time of its proof.
pub(super) fn violations(record: &Record) -> Vec<CourseEntry> {
    let history = &record.evidence.history;
    let mut entries = Vec::new();
    for symptom in history.appendix().iter().flat_map(|appendix| &appendix.symptoms) {
        // The other symptoms are doubts.
        let Ok(kind) = symptom.kind.parse::<ViolationKind>() else { continue };
        let mut words = format!("violation: {}", kind.title());
        if !symptom.nodes.is_empty() {
            words += &format!(" on {}", names(&symptom.nodes));
        }
        entries.push(CourseEntry {
            time: symptom.period.map_or(history.last_time(), |(_, proven)| proven),
            data: json!([symptom.checker, symptom.kind, symptom.identity, symptom.nodes]),
            words,
        });
    }
    entries.sort_by_key(|entry| whole_ms(entry.time));
    entries
}
