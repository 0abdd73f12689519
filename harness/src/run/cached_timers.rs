//! Keeps timers from the cache from convicting a store.
//!
//! The key of a calibration covers the checkout, but a timeout can also come from a library or a file
//! elsewhere. So before a violation that depends on timers counts, they are measured once more.

use std::collections::BTreeMap;
use std::path::Path;

use checkers::{Finding, ViolationKind};
use parking_lot::Mutex;

use super::calibrate::Calibrator;
use super::child::is_interrupted;
use crate::plan::consent::Admitted;
use crate::plan::{Measured, Plan};

/// The measurements that this command has taken from the cache, by their keys.
static TAKEN: Mutex<BTreeMap<String, Cached>> = Mutex::new(BTreeMap::new());

struct Cached {
    trial: Admitted<Plan>,
    measured: Measured,
    /// `None` until the trial has been repeated.
    is_outdated: Option<bool>,
}

pub(super) fn note(key: String, trial: &Admitted<Plan>, measured: Measured) {
    TAKEN.lock().entry(key).or_insert_with(|| Cached { trial: trial.clone(), measured, is_outdated: None });
}

/// Whether all violations of a run depend on timers that a new measurement contradicts. That measurement
/// replaces the one in the cache, and its record is kept in `directory`.
pub(crate) fn explain(findings: &[Finding], plan: &Plan, results: &Path, directory: &Path) -> bool {
    let violations = findings.iter().flat_map(|finding| &finding.violations);
    let kinds: Vec<_> =
        violations.map(|violation| violation.kind).filter(|kind| kind.is_violation()).collect();
    if kinds.is_empty() || !kinds.into_iter().all(ViolationKind::depends_on_timers) {
        return false;
    }

    let calibrator = Calibrator::new(results, &is_interrupted).within(directory).without_cache();
    for cached in TAKEN.lock().values_mut().filter(|cached| plan.measured() == Some(cached.measured)) {
        // One new measurement serves all runs that have used the cached one.
        if cached.is_outdated.is_none() {
            let fresh = calibrator.measure(&cached.trial);
            cached.is_outdated = Some(fresh.is_some_and(|fresh| differ(&cached.measured, &fresh)));
        }
        if cached.is_outdated == Some(true) {
            return true;
        }
    }
    false
}

/// Timeouts are random, so two measurements of one store differ a little.
fn differ(old: &Measured, new: &Measured) -> bool {
    let is_far = |one: u64, other: u64| 4 * one.abs_diff(other) > one.min(other);
    is_far(old.timers.shortest_ms, new.timers.shortest_ms)
        || is_far(old.timers.longest_ms, new.timers.longest_ms)
        || old.lease_ms.is_some() != new.lease_ms.is_some()
}
