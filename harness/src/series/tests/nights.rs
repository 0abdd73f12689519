//! A generated test over sequences of nights. It checks one property: a night passes only if a commit has
//! dealt with every failure that was ever listed.
//!
//! Bugs come and go, often two of one kind, and only some are shrunk. People accept and close failures, merge
//! that nights later, and rename or delete the files. Entries are renamed, the options `--shard` and
//! `--history` change, and shards and parts of the history are lost. Only the runs are made up; journals,
//! histories, saved files and reports are real.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::failures::tests::occurrence;
use crate::failures::{self, Closed, Occurrence, Saved, Shrunk, State};
use crate::os::untrusted;
use crate::reproduce::listing::{Listed, Listing};
use crate::reproduce::named::Named;
use crate::reproduce::replay::{Replay, ReplayOutcome};
use crate::series::journal::observations::{Observation, regression_name};
use crate::series::journal::tally::Tally;
use crate::series::journal::{JournalLine, RunEntry, SeriesEnd, SeriesHeader, SeriesJournal, Shard};
use crate::series::night::NIGHT;
use crate::series::night::replace_killed_nights;
use crate::series::suite::Entry;
use crate::series::{NightlyOptions, write_report};

const SYMPTOMS: [&str; 4] = ["lost-write", "lost-write", "aborted-read", "node-crashed: panic"];
const FAULTS: [&str; 2] = ["pause", "power-loss"];
/// The runs of each shard.
const RUNS: u64 = 3;

/// A symptom and the fault that it needs, so two bugs can share either.
type Bug = (String, String);

/// Opens the journal of a shard, and begins its night.
pub(super) fn open(results: &Path, date: &str, shard: Shard, build: &str, entry: Entry) -> SeriesJournal {
    let header = SeriesHeader {
        selection: None,
        systems: Default::default(),
        code: None,
        format: crate::formats::SERIES.number,
        suite: "nightly".to_owned(),
        label: date.to_owned(),
        shard,
        harness: build.to_owned(),
        programs: Vec::new(),
        inapplicable: Default::default(),
        command: None,
        entries: vec![entry],
        saved: None,
    };
    let directory = results.join(format!("nightly/{date}-{shard}"));
    let (mut journal, _) =
        SeriesJournal::open(&directory, header, None, NIGHT.inheritance).expect("a journal");
    replace_killed_nights(&mut journal).expect("our own journals");
    let saved = Saved::read(&results.join("saved")).expect("our own files");
    // The shard runs on a machine without the history, which only its report or the merge has.
    journal.observe(Observation::Start { saved, faults: [].into() }).expect("a line");
    journal
}

pub(super) fn example(place: &Path) -> Occurrence {
    Named::open(place).expect("an example").stored.expect("it has its file")
}

/// What the file of a commit does.
#[derive(Clone)]
enum Commit {
    Accepts(BTreeSet<Bug>),
    /// The name of the failure.
    Closes(String),
}

struct World {
    rng: Pcg64Mcg,
    results: PathBuf,
    options: NightlyOptions,
    bugs: BTreeSet<Bug>,
    /// Each failure that was ever listed as open, with the bugs that were last listed under its name.
    listed: BTreeMap<String, BTreeSet<Bug>>,
    /// The files that wait for their review, and those in the checkout.
    pending: BTreeMap<PathBuf, Commit>,
    merged: BTreeMap<PathBuf, Commit>,
}

/// What the shards that reach the merge have done.
#[derive(Default)]
struct Witnessed {
    bugs: BTreeSet<Bug>,
    inconclusive: u64,
    has_untested_regression: bool,
}

fn bugs_of(failure: &Listed) -> BTreeSet<Bug> {
    let bug = |occurrence: &Occurrence| {
        (occurrence.lead().symptom.to_string(), occurrence.faults.iter().cloned().collect())
    };
    failure.occurrences.iter().map(bug).collect()
}

impl World {
    fn is_accepted(&self, (symptom, fault): &Bug) -> bool {
        let matches =
            |(planted, needed): &Bug| planted == symptom && (needed == fault || symptom.contains("panic"));
        self.merged.values().any(|commit| matches!(commit, Commit::Accepts(bugs) if bugs.iter().any(matches)))
    }

