//! The example of a failure: a directory with all that is needed to study, replay or accept it.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, a *shard* is one machine's part of a
//! series, and a *failure* collects the *occurrences*, in single runs, of what seems to be one bug. To *accept* a failure is to
//! decide that it no longer fails a nightly series. An *allowed* violation is one that the suite itself permits.
//!
//! It has a copy of one failed run without the data directories of its nodes, the record of the failure, and its shrunk
//! scenario. Allowed violations and reasons for unknown verdicts get examples too, which have only a run.

use std::path::{Path, PathBuf};

use super::tracker::{TrackedFailure, Tracker};
use crate::error::Result;
use crate::os::record;
use crate::reproduce::{self, saved};
use crate::results::findings::EXAMPLE_OF;
use crate::results::run_dir::RunDir;
use crate::results::signature::Signature;

/// The directory of an example, relative to that of its series. The parameters named `series` below are the latter directory.
pub(super) fn path(name: &str) -> PathBuf {
    Path::new("examples").join(name)
}

/// Whether the example has a run.
pub(super) fn exists(series: &Path, name: &str) -> bool {
    series.join(path(name)).join("findings.json").exists()
}

/// Writes the example of a failure. It contains no run if the failure has not occurred in this series.
pub(super) fn write(
    shards: &[PathBuf],
    tracker: &Tracker,
    tracked: &TrackedFailure,
    series: &Path,
) -> Result<()> {
    let place = series.join(path(tracked.name()));
    let mut record = tracked.record.clone();
    // The example describes only the failure. A decision to accept or close it belongs in the directory of saved failures.
    record.decision = None;
    record.write(&place.join(reproduce::record::FILE))?;
    if let Some(shrunk) = &record.failure.shrunk {
        crate::os::write(&place.join(reproduce::shrink::FILE), &shrunk.scenario)?;
    }
    for member in tracked.members.iter().map(|&member| &tracker.occurrences[member]) {
        // Prefer the original run. A shard that was copied from another machine may have only its examples, under the name that
        // the shard gave to the occurrence, or under that of the failure which it has joined.
        for source in [member.run.clone(), path(&member.failure.name), path(tracked.name())] {
            gather(shards, &source, &member.failure.signature, series, tracked.name())?;
        }
    }
    Ok(())
}

/// Copies the run at `source` from the first shard that has it, unless the series has this example already.
pub(super) fn gather(
    shards: &[PathBuf],
    source: &Path,
    signature: &Signature,
    series: &Path,
    name: &str,
) -> Result<()> {
    let shard = shards
        .iter()
        .find(|shard| !exists(series, name) && shard.join(source).join("findings.json").exists());
    let Some(shard) = shard else { return Ok(()) };
    // Shards are untrusted input. Opening a file through `os::record`, which is unrelated to the record of a failure, refuses a
    // `source` that leads outside the shard, for example through a symbolic link, which would copy private files into the
    // report.
    let run = shard.join(source);
    record::open(shard, &run.join("findings.json")).map_err(|error| record::unreadable(&run, &error))?;
    copy(&RunDir::open(&run)?, signature, series, name)
}

/// Copies the files that are needed to judge a run, its logs, and its packet capture if the problem is a violation or an
/// unexpected exit. The file [`EXAMPLE_OF`] says which problem the run is an example of.
pub(super) fn copy(run: &RunDir, signature: &Signature, series: &Path, name: &str) -> Result<()> {
    let place = &series.join(path(name));
    crate::os::write(&place.join(EXAMPLE_OF), &super::encode::json(signature))?;
    let mut files = run.diagnostics(&run.read_plan()?);
    files.extend(signature.problem.is_of_system().then(|| run.pcap()));
    run.share(files, place)?;
    // This copies the plan, history and traces without compression (`false`), runs the checkers on the copy, and writes its
    // report, which shows the logs. So the logs must be in place first.
    saved::copy(run, place, false)
}
