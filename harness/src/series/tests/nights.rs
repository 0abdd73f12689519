//! A generated test over sequences of nights. Bugs come and go, people accept and close failures, and state directories, shards
//! and capabilities are lost. Only the runs are made up; journals, state directories, saved files and reports are real.
//!
//! The oracle knows the bug behind each failure, and counts the replays itself. In the names below, a night is `green` if its
//! exit status is 0, and a failure is `red` if it is unresolved.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use checkers::finding::AnomalyKind;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde_json::Value as Json;

use crate::reproduce::failure::{Failure, Shrunk, StoredPlan};
use crate::reproduce::rate::Rate;
use crate::reproduce::record::{FailureRecord, SimilarRun, Status};
use crate::reproduce::replay::{Replay, ReplayOutcome};
use crate::reproduce::saved;
use crate::results::signature::{Problem, ProblemKind, Signature};
use crate::series::journal::{JournalLine, Record, SeriesEnd, SeriesHeader, SeriesJournal, Shard};
use crate::series::nightly_state::NightlyState;
use crate::series::suite::SuiteEntry;
use crate::series::tally::Tally;
use crate::series::tracker::{Observation, Occurrence, Source, State, Tracker};
use crate::series::{HistoryOptions, write_report};

const FAULTS: [&str; 2] = ["pause", "power-loss"];
/// The runs of each shard.
const RUNS: u64 = 4;

/// A bug is the index of a symptom and the index of a fault, so two bugs can share either.
type Bug = (usize, usize);

/// A shrunk occurrence in the case `a`, which attribution has shown to need its fault.
pub(super) fn occurrence(name: String, problem: &Problem, fault: &str) -> Occurrence {
    let failure = Failure {
        name,
        signature: Signature { system: "mykv".to_owned(), problem: problem.clone(), like: None },
        summary: String::new(),
        nodes: Vec::new(),
        story: Vec::new(),
        followed: BTreeSet::new(),
        faults: [fault.to_owned()].into(),
        preceding: [fault.to_owned()].into(),
        damaged_files: BTreeSet::new(),
        shrunk: Some(Shrunk::default()),
        rate: Rate::default(),
        build: String::new(),
        selector: Vec::new(),
        seed: 0,
        injection: None,
        shown_ms: None,
        ends_early: false,
        plan: StoredPlan::default(),
        recorded: None,
    };
    Occurrence {
        failure,
        case: "a".to_owned(),
        run: "none".into(),
        source: Source::Ordinary,
        injected: [fault.to_owned()].into(),
        needs: Some([fault.to_owned()].into()),
    }
}

pub(super) fn start(results: &Path, has_cache: bool, faults: &[&str]) -> Observation {
    let history = NightlyState::read(&results.join(if has_cache { "suite/history" } else { "none" }))
        .expect("a history");
    Observation::Start {
        has_history: !history.nights.is_empty(),
        history: history.records,
        saved: FailureRecord::all(&results.join(saved::DIRECTORY)).expect("our own files"),
        faults: faults.iter().map(ToString::to_string).collect(),
    }
}

struct World {
    rng: Pcg64Mcg,
    results: PathBuf,
    build: u32,
    /// The bugs of this build, each with the probability that a run shows it.
    bugs: BTreeMap<Bug, f64>,
    /// The bug and the build of each occurrence, by its seed.
    origins: Vec<(Bug, u32)>,
    /// By the name of a failure: the acceptances in files, and those of them that have ended according to the state directory.
    accepted: BTreeMap<String, Bug>,
    ended: BTreeSet<String>,
    /// The unresolved failures of the last night, unless a person has decided on them.
    red: BTreeSet<String>,
    fixed: BTreeSet<String>,
    has_had_disks: bool,
}

/// What the shards that reach the merge have done.
#[derive(Default)]
struct Witnessed {
    bugs: BTreeSet<Bug>,
    replays: BTreeMap<String, Vec<ReplayOutcome>>,
}

impl World {
    fn strikes(&mut self, bug: Bug) -> bool {
        self.rng.random_bool(self.bugs.get(&bug).copied().unwrap_or(0.0))
    }

