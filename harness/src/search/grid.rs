//! The coverage of a search: a grid with phases and scenarios as rows, and faults as columns.
//!
//! "No failure" means little unless the reader knows what was tested. So the grid has a cell for each
//! combination that the system supports, and names the rows that never occurred, with the reason.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::coverage::Coverage;
use super::space::{self, Combination, RowKind};

/// Why no script has shown a row.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap<'a> {
    /// The logs cannot show it until the description has these fields.
    Invisible(&'a str),
    Missed,
    Untried,
}

/// The possible combinations of one search. The journal of a series records them, because reports are written
/// from the journal alone, without a planner.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grid {
    pub rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub name: String,
    pub kind: RowKind,
    /// What the description must add, so that the logs show the phase.
    pub lacks: Option<String>,
    /// Empty for a scenario.
    faults: Vec<String>,
    /// The cells of a test with alternatives, each without the name of the test.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    alternatives: Vec<String>,
}

impl Row {
    /// What happens in this row, as a clause.
    pub(crate) fn about(&self) -> String {
        let name = &self.name;
        match self.kind {
            RowKind::Phase => space::phases()
                .find(|(phase, _)| phase == name)
                .map_or(&**name, |(_, about)| about)
                .to_owned(),

            RowKind::Scenario | RowKind::Alternatives => format!("the scenario {name} runs"),
        }
    }

    /// The name of its cell in the column of a fault, if it has one.
    pub(crate) fn combination(&self, fault: &str) -> Option<String> {
        self.faults.iter().any(|known| known == fault).then(|| format!("{}+{fault}", self.name))
    }

    /// The names of its cells, such as `installing+power-loss`.
    pub(crate) fn combinations(&self) -> Vec<String> {
        match self.kind {
            RowKind::Scenario => vec![self.name.clone()],
            RowKind::Alternatives => {
                self.alternatives.iter().map(|values| format!("{}/{values}", self.name)).collect()
            }
            RowKind::Phase => self.faults.iter().filter_map(|fault| self.combination(fault)).collect(),
        }
    }

    /// Sums a value over its cells, which `figure` receives by name.
    fn sum(&self, figure: impl Fn(&str) -> u64) -> u64 {
        self.combinations().iter().map(|name| figure(name)).sum()
    }
}

impl Grid {
    /// Builds the grid from combinations that are grouped by row. Each comes with the fields that the
    /// description must add before the logs can show its phase.
    pub(crate) fn new(possible: &[(Combination, Option<String>)]) -> Self {
        let row = |same: &[(Combination, Option<String>)]| Row {
            name: same[0].0.row.clone(),
            kind: same[0].0.kind(),
            lacks: same[0].1.clone(),
            faults: same
                .iter()
                .filter_map(|(combination, _)| Some(combination.fault()?.name.to_owned()))
                .collect(),
            alternatives: same
                .iter()
                .filter_map(|(cell, _)| {
                    Some(cell.name.strip_prefix(&cell.row)?.strip_prefix('/')?.to_owned())
                })
                .collect(),
        };
        Self { rows: possible.chunk_by(|one, other| one.0.row == other.0.row).map(row).collect() }
    }

    /// The number of covered combinations, and the total.
    pub(crate) fn count(&self, coverage: &Coverage) -> (u64, u64) {
        let covered = self.rows.iter().map(|row| row.sum(|name| coverage.is_covered(name).into())).sum();
        (covered, self.rows.iter().map(|row| row.sum(|_| 1)).sum())
    }

    /// The faults that some row has.
    pub(crate) fn columns(&self) -> Vec<&str> {
        space::columns()
            .filter(|fault| self.rows.iter().any(|row| row.combination(fault).is_some()))
            .collect()
    }

    /// The rows that no script has shown, by their reason, the most frequent one first. Phases are in the
    /// order of their importance.
    pub(crate) fn gaps(&self, coverage: &Coverage) -> Vec<(Gap<'_>, Vec<&Row>)> {
        let mut gaps = BTreeMap::<_, Vec<_>>::new();
        for row in self.rows.iter().filter(|row| row.sum(|name| coverage.visits(name).occurred) == 0) {
            let reason = match &row.lacks {
                Some(fields) => Gap::Invisible(fields),
                None if row.sum(|name| coverage.attempts(name)) > 0 => Gap::Missed,
                None => Gap::Untried,
            };
            gaps.entry(reason).or_default().push(row);
        }
        let mut gaps: Vec<_> = gaps.into_iter().collect();
        gaps.sort_by_key(|(_, rows)| std::cmp::Reverse(rows.len()));
        gaps
    }
}
