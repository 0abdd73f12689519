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
use super::forms::{Form, Forms, Item, Node};
use super::recording::EventValues;
use super::rows::{Row, RowKind, RowList, Stamp};

const EXPECTED: &str = r#"expected operations such as {"ClientId":0,"Input":{"Op":"get","Key":"x"},"Call":10,"Output":{"Value":"1"},"Return":20}; convert those of other models to events, as `harness list docs HISTORY.md` describes"#;

/// An operation of the file.
struct Operation {
    line: usize,
    client: i128,
    /// The position of the name in the words of the [`Forms`].
    function: u32,
    key: Node,
    request: Node,
    call: i64,
    /// The time of the response, if there was one.
    returned: Option<i64>,
    reply: Node,
    error: Node,
}

/// The reason why an operation cannot be read.
enum OperationError {
    Syntax(Unreadable),
    Content(String),
}

impl From<Unreadable> for OperationError {
    fn from(unreadable: Unreadable) -> OperationError {
        OperationError::Syntax(unreadable)
    }
}

/// Returns whether a JSON text begins with an operation of Porcupine, and not with an event of Jepsen.
pub(super) fn begins_with_operation(text: &str) -> bool {
    let Some(Edn::Map(entries)) = first_object(text) else { return false };
    let has = |wanted: &str| entries.iter().any(|(name, _)| name.name().eq_ignore_ascii_case(wanted));
    !has("type") && (has("input") || has("output") || has("call"))
}

/// Returns the first object of a JSON text, which may be an element of an array.
pub(super) fn first_object(text: &str) -> Option<Edn> {
    let mut reader = EdnReader::new(text, Notation::Json);
    reader.open().and_then(|_| reader.inner_tree()).ok()
}

/// The operations of a file so far, which may be in any order.
pub(super) struct OperationList {
    /// The rows stay empty until all operations are known.
    rows: RowList,
    operations: Vec<Operation>,
    /// The bracket that closes the open array, if there is one. `None` before the first operation.
    closing: Option<Option<char>>,
}

impl OperationList {
    pub(super) fn new(file: &str) -> OperationList {
        OperationList { rows: RowList::new(file, Notation::Json), operations: Vec::new(), closing: None }
    }

    /// Reads a part of the file, like [`RowList::read_maps`]. Any operation may be missing from a file that
    /// was cut short, so that is an error.
    pub(super) fn read(&mut self, text: &str, line: usize, is_last: bool) -> Result<usize, Malformed> {
        let mut reader = EdnReader::at_line(text, Notation::Json, line);
        loop {
            let used = text.len() - reader.rest().len();
            let mut start = reader.line();
            let (line, problem) = match self.read_next(&mut reader, &mut start) {
                Ok(true) => continue,
                Ok(false) => return Ok(text.len()),
                Err(OperationError::Content(problem)) => (start, format!("{problem}; {EXPECTED}")),
                Err(OperationError::Syntax(error)) if error.unfinished_since.is_some() && !is_last => {
                    self.rows.forms.unfinished.clear();
                    return Ok(used);
                }
                Err(OperationError::Syntax(error)) => (error.line, format!("not JSON: {}", error.problem)),
            };
            return Err(Malformed { file: self.rows.file.clone(), line, field: None, problem });
        }
    }

    /// Reads the next element of the array, or the next of the objects that follow each other, and sets
    /// `start` to its line. Returns false at the end of the text.
    fn read_next(&mut self, reader: &mut EdnReader<'_>, start: &mut usize) -> Result<bool, OperationError> {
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
        if !has_ended {
            *start = reader.line();
            let fields = Fields::read(reader, &mut self.rows.forms)?;
            let operation = fields.operation(*start, &mut self.rows.forms);
            self.operations.push(operation.map_err(OperationError::Content)?);
        }
        self.closing = Some(closing);
        Ok(!has_ended)
    }

    /// Returns the events of all operations, in the order of their times.
    pub(super) fn into_rows(self) -> Result<RowList, Malformed> {
        add_rows(self.operations, self.rows)
    }
}

fn add_rows(mut operations: Vec<Operation>, mut rows: RowList) -> Result<RowList, Malformed> {
    let malformed = |line, problem| Malformed { file: rows.file.clone(), line, field: None, problem };
    operations.sort_by_cached_key(|operation| operation.call);
    let origin = operations.first().map_or(0, |first| first.call);
    let is_too_late =
        |operation: &&Operation| operation.returned.unwrap_or(operation.call).checked_sub(origin).is_none();
    if let Some(late) = operations.iter().find(is_too_late) {
        return Err(malformed(late.line, "the times of the operations are more than 2^63 apart".to_owned()));
    }

    // Porcupine uses `ClientId` only for its picture, so the operations of one client may overlap. A process
    // must not.
    let mut busy_until = FxHashMap::default();
    let mut overlaps = vec![false; operations.len()];
    let mut events = Vec::with_capacity(2 * operations.len());
    for (number, operation) in operations.iter().enumerate() {
        overlaps[number] = busy_until.get(&operation.client).is_some_and(|until| *until >= operation.call);
        if !overlaps[number] {
            let ended = operation.returned.filter(|_| operation.error == Node::Nil);
            busy_until.insert(operation.client, ended.unwrap_or(i64::MAX));
        }
        events.push((operation.call, false, number));
        events.extend(operation.returned.map(|returned| (returned, true, number)));
    }

    // The period of an operation includes both ends, so at equal times the invocations come first.
    events.sort();
    rows.rows.reserve(events.len());
    for (time, is_return, number) in events {
        let Operation { line, client, function, key, request, reply, error, .. } = operations[number];
        let (kind, value, error) = match (is_return, error) {
            (false, _) => (RowKind::Invoke, request, Node::Nil),
            (true, Node::Nil) => (RowKind::Ok, reply, error),
            // Only the model of the test knows whether an error means that the operation had no effect.
            (true, _) => (RowKind::Info, reply, error),
        };
        let process = if overlaps[number] {
            Edn::Text(format!("operation {number}").into())
        } else {
            Edn::Integer(client)
        };
        let row = Row {
            line,
            index: None,
            client: None,
            kind,
            function: Some(function),
            values: EventValues { value, error, key },
            time: Some(Stamp::Number(time - origin, 0)),
            is_final: false,
        };
        rows.add(process, row);
    }
    Ok(rows)
}

