//! Finds what `harness shrink` has made of a failure, so that `replay` and `close` use that scenario.
//!
//! `shrink` has a directory for each failure and build. The build does not matter here, because both commands
//! come after a fix. Its file always has a scenario that has failed in a run, even if shrinking was killed.

use std::path::{Path, PathBuf};

use systems::error::Result;

use super::named::{self, Named};
use crate::failures::{Occurrence, Reproduction};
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
    /// Its own, which is known to fail with new seeds, whereas that of this directory is not.
    NotMeasured(PathBuf),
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
    let mut directories = Vec::from_iter(folders(results.join(DIRECTORY)));
    directories.retain(|path| path.file_name().unwrap_or_default().to_string_lossy().starts_with(&prefix));
    if directories.is_empty() {
        return Ok(Choice::Own);
    }
    let Some((directory, best)) = best_of(directories)? else { return Ok(Choice::NothingConfirmed) };
    if best.rate.is_none() && own.reproduction.rate.is_some() {
        return Ok(Choice::NotMeasured(directory));
    }
    // `shrink` may have run a copy of the program that no night knows.
    let Reproduction { programs, retired, .. } = own.reproduction.clone();
    named.stored =
        Some(Occurrence { reproduction: Reproduction { programs, retired, ..best }, ..own.clone() });
    Ok(Choice::Shrunk(directory))
}

/// Prefers a scenario with a measured rate, and then the shortest.
fn best_of(mut directories: Vec<PathBuf>) -> Result<Option<(PathBuf, Reproduction)>> {
    directories.sort();
    let mut results = Vec::new();
    for directory in directories {
        let file = directory.join(named::FILE);
        if file.exists() {
            results.push((directory, named::read(&file)?.reproduction));
        }
    }
    Ok(results.into_iter().min_by_key(|(_, shrunk)| (shrunk.rate.is_none(), shrunk.scenario.lines().count())))
}
