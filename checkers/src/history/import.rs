//! Recognizes the format of a history and reads histories that other tools recorded.

use super::edn::{Edn, Notation, Reader};

use super::rows::{self, Row};
use super::{History, Recording};
use crate::history::json::{Malformed, Warning};
use crate::judge;

/// A file format for histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The format of harness: JSON lines with a header, specified in `HISTORY.md`.
    JsonLines,
    /// Jepsen's operations in EDN: one map per event. The maps follow each other directly or are the elements of a vector
    /// or list.
    Edn,
    /// The same operations in JSON: one object per event. The objects follow each other or are the elements of an array.
    Json,
    /// Jepsen's `history.txt` and `jepsen.log`: one line per event, between lines without events.
    Log,
}

impl Format {
    /// Returns the format of a text. If no format fits, returns [`Format::Edn`], whose reader then reports what is wrong
    /// with the file.
    pub fn of(text: &str) -> Format {
        let start = text.trim_start_matches('\u{feff}').trim_start();
        let first_line = start.lines().next().unwrap_or_default();
        // The first key of an object is a string in JSON, and nearly always a keyword in EDN.
        let object = start.strip_prefix('[').unwrap_or(start).trim_start().strip_prefix('{');
        if object.is_some_and(|object| object.trim_start().starts_with('"')) {
            let has_header =
                start.starts_with('{') && first_line.contains("\"kind\"") && !first_line.contains("\"type\"");
            if has_header { Format::JsonLines } else { Format::Json }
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
    let mut reader = Reader::new(text, Notation::Edn);
    // The second call skips the tag of the first map.
    reader.open().and_then(|_| reader.open()).and_then(|_| reader.accept('{')) == Ok(true)
}

/// The number of lines in which a log must contain an event if it starts like EDN. The lines of some logs start with a
/// bracket.
const LOG_LINES: usize = 1_000;

/// The start of an export of the harness. The name of the workload follows, which determines what the system promises. Other
/// tools ignore this line, because it is a comment.
pub(super) const WORKLOAD: &str = "; exported by harness from a history of the workload ";

impl Recording {
    /// Reads a history that another tool recorded, in any [`Format`] except the one of harness. `name` is the name of the
    /// file, which errors and findings contain.
    ///
    /// # Errors
    ///
    /// Fails at the first event that cannot be read. The error contains its line.
    pub fn parse(text: &str, name: &str) -> Result<Recording, Malformed> {
        let notation = match Format::of(text) {
            Format::Log => {
                let (rows, warnings) = rows::from_log(text, name)?;
                return Ok(Recording::of_rows(name, rows, warnings));
            }
            Format::Json | Format::JsonLines => Notation::Json,
            Format::Edn => Notation::Edn,
        };
        let (forms, warnings) = rows::forms(text, notation, name)?;
        let recording = Recording::of_forms(name, &forms, warnings)?;
        let workload = text.strip_prefix(WORKLOAD).and_then(|rest| rest.lines().next());
        Ok(Recording { workload: workload.map(str::to_owned), ..recording })
    }

    /// Reads a history from its events, each with its line.
    fn of_forms(name: &str, forms: &[(usize, Edn)], warnings: Vec<Warning>) -> Result<Recording, Malformed> {
        // Some files contain a whole test or analysis, with the events in the field `:history`.
        if let [(line, test)] = forms
            && test.get("type").is_none()
            && let Some(events) = test.get("history").and_then(Edn::elements)
        {
            let events: Vec<(usize, Edn)> = events.iter().map(|event| (*line, event.clone())).collect();
            return Recording::of_forms(name, &events, warnings);
        }
        let rows = forms.iter().map(|(line, form)| rows::row_of_map(name, *line, form));
        let rows = rows.collect::<Result<Vec<Row>, Malformed>>()?;
        Ok(Recording::of_rows(name, rows, warnings))
    }
}

impl History {
    /// Reads a history in any supported [`Format`]. The operations of a history that another tool recorded determine the
    /// model. `name` is the name of the file, which errors and findings contain.
    ///
    /// # Errors
    ///
    /// Fails at the first event that cannot be read. The error contains its line.
    pub fn parse_any(text: &str, name: &str) -> Result<(History, Vec<Warning>), Malformed> {
        if Format::of(text) == Format::JsonLines {
            return History::parse(text, name);
        }
        let recording = Recording::parse(text, name)?;
        let (history, _) = judge::history(&recording, judge::ModelName::of(&recording), None);
        Ok((history, recording.warnings))
    }
}
