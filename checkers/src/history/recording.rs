//! The operations of a history that another tool recorded, before a model interprets them.
//!
//! Each operation has the values that the tool wrote, as EDN. The module [`crate::judge`] chooses a model, and the
//! model interprets the values.
//!
//! The order of events depends on their positions in the file, not on their timestamps, because Jepsen and compatible
//! tools write an event when it happens. So each event gets a later timestamp than the previous event. With equal
//! timestamps, two ordered operations would count as concurrent.

use std::collections::{HashMap, HashSet};

use super::Time;
use super::edn::{Edn, Notation, Reader};
use super::rows::{Client, Kind, Row, Stamp};
use crate::history::EventRef;
use crate::history::json::Warning;

/// A history that another tool recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recording {
    pub(crate) name: String,
    /// The operations, in the order of their invocations.
    pub(crate) operations: Vec<RecordedOperation>,
    pub(crate) warnings: Vec<Warning>,
    /// The first line that contradicts other lines, and the contradiction. Such a recording cannot be judged.
    pub(crate) contradiction: Option<(usize, String)>,
    /// The parts of the file that no model sees.
    pub(crate) unchecked: Vec<&'static str>,
    /// The results of Jepsen's own checkers.
    pub(crate) results: Option<Edn>,
    /// The workload, if the harness exported the history.
    pub(crate) workload: Option<String>,
}

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedOperation {
    /// The client process. After an operation with an unknown outcome, a client process has a new number.
    pub(crate) process: u32,
    /// The name of the operation, for example `read`. The name of a transaction is `txn`.
    pub(crate) function: String,
    /// The key of the object, if the tool records keys separately from values.
    pub(crate) key: Option<Edn>,
    /// The value of the invocation.
    pub(crate) request: Edn,
    pub(crate) outcome: Outcome,
    /// The value of a completion with the type fail or info. A transaction that was aborted can have read messages before.
    pub(crate) partial: Option<Edn>,
    pub(crate) invoked: Moment,
    /// The moment when the client received the reply or gave up.
    pub(crate) completed: Option<Moment>,
    /// Whether the tool marked the operation as final (`:final? true`). Final reads begin when all nodes had time to
    /// exchange their data, so also an eventually consistent system must return complete results.
    pub(crate) is_final: bool,
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The operation took effect. The variant contains the value of the completion.
    Ok(Edn),
    /// The operation had no effect and never will. The variant contains the error, if one was recorded.
    Fail(Option<Edn>),
    /// The operation may take effect at any time after its invocation, or never. The variant contains the error, if one
    /// was recorded.
    Unknown(Option<Edn>),
}

/// The position of an event in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    /// The time in nanoseconds. Every event has a later time than the event before it.
    pub(crate) time: Time,
    /// The line of the event in the file. If the recording consists of several files, the lines are counted across all
    /// files, and [`Recording::locate`] returns the file.
    pub(crate) line: usize,
}

impl RecordedOperation {
    /// Returns the value of the completion, if the operation took effect.
    pub(crate) fn reply(&self) -> Option<&Edn> {
        if let Outcome::Ok(value) = &self.outcome { Some(value) } else { None }
    }

    /// Returns the steps of a transaction, with the results if it took effect. Returns `None` for another operation.
    pub(crate) fn steps(&self) -> Option<&[Edn]> {
        steps(self.reply().unwrap_or(&self.request))
    }

    /// Returns whether the operation is a read of one object.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.function.as_str(), "read" | "get" | "r")
    }

    pub(crate) fn failed(&self) -> bool {
        matches!(self.outcome, Outcome::Fail(_))
    }

    /// Returns the time after which the operation can no longer take effect. `None` if it never returned: then it can
    /// take effect at any later time.
    pub(crate) fn returned(&self) -> Option<Time> {
        self.reply().and(self.completed).map(|moment| moment.time)
    }
}

impl Recording {
    /// Returns the name of the file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number of operations.
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Returns whether the recording has no operations.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Adds the results of Jepsen's own checkers: the text of `results.edn`. A text that is not EDN is ignored, because the
    /// results are only shown beside the judgement.
    pub fn add_results(&mut self, text: &str) {
        let results = Reader::new(text, Notation::Edn).next_form();
        self.results = results.ok().flatten().map(|(_, results)| results);
    }

