//! Reads the rows of histories in the format of Jepsen and compatible tools. A row describes one event: a map
//! in EDN or JSON, or a line of Jepsen's `history.txt` or log.
//!
//! Tools write only the fields that they need, so a row can lack its process, its time or the name of its
//! operation. The module [`super::pairing`] combines the rows to operations.

use evidence::history::Edn;
use evidence::history::json::{Malformed, Warning};
use rustc_hash::FxHashMap;

use super::edn::{EdnReader, Notation, Unreadable};
use super::forms::{Forms, Item, Node};
use super::recording::EventValues;

/// One event of a client, before the event is interpreted.
pub(super) struct Row {
    pub(super) line: usize,
    /// The position of the event in the history, if the tool recorded it.
    pub(super) index: Option<i64>,
    /// The position of the client process in [`RowList::clients`]; `None` if it was not recorded.
    pub(super) client: Option<u32>,
    pub(super) kind: RowKind,
    /// The position of the name of the operation in the words of the [`Forms`]; `None` if it was not
    /// recorded.
    pub(super) function: Option<u32>,
    pub(super) values: EventValues,
    pub(super) time: Option<Stamp>,
    /// Whether the event is marked as a part of the final reads.
    pub(super) is_final: bool,
}

/// The rows of a file so far.
pub(super) struct RowList {
    pub(super) file: String,
    pub(super) rows: Vec<Row>,
    notation: Notation,
    pub(super) forms: Forms,
    /// The numbers or names of the client processes.
    pub(super) clients: Vec<Edn>,
    positions: FxHashMap<Edn, u32>,
    /// The number of events, including those of the nemesis.
    events: usize,
    /// Whether the nemesis has an event of the type `ok`, as a client would.
    pub(super) has_nemesis_results: bool,
    pub(super) warnings: Vec<Warning>,
    /// The bracket that closes the vector of events, if there is one. `None` before the first event.
    closing: Option<Option<char>>,
    /// Whether the vector of events has ended.
    is_closed: bool,
    /// The length of the text from the start of the last map on.
    pub(super) rest_at_last_map: usize,
}

/// The time that a tool recorded for an event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stamp {
    /// A number of nanoseconds, and its fraction in units of 2⁻³². A tool that writes fractions uses another
    /// unit, but only the order of the times affects a verdict.
    Number(i64, u32),
    /// A date, or another form whose order is not certain.
    Other(Box<str>),
}

impl Stamp {
    fn from_form(form: &Edn) -> Option<Stamp> {
        let number = form.word().and_then(|word| word.trim_end_matches('M').parse::<f64>().ok());
        Some(match (form, number) {
            (Edn::Nil, _) => return None,
            (Edn::Integer(time), _) => Stamp::Number(i64::try_from(*time).unwrap_or(i64::MAX), 0),
            (_, Some(time)) => {
                Stamp::Number(time.floor() as i64, ((time - time.floor()) * 2_f64.powi(32)) as u32)
            }
            (_, None) => Stamp::Other(form.to_string().into()),
        })
    }

