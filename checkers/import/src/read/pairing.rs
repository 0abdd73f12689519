//! Pairs the invocations of a file with their completions.
//!
//! The order of events depends on their positions in the file, not on their timestamps, because Jepsen and
//! compatible tools write an event when it happens. So each event gets a later timestamp than the previous
//! event. With equal timestamps, two ordered operations would count as concurrent.

use evidence::history::json::Warning;
use evidence::history::{Edn, Time};
use rustc_hash::{FxHashMap, FxHashSet};

use super::forms::{Form, Forms};
use super::recording::{EventPosition, Pair, Recording};
use super::rows::{Row, RowKind, RowList, Stamp};
use crate::consume::consume;

pub(super) fn pair(rows: RowList) -> Recording {
    let RowList { file, mut rows, forms, clients, has_nemesis_results, mut warnings, .. } = rows;
    let disorder = sort(&mut rows);

    let mut pairing = Pairing::new(forms, clients);
    pairing.pairs.reserve(rows.iter().filter(|row| row.kind == RowKind::Invoke).count());
    let mut latest: Option<Time> = None;
    for row in consume(rows) {
        // Times must increase strictly, so a row with a missing or earlier time is placed just after the
        // previous row.
        let after = latest.map_or(0, |latest| latest + 1);
        let time = row.time.as_ref().and_then(Stamp::nanoseconds).map_or(after, |time| time.max(after));
        latest = Some(time);
        let moment = EventPosition { time, line: row.line };

        if row.kind == RowKind::Invoke {
            pairing.invoke(&row, moment);
        } else {
            pairing.complete(&row, moment);
        }
    }

    let Pairing { forms, mut pairs, notes, mismatch, lacks_invocations, .. } = pairing;
    let mut unchecked: Vec<_> =
        has_nemesis_results.then_some("the results of the process :nemesis").into_iter().collect();
    if lacks_invocations {
        unchecked.push("the real-time order of operations without an invocation");
        pairs.sort_by_key(|pair| pair.invoked);
    }

    let warning = |(line, text)| Warning { file: file.clone(), line, text, lacks_end: false };
    warnings.extend(notes.into_iter().flatten().map(warning));
    let contradiction = disorder.or(mismatch);

    let mut recording = Recording {
        name: file,
        forms,
        pairs,
        wrappers: 0,
        warnings,
        contradiction,
        unchecked,
        results: None,
        workload: None,
    };
    recording.count_wrappers();
    recording
}

/// Sorts the rows if their order in the file is not the order of the events. Rows with an index are sorted by
/// index. Some tools write an invocation only together with its completion. These rows have no index, but
/// times that are not in order, and are sorted by time. Returns the first line that is out of order if the
/// rows cannot be sorted.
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
            rows.sort_by_key(|row| (row.time.clone(), row.kind != RowKind::Invoke));
            return None;
        }
        early
    };
    let problem = "this event is out of order, and the events cannot be sorted, because not all of them have a number as \
                   their index or time";
    early.map(|line| (line, problem.to_owned()))
}

/// Sorts the rows by index. Returns a line if this changes their order although the indexes are doubtful. The
/// times alone refute no index, because Jepsen reads the clock before it appends an event.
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
    if !was_in_time {
        return None;
    }
    let line = early(rows)?;
    Some((line, "the index of this event contradicts its time and its position in the file".to_owned()))
}

/// Returns the line of the first row whose field is less than that of the last row before it that has the
/// field.
fn first_decrease<T: Ord>(rows: &[Row], field: impl Fn(&Row) -> Option<&T>) -> Option<usize> {
    let fields = || rows.iter().filter_map(|row| Some((field(row)?, row.line)));
    fields().zip(fields().skip(1)).find(|(before, after)| after.0 < before.0).map(|(_, after)| after.1)
}