    /// Returns the recording in Jepsen's EDN format, for other tools: one map per event. An operation that never completed
    /// has only an invocation.
    pub fn to_edn(&self) -> String {
        let keyed = |operation: &RecordedOperation, value: &Edn| match &operation.key {
            Some(key) => format!("[{key} {value}]"),
            None => value.to_string(),
        };
        let mut events = Vec::new();
        for operation in &self.operations {
            let mut event = |moment: Moment, kind: &str, value: &Edn, error: Option<&Edn>| {
                let error = error.map(|error| format!(", :error {error}")).unwrap_or_default();
                let RecordedOperation { process, function, .. } = operation;
                let (time, value) = (moment.time, keyed(operation, value));
                let text = format!(
                    ":time {time}, :type {kind}, :process {process}, :f :{function}, :value {value}{error}"
                );
                events.push((time, kind != ":invoke", text));
            };
            event(operation.invoked, ":invoke", &operation.request, None);
            if let Some(completed) = operation.completed {
                match &operation.outcome {
                    Outcome::Ok(reply) => event(completed, ":ok", reply, None),
                    Outcome::Fail(error) => event(completed, ":fail", &operation.request, error.as_ref()),
                    Outcome::Unknown(error) => event(completed, ":info", &operation.request, error.as_ref()),
                }
            }
        }
        events.sort();
        let events = events.into_iter().enumerate();
        events.map(|(index, (_, _, text))| format!("{{:index {index}, {text}}}\n")).collect()
    }

    /// Returns the problems of the file that do not prevent a judgement.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    pub(crate) fn locate(&self, moment: Moment) -> EventRef {
        EventRef { file: self.name.clone(), line: moment.line }
    }

    /// Pairs invocations with completions.
    pub(crate) fn of_rows(name: &str, mut rows: Vec<Row>, mut warnings: Vec<Warning>) -> Recording {
        let mut unchecked = Vec::new();
        if rows.iter().any(|row| row.client == Client::Nemesis && row.kind == Kind::Ok) {
            unchecked.push("the results of the process :nemesis");
        }
        rows.retain(|row| row.client != Client::Nemesis);
        let disorder = sort(&mut rows);
        let mut pairing = Pairing::new(&rows);
        let mut latest: Option<Time> = None;
        for row in rows {
            let after = latest.map_or(0, |latest| latest + 1);
            let time = row.time.as_ref().and_then(Stamp::nanoseconds).map_or(after, |time| time.max(after));
            latest = Some(time);
            let moment = Moment { time, line: row.line };
            match row.kind {
                Kind::Invoke => pairing.invoke(row, moment),
                Kind::Ok | Kind::Fail | Kind::Info => pairing.complete(row, moment),
            }
        }
        let Pairing { mut operations, notes, mismatch, lacks_invocations, .. } = pairing;
        if lacks_invocations {
            unchecked.push("the real-time order of operations without an invocation");
        }
        operations.sort_by_key(|operation| operation.invoked);
        let other_key = split_keys(&mut operations, &mut unchecked);
        let contradiction = disorder.or(mismatch).or(other_key);
        let warning = |(line, text)| Warning { file: name.to_owned(), line, text };
        warnings.extend(notes.into_iter().flatten().map(warning));
        Recording {
            name: name.to_owned(),
            operations,
            warnings,
            contradiction,
            unchecked,
            ..Recording::default()
        }
    }
}

/// Sorts the rows if their order in the file is not the order of the events. Rows with an index are sorted by index. Some
/// tools write an invocation only together with its completion. These rows have no index, but times that are not in
/// order, and are sorted by time. Returns the first line that is out of order if the rows cannot be sorted.
fn sort(rows: &mut [Row]) -> Option<(usize, String)> {
    if rows.iter().all(|row| row.index.is_some()) {
        return sort_by_index(rows);
    }
    let early = if rows.iter().any(|row| row.index.is_some()) {
        first_decrease(rows, |row| row.index.as_ref())
    } else {
        let early = first_decrease(rows, |row| row.time.as_ref());
        if early.is_some() && rows.iter().all(|row| matches!(row.time, Some(Stamp::Number(..)))) {
            // At equal times, operations are concurrent, so their invocations come first.
            rows.sort_by_key(|row| (row.time.clone(), row.kind != Kind::Invoke));
            return None;
        }
        early
    };
    let problem = "this event is out of order, and the events cannot be sorted, because not all of them have a number as \
                   their index or time";
    early.map(|line| (line, problem.to_owned()))
}

