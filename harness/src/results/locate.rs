//! Resolves a path on the command line to a recorded run.
//!
//! | path | stands for |
//! |---|---|
//! | a file that the harness has written into the directory of a run | that run |
//! | a series, or one of its reports | the example of its first failure |
//! | a results directory | its link `latest`, which leads to the last test or series |
//! | a failure's name, such as `lost-write-3fa2c1` | its example in the latest report below here |
//! | anything else | itself |

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use systems::error::{Error, Result};
use systems::names::is_plain_name;

use super::findings::{EXAMPLE_OF, read_findings};
use super::run_dir::has_dated_name;
use crate::formats;
use crate::os::untrusted;

/// The file of an occurrence, in an example and beside a shrunk scenario.
pub(crate) const FAILURE: &str = "failure.toml";
/// The file of its scenario.
pub(crate) const SCENARIO: &str = "scenario.toml";
/// The journal of a shard, its summary as JSON, and the directory of its examples. Merged shards have no
/// journal.
pub(crate) const JOURNAL: &str = "journal.jsonl";
pub(crate) const SUMMARY: &str = "summary.json";
pub(crate) const EXAMPLES: &str = "examples";

/// How many directories deep a report may be, as in `Downloads/artifact/nightly/2026-12-22`.
const SEARCH_DEPTH: usize = 5;

/// The files directly in the directory of a run. Any other one is the user's, such as an exported history.
const FILES_OF_RUN: [&str; 17] = [
    "plan.json",
    "history.jsonl",
    "history.jsonl.gz",
    "steps.jsonl",
    "steps.jsonl.gz",
    "findings.json",
    "findings.earlier.json",
    "checker.json",
    "checker.earlier.json",
    "traffic.json",
    "report.html",
    "counterexample.svg",
    "harness.log",
    "network.pcap",
    EXAMPLE_OF,
    FAILURE,
    SCENARIO,
];

/// Returns the run, the history or the file of a failure that a path stands for.
///
/// # Errors
///
/// Fails if it is a series without a failure, or the name of a failure that no report has.
pub(crate) fn locate(path: &Path) -> Result<PathBuf> {
    if let Some(name) = failure_name(path) {
        let example = find_failure(Path::new("results"), name).or_else(|| find_failure(Path::new("."), name));
        return example.ok_or_else(|| {
            Error::usage(format!("no report below this directory lists the failure {name}")).help(format!(
                "download or copy the report into this directory, or give the path REPORT/examples/{name}"
            ))
        });
    }

    if !path.exists() || is_run(path) {
        return Ok(path.to_owned());
    }
    if let Some(series) = series_at(path) {
        return first_failure(&series);
    }

    let latest = path.join("latest");
    if is_run(&latest) {
        return Ok(latest);
    }

    // A path inside a run or an example stands for that directory.
    let parent = directory_of(path);
    let is_named = |names: &[&str]| names.iter().any(|name| path.ends_with(name));
    if (is_named(&FILES_OF_RUN) && is_run(parent)) || (is_named(&[SCENARIO]) && parent.join(FAILURE).exists())
    {
        return Ok(parent.to_owned());
    }
    let nodes = path.ancestors().find(|nodes| nodes.ends_with("nodes") && nodes.join("n1").exists());
    Ok(nodes.map_or(path, directory_of).to_owned())
}

/// Returns the directory of the series that a path stands for.
pub(crate) fn series_at(path: &Path) -> Option<PathBuf> {
    let mut candidates = vec![path.to_owned(), path.join("latest")];
    let reports = [JOURNAL, SUMMARY, EXAMPLES, "summary.md", "junit.xml", "index.html"];
    if reports.iter().any(|name| path.ends_with(name)) {
        candidates.push(directory_of(path).to_owned());
    }
    candidates.into_iter().find(|directory| is_series(directory))
}

