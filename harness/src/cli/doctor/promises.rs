//! Says which promises the built-in suites can test with a description, and what each other one needs.

use std::path::Path;

use systems::error::Result;

use crate::plan::Calibration;
use crate::series::suite::{Entry, Suite};
use crate::series::{NightlyOptions, PromiseState, SeriesOptions, Shard, possible_promises};
use crate::spec::{ClusterSpec, RunSpec, test_file};

pub(super) struct Promises {
    pub testable: Vec<String>,
    /// The others, by the reason. Each group says whether it keeps a suite from being valid.
    pub others: Vec<(bool, String, Vec<String>)>,
}

impl Promises {
    pub(super) fn of(system: &ClusterSpec, calibration: &Calibration, results: &Path) -> Result<Self> {
        let mut suite = Suite { is_built_in: true, ..Suite::default() };
        for folder in test_file::built_in_folders() {
            let tests = Suite::find(folder)?.entries.into_iter().filter(|entry| entry.test().is_some());
            suite.entries.extend(tests.map(Entry::with_full_name));
        }
        // Preparing a test takes time, and one combination stands for its file.
        suite.entries.dedup_by_key(|entry| entry.test().map(|test| test.test.clone()));
        suite.set_options(&RunSpec::with(|spec| spec.cluster = system.clone()));

        let options = SeriesOptions {
            shard: Shard::WHOLE,
            budget: None,
            shrink_budget: None,
            jobs: None,
            is_exhaustive: false,
            keeps_runs: false,
            allows_programs: true,
            results: results.to_owned(),
            nightly: NightlyOptions::default(),
        };

        let mut promises = Self { testable: Vec::new(), others: Vec::new() };
        for promise in possible_promises(&suite, &options, calibration)? {
            let Some(test) = promise.obstacle().map(|test| &test.row) else {
                promises.testable.push(promise.statement);
                continue;
            };
            let (is_gap, reason) = (promise.state == PromiseState::NotTested, test.result.reason.clone());
            match promises.others.iter_mut().find(|(gap, known, _)| (*gap, known) == (is_gap, &reason)) {
                Some((.., statements)) => statements.push(promise.statement),
                None => promises.others.push((is_gap, reason, vec![promise.statement])),
            }
        }
        Ok(promises)
    }
}