/// Sorts the rows by index. Returns a line if this changes their order although the indexes are doubtful. The times alone
/// refute no index, because Jepsen reads the clock before it appends an event.
fn sort_by_index(rows: &mut [Row]) -> Option<(usize, String)> {
    first_decrease(rows, |row| row.index.as_ref())?;
    let early = |rows: &[Row]| first_decrease(rows, |row| row.time.as_ref());
    let was_in_time = early(rows).is_none();
    rows.sort_by_key(|row| row.index);
    if let Some(pair) = rows.windows(2).find(|pair| pair[0].index == pair[1].index) {
        let problem =
            format!("this event has the same index as line {}, so the events cannot be sorted", pair[0].line);
        return Some((pair[1].line, problem));
    }
    let line = early(rows).filter(|_| was_in_time)?;
    Some((line, "the index of this event contradicts its time and its position in the file".to_owned()))
}

/// Returns the line of the first row whose field is less than that of the last row before it that has the field.
fn first_decrease<T: Ord>(rows: &[Row], field: impl Fn(&Row) -> Option<&T>) -> Option<usize> {
    let fields = || rows.iter().filter_map(|row| Some((field(row)?, row.line)));
    fields().zip(fields().skip(1)).find(|(before, after)| after.0 < before.0).map(|(_, after)| after.1)
}

/// Describes a completion that does not belong to its invocation.
fn mismatch(operation: &RecordedOperation, what: &str) -> (usize, String) {
    let line = operation.completed.unwrap_or(operation.invoked).line;
    (
        line,
        format!("this completion has another {what} than its invocation in line {}", operation.invoked.line),
    )
}

/// The state of the client processes while the rows are read.
struct Pairing {
    operations: Vec<RecordedOperation>,
    /// The process number of each client, and the position of its open operation.
    clients: HashMap<Edn, (u32, Option<usize>)>,
    /// The open operations of clients without a number.
    unnamed: Vec<usize>,
    /// The time at which each process completed its last operation.
    idle_since: HashMap<u32, Moment>,
    /// The processes that have an invocation in the file.
    invokers: HashSet<u32>,
    /// Whether an operation has no invocation.
    lacks_invocations: bool,
    used: HashSet<u32>,
    next_process: u32,
    /// The first occurrence of each kind of [`Note`], as line and text.
    notes: [Option<(usize, String)>; 3],
    /// The first completion that does not belong to its invocation.
    mismatch: Option<(usize, String)>,
}

/// A peculiarity of a file that is reported once.
#[derive(Clone, Copy)]
enum Note {
    ContinuedAfterUnknown,
    NeverCompleted,
    NeverInvoked,
}

impl Pairing {
    fn new(rows: &[Row]) -> Pairing {
        let number = |row: &Row| match &row.client {
            Client::Named(Edn::Integer(number)) => u32::try_from(*number).ok(),
            _ => None,
        };
        Pairing {
            operations: Vec::new(),
            clients: HashMap::new(),
            unnamed: Vec::new(),
            idle_since: HashMap::new(),
            invokers: HashSet::new(),
            lacks_invocations: false,
            used: rows.iter().filter_map(number).collect(),
            next_process: 0,
            notes: [None, None, None],
            mismatch: None,
        }
    }

    fn note(&mut self, note: Note, line: usize, text: impl FnOnce() -> String) {
        self.notes[note as usize].get_or_insert_with(|| (line, text()));
    }

    /// Returns a process number that no client of the file has.
    fn new_process(&mut self) -> u32 {
        while !self.used.insert(self.next_process) {
            self.next_process += 1;
        }
        self.next_process
    }

    /// Returns the process number of a client that is seen for the first time.
    fn first_process(&mut self, client: &Edn) -> u32 {
        match client {
            Edn::Integer(number) => u32::try_from(*number).unwrap_or_else(|_| self.new_process()),
            _ => self.new_process(),
        }
    }

