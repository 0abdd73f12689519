//! A table of results in a Markdown file such as `results/README.md`, between two marker comments.
//!
//! A new result replaces the line with the name of its row. All other lines keep their content, so a user can update a
//! single row without running all rows.

use std::path::Path;

use systems::error::{Error, Result};
use systems::file;

pub(crate) struct Table<'a> {
    /// The text in the marker comments.
    pub(crate) name: &'a str,
    /// The first two lines of the table.
    pub(crate) head: &'a str,
}

impl Table<'_> {
    fn markers(&self) -> (String, String) {
        (format!("<!-- {} -->", self.name), format!("<!-- end of {} -->", self.name))
    }

    /// Returns a usage error unless the file has the markers of this table.
    pub(crate) fn check(&self, path: &Path) -> Result<()> {
        let (begin, end) = self.markers();
        self.split(&file::read(path)?).map(drop).ok_or_else(|| {
            let message = format!("{} has no markers for the table", path.display());
            Error::usage(message).help(format!("add these two lines to it:\n{begin}\n{end}"))
        })
    }

    /// Writes the `fresh` lines into the table. `known` contains the names of all rows in the order of the table, and
    /// lines of other rows are removed. A missing file or table is created.
    pub(crate) fn update<'n>(
        &self,
        path: &Path,
        fresh: &[String],
        known: impl Iterator<Item = &'n str>,
    ) -> Result<()> {
        let text = if path.exists() { file::read(path)? } else { String::new() };
        file::replace(path, self.merge(&text, fresh, known).as_bytes())
            .map_err(|error| Error::io("write", path, &error))
    }

    /// Splits a text into the part before the table, the table, and the part after it.
    fn split<'t>(&self, text: &'t str) -> Option<(&'t str, &'t str, &'t str)> {
        let (begin, end) = self.markers();
        let (before, rest) = text.split_once(&begin)?;
        rest.split_once(&end).map(|(table, after)| (before, table, after))
    }

    fn merge<'n>(&self, text: &str, fresh: &[String], known: impl Iterator<Item = &'n str>) -> String {
        let ((begin, end), (before, table, after)) =
            (self.markers(), self.split(text).unwrap_or((text, "", "\n\n")));
        let lines = known.filter_map(|name| {
            let prefix = format!("| `{name}` |");
            fresh.iter().map(String::as_str).chain(table.lines()).find(|line| line.starts_with(&prefix))
        });
        let lines = lines.map(|line| format!("{line}\n")).collect::<String>();
        format!("{before}{begin}\n{}{lines}{end}{after}", self.head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_replaces_only_its_own_line() {
        let file = |lines| format!("above\n<!-- t -->\nhead\n{lines}<!-- end of t -->\nbelow\n");
        let (old, known) =
            (file("| `old` | 1 |\n| `gone` | 1 |\n| `new` | 1 |\n"), ["new", "never-run", "old"]);
        let merged =
            Table { name: "t", head: "head\n" }.merge(&old, &["| `new` | 2 |".to_owned()], known.into_iter());
        assert_eq!(merged, file("| `new` | 2 |\n| `old` | 1 |\n"));
    }

    #[test]
    fn the_readme_of_results_has_markers_for_all_tables() {
        for name in ["conformance", "simulated bugs", "real bugs"] {
            assert!(
                Table { name, head: "" }.split(include_str!("../../results/README.md")).is_some(),
                "{name}"
            );
        }
    }
}
