//! The coverage report of a search: a grid with phases, workloads and scenarios as rows, and faults as columns.
//!
//! The [parent module](super) defines the terms. A *phase* is a situation of the cluster, such as installing a snapshot. A
//! *combination* is one cell, and is *covered* if a recorded run shows both its phase and its fault.
//!
//! "No failure" means little unless the reader knows what was tested. So the grid has a cell for each combination that the
//! system supports, and its texts name the rows that never occurred, with the reason.

use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use checkers::plain::one_line;
use checkers::text::count;

use super::coverage::Coverage;
use super::space::{self, Combination, RowKind};

/// The sizes of the picture, in pixels: a cell with its gap, the names of the rows, those of the columns, and the longest bar.
const CELL: usize = 17;
const LEFT: usize = 240;
const TOP: usize = 190;
const BAR: usize = 110;

/// The states of a cell, each with its colour. They also differ in brightness, for readers who cannot tell the hues apart.
const COVERED: (&str, &str) = ("covered", "#0550ae");
const EARLIER: (&str, &str) = ("covered in an earlier night", "#80ccff");
const MISSED: (&str, &str) = ("tried, but not reached", "#fb8f44");
const WAITING: (&str, &str) = ("not tried yet", "#e3e7ec");

/// The possible combinations of one search. The journal of a series records them, because reports are written from the journal
/// alone, without a planner.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grid {
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub name: String,
    kind: RowKind,
    /// Two texts for reports: `[0]` if the row was never attempted, and `[1]` if it was attempted but never occurred.
    missing: [String; 2],
    /// What the description must add, so that the logs show the phase.
    pub lacks: Option<String>,
    /// Empty for a scenario.
    faults: Vec<String>,
}

impl Row {
    /// The names of its cells, such as `installing+power-loss`.
    fn combinations(&self) -> Vec<String> {
        match self.kind {
            RowKind::Scenario => vec![self.name.clone()],
            _ => self.faults.iter().map(|fault| format!("{}+{fault}", self.name)).collect(),
        }
    }

    /// Sums a value over its cells, which `figure` receives by name.
    fn sum(&self, figure: impl Fn(&str) -> u64) -> u64 {
        self.combinations().iter().map(|name| figure(name)).sum()
    }
}

impl Grid {
    /// Builds the grid from combinations that are grouped by row. Each comes with the fields that the description must add
    /// before the logs can show its phase.
    pub(crate) fn of(possible: &[(Combination, Option<String>)]) -> Self {
        let row = |same: &[(Combination, Option<String>)]| Row {
            name: same[0].0.row.clone(),
            kind: same[0].0.kind(),
            missing: same[0].0.missing(),
            lacks: same[0].1.clone(),
            faults: same.iter().filter_map(|(own, _)| Some(own.fault()?.name.to_owned())).collect(),
        };
        Self { rows: possible.chunk_by(|one, other| one.0.row == other.0.row).map(row).collect() }
    }

    /// The number of covered combinations, and the total.
    pub(crate) fn count(&self, coverage: &Coverage) -> (u64, u64) {
        let covered = self.rows.iter().map(|row| row.sum(|name| coverage.is_covered(name).into())).sum();
        (covered, self.rows.iter().map(|row| row.sum(|_| 1)).sum())
    }