    fn occur(&mut self, journal: &SeriesJournal, bug: Bug, source: Source, seen: &mut Witnessed) {
        // The first can cause the second, so that they resemble each other.
        let kind = ProblemKind::Violation([AnomalyKind::LostWrite, AnomalyKind::AbortedRead][bug.0]);
        let problem = Problem { checker: "linearizable".to_owned(), kind, identity: String::new() };
        let seed = self.origins.len();
        self.origins.push((bug, self.build));
        let mut occurrence = Occurrence { source, ..occurrence(format!("f{seed}"), &problem, FAULTS[bug.1]) };
        let failure = &mut occurrence.failure;
        (failure.seed, failure.build) = (seed as u64, self.build.to_string());
        if occurrence.source != Source::Ordinary {
            failure.shrunk = None;
        } else if self.rng.random_bool(0.2) {
            // There was no time to shrink or attribute it, and its run had both faults.
            occurrence.needs = None;
            failure.shrunk = None;
            failure.preceding = FAULTS.map(str::to_owned).into();
        } else {
            (0..12).for_each(|_| failure.rate.count(self.strikes(bug)));
        }
        seen.bugs.insert(bug);
        journal.observe(Observation::Occurred(occurrence.into())).expect("a line");
    }

    fn shard(&mut self, date: &str, shard: Shard, faults: &[&str], seen: &mut Witnessed) -> PathBuf {
        let directory = self.results.join(format!("suite/{date}-{shard}"));
        let entries = vec![SuiteEntry { name: "a".to_owned(), ..SuiteEntry::default() }];
        let header = SeriesHeader {
            suite: "suite".to_owned(),
            label: date.to_owned(),
            shard,
            harness: String::new(),
            programs: Vec::new(),
            inapplicable: Default::default(),
            entries,
            saved: None,
        };
        let (journal, _) = SeriesJournal::open(&directory, header, None).expect("a journal");
        journal.observe(start(&self.results, self.rng.random_bool(0.9), faults)).expect("a line");
        let failures = || journal.tracker().failures(date, &BTreeMap::new());
        for Failure { name, seed, .. } in failures().into_iter().map(|tracked| tracked.record.failure) {
            let (bug, _) = self.origins[seed as usize];
            let is_possible = bug.1 < faults.len() && shard.has(0, seed);
            // The budget may end at any time.
            for nth in 0..self.rng.random_range(0..20) {
                if !is_possible
                    || !failures().iter().any(|tracked| *tracked.name() == name && tracked.needs_replay())
                {
                    break;
                }
                let outcome = if self.rng.random_bool(0.1) {
                    ReplayOutcome::Inconclusive("its fault was not installed".to_owned())
                } else if self.strikes(bug) {
                    self.occur(&journal, bug, Source::Replay(name.clone()), seen);
                    ReplayOutcome::Recurred
                } else {
                    ReplayOutcome::Passed
                };
                seen.replays.entry(name.clone()).or_default().push(outcome.clone());
                let replay = Replay { is_varied: nth > 0, outcome, run: None };
                journal
                    .observe(Observation::Replayed {
                        name: name.clone(),
                        build: self.build.to_string(),
                        replay,
                    })
                    .expect("a line");
            }
        }
        for tracked in
            failures().into_iter().filter(|tracked| tracked.is_passing() || !tracked.state.fails_series())
        {
            for SimilarRun { name, .. } in tracked.record.similar {
                let (bug, _) = self.origins[name[1..].parse::<usize>().expect("a seed")];
                for _ in (0..2).filter(|_| bug.1 < faults.len()) {
                    let mut outcome = ReplayOutcome::Passed;
                    if self.strikes(bug) {
                        self.occur(&journal, bug, Source::Other, seen);
                        outcome = ReplayOutcome::Recurred;
                    }
                    journal.observe(Observation::Repeated { name: name.clone(), outcome }).expect("a line");
                }
            }
        }
        for bug in Vec::from_iter(self.bugs.keys().copied()).repeat(RUNS as usize) {
            if bug.1 < faults.len() && self.strikes(bug) {
                self.occur(&journal, bug, Source::Ordinary, seen);
            }
        }
        let tally = Tally { runs: RUNS, ..Tally::default() };
        let work = Record { case: 0, unit: Some(0), seed: 0, run: None, ended_s: 0.0, tally };
        for line in [JournalLine::Work(work.into()), JournalLine::End(SeriesEnd::default())] {
            journal.append(&line).expect("a line");
        }
        directory
    }

