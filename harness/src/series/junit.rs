//! The report of a series as JUnit XML, for CI servers.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, and a *case* is one variation of a
//! test in a suite.

use super::summary::{CaseOutcome, SeriesSummary};
use super::wording::title;
use crate::failures::SeriesVerdict;
use checkers::plain::{self, one_line};
use maud::html;

/// Returns the XML, with one `testcase` per case. The names are the same every night, so that CI servers can show a trend. The
/// XML has a failure or an error if and only if the exit status of the harness is not 0. A case with only failures that the user
/// has accepted is marked as skipped. The error of a case also states what the suite expected of it, such as a violation.
///
/// An `Undecided` case is omitted: it is left to other shards, or its expected violation is optional and did not occur. So is
/// one that does not apply. Each of the `problems`, the errors of the series as a whole, gets a `testcase` of its own.
pub(super) fn junit(summary: &SeriesSummary) -> String {
    let suite = &summary.header.suite;
    let cases = summary
        .cases
        .iter()
        .filter(|case| !matches!(case.outcome, CaseOutcome::Undecided | CaseOutcome::DoesNotApply))
        .collect::<Vec<_>>();
    let with = |verdict| cases.iter().filter(|case| case.outcome.verdict() == verdict).count();
    let problems = [summary.problems.clone(), summary.gaps()].concat();
    let tests = cases.len() + problems.len();
    let errors = with(SeriesVerdict::Unknown) + problems.len();
    let text = |lines: &[String]| lines.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n");
    let xml = html! { testsuites name="harness" { testsuite name=(suite) tests=(tests) failures=(with(SeriesVerdict::Invalid)) errors=(errors) skipped=(with(SeriesVerdict::Known)) {
        @for case in &cases { testcase name=(one_line(&case.name)) classname=(suite) time=(format!("{:.3}", case.tally.seconds)) {
            @if let Some(coverage) = case.coverage() { properties { property name="coverage" value=(one_line(&coverage)) {} } }
            @let own = case.failures.iter().map(|&position| &summary.failures[position]);
            @let lines = own.flat_map(|failure| [title(failure)].into_iter().chain(summary.describe(failure)));
            @let failures = Vec::from_iter(lines.chain(case.tally.doubts().map(|group| format!("{}: {}", group.signature, group.summary))).chain(case.tally.search.broken_actions()));
            @match case.outcome.verdict() {
                SeriesVerdict::Invalid => failure message=(text(&failures[..1])) { (text(&failures)) },
                SeriesVerdict::Unknown => error message=(case.result()) { (text(&[failures, case.expectation(summary)].concat())) },
                SeriesVerdict::Known => skipped message={ "accepted: " (text(&failures[..1])) } { (text(&failures)) },
                SeriesVerdict::Valid => {},
            }
            system-out { (text(&case.details(true))) }
        } }
        @for (nth, message) in problems.iter().enumerate() {
            testcase name={ "error " (nth + 1) } classname=(suite) { error message=(one_line(message)) {} }
        }
    } } };
    // XML does not allow control characters and U+FFFF, in whichever field they are.
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{}\n", plain::lines(&xml.into_string()))
}