    /// The rows that have never occurred, each with whether it was tried. Phases come first, in the order of their importance.
    fn never_occurred<'a>(&'a self, coverage: &'a Coverage) -> impl Iterator<Item = (&'a Row, bool)> {
        let rows = self.rows.iter().filter(|row| row.sum(|name| coverage.visits(name).occurred) == 0);
        rows.map(|row| (row, row.sum(|name| coverage.attempts(name)) > 0))
    }

    /// Says how much is covered, and what is missing most: `31 of 900 combinations covered, no snapshot was installed`.
    pub(crate) fn headline(&self, coverage: &Coverage) -> String {
        let (covered, all) = self.count(coverage);
        let text = format!("{covered} of {} covered", count(all as usize, "combination"));
        let mut missing = Vec::from_iter(self.never_occurred(coverage));
        // Prefer a phase that was attempted but never occurred: the user must act on it, while untried rows only need more
        // budget.
        missing.sort_by_key(|(row, is_tried)| (row.kind != RowKind::Phase, !is_tried));
        match missing.first() {
            Some((Row { missing, lacks: Some(_), .. }, true)) => {
                format!("{text}, {} as far as the logs show", missing[1])
            }
            Some((row, is_tried)) => format!("{text}, {}", row.missing[usize::from(*is_tried)]),
            None => text,
        }
    }

    /// Says what is missing and why, as pairs of a label and a text.
    pub(crate) fn gaps(&self, coverage: &Coverage) -> Vec<(&'static str, String)> {
        let mut lines = Vec::new();
        let mut unseen = std::collections::BTreeMap::<_, Vec<&str>>::new();
        let (mut in_vain, mut waiting) = (Vec::new(), Vec::new());
        for (row, is_tried) in self.never_occurred(coverage) {
            match &row.lacks {
                Some(fields) => unseen.entry(fields).or_default().push(&row.name),
                None if is_tried => in_vain.push(format!("{} ({})", row.name, row.missing[1])),
                None => waiting.push(&*row.name),
            }
        }
        lines.push(("Tried, but never reached", in_vain.join(", ")));
        for (fields, rows) in unseen {
            lines.push((
                "Not visible in the logs",
                format!("{}: the description needs {fields}", rows.join(", ")),
            ));
        }
        lines.push(("Not tried yet (needs more budget)", waiting.join(", ")));
        lines
    }

    /// The CPU time of the scripts of each row, in milliseconds.
    pub(crate) fn cpu_ms<'a>(&'a self, coverage: &'a Coverage) -> impl Iterator<Item = u64> {
        self.rows.iter().map(|row| row.sum(|name| coverage.visits(name).cpu_ms))
    }

    /// Draws the grid as SVG. `earlier` is the coverage of earlier nights, and `note` is a further line below the title.
    pub(crate) fn draw(&self, title: &str, note: &str, coverage: &Coverage, earlier: &Coverage) -> String {
        let is_used = |fault: &&str| self.rows.iter().any(|row| row.faults.iter().any(|own| own == fault));
        let columns = Vec::from_iter(space::columns().filter(is_used));
        let bars = LEFT + CELL * (columns.len().max(1) + 1);
        let width = (bars + BAR + 60).max(900);
        // Each kind of row begins with a line for its heading.
        let kinds = self.rows.chunk_by(|one, other| one.kind == other.kind);
        let height = TOP + CELL * (self.rows.len() + 2 * kinds.clone().count()) + 10;
        let longest_ms = self.cpu_ms(coverage).max().unwrap_or(0).max(1);

        let cell = |name: &str, column: usize| {
            let visits = coverage.visits(name);
            let (state, colour) = match visits {
                _ if visits.covered > 0 => COVERED,
                _ if earlier.is_covered(name) => EARLIER,
                _ if visits.attempts > 0 => MISSED,
                _ => WAITING,
            };
            html! { rect x=(LEFT + CELL * column) width=(CELL - 2) height=(CELL - 2) rx="2" fill=(colour) {
                title { (one_line(name)) ": " (state) " (" (visits.covered) " of " (visits.attempts) " attempts)" }
            } }
        };
        let draw_row = |row: &Row| {
            let cpu_ms = row.sum(|name| coverage.visits(name).cpu_ms);
            let length = cpu_ms as usize * BAR / longest_ms as usize;
            html! {
                text x=(LEFT - 8) y="12" text-anchor="end" { (one_line(&row.name)) @if row.lacks.is_some() { " *" } }
                @if row.kind == RowKind::Scenario { (cell(&row.name, 0)) }
                @for (column, fault) in columns.iter().enumerate() {
                    @if row.faults.iter().any(|own| own == fault) { (cell(&format!("{}+{fault}", row.name), column)) }
                }
                @if cpu_ms > 0 {
                    rect x=(bars) y="3" width=(length) height="9" fill="#8c959f" {}
                    text x=(bars + length + 4) y="12" fill="#57606a" { (format!("{:.1}", cpu_ms as f64 / 1000.0)) }
                }
            }
        };
        let mut lines = Vec::<Markup>::new();
        for same in kinds {
            let heading = match same[0].kind {
                RowKind::Phase => "phases",
                RowKind::Workload => "workloads",
                RowKind::Scenario => "scenarios",
            };
            lines.push(html! { text x=(LEFT - 8) y="12" text-anchor="end" font-weight="bold" { (heading) } });
            lines.extend(same.iter().map(draw_row).chain([html! {}]));
        }
        let svg = html! { svg xmlns="http://www.w3.org/2000/svg" width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) } font-family="sans-serif" font-size="12" fill="#1f2328" {
            rect width="100%" height="100%" fill="white" {}
            text x="10" y="22" font-size="14" font-weight="bold" { (one_line(title)) ": " (one_line(&self.headline(coverage))) }
            text x="10" y="42" fill="#57606a" { (one_line(note)) }
            @for (nth, (state, colour)) in [COVERED, MISSED, WAITING, EARLIER].into_iter().take(if earlier.is_empty() { 3 } else { 4 }).enumerate() {
                rect x="10" y=(70 + 20 * nth) width="12" height="12" rx="2" fill=(colour) {}
                text x="28" y=(80 + 20 * nth) { (state) }
            }
            @if self.rows.iter().any(|row| row.lacks.is_some()) { text x="10" y="162" { "* the logs cannot show it" } }
            @for (column, fault) in columns.iter().enumerate() {
                text transform={ "translate(" (LEFT + CELL * column + 12) " " (TOP + 10) ") rotate(-90)" } { (fault) }
            }
            text x=(bars) y=(TOP + 10) fill="#57606a" { "CPU seconds" }
            @for (nth, line) in lines.into_iter().enumerate() {
                g transform={ "translate(0 " (TOP + CELL * nth) ")" } { (line) }
            }
        } };
        svg.into_string()
    }
}
