//! The journal of one shard: an append-only file of JSON lines, from which a series resumes and its report is
//! made.
//!
//! A series runs for hours and may be killed at any moment. So each result is appended and synced before it
//! counts, as in a write-ahead log, and a torn last line is ignored. The file has a header, then one line per
//! finished run and per observation about a failure, and an `End` for each attempt that ends. Only an `End`
//! in the last line counts.
//!
//! Two invariants:
//!
//! - A journal has only results for the inputs in its header. If a program or the suite changes, the
//!   directory is moved to `replaced` and the series starts again.
//! - Starting again loses no failure that has not been reported: the new journal copies those from the old
//!   one.

pub(crate) mod covered;
pub(crate) mod encode;
pub(crate) mod examples;
mod format;
mod header;
pub(crate) mod merge;
pub(crate) mod missing_faults;
pub(crate) mod observations;
mod shard;
pub(crate) mod tally;
pub(crate) mod test_result;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use format::{Baselines, migrate_header, migrate_skips};
pub(crate) use header::{SeriesHeader, first_seed};
use missing_faults::MissingFaults;
use observations::{Observation, Observations};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
pub(crate) use shard::Shard;
use systems::error::{Error, ErrorOrigin, Result};
use systems::names::is_plain_name;
use tally::Tally;

use crate::failures::Occurrence;
use crate::formats::{self, Number};
use crate::os::untrusted;
use crate::report::print_progress;
use crate::results::locate;
use crate::results::run_dir::fresh_directory;
use crate::search::Grid;
use crate::series::suite::cases;

pub(crate) const FILE: &str = locate::JOURNAL;

/// The folder, beside the directories of a suite's series, to which a replaced one is moved.
const REPLACED: &str = "replaced";

/// The reports beside a journal whose series has ended. `report::write` produces their texts in this order.
pub(crate) const REPORTS: [&str; 4] = ["summary.md", "junit.xml", "index.html", locate::SUMMARY];

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum JournalLine {
    Header(Box<SeriesHeader>),
    /// The index of a case that is a search, and the combinations of phase and fault that are possible on
    /// this machine.
    Grid(usize, Grid),
    /// The index of a case, and those rules of its test that no run can pass.
    Skipped(usize, test_result::TestResults),
    /// What the machine of an attempt lacks.
    MissingFaults(MissingFaults),
    /// The names of the directories in `replaced` whose killed runs have not been checked yet. Only the last
    /// such line counts.
    Unchecked(Vec<String>),
    /// A finished run.
    Run(Box<RunEntry>),
    Failures(Observation),
    End(SeriesEnd),
}

/// The part of a journal's first line that is the same in every format.
#[derive(Deserialize)]
struct FirstLine {
    header: Number,
}

/// The result of one run, or the error that prevented it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RunEntry {
    /// The index of the case.
    pub case: usize,
    /// The number of the run within its case. `None` for a calibration run, and for a run that was stopped
    /// early and must be repeated.
    pub unit: Option<u64>,
    pub seed: u64,
    /// The run directory, if it was kept, relative to the directory of the series.
    pub run: Option<PathBuf>,
    /// The time since the start of the series, in seconds, not counting the time between its attempts.
    pub ended_s: f64,
    pub tally: Tally,
}

/// How an attempt has ended. Only an `End` that is the last line of its journal counts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SeriesEnd {
    pub is_interrupted: bool,
    /// The budget, if it has ended the series.
    pub budget: Option<Duration>,
    /// The cases that have not got all their runs, by index, each with the reason.
    pub unfinished: BTreeMap<usize, String>,
    /// Errors of the series as a whole, such as a saved run for which other checkers fail now.
    pub errors: Vec<String>,
    /// Whether one of them is a mistake in the command or in a file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_usage_error: bool,
}

/// The failures that a new journal takes over from the one that it replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inheritance {
    All,
    /// Those that no report has shown yet, and only if the code under test is the same. A rare bug may not
    /// occur again, but its failure says nothing about other code.
    Unreported,
}

/// An open journal. A file lock keeps other processes from writing to it.
pub(crate) struct SeriesJournal {
    pub directory: PathBuf,
    pub header: SeriesHeader,
    /// The directories of the earlier attempts whose failures this one has taken over, and whose killed runs
    /// it must check.
    pub replaced: Vec<PathBuf>,
    file: File,
    /// Its lock also keeps the lines in the order in which they were shortened.
    baselines: Mutex<Baselines>,
    /// All observations about failures that the file contains.
    observations: Mutex<Observations>,
}