/// The fields of an operation as they were recorded. A missing one is nil.
#[derive(Default)]
struct Fields {
    client: Option<i128>,
    call: Option<i64>,
    /// `Some(None)` if the field is not a whole number.
    returned: Option<Option<i64>>,
    /// `Op`, `Key` and `Value`.
    input: Option<[Node; 3]>,
    /// `Value`, `Err` and `Error`.
    output: [Node; 3],
}

impl Fields {
    fn read(reader: &mut EdnReader<'_>, forms: &mut Forms) -> Result<Fields, OperationError> {
        const WHAT: &str = "an operation";
        let names = ["ClientId", "Input", "Call", "Output", "Return", "Metadata"];
        let time = |item| if let Item::Integer(time) = item { i64::try_from(time).ok() } else { None };

        let mut fields = Fields::default();
        open_object(reader, WHAT)?;
        while let Some(position) = next_field(reader, WHAT, &names)? {
            match names[position] {
                "ClientId" => fields.client = reader.item(forms)?.into_edn(forms).integer(),
                "Call" => fields.call = time(reader.item(forms)?),
                "Return" => match reader.item(forms)? {
                    Item::Nil => {}
                    item => fields.returned = Some(time(item)),
                },
                "Input" => {
                    open_object(reader, "`Input`")?;
                    fields.input = Some(values(reader, forms, "`Input`", ["Op", "Key", "Value"])?);
                }
                "Output" if reader.accept('{')? => {
                    fields.output = values(reader, forms, "`Output`", ["Value", "Err", "Error"])?;
                }
                "Output" => fields.output[0] = reader.node(forms)?,
                _ => reader.skip_item()?,
            }
        }
        Ok(fields)
    }

    fn operation(self, line: usize, forms: &mut Forms) -> Result<Operation, String> {
        let [function, key, request] = self.input.ok_or("`Input` is nil, not an object")?;
        let [reply, err, error] = self.output;

        let Node::Text(mut function) = function else {
            return Err(format!(
                "`Op` is {}, but only a name such as \"get\" says what the operation does",
                forms.get(function).shown()
            ));
        };
        if forms.word(function).bytes().any(|byte| byte.is_ascii_uppercase()) {
            function = forms.add_word(&forms.word(function).to_ascii_lowercase());
        }

        let call = self.call.ok_or("`Call` is not a whole number")?;
        let returned = self.returned.map(|time| time.ok_or("`Return` is not a whole number")).transpose()?;
        // Porcupine has no operations without a return, so tests give those that timed out the latest time.
        let returned = returned.filter(|&returned| returned != i64::MAX);
        if returned.is_some_and(|returned| returned < call) {
            return Err("`Return` is before `Call`; omit it if the operation never returned".to_owned());
        }

        // Go writes an unset string as "", which is also the content of a key that was never written.
        let set = |node| if forms.get(node).word() == Some("") { Node::Nil } else { node };
        let is_read = matches!(forms.word(function), "get" | "read");
        let request = if is_read { Node::Nil } else { set(request) };
        let reply = set(reply);
        let error = [err, error].into_iter().find(|&error| is_error(forms.get(error), is_read));

        Ok(Operation {
            line,
            client: self.client.unwrap_or(0),
            function,
            key,
            request,
            call,
            returned,
            reply,
            error: error.unwrap_or_default(),
        })
    }
}

/// The zero value of a type means that there was no error. `ErrNoKey` is the result of a read of an absent
/// key.
fn is_error(error: Form<'_>, is_read: bool) -> bool {
    match error.word() {
        Some("" | "OK" | "false") => false,
        Some("ErrNoKey") => !is_read,
        _ => !error.is_nil() && error.integer() != Some(0),
    }
}

fn open_object(reader: &mut EdnReader<'_>, what: &str) -> Result<(), OperationError> {
    if reader.accept('{')? {
        return Ok(());
    }
    Err(OperationError::Content(format!("{what} is {}, not an object", reader.inner_tree()?.shown())))
}

/// Reads the name of the next field of an object, and returns its position in `names`. Like Go, it ignores
/// the case. Returns `None` at the end of the object.
fn next_field(
    reader: &mut EdnReader<'_>,
    what: &str,
    names: &[&str],
) -> Result<Option<usize>, OperationError> {
    let Some(name) = reader.key()? else { return Ok(None) };
    let find = |name: &str| names.iter().position(|known| known.eq_ignore_ascii_case(name));
    let exact = names.iter().position(|known| *known == name);
    match exact.or_else(|| find(&name.replace('_', ""))) {
        None => {
            let name = Edn::Text(name.into()).shown();
            Err(OperationError::Content(format!("{what} has the unknown field {name}")))
        }
        position => Ok(position),
    }
}

/// Reads the fields of an open object, and returns them in the order of `names`.
fn values(
    reader: &mut EdnReader<'_>,
    forms: &mut Forms,
    what: &str,
    names: [&str; 3],
) -> Result<[Node; 3], OperationError> {
    let mut values = [Node::Nil; 3];
    while let Some(position) = next_field(reader, what, &names)? {
        values[position] = reader.node(forms)?;
    }
    Ok(values)
}
