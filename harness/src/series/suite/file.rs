//! Parses a suite file, and adds the tests that it includes.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value as Json};
use systems::error::{Error, Result, UPGRADING};
use systems::names;

use super::entry::{Entry, cases};
use super::{Suite, folder};
use crate::spec::test_file::{self, Wanted};
use crate::spec::{ClusterSpec, RunSpec};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SuiteFile {
    about: String,
    saved: Option<PathBuf>,
    /// The built-in suites, folders and files whose tests follow the entries.
    include: Vec<String>,
    /// The fields of every entry that does not set them.
    defaults: Map<String, Json>,
    entries: Vec<Map<String, Json>>,
}

/// Parses the text of a file in this `directory`.
pub(super) fn parse(name: &str, text: &str, directory: &Path, wanted: Wanted<'_>) -> Result<Suite> {
    let help =
        "`harness init` writes an example of a suite; the description of a system belongs after --system";
    let SuiteFile { about, saved, include, defaults, entries } =
        toml::from_str(text).map_err(|error| Error::usage(error).help(format!("{help}\n{UPGRADING}")))?;
    let mut entries = entries
        .into_iter()
        .map(|table| Entry::from_tables(defaults.clone(), table))
        .collect::<Result<Vec<_>>>()?;

    if !include.is_empty() {
        let defaults = Entry::from_tables(defaults, Map::new())?;
        let systems = systems(&entries, &defaults)?;
        for item in &include {
            let tests = included(item, directory, wanted).map_err(|error| error.within("include"))?;
            entries.extend(tests.into_iter().map(|test| for_systems(test, &defaults.run, &systems)));
        }
    }

    cases(&entries)?;
    Ok(Suite { name: name.to_owned(), about, saved, entries, may_name_programs: true, ..Suite::default() })
}

/// Returns the tests that an item of `include` names, under their full names.
fn included(item: &str, directory: &Path, wanted: Wanted<'_>) -> Result<Vec<Entry>> {
    let Some(suite) = folder::find(item, directory, wanted)? else {
        if item.contains(['.', '/']) {
            let path = directory.join(item);
            return Err(Error::usage(format!("{} is neither a folder of tests nor a test", path.display()))
                .help("a path in `include` is relative to the file of the suite"));
        }
        return Err(names::unknown(
            "suite of tests",
            item,
            test_file::built_in_folders(),
            "harness list tests",
        ));
    };

    Ok(suite.entries.into_iter().filter(|entry| entry.test().is_some()).map(Entry::with_full_name).collect())
}

/// Gives a test a case for each system. It chooses its own faults, clients and sizes, so it takes from the
/// `defaults` only what describes the system.
fn for_systems(mut test: Entry, defaults: &RunSpec, systems: &[RunSpec]) -> Entry {
    let mut options = RunSpec {
        cluster: ClusterSpec { nodes: None, snapshot_entries: None, ..defaults.cluster.clone() },
        mode: defaults.mode,
        consistency: defaults.consistency.clone(),
        recovery_limit: defaults.recovery_limit,
        unavailable_max: defaults.unavailable_max,
        ..RunSpec::default()
    };
    match systems {
        [only] => options = only.over(&options),
        several => test.vary = several.iter().map(|system| system.to_settings().join(",")).collect(),
    }
    Entry { run: options.over(&test.run), ..test }
}

/// The options that select each system under test. That of a self-test is not among them. In a file without
/// other entries, the `defaults` select them.
fn systems(entries: &[Entry], defaults: &Entry) -> Result<Vec<RunSpec>> {
    let mut entries: Vec<_> = entries.iter().filter(|entry| !entry.is_self_test()).collect();
    if entries.is_empty() {
        entries.push(defaults);
    }

    let mut systems = Vec::new();
    for entry in entries {
        for case in entry.cases(0)? {
            if !systems.contains(&case.system()) {
                systems.push(case.system());
            }
        }
    }
    Ok(systems)
}
