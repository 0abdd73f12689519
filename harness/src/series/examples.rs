//! One example of each failure: a run without the data of its nodes, with the record and the smallest scenario of the failure.

use std::path::{Path, PathBuf};

use super::tracker::{Entry, Tracker};
use crate::error::Result;
use crate::os::record;
use crate::reproduce::{self, saved};
use crate::results::findings::EXAMPLE_OF;
use crate::results::run_dir::RunDir;
use crate::results::signature::Signature;

/// The directory of an example, relative to that of its series.
pub(super) fn path(name: &str) -> PathBuf {
    Path::new("examples").join(name)
}

/// Whether the example has a run.
pub(super) fn exists(series: &Path, name: &str) -> bool {
    series.join(path(name)).join("findings.json").exists()
}

/// Writes the example of an entry. It has no run if the failure has not occurred in this series.
pub(super) fn write(shards: &[PathBuf], tracker: &Tracker, entry: &Entry, series: &Path) -> Result<()> {
    let place = series.join(path(entry.name()));
    let mut record = entry.record.clone();
    record.decision = None;
    record.write(&place.join(reproduce::record::FILE))?;
    if let Some(shrunk) = &record.failure.shrunk {
        crate::os::write(&place.join(reproduce::shrink::FILE), &shrunk.scenario)?;
    }
    for member in entry.members.iter().map(|&member| &tracker.occurrences[member]) {
        // A shard from another machine has only its examples.
        for source in [member.run.clone(), path(&member.failure.name), path(entry.name())] {
            gather(shards, &source, &member.failure.signature, series, entry.name())?;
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
    // The directory could itself be a link to a private run, or lie outside the shard.
    let run = shard.join(source);
    record::open(shard, &run.join("findings.json")).map_err(|error| record::unreadable(&run, &error))?;
    copy(&RunDir::open(&run)?, signature, series, name)
}

/// Copies the files that are needed to judge a run, its logs, and the packets of a failure.
pub(super) fn copy(run: &RunDir, signature: &Signature, series: &Path, name: &str) -> Result<()> {
    let place = &series.join(path(name));
    crate::os::write(&place.join(EXAMPLE_OF), &super::encode::json(signature))?;
    let mut files = run.diagnostics(&run.read_plan()?);
    files.extend(signature.problem.is_of_system().then(|| run.pcap()));
    run.share(files, place)?;
    // This comes last, because the report of the copy shows the logs.
    saved::copy(run, place, false)
}
