//! Reads a `[]porcupine.Operation` as Go's `encoding/json` writes it: one object per operation, with both of
//! its times.
//!
//! ```json
//! [{"ClientId":0,"Input":{"Op":"put","Key":"x","Value":"1"},"Call":10,"Output":{},"Return":20},
//!  {"ClientId":1,"Input":{"Op":"get","Key":"x"},"Call":30,"Output":{"Value":"1"},"Return":40}]
//! ```
//!
//! Porcupine leaves the input and the output to the model of each test. This module understands the fields of
//! Porcupine's example, a key-value store. Any other field could change what an operation means, so it is an
//! error.

use evidence::history::Edn;
use evidence::history::json::Malformed;
use rustc_hash::FxHashMap;

use super::edn::{EdnReader, Notation, Unreadable};
use super::rows::{Row, RowKind, RowList, Stamp};

const EXPECTED: &str = r#"expected operations such as {"ClientId":0,"Input":{"Op":"get","Key":"x"},"Call":10,"Output":{"Value":"1"},"Return":20}; convert those of other models to events, as in checkers/HISTORY.md"#;

/// An operation of the file.
struct Operation {
    line: usize,
    client: i128,
    function: String,
    key: Edn,
    request: Edn,
    call: i64,
    /// The time of the response, if there was one.
    returned: Option<i64>,
    reply: Edn,
    error: Option<Edn>,
}

/// Returns whether a JSON text begins with an operation of Porcupine, and not with an event of Jepsen.
pub(super) fn begins_with_operation(text: &str) -> bool {
    let mut reader = EdnReader::new(text, Notation::Json);
    let Ok((Edn::Map(entries), _)) = reader.open().and_then(|_| reader.inner_form()) else { return false };
    let has = |wanted: &str| entries.iter().any(|(name, _)| name.name().eq_ignore_ascii_case(wanted));
    !has("type") && (has("input") || has("output") || has("call"))
}

/// The operations of a file so far, which may be in any order.
pub(super) struct OperationList {
    file: String,
    operations: Vec<Operation>,
    /// The bracket that closes the open array, if there is one. `None` before the first operation.
    closing: Option<Option<char>>,
}

impl OperationList {
    pub(super) fn new(file: &str) -> OperationList {
        OperationList { file: file.to_owned(), operations: Vec::new(), closing: None }
    }

    /// Reads a part of the file, like [`RowList::read_maps`]. Any operation may be missing from a file that
    /// was cut short, so that is an error.
    pub(super) fn read(&mut self, text: &str, line: usize, is_last: bool) -> Result<usize, Malformed> {
        let mut reader = EdnReader::at_line(text, Notation::Json, line);
        loop {
            let used = text.len() - reader.rest().len();
            let (line, problem) = match self.next_form(&mut reader) {
                Ok(None) => return Ok(text.len()),
                Ok(Some((line, form))) => match operation(line, &form) {
                    Ok(operation) => {
                        self.operations.push(operation);
                        continue;
                    }
                    Err(problem) => (line, format!("{problem}; {EXPECTED}")),
                },
                Err(error) if error.unfinished_since.is_some() && !is_last => return Ok(used),
                Err(error) => (error.line, format!("not JSON: {}", error.problem)),
            };
            return Err(Malformed { file: self.file.clone(), line, field: None, problem });
        }
    }

    /// Returns the next element of the array, or the next of the objects that follow each other, with its
    /// line.
    fn next_form(&mut self, reader: &mut EdnReader<'_>) -> Result<Option<(usize, Edn)>, Unreadable> {
        let mut closing = match self.closing {
            Some(closing) => closing,
            None => reader.open()?,
        };
        if let Some(bracket) = closing
            && reader.accept(bracket)?
        {
            closing = None;
        }

        let has_ended = reader.at_end()? && closing.is_none();
        let form = if has_ended { None } else { Some((reader.line(), reader.inner_form()?.0)) };
        self.closing = Some(closing);
        Ok(form)
    }

    /// Returns the events of all operations, in the order of their times.
    pub(super) fn into_rows(self) -> Result<RowList, Malformed> {
        rows(self.operations, &self.file)
    }
}

