//! A night: runs a matrix of entries until a budget is used up, groups the failures by signature, and reports which of
//! them are new.
//!
//! Each finished unit of work is one line of `runs.jsonl`, so an interrupted night can continue. Units are numbered within
//! their entry, and shard `i` of `n` runs every n-th unit. So several machines share a night without communication.

pub(crate) mod examples;
mod history;
mod matrix;
pub(crate) mod record;
mod report;
pub(crate) mod signature;
mod work;

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use checkers::Verdict;
use systems::error::{Error, Result};
use systems::file;

use crate::child::{ChildProcesses, Runner, cancel_on_signals, print_progress};
use crate::run_dir::fresh_directory;

use history::State;
pub(crate) use matrix::{BUILT_IN, Matrix, read};
use record::{Counts, Night, Outcome, append_log, read_history, read_log};
use work::{Unit, Worker};

/// A part of a night, for one of several machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shard {
    /// The number of the shard, from 1.
    pub number: u64,
    /// The number of shards.
    pub of: u64,
}

/// What a night runs, and where it writes.
pub(crate) struct Options {
    pub matrix: Matrix,
    /// The date, for example `2026-12-22`. The seeds depend on it.
    pub night: String,
    pub shard: Shard,
    /// The time for all runs and reports.
    pub budget: Duration,
    /// The number of units of each entry, instead of as many as fit into the budget.
    pub runs: Option<u64>,
    /// Number of runs at the same time. `None`: as many as this machine can run without a lack of CPU time.
    pub jobs: Option<usize>,
    /// Whether the directories of all runs on real processes are kept.
    pub keeps_runs: bool,
    /// The directory of this night.
    pub directory: PathBuf,
    pub history: PathBuf,
    pub tun: PathBuf,
}

/// Which failures determine the exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FailOn {
    /// Failures that earlier nights did not have
    New,
    /// All failures
    Any,
}

/// The outcome of a night.
pub(crate) struct Finished {
    /// The directory with the report.
    pub directory: PathBuf,
    /// The size of this directory in bytes, with the reports and examples.
    pub size: u64,
    /// The summary in Markdown.
    pub summary: String,
    /// The exit status; see [`exit_status`].
    pub status: u8,
}

/// The state that the workers share.
struct Shared {
    /// Failures of the last night that are tried first: entry and seed.
    retries: VecDeque<(usize, u64)>,
    /// The numbers of the units that have been started, by entry.
    started: Vec<BTreeSet<u64>>,
    /// Seconds of work by entry, including units in progress.
    spent: Vec<f64>,
    /// The longest unit so far, by entry.
    longest: Vec<f64>,
    /// Entries that the harness could not run.
    ended: Vec<bool>,
    outcomes: Vec<Outcome>,
    error: Option<Error>,
    /// Whether a part of the budget is reserved, because there are failures to repeat and shrink.
    has_failures: bool,
}

