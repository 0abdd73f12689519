//! A suite says what a series runs and expects: a list of [entries](Entry), each of one [`Kind`].
//!
//! It comes from a `file`, from a `folder` of tests, or from the options of a command such as `harness
//! compare`. `docs/suites.md` describes the first, and `docs/tests.md` the second. What each kind does is in
//! [`super::kinds`].

mod entry;
mod expect;
mod file;
mod folder;
mod kind;
mod rule;
pub(crate) mod selection;
mod situation;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

pub(crate) use entry::{Case, Entry, cases};
pub(crate) use expect::Expect;
pub(crate) use kind::{Comparison, Expectation, Kind, Test};
pub(crate) use selection::Selection;
use serde::{Deserialize, Serialize};
pub(crate) use situation::Situation;
use systems::error::Result;
use systems::names;

use crate::spec::RunSpec;
use crate::spec::test_file::{self, Wanted};

/// The name and the text of the default night, which `harness init` copies.
pub(crate) const NIGHTLY: (&str, &str) = ("nightly", include_str!("../../../suites/nightly.toml"));

#[derive(Clone, Debug, Default)]
pub(crate) struct Suite {
    /// The name of its directory in the results.
    pub name: String,
    pub about: String,
    /// The directory of accepted and closed failures, and of saved runs, which are checked again.
    pub saved: Option<PathBuf>,
    pub entries: Vec<Entry>,
    /// The entries that the command line has left out.
    pub unselected: Vec<Entry>,
    /// Whether it is compiled into the harness. An entry that this machine cannot run is then reported as not
    /// run, and is no usage error.
    pub is_built_in: bool,
    /// Whether a user's file may have chosen its programs, which then need consent. A test cannot do that.
    pub may_name_programs: bool,
    /// The number of nodes, if the command line has set it.
    pub nodes: Option<u16>,
    /// The command line, if it is that of `harness suite`.
    pub command: Option<SuiteCommand>,
}

/// The arguments before and after the entries of `harness suite`, quoted for a shell.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SuiteCommand {
    pub suite: String,
    pub options: String,
}

impl Suite {
    /// A suite whose one entry comes from the command line. Its runs have the seeds from 1 on.
    pub(crate) fn single(name: &str, entry: Entry) -> Self {
        let name = name.to_owned();
        let nodes = entry.run.cluster.nodes;
        let entry = Entry { name: name.clone(), seed: Some(1), ..entry };
        Self { name, entries: vec![entry], nodes, ..Self::default() }
    }

    /// Returns the built-in suite with this name, or reads a folder of tests, one test, or a suite file.
    pub(crate) fn find(text: &str) -> Result<Self> {
        Self::read(text, Wanted::Sample)
    }

    fn read(text: &str, wanted: Wanted<'_>) -> Result<Self> {
        if text == NIGHTLY.0 {
            let suite = file::parse(text, NIGHTLY.1, Path::new(""), wanted)?;
            return Ok(Self { is_built_in: true, may_name_programs: false, ..suite });
        }

        let path = Path::new(text);
        if let Some(suite) = folder::find(text, Path::new(""), wanted)? {
            return Ok(suite);
        } else if !text.contains(['.', '/']) {
            return Err(names::unknown("suite", text, Self::names(), "harness list suites"));
        }

        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let name = if names::is_plain_name(&name) { &name } else { "suite" };
        let content = systems::file::read(path)?;
        file::parse(name, &content, &path.with_file_name(""), wanted).map_err(|error| error.within(text))
    }

    /// Like [`find`](Self::find) and then [`select`](selection::select). The result still has the
    /// [spare](Entry::is_spare) combinations.
    pub(crate) fn find_entries(text: &str, names: &[String]) -> Result<Self> {
        let mut suite = Self::read(text, Wanted::AllIfSelected(names))?;
        selection::select(&mut suite, names)?;
        Ok(suite)
    }

    /// The names of the built-in suites.
    pub(crate) fn names<'a>() -> impl Iterator<Item = &'a str> {
        std::iter::once(NIGHTLY.0).chain(test_file::built_in_folders())
    }

    /// Its entries. Those without a seed of their own begin with this one.
    pub(crate) fn entries_from_seed(&self, seed: u64) -> Vec<Entry> {
        let mut entries = self.entries.clone();
        for entry in &mut entries {
            entry.seed.get_or_insert(seed);
        }
        entries
    }

    /// Whether an entry runs a system that the user wants tested. A self-test beside such entries does not.
    pub(crate) fn is_subject(&self, entry: &Entry) -> bool {
        !entry.is_self_test() || self.entries.iter().all(Entry::is_self_test)
    }

    /// Applies the options of the command line, which are meant for the user's system.
    pub(crate) fn set_options(&mut self, given: &RunSpec) {
        let subjects: Vec<_> = self.entries.iter().map(|entry| self.is_subject(entry)).collect();
        for (entry, _) in self.entries.iter_mut().zip(subjects).filter(|(_, is_subject)| *is_subject) {
            entry.run = given.over(&entry.run);
        }
        for entry in &mut self.unselected {
            entry.run = given.over(&entry.run);
        }
        self.nodes = given.cluster.nodes;
    }

    /// Replaces the variations of all entries by those of `--vary`.
    pub(crate) fn vary(&mut self, variations: &[String]) {
        if !variations.is_empty() {
            self.entries.iter_mut().chain(&mut self.unselected).for_each(|entry| entry.vary_by(variations));
        }
    }
}
