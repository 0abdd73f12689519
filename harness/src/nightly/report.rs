//! The reports of a night: a web page, JUnit XML for CI servers, and a summary in Markdown.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use checkers::Verdict;
use checkers::plain::one_line;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};
use systems::error::{Error, Result};
use systems::file;

use super::history::{Row, State, needed_to_be_gone};
use super::record::{Counts, Night, Tested};
use crate::left_out::LeftOut;
use crate::page::{STYLE, content_security_policy};
use crate::report::counted;
use crate::statistics::rate;

const PAGE_STYLE: &str =
    "thead th, .date { white-space: nowrap; } td { font-variant-numeric: tabular-nums; }";
/// Number of nights in the trend.
const NIGHTS_MAX: usize = 30;

/// The files that only a night that has ended has.
pub(super) const FILES: [&str; 4] = ["summary.md", "junit.xml", "index.html", "night.json"];

/// Writes all reports into the directory of the last night. Returns the summary.
pub(super) fn write(directory: &Path, nights: &[Night], rows: &[Row], status: u8) -> Result<String> {
    let night = nights.last().expect("there is at least the last night");
    let summary = markdown(night, rows);
    let junit = junit(night, rows).to_string();
    let junit = junit.map_err(|error| Error::harness(format!("failed to write junit.xml: {error}")))?;
    let json = serde_json::to_string_pretty(night).expect("a night has string keys only") + "\n";
    for (name, text) in FILES.into_iter().zip([&summary, &junit, &page(nights, rows, status), &json]) {
        let path = directory.join(name);
        file::replace(&path, text.as_bytes()).map_err(|error| Error::io("write", &path, &error))?;
    }
    if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY").map(PathBuf::from) {
        let appended = OpenOptions::new().create(true).append(true).open(&path);
        let appended = appended.and_then(|mut file| file.write_all(summary.as_bytes()));
        appended.map_err(|error| Error::io("write", &path, &error))?;
    }
    Ok(summary)
}

/// Reads the night from the directory of a shard.
pub(super) fn read_night(directory: &Path) -> Result<Night> {
    let path = directory.join("night.json");
    serde_json::from_str(&file::read(&path)?)
        .map_err(|error| Error::usage(format!("{}: {error}", path.display())))
}

/// The result of the night in one sentence.
fn headline(night: &Night, rows: &[Row]) -> String {
    let tested = night.entries.values().filter(|counts| counts.bug.is_none());
    let runs = tested.map(|counts| counts.runs).sum::<u64>();
    let of = |state: State| {
        let is_counted =
            |row: &&Row| row.state == state && (state != State::Known || row.last == night.night);
        rows.iter().filter(is_counted).count()
    };
    let gone = rows.iter().filter(|row| row.state == State::Gone && is_recent(row, night)).count();
    let failures = match (of(State::New), of(State::Known), gone) {
        (new, known, gone) if !trouble(night).is_empty() => {
            format!("INCOMPLETE; {new} new, {known} known, {gone} gone")
        }
        (0, 0, 0) => "no failure".to_owned(),
        (new, known, gone) => format!("{new} new, {known} known, {gone} gone"),
    };
    let self_test = match night.entries.values().any(|counts| counts.bug.is_some() && counts.invalid > 0) {
        true if night.missed_bugs().is_empty() => "; self-test passed",
        _ => "",
    };
    format!("{failures} in {}{self_test}", counted(runs, "run"))
}

/// Whether the signature has become `gone` in this night: without the runs of this night, it would not be gone yet.
fn is_recent(row: &Row, night: &Night) -> bool {
    let tonight =
        row.group.entries.keys().filter_map(|entry| night.entries.get(entry)).map(|counts| counts.runs);
    row.clean.saturating_sub(tonight.sum()) < needed_to_be_gone(row.failures, row.runs)
}

/// What the harness could not do, the planted bugs that it missed, and the entries that have tested nothing.
fn trouble(night: &Night) -> Vec<String> {
    let missed = night.missed_bugs().into_iter();
    let missed = missed
        .map(|bug| format!("the planted bug {bug} was not found, so this night may miss other failures"));
    let untested = night.entries.iter().filter_map(|(name, counts)| {
        Some(format!("the entry {name} has tested nothing: {}", counts.untested()?))
    });
    night
        .trouble
        .iter()
        .cloned()
        .chain(missed)
        .chain(untested)
        .map(|text| one_line(&text).into_owned())
        .collect()
}

