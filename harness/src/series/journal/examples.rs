//! The example of a failure: a directory with everything that is needed to study, replay, accept or close it.
//!
//! It has a copy of one failed run, the file of the occurrence, and its scenario. Violations that the suite
//! allows, and noise, get examples too, which have only a run.
//!
//! CI uploads the examples. So the copy lacks the data directories of the nodes, and all files that quote the
//! description.

use std::path::{Path, PathBuf};

use systems::error::Result;

use crate::failures::{Failure, SymptomKey};
use crate::formats;
use crate::os::untrusted;
use crate::reproduce::{named, saved, scenario};
use crate::results::findings::{EXAMPLE_OF, read_findings};
use crate::results::locate::EXAMPLES;
use crate::results::run_dir::RunDir;
use crate::results::symptom::symptoms;

/// The directory of an example, relative to that of its series.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(EXAMPLES).join(name)
}

/// Whether a directory has a judged run.
pub(crate) fn has_run(place: &Path) -> bool {
    place.join("findings.json").exists()
}

/// The directory of an example within that of its series, if it has a run to which a report can link.
pub(crate) fn linked(series: &Path, name: &str) -> Option<String> {
    has_run(&series.join(path(name))).then(|| path(name).display().to_string())
}

/// Writes the example of a failure into the directory of a series. It has no run if the failure has only
/// occurred earlier.
pub(crate) fn write(shards: &[PathBuf], failure: &Failure, series: &Path) -> Result<()> {
    let place = series.join(path(&failure.name));
    named::write(&place.join(named::FILE), &failure.example)?;
    if !failure.example.reproduction.scenario.is_empty() {
        scenario::write(&place, &failure.example.reproduction)?;
    }
    let mut occurrences: Vec<_> = failure.occurrences().collect();
    occurrences.sort_by_key(|occurrence| occurrence.is_cut_short);
    for occurrence in occurrences {
        // Prefer the original run. A shard that was copied from another machine may have only its examples.
        for source in occurrence.run.iter().chain([&path(&occurrence.own_name()), &path(&failure.name)]) {
            gather(shards, source, &occurrence.lead().symptom, &place)?;
        }
    }
    Ok(())
}

/// Copies the run at `source` from the first shard that has it, unless `place` has a run already.
pub(crate) fn gather(shards: &[PathBuf], source: &Path, sought: &SymptomKey, place: &Path) -> Result<()> {
    let Some(shard) = shards.iter().find(|shard| !has_run(place) && has_run(&shard.join(source))) else {
        return Ok(());
    };
    // Shards are untrusted input. This refuses a `source` that leads outside the shard, for example through a
    // symbolic link, which would copy private files into the report.
    let run = shard.join(source);
    untrusted::open(shard, &run.join("findings.json"))
        .map_err(|error| untrusted::unreadable(&run, &error))?;
    copy(&RunDir::open(&run)?, sought, place)
}

/// Copies the files that are needed to judge a run, and its logs. The file [`EXAMPLE_OF`] says which symptom
/// the run is an example of.
pub(crate) fn copy(run: &RunDir, sought: &SymptomKey, place: &Path) -> Result<()> {
    let symptoms = symptoms(&read_findings(run.path())?.findings);
    if let Some((symptom, _)) =
        symptoms.iter().find(|(symptom, _)| SymptomKey::from_symptom(symptom) == *sought)
    {
        crate::os::write(&place.join(EXAMPLE_OF), &super::encode::json(&formats::SYMPTOM.stamp(symptom)))?;
    }
    run.share(run.diagnostics(&run.read_plan()?), place)?;
    // This copies the plan, history and traces without compression (`false`), runs the checkers on the copy,
    // and writes its report, which shows the logs. So the logs must be in place first.
    saved::copy(run, place, false)
}
