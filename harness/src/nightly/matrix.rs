//! The file that lists the entries of a night.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value as Json};
use systems::error::{Error, Result};
use systems::file;

use crate::simulation::SimulationSpec;
use crate::spec::RunSpec;

/// The entries that run if there is no file. `harness init` writes this text.
pub(crate) const BUILT_IN: &str = include_str!("nightly.toml");

/// The entries of a night.
#[derive(Clone, Debug)]
pub(crate) struct Matrix {
    /// The SHA-256 of the file.
    pub digest: String,
    /// The directory of saved failures that are checked again.
    pub saved: Option<PathBuf>,
    /// The entries, in the order of the file.
    pub entries: Vec<Entry>,
}

/// A system with its settings and faults, or a configuration of the simulation.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The name of the entry in reports.
    pub name: String,
    /// The share of the budget, relative to the other entries.
    pub weight: u32,
    /// What the entry runs.
    pub work: Work,
}

/// What an entry runs.
#[derive(Clone, Debug)]
pub(crate) enum Work {
    /// Runs on real processes.
    Run(Box<RunSpec>),
    /// Simulated runs.
    Simulate(Box<SimulationSpec>),
}

impl Entry {
    /// The planted bug that the entry must find.
    pub(crate) fn bug(&self) -> Option<&str> {
        match &self.work {
            Work::Run(spec) => spec.cluster.bug.as_deref(),
            Work::Simulate(spec) => spec.run.cluster.bug.as_deref(),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawMatrix {
    saved: Option<PathBuf>,
    #[serde(default)]
    entries: Vec<RawEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawEntry {
    name: String,
    #[serde(default = "one")]
    weight: u32,
    run: Option<Map<String, Json>>,
    simulate: Option<RawSimulation>,
}

/// The fields have the names of the options of `harness simulate`.
#[derive(Deserialize)]
struct RawSimulation {
    #[serde(default, rename = "skewed-clocks")]
    skewed_clocks: bool,
    #[serde(flatten)]
    run: Map<String, Json>,
}

fn one() -> u32 {
    1
}

/// Reads the file of a night, or the built-in entries.
///
/// # Errors
///
/// Returns a usage error that names the file and the entry.
pub(crate) fn read(path: Option<&Path>) -> Result<Matrix> {
    match path {
        Some(path) => parse(&file::read(path)?, &path.display().to_string()),
        None => parse(BUILT_IN, "the built-in entries"),
    }
}

fn parse(text: &str, name: &str) -> Result<Matrix> {
    let refuse = |reason: String| {
        Error::usage(format!("{name}: {reason}")).help("`harness init` writes an example with comments")
    };
    let raw: RawMatrix = toml::from_str(text).map_err(|error| refuse(error.to_string()))?;
    let mut names = BTreeSet::new();
    let mut entries = Vec::new();
    for RawEntry { name, weight, run, simulate } in raw.entries {
        let work = match (run, simulate) {
            (Some(fields), None) => RunSpec::from_table(fields).map(|spec| Work::Run(Box::new(spec))),
            (None, Some(RawSimulation { skewed_clocks, run })) => RunSpec::from_table(run)
                .map(|run| Work::Simulate(Box::new(SimulationSpec { run, skewed_clocks }))),
            _ => Err(Error::usage("write either [entries.run] or [entries.simulate]")),
        };
        let work = work.map_err(|error| refuse(format!("entry {name}: {}", error.message)))?;
        if weight == 0 {
            return Err(refuse(format!("entry {name}: weight must be at least 1")));
        }
        if name.is_empty() || !names.insert(name.clone()) {
            return Err(refuse(format!("entry `{name}`: each entry needs its own name")));
        }
        entries.push(Entry { name, weight, work });
    }
    if entries.is_empty() {
        return Err(refuse("the file has no [[entries]]".to_owned()));
    }
    Ok(Matrix { digest: systems::program::sha256_of(text.as_bytes()), saved: raw.saved, entries })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_entries_are_valid() {
        let matrix = read(None).expect("the built-in file");
        assert!(matrix.entries.iter().any(|entry| entry.bug().is_some()), "a night must test itself");
    }

    #[test]
    fn an_error_names_file_and_entry() {
        let error = |text: &str| parse(text, "n.toml").expect_err("it is invalid").message;
        assert!(error("[[entries]]\nname = 'a'\nrun = { fault = 'kill' }").contains("n.toml: entry a: "));
        assert!(error("[[entries]]\nname = 'a'").contains("either"));
        assert!(error("").contains("no [[entries]]"));
    }
}
