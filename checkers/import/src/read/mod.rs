//! Recognizes the format of a history and reads histories that other tools recorded.

mod edn;
mod forms;
mod pairing;
mod porcupine;
mod recording;
mod rows;

use evidence::history::Edn;
use evidence::history::json::Malformed;
use evidence::text::input::{EVENT_BYTES_MAX, TextReader, count_lines, too_long};

use edn::{EdnReader, Notation};
pub(crate) use forms::Form;
pub use recording::Recording;
pub(crate) use recording::{Pair, RecordedOperation, RecordedOutcome};
use rows::RowList;

/// A file format for histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The format of harness: JSON lines with a header, specified in `HISTORY.md`.
    JsonLines,
    /// Jepsen's operations in EDN: one map per event. The maps follow each other directly or are the elements
    /// of a vector or list.
    Edn,
    /// The same operations in JSON: one object per event. The objects follow each other or are the elements
    /// of an array.
    Json,
    /// Porcupine's operations in JSON: one object per operation, with the times of its call and its return.
    Porcupine,
    /// Jepsen's `history.txt` and `jepsen.log`: one line per event, between lines without events.
    Log,
}

impl Format {
    /// Returns the format of a text. If no format fits, returns [`Format::Edn`], whose reader then reports
    /// what is wrong with the file.
    pub fn from_text(text: &str) -> Format {
        let start = text.trim_start();
        // The plan at the end of a header may contain any word.
        let first_object =
            start.split('}').next().and_then(|text| text.split("\"plan\"").next()).unwrap_or_default();

        // The first key of an object is a string in JSON, and nearly always a keyword in EDN.
        let object = start.strip_prefix('[').unwrap_or(start).trim_start().strip_prefix('{');
        if object.is_some_and(|object| object.trim_start().starts_with('"')) {
            let has_header = start.starts_with('{')
                && first_object.contains("\"kind\"")
                && first_object.contains("\"format\"")
                && !first_object.contains("\"type\"");
            if has_header {
                Format::JsonLines
            } else if porcupine::begins_with_operation(start) {
                Format::Porcupine
            } else {
                Format::Json
            }
        } else if begins_with_map(start) || is_binary(text) {
            Format::Edn
        } else if !start.starts_with(['{', '[', '(', '#', ';']) && text.lines().any(rows::is_log_line)
            || text.lines().any(|line| !line.starts_with(['{', ' ']) && rows::is_log_line(line))
        {
            // The lines of some logs start with a bracket, like EDN.
            Format::Log
        } else {
            Format::Edn
        }
    }
}

/// Returns whether the start of a file is long enough to show its format.
fn shows_format(start: &str) -> bool {
    match Format::from_text(start) {
        // The first event of a log can come after a long setup.
        Format::Edn => begins_with_map(start),
        // Only a complete object shows that it is not an operation of Porcupine.
        Format::Json => start.len() >= FIRST_OBJECT_BYTES_MAX || porcupine::first_object(start).is_some(),
        Format::JsonLines | Format::Porcupine | Format::Log => true,
    }
}

/// Returns whether a text begins with a map, or with a vector or list of maps.
fn begins_with_map(text: &str) -> bool {
    let mut reader = EdnReader::new(text, Notation::Edn);
    // The second call skips the tag of the first map.
    reader.open().and_then(|_| reader.open()).and_then(|_| reader.accept('{')) == Ok(true)
}

/// An archive contains the lines of its files too, but in any order, and the first one behind a header.
fn is_binary(text: &str) -> bool {
    text.lines().next().is_some_and(|line| line.contains('\0'))
}

const UNKNOWN_FORMAT: &str = "not a history in a known format, whose events look like {:process 0, :type :invoke, …}; \
    if this is an archive, or compressed with another program than gzip or zstd, unpack it first";

/// The start of an export of the harness. The name of the workload follows, which determines what the system
/// promises. Other tools ignore this line, because it is a comment.
pub(crate) const WORKLOAD: &str = "; exported by harness from a history of the workload ";

/// The number of bytes within which the first object of a JSON file must end to show the format. A longer one
/// is a whole test.
const FIRST_OBJECT_BYTES_MAX: usize = 4 << 20;

/// The number of bytes that are read at a time. A part of this size stays in the CPU cache.
const PART_BYTES: usize = 256 << 10;

/// The events that have been read so far.
enum Events {
    Maps(RowList),
    Log(RowList),
    Porcupine(porcupine::OperationList),
}

impl Events {
    fn new(format: Format, name: &str) -> Events {
        match format {
            Format::Json | Format::JsonLines => Events::Maps(RowList::new(name, Notation::Json)),
            Format::Edn => Events::Maps(RowList::new(name, Notation::Edn)),
            Format::Log => Events::Log(RowList::new(name, Notation::Edn)),
            Format::Porcupine => Events::Porcupine(porcupine::OperationList::new(name)),
        }
    }