    /// A day on which the program may change, and the state directory may be lost.
    fn day(&mut self) {
        if self.rng.random_bool(0.7) {
            self.build += 1;
            let bug = (self.rng.random_range(0..2), self.rng.random_range(0..2));
            match self.rng.random_range(0..6) {
                0 => self.bugs.clear(),
                1 => self.bugs.values_mut().for_each(|rate| *rate = 1.0),
                2 | 3 => self.bugs.extend([(bug, if self.rng.random() { 0.25 } else { 0.9 })]),
                _ => {}
            }
        }
        if self.rng.random_bool(0.07) {
            let _was_missing = fs::remove_dir_all(self.results.join("suite/history"));
            self.red.clear();
            self.ended.clear();
            self.has_had_disks = false;
        }
    }

    /// Runs and checks a night. Returns the states of its failures, and its verdict.
    fn night(&mut self, date: &str) -> Vec<String> {
        let has_history = self.results.join("suite/history").exists();
        let has_disks = self.rng.random_bool(0.85);
        let of = self.rng.random_range(1..=3);
        let arrived = if of > 1 && self.rng.random_bool(0.2) { of - 1 } else { of };
        let mut seen = Witnessed::default();
        let faults = &FAULTS[..=usize::from(has_disks)];
        let shards = Vec::from_iter(
            (1..=arrived).map(|number| self.shard(date, Shard { number, of }, faults, &mut seen)),
        );
        let finished =
            write_report(&shards, None, &self.results, &HistoryOptions::default()).expect("a report");
        shards.iter().for_each(|shard| fs::remove_dir_all(shard).expect("our own files"));
        let summary: Json = serde_json::from_str(&finished.json).expect("JSON");
        let text = &finished.text;
        assert_eq!(
            text.lines().next().is_some_and(|first| first.contains("no history")),
            !has_history,
            "{text}"
        );

        let word = |value: &Json| value.as_str().expect("a string").to_owned();
        let mut words = vec![word(&summary["verdict"])];
        let was_red = std::mem::take(&mut self.red);
        let mut bugs = BTreeMap::new();
        for tracked in summary["failures"].as_array().expect("a list") {
            let (name, state) = (word(&tracked["name"]), word(&tracked["state"]));
            let (bug, build) = self.origins[tracked["seed"].as_u64().expect("a seed") as usize];
            let replays = seen.replays.remove(&name).unwrap_or_default();
            if state == "fixed" {
                assert!(has_history && !replays.contains(&ReplayOutcome::Recurred), "{text}");
                if self.fixed.insert(name.clone()) {
                    assert!(build != self.build && replays.contains(&ReplayOutcome::Passed), "{text}");
                    assert!(
                        tracked["nights"]["passes"].as_u64() >= Some(2) && self.bugs.get(&bug) != Some(&1.0),
                        "{text}"
                    );
                }
            } else {
                self.fixed.remove(&name);
            }
            self.ended.extend(["fixed", "worse"].contains(&&*state).then(|| name.clone()));
            self.red.extend(["new", "returned", "worse", "open"].contains(&&*state).then(|| name.clone()));
            bugs.insert(name, bug);
            words.push(state);
        }
        assert!(
            was_red.is_subset(&(&self.red | &self.fixed)),
            "a red failure has vanished: {was_red:?}\n{text}"
        );
        if finished.status == 0 {
            let covered =
                self.accepted.iter().filter(|(name, _)| !self.ended.contains(*name)).map(|(_, bug)| *bug);
            assert!(seen.bugs.is_subset(&covered.collect()), "green over {:?}\n{text}", seen.bugs);
            assert!(self.red.is_empty() && arrived == of && (has_disks || !self.has_had_disks), "{text}");
        }
        self.has_had_disks |= has_disks;
        self.decide(date, &bugs);
        words
    }

    /// A person accepts or closes some of the unresolved failures.
    fn decide(&mut self, date: &str, bugs: &BTreeMap<String, Bug>) {
        for name in Vec::from_iter(self.red.extract_if(.., |_| self.rng.random())) {
            let status = if self.rng.random_bool(0.8) { Status::Accepted } else { Status::Closed };
            let example = self.results.join(format!("suite/{date}/examples/{name}"));
            saved::decide(&example, &self.results, &name, status, "a reason").expect("it is saved");
            self.ended.remove(&name);
            self.accepted.remove(&name);
            self.accepted.extend((status == Status::Accepted).then(|| (name.clone(), bugs[&name])));
        }
    }
}

