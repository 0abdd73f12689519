//! Recognizes the format of a history and reads histories that other tools recorded.

mod edn;
mod pairing;
mod porcupine;
mod recording;
mod rows;

use std::io::{BufRead, Read};

use evidence::history::Edn;
use evidence::history::json::Malformed;

use edn::{EdnReader, Notation};
pub use recording::Recording;
pub(crate) use recording::{RecordedOperation, RecordedOutcome};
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
        let start = text.trim_start_matches('\u{feff}').trim_start();
        // The plan at the end of a header may contain any word.
        let first_line =
            start.lines().next().and_then(|line| line.split("\"plan\"").next()).unwrap_or_default();

        // The first key of an object is a string in JSON, and nearly always a keyword in EDN.
        let object = start.strip_prefix('[').unwrap_or(start).trim_start().strip_prefix('{');
        if object.is_some_and(|object| object.trim_start().starts_with('"')) {
            let has_header =
                start.starts_with('{') && first_line.contains("\"kind\"") && !first_line.contains("\"type\"");
            if has_header {
                Format::JsonLines
            } else if porcupine::begins_with_operation(start) {
                Format::Porcupine
            } else {
                Format::Json
            }
        } else if begins_with_map(start) {
            Format::Edn
        } else if !start.starts_with(['{', '[', '(', '#', ';']) && text.lines().any(rows::is_log_line)
            || text
                .lines()
                .take(LOG_LINES)
                .any(|line| !line.starts_with(['{', ' ']) && rows::is_log_line(line))
        {
            Format::Log
        } else {
            Format::Edn
        }
    }
}

/// Returns whether a text begins with a map, or with a vector or list of maps.
fn begins_with_map(text: &str) -> bool {
    let mut reader = EdnReader::new(text, Notation::Edn);
    // The second call skips the tag of the first map.
    reader.open().and_then(|_| reader.open()).and_then(|_| reader.accept('{')) == Ok(true)
}

/// The number of lines in which a log must contain an event if it starts like EDN. The lines of some logs
/// start with a bracket.
const LOG_LINES: usize = 1_000;

/// The start of an export of the harness. The name of the workload follows, which determines what the system
/// promises. Other tools ignore this line, because it is a comment.
pub(crate) const WORKLOAD: &str = "; exported by harness from a history of the workload ";

/// The number of bytes that are read at a time, plus the rest of their last line. The first part shows the
/// format.
const PART_BYTES: u64 = 4 << 20;

impl Recording {
    /// Reads a history that another tool recorded, in any [`Format`] except the one of harness. The input is
    /// read in parts, and only the texts of the values are kept. `name` is the name of the file, which errors
    /// and findings contain.
    ///
    /// # Errors
    ///
    /// Fails at the first event that cannot be read. The error contains its line.
    pub fn read(input: &mut dyn BufRead, name: &str) -> Result<Recording, Malformed> {
        let malformed = |line, problem: &str| Malformed {
            file: name.to_owned(),
            line,
            field: None,
            problem: problem.to_owned(),
        };

        // Summing in a `u8` lets the compiler use vector instructions.
        let in_chunk =
            |chunk: &[u8]| chunk.iter().fold(0_u8, |sum, byte| sum.wrapping_add((*byte == b'\n').into()));
        let lines = |bytes: &[u8]| bytes.chunks(128).map(|chunk| usize::from(in_chunk(chunk))).sum::<usize>();

        let mut bytes = Vec::new();
        let mut line = 1;
        // The format and the rows so far, once the first event has been read.
        let mut begun = None;
        let mut workload = None;
        loop {
            // The part grows if one event is longer than it.
            let wanted = PART_BYTES.max(bytes.len() as u64);
            let read =
                input.take(wanted).read_to_end(&mut bytes).and_then(|_| input.read_until(b'\n', &mut bytes));
            let is_last = read.and_then(|_| Ok(input.fill_buf()?.is_empty()));
            let is_last = is_last.map_err(|error| malformed(line, &error.to_string()))?;

            let whole = std::str::from_utf8(&bytes).map_err(|error| {
                let problem = "not UTF-8 text; of the files of a Jepsen test, use history.edn or history.txt";
                malformed(line + lines(&bytes[..error.valid_up_to()]), problem)
            })?;
            let text = if begun.is_none() { whole.trim_start_matches('\u{feff}') } else { whole };
            if begun.is_none() && is_last && text.trim().is_empty() {
                return Err(malformed(
                    1,
                    "the file is empty; expected events such as {:process 0, :type :invoke, …}",
                ));
            }

            // The first event of a log can come after a long setup.
            if begun.is_none() && !is_last && Format::from_text(text) == Format::Edn && !begins_with_map(text)
            {
                continue;
            }

            // Porcupine's operations are in no order, so they are read at once.
            if begun.is_none() && Format::from_text(text) == Format::Porcupine {
                if is_last {
                    return Ok(pairing::pair(porcupine::read(text, name)?));
                }
                continue;
            }

            let (format, mut rows) = begun.take().unwrap_or_else(|| {
                workload =
                    text.strip_prefix(WORKLOAD).and_then(|rest| rest.lines().next()).map(str::to_owned);
                let format = Format::from_text(text);
                let is_json = matches!(format, Format::Json | Format::JsonLines);
                (format, RowList::new(name, if is_json { Notation::Json } else { Notation::Edn }))
            });

            let used = if format == Format::Log {
                rows.read_log(text, line)?
            } else {
                rows.read_maps(text, line, is_last)?
            };
            if is_last {
                return Ok(Recording { workload, ..pairing::pair(rows) });
            }

            // Drop the bytes that were used. An incomplete event stays for the next part.
            let used = used + whole.len() - text.len();
            line += lines(&bytes[..used]);
            bytes.drain(..used);
            begun = Some((format, rows));
        }
    }

    /// Reads a history from a text, like [`Recording::read`].
    ///
    /// # Errors
    ///
    /// Fails at the first event that cannot be read.
    pub fn parse(text: &str, name: &str) -> Result<Recording, Malformed> {
        Recording::read(&mut text.as_bytes(), name)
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