    /// Converts the time to a time of the history. In Jepsen's histories, a few events of the setup have
    /// negative times. A time that is too large cannot be a number of nanoseconds.
    pub(super) fn nanoseconds(&self) -> Option<u64> {
        let &Stamp::Number(time, _) = self else { return None };
        u64::try_from(time.max(0)).ok().filter(|time| *time < u64::MAX / 4)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowKind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl RowKind {
    fn from_word(word: &str) -> Option<RowKind> {
        match word {
            "invoke" => Some(RowKind::Invoke),
            "ok" => Some(RowKind::Ok),
            "fail" => Some(RowKind::Fail),
            "info" => Some(RowKind::Info),
            _ => None,
        }
    }
}

/// The reason why a part of a file cannot be read.
enum RowError {
    Syntax(Unreadable),
    /// The line, the field if the problem concerns one, and the problem.
    Event(usize, Option<&'static str>, String),
}

impl From<Unreadable> for RowError {
    fn from(unreadable: Unreadable) -> RowError {
        RowError::Syntax(unreadable)
    }
}

impl RowList {
    pub(super) fn new(file: &str, notation: Notation) -> RowList {
        RowList {
            file: file.to_owned(),
            rows: Vec::new(),
            notation,
            forms: Forms::default(),
            clients: Vec::new(),
            positions: FxHashMap::default(),
            events: 0,
            has_nemesis_results: false,
            warnings: Vec::new(),
            closing: None,
            is_closed: false,
            rest_at_last_map: 0,
        }
    }

    /// Reads the maps in a part of a file, which begins on the given line and does not end within a
    /// word. The maps follow each other directly, or they are the elements of one vector or list. Returns the
    /// number of bytes that were used. The rest is an incomplete event. At the end of the file, it is left
    /// out with a warning unless another event follows, because a program that is killed writes an incomplete
    /// event.
    pub(super) fn read_maps(&mut self, text: &str, line: usize, is_last: bool) -> Result<usize, Malformed> {
        let mut reader = EdnReader::at_line(text, self.notation, line);
        let last_line = || line + text.lines().count().saturating_sub(1);

        loop {
            let used = text.len() - reader.rest().len();
            let before = (self.rows.len(), self.events);
            let mut start = reader.line();
            let failure = match self.next_event(&mut reader, &mut start) {
                Ok(true) => continue,
                Ok(false) if is_last && self.closing.flatten().is_some() && !self.is_closed => {
                    start = last_line();
                    let problem = "the vector of events is not closed".to_owned();
                    RowError::Syntax(Unreadable { line: start, problem, unfinished_since: Some(start) })
                }
                Ok(false) => return Ok(text.len()),
                Err(failure) => failure,
            };

            let (line, field, problem) = match failure {
                RowError::Syntax(Unreadable { unfinished_since: Some(_), .. }) if !is_last => {
                    // The event continues in the next part, so undo its rows and leave its text unused.
                    self.rows.truncate(before.0);
                    self.events = before.1;
                    self.forms.unfinished.clear();
                    return Ok(used);
                }
                RowError::Syntax(Unreadable { unfinished_since: Some(_), .. })
                    if self.events > 0 && !text.lines().skip(start + 1 - line).any(begins_map) =>
                {
                    self.warnings.push(Warning::cut_short(&self.file, start));
                    return Ok(text.len());
                }
                RowError::Syntax(Unreadable { line, problem, unfinished_since }) => (
                    unfinished_since.map_or(line, |_| start),
                    None,
                    format!("not {}: {problem}", self.notation.name()),
                ),
                RowError::Event(line, field, problem) => (line, field, problem),
            };

            return Err(Malformed {
                file: self.file.clone(),
                line,
                field: field.map(str::to_owned),
                problem,
            });
        }
    }

    /// Reads a bracket or an event, and sets `start` to its line. Returns false at the end of the text.
    fn next_event(&mut self, reader: &mut EdnReader<'_>, start: &mut usize) -> Result<bool, RowError> {
        if reader.at_end()? {
            return Ok(false);
        }
        *start = reader.line();
        match self.closing {
            _ if self.is_closed => {
                Err(reader.unreadable("unexpected text after the vector of events".to_owned()))?;
            }
            None => self.closing = Some(reader.open()?),
            Some(Some(closing)) if reader.accept(closing)? => self.is_closed = true,
            Some(_) => self.read_map(reader, true)?,
        }
        Ok(true)
    }

    /// Reads one event field by field. Some files contain a whole test, with the events in its field
    /// `:history`.
    fn read_map(&mut self, reader: &mut EdnReader<'_>, can_be_test: bool) -> Result<(), RowError> {
        self.rest_at_last_map = reader.rest().len();
        reader.skip_tag()?;
        let line = reader.line();
        if !reader.accept('{')? {
            let form = reader.inner_tree()?.shown();
            let problem = format!(
                "`{form}` is not an event; an event is a map such as {{:process 0, :type :invoke, …}}"
            );
            return Err(RowError::Event(line, None, problem));
        }

        // A wrong field counts only if the map is complete, because the file can end in the middle of a
        // field.
        let mut wrong = None;
        let mut kind = None;
        let mut process = Edn::Nil;
        let mut function = None;
        let mut index = None;
        let mut time = None;
        let mut value = None;
        let mut error = Node::Nil;
        let mut key = Node::Nil;
        let mut is_final = false;
        let mut is_test = false;

        while let Some(name) = reader.key()? {
            if name == "history"
                && (can_be_test, self.events, kind) == (true, 0, None)
                && let Some(closing) = reader.open()?
            {
                while !reader.accept(closing)? {
                    self.read_map(reader, false)?;
                }
                is_test = true;
                continue;
            }

            let forms = &mut self.forms;
            match &*name {
                "type" => {
                    let item = reader.item(forms)?;
                    kind = item.word().and_then(RowKind::from_word);
                    if kind.is_none() && wrong.is_none() {
                        let shown = item.into_edn(forms).shown();
                        let problem =
                            format!("`{shown}` is not a type; expected :invoke, :ok, :fail or :info");
                        wrong = Some((":type", problem));
                    }
                }
                "process" => process = reader.item(forms)?.into_edn(forms),
                "f" => function = reader.item(forms)?.word().map(|word| forms.add_word(word)),
                "index" => {
                    if let Item::Integer(number) = reader.item(forms)? {
                        index = i64::try_from(number).ok();
                    }
                }
                "time" => time = Stamp::from_form(&reader.item(forms)?.into_edn(forms)),
                "value" => {
                    if value.replace(reader.node(forms)?).is_some() {
                        wrong = Some((":value", "occurs twice".to_owned()));
                    }
                }
                "error" | "exception" if error == Node::Nil => error = reader.node(forms)?,
                "key" => key = Some(reader.node(forms)?).filter(|node| *node != Node::Nil).unwrap_or(key),
                "final?" | "final" => match reader.item(forms)? {
                    Item::Nil => {}
                    mark => is_final = mark.word() == Some("true"),
                },
                "origin_ns" if self.events == 0 && kind.is_none() => {
                    let problem = "this is a history of the harness, which must have one JSON object on each \
                                   line; `jq -c '.[]'` converts an array, and `jq -c .` indented objects";
                    return Err(RowError::Event(line, None, problem.to_owned()));
                }
                _ => reader.skip_item()?,
            }
        }

        let wrong = wrong.or((kind.is_none() && !is_test).then(|| (":type", "missing".to_owned())));
        if let Some((field, problem)) = wrong {
            return Err(RowError::Event(line, Some(field), problem));
        }

        let Some(kind) = kind else { return Ok(()) };
        let values = EventValues { value: value.unwrap_or_default(), error, key };
        self.add(process, Row { line, index, client: None, kind, function, values, time, is_final });
        Ok(())
    }

    pub(super) fn add(&mut self, process: Edn, row: Row) {
        self.events += 1;
        // The name of the nemesis is a keyword in EDN, and a string in JSON.
        if process.word() == Some("nemesis") {
            self.has_nemesis_results |= row.kind == RowKind::Ok;
            return;
        }
        let client = (process != Edn::Nil).then(|| {
            *self.positions.entry(process).or_insert_with_key(|process| {
                self.clients.push(process.clone());
                self.clients.len() as u32 - 1
            })
        });
        self.rows.push(Row { client, ..row });
    }

    /// Returns the line of the first event in which U+FFFD may stand for invalid bytes. The text of an error
    /// does not count.
    pub(super) fn first_line_with_replacement(&self) -> Option<usize> {
        let has_replacement = |row: &&Row| {
            let [value, key] = [row.values.value, row.values.key].map(|node| self.forms.get(node).to_edn());
            let process = row.client.map(|client| self.clients[client as usize].clone());
            let mut forms = [Some(value), Some(key), process].into_iter().flatten();
            forms.any(|form| form.to_string().contains(char::REPLACEMENT_CHARACTER))
        };
        self.rows.iter().find(has_replacement).map(|row| row.line)
    }

    /// Reads the events in a part of Jepsen's `history.txt` or log, like [`RowList::read_maps`]. The order of
    /// the lines determines the order of the events, because they have no timestamps.
    pub(super) fn read_log(&mut self, text: &str, first_line: usize) -> Result<(), Malformed> {
        for (line, content) in (first_line..).zip(text.split_inclusive('\n')) {
            // A crash can leave zeros, and a careless `cat` can append UTF-16 or compressed data.
            if content.chars().take(4).any(|character| character == '\0') {
                let text = "the text ends here, and binary data follows, which was ignored".to_owned();
                self.warnings.push(Warning { text, ..Warning::cut_short(&self.file, line) });
                break;
            }

            // Even a line that can be read may lack the end of its value.
            if !content.ends_with('\n') {
                if is_log_line(content) || begins_like_event(content) {
                    self.warnings.push(Warning::cut_short(&self.file, line));
                }
                break;
            }

            let (field, problem) = match event_of_log(content).map(|event| self.add_from_log(line, &event)) {
                Some(Err(error)) => (":value", format!("not EDN: {}", error.problem)),
                None if begins_like_event(content) => (
                    ":type",
                    "expected :invoke, :ok, :fail or :info, and then the operation as a keyword".to_owned(),
                ),
                Some(Ok(())) | None => continue,
            };
            return Err(Malformed { file: self.file.clone(), line, field: Some(field.to_owned()), problem });
        }
        Ok(())
    }

    fn add_from_log(&mut self, line: usize, event: &LogEvent<'_>) -> Result<(), Unreadable> {
        let mut reader = EdnReader::new(event.rest, Notation::Edn);
        let value = if reader.at_end()? { Node::Nil } else { reader.node(&mut self.forms)? };

        // In a log line, the error follows the value as free text, or it replaces the value.
        let error = match (reader.rest().trim(), value) {
            ("", Node::Keyword(_)) => value,
            ("", _) => Node::Nil,
            (text, _) => Node::Text(self.forms.add_word(text)),
        };

        let values = EventValues { value, error, key: Node::Nil };
        let name = || Edn::Keyword(event.process.trim_start_matches(':').to_owned());
        let kind = event.kind;
        let function = Some(self.forms.add_word(event.function));
        let row =
            Row { line, index: None, client: None, kind, function, values, time: None, is_final: false };
        self.add(event.process.parse().map_or_else(|_| name(), Edn::Integer), row);
        Ok(())
    }
}

fn begins_map(line: &str) -> bool {
    line.trim_start().starts_with(['{', '#'])
}

/// Returns whether this line of `history.txt` or of Jepsen's log contains an event.
pub(super) fn is_log_line(line: &str) -> bool {
    event_of_log(line).is_some()
}

/// An event in a line of text: the process, the type, the name of the operation, and the text after it.
struct LogEvent<'a> {
    process: &'a str,
    kind: RowKind,
    function: &'a str,
    rest: &'a str,
}

/// Finds the event in a line of text: a process, a type and the name of an operation, in this order. The text
/// before the process differs between the versions of Jepsen. Returns `None` if the line contains no event.
fn event_of_log(line: &str) -> Option<LogEvent<'_>> {
    let mut words = LineWords { rest: line };
    let mut before = None;
    while let Some(word) = words.next() {
        if let (Some(kind), Some(process)) = (word.strip_prefix(':').and_then(RowKind::from_word), before) {
            let function = words.next()?.strip_prefix(':')?;
            return Some(LogEvent { process, kind, function, rest: words.rest });
        }
        // Only a number or a keyword is a process. Other text before a type belongs to a message, or to a
        // map.
        let is_process =
            (word.starts_with(':') && !matches!(word, ":type" | ":value")) || word.parse::<i64>().is_ok();
        before = is_process.then_some(word);
    }
    None
}

/// The words of a line, which are separated by whitespace.
struct LineWords<'a> {
    rest: &'a str,
}

impl<'a> Iterator for LineWords<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start();
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        let (word, rest) = text.split_at(end);
        self.rest = rest;
        (!word.is_empty()).then_some(word)
    }
}

/// Returns whether a line has a number and a keyword in its first columns, as the line of an event has.
fn begins_like_event(line: &str) -> bool {
    line.split_once("\t:").is_some_and(|(before, _)| {
        before.split_whitespace().next_back().is_some_and(|process| process.parse::<u32>().is_ok())
    })
}