    /// The listed failures that no merged commit has dealt with.
    fn unsettled(&self) -> BTreeSet<String> {
        let mut listed = self.listed.clone();
        listed.retain(|name, bugs| {
            let closes = |commit: &Commit| matches!(commit, Commit::Closes(own) if own == name);
            !self.merged.values().any(closes) && !bugs.iter().all(|bug| self.is_accepted(bug))
        });
        listed.into_keys().collect()
    }

    fn shard(&mut self, date: &str, shard: Shard, seen: &mut Witnessed) -> PathBuf {
        // The entry has another name every night.
        let entry = Entry { name: date.to_owned(), ..Entry::default() };
        let journal = open(&self.results, date, shard, "", entry);
        let observe = |observation| journal.observe(observation).expect("a line");
        let regressions = journal.observations().saved.regressions.clone();
        if shard.number == 1 {
            for (file, regression) in &regressions {
                let mut outcome = ReplayOutcome::Passed;
                if self.rng.random_bool(0.05) {
                    seen.has_untested_regression = true;
                    outcome = ReplayOutcome::Inconclusive("its fault did not take effect".to_owned());
                }
                let replay = Replay { is_varied: true, outcome, run: None };
                observe(Observation::Replayed { name: regression_name(file, regression), replay });
            }
        }
        for (symptom, fault) in &self.bugs {
            if self.rng.random() {
                continue;
            }
            seen.bugs.insert((symptom.clone(), fault.clone()));
            let mut found = Occurrence { case: date.to_owned(), ..occurrence(date, &[symptom], &[fault]) };
            found.id += &shard.to_string();
            let symptom = found.lead().symptom.clone();
            let shrunk = Shrunk { symptom, untested: [].into(), is_finished: true };
            found.shrunk = self.rng.random_bool(0.4).then_some(shrunk);
            observe(Observation::Occurred(found.into()));
        }
        let inconclusive = *[0, 0, 0, 1, 1, RUNS].choose(&mut self.rng).expect("a number");
        seen.inconclusive += inconclusive;
        let tally = Tally { runs: RUNS, inconclusive, ..Tally::default() };
        let work = RunEntry { case: 0, unit: Some(0), seed: 0, run: None, ended_s: 0.0, tally };
        for line in [JournalLine::Run(work.into()), JournalLine::End(SeriesEnd::default())] {
            journal.append(&line).expect("a line");
        }
        journal.directory.clone()
    }

    fn day(&mut self, date: &str) {
        let history = self.options.directory(&self.results);
        let file = self.merged.keys().choose(&mut self.rng).cloned();
        match (self.rng.random_range(0..16), file) {
            (0..=3, _) => self.bugs.clear(),
            (4..=9, _) => {
                let [symptom, fault] = [&SYMPTOMS[..], &FAULTS].map(|all| all.choose(&mut self.rng));
                self.bugs.extend(
                    symptom.zip(fault).map(|(symptom, fault)| (symptom.to_string(), fault.to_string())),
                );
            }
            (10, _) => {
                self.options.state_directory = Some(self.results.join(date));
                self.forget_settled();
            }
            (11, _) => {
                let files = untrusted::list(&history.join("failures")).expect("our own files");
                if let Some(file) = files.choose(&mut self.rng) {
                    fs::write(file, "").expect("our own file");
                    self.forget_settled();
                }
            }
            (12, Some(file)) => {
                self.merged.remove(&file);
                fs::remove_file(file).expect("our own file");
            }
            (13, Some(file)) => {
                let renamed = file.with_file_name(format!("{date}.toml"));
                fs::rename(&file, &renamed).expect("our own file");
                let commit = self.merged.remove(&file).expect("it was chosen");
                self.merged.insert(renamed, commit);
            }
            _ => {}
        }
        for (file, commit) in self.pending.extract_if(.., |_, _| self.rng.random()).collect::<Vec<_>>() {
            let name = format!("{date}-{}", file.file_name().expect("a name").display());
            let merged = self.results.join("saved").join(name);
            crate::os::write(&merged, &fs::read_to_string(file).expect("our own file")).expect("a new file");
            self.merged.insert(merged, commit);
        }
    }

