//! A well-formed history and its operations. An operation consists of an invocation and its completion.
//!
//! A history can have millions of operations, so each event is stored only once. The events of clients are
//! stored as operations. All other events are stored as they were recorded, except that a heal can disprove
//! its injection. [`History::recorded`] returns all events in the order of recording.

use super::script::ScriptEntry;
use super::{
    Appendix, Completion, Edn, Event, FailureReason, Header, MicroOp, NodeId, Object, Op, OpKind, ProcessId,
    Reply, RunStage, Time, Value, Values, format_2, receipt,
};
use crate::history::EventRef;
use crate::history::json::Malformed;
use rustc_hash::FxHashMap;

/// The position of an event in a history, counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventIndex(pub usize);

/// The ordered events of a run. The constructor guarantees that the history is well-formed:
///
/// - times never decrease,
/// - a process has at most one open operation,
/// - a completion fits its operation (a read has a read reply, …),
/// - a process invokes no operation after an `info`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    name: String,
    header: Header,
    events: Events,
    /// The line of each event in the file. `None` if the header is line 1 and each following line contains
    /// one event.
    lines: Option<Vec<usize>>,
    object: Object,
    values: Values,
    /// The value of every register or counter, or the elements of every set, at the beginning.
    initial: Vec<Value>,
    pub(super) appendix: Option<Appendix>,
    pub(super) appendix_lines: usize,
}

/// The events of a history. Each event is consistent with the events before it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Events {
    count: usize,
    operations: Vec<Operation>,
    /// The positions of the completed operations in `operations`, in the order of their completions.
    completions: Vec<u32>,
    /// The events that do not belong to an operation: faults, unexpected exits and stages.
    incidents: Vec<(EventIndex, Event)>,
    /// The steps of the scripts. They stand apart, because they outnumber the faults, and few readers want
    /// them.
    script: Vec<ScriptEntry>,
    last_time: Time,
}

/// An event of a history, with the operation that the event belongs to, if any.
#[derive(Clone, Copy, Debug)]
pub enum Recorded<'h> {
    /// The operation was invoked.
    Invoke(&'h Operation),
    /// The operation was completed with this result.
    Complete(&'h Operation, &'h Completion),
    /// An event that does not belong to an operation: a fault, an unexpected exit or a stage.
    Incident(&'h Event),
}

/// An operation of a client: its invocation and its completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The position of the operation among all operations, which are in the order of their invocations.
    pub index: usize,
    /// The client process.
    pub process: ProcessId,
    /// The node that answered, or from which the client awaited the answer. The result is evidence about this
    /// node.
    pub node: Option<NodeId>,
    /// The node that the client asked first. It differs from `node` if it refused or redirected the request.
    /// The result then shows only whether its clients are served.
    pub first_node: Option<NodeId>,
    /// The operation.
    pub op: Op,
    /// The time just before the request was sent.
    pub invoked_at: Time,
    /// The event of the invocation.
    pub invoke_event: EventIndex,
    /// The result; `None` if the operation was still open at the end of the history. An open operation is
    /// equivalent to an operation with the result `info`.
    pub completion: Option<Completion>,
    /// The time just after the reply was received.
    pub completed_at: Option<Time>,
    /// The event of the completion.
    pub complete_event: Option<EventIndex>,
    /// Whether another tool marked the operation as final. Final reads begin when all nodes had time to
    /// exchange their data, so also an eventually consistent system must return complete results.
    pub is_final: bool,
}

impl Operation {
    /// Returns the reply; `None` if the operation failed or if its outcome is unknown.
    pub fn reply(&self) -> Option<&Reply> {
        match &self.completion {
            Some(Completion::Ok(reply)) => Some(reply),
            Some(Completion::Fail { .. } | Completion::Info { .. }) | None => None,
        }
    }

    /// Returns why the operation failed or has an unknown outcome.
    pub fn reason(&self) -> Option<&FailureReason> {
        match self.completion.as_ref()? {
            Completion::Ok(_) => None,
            Completion::Fail { reason } | Completion::Info { reason } => Some(reason),
        }
    }

    /// Returns the time after which the operation can no longer take effect. `None` if it has no reply.
    pub fn returned(&self) -> Option<Time> {
        self.reply().and(self.completed_at)
    }

    /// Returns whether the operation may take effect at any time after its invocation, or never.
    pub fn is_uncertain(&self) -> bool {
        self.reply().is_none() && !self.failed()
    }

