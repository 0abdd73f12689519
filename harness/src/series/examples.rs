//! One example of each signature: a run without the data of its nodes.

use std::path::{Path, PathBuf};

use crate::error::Result;
use crate::os::record;
use crate::reproduce::saved;
use crate::results::findings::EXAMPLE_OF;
use crate::results::run_dir::RunDir;
use crate::results::signature::Signature;

/// The part of the budget that is reserved for examples, if there are violations.
pub(super) const SHARE: f64 = 0.2;

/// The file of an example that contains the smallest scenario that still fails.
pub(super) const SMALLEST: &str = crate::reproduce::shrink::FILE;

/// The directory of an example, relative to that of its series.
pub(super) fn path(signature: &Signature) -> PathBuf {
    Path::new("examples").join(signature.directory_name())
}

pub(super) fn exists(series: &Path, signature: &Signature) -> bool {
    series.join(path(signature)).join("findings.json").exists()
}

/// Copies the example of a signature from the first shard that has one, unless the series has one already.
pub(super) fn gather(shards: &[PathBuf], signature: &Signature, series: &Path) -> Result<()> {
    let shard = shards.iter().find(|shard| !exists(series, signature) && exists(shard, signature));
    let Some(shard) = shard else { return Ok(()) };
    // The directory of the example could itself be a link to a private run.
    let example = shard.join(path(signature));
    record::open(shard, &example.join("findings.json"))
        .map_err(|error| record::unreadable(&example, &error))?;
    copy(&RunDir::open(&example)?, series, signature)
}

/// Copies the files that are needed to judge a run, its logs, the packets of a failure, and its smallest scenario.
pub(super) fn copy(run: &RunDir, series: &Path, signature: &Signature) -> Result<()> {
    let place = &series.join(path(signature));
    crate::os::write(&place.join(EXAMPLE_OF), &super::encode::json(signature))?;
    let mut files = run.diagnostics(&run.read_plan()?);
    files.push(run.path().join(SMALLEST));
    files.extend(signature.problem.is_of_system().then(|| run.pcap()));
    run.share(files, place)?;
    // This comes last, because the report of the copy shows the logs.
    saved::copy(run, place, false)
}