fn rows(mut operations: Vec<Operation>, file: &str) -> Result<RowList, Malformed> {
    let malformed = |line, problem| Malformed { file: file.to_owned(), line, field: None, problem };
    operations.sort_by_key(|operation| operation.call);
    let origin = operations.first().map_or(0, |first| first.call);
    let is_too_late =
        |operation: &&Operation| operation.returned.unwrap_or(operation.call).checked_sub(origin).is_none();
    if let Some(late) = operations.iter().find(is_too_late) {
        return Err(malformed(late.line, "the times of the operations are more than 2^63 apart".to_owned()));
    }

    let mut rows = RowList::new(file, Notation::Edn);
    let mut events = Vec::new();
    let mut busy_until = FxHashMap::default();
    for (number, operation) in operations.iter().enumerate() {
        // Porcupine uses `ClientId` only for its picture, so the operations of one client may overlap. A
        // process must not.
        let ended = if operation.error.is_some() { None } else { operation.returned };
        let mut process = Edn::Text(format!("operation {number}"));
        if busy_until.get(&operation.client).is_none_or(|until| *until < operation.call) {
            busy_until.insert(operation.client, ended.unwrap_or(i64::MAX));
            process = Edn::Integer(operation.client);
        }
        let mut add = |time: i64, kind, value: &Edn, error: Option<&Edn>| {
            let [value, error, key] =
                [Some(value), error, Some(&operation.key)].map(|form| form.map(Edn::to_string));
            let row = Row {
                line: operation.line,
                index: None,
                client: None,
                kind,
                function: Some(rows.store.function(&operation.function)),
                values: rows.store.add([value.as_deref(), error.as_deref(), key.as_deref()]),
                time: Some(Stamp::Number(time - origin, 0)),
                is_final: false,
            };
            events.push((process.clone(), row));
        };
        add(operation.call, RowKind::Invoke, &operation.request, None);
        if let Some(returned) = operation.returned {
            // Only the model of the test knows whether an error means that the operation had no effect.
            let kind = if operation.error.is_some() { RowKind::Info } else { RowKind::Ok };
            add(returned, kind, &operation.reply, operation.error.as_ref());
        }
    }
    // The period of an operation includes both ends, so at equal times the invocations come first.
    events.sort_by_key(|(_, row)| (row.time.clone(), row.kind != RowKind::Invoke));
    for (process, row) in events {
        rows.add(process, row);
    }
    Ok(rows)
}

fn operation(line: usize, form: &Edn) -> Result<Operation, String> {
    let names = ["ClientId", "Input", "Call", "Output", "Return", "Metadata"];
    let [client, input, call, output, returned, _] = fields(form, "an operation", names)?;
    let [function, key, request] = fields(&input, "`Input`", ["Op", "Key", "Value"])?;
    let [reply, err, error] = match output {
        Edn::Map(_) => fields(&output, "`Output`", ["Value", "Err", "Error"])?,
        value => [value, Edn::Nil, Edn::Nil],
    };

    let Edn::Text(function) = function else {
        return Err(format!(
            "`Op` is {}, but only a name such as \"get\" says what the operation does",
            function.shown()
        ));
    };
    let function = function.to_ascii_lowercase();

    let time = |form: &Edn, name: &str| {
        form.integer()
            .and_then(|time| i64::try_from(time).ok())
            .ok_or(format!("`{name}` is not a whole number"))
    };
    let call = time(&call, "Call")?;
    let returned = (returned != Edn::Nil).then(|| time(&returned, "Return")).transpose()?;
    // Porcupine has no operations without a return, so tests give those that timed out the latest time.
    let returned = returned.filter(|&returned| returned != i64::MAX);
    if returned.is_some_and(|returned| returned < call) {
        return Err("`Return` is before `Call`; omit it if the operation never returned".to_owned());
    }

    // Go writes an unset string as "", which is also the content of a key that was never written.
    let set = |form: Edn| Some(form).filter(|form| *form != Edn::Nil && form.word() != Some(""));
    let is_read = matches!(function.as_str(), "get" | "read");
    let request = if is_read { Edn::Nil } else { set(request).unwrap_or(Edn::Nil) };

    // The zero value of a type means that there was no error. `ErrNoKey` is the result of a read of an absent
    // key.
    let is_error = |error: &Edn| match error.word() {
        Some("" | "OK" | "false") => false,
        Some("ErrNoKey") => !is_read,
        _ => !matches!(error, Edn::Nil | Edn::Integer(0)),
    };

    Ok(Operation {
        line,
        client: client.integer().unwrap_or(0),
        function,
        key,
        request,
        call,
        returned,
        reply: set(reply).unwrap_or(Edn::Nil),
        error: [err, error].into_iter().find(is_error),
    })
}

/// Returns these fields of an object; nil for a missing one. Like Go, it ignores the case of their names.
fn fields<const N: usize>(form: &Edn, what: &str, names: [&str; N]) -> Result<[Edn; N], String> {
    let Edn::Map(entries) = form else { return Err(format!("{what} is {}, not an object", form.shown())) };
    let mut values = [const { Edn::Nil }; N];
    for (name, value) in entries {
        let plain = name.name().replace('_', "");
        let Some(position) = names.iter().position(|known| known.eq_ignore_ascii_case(&plain)) else {
            return Err(format!("{what} has the unknown field {}", name.shown()));
        };
        values[position] = value.clone();
    }
    Ok(values)
}
