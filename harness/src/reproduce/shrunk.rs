//! Finds what `harness shrink` has made of a failure, so that `replay` and `close` use that scenario.
//!
//! `shrink` has a directory for each failure and build. The build does not matter here, because both commands
//! come after a fix. Its file always has a scenario that has failed in a run, even if shrinking was killed.

use std::path::{Path, PathBuf};

use systems::error::Result;

use super::named::{self, Named};
use super::scenario::is_stepped;
use crate::failures::{Occurrence, Rate, Reproduction};
use crate::results::locate::{EXAMPLES, folders};

const DIRECTORY: &str = "shrink";

/// Which scenario a failure has now, and why.
pub(crate) enum Choice {
    /// Its own: `shrink` has not run, or the user has named the file of a scenario.
    Own,
    /// That of this directory of `shrink`.
    Shrunk(PathBuf),
    /// Its own, because no run of `shrink` has failed.
    NothingConfirmed,
    /// Its own, because that of this directory [may fail much more rarely](may_replace).
    LessReliable(PathBuf),
}

/// The directory in which a failure is shrunk. `inputs` is a digest of the build and the plan.
pub(crate) fn directory(results: &Path, failure: &Occurrence, inputs: &str) -> PathBuf {
    results.join(DIRECTORY).join(format!("{}-{inputs:.6}", failure.name()))
}

/// Gives the failure at `path` the best scenario that `shrink` has confirmed. Nothing else changes, so
/// `close` still settles all violations that a night has listed under its name.
pub(crate) fn adopt(named: &mut Named, path: &Path, results: &Path) -> Result<Choice> {
    let is_example = path.parent().is_some_and(|parent| parent.ends_with(EXAMPLES));
    if named.record.is_none() && !is_example {
        return Ok(Choice::Own);
    }
    let Some(own) = named.occurrence() else { return Ok(Choice::Own) };
    let prefix = format!("{}-", own.name());
    let mut directories: Vec<_> = folders(results.join(DIRECTORY)).collect();
    directories.retain(|path| path.file_name().unwrap_or_default().to_string_lossy().starts_with(&prefix));
    if directories.is_empty() {
        return Ok(Choice::Own);
    }
    let Some((directory, best)) = best_of(directories, &own.reproduction)? else {
        return Ok(Choice::NothingConfirmed);
    };
    if !may_replace(&best, &own.reproduction) {
        return Ok(Choice::LessReliable(directory));
    }
    // `shrink` may have run a copy of the program that no night knows.
    let Reproduction { programs, retired, .. } = own.reproduction.clone();
    named.stored =
        Some(Occurrence { reproduction: Reproduction { programs, retired, ..best }, ..own.clone() });
    Ok(Choice::Shrunk(directory))
}

/// Whether a shrunk scenario can stand for another one. A fix would seem to work too easily on one that fails
/// much more rarely.
pub(crate) fn may_replace(shrunk: &Reproduction, other: &Reproduction) -> bool {
    // In one mode, the shrinker has compared its result with the plan from which it began. In another mode,
    // nothing is known about that plan, so assume that it fails reliably.
    const RELIABLE: Rate = Rate { hits: 4, runs: 4 };
    let assumed = (is_stepped(shrunk) != is_stepped(other)).then_some(RELIABLE);
    match (shrunk.rate, other.rate.or(assumed)) {
        (_, None) => true,
        (None, Some(_)) => false,
        (Some(own), Some(other)) => !own.is_much_lower_than(other),
    }
}

/// Returns the shortest scenario among those that may replace the `original` and each other.
fn best_of(
    mut directories: Vec<PathBuf>,
    original: &Reproduction,
) -> Result<Option<(PathBuf, Reproduction)>> {
    directories.sort();
    let mut results = Vec::new();
    for directory in directories {
        let file = directory.join(named::FILE);
        if file.exists() {
            results.push((directory, named::read(&file)?.reproduction));
        }
    }
    let measured = results.iter().map(|(_, shrunk)| shrunk).filter(|shrunk| shrunk.rate.is_some());
    let best = results.iter().min_by_key(|(_, shrunk)| {
        let has_better_alternative = measured.clone().any(|other| !may_replace(shrunk, other));
        (!may_replace(shrunk, original), has_better_alternative, shrunk.scenario.lines().count())
    });
    Ok(best.cloned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(mode: &str, rate: Option<(u32, u32)>) -> Reproduction {
        Reproduction {
            scenario: format!("[a]\nprefers = 'mode={mode}'\nsteps = 'kill leader'"),
            rate: rate.map(|(hits, runs)| Rate { hits, runs }),
            ..Reproduction::default()
        }
    }

    #[test]
    fn a_much_rarer_scenario_replaces_neither_a_measured_one_nor_one_of_another_mode() {
        let reliable = scenario("stepped", Some((4, 4)));
        assert!(may_replace(&scenario("stepped", Some((4, 6))), &reliable));
        assert!(!may_replace(&scenario("stepped", Some((1, 11))), &reliable));
        assert!(!may_replace(&scenario("stepped", None), &reliable));

        let recorded = scenario("stepped", None);
        assert!(may_replace(&scenario("stepped", Some((1, 11))), &recorded));
        assert!(may_replace(&scenario("real-time", Some((4, 5))), &recorded));
        assert!(!may_replace(&scenario("real-time", Some((1, 11))), &recorded));
    }
}