/// Runs a night, or the rest of an interrupted one.
///
/// # Errors
///
/// Fails if an entry is invalid or a file cannot be written. Trouble with a single run is part of the result.
pub(crate) fn run(options: &Options, fail_on: FailOn) -> Result<Finished> {
    let clock = Instant::now();
    let log = options.directory.join("runs.jsonl");
    let earlier = read_history(&options.history)?;
    let earlier = earlier.into_iter().filter(|night| night.night < options.night).collect::<Vec<_>>();
    let runner =
        Runner { results: options.directory.join("runs"), tun: options.tun.clone(), keep_going: false };
    let children = Arc::new(ChildProcesses::default());
    // All entries are checked before the first run, so that a mistake in the file ends the night at once. This
    // probes the machine, so it must come before the first thread.
    let worker = Worker::new(
        &options.matrix.entries,
        &runner,
        &children,
        first_seed(&options.night)?,
        options.keeps_runs,
    )?;
    claim(&options.directory, &format!("{}\n{}\n", options.matrix.digest, worker.digest()?))?;
    let done: Vec<Outcome> = read_log(&log)?;
    if !done.is_empty() {
        print_progress(&format!("continuing this night after {} finished units", done.len()));
    }
    cancel_on_signals(&children)?;
    let elapsed_before = done.iter().map(|outcome| outcome.ended_s).fold(0.0, f64::max);
    let elapsed = || elapsed_before + clock.elapsed().as_secs_f64();
    let mut night =
        Night::new(&options.night, &options.shard.label(), &worker.subject(&options.matrix.digest));
    if let Some(saved) = &options.matrix.saved {
        night.trouble.extend(work::check_saved(saved)?);
    }
    let shared = Mutex::new(Shared::new(&options.matrix, &done, earlier.last(), options.shard));
    let next = || shared.lock().unwrap_or_else(PoisonError::into_inner).next(options, &worker, elapsed());
    let perform = |unit: &Unit| {
        let began = Instant::now();
        let mut outcome = worker.perform(unit);
        if children.is_cancelled() {
            return;
        }
        outcome.seconds = began.elapsed().as_secs_f64();
        outcome.ended_s = elapsed();
        let mut state = shared.lock().unwrap_or_else(PoisonError::into_inner);
        print_progress(&progress(&outcome, elapsed(), options));
        if let Err(error) = append_log(&log, &outcome) {
            state.error.get_or_insert(error);
        }
        state.finish(unit, outcome, options.matrix.entries[unit.entry].bug().is_some());
    };
    print_progress(&format!("{} entries; each finished run is a line here", options.matrix.entries.len()));
    let jobs = match options.jobs {
        Some(jobs) => jobs,
        // The first run measures how much CPU time a run needs.
        None => next().map_or(1, |unit| work::measured_jobs(|| perform(&unit))),
    };
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while !children.is_cancelled()
                    && let Some(unit) = next()
                {
                    perform(&unit);
                }
            });
        }
    });
    let state = shared.into_inner().unwrap_or_else(PoisonError::into_inner);
    if let Some(error) = state.error {
        return Err(error);
    }
    if children.is_cancelled() {
        return Err(Error::harness(format!("interrupted after {} units", state.outcomes.len()))
            .help("run the same command again to continue this night"));
    }
    for entry in &options.matrix.entries {
        let counts = night.entries.entry(entry.name.clone()).or_default();
        counts.bug = entry.bug().map(ToOwned::to_owned);
    }
    state.outcomes.iter().for_each(|outcome| night.add(outcome));
    if state.outcomes.is_empty() {
        night.trouble.push("no run fitted into the budget, so nothing was tested".to_owned());
    }
    let remaining = options.budget.saturating_sub(Duration::from_secs_f64(elapsed()));
    let remaining = remaining.min(options.budget.mul_f64(examples::SHARE));
    let is_cancelled = || children.is_cancelled();
    examples::keep(&mut night, &earlier, &state.outcomes, options, &runner, remaining, &is_cancelled)?;
    night.write(&options.history)?;
    finish(&options.directory, &options.history, &night, fail_on)
}

/// Prepares the directory of a night. If it contains results of another `origin`, they say nothing about this one, so they
/// are moved away.
fn claim(directory: &Path, origin: &str) -> Result<()> {
    let path = directory.join("origin.txt");
    if directory.exists() && file::read(&path).ok().as_deref() != Some(origin) {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let place = fresh_directory(&directory.with_file_name("replaced"), &name)?;
        fs::rename(directory, &place).map_err(|error| Error::io("move", directory, &error))?;
        print_progress(&format!(
            "the entries, a program or the harness have changed, so this night starts again; its earlier results are in {}",
            place.display()
        ));
    }
    fs::create_dir_all(directory).map_err(|error| Error::io("create", directory, &error))?;
    // If this night is interrupted, no report of an earlier end may stand for it.
    for report in report::FILES.map(|name| directory.join(name)).iter().filter(|report| report.exists()) {
        fs::remove_file(report).map_err(|error| Error::io("remove", report, &error))?;
    }
    file::replace(&path, origin.as_bytes()).map_err(|error| Error::io("write", &path, &error))
}

