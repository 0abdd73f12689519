//! The page of a series: the promises with their tests, the failures, the timelines of a comparison, the grid
//! of each search, and folded details.

use evidence::text::plain::{lines, one_line};
use maud::{Html, html};

use super::{Item, SearchGrid, SeriesReport, Table};
use crate::failures::SeriesVerdict;
use crate::report::page::chart::Chart;
use crate::report::page::frame::{self, commands, prose, table_head};
use crate::search::{Row, RowKind};

/// The states of a cell of the grid, each with its class.
const FAILED: (&str, &str) = ("failed", "failed");
const SUSPECT: (&str, &str) = ("suspect", "one of several that may have caused a failure");
const COVERED: (&str, &str) = ("covered", "tested");
const EARLIER: (&str, &str) = ("earlier", "tested in an earlier night");
const MISSED: (&str, &str) = ("missed", "tried, but inconclusive");
const WAITING: (&str, &str) = ("waiting", "not tried yet");

impl SeriesReport<'_> {
    pub(crate) fn to_page(&self) -> String {
        let charts: Vec<_> =
            self.timelines.iter().map(|run| Chart::from_side(&run.title, &run.evidence)).collect();

        let body = html! {
            header class=(self.verdict) {
                p.run { (one_line(self.suite)) @if !self.part.is_empty() { " · " (one_line(&self.part)) } }
                h1 { span.verdict { (self.verdict) } " " (prose(&self.headline)) }
            }
            @if self.is_of_tests { (self.promises()) }
            @for item in &self.failures { (item.to_html()) }
            @if !self.is_of_tests { (self.promises()) }
            div.beside {
                @if let Some(table) = &self.medians { div { (table.to_html()) } }
                dl #facts { @for (label, text) in self.notices.iter().chain(&self.facts) { dt { (label) } dd { (prose(text)) } } }
            }
            @if let Some(table) = self.test_table.as_ref().filter(|_| self.promises.is_empty()) {
                section #tests { h2 { "Tests" } (table.to_html()) }
            }
            @if !charts.is_empty() { (frame::timeline(&charts)) }
            @for grid in &self.grids { (grid.to_html()) }
            section.folded { h2 { "Details" } @for section in &self.details {
                details {
                    summary { (one_line(&section.title)) }
                    @if let Some(table) = &section.table { (table.to_html()) }
                    @for item in &section.items { (item.to_html()) }
                }
            } }
        };

        frame::page(
            &format!("{}: {}", self.verdict, self.headline),
            &[],
            &frame::script(!charts.is_empty()),
            &body,
        )
    }

    /// One line for each promise, which unfolds to its tests. Only an untested one begins unfolded, because
    /// the failures below explain a broken one.
    fn promises(&self) -> Html {
        html! { @if !self.promises.is_empty() { section #promises { @for promise in &self.promises {
            details open[promise.verdict == Some(SeriesVerdict::Unknown) && self.failures.is_empty()] {
                summary class=[promise.verdict] {
                    span.state.verdict[promise.verdict.is_some()] { (promise.label) }
                    span.statement { (prose(&promise.statement)) }
                    span.note { (prose(&promise.note)) }
                }
                @if let Some(table) = &promise.tests { (table.to_html()) }
            }
        } } } }
    }
}

impl Item {
    fn to_html(&self) -> Html {
        html! { article class=[self.verdict] {
            h2 { @if self.verdict.is_some() { span.verdict { (self.label()) } " " } (prose(&self.title)) }
            div {
                @for line in &self.lines { p { (prose(line)) } }
                @if self.verdict.is_some() && !self.story.is_empty() { h3 { "What happened" @if !self.story_title.is_empty() { " in " (prose(&self.story_title)) } } }
                (frame::story(&self.story))
                @if let Some(path) = &self.example { p { a href={ (path) "/report.html" } { "Timeline and logs of one run" } } }
                @if self.nights.len() > 1 {
                    ol.nights aria-label="Occurrences in the last nights" { @for (night, occurred) in &self.nights {
                        li.occurred[occurred.is_some()] { span { (one_line(night)) } (occurred.as_deref().unwrap_or("not seen")) }
                    } }
                }
                @if !self.more.is_empty() {
                    details { summary { "More evidence" } @for line in &self.more { p { (prose(line)) } } }
                }
            }
            @if let Some((caption, scenario)) = &self.scenario {
                div { h3 { (caption) } pre tabindex="0" { (lines(scenario)) } }
            }
            (commands(&self.commands))
        } }
    }
}

impl Table {
    fn to_html(&self) -> Html {
        html! {
            div.wide { table {
                (table_head(&self.head))
                tbody { @for (verdict, row) in &self.rows { tr class=[verdict] {
                    @for (column, cell) in row.iter().enumerate() { td.verdict[column == 1 && verdict.is_some()] { (prose(cell)) } }
                } } }
            } }
            @if let Some(note) = self.note { p.note { (prose(note)) } }
        }
    }
}

impl SearchGrid<'_> {
    fn to_html(&self) -> Html {
        let columns = self.grid.columns();
        let (scenarios, rows): (Vec<&Row>, _) =
            self.grid.rows.iter().partition(|row| row.kind != RowKind::Phase);
        let mut legend = vec![COVERED, EARLIER, MISSED, WAITING];
        if !self.found.is_empty() {
            legend.extend([FAILED, SUSPECT]);
        }

        html! { section.grid {
            h2 { (one_line(&self.title)) }
            p.note { "Each square is one fault (column) in one phase (row). A missing square means that the search has no such test." }
            ul.legend { @for (class, state) in legend { li { i class=(class) {} (state) } } }
            div.wide { table {
                thead { tr { td {} @for fault in &columns { th scope="col" title=(fault) { (nemesis::faults::noun(fault)) } } } }
                tbody { @for row in rows { tr {
                    th scope="row" { (one_line(&row.name)) }
                    @for fault in &columns { td { @if let Some(name) = row.combination(fault) { (self.cell(&name)) } } }
                    td.note { (one_line(&row.about())) @if row.lacks.is_some() { " (the logs cannot show it)" } }
                } } }
            } }
            @if !scenarios.is_empty() {
                h3 { "Scenarios" }
                ul.legend { @for row in scenarios { li.cells[row.kind == RowKind::Alternatives] {
                    @for name in row.combinations() { (self.cell(&name)) }
                    (one_line(&row.name))
                } } }
            }
        } }
    }

    fn cell(&self, name: &str) -> Html {
        let visits = self.covered.visits(name);
        // Each failed run, with the number of its combinations.
        let mut found = Vec::new();
        for occurrence in &self.found {
            let runs = occurrence.runs().filter(|(_, combinations)| combinations.contains(name));
            found.extend(runs.map(|(_, combinations)| (occurrence, combinations.len())));
        }
        // A violation may end its run before the combination counts as covered.
        let (class, state) = match visits {
            _ if found.iter().any(|(_, combinations)| *combinations == 1) => FAILED,
            _ if !found.is_empty() => SUSPECT,
            _ if visits.covered > 0 => COVERED,
            _ if self.earlier.is_covered(name) => EARLIER,
            _ if visits.attempts > 0 => MISSED,
            _ => WAITING,
        };
        let detail = match found.first() {
            Some((occurrence, _)) => occurrence.lead().kind_in_words(),
            None => format!("{} of {} attempts", visits.covered, visits.attempts),
        };
        html! { i class=(class) role="img" title=(one_line(&format!("{name}: {state} ({detail})"))) {} }
    }
}