/// What an entry has tested and what not, with one line per subject.
fn details(counts: &Counts) -> Vec<String> {
    let Tested { faults, leader_changes, not_checked, left_out } = &counts.tested;
    let list = |items: Vec<String>| if items.is_empty() { "none".to_owned() } else { items.join(", ") };
    let (installed, never): (Vec<_>, Vec<_>) = faults.iter().partition(|(_, times)| **times > 0);
    let not_checked = not_checked.iter().map(|(name, runs)| format!("{name} ({})", counted(*runs, "run")));
    let mut lines = vec![
        format!(
            "Installed faults: {}",
            list(installed.iter().map(|(name, times)| format!("{name} {times}")).collect())
        ),
        format!("Leader changes: {leader_changes}"),
        format!("Not checked: {}", list(not_checked.collect())),
    ];
    if !never.is_empty() {
        lines.push(format!(
            "Planned, but never installed: {}",
            list(never.into_iter().map(|(name, _)| name.clone()).collect())
        ));
    }
    lines.extend(left_out.iter().flat_map(LeftOut::lines).map(|line| format!("Left out: {line}")));
    lines.extend(counts.first_errors.iter().map(|error| format!("Attempted twice: {error}")));
    lines.iter().map(|line| one_line(line).into_owned()).collect()
}

/// The rows of the sections, without signatures that have been gone for longer.
fn sections<'a>(night: &Night, rows: &'a [Row]) -> [(&'static str, Vec<&'a Row>); 3] {
    let of = |state: State| rows.iter().filter(move |row| row.state == state);
    [
        ("New failures", of(State::New).collect()),
        ("Known failures", of(State::Known).collect()),
        ("Gone", of(State::Gone).filter(|row| is_recent(row, night)).collect()),
    ]
}

fn repeated(row: &Row) -> String {
    row.group.replayed.map_or_else(String::new, |(hits, tries)| format!("{hits} of {tries} repetitions"))
}

fn markdown(night: &Night, rows: &[Row]) -> String {
    let cell = |text: &str| one_line(text).replace('|', "\\|").replace('<', "&lt;");
    let mut text = format!("# Night of {}: {}\n\n", night.night, headline(night, rows));
    for trouble in trouble(night) {
        writeln!(text, "**Trouble:** {}\n", cell(&trouble)).expect("writing to a string cannot fail");
    }
    for (title, rows) in sections(night, rows) {
        if rows.is_empty() {
            continue;
        }
        write!(text, "## {title}\n\n| failure | what happened | failed | first seen | last seen |\n|---|---|---|---|---|\n")
            .expect("writing to a string cannot fail");
        for row in rows {
            let (signature, summary) = (cell(&row.signature.to_string()), cell(&row.group.summary));
            let (failures, runs) = (row.failures, row.runs);
            writeln!(
                text,
                "| {signature} | {summary} | {failures} of {runs} runs | {} | {} |",
                row.first, row.last
            )
            .expect("writing to a string cannot fail");
        }
    }
    text.push_str("## Entries\n\n| entry | runs | valid | invalid | unknown |\n|---|---|---|---|---|\n");
    for (name, counts) in &night.entries {
        let Counts { runs, invalid, unknown, .. } = counts;
        let valid = runs.saturating_sub(invalid + unknown);
        let name = name.clone() + &self_test(counts);
        writeln!(text, "| {} | {runs} | {valid} | {invalid} | {unknown} |", cell(&name))
            .expect("writing to a string cannot fail");
    }
    for (name, counts) in &night.entries {
        text.push_str(&format!("\n### {}\n\n", cell(name)));
        text.extend(details(counts).iter().map(|line| format!("- {}\n", cell(line))));
    }
    text
}

/// Whether the planted bug of an entry was found, for its row. Empty for other entries.
fn self_test(counts: &Counts) -> String {
    let result = if counts.invalid > 0 { "found" } else { "not found" };
    counts.bug.as_ref().map_or_else(String::new, |bug| format!(" (planted bug {bug}: {result})"))
}

/// One test case per entry. The names are the same every night, so that CI servers can show a history.
fn junit(night: &Night, rows: &[Row]) -> Report {
    let mut report = Report::new("harness nightly");
    let mut suite = TestSuite::new("nightly");
    for (name, counts) in &night.entries {
        let failed =
            rows.iter().filter(|row| row.last == night.night && row.group.entries.contains_key(name));
        let failed = failed.collect::<Vec<_>>();
        let texts =
            failed.iter().map(|row| format!("{:?}: {}: {}", row.state, row.signature, row.group.summary));
        let texts = texts.collect::<Vec<_>>().join("\n");
        let worst = failed.iter().map(|row| row.group.verdict).max();
        let status = match (&counts.bug, worst) {
            (Some(bug), _) if counts.invalid == 0 => {
                let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
                status.set_message(format!("the planted bug {bug} was not found"));
                status
            }
            (None, Some(Verdict::Invalid)) => {
                let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
                status.set_type(failed[0].signature.checker.clone());
                status.set_message(failed[0].signature.to_string()).set_description(texts);
                status
            }
            _ if counts.untested().is_some() => {
                let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
                status.set_message(counts.untested().unwrap_or_default()).set_description(texts);
                status
            }
            (None, Some(Verdict::Unknown)) => {
                let mut status = TestCaseStatus::skipped();
                status.set_message(texts);
                status
            }
            _ => TestCaseStatus::success(),
        };
        let mut case = TestCase::new(name.clone(), status);
        case.set_classname("nightly").set_time(Duration::from_secs_f64(counts.seconds));
        case.set_system_out(details(counts).join("\n"));
        suite.add_test_case(case);
    }
    for trouble in &night.trouble {
        let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
        status.set_message(trouble.clone());
        let mut case = TestCase::new(format!("trouble {}", suite.test_cases.len()), status);
        case.set_classname("nightly");
        suite.add_test_case(case);
    }
    report.add_test_suite(suite);
    report
}