    /// Returns whether the operation failed, which means that it had no effect.
    pub fn failed(&self) -> bool {
        matches!(self.completion, Some(Completion::Fail { .. }))
    }
}

impl History {
    /// Creates a history from events in memory. The history gets the name `history.jsonl`, like the file in a
    /// run directory, and each event gets the line number that it would have in this file.
    pub fn new(header: Header, events: Vec<Event>) -> Result<History, Malformed> {
        let mut builder = HistoryBuilder::new("history.jsonl", 0);
        events.into_iter().try_for_each(|event| builder.add(event))?;
        Ok(builder.finish(header, Values::default()))
    }

    /// Sets the state of all objects at the beginning: the value of a register or a counter, or the elements
    /// of a set.
    pub fn begin_with(&mut self, initial: &Edn) {
        self.initial = match self.object {
            Object::Set => {
                initial.elements().into_iter().flatten().map(|form| self.values.number(form)).collect()
            }
            _ => self.values.held(initial).into_iter().collect(),
        };
    }

    /// Converts a value of `CLOCK_MONOTONIC`, as in a trace, to a time of the history.
    pub fn time_of(&self, at_ns: u64) -> Time {
        at_ns.saturating_sub(self.header.origin_ns)
    }

    /// Returns the history of each workload, with all faults and stages. Events keep their indexes, and so
    /// their lines.
    pub fn by_workload(&self) -> Vec<History> {
        let mut views = Vec::new();
        for (position, name) in self.header.workloads().enumerate() {
            let mut view = self.clone();
            let Events { operations, completions, .. } = &mut view.events;
            operations.retain(|operation| self.header.workload_of(operation.process) == position);
            completions.clear();
            for (index, operation) in operations.iter_mut().enumerate() {
                operation.index = index;
                completions.extend(operation.complete_event.and(Some(index as u32)));
            }
            completions.sort_by_key(|&index| operations[index as usize].complete_event);
            view.object = Object::from_workload(name, operations);
            name.clone_into(&mut view.header.workload);
            views.push(view);
        }
        views
    }

    /// Returns the value of every register or counter at the beginning.
    pub fn initial(&self) -> Option<Value> {
        self.initial.first().copied()
    }

    /// Returns the elements of every set at the beginning.
    pub fn initial_elements(&self) -> &[Value] {
        &self.initial
    }

    /// Returns the kind of object that the keys represent. With several workloads, ask [each
    /// one](Self::by_workload).
    pub fn object(&self) -> Object {
        self.object
    }

    /// Returns the recorded values for which numbers stand.
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// Returns whether another tool recorded the history.
    pub fn is_imported(&self) -> bool {
        self.lines.is_some()
    }

    /// Returns false if another tool recorded only the order of the events. Each event then takes a
    /// nanosecond.
    pub fn has_times(&self) -> bool {
        !self.is_imported() || self.last_time() > self.events.count as Time + 1_000_000
    }

    /// Returns the name of the file, relative to the run directory.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the header, which contains the system, the workload and the seed of the run.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The number of lines after its events, also if they are no complete appendix.
    pub fn appendix_lines(&self) -> usize {
        self.appendix_lines
    }

    /// Returns what the harness has added after it judged the run; `None` if that is missing or incomplete.
    pub fn appendix(&self) -> Option<&Appendix> {
        self.appendix.as_ref()
    }

    /// Returns all operations, in the order of their invocations.
    pub fn operations(&self) -> &[Operation] {
        &self.events.operations
    }

    /// Returns the events that do not belong to an operation (faults, unexpected exits and stages), in the
    /// order of recording.
    pub fn incidents(&self) -> &[(EventIndex, Event)] {
        &self.events.incidents
    }

    /// Returns what the nemesis has recorded about its scripts, in the order of recording.
    pub fn script(&self) -> &[ScriptEntry] {
        &self.events.script
    }

    /// Returns the operations and the incidents, in the order of recording.
    pub fn recorded(&self) -> impl Iterator<Item = (EventIndex, Recorded<'_>)> {
        let Events { count, operations, completions, incidents, .. } = &self.events;
        let mut invoked = operations.iter().peekable();
        let mut completed = completions.iter().map(|&position| &operations[position as usize]).peekable();
        let mut incidents = incidents.iter().peekable();
        (0..*count).map(EventIndex).filter_map(move |index| {
            if let Some(operation) = invoked.next_if(|operation| operation.invoke_event == index) {
                return Some((index, Recorded::Invoke(operation)));
            }
            match completed.next_if(|operation| operation.complete_event == Some(index)) {
                Some(Operation { completion: None, .. }) => unreachable!("its completion has an event"),
                Some(operation @ Operation { completion: Some(completion), .. }) => {
                    Some((index, Recorded::Complete(operation, completion)))
                }
                None => {
                    // The index may be that of a step, or of an operation of another workload.
                    let (_, event) = incidents.next_if(|(at, _)| *at == index)?;
                    Some((index, Recorded::Incident(event)))
                }
            }
        })
    }