    fn invoke(&mut self, row: Row, invoked: Moment) {
        let position = self.operations.len();
        let process = match row.client {
            Client::Named(client) => {
                let process = match self.clients.get(&client) {
                    None => self.first_process(&client),
                    Some(&(process, None)) => process,
                    Some(&(_, Some(open))) => {
                        let new = self.new_process();
                        let is_unknown = self.operations[open].completed.is_some();
                        let line = invoked.line;
                        if is_unknown {
                            self.note(Note::ContinuedAfterUnknown, line, || {
                                format!(
                                    "process {client} continues after an operation with an unknown outcome (info), \
                                     which may still take effect; it counts as process {new} from here on"
                                )
                            });
                        } else {
                            self.note(Note::NeverCompleted, line, || {
                                format!(
                                    "process {client} invokes an operation before its previous one has completed; the \
                                     outcome of the previous one counts as unknown"
                                )
                            });
                        }
                        new
                    }
                };
                self.clients.insert(client, (process, Some(position)));
                self.invokers.insert(process);
                process
            }
            Client::Unnamed | Client::Nemesis => {
                self.unnamed.push(position);
                self.new_process()
            }
        };
        self.operations.push(RecordedOperation {
            process,
            function: row.function.unwrap_or_else(|| function_of(&row.value)),
            key: row.key,
            request: row.value,
            outcome: Outcome::Unknown(None),
            partial: None,
            invoked,
            completed: None,
            is_final: row.is_final,
        });
    }

    fn complete(&mut self, row: Row, completed: Moment) {
        let open = match &row.client {
            Client::Named(client) => self.clients.get(client).and_then(|&(_, open)| open),
            Client::Unnamed | Client::Nemesis => self.open_unnamed(&row),
        };
        let open = open.filter(|&open| self.operations[open].completed.is_none());
        let Some(open) = open else {
            self.complete_without_invocation(row, completed);
            return;
        };
        let operation = &mut self.operations[open];
        operation.completed = Some(completed);
        operation.is_final |= row.is_final;
        if row.function.is_some_and(|function| function != operation.function) {
            self.mismatch.get_or_insert_with(|| mismatch(operation, "operation"));
        } else if row.key.is_some() && row.key != operation.key {
            self.mismatch.get_or_insert_with(|| mismatch(operation, "key"));
        }
        operation.outcome = match row.kind {
            Kind::Ok | Kind::Invoke => Outcome::Ok(row.value),
            Kind::Fail | Kind::Info => {
                operation.partial = Some(row.value).filter(|value| *value != Edn::Nil);
                if row.kind == Kind::Fail { Outcome::Fail(row.error) } else { Outcome::Unknown(row.error) }
            }
        };
        self.idle_since.insert(operation.process, completed);
        if let (Client::Named(client), Kind::Ok | Kind::Fail) = (row.client, row.kind) {
            let process = operation.process;
            self.clients.insert(client, (process, None));
        }
    }

    /// Returns the open operation that this completion of a client without a number completes. A completion repeats the
    /// request, except for the values that were unknown before.
    fn open_unnamed(&mut self, row: &Row) -> Option<usize> {
        let function = row.function.clone().unwrap_or_else(|| function_of(&row.value));
        let fits = |&open: &usize| {
            let operation = &self.operations[open];
            operation.function == function && completes(&operation.request, &row.value)
        };
        let same_function = |&open: &usize| self.operations[open].function == function;
        let found = self.unnamed.iter().position(fits);
        let found = found.or_else(|| self.unnamed.iter().position(same_function))?;
        Some(self.unnamed.remove(found))
    }