/// Combines the directories of the shards of one night, and copies their parts of the history to `history`. A shard that is
/// missing or has not ended is trouble in the report.
///
/// # Errors
///
/// Fails if no shard has ended, if a shard is named twice, or if the shards belong to different nights.
pub(crate) fn merge(
    directories: &[PathBuf],
    results: &Path,
    history: &Path,
    fail_on: FailOn,
) -> Result<Finished> {
    let (ended, unfinished): (Vec<_>, Vec<_>) =
        directories.iter().partition(|directory| directory.join("night.json").exists());
    let mut shards = Vec::<(Shard, Night)>::new();
    for directory in ended {
        let night = report::read_night(directory)?;
        let refuse = |reason: &str| {
            Err(Error::usage(format!("{}: {reason}", directory.display()))
                .help("name each shard of one night once"))
        };
        // The date and the label become names of files.
        let Some(shard) = Shard::parse(&night.shard, "of").filter(|_| first_seed(&night.night).is_ok())
        else {
            return refuse(&format!("`{}` of the night `{}` is not a shard", night.shard, night.night));
        };
        match shards.first() {
            Some((_, first)) if first.night != night.night => {
                return refuse(&format!("this is the night of {}, not of {}", night.night, first.night));
            }
            Some((first, _)) if first.of != shard.of => {
                return refuse(&format!("this is one of {} shards, not of {}", shard.of, first.of));
            }
            Some((_, first)) if (&first.matrix, &first.harness) != (&night.matrix, &night.harness) => {
                return refuse("this shard ran other entries or programs, or another version of the harness");
            }
            _ if shards.iter().any(|(known, _)| *known == shard) => {
                return refuse(&format!("shard {} is named twice", night.shard));
            }
            _ => shards.push((shard, night)),
        }
    }
    let Some((Shard { of, .. }, first)) = shards.first().cloned() else {
        return Err(Error::usage("none of these directories contains a night that has ended")
            .help("name the directories of the shards; `harness nightly` continues an interrupted one"));
    };
    let mut merged = Night::new(&first.night, "all", &first.matrix);
    let missing = (1..=of)
        .map(|number| Shard { number, of })
        .filter(|shard| shards.iter().all(|(known, _)| known != shard));
    merged.trouble.extend(missing.map(|shard| format!("shard {} is missing", shard.label())));
    merged.trouble.extend(
        unfinished
            .iter()
            .map(|directory| format!("{} contains no night that has ended", directory.display())),
    );
    for (_, night) in shards {
        night.write(history)?;
        merged.merge(night);
    }
    let directory = results.join("nightly").join(&merged.night);
    fs::create_dir_all(&directory).map_err(|error| Error::io("create", &directory, &error))?;
    examples::copy(directories, &directory)?;
    finish(&directory, history, &merged, fail_on)
}

/// Writes the reports of a night.
fn finish(directory: &Path, history: &Path, night: &Night, fail_on: FailOn) -> Result<Finished> {
    let mut nights = read_history(history)?;
    nights.retain(|earlier| earlier.night < night.night);
    nights.push(night.clone());
    let rows = history::rows(&nights);
    let status = exit_status(night, &rows, fail_on);
    let summary = report::write(directory, &nights, &rows, status)?;
    Ok(Finished { directory: directory.to_owned(), size: size(directory), summary, status })
}

/// The size of all files in a directory, in bytes.
fn size(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().filter_map(std::result::Result::ok);
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(data) if data.is_dir() => size(&entry.path()),
        Ok(data) => data.len(),
        Err(_) => 0,
    };
    entries.map(of).sum()
}

/// 255 if the harness had trouble or missed a planted bug, 1 after a violation, 2 after an unknown result or if an entry
/// has tested nothing, otherwise 0. With [`FailOn::New`], only new failures count.
fn exit_status(night: &Night, rows: &[history::Row], fail_on: FailOn) -> u8 {
    if !night.trouble.is_empty() || !night.missed_bugs().is_empty() {
        return 255;
    }
    let seen = rows.iter().filter(|row| row.last == night.night);
    let counting = seen.filter(|row| fail_on == FailOn::Any || row.state == State::New);
    let untested = night.entries.values().filter_map(Counts::untested).map(|_| Verdict::Unknown);
    match counting.map(|row| row.group.verdict).chain(untested).max() {
        Some(Verdict::Invalid) => 1,
        Some(Verdict::Unknown) => 2,
        Some(Verdict::Valid) | None => 0,
    }
}

/// The first seed of a night: its date, followed by six digits for the number of the unit.
fn first_seed(night: &str) -> Result<u64> {
    let digits = night.replace('-', "");
    let is_date =
        night.split('-').map(str::len).eq([4, 2, 2]) && digits.bytes().all(|digit| digit.is_ascii_digit());
    let date = digits.parse::<u64>().ok().filter(|_| is_date);
    let date =
        date.ok_or_else(|| Error::usage(format!("--night {night}: write a date such as 2026-12-22")))?;
    Ok(date * 1_000_000)
}

fn progress(outcome: &Outcome, elapsed: f64, options: &Options) -> String {
    let result = match (&outcome.trouble, outcome.failures.first()) {
        (Some(trouble), _) => trouble.lines().next().unwrap_or_default().to_owned(),
        (None, Some(failure)) => format!("{}: {}", failure.verdict, failure.signature),
        (None, None) => "valid".to_owned(),
    };
    let of = match options.runs {
        Some(_) => String::new(),
        None => format!(" of {}", options.budget.as_secs()),
    };
    format!("after {elapsed:.0}{of} s · {} · seed {} · {result}", outcome.entry, outcome.seed)
}