    /// Returns a copy of all events.
    pub fn to_events(&self) -> Vec<Event> {
        let mut events: Vec<_> =
            self.recorded().map(|(index, recorded)| (index, recorded.to_event())).collect();
        for ScriptEntry { index, began, time, event } in self.script().iter().cloned() {
            events.push((index, Event::Script { time, began, event }));
        }

        // A step of format 2 has the index of the fault whose receipt still contains it.
        events.sort_by_key(|(index, _)| *index);
        events.dedup_by_key(|(index, _)| *index);
        events.into_iter().map(|(_, event)| event).collect()
    }

    /// Returns the time when a stage began; `None` if the run did not reach the stage.
    pub fn stage_start(&self, stage: RunStage) -> Option<Time> {
        self.incidents().iter().find_map(|(_, event)| match event {
            &Event::Stage { time, stage: begun } if begun == stage => Some(time),
            _ => None,
        })
    }

    /// Returns the time of the last event.
    pub fn last_time(&self) -> Time {
        self.events.last_time
    }

    /// Returns the file and line of an event.
    pub fn locate(&self, event: EventIndex) -> EventRef {
        EventRef { file: self.name.clone(), line: self.line(event) }
    }

    /// Returns the line of an event, counted from 1.
    pub fn line(&self, event: EventIndex) -> usize {
        self.lines.as_ref().map_or(event.0 + 2, |lines| lines[event.0])
    }
}

impl Header {
    /// Returns the names of the workloads, which `workload` joins with `+`. The first is the *main* workload.
    pub fn workloads(&self) -> impl Iterator<Item = &str> {
        self.workload.split('+')
    }

    /// Returns the position of the workload of a process. Process numbers are dealt to the workloads
    /// round-robin.
    pub fn workload_of(&self, process: ProcessId) -> usize {
        process.0 as usize % self.workloads().count()
    }
}

impl Event {
    /// Returns the timestamp of the event.
    pub fn time(&self) -> Time {
        match *self {
            Event::Invoke { time, .. }
            | Event::Complete { time, .. }
            | Event::Fault { time, .. }
            | Event::Script { time, .. }
            | Event::UnexpectedExit { time, .. }
            | Event::NodeError { time, .. }
            | Event::ChildCrash { time, .. }
            | Event::Spin { time, .. }
            | Event::NotSteppable { time, .. }
            | Event::NoVisibleLeader { time, .. }
            | Event::SandboxFailed { time, .. }
            | Event::Stepped { time, .. }
            | Event::Shortage { time, .. }
            | Event::Overload { time, .. }
            | Event::Stage { time, .. } => time,
        }
    }
}

impl Recorded<'_> {
    /// Returns the timestamp of the event.
    pub fn time(self) -> Time {
        match self {
            Recorded::Invoke(operation) => operation.invoked_at,
            Recorded::Complete(operation, _) => {
                operation.completed_at.expect("a completion is stamped with its operation")
            }
            Recorded::Incident(event) => event.time(),
        }
    }

    fn to_event(self) -> Event {
        let time = self.time();
        match self {
            Recorded::Invoke(&Operation { process, first_node, ref op, .. }) => {
                Event::Invoke { time, process, node: first_node, op: op.clone() }
            }
            Recorded::Complete(operation, completion) => {
                let node = if operation.node == operation.first_node { None } else { operation.node };
                Event::Complete { time, process: operation.process, node, completion: completion.clone() }
            }
            Recorded::Incident(event) => event.clone(),
        }
    }
}

/// The state of a client process while a history is read.
enum ProcessState {
    Idle,
    Open(usize),
    Retired,
}

/// Builds a history event by event. Pairs invocations with completions, and rejects inconsistent events.
pub struct HistoryBuilder {
    pub(super) name: String,
    events: Events,
    lines: Vec<usize>,
    processes: FxHashMap<ProcessId, ProcessState>,
}