    /// Adds an operation whose invocation was not recorded. The operation began after the previous operation of its
    /// process. A failed operation had no effect and is ignored. If the process recorded an invocation before, the
    /// completion may also be a second one for that invocation, and the recording cannot be judged.
    fn complete_without_invocation(&mut self, row: Row, completed: Moment) {
        // Like the nemesis, other parts of a test have a keyword as their name and only report what they did.
        let is_report = row.kind == Kind::Info && matches!(row.client, Client::Named(Edn::Keyword(_)));
        if is_report {
            return;
        }
        if let Client::Named(client) = &row.client
            && self.clients.get(client).is_some_and(|(process, _)| self.invokers.contains(process))
        {
            self.mismatch.get_or_insert_with(|| {
                (completed.line, format!("the last invocation of process {client} already has a completion"))
            });
        }
        let is_ok = row.kind == Kind::Ok;
        self.note(Note::NeverInvoked, completed.line, || {
            "this completion has no invocation; the operation counts as invoked just after the previous operation of its \
             process"
                .to_owned()
        });
        if row.kind == Kind::Fail {
            return;
        }
        self.lacks_invocations = true;
        let process = match &row.client {
            Client::Named(client) => {
                let process = match self.clients.get(client) {
                    Some(&(process, None)) => process,
                    // The previous operation of this client has an unknown outcome and may still take effect.
                    Some(&(_, Some(_))) => self.new_process(),
                    None => self.first_process(client),
                };
                self.clients.insert(client.clone(), (process, (!is_ok).then_some(self.operations.len())));
                process
            }
            Client::Unnamed | Client::Nemesis => self.new_process(),
        };
        let previous = self.idle_since.insert(process, completed);
        let invoked = previous.map(|moment| Moment { time: moment.time + 1, ..moment });
        self.operations.push(RecordedOperation {
            process,
            function: row.function.unwrap_or_else(|| function_of(&row.value)),
            key: row.key,
            request: row.value.clone(),
            outcome: if is_ok { Outcome::Ok(row.value) } else { Outcome::Unknown(row.error) },
            partial: None,
            invoked: invoked.unwrap_or(Moment { time: 0, line: completed.line }),
            completed: Some(completed),
            is_final: row.is_final,
        });
    }
}

/// Separates keys from values. In histories of `jepsen.independent`, each value has the form `[key value]`. Without keys,
/// the value of a read is nil, and only a compare-and-set and a transaction with two steps are pairs.
///
/// Tests of stores with versions record each value as `[version value]`, and the version of a request is nil. The
/// versions are left out.
///
/// Returns the first completion that has another key than its invocation.
fn split_keys(
    operations: &mut [RecordedOperation],
    unchecked: &mut Vec<&'static str>,
) -> Option<(usize, String)> {
    fn key(operation: &RecordedOperation) -> Option<&Edn> {
        let (key, value) = operation.request.pair()?;
        let is_swap = matches!(operation.function.as_str(), "cas" | "compare-and-set");
        (steps(&operation.request).is_none() && (!is_swap || value.pair().is_some())).then_some(key)
    }
    let split = |value: &mut Edn| match std::mem::replace(value, Edn::Nil) {
        Edn::Sequence(mut pair) if pair.len() == 2 => {
            *value = pair.pop().expect("a pair has a value");
            pair.pop()
        }
        other => {
            *value = other;
            None
        }
    };
    let (mut other_key, mut has_versions) = (None, false);
    let mut split_all = |operations: &mut [RecordedOperation]| {
        for operation in operations {
            let key = split(&mut operation.request).filter(|key| *key != Edn::Nil);
            let of_reply = match &mut operation.outcome {
                Outcome::Ok(reply) => split(reply),
                Outcome::Fail(_) | Outcome::Unknown(_) => {
                    operation.partial.as_mut().and_then(split).and(None)
                }
            };
            if key.is_some() && of_reply.is_some() && key != of_reply {
                other_key.get_or_insert_with(|| mismatch(operation, "key"));
            }
            has_versions |= key.is_none() && of_reply.is_some_and(|version| version != Edn::Nil);
            operation.key = operation.key.take().or(key);
        }
    };
    if operations.iter().all(|operation| operation.key.is_none() && key(operation).is_some()) {
        split_all(operations);
        if operations.iter().all(|operation| key(operation) == Some(&Edn::Nil)) {
            split_all(operations);
        }
    }
    if has_versions {
        unchecked.push("the versions of the values");
    }
    other_key
}

