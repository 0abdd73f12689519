//! The index of a results directory: all its runs, newest first, as one web page with filters.
//!
//! The page is static. It opens from disk without a network.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use checkers::Verdict;
use evidence::text::plain::one_line;
use maud::{Html, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use systems::error::{Error, Result};

use crate::os::output::{Syntax, write_beside};
use crate::os::untrusted;
use crate::report::page::frame::{page, table_head};
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::locate::SUMMARY;
use crate::results::run_dir::{RunDir, date_of};

/// The deepest runs are `replaced/SUITE/SERIES/repetitions/shrink/SYSTEM/RUN`.
const DEPTH_MAX: u32 = 7;
/// The characters that are encoded in a link.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'@');
/// Maximum length of the first line of a history, which contains the plan, in bytes.
const HEADER_BYTES_MAX: u64 = 16 << 20;

/// A run of a results directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexedRun {
    /// The directory of the run.
    pub(crate) path: PathBuf,
    /// The date and time of the run in UTC. Empty for a saved failure.
    pub(crate) date: String,
    /// The system with its version.
    pub(crate) system: String,
    /// The workload.
    pub(crate) workload: String,
    /// The seed.
    pub(crate) seed: u64,
    /// The verdict. `None` if the run has not been judged: it is still in progress, or it was killed.
    pub(crate) verdict: Option<Verdict>,
    /// The kind of the first violation, or the checker of the first unknown result.
    pub(crate) cause: String,
    /// The first violation or unknown result in one line.
    pub(crate) summary: String,
}

/// The first line of a history.
#[derive(Deserialize)]
struct HistoryStart {
    system: String,
    workload: String,
    seed: u64,
}

/// Returns all runs in a results directory, newest first. Ignores directories that are not runs.
///
/// # Errors
///
/// Fails if the directory cannot be read.
pub(crate) fn entries(results: &Path) -> Result<Vec<IndexedRun>> {
    let mut entries =
        directories(results, DEPTH_MAX)?.iter().filter_map(|run| entry(run)).collect::<Vec<_>>();
    entries.sort_by(|a, b| (&b.date, &b.path).cmp(&(&a.date, &a.path)));
    Ok(entries)
}

/// The directories up to `depth` levels below a directory, except those inside runs.
fn directories(parent: &Path, depth: u32) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    let children = fs::read_dir(parent).map_err(|error| Error::io("read", parent, &error))?.flatten();
    // The link `latest` refers to a run or a series that is listed anyway.
    for path in
        children.filter(|child| child.file_type().is_ok_and(|kind| kind.is_dir())).map(|child| child.path())
    {
        if depth > 1 && RunDir::open(&path).is_err() {
            all.extend(directories(&path, depth - 1).unwrap_or_default());
        }
        all.push(path);
    }
    Ok(all)
}

fn entry(run: &Path) -> Option<IndexedRun> {
    let mut header = String::new();
    let directory = RunDir::open(run).ok()?;
    let history = untrusted::open(directory.path(), &directory.history()).ok()?;
    BufReader::new(history.take(HEADER_BYTES_MAX)).read_line(&mut header).ok()?;
    let HistoryStart { system, workload, seed } = serde_json::from_str(&header).ok()?;
    let judged = read_findings(run).ok();
    let first = judged.as_ref().and_then(SavedFindings::deciding);
    let failures =
        judged.as_ref().map(|judged| checkers::finding::failures(&judged.findings)).unwrap_or_default();
    let (cause, summary) = match failures.first() {
        Some(failure) => (failure[0].violation.title.clone(), failure[0].violation.headline()),
        None => first.map(|finding| (finding.checker.clone(), finding.summary.clone())).unwrap_or_default(),
    };
    Some(IndexedRun {
        path: run.to_owned(),
        date: date_of(run),
        system,
        workload,
        seed,
        verdict: judged.as_ref().map(|judged| judged.verdict),
        cause,
        summary,
    })
}

/// Writes `index.html` into a results directory, and returns its path.
///
/// # Errors
///
/// Fails if the directory cannot be read or the file cannot be written.
pub(crate) fn write(results: &Path) -> Result<PathBuf> {
    let page = to_html(results)?;
    write_beside(&results.join("index.html"), |_| page.clone(), Syntax::Markup)
}

/// The runs as a web page. Its links are relative to the results directory.
fn to_html(results: &Path) -> Result<String> {
    let entries = &entries(results)?;
    let mut series = directories(results, 2).unwrap_or_default();
    series.retain(|path| path.join(SUMMARY).exists());
    series.sort();
    let series = series.iter().filter_map(|path| path.strip_prefix(results).ok()).collect::<Vec<_>>();
    let count = |verdict| entries.iter().filter(|entry| entry.verdict == Some(verdict)).count();

    let body = html! {
        h1 { "Runs" }
        p.note {
            (entries.len()) " runs: " (count(Verdict::Invalid)) " invalid, " (count(Verdict::Unknown)) " unknown, "
            (count(Verdict::Valid)) " valid"
        }
        @if !series.is_empty() {
            p { "Series:" @for path in &series { " " a href=(link(path, "index.html")) { (one_line(&path.display().to_string())) } } }
        }
        form #filters role="search" hidden {
            input #query type="search" placeholder="Search" aria-label="Search in all columns" autocomplete="off";
            (filter("verdict", "All verdicts", entries.iter().map(verdict).collect()))
            (filter("system", "All systems", entries.iter().map(|entry| entry.system.as_str()).collect()))
            (filter("cause", "All causes", entries.iter().map(|entry| entry.cause.as_str()).collect()))
            output #shown {}
        }
        table #runs {
            (table_head(&["Date", "Verdict", "System", "Workload", "Seed", "Cause"]))
            tbody { @for entry in entries { (row(results, entry)) } }
        }
    };
    Ok(page("harness: runs", &[], include_str!("page/index.js"), &body))
}

fn verdict(entry: &IndexedRun) -> &'static str {
    match entry.verdict {
        Some(Verdict::Valid) => "valid",
        Some(Verdict::Unknown) => "unknown",
        Some(Verdict::Invalid) => "invalid",
        None => "not judged",
    }
}

fn filter(name: &str, all: &str, mut values: BTreeSet<&str>) -> Html {
    values.remove("");
    html! {
        select name=(name) aria-label=(name) {
            option value="" { (all) }
            @for value in values { option { (one_line(value)) } }
        }
    }
}

fn row(results: &Path, entry: &IndexedRun) -> Html {
    let run = entry.path.strip_prefix(results).unwrap_or(&entry.path);
    // A valid run has a report only on request. Its directory shows the recorded files.
    let report = if entry.path.join("report.html").is_file() { "report.html" } else { "" };
    let name = if entry.date.is_empty() { run.display().to_string() } else { entry.date.clone() };
    html! {
        tr class=(verdict(entry)) {
            td.date { a href=(link(run, report)) { (one_line(&name)) } }
            td data-name="verdict" { span.verdict { (verdict(entry)) } }
            td data-name="system" { (one_line(&entry.system)) }
            td { (one_line(&entry.workload)) }
            td { (entry.seed) }
            td.cause { span data-name="cause" { (one_line(&entry.cause)) } p.note { (one_line(entry.summary.trim_start_matches(&format!("{}: ", entry.cause)))) } }
        }
    }
}

/// The link to a file in a directory, whose path is relative to the page.
fn link(directory: &Path, file: &str) -> String {
    format!("{}/{file}", utf8_percent_encode(&directory.to_string_lossy(), ENCODED))
}