impl HistoryBuilder {
    /// Starts the history of the file `name`, with memory for the given number of operations.
    pub fn new(name: &str, operations: usize) -> HistoryBuilder {
        let events = Events { operations: Vec::with_capacity(operations), ..Events::default() };
        let lines = Vec::with_capacity(2 * operations);
        HistoryBuilder { name: name.to_owned(), events, lines, processes: FxHashMap::default() }
    }

    /// Returns the number of events added so far.
    pub(super) fn count(&self) -> usize {
        self.events.count
    }

    /// Adds the next event of a history that another tool recorded, with its line. `is_final` marks an
    /// invocation as [final](Operation::is_final).
    ///
    /// # Errors
    ///
    /// Fails if the history would not be well-formed.
    pub fn import(&mut self, event: Event, line: usize, is_final: bool) -> Result<(), Malformed> {
        self.lines.push(line);
        self.add(event).map_err(|malformed| Malformed { line, ..malformed })?;
        if let Some(last) = self.events.operations.last_mut() {
            last.is_final |= is_final;
        }
        Ok(())
    }

    /// Returns the history. `values` contains the recorded values for which numbers of the events stand.
    pub fn finish(self, header: Header, values: Values) -> History {
        let HistoryBuilder { name, events, lines, .. } = self;
        let object = Object::from_workload(&header.workload, &events.operations);
        let lines = Some(lines).filter(|lines| !lines.is_empty());
        History {
            name,
            header,
            events,
            lines,
            object,
            values,
            initial: Vec::new(),
            appendix: None,
            appendix_lines: 0,
        }
    }

    /// Adds the next event of a file in the format of harness.
    pub(super) fn add(&mut self, event: Event) -> Result<(), Malformed> {
        let name = &self.name;
        let line = self.events.count + 2;
        let inconsistency = |field: &str, problem| Malformed {
            file: name.clone(),
            line,
            field: Some(field.to_owned()),
            problem,
        };

        let time = event.time();
        let latest = self.events.last_time;
        if time < latest {
            return Err(inconsistency(
                "time",
                format!("{time} is before {latest}, the time of the event above"),
            ));
        }

        let Events { count, operations, completions, incidents, script, last_time } = &mut self.events;
        let event_index = EventIndex(*count);
        match event {
            Event::Invoke { process, node, op, .. } => {
                let state = self.processes.entry(process).or_insert(ProcessState::Idle);
                match state {
                    ProcessState::Idle => *state = ProcessState::Open(operations.len()),
                    ProcessState::Open(_) => {
                        let problem = format!("process {} already has an open operation", process.0);
                        return Err(inconsistency("process", problem));
                    }
                    ProcessState::Retired => {
                        let problem = format!("process {} is used again after an info", process.0);
                        return Err(inconsistency("process", problem));
                    }
                }

                if contains_results(&op) {
                    return Err(inconsistency("ops", "a read in a request must be null".to_owned()));
                }

                operations.push(Operation {
                    index: operations.len(),
                    process,
                    node,
                    first_node: node,
                    op,
                    invoked_at: time,
                    invoke_event: event_index,
                    completion: None,
                    completed_at: None,
                    complete_event: None,
                    is_final: false,
                });
            }
            Event::Complete { process, node, completion, .. } => {
                let Some(state @ &mut ProcessState::Open(open)) = self.processes.get_mut(&process) else {
                    return Err(inconsistency(
                        "process",
                        format!("process {} has no open operation", process.0),
                    ));
                };

                let operation = &mut operations[open];
                if !operation.op.can_end(&completion) {
                    let problem = format!("this reply does not match a {}", operation.op.kind());
                    return Err(inconsistency("reply", problem));
                }

                *state = match completion {
                    Completion::Info { .. } => ProcessState::Retired,
                    Completion::Ok(_) | Completion::Fail { .. } => ProcessState::Idle,
                };
                operation.node = node.or(operation.first_node);
                operation.completion = Some(completion);
                operation.completed_at = Some(time);
                operation.complete_event = Some(event_index);
                completions.push(u32::try_from(open).expect("operations in memory are counted in 32 bits"));
            }
            Event::Script { began, event, .. } => {
                script.push(ScriptEntry { index: event_index, began, time, event });
            }
            _ => {
                format_2::convert(event_index, &event, script);
                receipt::revise_injection(&event, incidents);
                incidents.push((event_index, event));
            }
        }

        *count += 1;
        *last_time = time;
        Ok(())
    }
}