    /// Reads the complete events of a text that begins on this line. Returns the number of bytes that were
    /// used, and the position at which the last event begins that is not complete.
    fn read(&mut self, text: &str, line: usize, is_last: bool) -> Result<(usize, usize), Malformed> {
        // A part must not end within a word. A whole array of JSON may be on one line.
        let brace = || text.rfind('}').filter(|_| !matches!(self, Events::Log(_)));
        let end = if is_last { text.len() } else { text.rfind('\n').or_else(brace).map_or(0, |at| at + 1) };
        let text = &text[..end];
        match self {
            Events::Maps(rows) => {
                let used = rows.read_maps(text, line, is_last)?;
                // A whole test is one map, but its events count one by one.
                Ok((used, used.max(end.saturating_sub(rows.rest_at_last_map))))
            }
            Events::Log(rows) => rows.read_log(text, line).map(|()| (end, end)),
            Events::Porcupine(operations) => operations.read(text, line, is_last).map(|used| (used, used)),
        }
    }

    fn into_rows(self) -> Result<RowList, Malformed> {
        match self {
            Events::Maps(rows) | Events::Log(rows) => Ok(rows),
            Events::Porcupine(operations) => operations.into_rows(),
        }
    }
}

impl Recording {
    /// Reads a history that another tool recorded, in any [`Format`] except the one of harness. Its `start`
    /// has been read already. The input is read in parts, and only the values are kept. `name`
    /// is the name of the file, which errors and findings contain.
    ///
    /// # Errors
    ///
    /// Fails at the first event that cannot be read. The error contains its line.
    pub fn read(mut input: TextReader<'_>, start: String, name: &str) -> Result<Recording, Malformed> {
        let malformed = |line, problem: &str| Malformed {
            file: name.to_owned(),
            line,
            field: None,
            problem: problem.to_owned(),
        };
        let mut read_more = |text: &mut String, line| {
            // The part grows if one event is longer than it.
            let wanted = PART_BYTES.max(text.len());
            input
                .append_to(text, wanted)
                .map_err(|error| malformed(line, &format!("cannot be read: {error}")))
        };

        let mut text = start;
        let mut is_last = read_more(&mut text, 1)?;
        while !is_last && text.len() <= EVENT_BYTES_MAX && !shows_format(&text) {
            is_last = read_more(&mut text, 1)?;
        }
        if is_last && text.trim().is_empty() {
            return Err(malformed(
                1,
                "the file is empty; expected events such as {:process 0, :type :invoke, …}",
            ));
        }

        let workload = text.strip_prefix(WORKLOAD).and_then(|rest| rest.lines().next()).map(str::to_owned);
        let format = Format::from_text(&text);
        let mut events = Events::new(format, name);
        if format == Format::Edn && !begins_with_map(&text) {
            // Only a history without events can still be read.
            let is_empty = is_last && events.read(&text, 1, true).is_ok();
            return if is_empty {
                Ok(pairing::pair(events.into_rows()?))
            } else {
                Err(malformed(1, UNKNOWN_FORMAT))
            };
        }

        let mut line = 1;
        loop {
            let (used, last_event) = events.read(&text, line, is_last)?;
            if is_last {
                break;
            }
            if text.len() - last_event > EVENT_BYTES_MAX {
                return Err(malformed(line + count_lines(&text.as_bytes()[..last_event]), &too_long()));
            }
            line += count_lines(&text.as_bytes()[..used]);
            text.drain(..used);
            is_last = read_more(&mut text, line)?;
        }

        drop(text);
        let rows = events.into_rows()?;
        if input.require_valid().is_err()
            && let Some(line) = rows.first_line_with_replacement()
        {
            return Err(malformed(
                line,
                "this event has bytes that are not UTF-8, so its value is not known; convert the file with `iconv`",
            ));
        }
        Ok(Recording { workload, ..pairing::pair(rows) })
    }

    /// Reads a history from a text, like [`Recording::read`].
    ///
    /// # Errors
    ///
    /// Fails at the first event that cannot be read.
    pub fn parse(text: &str, name: &str) -> Result<Recording, Malformed> {
        Recording::read(TextReader::new(text.as_bytes()), String::new(), name)
    }

    /// Adds the results of Jepsen's own checkers: the text of `results.edn`. A text that is not EDN is
    /// ignored, because the results are only shown beside the judgement.
    pub fn add_results(&mut self, text: &str) {
        self.results =
            EdnReader::new(text, Notation::Edn).next_form().ok().flatten().map(|(_, results)| results);
    }
}

/// Reads a text that consists of one value in EDN.
pub(crate) fn one_form(text: &str) -> Option<Edn> {
    let mut reader = EdnReader::new(text, Notation::Edn);
    let (_, form) = reader.next_form().ok()??;
    reader.at_end().ok()?.then_some(form)
}
