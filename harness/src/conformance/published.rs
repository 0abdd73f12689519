//! The table of results in `results/README.md`. A row keeps its result and date until it is run again.

use std::path::{Path, PathBuf};

use systems::error::Result;

use super::{Conformance, Done, Row, table};
use crate::published::Table;

const TABLE: Table<'_> = Table {
    name: "conformance",
    head: "| row | options of `harness test` | expected | reason | result | date |\n|---|---|---|---|---|---|\n",
};

/// The file that contains the table.
pub(crate) struct Published {
    path: PathBuf,
}

impl Published {
    /// Reads the file that contains the table. Call this function before the first run, so that missing markers are
    /// reported early.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, or has no markers for the table.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        TABLE.check(path).map(|()| Self { path: path.to_owned() })
    }

    /// Writes the results into the table. `known` contains all rows in the order of the table. Lines of unknown rows
    /// are removed.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub(crate) fn write(&self, conformance: &Conformance, known: &[Row]) -> Result<()> {
        let ran = conformance.rows.iter().filter(|done| !done.tries.is_empty());
        let fresh = ran.map(|done| line(done, &conformance.date));
        TABLE.update(&self.path, &fresh.collect::<Vec<_>>(), known.iter().map(|row| &*row.name))
    }
}

fn line(done: &Done, date: &str) -> String {
    let Done { row, outcome, .. } = done;
    // Error messages may contain characters that would end the cell or the row of the Markdown table.
    let left_out = done.left_out.lines().iter().map(|line| format!("; left out: {line}")).collect::<String>();
    let result = format!("{}: {}{left_out}", table::outcome(outcome), table::result(done))
        .replace('|', "\\|")
        .replace('\n', " ");
    let (name, options) = (&row.name, row.run.to_options());
    let (expect, because) = (&row.expect, &row.because);
    let version = env!("CARGO_PKG_VERSION");
    format!("| `{name}` | `{options}` | {expect} | {because} | {result} | {date}, harness {version} |")
}
