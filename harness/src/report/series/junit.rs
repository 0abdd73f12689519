//! The report of a series as JUnit XML, for CI servers.

use std::cmp::Reverse;

use evidence::text::plain::{self, one_line};
use maud::{Html, html};

use super::{SeriesReport, TestCase};
use crate::failures::SeriesVerdict::{Invalid, Known, Unknown, Valid};

impl SeriesReport<'_> {
    /// The XML has a failure or an error if and only if the exit status is not 0. A case with only accepted
    /// failures is skipped, and so is a test without a result.
    pub(crate) fn to_junit(&self) -> String {
        let mut tests: Vec<_> = self.tests.iter().collect();
        tests.sort_by_key(|test| Reverse(test.verdict));
        let with = |verdict| tests.iter().filter(|test| test.verdict == verdict).count();
        let xml = html! {
            testsuites name="harness" {
                testsuite name=(self.suite) tests=(tests.len().max(1)) failures=(with(Invalid)) errors=(with(Unknown)) skipped=(with(Known) + usize::from(tests.is_empty())) {
                    @for test in &tests { "\n" (self.test_case(test)) }
                    // Jenkins fails a build whose report has no test.
                    @if tests.is_empty() {
                        testcase name="no test" classname=(self.suite) { skipped message=(one_line(&self.headline)) {} }
                    }
                }
            }
        };
        // XML does not allow control characters and U+FFFF, in whichever field they are.
        format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{}\n", plain::lines(&xml.into_string()))
    }

    fn test_case(&self, test: &TestCase) -> Html {
        let mut lines = Vec::new();
        for item in test.failures.iter().map(|&position| &self.failures[position]) {
            let commands = item.commands.iter().map(|(_, command)| command);
            lines.push(format!("{}: {}", item.label(), item.title));
            lines.extend(item.lines.iter().cloned());
            lines.extend(item.story.iter().map(ToString::to_string));
            lines.extend(commands.chain(&item.more).cloned());
        }

        // The message must explain the verdict, which accepted failures do not.
        let position = if test.verdict == Unknown { 0 } else { lines.len() };
        lines.splice(position..position, test.reasons.iter().cloned());

        let text = |lines: &[String]| lines.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n");
        let message = lines.first().map(|line| one_line(line));
        html! {
            testcase name=(one_line(&test.name)) classname=(self.suite) time=(format!("{:.3}", test.seconds)) {
                @match test.verdict {
                    Invalid => failure message=[message] { (text(&lines)) },
                    Unknown => error message=[message] { (text(&lines)) },
                    Known => skipped message=[message] { (text(&lines)) },
                    Valid => {},
                }
                system-out { (text(&test.tested)) }
            }
        }
    }
}
