//! Reads the rows of histories in the format of Jepsen and compatible tools. A row describes one event: a map in EDN or
//! JSON, or a line of Jepsen's `history.txt` or log.
//!
//! Tools write only the fields that they need, so a row can lack its process, its time or the name of its operation. The
//! module [`super::recording`] combines the rows to operations.

use super::edn::{Edn, Notation, Reader, Unreadable};
use crate::history::json::{Malformed, Warning};

/// One event of a file, before the event is interpreted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) line: usize,
    /// The position of the event in the history, if the tool recorded it.
    pub(crate) index: Option<i128>,
    pub(crate) client: Client,
    pub(crate) kind: Kind,
    /// The name of the operation, for example `read`.
    pub(crate) function: Option<String>,
    pub(crate) value: Edn,
    pub(crate) error: Option<Edn>,
    /// The key of the object, if the row has a separate field for the key.
    pub(crate) key: Option<Edn>,
    pub(crate) time: Option<Stamp>,
    /// Whether the event is marked as a part of the final reads.
    pub(crate) is_final: bool,
}

/// The time that a tool recorded for an event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stamp {
    /// A number of nanoseconds, and its fraction in units of 2⁻⁶⁴. A tool that writes fractions uses another unit, but
    /// only the order of the times affects a verdict.
    Number(i128, u64),
    /// A date, or another form whose order is not certain.
    Other(String),
}

impl Stamp {
    fn of(form: &Edn) -> Option<Stamp> {
        let number = form.word().and_then(|word| word.trim_end_matches('M').parse::<f64>().ok());
        Some(match (form, number) {
            (Edn::Nil, _) => return None,
            (Edn::Integer(time), _) => Stamp::Number(*time, 0),
            (_, Some(time)) => {
                Stamp::Number(time.floor() as i128, ((time - time.floor()) * 2_f64.powi(64)) as u64)
            }
            (_, None) => Stamp::Other(form.to_string()),
        })
    }

    /// Converts the time to a time of the history. In Jepsen's histories, a few events of the setup have negative times. A
    /// time that is too large cannot be a number of nanoseconds.
    pub(crate) fn nanoseconds(&self) -> Option<u64> {
        let &Stamp::Number(time, _) = self else { return None };
        u64::try_from(time.max(0)).ok().filter(|time| *time <= u64::MAX / 2)
    }
}

/// The origin of an event.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Client {
    /// The client process with this number or name.
    Named(Edn),
    /// A client process whose number was not recorded.
    Unnamed,
    /// The nemesis.
    Nemesis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    fn of(word: &str) -> Option<Kind> {
        match word {
            "invoke" => Some(Kind::Invoke),
            "ok" => Some(Kind::Ok),
            "fail" => Some(Kind::Fail),
            "info" => Some(Kind::Info),
            _ => None,
        }
    }
}

/// Creates an error about one field of a row.
pub(crate) fn malformed(file: &str, line: usize, field: &str, problem: impl Into<String>) -> Malformed {
    Malformed { file: file.to_owned(), line, field: Some(field.to_owned()), problem: problem.into() }
}

/// A form and its line.
pub(crate) type Located = (usize, Edn);

/// Reads the forms of a text with their lines. The forms follow each other directly, or they are the elements of one
/// vector or list. If the text ends inside the last form, the form is left out with a warning, because a program that is
/// killed writes an incomplete last line.
pub(crate) fn forms(
    text: &str,
    notation: Notation,
    file: &str,
) -> Result<(Vec<Located>, Vec<Warning>), Malformed> {
    let mut forms = Vec::new();
    match read_forms(text, notation, &mut forms) {
        Ok(()) => Ok((forms, Vec::new())),
        Err(error) => {
            let last_line = text.lines().count();
            if error.unfinished_since == Some(last_line) && !forms.is_empty() {
                return Ok((forms, vec![Warning::cut_short(file, last_line)]));
            }
            let line = error.unfinished_since.unwrap_or(error.line);
            let problem = format!("not {}: {}", notation.name(), error.problem);
            Err(Malformed { file: file.to_owned(), line, field: None, problem })
        }
    }
}

fn read_forms(text: &str, notation: Notation, forms: &mut Vec<Located>) -> Result<(), Unreadable> {
    let mut reader = Reader::new(text, notation);
    let closing = reader.open()?;
    loop {
        if let Some(closing) = closing
            && reader.accept(closing)?
        {
            if reader.at_end()? {
                return Ok(());
            }
            let problem = "unexpected text after the vector of events".to_owned();
            return Err(Unreadable { line: reader.line(), problem, unfinished_since: None });
        }
        match reader.next_form()? {
            Some(form) => forms.push(form),
            None if closing.is_some() => {
                let problem = "the vector of events is not closed".to_owned();
                let last_line = Some(text.lines().count());
                return Err(Unreadable { line: reader.line(), problem, unfinished_since: last_line });
            }
            None => return Ok(()),
        }
    }
}