/// The state of the client processes while the rows are read.
struct Pairing {
    forms: Forms,
    pairs: Vec<Pair>,
    /// The number or name of each client.
    names: Vec<Edn>,
    /// The process number of each client that was seen, and the position of its open operation.
    clients: Vec<Option<(u32, Option<usize>)>>,
    /// The open operations of clients without a number.
    unnamed: Vec<usize>,
    /// The time at which each process completed its last operation.
    idle_since: FxHashMap<u32, EventPosition>,
    /// The processes that have an invocation in the file.
    invokers: FxHashSet<u32>,
    /// Whether an operation has no invocation.
    lacks_invocations: bool,
    used: FxHashSet<u32>,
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
    fn new(forms: Forms, names: Vec<Edn>) -> Pairing {
        Pairing {
            forms,
            pairs: Vec::new(),
            clients: vec![None; names.len()],
            unnamed: Vec::new(),
            idle_since: FxHashMap::default(),
            invokers: FxHashSet::default(),
            lacks_invocations: false,
            used: names.iter().filter_map(number).collect(),
            names,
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
    fn first_process(&mut self, client: usize) -> u32 {
        number(&self.names[client]).unwrap_or_else(|| self.new_process())
    }

    fn function(&mut self, row: &Row) -> u32 {
        row.function.unwrap_or_else(|| self.forms.add_word(function_of(self.forms.get(row.values.value))))
    }

    fn invoke(&mut self, row: &Row, invoked: EventPosition) {
        let position = self.pairs.len();
        let process = if let Some(client) = row.client.map(|client| client as usize) {
            let process = match self.clients[client] {
                None => self.first_process(client),
                Some((process, None)) => process,
                Some((_, Some(open))) => {
                    let name = self.names[client].clone();
                    let new = self.new_process();
                    if self.pairs[open].completion.is_some() {
                        self.note(Note::ContinuedAfterUnknown, invoked.line, || {
                            format!(
                                "process {name} continues after an operation with an unknown outcome (info), which may \
                                 still take effect; it counts as process {new} from here on"
                            )
                        });
                    } else {
                        self.note(Note::NeverCompleted, invoked.line, || {
                            format!(
                                "process {name} invokes an operation before its previous one has completed; the outcome \
                                 of the previous one counts as unknown"
                            )
                        });
                    }
                    new
                }
            };
            self.clients[client] = Some((process, Some(position)));
            self.invokers.insert(process);
            process
        } else {
            self.unnamed.push(position);
            self.new_process()
        };

        let function = self.function(row);
        let is_final = row.is_final;
        self.pairs.push(Pair { process, function, request: row.values, invoked, completion: None, is_final });
    }

    fn complete(&mut self, row: &Row, completed: EventPosition) {
        let open = match row.client {
            Some(client) => self.clients[client as usize].and_then(|(_, open)| open),
            None => self.open_unnamed(row),
        };
        let Some(pair) = open.map(|open| &mut self.pairs[open]).filter(|pair| pair.completion.is_none())
        else {
            return self.complete_without_invocation(row, completed);
        };
        pair.completion = Some((row.kind, row.values, completed));
        pair.is_final |= row.is_final;
        if row.function.is_some_and(|function| function != pair.function) {
            let problem = format!(
                "this completion has a different operation from its invocation in line {}",
                pair.invoked.line
            );
            self.mismatch.get_or_insert((completed.line, problem));
        }
        self.idle_since.insert(pair.process, completed);
        if let (Some(client), RowKind::Ok | RowKind::Fail) = (row.client, row.kind) {
            self.clients[client as usize] = Some((pair.process, None));
        }
    }

    /// Returns the open operation that this completion of a client without a number completes. A completion
    /// repeats the request, except for the values that were unknown before.
    fn open_unnamed(&mut self, row: &Row) -> Option<usize> {
        let function = self.function(row);
        let reply = self.forms.get(row.values.value);
        let same_function = |&open: &usize| self.pairs[open].function == function;
        let fits = |open: &usize| {
            same_function(open) && completes(self.forms.get(self.pairs[*open].request.value), reply)
        };
        let found =
            self.unnamed.iter().position(fits).or_else(|| self.unnamed.iter().position(same_function))?;
        Some(self.unnamed.remove(found))
    }

    /// Adds an operation whose invocation was not recorded. The operation began after the previous operation
    /// of its process. A failed operation had no effect and is ignored. If the process recorded an invocation
    /// before, the completion may also be a second one for that invocation, and the recording cannot be
    /// judged.
    fn complete_without_invocation(&mut self, row: &Row, completed: EventPosition) {
        let client = row.client.map(|client| client as usize);
        if let Some(client) = client {
            let name = &self.names[client];
            // Like the nemesis, other parts of a test have a keyword as their name and only report what they
            // did.
            if row.kind == RowKind::Info && matches!(name, Edn::Keyword(_)) {
                return;
            }
            if self.clients[client].is_some_and(|(process, _)| self.invokers.contains(&process)) {
                let problem = format!("the last invocation of process {name} already has a completion");
                self.mismatch.get_or_insert((completed.line, problem));
            }
        }

        self.note(Note::NeverInvoked, completed.line, || {
            "this completion has no invocation; the operation counts as invoked just after the previous operation of its \
             process"
                .to_owned()
        });
        if row.kind == RowKind::Fail {
            return;
        }

        self.lacks_invocations = true;
        let process = match client.map(|client| (client, self.clients[client])) {
            Some((_, Some((process, None)))) => process,
            Some((client, None)) => self.first_process(client),
            // The previous operation of a client can have an unknown outcome and may still take effect.
            Some((_, Some((_, Some(_))))) | None => self.new_process(),
        };
        if let Some(client) = client {
            self.clients[client] = Some((process, (row.kind != RowKind::Ok).then_some(self.pairs.len())));
        }

        let previous = self.idle_since.insert(process, completed);
        let invoked =
            EventPosition { time: previous.map_or(0, |moment| moment.time + 1), line: completed.line };
        let function = self.function(row);
        let completion = Some((row.kind, row.values, completed));
        self.pairs.push(Pair {
            process,
            function,
            request: row.values,
            invoked,
            completion,
            is_final: row.is_final,
        });
    }
}

/// Returns the number of a client, if it fits a process.
fn number(name: &Edn) -> Option<u32> {
    name.integer()?.try_into().ok()
}

/// Returns the name of an operation whose name was not recorded. Elle accepts transactions without a name.
fn function_of(value: Form<'_>) -> &'static str {
    let is_micro_op = |micro_op: Form<'_>| micro_op.array().is_some_and(|[name, _, _]| name.word().is_some());
    let is_transaction = value.elements().is_some_and(|mut micro_ops| micro_ops.all(is_micro_op));
    if is_transaction { "txn" } else { "unnamed" }
}

/// Returns whether a completion with the value `reply` can belong to a `request`.
fn completes<'a>(request: Form<'a>, reply: Form<'a>) -> bool {
    match request.elements().zip(reply.elements()) {
        Some((request, reply)) => {
            request.len() == reply.len()
                && request.zip(reply).all(|(request, reply)| completes(request, reply))
        }
        None => request.is_nil() || request == reply,
    }
}
