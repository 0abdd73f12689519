//! The kill matrix as text, as JSON, as Markdown tables and as a heat map.

use std::path::Path;

use checkers::Verdict;
use checkers::finding::count;
use checkers::plain::one_line;
use maud::{Markup, html};
use raft_kv::bugs::{BUGS, Bug};
use serde_json::{Value, json};
use systems::error::Result;

use super::{Cell, Faults, Hit, Matrix, Mode, Row};
use crate::left_out::LeftOut;
use crate::published::Table;

/// The results for some bugs. Each matrix has a row for each of these bugs.
pub(crate) struct Report<'a> {
    pub(crate) bugs: &'a [&'static Bug],
    pub(crate) matrices: Vec<(Mode, Matrix)>,
}

pub(super) fn heading(faults: Faults) -> &'static str {
    match faults {
        Faults::Exposing => "exposing faults",
        Faults::All => "all faults",
    }
}

/// In how many runs a bug was found, and how soon.
pub(super) fn rate(cell: &Cell, mode: Mode) -> String {
    let first = cell.first.as_ref().map(|hit| match mode {
        Mode::Simulated => format!(", after {}", count(hit.after_runs as usize, "seed")),
        Mode::Real => format!(", after {:.1} min", hit.after_seconds / 60.0),
    });
    if cell.runs == 0 {
        "not run".to_owned()
    } else {
        format!("{} of {}{}", cell.hits, cell.runs, first.unwrap_or_default())
    }
}

fn first(row: &Row) -> Option<&Hit> {
    row.values().find_map(|cell| cell.first.as_ref())
}

/// The finding that has found a bug, or what is missing to find it.
pub(super) fn result(bug: &Bug, row: &Row) -> String {
    if let Some(Hit { checker, summary, .. }) = first(row) {
        return format!("{checker}: {}", summary.split(": ").next().unwrap_or_default());
    }
    let other = row
        .values()
        .flat_map(|cell| &cell.other_findings)
        .min_by_key(|(name, _)| !name.ends_with("(invalid)"));
    let expected = bug.breaks.join(" or ");
    match (row.values().any(|cell| cell.runs > 0), other) {
        (false, None) => "not run within the budget".to_owned(),
        (false, Some((_, reason))) => format!("not run: {reason}"),
        (true, None) => {
            format!("survived: all runs were valid; it needs other faults, or a new rule in {expected}")
        }
        (true, Some((name, summary))) => {
            format!("survived: no finding of {expected}, but of {name}: {}", one_line(summary))
        }
    }
}

impl Report<'_> {
    fn rows<'m>(&self, matrix: &'m Matrix) -> impl Iterator<Item = (&'static Bug, &'m Row)> {
        self.bugs.iter().map(|&bug| (bug, &matrix.bugs[bug.name]))
    }

    fn cells(&self) -> impl Iterator<Item = &Cell> {
        self.matrices.iter().flat_map(|(_, matrix)| self.rows(matrix)).flat_map(|(_, row)| row.values())
    }

    fn hit(&self, bug: &Bug) -> Option<&Hit> {
        self.matrices.iter().find_map(|(_, matrix)| first(&matrix.bugs[bug.name]))
    }

    /// The numbers of all control runs and of those with an unknown verdict, and the false alarms.
    fn control(&self) -> (u64, u64, Vec<&Hit>) {
        let sum = |number: fn(&Cell) -> u64| self.cells().map(number).sum();
        (
            sum(|cell| cell.runs),
            sum(|cell| cell.unknown_controls),
            self.cells().flat_map(|cell| &cell.false_alarms).collect(),
        )
    }

    /// What the runs of all modes have left out.
    pub(crate) fn left_out(&self) -> LeftOut {
        let mut left_out = LeftOut::default();
        self.matrices.iter().for_each(|(_, matrix)| left_out.extend(&matrix.left_out));
        left_out
    }

    /// Invalid after a false alarm. Otherwise unknown if a bug has survived in all modes.
    pub(crate) fn verdict(&self) -> Verdict {
        match (self.control().2.is_empty(), self.bugs.iter().all(|bug| self.hit(bug).is_some())) {
            (false, _) => Verdict::Invalid,
            (true, false) => Verdict::Unknown,
            (true, true) => Verdict::Valid,
        }
    }

    /// `program` is the name with which the user has started the harness.
    pub(crate) fn to_text(&self, program: &str) -> String {
        let line = |name: &str, [exposing, all]: [&str; 2], result: &str| {
            format!("  {name:<30}{exposing:<28}{all:<28}{result}\n")
        };
        let mut text = String::new();
        for (mode, matrix) in &self.matrices {
            text += &line(&format!("bug, {} runs", mode.name()), Faults::BOTH.map(heading), "found by");
            for (bug, row) in self.rows(matrix) {
                let [exposing, all] = Faults::BOTH.map(|faults| rate(&row[&faults], *mode));
                text += &line(bug.name, [&exposing, &all], &result(bug, row));
            }
            text.push('\n');
        }
        let (runs, unknown, alarms) = self.control();
        for Hit { checker, summary, command, .. } in &alarms {
            text += &format!("  alarm    {checker}: {}\n           {program} {command}\n", one_line(summary));
        }
        let found = self.bugs.iter().filter_map(|bug| self.hit(bug)).collect::<Vec<_>>();
        text += &format!(
            "  {:<9}{} of {} found; {} in {} of the correct system ({unknown} unknown)\n",
            self.verdict().to_string().to_uppercase(),
            found.len(),
            count(self.bugs.len(), "bug"),
            count(alarms.len(), "false alarm"),
            count(runs as usize, "run"),
        );
        if let [hit] = found[..] {
            text += &format!("  see      {program} {}\n", hit.command);
        }
        text
    }

    pub(crate) fn to_json(&self) -> Value {
        let bug = |bug: &&Bug| {
            let Bug { name, id, source, breaks, .. } = bug;
            let hit = self.hit(bug);
            let mut object = json!({ "name": name, "caught": hit.is_some(), "by": hit.map(|hit| &hit.checker), "id": id, "source": source, "breaks": breaks });
            for (mode, matrix) in &self.matrices {
                object[mode.name()] = json!(matrix.bugs[*name]);
                object[mode.name()]["result"] = json!(result(bug, &matrix.bugs[*name]));
            }
            object
        };
        let (runs, unknown, alarms) = self.control();
        json!({
            "format": 1,
            "verdict": self.verdict(),
            "bugs": self.bugs.iter().map(bug).collect::<Vec<_>>(),
            "control": { "runs": runs, "unknown": unknown, "false_alarms": alarms },
        })
    }

    /// Updates the tables in a Markdown file, and adds those that it lacks.
    pub(crate) fn publish(&self, path: &Path) -> Result<()> {
        self.matrices.iter().try_for_each(|(mode, matrix)| {
            let head = format!("| bug, {} runs | id | exposing faults | all faults | false alarms | found by |\n|---|---|---|---|---|---|\n", mode.name());
            let line = |(bug, row): (&Bug, &Row)| {
                let [exposing, all] = Faults::BOTH.map(|faults| rate(&row[&faults], *mode));
                let alarms: usize = row.values().map(|cell| cell.false_alarms.len()).sum();
                let result = result(bug, row).replace('|', "\\|");
                format!("| `{}` | {} | {exposing} | {all} | {alarms} | {result} |", bug.name, bug.id.unwrap_or("–"))
            };
            let ran = self.rows(matrix).filter(|(_, row)| row.values().any(|cell| cell.runs > 0));
            let head = format!("{}\n{head}", matrix.left_out.to_markdown());
            let table = Table { name: &format!("{} bugs", mode.name()), head: &head };
            table.update(path, &ran.map(line).collect::<Vec<_>>(), BUGS.iter().map(|bug| bug.name))
        })
    }
}