impl Op {
    /// Returns whether the operation can have this completion. For example, the reply to a write cannot
    /// complete a read.
    pub fn can_end(&self, completion: &Completion) -> bool {
        let Completion::Ok(reply) = completion else { return true };
        match (self, reply) {
            (Op::Read { .. } | Op::Add { .. }, Reply::Read { .. })
            | (Op::Read { .. } | Op::Drain { .. }, Reply::ReadList { .. })
            | (Op::Write { .. }, Reply::Write)
            | (Op::Cas { .. }, Reply::Swapped | Reply::NotSwapped { .. } | Reply::Mismatch)
            | (Op::Delete { .. }, Reply::Delete)
            | (Op::Append { .. }, Reply::Append)
            | (Op::Add { .. }, Reply::Add)
            | (Op::Enqueue { .. }, Reply::Enqueue)
            | (Op::Dequeue { .. }, Reply::Dequeue { .. })
            | (Op::Acquire { .. }, Reply::Acquire)
            | (Op::Release { .. }, Reply::Release)
            | (Op::Watch { .. }, Reply::Events { .. } | Reply::Compacted { .. })
            | (Op::Campaign { .. }, Reply::Elected { .. })
            | (Op::Resign { .. }, Reply::Resigned | Reply::Deposed)
            | (Op::Renew { .. }, Reply::Renewed { .. } | Reply::Expired)
            | (Op::Other(_), Reply::Other { .. }) => true,
            (Op::Txn { ops: requested }, Reply::Txn { ops: answered }) => {
                requested.len() == answered.len()
                    && requested.iter().zip(answered).all(|(a, b)| answers(a, b))
            }
            _ => false,
        }
    }
}

/// Returns whether a micro-operation in the reply to a transaction matches the one in the request. The reply
/// repeats each append unchanged, and each read with its result.
fn answers(requested: &MicroOp, answered: &MicroOp) -> bool {
    match (requested, answered) {
        (MicroOp::Append { .. }, _) => requested == answered,
        (MicroOp::Read { key, .. }, MicroOp::Read { key: same, values: Some(_) }) => key == same,
        (MicroOp::Read { .. }, _) => false,
    }
}

/// Returns whether the request of a transaction contains results of reads. Such a request is an error,
/// because only a reply can contain results.
fn contains_results(op: &Op) -> bool {
    match op {
        Op::Txn { ops } => ops.iter().any(|op| matches!(op, MicroOp::Read { values: Some(_), .. })),
        _ => false,
    }
}

/// Returns whether the operation is acknowledged and has changed the state.
pub fn is_write(operation: &Operation) -> bool {
    match (&operation.op, operation.reply()) {
        (Op::Read { .. } | Op::Watch { .. }, _)
        | (_, None | Some(Reply::NotSwapped { .. } | Reply::Mismatch | Reply::Dequeue { value: None })) => {
            false
        }
        (Op::Other(other), Some(_)) => other.writes != Some(false),
        (Op::Txn { ops }, Some(_)) => ops.iter().any(|op| matches!(op, MicroOp::Append { .. })),
        (_, Some(_)) => true,
    }
}

/// Returns whether the operation changes the state and succeeds whenever the cluster serves clients.
/// Operations on locks and elections are excluded, because a client may have to wait for another client.
/// Dequeues are excluded, because they can drain a backlog although the queue accepts no element.
pub fn is_update(operation: &Operation) -> bool {
    match &operation.op {
        Op::Read { .. }
        | Op::Dequeue { .. }
        | Op::Acquire { .. }
        | Op::Release { .. }
        | Op::Campaign { .. }
        | Op::Resign { .. }
        | Op::Watch { .. }
        | Op::Drain { .. } => false,
        Op::Other(other) => other.writes == Some(true),
        Op::Txn { ops } => ops.iter().any(|op| matches!(op, MicroOp::Append { .. })),
        Op::Write { .. }
        | Op::Renew { .. }
        | Op::Cas { .. }
        | Op::Delete { .. }
        | Op::Append { .. }
        | Op::Add { .. }
        | Op::Enqueue { .. } => true,
    }
}

/// Returns whether a node has answered an operation, and not returned an error or nothing.
///
/// A failed comparison is an answer. The updates of a user's workload report it as `fail`. A response that
/// the description cannot decode may be correct, so it is an answer too.
pub fn is_answer(op: &Op, completion: &Completion) -> bool {
    match completion {
        Completion::Ok(_) => true,
        Completion::Fail { .. } if op.kind() == OpKind::Other && !op.is_read() => true,
        Completion::Fail { reason } | Completion::Info { reason } => reason.invalid_response,
    }
}