impl SeriesJournal {
    /// Opens or creates the journal, and returns it with the runs that it already has.
    ///
    /// An existing journal is resumed if its series was interrupted, or was ended by a smaller budget than
    /// this one. If it is complete, damaged or has another header, its directory is moved away and the series
    /// starts again. That of a newer version is an error.
    pub(crate) fn open(
        directory: &Path,
        header: SeriesHeader,
        budget: Option<Duration>,
        inheritance: Inheritance,
    ) -> Result<(Self, Vec<RunEntry>)> {
        let path = directory.join(FILE);
        let failed = |error| Error::io("write", &path, &error);
        fs::create_dir_all(directory).map_err(|error| Error::io("create", directory, &error))?;
        let file = File::options()
            .create(true)
            .append(true)
            .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
            .open(&path)
            .map_err(failed)?;

        // Only a lock that another process holds is an error, because some network file systems do not
        // support locks.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(Error::usage(format!("{}: another process runs this series", directory.display()))
                .help("wait for it, or choose another directory with --results"));
        }

        let mut journal = Self {
            directory: directory.to_owned(),
            header,
            replaced: Vec::new(),
            file,
            baselines: Mutex::default(),
            observations: Mutex::default(),
        };
        if journal.file.metadata().map_err(failed)?.len() == 0 {
            journal.append(&JournalLine::Header(journal.header.clone().into()))?;
            return Ok((journal, Vec::new()));
        }

        // Whether the present budget exceeds the one that has ended the earlier attempt.
        let has_more = |ended_by: Duration| budget.is_none_or(|budget| budget > ended_by);
        let earlier = read(directory);
        let has_same_code = earlier.as_ref().is_ok_and(|(earlier, ..)| earlier.has_code_of(&journal.header));
        let reason = match earlier {
            Err(error) if error.origin == ErrorOrigin::NewerVersion => return Err(error),
            Err(error) => error.message,
            Ok((earlier, ..)) if earlier != journal.header => {
                format!("{} changed", earlier.difference(&journal.header))
            }
            Ok((_, lines, _)) if matches!(lines.last(), Some(JournalLine::End(end)) if !end.is_interrupted && !end.budget.is_some_and(has_more)) => {
                "this series has ended before".to_owned()
            }
            Ok((_, lines, length)) => {
                let done = journal.resume(lines, length)?;
                return Ok((journal, done));
            }
        };

        let place = move_away(directory)?;
        print_progress(&format!(
            "{reason}, so the series starts over; its earlier results are in {}",
            place.display()
        ));

        // The directory is gone now, so this call creates an empty journal and does not recurse further.
        let (mut journal, done) = Self::open(directory, journal.header.clone(), budget, inheritance)?;
        if inheritance == Inheritance::All || (has_same_code && !is_reported(&place)) {
            journal.take_over(&place)?;
        } else if !is_reported(&place) {
            print_progress(&format!(
                "that attempt has no report; `harness report {}` writes one",
                place.display()
            ));
        }
        Ok((journal, done))
    }

    /// Truncates the file to its complete lines, which end at byte `length`, and loads them. Returns the
    /// finished runs.
    fn resume(&mut self, lines: Vec<JournalLine>, length: u64) -> Result<Vec<RunEntry>> {
        self.file.set_len(length).map_err(|error| Error::io("write", &self.directory.join(FILE), &error))?;

        // If this attempt is killed, the `End` line and the reports of the previous one must not make the
        // series look complete. So supersede that line by one that says "interrupted", and delete the
        // reports.
        self.append(&JournalLine::End(SeriesEnd { is_interrupted: true, ..SeriesEnd::default() }))?;
        for name in REPORTS {
            let _ = fs::remove_file(self.directory.join(name));
        }

        let unchecked = self.unchecked_in(&lines);
        let mut done = Vec::new();
        for line in lines {
            match line {
                JournalLine::Run(record) if record.tally.has_met_shortage => {}
                JournalLine::Run(record) => done.push(*record),
                JournalLine::Failures(observation) => self.observations().add(observation),
                JournalLine::Header(_)
                | JournalLine::Grid(..)
                | JournalLine::MissingFaults(_)
                | JournalLine::Skipped(..)
                | JournalLine::Unchecked(_)
                | JournalLine::End(_) => {}
            }
        }
        unchecked.iter().try_for_each(|directory| self.take_over(directory))?;

        let runs: u64 = done.iter().map(|record| record.tally.runs).sum();
        let limit = match self.header.code {
            Some(_) => "; no file in the checkout has changed, but code elsewhere is not compared",
            None => "",
        };
        print_progress(&format!("continuing after {}{limit}", evidence::text::count(runs as usize, "run")));
        Ok(done)
    }

    /// Moves away the directory of another series that was killed, and takes over its failures.
    pub(crate) fn replace(&mut self, killed: &Path) -> Result<()> {
        self.take_over(&move_away(killed)?)
    }

    /// Copies the occurrences of a replaced journal and their examples into this one.
    fn take_over(&mut self, replaced: &Path) -> Result<()> {
        if self.replaced.iter().any(|known| known == replaced) {
            return Ok(());
        }
        // If this attempt is killed too, the next one must know where to look.
        self.replaced.push(replaced.to_owned());
        let names = self.replaced.iter().filter_map(|path| path.file_name()?.to_str().map(str::to_owned));
        self.append(&JournalLine::Unchecked(names.collect()))?;

        // The journal may be damaged or come from another build of the harness, so use whichever lines can be
        // parsed.
        let bytes = untrusted::read(replaced, &replaced.join(FILE)).unwrap_or_default();
        let lines: Vec<_> =
            bytes.split(|byte| *byte == b'\n').flat_map(serde_json::from_slice::<JournalLine>).collect();
        self.unchecked_in(&lines).iter().try_for_each(|directory| self.take_over(directory))?;
        let mut earlier = Observations::default();
        for line in lines {
            if let JournalLine::Failures(observation) = line {
                earlier.add(observation);
            }
        }
        // Reports look for runs only inside the directory of their series.
        for failure in earlier.failures(&self.header.label) {
            let Occurrence { id, run: Some(run), .. } = &failure.example else { continue };
            let mut text =
                format!("found by an earlier attempt, whose results are in {}", replaced.display());
            let place = self.directory.join(inherited(id));
            if let Err(error) =
                examples::gather(&[replaced.to_owned()], run, &failure.example.lead().symptom, &place)
            {
                text += &format!("; no example: {}", error.message);
            }
            self.observe(Observation::Remark { id: id.clone(), text })?;
        }
        for (id, mut occurrence) in earlier.earlier.into_iter().chain(earlier.new) {
            occurrence.run = occurrence.run.map(|_| inherited(&id));
            self.observe(Observation::Earlier(occurrence.into()))?;
        }
        Ok(())
    }

    /// Returns the directories that the attempt which wrote these lines has left unchecked.
    fn unchecked_in(&self, lines: &[JournalLine]) -> Vec<PathBuf> {
        let folder = self.directory.with_file_name(REPLACED);
        for line in lines.iter().rev() {
            if let JournalLine::Unchecked(names) = line {
                // The line is untrusted, and must not lead elsewhere.
                return names
                    .iter()
                    .filter(|name| is_plain_name(name))
                    .map(|name| folder.join(name))
                    .collect();
            }
        }
        Vec::new()
    }

    /// Notes that the killed runs of the replaced attempts have been checked, and their failures journaled.
    pub(crate) fn note_replaced_as_checked(&self) -> Result<()> {
        if self.replaced.is_empty() { Ok(()) } else { self.append(&JournalLine::Unchecked(Vec::new())) }
    }

    /// The names of the cases that have failed alone in the latest other series of this suite.
    pub(crate) fn failed_before(&self) -> BTreeSet<String> {
        let Some(Ok((_, lines, _))) = self.previous_series().map(|previous| read(&previous)) else {
            return BTreeSet::new();
        };
        let mut cases = BTreeSet::new();
        for line in lines {
            if let JournalLine::Failures(Observation::Occurred(occurrence)) = line
                && !occurrence.is_shared
            {
                cases.insert(occurrence.case);
            }
        }
        cases
    }

    /// The directory of the other series of this suite whose journal was written last.
    fn previous_series(&self) -> Option<PathBuf> {
        let of_suite = locate::folders(self.directory.parent()?.to_owned());
        let replaced = locate::folders(self.directory.with_file_name(REPLACED));

        let mut written = Vec::new();
        for other in of_suite.chain(replaced).filter(|other| *other != self.directory) {
            if let Ok(modified) = fs::metadata(other.join(FILE)).and_then(|journal| journal.modified()) {
                written.push((modified, other));
            }
        }
        written.into_iter().max().map(|(_, latest)| latest)
    }

    pub(crate) fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock()
    }

    pub(crate) fn observe(&self, observation: Observation) -> Result<()> {
        self.observe_all(vec![observation])
    }

    /// Appends observations with a single sync, and adds them to the others. The lock is held across both, so
    /// that both have the same order.
    pub(crate) fn observe_all(&self, new: Vec<Observation>) -> Result<()> {
        let mut observations = self.observations();
        self.append_all(&new.iter().cloned().map(JournalLine::Failures).collect::<Vec<_>>())?;
        new.into_iter().for_each(|observation| observations.add(observation));
        Ok(())
    }

    pub(crate) fn append(&self, line: &JournalLine) -> Result<()> {
        self.append_all(std::slice::from_ref(line))
    }

    fn append_all(&self, lines: &[JournalLine]) -> Result<()> {
        let mut baselines = self.baselines.lock();
        let text: String = lines.iter().map(|line| format!("{}\n", baselines.shorten(json!(line)))).collect();
        let written = (&self.file).write_all(text.as_bytes()).and_then(|()| self.file.sync_data());
        written.map_err(|error| Error::io("write", &self.directory.join(FILE), &error))
    }
}

