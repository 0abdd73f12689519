//! The index of a results directory: all its runs, newest first, as one web page with filters.
//!
//! The page is static. It opens from disk without a network, and `harness report --serve` serves the same page.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use checkers::Verdict;
use checkers::plain::one_line;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use serde::Deserialize;
use systems::file;

use crate::error::{Error, Result};
use crate::report::page::{STYLE, content_security_policy};
use crate::results::findings::found;
use crate::results::run_dir::{RunDir, date_of};

const INDEX_STYLE: &str = include_str!("page/index.css");
const INDEX_SCRIPT: &str = include_str!("page/index.js");

/// The deepest runs are `replaced/SUITE/SERIES/repetitions/shrink/SYSTEM/RUN`.
const DEPTH_MAX: u32 = 7;
/// Maximum length of the first line of a history, in bytes.
const HEADER_BYTES_MAX: u64 = 64 << 10;

/// A run of a results directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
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
struct Header {
    system: String,
    workload: String,
    seed: u64,
}

/// Returns all runs in a results directory, newest first. Ignores directories that are not runs.
///
/// # Errors
///
/// Fails if the directory cannot be read.
pub(crate) fn entries(results: &Path) -> Result<Vec<Entry>> {
    let mut entries =
        directories(results, DEPTH_MAX)?.iter().filter_map(|run| entry(run)).collect::<Vec<_>>();
    entries.sort_by(|a, b| Reverse((&a.date, &a.path)).cmp(&Reverse((&b.date, &b.path))));
    Ok(entries)
}

/// The directories up to `depth` levels below a directory, except those inside runs.
fn directories(parent: &Path, depth: u32) -> Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    let children = fs::read_dir(parent).map_err(|error| Error::io("read", parent, &error))?.flatten();
    // The link `latest` refers to a run that is listed anyway.
    for path in
        children.filter(|child| child.file_type().is_ok_and(|kind| kind.is_dir())).map(|child| child.path())
    {
        if depth > 1 && !path.join("history.jsonl").exists() {
            all.extend(directories(&path, depth - 1).unwrap_or_default());
        }
        all.push(path);
    }
    Ok(all)
}

fn entry(run: &Path) -> Option<Entry> {
    let mut header = String::new();
    let history = File::open(run.join("history.jsonl")).ok()?;
    BufReader::new(history.take(HEADER_BYTES_MAX)).read_line(&mut header).ok()?;
    let Header { system, workload, seed } = serde_json::from_str(&header).ok()?;
    let judged = found(run).ok();
    let first = judged.as_ref().and_then(|judged| {
        judged
            .findings
            .iter()
            .find(|finding| finding.verdict == judged.verdict && judged.verdict != Verdict::Valid)
    });
    let cause =
        first.map(|finding| finding.anomalies.first().map_or(&finding.checker, |anomaly| &anomaly.title));
    Some(Entry {
        path: run.to_owned(),
        date: date_of(run),
        system,
        workload,
        seed,
        verdict: judged.as_ref().map(|judged| judged.verdict),
        cause: cause.cloned().unwrap_or_default(),
        summary: first.map(|finding| finding.summary.clone()).unwrap_or_default(),
    })
}

/// Writes `index.html` into a results directory, and returns its path.
///
/// # Errors
///
/// Fails if the directory cannot be read or the file cannot be written.
pub(crate) fn write(results: &Path) -> Result<PathBuf> {
    let path = results.join("index.html");
    let page = to_html(results, &entries(results)?);
    file::replace(&path, page.as_bytes()).map_err(|error| Error::io("write", &path, &error))?;
    Ok(path)
}