/// Returns the steps of a value such as `[[:r x nil] [:w x 1]]`. Returns `None` if the value is not a transaction.
fn steps(value: &Edn) -> Option<&[Edn]> {
    let is_step = |step: &Edn| {
        let name = step.elements().and_then(<[Edn]>::first).and_then(Edn::word);
        matches!(name, Some("r" | "read" | "w" | "write" | "append" | "send" | "poll"))
    };
    value.elements().filter(|steps| !steps.is_empty() && steps.iter().all(is_step))
}

/// Returns the name of an operation whose name was not recorded. Elle accepts transactions without a name.
fn function_of(value: &Edn) -> String {
    let is_step =
        |step: &Edn| step.elements().is_some_and(|parts| parts.len() == 3 && parts[0].word().is_some());
    let is_transaction = value.elements().is_some_and(|steps| steps.iter().all(is_step));
    if is_transaction { "txn" } else { "unnamed" }.to_owned()
}

/// Returns whether a completion with the value `reply` can belong to a `request`.
fn completes(request: &Edn, reply: &Edn) -> bool {
    match (request, reply) {
        (Edn::Nil, _) => true,
        (Edn::Sequence(request), Edn::Sequence(reply)) => {
            request.len() == reply.len()
                && request.iter().zip(reply).all(|(request, reply)| completes(request, reply))
        }
        _ => request == reply,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::rows::{forms, row_of_map};

    fn recording(text: &str) -> Recording {
        let (forms, warnings) = forms(text, Notation::Edn, "h").expect("EDN");
        let rows = forms.iter().map(|(line, form)| row_of_map("h", *line, form)).collect::<Result<_, _>>();
        Recording::of_rows("h", rows.expect("rows"), warnings)
    }

    fn shown(recording: &Recording) -> Vec<String> {
        let shown = |operation: &RecordedOperation| {
            let RecordedOperation { process, function, request, outcome, invoked, completed, .. } = operation;
            let completed = completed.map_or(0, |moment| moment.line);
            format!("{process} {function} {request} {outcome:?} {}-{completed}", invoked.line)
        };
        recording.operations.iter().map(shown).collect()
    }

    #[test]
    fn a_process_has_a_new_number_after_an_unknown_outcome() {
        let recording = recording(
            "{:process 0, :type :invoke, :f :write, :value 5}\n{:process 0, :type :info, :f :write, :value 5}\n\
             {:process 0, :type :invoke, :f :read}\n{:process 0, :type :ok, :f :read, :value 5}\n\
             {:process 0, :type :invoke, :f :read}\n{:process 0, :type :invoke, :f :read}",
        );
        assert_eq!(
            shown(&recording),
            [
                "0 write 5 Unknown(None) 1-2",
                "1 read nil Ok(Integer(5)) 3-4",
                "1 read nil Unknown(None) 5-0",
                "2 read nil Unknown(None) 6-0",
            ]
        );
        let lines: Vec<usize> = recording.warnings.iter().map(|warning| warning.line).collect();
        assert_eq!(lines, [3, 6]);
    }

    #[test]
    fn completions_without_a_process_belong_to_the_matching_request() {
        let recording = recording(
            "{:type :invoke, :f :read}\n{:type :invoke, :f :write, :value 1}\n{:type :invoke, :f :write, :value 2}\n\
             {:type :ok, :f :write, :value 2}\n{:type :ok, :f :read, :value [1 2]}\n{:type :ok, :f :write, :value 1}",
        );
        let lines =
            |operation: &RecordedOperation| (operation.invoked.line, operation.completed.map(|m| m.line));
        let lines: Vec<_> = recording.operations.iter().map(lines).collect();
        assert_eq!(lines, [(1, Some(5)), (2, Some(6)), (3, Some(4))]);
    }

    #[test]
    fn a_completion_without_an_invocation_begins_after_the_previous_operation() {
        let recording = recording(
            "{:process 7, :type :ok, :value [[:append 1 1]], :time 5}\n\
             {:process 7, :type :ok, :value [[:append 1 2]], :time 9}",
        );
        let intervals: Vec<_> = recording
            .operations
            .iter()
            .map(|operation| (operation.function.as_str(), operation.invoked.time, operation.returned()))
            .collect();
        assert_eq!(intervals, [("txn", 0, Some(5)), ("txn", 6, Some(9))]);
        assert_eq!(recording.warnings.len(), 1);
    }
}