/// The saved results as a table whose colours show the share of runs that found each bug. Empty without results.
pub(crate) fn heat_map(results: &Path) -> Markup {
    let matrices = Mode::BOTH
        .into_iter()
        .filter_map(|mode| Some((mode, Matrix::read(results, mode).ok()??)))
        .collect::<Vec<_>>();
    html! {
        @if !matrices.is_empty() {
            h2 { "Planted bugs" }
            p.note { "The runs that found each bug: "
                @for (class, label) in [("most", "half or more"), ("many", "1 in 10 or more"), ("few", "1 in 100 or more"), ("rare", "fewer"), ("never", "none")] {
                    span.heat.(class) { (label) } " "
                }
            }
            div #bugs { table {
                thead { tr {
                    th scope="col" { "Bug" }
                    @for (mode, _) in &matrices { @for faults in Faults::BOTH { th scope="col" { (heading(faults)) ", " (mode.name()) } } }
                    th scope="col" { "Found by" }
                } }
                tbody { @for bug in BUGS { (heat_row(bug, &matrices)) } }
            } }
            @for line in matrices.iter().flat_map(|(_, matrix)| matrix.left_out.lines()) { p.note { "Left out: " (line) } }
        }
    }
}

fn heat_row(bug: &Bug, matrices: &[(Mode, Matrix)]) -> Markup {
    let rows = matrices.iter().filter_map(|(_, matrix)| matrix.bugs.get(bug.name));
    let Some(best) = rows.min_by_key(|row| first(row).is_none()) else { return html! {} };
    let heat = |cell: &Cell| match (cell.runs, cell.hits, cell.runs.div_ceil(cell.hits.max(1))) {
        (0, ..) => "",
        (_, 0, _) => "never",
        (.., ..=2) => "most",
        (.., 3..=10) => "many",
        (.., 11..=100) => "few",
        _ => "rare",
    };
    html! {
        tr {
            th scope="row" title=(bug.about) { (bug.name) }
            @for (mode, matrix) in matrices { @for faults in Faults::BOTH {
                @let cell = matrix.bugs.get(bug.name).and_then(|row| row.get(&faults)).cloned().unwrap_or_default();
                td.heat.(heat(&cell)) title=[cell.first.as_ref().map(|hit| format!("harness {}", hit.command))] {
                    (rate(&cell, *mode))
                    @if !cell.false_alarms.is_empty() { strong { ", " (count(cell.false_alarms.len(), "false alarm")) } }
                }
            } }
            td { (one_line(&result(bug, best))) }
        }
    }
}
