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

impl Suite {
    /// Keeps the entries that one of these names selects; all if there are no names.
    pub(super) fn select(&mut self, wanted: &[String]) -> Result<()> {
        if let Some(name) = wanted.iter().find(|name| !self.entries.iter().any(|entry| entry.is_named(name)))
        {
            let mut known: Vec<_> = self.entries.iter().flat_map(Entry::promises).collect();
            known.extend(self.entries.iter().filter(|entry| !entry.is_spare).map(|entry| &*entry.name));
            return Err(names::unknown("entry", name, known.into_iter(), "--list"));
        }

        let is_left_out =
            |entry: &mut Entry| !wanted.is_empty() && !wanted.iter().any(|name| entry.is_named(name));
        self.unselected = self.entries.extract_if(.., is_left_out).filter(|entry| !entry.is_spare).collect();

        // The name of a file or a promise stands for the sample, and any other for the very combinations.
        for entry in &mut self.entries {
            entry.is_spare &= !wanted.iter().any(|name| entry.is_named(name) && !entry.has_file_named(name));
        }
        Ok(())
    }

    /// `None` if all entries are selected.
    pub(crate) fn selection(&self) -> Result<Option<Selection>> {
        let mut selection = Selection::default();
        for entry in &self.unselected {
            let Some(test) = entry.test() else { continue };
            for case in entry.cases(0)? {
                let tests = selection.tests.entry(case.system().to_options()).or_default();
                for rule in &test.rules {
                    let name = rule.promise.map(Promise::name).unwrap_or(&test.test);
                    *tests.entry(name.to_owned()).or_default() += 1;
                }
            }
        }
        Ok((!self.unselected.is_empty()).then_some(selection))
    }
}

impl Entry {
    fn is_named(&self, name: &str) -> bool {
        is_selected(&self.name, name) || self.promises().any(|promise| promise == name)
    }

    /// Whether the name selects all combinations of this test alike.
    fn has_file_named(&self, name: &str) -> bool {
        let file = self.name.rsplit_once('/').map_or(&*self.name, |(file, _)| file);
        is_selected(file, name) || self.promises().any(|promise| promise == name)
    }

    /// The short names of the promises of its rules.
    fn promises(&self) -> impl Iterator<Item = &str> {
        self.test()
            .into_iter()
            .flat_map(|test| &test.rules)
            .filter_map(|rule| rule.promise.map(Promise::name))
    }
}