#[test]
fn a_wrong_answer_is_counted_as_a_lost_write_with_a_tested_cause_but_its_plan_is_kept() {
    let similar_runs = |is_shrunk: bool| {
        let mut tracker = Tracker::default();
        for kind in [AnomalyKind::LostWrite, AnomalyKind::AbortedRead, AnomalyKind::ValueFromNowhere] {
            let (name, kind) = (kind.to_string(), ProblemKind::Violation(kind));
            let problem = Problem { checker: "linearizable".to_owned(), kind, identity: String::new() };
            let mut new = occurrence(name, &problem, "kill");
            new.failure.shrunk.take_if(|_| !is_shrunk);
            tracker.add(Observation::Occurred(new.into()));
        }
        let failures = tracker.failures("2027-01-01", &BTreeMap::new());
        assert!(failures[0].record.failure.followed.is_empty(), "an acceptance would cover these");
        Vec::from_iter(failures.iter().map(|tracked| tracked.record.similar.len()))
    };
    assert_eq!((similar_runs(true), similar_runs(false)), (vec![2], vec![0, 0, 0]));
}

#[test]
fn a_better_tested_occurrence_with_other_programs_does_not_replace_the_build() {
    let kind = ProblemKind::Violation(AnomalyKind::LostWrite);
    let problem = Problem { checker: "linearizable".to_owned(), kind, identity: String::new() };
    let in_case = |case: &str| {
        let mut new = occurrence(case.to_owned(), &problem, "kill");
        new.case = case.to_owned();
        (new.failure.selector, new.failure.build) = (vec![case.to_owned()], case.to_owned());
        new
    };
    let mut record = FailureRecord::new(in_case("a").failure, "2027-01-01");
    record.failure.shrunk = None;
    record.nights.cases = vec!["a".to_owned(), "b".to_owned()];
    let mut tracker = Tracker::default();
    tracker.remember(record);
    tracker.add(Observation::Occurred(in_case("b").into()));

    let failures = tracker.failures("2027-01-02", &BTreeMap::new());
    let [tracked] = &failures[..] else { panic!("one failure is expected: {failures:?}") };
    assert!(tracked.record.failure.shrunk.is_some(), "the occurrence replaces the failure");
    assert_eq!(tracked.record.failure.build, "a");
}

#[test]
fn a_later_run_with_the_symptoms_of_two_new_failures_makes_them_one_if_they_need_the_same_fault() {
    let problem = |checker: &str| Problem {
        checker: checker.to_owned(),
        kind: super::violations().next().expect("a kind"),
        identity: String::new(),
    };
    let failures = |second_fault| {
        let mut both = occurrence("both".to_owned(), &problem("first"), "pause");
        (both.failure.shrunk, both.failure.followed) = (None, [problem("second")].into());
        let mut tracker = Tracker::default();
        for (checker, fault) in [("first", "pause"), ("second", second_fault)] {
            tracker
                .add(Observation::Occurred(occurrence(checker.to_owned(), &problem(checker), fault).into()));
        }
        tracker.add(Observation::Occurred(both.into()));
        tracker.failures("2027-01-01", &BTreeMap::new()).len()
    };
    assert_eq!([failures("pause"), failures("kill")], [1, 2]);
}

#[test]
fn crashes_are_one_failure_if_they_have_one_message_or_need_the_loss_of_one_file() {
    let similar_runs = |crashes: [(&str, &str, &str); 3]| {
        let mut tracker = Tracker::default();
        for (fault, message, file) in crashes {
            let kind = ProblemKind::Violation(AnomalyKind::NodeCrashed);
            let problem = Problem { checker: "crashes".to_owned(), kind, identity: message.to_owned() };
            let mut new = occurrence(format!("{fault}-{message}"), &problem, fault);
            new.failure.damaged_files.insert(file.to_owned());
            tracker.add(Observation::Occurred(new.into()));
        }
        let failures = tracker.failures("2027-01-01", &BTreeMap::new());
        Vec::from_iter(failures.iter().map(|tracked| tracked.record.similar.len()))
    };
    assert_eq!(
        similar_runs([("kill", "gap", "log"), ("pause", "gap", "log"), ("kill", "null", "log")]),
        [1, 0]
    );
    let losses =
        [("power-loss", "gap", "log"), ("torn-write", "checksum", "log"), ("power-loss", "null", "snapshot")];
    assert_eq!(similar_runs(losses), [1, 0]);
}

