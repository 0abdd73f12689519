//! Selects the entries that a command line names, and records what that leaves out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use systems::error::Result;
use systems::names;

use super::{Entry, Suite};
use crate::spec::RunSpec;
use crate::spec::promise::Promise;
use crate::spec::test_file::is_selected;

/// What a series of selected entries lacks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Selection {
    /// The number of unselected tests, by the options of their system and the name of their promise.
    tests: BTreeMap<String, BTreeMap<String, usize>>,
}

impl Selection {
    pub(crate) fn left_out(&self, system: &RunSpec, promise: &str) -> usize {
        self.tests.get(&system.to_options()).and_then(|tests| tests.get(promise)).copied().unwrap_or(0)
    }
}

/// Keeps the entries that one of these names selects; all if there are no names.
pub(super) fn select(suite: &mut Suite, wanted: &[String]) -> Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }
    for name in wanted {
        if !suite.entries.iter().any(|entry| is_named(entry, name)) {
            let mut known: Vec<_> = suite.entries.iter().flat_map(promises).collect();
            known.extend(suite.entries.iter().filter(|entry| !entry.is_spare).map(|entry| &*entry.name));
            return Err(names::unknown("entry", name, known.into_iter(), "--list"));
        }
    }

    for mut entry in std::mem::take(&mut suite.entries) {
        let names: Vec<_> = wanted.iter().filter(|name| is_named(&entry, name)).collect();
        // The name of a file or a promise selects the sample. The name of a combination selects even a spare
        // one.
        if names.iter().any(|name| !has_file_named(&entry, name)) {
            entry.is_spare = false;
        }
        if !names.is_empty() {
            suite.entries.push(entry);
        } else if !entry.is_spare {
            suite.unselected.push(entry);
        }
    }
    Ok(())
}

/// Counts the tests that a suite leaves out; `None` if all entries are selected.
pub(crate) fn of(suite: &Suite) -> Result<Option<Selection>> {
    let mut selection = Selection::default();
    for entry in &suite.unselected {
        let Some(test) = entry.test() else { continue };
        for case in entry.cases(0)? {
            let tests = selection.tests.entry(case.system().to_options()).or_default();
            for rule in &test.rules {
                let name = rule.promise.map(Promise::name).unwrap_or(&test.test);
                *tests.entry(name.to_owned()).or_default() += 1;
            }
        }
    }
    Ok((!suite.unselected.is_empty()).then_some(selection))
}

fn is_named(entry: &Entry, name: &str) -> bool {
    is_selected(&entry.name, name) || promises(entry).any(|promise| promise == name)
}

/// Whether the name selects all combinations of this test alike.
fn has_file_named(entry: &Entry, name: &str) -> bool {
    let file = entry.name.rsplit_once('/').map_or(&*entry.name, |(file, _)| file);
    is_selected(file, name) || promises(entry).any(|promise| promise == name)
}

/// The short names of the promises of an entry's rules.
fn promises(entry: &Entry) -> impl Iterator<Item = &str> {
    entry.test().into_iter().flat_map(|test| &test.rules).filter_map(|rule| rule.promise.map(Promise::name))
}