impl Drop for SeriesJournal {
    /// Unlocks explicitly. A child that another thread has forked shares the lock until its `exec`, so
    /// closing the file is not enough (see `flock(2)`).
    fn drop(&mut self) {
        let _ = self.file.unlock();
    }
}

/// The place for the run of an occurrence from a replaced attempt, relative to the directory of the series.
pub(crate) fn inherited(id: &str) -> PathBuf {
    format!("inherited/{:.16}", encode::digest(&id)).into()
}

/// Whether a directory has a journal without a report, to which no process writes any more.
pub(crate) fn was_killed(directory: &Path) -> bool {
    let path = directory.join(FILE);
    let is_idle = |file: File| !matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    !is_reported(directory)
        && untrusted::open(directory, &path).is_ok()
        && File::open(path).is_ok_and(is_idle)
}

fn is_reported(directory: &Path) -> bool {
    REPORTS.iter().all(|name| directory.join(name).exists())
}

/// Moves the directory of a series into `replaced`, and returns its new place.
fn move_away(directory: &Path) -> Result<PathBuf> {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let place = fresh_directory(&directory.with_file_name(REPLACED), &name)?;
    fs::rename(directory, &place).map_err(|error| Error::io("move", directory, &error))?;
    Ok(place)
}

/// Reads and validates a journal, which is untrusted input: `untrusted::read` refuses a path that leads
/// outside the directory. Returns its header, its other complete lines, and the byte offset of their end. A
/// last line without a newline is a torn write, and is ignored.
pub(crate) fn read(directory: &Path) -> Result<(SeriesHeader, Vec<JournalLine>, u64)> {
    let path = directory.join(FILE);
    let refuse = |reason: String| Error::usage(format!("{}: {reason}", path.display()));
    let bytes = untrusted::read(directory, &path).map_err(|error| refuse(error.to_string()))?;
    require_format(directory)?;

    let mut baselines = Baselines::default();
    let mut parse = |text: &[u8]| {
        let mut line: Json = serde_json::from_slice(text)?;
        if let Some(Json::Object(header)) = line.get_mut("header") {
            migrate_header(header);
        }
        migrate_skips(&mut line);
        serde_json::from_value(baselines.expand(line))
    };

    let mut lines = Vec::<JournalLine>::new();
    let mut end = 0;
    for text in bytes.split_inclusive(|byte| *byte == b'\n').take_while(|text| text.ends_with(b"\n")) {
        match parse(text) {
            Ok(line) => lines.push(line),
            Err(error) => return Err(refuse(format!("line {} is damaged: {error}", lines.len() + 1))),
        }
        end += text.len() as u64;
    }

    let mut lines = lines.into_iter();
    let Some(JournalLine::Header(header)) = lines.next() else {
        return Err(refuse("the header is missing".to_owned()));
    };

    let count = cases(&header.entries).map_err(|error| error.within(path.display()))?.len();
    let is_digest = header.label.len() == 8 && header.label.bytes().all(|digit| digit.is_ascii_hexdigit());
    // Reports use these names in paths and these numbers as indexes, so a forged journal must not get any
    // further.
    if !is_plain_name(&header.suite)
        || !header.is_night() && !is_digest
        || !header.shard.is_valid()
        || lines.as_slice().iter().any(|line| is_forged(line, count))
    {
        return Err(refuse("this is not a shard that the harness has written".to_owned()));
    }

    Ok((*header, lines.collect(), end))
}

/// Fails if the first line of a journal has a format that this version does not read.
pub(crate) fn require_format(directory: &Path) -> Result<()> {
    let path = directory.join(FILE);
    let first =
        untrusted::open(directory, &path).ok().and_then(|file| BufReader::new(file).lines().next()?.ok());
    match serde_json::from_str(&first.unwrap_or_default()) {
        Ok(FirstLine { header }) => formats::SERIES.require(&header, &path),
        Err(_) => Ok(()),
    }
}

/// Whether a line is a second header, or refers to an unknown case or to a path outside its shard.
fn is_forged(line: &JournalLine, case_count: usize) -> bool {
    let is_inside = |path: &PathBuf| path.components().all(|part| matches!(part, Component::Normal(_)));
    match line {
        JournalLine::Run(record) => {
            record.case >= case_count
                || !record.tally.samples.values().flat_map(|sample| &sample.run).all(is_inside)
        }
        JournalLine::Header(_) => true,
        JournalLine::Grid(case, _) | JournalLine::Skipped(case, _) => *case >= case_count,
        JournalLine::MissingFaults(_)
        | JournalLine::Unchecked(_)
        | JournalLine::Failures(_)
        | JournalLine::End(_) => false,
    }
}