/// Converts a map to a row.
pub(crate) fn row_of_map(file: &str, line: usize, form: &Edn) -> Result<Row, Malformed> {
    let Edn::Map(fields) = form else {
        let problem = format!(
            "`{}` is not an event; an event is a map such as {{:process 0, :type :invoke, …}}",
            form.shown()
        );
        return Err(Malformed { file: file.to_owned(), line, field: None, problem });
    };
    let mut row = Row {
        line,
        index: None,
        client: Client::Unnamed,
        kind: Kind::Info,
        function: None,
        value: Edn::Nil,
        error: None,
        key: None,
        time: None,
        is_final: false,
    };
    let (mut has_kind, mut has_value) = (false, false);
    for (name, value) in fields {
        match (name.word(), value) {
            (Some("type"), kind) => {
                row.kind = kind.word().and_then(Kind::of).ok_or_else(|| {
                    let problem =
                        format!("`{}` is not a type; expected :invoke, :ok, :fail or :info", kind.shown());
                    malformed(file, line, ":type", problem)
                })?;
                has_kind = true;
            }
            (Some("value"), _) if has_value => return Err(malformed(file, line, ":value", "occurs twice")),
            (Some("value"), value) => (row.value, has_value) = (value.with_sorted_maps(), true),
            (Some("process"), process) => row.client = client(process),
            (Some("f"), function) => row.function = function.word().map(str::to_owned),
            (Some("index"), Edn::Integer(index)) => row.index = Some(*index),
            (Some("time"), time) => row.time = Stamp::of(time),
            (Some("error" | "exception"), error) if *error != Edn::Nil => {
                row.error.get_or_insert_with(|| error.clone());
            }
            (Some("key"), key) if *key != Edn::Nil => row.key = Some(key.with_sorted_maps()),
            (Some("final?" | "final"), mark) => row.is_final = mark.word() == Some("true"),
            _ => {}
        }
    }
    if has_kind { Ok(row) } else { Err(malformed(file, line, ":type", "missing")) }
}

fn client(process: &Edn) -> Client {
    match process {
        Edn::Nil => Client::Unnamed,
        // The name of the nemesis is a keyword in EDN, and a string in JSON.
        name if name.word() == Some("nemesis") => Client::Nemesis,
        other => Client::Named(other.clone()),
    }
}

/// Returns whether this line of `history.txt` or of Jepsen's log contains an event.
pub(super) fn is_log_line(line: &str) -> bool {
    event_of_log(line).is_some()
}

/// An event in a line of text: the process, the type, the name of the operation, and the text after it.
struct LogEvent<'a> {
    process: &'a str,
    kind: Kind,
    function: &'a str,
    rest: &'a str,
}

/// Finds the event in a line of text: a process, a type and the name of an operation, in this order. The text before the
/// process differs between the versions of Jepsen. Returns `None` if the line contains no event.
fn event_of_log(line: &str) -> Option<LogEvent<'_>> {
    let mut words = Words { rest: line };
    let mut before = None;
    while let Some(word) = words.next() {
        if let (Some(kind), Some(process)) = (word.strip_prefix(':').and_then(Kind::of), before) {
            let function = words.next()?.strip_prefix(':')?;
            return Some(LogEvent { process, kind, function, rest: words.rest });
        }
        // Only a number or a keyword is a process. Other text before a type belongs to a message, or to a map.
        let is_process =
            (word.starts_with(':') && !matches!(word, ":type" | ":value")) || word.parse::<i64>().is_ok();
        before = is_process.then_some(word);
    }
    None
}

/// The words of a line, which are separated by whitespace.
struct Words<'a> {
    rest: &'a str,
}

impl<'a> Iterator for Words<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start();
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        let (word, rest) = text.split_at(end);
        self.rest = rest;
        (!word.is_empty()).then_some(word)
    }
}

/// Reads the events of Jepsen's `history.txt` or log. The order of the lines determines the order of the events, because
/// the rows contain no timestamps.
pub(super) fn from_log(text: &str, file: &str) -> Result<(Vec<Row>, Vec<Warning>), Malformed> {
    let mut rows = Vec::new();
    let mut lines = text.lines().enumerate().peekable();
    while let Some((index, line)) = lines.next() {
        let row = match event_of_log(line) {
            Some(event) => row_of_log(file, index + 1, &event),
            None if begins_like_event(line) => {
                let problem = "expected :invoke, :ok, :fail or :info, and then the operation as a keyword";
                Err(malformed(file, index + 1, ":type", problem))
            }
            None => continue,
        };
        match row {
            Ok(row) => rows.push(row),
            Err(_) if lines.peek().is_none() && !text.ends_with('\n') => {
                return Ok((rows, vec![Warning::cut_short(file, index + 1)]));
            }
            Err(malformed) => return Err(malformed),
        }
    }
    Ok((rows, Vec::new()))
}

/// Returns whether a line has a number and a keyword in its first columns, as the line of an event has.
fn begins_like_event(line: &str) -> bool {
    line.split_once("\t:").is_some_and(|(before, _)| {
        before.split_whitespace().next_back().is_some_and(|process| process.parse::<u32>().is_ok())
    })
}

fn row_of_log(file: &str, line: usize, event: &LogEvent<'_>) -> Result<Row, Malformed> {
    let mut reader = Reader::new(event.rest, Notation::Edn);
    let value = match reader.next_form() {
        Ok(form) => form.map_or(Edn::Nil, |(_, form)| form.with_sorted_maps()),
        Err(error) => return Err(malformed(file, line, ":value", format!("not EDN: {}", error.problem))),
    };
    // In a log line, the error follows the value as free text, or it replaces the value.
    let after_value = reader.rest().trim();
    let error = if after_value.is_empty() {
        matches!(value, Edn::Keyword(_)).then(|| value.clone())
    } else {
        Some(Edn::Text(after_value.to_owned()))
    };
    let client = match event.process.parse() {
        Ok(number) => Client::Named(Edn::Integer(number)),
        Err(_) => client(&Edn::Keyword(event.process.trim_start_matches(':').to_owned())),
    };
    let function = Some(event.function.to_owned());
    let kind = event.kind;
    Ok(Row {
        line,
        index: None,
        client,
        kind,
        function,
        value,
        error,
        key: None,
        time: None,
        is_final: false,
    })
}
