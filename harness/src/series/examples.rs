//! One small example of each signature, with the logs of the nodes around the failure.

use std::fs;
use std::path::{Path, PathBuf};

use checkers::Chart;

use crate::error::{Error, Result};
use crate::os::logs;
use crate::report::files::judge_run;
use crate::reproduce::saved;
use crate::results::evidence::read_evidence;
use crate::results::findings::EXAMPLE_OF;
use crate::results::judgement::Judgement;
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
    shard.map_or(Ok(()), |shard| copy(&RunDir::open(&shard.join(path(signature)))?, series, signature))
}

/// Copies the files that are needed to judge a run, its logs around the failure, and its smallest scenario.
pub(super) fn copy(run: &RunDir, series: &Path, signature: &Signature) -> Result<()> {
    let place = &series.join(path(signature));
    crate::os::write(&place.join(EXAMPLE_OF), &super::encode::json(signature))?;
    let (evidence, _) = read_evidence(run)?;
    let Judgement { findings, diagnosis, .. } = judge_run(run)?;
    let (_, until_ms) = Chart::new(&evidence, &findings, diagnosis.as_ref(), 1).focus;
    let until_ns = evidence.history.header().origin_ns + (until_ms * 1e6) as u64;
    let logs = run.read_plan()?.node_ids().into_iter().flat_map(|node| run.logs(node));
    // A shard from an untrusted source could contain links to any file of the user.
    let is_own = |file: &PathBuf| file.is_file() && file.canonicalize().is_ok_and(|real| real == *file);
    let smallest = run.path().join(SMALLEST);
    for from in logs.chain([run.log(), smallest.clone()]).filter(is_own) {
        let to = place.join(from.strip_prefix(run.path()).expect("these files are in the run directory"));
        let created = fs::create_dir_all(to.parent().unwrap_or(place));
        let copied = if from == smallest {
            fs::copy(&from, &to).map(drop)
        } else {
            logs::copy_around(&from, &to, until_ns)
        };
        created.and(copied).map_err(|error| Error::io("copy", &from, &error))?;
    }
    // This comes last, because the report of the copy shows the logs.
    saved::copy(run, place, false)
}