fn page(nights: &[Night], rows: &[Row], status: u8) -> String {
    let night = nights.last().expect("there is at least the last night");
    let style = format!("{STYLE}{PAGE_STYLE}");
    let class = match status {
        0 => "valid",
        1 => "invalid",
        _ => "unknown",
    };
    let trouble = trouble(night);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(content_security_policy("", &[&style]));
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { "Night of " (night.night) }
                style { (PreEscaped(&style)) }
            }
            body {
                header id="summary" class=(class) {
                    p.run { "Night of " (night.night) " · harness " (night.harness) }
                    h1 { span.verdict { (headline(night, rows)) } }
                    @for trouble in &trouble { p.cause { (trouble) } }
                }
                @for (title, rows) in sections(night, rows) {
                    @if !rows.is_empty() { section { h2 { (title) } (failures(&rows)) } }
                }
                section { h2 { "Entries" } (entries(night)) }
                @for (name, counts) in &night.entries {
                    section { h3 { (one_line(name)) } ul { @for line in details(counts) { li { (line) } } } }
                }
                section { h2 { "Nights" } (trend(nights)) }
                p.note {
                    "A failure is gone after so many runs without it that this would be a coincidence in at most 5 % of all cases: "
                    "n × (20^(1/k) − 1) runs after k failures in n runs."
                }
            }
        }
    };
    page.into_string()
}

fn failures(rows: &[&Row]) -> Markup {
    html! {
        table {
            thead { tr { @for heading in ["Failure", "What happened", "Failed", "First seen", "Last seen", "Example"] { th scope="col" { (heading) } } } }
            tbody { @for row in rows {
                tr class=(row.group.verdict.to_string()) {
                    th scope="row" { span.verdict { (row.group.verdict) } br; (one_line(&row.signature.to_string())) }
                    td.text { (one_line(&row.group.summary)) @if let Some(smallest) = &row.group.smallest { p.note { "Smallest: " (one_line(smallest)) } } }
                    td { (row.failures) " of " (row.runs) " runs" p.note { (repeated(row)) } }
                    td.date { (row.first) }
                    td.date { (row.last) }
                    td { @if let Some(example) = &row.group.example { a href=(format!("{}/report.html", example.display())) { "report" } } }
                }
            } }
        }
    }
}

fn entries(night: &Night) -> Markup {
    html! {
        table {
            thead { tr { @for heading in ["Entry", "Runs", "Valid", "Invalid", "Unknown", "Failure rate (95 %)", "Minutes"] { th scope="col" { (heading) } } } }
            tbody { @for (name, counts) in &night.entries {
                @let failures = usize::try_from(counts.invalid).unwrap_or(usize::MAX);
                @let share = rate(failures, usize::try_from(counts.runs).unwrap_or(usize::MAX));
                tr {
                    th scope="row" { (one_line(name)) (self_test(counts)) }
                    td { (counts.runs) } td { (counts.runs.saturating_sub(counts.invalid + counts.unknown)) } td { (counts.invalid) } td { (counts.unknown) }
                    td { @if let Some(share) = share { (format!("{:.1} % to {:.1} %", share.low * 100.0, share.high * 100.0)) } }
                    td { (format!("{:.1}", counts.seconds / 60.0)) }
                }
            } }
        }
    }
}

fn trend(nights: &[Night]) -> Markup {
    let shown = &nights[nights.len().saturating_sub(NIGHTS_MAX)..];
    let failures = |night: &Night| {
        let signatures = night.failures.iter().filter(|group| group.verdict == Verdict::Invalid);
        signatures.map(|group| &group.signature).collect::<BTreeSet<_>>().len()
    };
    html! {
        table {
            thead { tr { @for heading in ["Night", "Runs", "Different violations", "Unknown runs", "Planted bugs missed"] { th scope="col" { (heading) } } } }
            tbody { @for night in shown.iter().rev() {
                tr {
                    th scope="row" { (night.night) }
                    td { (night.entries.values().map(|counts| counts.runs).sum::<u64>()) }
                    td { (failures(night)) }
                    td { (night.entries.values().map(|counts| counts.unknown).sum::<u64>()) }
                    td { (night.missed_bugs().len()) }
                }
            } }
        }
    }
}
