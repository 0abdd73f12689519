//! A generated test over sequences of nights. Bugs come and go, people accept and close failures and delete their files, entries
//! are renamed, and histories and shards are lost. Only the runs are made up; journals, histories, saved files and reports are
//! real.
//!
//! The oracle keeps its own lists of what has happened and what is committed, and predicts the exit status of every night.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde_json::Value as Json;

use crate::failures::tests::occurrence;
use crate::failures::{self, Occurrence, Saved};
use crate::reproduce::named::Named;
use crate::reproduce::replay::{Replay, ReplayOutcome};
use crate::series::journal::{JournalLine, Record, SeriesEnd, SeriesHeader, SeriesJournal, Shard};
use crate::series::nightly_state::NightlyState;
use crate::series::observations::{Observation, regression_name};
use crate::series::suite::SuiteEntry;
use crate::series::tally::Tally;
use crate::series::{NightlyOptions, write_report};

const KEYS: [&str; 3] = ["lost-write", "aborted-read", "node-crashed: panic"];
const FAULTS: [&str; 2] = ["pause", "power-loss"];
/// The runs of each shard.
const RUNS: u64 = 3;

/// A symptom and the fault that it needs, so two bugs can share either.
type Bug = (&'static str, &'static str);

/// Opens the journal of a shard, and begins its night.
pub(super) fn open(
    results: &Path,
    date: &str,
    shard: Shard,
    build: &str,
    entry: SuiteEntry,
) -> SeriesJournal {
    let header = SeriesHeader {
        format: crate::series::journal::FORMAT,
        suite: "suite".to_owned(),
        label: date.to_owned(),
        shard,
        harness: build.to_owned(),
        programs: Vec::new(),
        inapplicable: Default::default(),
        entries: vec![entry],
        saved: None,
    };
    let directory = results.join(format!("suite/{date}-{shard}"));
    let (journal, _) = SeriesJournal::open(&directory, header, None).expect("a journal");
    let saved = Saved::read(&results.join(failures::DIRECTORY)).expect("our own files");
    // The second shard runs on a machine without the history.
    let history =
        NightlyState::read(&results.join(if shard.number == 2 { "none" } else { "suite/history" }), date);
    for occurrence in history.occurrences {
        journal.observe(Observation::Earlier(occurrence.into())).expect("a line");
    }
    journal.observe(Observation::Start { saved, faults: [].into() }).expect("a line");
    journal
}

pub(super) fn example(place: &Path) -> Occurrence {
    Named::open(place).expect("an example").stored.expect("it has its file")
}

enum Commit {
    /// The symptom and the fault of a rule.
    Accepted(String, String),
    /// The symptom and the night of a regression scenario.
    Closed(String, String),
}

struct World {
    rng: Pcg64Mcg,
    results: PathBuf,
    bugs: BTreeSet<Bug>,
    /// The occurrences that were open in their nights, since the history was last lost.
    happened: Vec<(Bug, String)>,
    commits: BTreeMap<PathBuf, Commit>,
}

/// What the shards that reach the merge have done.
#[derive(Default)]
struct Witnessed {
    bugs: BTreeSet<Bug>,
    inconclusive: u64,
    has_untested_regression: bool,
}

impl World {
    fn is_open(&self, (symptom, fault): Bug, night: &str) -> bool {
        !self.commits.values().any(|commit| match commit {
            Commit::Accepted(own, needed) => own == symptom && (needed == fault || symptom.contains("panic")),
            Commit::Closed(own, closed) => own == symptom && *night <= **closed,
        })
    }

    fn shard(&mut self, date: &str, shard: Shard, seen: &mut Witnessed) -> PathBuf {
        // The entry has another name every night.
        let entry = SuiteEntry { name: date.to_owned(), ..SuiteEntry::default() };
        let journal = open(&self.results, date, shard, "", entry);
        let observe = |observation| journal.observe(observation).expect("a line");
        let replayed = |name, outcome| {
            observe(Observation::Replayed { name, replay: Replay { is_varied: true, outcome, run: None } });
        };
        let earlier = journal.observations().failures(date);
        for failure in earlier {
            replayed(failure.name(), ReplayOutcome::Passed);
        }
        let regressions = journal.observations().saved.regressions.clone();
        for (file, regression) in regressions.iter().filter(|_| shard.number == 1) {
            let (name, fate) = (regression_name(file, regression), self.rng.random_range(0..20));
            seen.has_untested_regression |= fate < 2;
            match fate {
                0 => {}
                1 => replayed(name, ReplayOutcome::Inconclusive("its fault did not take effect".to_owned())),
                _ => replayed(name, ReplayOutcome::Passed),
            }
        }
        for &(symptom, fault) in self.bugs.iter().filter(|_| self.rng.random()) {
            seen.bugs.insert((symptom, fault));
            observe(Observation::Occurred(
                Occurrence { case: date.to_owned(), ..occurrence(date, &[symptom], &[fault]) }.into(),
            ));
        }
        let inconclusive = *[0, 0, 0, 1, 1, RUNS].choose(&mut self.rng).expect("a number");
        seen.inconclusive += inconclusive;
        let tally = Tally { runs: RUNS, inconclusive, ..Tally::default() };
        let work = Record { case: 0, unit: Some(0), seed: 0, run: None, ended_s: 0.0, tally };
        for line in [JournalLine::Run(work.into()), JournalLine::End(SeriesEnd::default())] {
            journal.append(&line).expect("a line");
        }
        journal.directory.clone()
    }