/// Returns the argument if it is not a path, and has the form of the name of a failure.
pub(crate) fn failure_name(argument: &Path) -> Option<&str> {
    let name = argument.to_str().filter(|name| is_plain_name(name) && !argument.exists())?;
    let (_, digest) = name.rsplit_once('-')?;
    (digest.len() == 6 && digest.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(name)
}

/// Returns the name of the failure whose example is in this directory.
pub(crate) fn name_of_example(directory: &Path) -> Option<&str> {
    if !directory.parent()?.ends_with(EXAMPLES) || !directory.join(FAILURE).exists() {
        return None;
    }
    failure_name(Path::new(directory.file_name()?))
}

/// Returns the example of a failure in the latest report below a directory.
pub(crate) fn find_failure(root: &Path, name: &str) -> Option<PathBuf> {
    let mut found = Vec::new();
    let mut level = vec![root.to_owned()];
    for _ in 0..=SEARCH_DEPTH {
        let (series, others): (Vec<_>, Vec<_>) = level.into_iter().partition(|folder| is_series(folder));
        found.extend(
            series.into_iter().filter(|folder| folder.join(EXAMPLES).join(name).join(FAILURE).exists()),
        );
        level = others.into_iter().filter(|folder| !is_run(folder)).flat_map(folders).collect();
        level.retain(|folder| !folder.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b"."));
    }
    // A report that was repeated or merged has a newer file than those that it replaces.
    let written = |series: &Path| series.join(SUMMARY).metadata().and_then(|file| file.modified()).ok();
    let latest =
        found.into_iter().max_by_key(|series| (night_of(series).filter(|night| night.1), written(series)))?;
    Some(latest.strip_prefix(".").unwrap_or(&latest).join(EXAMPLES).join(name))
}

/// Returns the directories of nights and shards that have a report, oldest first. Each comes with its date,
/// and whether it has the whole night.
pub(crate) fn reports_in(directory: &Path) -> Vec<(PathBuf, String, bool)> {
    let mut reports = Vec::new();
    for report in folders(directory.to_owned()).filter(|report| report.join(SUMMARY).exists()) {
        reports.extend(night_of(&report).map(|(night, is_whole)| (report, night, is_whole)));
    }
    reports.sort();
    reports
}

/// The date in the name of a directory, and whether that has the whole night and not only a shard.
fn night_of(directory: &Path) -> Option<(String, bool)> {
    let (date, shard) = directory.file_name()?.to_str()?.split_at_checked("2026-12-22".len())?;
    super::run_dir::start_of_day(date).map(|_| (date.to_owned(), ["", "-1of1"].contains(&shard)))
}

