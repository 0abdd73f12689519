//! Turns a promise that a night could not test into an open unknown result, which a commit can accept.
//!
//! Each night derives these anew from all its shards, so such a result vanishes as soon as its promise is
//! tested again.

use std::collections::BTreeSet;

use super::state::Night;
use crate::failures::{Occurrence, Reproduction, SavedViolation, SymptomKey};
use crate::series::journal::SeriesHeader;
use crate::series::journal::test_result::TestState;
use crate::series::kinds::{PromiseResult, PromiseState, PromiseTest};

/// A promise whose tests are not staged may have been tested in one of this number of nights before.
const RECENT_NIGHTS: usize = 2;
/// A test that this number of seeds have not staged has not merely been unlucky.
const SEEDS_MIN: u64 = 3;

/// The key of a promise in the summary of a night, which is also the ID of its occurrence.
pub(crate) fn key(header: &SeriesHeader, promise: &PromiseResult) -> String {
    format!("{} {}", header.system_name(&promise.system), promise.name)
}

/// Returns the occurrence for a promise, if it was not tested and no unlucky seed can be the reason. The
/// commits that have `closed` failures do not close this occurrence, because a commit tests nothing.
pub(crate) fn occurrence(
    header: &SeriesHeader,
    promise: &PromiseResult,
    all: &[PromiseResult],
    earlier: &[Night],
    closed: BTreeSet<String>,
) -> Option<Occurrence> {
    // An open violation of the promise makes the night red already, and says more.
    let is_untested = promise.state_by_tests == PromiseState::NotTested && !promise.has_open_failure;
    let PromiseTest { case, row: test, .. } = promise.obstacle().filter(|_| is_untested)?;

    let id = key(header, promise);
    let recent: Vec<_> =
        earlier.iter().rev().take(RECENT_NIGHTS).filter_map(|night| night.promises.get(&id)).collect();
    let has_tested_others = all.iter().any(|other| other.system == promise.system && other.is_tested());
    let may_be_unlucky = test.misses < SEEDS_MIN && recent.is_empty() && has_tested_others;
    let is_open = match test.result.state {
        TestState::Skipped => true,
        _ if test.is_powerless => true,
        TestState::NotStaged => !recent.contains(&&true) && !may_be_unlucky,
        // The end of the budget or an error has kept the test from running, and fails the night by itself.
        _ => false,
    };
    if !is_open {
        return None;
    }

    let violation = SavedViolation {
        symptom: SymptomKey::untested_promise(&promise.name),
        is_doubt: true,
        is_named_by_message: true,
        title: format!("“{}” was not tested", promise.statement),
        summary: format!("{case}: {}", test.result.reason),
        ..SavedViolation::default()
    };
    Some(Occurrence {
        history: id.clone(),
        id,
        system: header.system_name(&promise.system).to_owned(),
        night: header.label.clone(),
        despite: closed,
        case: case.clone(),
        violations: vec![violation],
        reproduction: Reproduction { retired: true, ..Reproduction::default() },
        ..Occurrence::default()
    })
}
