//! The report of a series, as terminal text, Markdown, JUnit and a page.
//!
//! The series says what has happened, as a [`SeriesReport`], and this module lays that out. All forms have
//! the order of its fields: the verdict, the failures, how much was tested, and last the details. Its texts
//! may come from nodes and files, so every form passes them through `one_line`, which keeps line breaks and
//! control characters out.

mod junit;
mod page;
mod text;

use checkers::explain::narrative::StoryLine;
use evidence::Evidence;

use crate::failures::{Occurrence, SeriesVerdict};
use crate::search::{Coverage, Grid};

/// A text with a label of at most eight letters, such as `warning`. An empty label continues the line before.
pub(crate) type Labelled = (&'static str, String);

pub(crate) struct SeriesReport<'a> {
    pub suite: &'a str,
    /// The date of a night, the shard, and the scenario of a single test; each only if there is one.
    pub part: String,
    pub verdict: SeriesVerdict,
    /// The system and the result, in one clause.
    pub headline: String,
    /// Whether it reports on tests outside of a night. A person then waits for it, and needs fewer commands.
    pub is_of_tests: bool,
    /// The open failures first.
    pub failures: Vec<Item>,
    /// The promises of the series' tests, for the page and as lines of text.
    pub promises: Vec<PromiseItem>,
    pub promise_lines: Vec<Labelled>,
    /// Whatever else keeps the series from passing, and warnings.
    pub notices: Vec<Labelled>,
    /// The medians, if the series exists to measure them.
    pub medians: Option<Table>,
    /// How much was tested, and the largest gap.
    pub facts: Vec<Labelled>,
    /// Each test, with its result and the reason.
    pub test_table: Option<Table>,
    pub timelines: Vec<TypicalRun>,
    pub grids: Vec<SearchGrid<'a>>,
    pub details: Vec<Section>,
    pub tests: Vec<TestCase>,
}

/// A promise with its tests.
pub(crate) struct PromiseItem {
    /// The state of the promise in words, and the verdict whose style these words get.
    pub label: &'static str,
    pub verdict: Option<SeriesVerdict>,
    pub statement: String,
    /// What the tests of the promise have shown, or why they have shown nothing.
    pub note: String,
    pub tests: Option<Table>,
}

/// A paragraph about a failure, or in the details about a case or a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Item {
    pub verdict: Option<SeriesVerdict>,
    pub title: String,
    pub lines: Vec<String>,
    /// The test from which the story comes; empty if there is none.
    pub story_title: String,
    /// What happened in one of its runs.
    pub story: Vec<StoryLine>,
    /// The lines that the terminal shows only with `--verbose`.
    pub more: Vec<String>,
    /// What a person can do next, the most useful first. Each is labelled with its purpose.
    pub commands: Vec<Labelled>,
    /// The text of the smallest scenario that has failed, with a caption.
    pub scenario: Option<(&'static str, String)>,
    /// The latest nights, oldest first, each with how it occurred then.
    pub nights: Vec<(String, Option<String>)>,
    /// The directory of its example run, relative to the report.
    pub example: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Section {
    pub title: String,
    pub table: Option<Table>,
    pub items: Vec<Item>,
}

#[derive(Clone, Debug)]
pub(crate) struct Table {
    pub head: Vec<String>,
    /// On the page, the verdict of a row selects the style of its second cell.
    pub rows: Vec<(Option<SeriesVerdict>, Vec<String>)>,
    pub note: Option<&'static str>,
}

/// A run that stands for its case on the timeline of a comparison.
pub(crate) struct TypicalRun {
    pub title: String,
    pub evidence: Evidence,
}

/// The combinations of a search, with what this series and the earlier nights have covered.
pub(crate) struct SearchGrid<'a> {
    pub title: String,
    pub grid: &'a Grid,
    pub covered: &'a Coverage,
    pub earlier: &'a Coverage,
    /// The violations that its runs have found.
    pub found: Vec<&'a Occurrence>,
}

/// A test, a case, or an error of the whole series, as CI servers list it.
pub(crate) struct TestCase {
    pub name: String,
    /// `Known` lists it as skipped.
    pub verdict: SeriesVerdict,
    pub seconds: f64,
    /// Its positions in [`SeriesReport::failures`].
    pub failures: Vec<usize>,
    /// The other reasons why it has not passed.
    pub reasons: Vec<String>,
    pub tested: Vec<String>,
}

impl Item {
    pub(crate) fn new(title: impl Into<String>, lines: Vec<String>) -> Self {
        Self { title: title.into(), lines, ..Self::default() }
    }

    fn label(&self) -> &'static str {
        match self.verdict {
            Some(SeriesVerdict::Known) => "accepted",
            Some(_) => "failure",
            None => "",
        }
    }
}

impl Table {
    /// Returns `None` if there are no rows.
    pub(crate) fn new(head: &[&str], rows: Vec<(Option<SeriesVerdict>, Vec<String>)>) -> Option<Self> {
        let head = head.iter().map(ToString::to_string).collect();
        (!rows.is_empty()).then_some(Self { head, rows, note: None })
    }
}