impl Shard {
    /// Parses two numbers with a separator, such as `2/8` or `2of8`.
    pub(crate) fn parse(text: &str, separator: &str) -> Option<Self> {
        let (number, of) = text.split_once(separator)?;
        let (number, of) = (number.parse().ok()?, of.parse().ok()?);
        ((1..=of).contains(&number) && of <= 10_000).then_some(Self { number, of })
    }

    /// For file names, for example `2of8`.
    pub(crate) fn label(self) -> String {
        format!("{}of{}", self.number, self.of)
    }

    fn has(self, number: u64) -> bool {
        number % self.of == self.number - 1
    }
}

impl Shared {
    fn new(matrix: &Matrix, done: &[Outcome], last_night: Option<&Night>, shard: Shard) -> Self {
        let entries = &matrix.entries;
        let position = |name: &str| entries.iter().position(|entry| entry.name == name);
        let failed = last_night.into_iter().flat_map(|night| &night.failures).flat_map(|group| &group.seeds);
        let retried = |entry: &str, seed: u64| {
            done.iter()
                .any(|outcome| outcome.number.is_none() && outcome.entry == entry && outcome.seed == seed)
        };
        let retries = failed
            .enumerate()
            .filter(|(nth, (entry, seed))| shard.has(*nth as u64) && !retried(entry, *seed));
        let retries = retries.filter_map(|(_, (entry, seed))| Some((position(entry)?, *seed))).collect();
        let mut shared = Self {
            retries,
            started: vec![BTreeSet::new(); entries.len()],
            spent: vec![0.0; entries.len()],
            longest: vec![0.0; entries.len()],
            ended: vec![false; entries.len()],
            outcomes: done.to_vec(),
            error: None,
            has_failures: false,
        };
        for outcome in done {
            let Some(entry) = position(&outcome.entry) else { continue };
            shared.started[entry].extend(outcome.number);
            shared.spent[entry] += outcome.seconds;
            shared.longest[entry] = shared.longest[entry].max(outcome.seconds);
            shared.ended[entry] |= outcome.trouble.is_some();
        }
        shared
    }

    /// Selects the next unit: first the failures of the last night, then the entry that is furthest behind its share of the
    /// budget. Returns `None` if no further unit fits.
    fn next(&mut self, options: &Options, worker: &Worker<'_>, elapsed: f64) -> Option<Unit> {
        if self.error.is_some() {
            return None;
        }
        let expected = |entry: usize| self.longest[entry].max(worker.shortest(entry));
        let reserved = if self.has_failures { examples::SHARE } else { 0.0 };
        let budget = options.budget.as_secs_f64() * (1.0 - reserved);
        let fits = |entry: usize| options.runs.is_some() || elapsed + expected(entry) <= budget;
        while let Some((entry, seed)) = self.retries.pop_front() {
            if fits(entry) && !self.ended[entry] {
                self.spent[entry] += expected(entry);
                return Some(Unit { entry, number: None, seed, expected_s: expected(entry) });
            }
        }
        let number = |entry: usize| {
            let mut numbers =
                (0..).filter(|number| options.shard.has(*number) && !self.started[entry].contains(number));
            numbers.next().filter(|number| options.runs.is_none_or(|runs| *number < runs))
        };
        let entries = 0..options.matrix.entries.len();
        let open = entries.filter(|&entry| !self.ended[entry] && fits(entry) && number(entry).is_some());
        let share = |entry: usize| self.spent[entry] / f64::from(options.matrix.entries[entry].weight);
        let entry = open.min_by(|&a, &b| share(a).total_cmp(&share(b)))?;
        let (number, expected_s) = (number(entry)?, expected(entry));
        self.started[entry].insert(number);
        self.spent[entry] += expected_s;
        Some(Unit { entry, number: Some(number), seed: worker.seed(entry, number), expected_s })
    }

    fn finish(&mut self, unit: &Unit, outcome: Outcome, is_self_test: bool) {
        self.has_failures |= !is_self_test && !outcome.failures.is_empty();
        self.spent[unit.entry] += outcome.seconds - unit.expected_s;
        self.longest[unit.entry] = self.longest[unit.entry].max(outcome.seconds);
        self.ended[unit.entry] |= outcome.trouble.is_some();
        self.outcomes.push(outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_without_a_valid_or_invalid_run_is_not_green_even_if_no_failure_is_new() {
        let status = |runs, unknown| {
            let mut night = Night::new("2026-12-05", "1of1", "");
            night.entries.insert("a".to_owned(), Counts { runs, unknown, ..Counts::default() });
            exit_status(&night, &[], FailOn::New)
        };
        assert_eq!([status(0, 0), status(3, 3), status(3, 2)], [2, 2, 0]);
    }
}