    /// A settled failure reopens when its file is deleted, but only if the history still has it.
    fn forget_settled(&mut self) {
        let unsettled = self.unsettled();
        let last = self.last_open();
        self.listed.retain(|name, _| unsettled.contains(name) && last.contains(name));
    }

    fn last_open(&self) -> BTreeSet<String> {
        let last = crate::results::locate::reports_in(&self.results.join("nightly")).pop();
        let mut failures =
            last.map(|(last, ..)| Listing::read(&last).expect("a report")).unwrap_or_default().failures;
        failures.retain(|failure| failure.state == State::Open);
        failures.into_iter().map(|failure| failure.name).collect()
    }

    /// Runs and checks a night, and returns its exit status.
    fn night(&mut self, date: &str) -> u8 {
        let of = self.rng.random_range(1..=3);
        let arrived = if of > 1 && self.rng.random_bool(0.15) { of - 1 } else { of };
        let mut seen = Witnessed::default();
        let shards: Vec<_> =
            (1..=arrived).map(|number| self.shard(date, Shard { number, of }, &mut seen)).collect();
        let report = || {
            let finished = write_report(&shards, None, &self.results, &self.options).expect("a report");
            (finished, self.last_open())
        };
        let (finished, open) = report();
        let (again, open_again) = report();
        shards.iter().for_each(|shard| fs::remove_dir_all(shard).expect("our own files"));
        let status = finished.status as u8;
        let text = &finished.text;
        assert_eq!((status, &open), (again.status as u8, &open_again), "a second report is the same\n{text}");

        let listing = Listing::read(&self.results.join("nightly").join(date)).expect("a report");
        for failure in &listing.failures {
            if failure.state == State::Open || self.listed.contains_key(&failure.name) {
                self.listed.insert(failure.name.clone(), bugs_of(failure));
            }
        }
        assert_eq!(open, self.unsettled(), "{text}");
        let has_new_failure = seen.bugs.iter().any(|bug| !self.is_accepted(bug));
        assert!(!has_new_failure || status == 1, "{text}");
        let is_tested = arrived == of && !seen.has_untested_regression && seen.inconclusive <= of * RUNS / 3;
        assert_eq!(status == 0, open.is_empty() && is_tested, "{text}");

        for failure in listing.failures.iter().filter(|failure| failure.state == State::Open) {
            if self.rng.random() {
                self.commit(date, listing.example(failure).expect("an example"), failure);
            }
        }
        status
    }

    /// A person accepts or closes a failure, on a branch.
    fn commit(&mut self, date: &str, example: Occurrence, failure: &Listed) {
        let branch = self.results.join("branches").join(date);
        if self.rng.random() && !example.lead().is_doubt {
            let occurrences = [&[example][..], &failure.occurrences].concat();
            let (file, _) = failures::accept(&branch, &occurrences, "a reason", false).expect("a new file");
            self.pending.insert(file, Commit::Accepts(bugs_of(failure)));
        } else {
            let (Closed::Now(file) | Closed::Before(file)) =
                failures::close(&branch, &example, "a reason").expect("a new file");
            self.pending.insert(file, Commit::Closes(failure.name.clone()));
        }
    }
}

#[test]
fn a_night_passes_only_if_a_commit_has_dealt_with_every_failure_that_was_ever_listed() {
    let mut statuses = BTreeSet::new();
    for seed in 0..if std::env::var_os("THOROUGH").is_some() { 300 } else { 12 } {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let mut world = World {
            rng: Pcg64Mcg::seed_from_u64(seed),
            results: scratch.path().to_owned(),
            options: NightlyOptions::default(),
            bugs: BTreeSet::new(),
            listed: BTreeMap::new(),
            pending: BTreeMap::new(),
            merged: BTreeMap::new(),
        };
        for day in 10..26 {
            println!("seed {seed}, day {day}");
            let date = format!("2027-01-{day}");
            world.day(&date);
            statuses.insert(world.night(&date));
        }
    }
    assert_eq!(statuses.into_iter().collect::<Vec<_>>(), [0, 1, 2, 255], "the sequences reach every status");
}
