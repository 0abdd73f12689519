//! Permanent copies of failed runs.
//!
//! A saved run is a regression test of the checkers: `harness check` in every later build must report the
//! saved findings again. It has only the files that are needed for that, such as the plan, the history and
//! the traces. Logs, packets and data directories are not saved.

use std::fs;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use checkers::{Budget, CHECKERS, Verdict};
use systems::error::{Error, Result};

use crate::os::untrusted;
use crate::plan::{outline, plan_file};
use crate::report::files::judge_run;
use crate::results::argument::Record;
use crate::results::earlier::EarlierJudgement;
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::run_dir::RunDir;

/// Saves a run under a name. Returns the path of the new directory.
///
/// # Errors
///
/// Fails if the verdict of the run is not `invalid`, or if the name is invalid or already used.
pub(crate) fn save(run: &RunDir, results: &Path, name: &str) -> Result<PathBuf> {
    check_name(name)?;
    // Judge the run with this build, so that the saved findings match the current checkers.
    let verdict = judge_run(run)?.verdict;
    if verdict != Verdict::Invalid {
        return Err(Error::usage(format!("the run is {verdict}; only invalid runs can be saved")));
    }
    let parent = results.join("saved");
    fs::create_dir_all(&parent).map_err(|error| Error::io("create", &parent, &error))?;
    let place = parent.join(name);
    fs::create_dir(&place).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => Error::usage(format!("{} already exists", place.display()))
            .help("choose another name, or remove it first"),
        _ => Error::io("create", &place, &error),
    })?;
    // Half a copy would be an error in every night.
    copy(run, &place, true).inspect_err(|_| drop(fs::remove_dir_all(&place)))?;
    Ok(place)
}

/// Fails unless a name is safe for a file.
fn check_name(name: &str) -> Result<()> {
    if systems::names::is_plain_name(name) {
        return Ok(());
    }
    Err(Error::usage(format!("`{name}` is not a valid name"))
        .help("use letters, digits and hyphens, as in stale-read-after-partition"))
}

/// Copies the files that are needed to judge a run into an existing directory, and judges the copy. It will
/// be uploaded or committed, so it gets the [published](crate::plan::outline::published) plan. Files that
/// will be committed are worth compressing.
///
/// # Errors
///
/// Fails if a file cannot be copied, or if the run cannot be judged.
pub(crate) fn copy(run: &RunDir, place: &Path, compresses: bool) -> Result<()> {
    let destination = |from: &Path| {
        let mut to = place.join(from.strip_prefix(run.path()).expect("these files are in the run directory"));
        if compresses && to.extension() == Some("jsonl".as_ref()) {
            to.add_extension("gz");
        }
        to
    };

    let record = Record::from_run(run)?;
    let plan = outline::published(record.plan_to_run()?);
    plan_file::write(&plan, &destination(&run.plan()))?;
    let first_line = record.evidence.history.header().to_line_with(&plan) + "\n";
    copy_history(run, &first_line, &destination(&run.history()))
        .map_err(|error| Error::io("copy", &run.history(), &error))?;

    let mut files: Vec<_> = plan.node_ids().into_iter().map(|node| run.trace(node)).collect();
    files.extend([run.steps(), run.checker_output()]);
    // The findings show whether the run is complete.
    if !EarlierJudgement::read(run).text.is_empty() {
        files.push(run.findings());
    }
    for file in files.iter().filter(|file| file.exists()) {
        untrusted::copy(run.path(), file, &destination(file))?;
    }

    let saved = judge_run(&RunDir::open(place)?)?;
    saved.unwritten.into_iter().next().map_or(Ok(()), Err)
}

/// Copies a history with another first line. Whatever wrote the original may have left a description there.
fn copy_history(run: &RunDir, first_line: &str, to: &Path) -> io::Result<()> {
    let mut history = BufReader::new(untrusted::open(run.path(), &run.history())?);
    history.skip_until(b'\n')?;
    untrusted::write_copy(first_line.as_bytes().chain(history), to)
}

/// The paths of all saved failures in a directory, sorted by name.
///
/// # Errors
///
/// Fails if the directory cannot be read.
pub fn all(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut places = untrusted::list(directory)?;
    places.retain(|path| path.join("plan.json").is_file());
    Ok(places)
}

/// Checks the saved runs in a directory again. Returns a message for each run in which other checkers fail
/// now than when it was saved.
pub(crate) fn check_all(directory: &Path) -> Result<Vec<String>> {
    let mut changed = Vec::new();
    let places = all(directory)?;
    if !directory.is_dir() {
        changed.push(format!(
            "{} is not a directory; correct `saved` in the suite, or commit a file .gitkeep there",
            directory.display()
        ));
    }
    for place in places {
        let record = Record::from_run(&RunDir::open(&place)?)?;
        let current = SavedFindings::from(checkers::check(CHECKERS, &record.evidence, Budget::default()));
        let [then, now] = [read_findings(&place)?, current].map(|found| found.failed_checkers().join(", "));
        if then != now {
            changed.push(format!("{}: found by {then} when it was saved, now by {now}", place.display()));
        }
    }
    Ok(changed)
}