/// The runs as a web page. Its links are relative to the results directory.
pub(crate) fn to_html(results: &Path, entries: &[Entry]) -> String {
    let style = format!("{STYLE}{INDEX_STYLE}");
    let mut series = directories(results, 2).unwrap_or_default();
    series.retain(|path| path.join("summary.json").exists());
    series.sort();
    let series = series.iter().filter_map(|path| path.strip_prefix(results).ok()).collect::<Vec<_>>();
    let count = |verdict| entries.iter().filter(|entry| entry.verdict == Some(verdict)).count();
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(content_security_policy(INDEX_SCRIPT, &[&style]));
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { "harness: runs" }
                style { (PreEscaped(&style)) }
            }
            body {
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
                    (filter("verdict", "All verdicts", entries.iter().map(verdict)))
                    (filter("system", "All systems", entries.iter().map(|entry| entry.system.as_str())))
                    (filter("cause", "All causes", entries.iter().map(|entry| entry.cause.as_str())))
                    output #shown {}
                }
                table #runs {
                    thead { tr {
                        @for heading in ["Date", "Verdict", "System", "Workload", "Seed", "Cause"] { th scope="col" { (heading) } }
                    } }
                    tbody { @for entry in entries { (row(results, entry)) } }
                }
                script { (PreEscaped(INDEX_SCRIPT)) }
            }
        }
    };
    page.into_string()
}

fn verdict(entry: &Entry) -> &'static str {
    match entry.verdict {
        Some(Verdict::Valid) => "valid",
        Some(Verdict::Unknown) => "unknown",
        Some(Verdict::Invalid) => "invalid",
        None => "not judged",
    }
}

fn filter<'a>(name: &str, all: &str, values: impl Iterator<Item = &'a str>) -> Markup {
    let mut values = values.filter(|value| !value.is_empty()).collect::<Vec<_>>();
    values.sort_unstable();
    values.dedup();
    html! {
        select name=(name) aria-label=(name) {
            option value="" { (all) }
            @for value in values { option { (one_line(value)) } }
        }
    }
}

fn row(results: &Path, entry: &Entry) -> Markup {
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

/// The files of a directory inside the results directory, as a web page.
///
/// # Errors
///
/// Fails if the directory cannot be read.
pub(crate) fn files(results: &Path, directory: &Path) -> Result<String> {
    let failed = |error: std::io::Error| Error::io("read", directory, &error);
    let mut files =
        fs::read_dir(directory).map_err(failed)?.filter_map(std::result::Result::ok).collect::<Vec<_>>();
    files.sort_by_key(std::fs::DirEntry::file_name);
    let name = directory.strip_prefix(results).unwrap_or(directory).display().to_string();
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(content_security_policy("", &[STYLE]));
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (one_line(&name)) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                p { a href="/" { "All runs" } }
                h1 { (one_line(&name)) }
                ul {
                    @for file in &files {
                        @let slash = if file.path().is_dir() { "/" } else { "" };
                        @let name = file.file_name().to_string_lossy().into_owned();
                        li { a href=(format!("./{}{slash}", percent_encoded(&name))) { (one_line(&name)) (slash) } }
                    }
                }
            }
        }
    };
    Ok(page.into_string())
}

/// The link to a file in a directory, whose path is relative to the page.
fn link(directory: &Path, file: &str) -> String {
    let parts = directory.components().map(|part| percent_encoded(&part.as_os_str().to_string_lossy()));
    format!("{}/{file}", parts.collect::<Vec<_>>().join("/"))
}

/// Encodes a part of a path for a link.
fn percent_encoded(part: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~@+".contains(&byte);
    let encode =
        |byte: u8| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    part.bytes().map(encode).collect()
}

/// Deletes all runs of a results directory except the newest `keep` ones, and returns the deleted ones. Keeps saved
/// failures, and runs that were not judged, because they may still be in progress.
///
/// # Errors
///
/// Fails if the directory cannot be read, or a run cannot be deleted.
pub(crate) fn clean(results: &Path, keep: usize, dry_run: bool) -> Result<Vec<Entry>> {
    let mut entries = entries(results)?;
    entries.retain(|entry| !entry.date.is_empty() && entry.verdict.is_some());
    let old = entries.split_off(keep.min(entries.len()));
    if !dry_run {
        for entry in &old {
            RunDir::open(&entry.path)?.remove()?;
        }
    }
    Ok(old)
}