    fn day(&mut self) {
        let history = self.results.join("suite/history");
        match self.rng.random_range(0..12) {
            0..=2 => self.bugs.clear(),
            3..=6 => {
                self.bugs.extend([(KEYS[self.rng.random_range(0..3)], FAULTS[self.rng.random_range(0..2)])]);
            }
            7 if history.exists() => {
                fs::remove_dir_all(history).expect("our own files");
                self.happened.clear();
            }
            8 if history.exists() => {
                crate::os::write(&history.join("failures/old.toml"), "format = 0").expect("our own files");
            }
            9 => {
                if let Some(file) = self.commits.keys().choose(&mut self.rng).cloned() {
                    self.commits.remove(&file);
                    fs::remove_file(file).expect("our own file");
                }
            }
            _ => {}
        }
    }

    /// Runs and checks a night. Returns the states of its failures, and its verdict.
    fn night(&mut self, date: &str) -> Vec<String> {
        let has_history = self.results.join("suite/history").exists();
        let of = self.rng.random_range(1..=3);
        let arrived = if of > 1 && self.rng.random_bool(0.15) { of - 1 } else { of };
        let mut seen = Witnessed::default();
        let shards =
            Vec::from_iter((1..=arrived).map(|number| self.shard(date, Shard { number, of }, &mut seen)));
        let report =
            || write_report(&shards, None, &self.results, &NightlyOptions::default()).expect("a report");
        let (finished, again) = (report(), report());
        shards.iter().for_each(|shard| fs::remove_dir_all(shard).expect("our own files"));
        assert_eq!(finished.text, again.text, "a second report of the night is the same");
        let printed = &finished.text;
        assert_eq!(printed.contains("no history"), !has_history, "{printed}");

        seen.bugs.retain(|&bug| self.is_open(bug, date));
        self.happened.extend(seen.bugs.iter().map(|&bug| (bug, date.to_owned())));
        let expected = if self.happened.iter().any(|(bug, night)| self.is_open(*bug, night)) {
            1
        } else if arrived < of {
            255
        } else if seen.has_untested_regression || seen.inconclusive > arrived * RUNS / 3 {
            2
        } else {
            0
        };
        assert_eq!(finished.status, expected, "{}", finished.text);

        let summary: Json = serde_json::from_str(&finished.json).expect("JSON");
        let word = |value: &Json| value.as_str().expect("a string").to_owned();
        let mut words = vec![word(&summary["verdict"])];
        for failure in summary["failures"].as_array().expect("a list") {
            words.push(word(&failure["state"]));
            if failure["state"] == "open" && self.rng.random() {
                self.commit(date, &word(&failure["name"]));
            }
        }
        words
    }

    /// A person accepts or closes a failure, from its example.
    fn commit(&mut self, date: &str, name: &str) {
        let failure = example(&self.results.join(format!("suite/{date}/examples/{name}")));
        let file = self.results.join(format!("saved/{date}-{name}.toml"));
        let symptom = failure.lead().symptom.to_string();
        if self.rng.random() {
            failures::accept(&file, &failure, "a reason", false).expect("it is saved");
            self.commits
                .insert(file, Commit::Accepted(symptom, failure.faults.first().cloned().expect("a fault")));
        } else {
            failures::close(&file, &failure, "a reason").expect("it is saved");
            self.commits.insert(file, Commit::Closed(symptom.clone(), failure.night));
            assert!(
                self.happened.iter().all(|(bug, night)| bug.0 != symptom || !self.is_open(*bug, night)),
                "one commit closes it"
            );
        }
    }
}

#[test]
fn the_status_of_each_night_follows_from_what_has_happened_and_what_is_committed() {
    let mut reached = BTreeSet::new();
    for seed in 0..if std::env::var_os("THOROUGH").is_some() { 300 } else { 12 } {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let mut world = World {
            rng: Pcg64Mcg::seed_from_u64(seed),
            results: scratch.path().to_owned(),
            bugs: BTreeSet::new(),
            happened: Vec::new(),
            commits: BTreeMap::new(),
        };
        for day in 10..26 {
            println!("seed {seed}, day {day}");
            world.day();
            reached.extend(world.night(&format!("2027-01-{day}")));
        }
    }
    let all = "accepted closed invalid known open unknown valid";
    assert_eq!(Vec::from_iter(reached).join(" "), all, "the sequences reach every state and verdict");
}
