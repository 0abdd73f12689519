//! Compares what the nodes of two stepped runs have written to standard output and standard error.
//!
//! The hashes in the steps decide, because they have times, and a valid run deletes its long logs. The log
//! files only provide the line to quote.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use evidence::history::{NodeId, Time};
use serde::Serialize;

use crate::os::untrusted;
use crate::results::argument::Record;
use crate::results::run_dir::RunDir;
use crate::results::steps::StepRecord;

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Logs {
    /// The record has no steps.
    NotCompared,
    Same,
    /// This node is the first to log something else.
    Different {
        node: NodeId,
        line: Option<LogLine>,
    },
}

/// The first line of a log file that differs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LogLine {
    /// The file, relative to the run directory.
    pub file: PathBuf,
    pub number: usize,
    /// The line in the record and in the replay; `None` if that file has ended.
    pub recorded: Option<String>,
    pub replayed: Option<String>,
}

/// A run and its steps.
type Run<'a> = (&'a Record, &'a [StepRecord]);

/// Compares the output before `end`.
pub(super) fn compare(recorded: Run<'_>, replayed: Run<'_>, end: Time) -> Logs {
    let one = with_output(recorded, end);
    let other = with_output(replayed, end);
    let equal =
        one.iter().zip(&other).take_while(|(a, b)| a.node == b.node && a.log_hash == b.log_hash).count();
    let next = one.get(equal).into_iter().chain(other.get(equal));
    match next.min_by_key(|step| step.at_ns) {
        Some(step) => Logs::Different { node: step.node, line: quote(recorded.0, replayed.0, step.node) },
        None => Logs::Same,
    }
}

fn with_output((record, steps): Run<'_>, end: Time) -> Vec<&StepRecord> {
    let history = &record.evidence.history;
    steps.iter().filter(|step| !step.log_hash.is_empty() && history.time_of(step.at_ns) < end).collect()
}

/// Returns the first line that differs in the logs of a node, if both runs still have them.
fn quote(recorded: &Record, replayed: &Record, node: NodeId) -> Option<LogLine> {
    let recorded = recorded.run.as_ref()?;
    let replayed = replayed.run.as_ref()?;
    let mut found = Vec::new();
    for path in recorded.logs(node).iter().take(2) {
        found.extend(first_other_line(recorded, replayed, path.strip_prefix(recorded.path()).ok()?));
    }
    // A log of the replay may be shorter only because that was stopped, so any other difference says more.
    found.into_iter().min_by_key(|line| line.replayed.is_none())
}

fn first_other_line(recorded: &RunDir, replayed: &RunDir, file: &Path) -> Option<LogLine> {
    let mut one = lines(recorded, file)?;
    let mut other = lines(replayed, file)?;
    let mut number = 1;
    loop {
        match (one.next(), other.next()) {
            (None, None) => return None,
            (recorded, replayed) if recorded == replayed => number += 1,
            (recorded, replayed) => {
                return Some(LogLine { file: file.to_owned(), number, recorded, replayed });
            }
        }
    }
}

fn lines(run: &RunDir, file: &Path) -> Option<impl Iterator<Item = String>> {
    let file = untrusted::open(run.path(), &run.path().join(file)).ok()?;
    let lines = BufReader::new(file).split(b'\n').map_while(Result::ok);
    Some(lines.map(|line| String::from_utf8_lossy(&line).into_owned()))
}