/// The subdirectories of a directory, without symbolic links.
pub(crate) fn folders(path: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

/// Whether a directory belongs to a run. One that has lost its plan is damaged, and must not pass for a lone
/// history, whose verdict would ignore the traces beside it.
pub(super) fn is_run(directory: &Path) -> bool {
    directory.join("plan.json").exists() || directory.join("nodes/n1").exists()
}

/// Whether the user has put no file into the directory of a run.
pub(crate) fn has_only_own_files(run: &Path) -> bool {
    let is_own =
        |path: &PathBuf| path.ends_with("nodes") || FILES_OF_RUN.iter().any(|name| path.ends_with(name));
    untrusted::list(run).is_ok_and(|paths| paths.iter().all(is_own))
}

pub(crate) fn is_series(directory: &Path) -> bool {
    directory.join(JOURNAL).exists()
        || (directory.join(SUMMARY).exists() && directory.join("junit.xml").exists())
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns the example of the first failure in the report of a series. If that lists none, as for an expected
/// violation or a series that was killed, returns the first example with a failure. A night is an exception:
/// its report lists all its failures, and its self-test leaves an example that is not one of them.
fn first_failure(series: &Path) -> Result<PathBuf> {
    #[derive(Default, Deserialize)]
    struct Summary {
        failures: Vec<Listed>,
    }
    #[derive(Deserialize)]
    struct Listed {
        name: String,
    }

    let text = untrusted::read_text(series, &series.join(SUMMARY)).unwrap_or_default();
    let summary = formats::SERIES.parse::<Summary>(&text, &series.join(SUMMARY));
    let summary = formats::unless_damaged(summary)?.unwrap_or_default();
    let examples = series.join(EXAMPLES);

    // A series may come from anyone, so neither a name nor a link may lead out of it. A closed failure has no
    // example.
    let has = |example: &Path, file| untrusted::open(series, &example.join(file)).is_ok();
    for Listed { name } in summary.failures {
        if is_plain_name(&name) && has(&examples.join(&name), FAILURE) {
            return Ok(examples.join(name));
        }
    }

    let shown = series.canonicalize().unwrap_or(series.to_owned());
    let is_reported_night = night_of(&shown).is_some() && !text.is_empty();
    if !is_reported_night {
        for example in untrusted::list(&examples)? {
            if has(&example, "findings.json")
                && read_findings(&example).is_ok_and(|found| found.has_failure())
            {
                return Ok(example);
            }
        }
    }

    Err(Error::usage(format!("the series {} has no failure", shown.display()))
        .help("name one of its runs; `harness report` lists all runs"))
}

/// Creates or replaces the symbolic link `latest` in `results`, so that it refers to a run or a series in
/// that directory.
///
/// # Errors
///
/// Fails if the link cannot be created, or if `latest` is the user's. The caller may ignore this error,
/// because nothing but the default of other commands depends on the link.
pub fn make_latest(results: &Path, directory: &Path) -> Result<()> {
    let latest = results.join("latest");
    let is_ours = |target: PathBuf| has_dated_name(&target) || is_series(&latest) || !latest.exists();
    if latest.symlink_metadata().is_ok() && !fs::read_link(&latest).is_ok_and(is_ours) {
        return Err(Error::usage(format!(
            "{} is not a link to a run, and stays as it is; other commands need the path of this one",
            latest.display()
        )));
    }

    let real = results.canonicalize().unwrap_or_default();
    let target = directory.strip_prefix(results).or(directory.strip_prefix(real)).unwrap_or(directory);
    // Replace the link atomically, so that it always exists for readers. The temporary name contains the name
    // of the target. A pid would not be unique, because each run has its own pid namespace.
    let temporary = results.join(format!(".latest-{}", target.to_string_lossy().replace('/', "-")));
    let linked = symlink(target, &temporary).and_then(|()| fs::rename(&temporary, &latest));
    if linked.is_err() {
        // Ignore the error of the removal, because the temporary link may not exist.
        let _ = fs::remove_file(&temporary);
    }
    linked.map_err(|error| Error::io("link", &latest, &error))
}

/// Makes Git ignore a directory of results, except for the files to commit. A directory that already has
/// other files may be the user's own, such as `.`, and is left alone.
pub(crate) fn ignore_in_git(results: &Path) {
    // A suite may keep its acceptances in any subdirectory. The TOML files of the harness are all deeper.
    const PATTERNS: &str = "# Written by harness. Only acceptances, regression scenarios and saved runs are for Git.\n\
        /*\n!/*/\n/*/*\n!/*/*.toml\n!/*/.gitkeep\n!/saved/*\n/saved/*/report.html\n";
    // CI restores the history into a fresh checkout.
    let is_ours = |path: &PathBuf| {
        let has_rules = untrusted::list(path).is_ok_and(|files| {
            files.iter().all(|file| file.extension() == Some("toml".as_ref()) || file.ends_with(".gitkeep"))
        });
        has_rules || ["saved", "nightly", "README.md", ".gitkeep"].iter().any(|name| path.ends_with(name))
    };
    if untrusted::list(results).is_ok_and(|paths| paths.iter().all(is_ours)) {
        // If the directory is not writable, the command reports that when it writes its results.
        let _ = crate::os::write(&results.join(".gitignore"), PATTERNS);
    }
}