/// Returns the states after a night of 20 runs. A lost write under `kill` was accepted when it hit 2 of 20 runs and replays.
fn states_after_acceptance(hits: u32, recurrences: u32, change: &dyn Fn(&mut Occurrence)) -> Vec<State> {
    let kind = ProblemKind::Violation(AnomalyKind::LostWrite);
    let problem = Problem { checker: "linearizable".to_owned(), kind, identity: String::new() };
    let mut record = FailureRecord::new(occurrence("old".to_owned(), &problem, "kill").failure, "2027-01-01");
    record.nights.cases = vec!["a".to_owned()];
    [record.nights.search, record.failure.rate] = [Rate { hits: 2, runs: 20 }; 2];
    record.decide(Status::Accepted, "a reason");
    let mut tracker = Tracker::default();
    tracker.remember(record);
    for nth in 0..hits {
        let mut new = occurrence(format!("new-{nth}"), &problem, "kill");
        change(&mut new);
        tracker.add(Observation::Occurred(new.into()));
    }
    for _ in 0..recurrences {
        let replay = Replay { is_varied: true, outcome: ReplayOutcome::Recurred, run: None };
        tracker.add(Observation::Replayed { name: "old".to_owned(), build: String::new(), replay });
    }
    let failures = tracker.failures("2027-01-02", &[("a".to_owned(), 20)].into());
    failures.iter().map(|tracked| tracked.state).collect()
}

#[test]
fn an_acceptance_ends_when_the_rate_jumps_in_ordinary_runs_or_in_replays() {
    assert_eq!(states_after_acceptance(4, 1, &|_| ()), [State::Accepted]);
    assert_eq!(states_after_acceptance(15, 1, &|_| ()), [State::Worse]);
    assert_eq!(states_after_acceptance(4, 8, &|_| ()), [State::Worse]);
    // After such replays, no occurrence is attributed.
    assert_eq!(states_after_acceptance(4, 8, &|new| new.needs = None), [State::Worse]);
}

#[test]
fn an_acceptance_covers_no_other_symptom_case_system_or_crash_and_no_untested_fault() {
    let changes: [&dyn Fn(&mut Occurrence); 6] = [
        &|new| new.failure.signature.problem.kind = ProblemKind::Violation(AnomalyKind::AbortedRead),
        &|new| new.case = "b".to_owned(),
        &|new| new.failure.signature.system = "another".to_owned(),
        &|new| {
            new.failure.followed =
                [Problem { identity: "panic".to_owned(), ..new.failure.first_symptom().clone() }].into();
        },
        &|new| new.needs = None,
        &|new| {
            new.needs = None;
            new.injected.insert("pause".to_owned());
        },
    ];
    for change in changes {
        assert_eq!(states_after_acceptance(1, 1, change), [State::New, State::Accepted]);
    }
}

#[test]
fn no_night_is_green_over_an_unaccepted_failure_and_only_replays_fix_one() {
    let mut reached = BTreeSet::new();
    for seed in 0..if std::env::var_os("THOROUGH").is_some() { 300 } else { 15 } {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let mut world = World {
            rng: Pcg64Mcg::seed_from_u64(seed),
            results: scratch.path().to_owned(),
            build: 0,
            bugs: BTreeMap::new(),
            origins: Vec::new(),
            accepted: BTreeMap::new(),
            ended: BTreeSet::new(),
            red: BTreeSet::new(),
            fixed: BTreeSet::new(),
            has_had_disks: false,
        };
        for day in 10..26 {
            println!("seed {seed}, day {day}");
            world.day();
            reached.extend(world.night(&format!("2027-01-{day}")));
        }
    }
    let all = "accepted closed fixed invalid known new open returned unknown valid worse";
    assert_eq!(Vec::from_iter(reached).join(" "), all, "the sequences reach every state and verdict");
}
