//! Computes the result of a series from the journals of its shards. All reports are made from it, and it is
//! saved as `summary.json`.
//!
//! Some words are easily confused:
//!
//! - A violation is *allowed* if the suite permits it. A failure is *accepted* if a person has decided so.
//! - A run is *inconclusive* if it could not have shown every violation. The *doubts* are the reasons for
//!   unknown verdicts.
//! - A case is *unfinished* if some of its runs are missing, *untested* if too few have a result, and
//!   *missed* if none has shown the expected violation. The last two make it *incomplete*. A headline calls a
//!   series incomplete if it has `errors`.
//!
//! The tallies of each case are added up and compared with its expectation. [`failures::status`] then gives
//! the verdict.
//!
//! The invariant: missing evidence never passes. A missing or interrupted shard, a case with too few results,
//! or a regression scenario that has not run each make the exit status nonzero.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use checkers::Verdict;
use serde::Serialize;
use serde_json::json;
use systems::error::{Error, Result};

use super::compare::{self, PairCounts};
use super::journal::{self, JournalLine, SeriesHeader, Shard};
use super::missing_faults::MissingFaults;
use super::nightly_state::{Night, NightlyState};
use super::observations::{Observation, Observations, regression_name};
use super::policy::Policy;
use super::suite::{SuiteCase, cases};
use super::tally::Tally;
use super::verdict::{CaseOutcome, Passes, Scope, TestRow, TestedCase, judge_tests};
use crate::exit::Exit;
use crate::failures::{
    self, Acceptance, Facts, Failure, FaultNames, Occurrence, RunPurpose, SeriesVerdict, State,
};
use crate::reproduce::listing::Listed;
use crate::reproduce::replay::Replays;
use crate::search::{Coverage, Grid};
use crate::series::NightlyOptions;
use crate::spec::syntax::merge;

/// For this many nights, the report mentions a fault that the machine can no longer inject.
const LOST_FAULT_NIGHTS: usize = 30;

/// A committed rule, with the number of tonight's runs in which it has accepted a violation.
#[derive(Debug, Serialize)]
pub(super) struct AcceptanceResult {
    pub file: String,
    #[serde(flatten)]
    pub rule: Acceptance,
    pub matches: usize,
}

/// Why a committed file has not had its effect.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Overlooked {
    /// It is not a TOML file in the right directory.
    File,
    /// It has this name of a kind, fault or setting, which does not exist.
    Name(String),
    /// No entry runs this system, which its scenario needs.
    System(String),
    /// Its scenario has not run with its faults in effect.
    Scenario,
}

#[derive(Debug, Serialize)]
pub(super) struct CaseResult {
    #[serde(skip)]
    pub case: SuiteCase,
    pub name: String,
    pub options: String,
    pub outcome: CaseOutcome,
    /// Whether the expected violation was missed or the results are too few. It stays set if a failure
    /// overrides `outcome`.
    pub is_incomplete: bool,
    /// Why some of the case's runs are missing.
    pub unfinished: Option<String>,
    /// The properties of checkers that none of its runs has checked.
    pub not_checked: Vec<String>,
    /// The pairs of its entry, if that is a comparison.
    pub pairs: Option<PairCounts>,
    /// The tests of its entry.
    pub tests: Vec<TestRow>,
    /// For a search: its possible combinations of phase and fault, and what earlier nights have covered.
    #[serde(skip)]
    pub grid: Option<(Grid, Coverage)>,
    /// For a search: the number of covered combinations, and that of all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combinations: Option<(u64, u64)>,
    /// The indexes of its failures in [`SeriesSummary::failures`].
    #[serde(skip)]
    pub failures: Vec<usize>,
    #[serde(flatten)]
    pub tally: Tally,
}

#[derive(Debug, Serialize)]
pub(super) struct SeriesSummary {
    pub verdict: SeriesVerdict,
    pub status: Exit,
    #[serde(flatten)]
    pub header: SeriesHeader,
    /// What the harness could not do, and the shards that are missing.
    pub errors: Vec<String>,
    #[serde(skip)]
    has_usage_error: bool,
    pub is_interrupted: bool,
    pub cases: Vec<CaseResult>,
    #[serde(skip)]
    pub too_few_passes: Option<Passes>,
    #[serde(serialize_with = "without_logs")]
    pub failures: Vec<Failure>,
    pub acceptances: Vec<AcceptanceResult>,
    /// The runs of each regression scenario, by its file. A single shard has only its own.
    pub regressions: BTreeMap<String, Replays>,
    /// The committed files that have not had their effect.
    pub overlooked: Vec<(String, Overlooked)>,
    /// For a whole night, the number of its inconclusive runs and that of all.
    pub noise: Option<(u64, u64)>,
    /// The rows of each entry that is a comparison.
    pub comparisons: BTreeMap<String, Vec<compare::CounterRow>>,
    /// What its machines lack. Equal machines share an item.
    pub missing_faults: BTreeSet<MissingFaults>,
    /// The faults that earlier nights could inject, but some machine of this one cannot.
    pub lost_faults: FaultNames,
    #[serde(skip)]
    pub observations: Observations,
    /// The state that earlier nights have left.
    #[serde(skip)]
    pub nightly_state: NightlyState,
    /// What this series adds to that state.
    #[serde(skip)]
    pub night: Night,
}

/// The sum of the journals of a series.
#[derive(Default)]
struct Journals {
    headers: Vec<SeriesHeader>,
    is_interrupted: bool,
    errors: Vec<String>,
    has_usage_error: bool,
    observations: Observations,
    missing_faults: BTreeSet<MissingFaults>,
    /// This map and the following ones are keyed by the index of the case.
    unfinished: BTreeMap<usize, String>,
    tallies: BTreeMap<usize, Tally>,
    grids: BTreeMap<usize, Grid>,
}

impl Journals {
    fn add(&mut self, directory: &Path, is_merged: bool) -> Result<()> {
        if !directory.join(journal::FILE).metadata().is_ok_and(|file| file.len() > 0) {
            self.errors.push(format!("{} contains no journal", directory.display()));
            return Ok(());
        }

        let (header, lines, _) = journal::read(directory)?;
        for other in &self.headers {
            check_same_series(directory, &header, other)?;
        }

        match lines.last() {
            Some(JournalLine::End(end)) if !end.is_interrupted => {
                // Each shard has found the mistakes in the set-up by itself.
                let new: Vec<_> = end.errors.iter().filter(|error| !self.errors.contains(error)).collect();
                self.errors.extend(new.into_iter().cloned());
                self.has_usage_error |= end.has_usage_error;
                self.unfinished.extend(end.unfinished.clone());
            }
            _ if header.shard == Shard::WHOLE || !is_merged => self.is_interrupted = true,
            _ => self.errors.push(format!(
                "shard {} has not ended: it was interrupted or killed, or still runs",
                header.shard
            )),
        }

        let saved_by_others = self.observations.saved.clone();
        for line in lines {
            match line {
                JournalLine::Run(mut record) => {
                    for run in record.tally.samples.values_mut().flat_map(|sample| &mut sample.run) {
                        *run = directory.join(&run);
                    }
                    self.tallies.entry(record.case).or_default().add(record.tally);
                }
                JournalLine::Grid(case, grid) => {
                    // Shards on different machines may have different grids. Use the largest, so that no gap
                    // in the coverage is hidden.
                    let size = |grid: &Grid| grid.count(&Coverage::default()).1;
                    if self.grids.get(&case).is_none_or(|known| size(known) < size(&grid)) {
                        self.grids.insert(case, grid);
                    }
                }
                JournalLine::Skipped(case, test_results) => {
                    self.tallies.entry(case).or_default().add(Tally { test_results, ..Tally::default() });
                }
                JournalLine::MissingFaults(missing) => {
                    self.missing_faults.insert(missing);
                }
                JournalLine::Failures(observation) => self.observations.add(observation),
                JournalLine::Header(_) | JournalLine::Unchecked(_) | JournalLine::End(_) => (),
            }
        }

        if !self.headers.is_empty() && self.observations.saved != saved_by_others {
            self.errors.push(format!(
                "shard {} has other acceptances or regression scenarios; run all shards on one commit",
                header.shard
            ));
        }
        self.headers.push(header);
        Ok(())
    }
}

impl SeriesSummary {
    /// Reads the journals and derives the result. With `is_merged`, any shard of the series that is not among
    /// them is reported as missing.
    pub(super) fn new(
        directories: &[PathBuf],
        is_merged: bool,
        results: &Path,
        nightly: &NightlyOptions,
    ) -> Result<Self> {
        let mut journals = Journals::default();
        for directory in directories {
            journals.add(directory, is_merged)?;
        }
        let Journals {
            headers,
            mut errors,
            has_usage_error,
            observations,
            unfinished,
            mut tallies,
            is_interrupted,
            mut grids,
            missing_faults,
        } = journals;

        let Some(mut header) = headers.first().cloned() else {
            return Err(Error::usage(errors.join("\n")).help("name the directories of the shards"));
        };
        if is_merged {
            for number in 1..=header.shard.of {
                if headers.iter().all(|known| known.shard.number != number) {
                    errors.push(format!("shard {} is missing", Shard { number, ..header.shard }));
                }
            }
            header.shard = Shard::WHOLE;
        }

        let cases = cases(&header.entries)?;
        let mut tallies: Vec<_> =
            (0..cases.len()).map(|case| tallies.remove(&case).unwrap_or_default()).collect();

        let nightly_state = if header.is_night() {
            nightly.read_state(results, &header.label)?
        } else {
            let has_history = nightly.state_directory.is_some();
            crate::spec::refuse_unused("for a series that is not a night", &[("--history", has_history)])?;
            NightlyState::default()
        };

        if Policy::from_header(&header).tolerates_noise {
            // Among hundreds of runs, some are noise. A night limits only their share.
            for Tally { failures, allowed, .. } in &mut tallies {
                allowed.extend(failures.extract_if(.., |group| group.id.symptom.is_noise()));
            }
        }

        let mut summary = Self {
            night: Night { night: header.label.clone(), ..Night::default() },
            verdict: SeriesVerdict::Valid,
            status: Exit::Success,
            header,
            errors,
            has_usage_error,
            is_interrupted,
            cases: Vec::new(),
            too_few_passes: None,
            failures: Vec::new(),
            acceptances: Vec::new(),
            regressions: BTreeMap::new(),
            overlooked: Vec::new(),
            noise: None,
            comparisons: BTreeMap::new(),
            missing_faults,
            lost_faults: FaultNames::new(),
            observations,
            nightly_state,
        };

        summary.add_cases(cases, &tallies, unfinished);
        summary.add_tests();
        for (position, case) in summary.cases.iter_mut().enumerate() {
            if let Some(grid) = grids.remove(&position) {
                case.combinations = Some(grid.count(&case.tally.search));
                case.grid = Some((grid, summary.nightly_state.coverage(&case.name)));
                summary.night.coverage.insert(case.name.clone(), case.tally.search.clone());
            }
        }

        summary.add_failures();
        summary.add_committed();
        summary.decide();
        Ok(summary)
    }

    /// Compares each case with its expectation.
    fn add_cases(
        &mut self,
        cases: Vec<SuiteCase>,
        tallies: &[Tally],
        mut unfinished: BTreeMap<usize, String>,
    ) {
        let mut pairs = PairCounts::default();
        for (position, (case, tally)) in cases.into_iter().zip(tallies).enumerate() {
            let entry = &self.header.entries[case.entry];
            let inapplicable = self.header.inapplicable.get(&case.name);
            if !entry.compare.is_empty()
                && inapplicable.is_none()
                && !self.comparisons.contains_key(&entry.name)
            {
                // A comparison has exactly two cases, which are adjacent. This is the first.
                let sides = &tallies[position..position + 2];
                self.comparisons.insert(entry.name.clone(), compare::rows(entry, sides));
                pairs = PairCounts::from_tallies(sides);
            }
            // Whether some counter is significantly higher on the second side, which `expect.higher` asks
            // for.
            let is_higher =
                self.comparisons.get(&entry.name).is_some_and(|rows| rows.iter().any(|row| row.is_higher(1)));
            let unfinished = unfinished.remove(&position);
            let pairs = entry.replaces_pairs().then_some(pairs);
            let mut outcome = outcome(&case, tally, pairs, is_higher, unfinished.is_some(), &self.header);
            if inapplicable.is_some() {
                outcome = CaseOutcome::DoesNotApply;
            }

            let mut tests = Vec::new();
            if self.header.shard.has_test(case.entry) {
                tests.extend(entry.tests.iter().map(|test| TestRow::new(test, tally)));
            }

            let has_planted_cause = case.expects_planted_bug() && tally.runs > 0;
            if !Policy::from_header(&self.header).errors_are_failures && !has_planted_cause {
                self.errors.extend(tally.errors.iter().map(|error| format!("{}: {error}", case.name)));
            }
            self.night.runs.insert(case.name.clone(), tally.runs.saturating_sub(tally.inconclusive));
            self.cases.push(CaseResult {
                name: case.name.clone(),
                options: case.spec.to_options(),
                case,
                outcome,
                is_incomplete: matches!(outcome, CaseOutcome::Missed | CaseOutcome::Untested),
                unfinished,
                not_checked: tally.not_checked(),
                pairs,
                tests,
                grid: None,
                combinations: None,
                failures: Vec::new(),
                tally: Tally { test_results: BTreeMap::new(), ..tally.clone() },
            });
        }
    }

    /// Replaces the outcomes of the cases with tests, which depend on the results of these instead of on an
    /// expectation.
    fn add_tests(&mut self) {
        let is_night = Policy::from_header(&self.header).tolerates_noise;
        let scope = match (is_night, self.header.shard == Shard::WHOLE) {
            (true, true) => Scope::Night,
            (true, false) => Scope::ShardOfNight,
            (false, true) => Scope::Suite,
            (false, false) => Scope::Shard,
        };

        let entries = &self.header.entries;
        let mut cases: Vec<_> =
            self.cases.iter_mut().filter(|case| entries[case.case.entry].has_tests()).collect();
        let mut tested = Vec::new();
        for case in &cases {
            let is_unfinished = case.unfinished.is_some();
            tested.push(TestedCase { tests: &case.tests, has_run: case.tally.runs > 0, is_unfinished });
        }
        let verdict = judge_tests(&tested, scope);

        self.too_few_passes = verdict.too_few_passes;
        for (case, outcome) in cases.iter_mut().zip(verdict.outcomes) {
            case.outcome = outcome;
            case.is_incomplete = outcome == CaseOutcome::Untested;
        }
    }

    /// Derives the failures, with those of the local nightly state, which shards on other machines may have
    /// lacked.
    fn add_failures(&mut self) {
        for occurrence in self.nightly_state.occurrences.values().chain(&self.nightly_state.recovered) {
            self.observations.add(Observation::Earlier(occurrence.clone().into()));
        }
        for loss in self.nightly_state.new_losses(&self.night.night) {
            self.observations.add(Observation::Occurred(loss.into()));
        }

        self.failures = self.observations.failures(&self.night.night);
        // The state has only some occurrences of a frequent failure, and perhaps not the last one.
        for Failure { name, example, .. } in &mut self.failures {
            if let Some(last) = self.nightly_state.nights.iter().rfind(|night| night.hits.contains_key(name))
            {
                example.night = last.night.clone().max(example.night.clone());
            }
        }
        if self.has_tests() {
            // The first failure gets the story, so that should be a test's, and the simplest.
            self.failures.sort_by_key(|Failure { state, example, .. }| {
                (*state, example.test().is_none(), example.test().map(|_| example.complexity()))
            });
        }

        for (position, failure) in
            self.failures.iter().enumerate().filter(|(_, failure)| failure.state != State::Closed)
        {
            if failure.state == State::Open {
                self.night.failures.insert(failure.name.clone(), failure.example.id.clone());
                let passes = self.observations.replays_of_failure(failure).passes();
                self.night.passes.insert(failure.name.clone(), passes);
                if !failure.new.is_empty() {
                    self.night.hits.insert(failure.name.clone(), hits(failure));
                }
            }

            // JUnit lists failures by case. One whose cases have been renamed or removed goes to the first.
            let has =
                |case: &CaseResult| failure.occurrences().any(|occurrence| occurrence.case == case.name);
            let is_orphan = !self.cases.iter().any(has);
            for (nth, case) in self.cases.iter_mut().enumerate() {
                if has(case) || (is_orphan && nth == 0) {
                    case.failures.push(position);
                }
            }
        }

        self.night.faults = self.observations.injectable.clone().unwrap_or_default();
        for earlier in self.nightly_state.nights.iter().rev().take(LOST_FAULT_NIGHTS) {
            self.lost_faults.extend(&earlier.faults - &self.night.faults);
        }
        self.lost_faults.retain(|name| nemesis::faults::FAULTS.iter().any(|fault| fault.name == name));
    }

    /// Adds what tonight has shown about each rule and each regression scenario.
    fn add_committed(&mut self) {
        let Observations { saved, new, earlier, retired, .. } = &self.observations;
        for (file, rule) in &saved.rules {
            let is_matched = |occurrence: &&Occurrence| {
                occurrence
                    .violations
                    .iter()
                    .any(|violation| rule.mismatches(occurrence, violation, &self.night.night).is_empty())
            };
            let matches = count_runs(new.values().filter(is_matched));
            self.acceptances.push(AcceptanceResult { file: file.clone(), rule: rule.clone(), matches });
        }

        for (file, regression) in &saved.regressions {
            let replays = self.observations.replays_of(&regression_name(file, regression));
            let system = &regression.signature.system;
            if replays.0.is_empty() && regression.reproduction.retired {
                continue;
            }
            if replays.0.is_empty() && retired.contains(system) {
                self.overlooked.push((file.clone(), Overlooked::System(system.clone())));
            } else if self.header.shard == Shard::WHOLE || !replays.0.is_empty() {
                if !replays.is_conclusive() {
                    self.overlooked.push((file.clone(), Overlooked::Scenario));
                }
                self.regressions.insert(file.clone(), replays);
            }
        }

        self.overlooked.extend(saved.ignored.iter().map(|file| (file.clone(), Overlooked::File)));
        // The nightly state may have kinds and faults from another version of the harness.
        let violations: Vec<_> = earlier.values().flat_map(|occurrence| &occurrence.violations).collect();
        for (file, name) in saved.unknown_names() {
            if !violations
                .iter()
                .any(|violation| violation.symptom.kind == *name || violation.faults.contains(name))
            {
                self.overlooked.push((file.clone(), Overlooked::Name(name.clone())));
            }
        }
    }

    /// Adds an error that has occurred after the verdict. Only an invalid one stands.
    pub(super) fn add_error(&mut self, error: String) {
        self.errors.push(error);
        self.decide();
    }

    /// Derives the verdict and the exit status, and adds the failures to the outcomes of their cases.
    fn decide(&mut self) {
        let mut has_tested_too_little = self.too_few_passes.is_some();
        for case in &mut self.cases {
            for &position in &case.failures {
                case.outcome = case.outcome.or_worse(outcome_of_failure(&self.failures[position]));
            }

            let has_doubts =
                case.tally.doubts().count() > 0 || !case.tally.search.broken_actions().is_empty();
            if has_doubts {
                case.outcome = case.outcome.or_worse(CaseOutcome::Unknown);
            }
            has_tested_too_little |= has_doubts || case.is_incomplete;
        }

        if Policy::from_header(&self.header).tolerates_noise && self.header.shard == Shard::WHOLE {
            self.noise = self.count_noise();
        }

        (self.verdict, self.status) = failures::status(&Facts {
            failures: &self.failures,
            overlooked_files: self.overlooked.len(),
            has_tested_too_little,
            noise: self.noise,
            is_incomplete: self.is_interrupted || !self.errors.is_empty(),
            has_usage_error: self.has_usage_error,
        });
    }

    /// Returns the number of a night's inconclusive runs, and that of all.
    ///
    /// The runs of tests do not count, because some stores never reach the situation of a test. So a night
    /// that consists of tests needs only one run.
    fn count_noise(&self) -> Option<(u64, u64)> {
        let has_only_tests = self.cases.iter().all(|case| !case.tests.is_empty());
        if has_only_tests && self.cases.iter().any(|case| case.tally.runs > 0) {
            return None;
        }

        let mut inconclusive = 0;
        let mut runs = 0;
        for case in self.cases.iter().filter(|case| case.tests.is_empty()) {
            inconclusive += case.tally.inconclusive;
            runs += case.tally.runs;
        }
        Some((inconclusive, runs))
    }

    /// Its tests, each with its case.
    pub(super) fn tests(&self) -> impl Iterator<Item = (&CaseResult, &TestRow)> {
        self.cases.iter().flat_map(|case| case.tests.iter().map(move |row| (case, row)))
    }

    pub(super) fn has_tests(&self) -> bool {
        self.tests().next().is_some()
    }

    pub(super) fn cases_of(&self, entry: usize) -> Vec<&CaseResult> {
        self.cases.iter().filter(|result| result.case.entry == entry).collect()
    }
}

/// The number of runs from which some occurrences come.
pub(super) fn count_runs<'a>(occurrences: impl Iterator<Item = &'a Occurrence>) -> usize {
    let runs = occurrences.flat_map(|occurrence| occurrence.runs().map(|(seed, _)| (&occurrence.case, seed)));
    runs.collect::<BTreeSet<_>>().len()
}

/// The number of ordinary runs of this series that have a failure.
pub(super) fn hits(failure: &Failure) -> usize {
    count_runs(failure.new.iter().filter(|occurrence| occurrence.source == RunPurpose::Ordinary))
}

/// Writes each failure as its example, with its [`hits`] and what is [`Listed`].
fn without_logs<S: serde::Serializer>(failures: &[Failure], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(failures.iter().map(|failure| {
        let mut object = json!(Occurrence { log: Vec::new(), ..failure.example.clone() });
        merge(&mut object, json!(Listed::from_failure(failure)));
        object["hits"] = hits(failure).into();
        object
    }))
}

/// Fails unless two headers are those of different shards of one series. A case that one machine cannot run
/// does not count as a difference.
fn check_same_series(directory: &Path, header: &SeriesHeader, other: &SeriesHeader) -> Result<()> {
    let has_other_programs = header
        .programs
        .iter()
        .zip(&other.programs)
        .any(|(one, other)| one.is_some() && other.is_some() && one != other);
    let shard = Shard { number: other.shard.number, ..header.shard };
    let header_there = SeriesHeader { code: other.code.clone(), ..header.clone() };
    let reason = if has_other_programs
        || (SeriesHeader { shard, programs: other.programs.clone(), ..header_there.clone() }) != *other
    {
        format!("this shard differs from the others in {}", header_there.difference(other))
    } else if header.shard == other.shard {
        format!("shard {} is named twice", header.shard)
    } else {
        return Ok(());
    };
    let help = if has_other_programs {
        "build the system once, and give all shards the same files"
    } else {
        "name each shard of one series once"
    };
    Err(Error::usage(format!("{}: {reason}", directory.display())).help(help))
}

/// Compares the runs of a case with its expectation. Failures are not considered here;
/// `SeriesSummary::decide` adds them.
///
/// `is_higher` says that a compared counter is significantly higher in the second case of its entry.
fn outcome(
    case: &SuiteCase,
    tally: &Tally,
    pairs: Option<PairCounts>,
    is_higher: bool,
    is_unfinished: bool,
    header: &SeriesHeader,
) -> CaseOutcome {
    let is_whole = header.shard == Shard::WHOLE;
    let expect = &case.expect;

    // Normally, most runs must have a result. One is enough if the runs of the case may miss what their
    // scenario tests. An example is the control of a planted bug (the same case without the bug): it gets
    // only as many runs as the bug needs to show, which may be very few. A search may miss phases too, but
    // still needs a majority.
    let is_enough = match pairs {
        Some(pairs) => pairs.are_enough(),
        // A night limits the share of its inconclusive runs as a whole, when all shards are merged.
        None if Policy::from_header(header).tolerates_noise => tally.inconclusive < tally.runs || !is_whole,
        None if case.may_be_unexercised && !case.is_search() => tally.inconclusive < tally.runs,
        None => 2 * tally.inconclusive < tally.runs,
    };

    if tally.hits > 0 || (expect.higher && is_higher) {
        return CaseOutcome::AsExpected;
    }
    let is_left_to_others = !is_whole && (expect.is_violation_expected() || tally.runs == 0);
    if !is_unfinished && is_left_to_others {
        return CaseOutcome::Undecided;
    }

    if tally.runs == 0 {
        return CaseOutcome::Untested;
    }
    if expect.is_violation_expected() {
        return CaseOutcome::Missed;
    }
    if is_unfinished || !is_enough { CaseOutcome::Untested } else { CaseOutcome::AsExpected }
}

/// What a failure means for each case in which it has occurred.
fn outcome_of_failure(failure: &Failure) -> CaseOutcome {
    if failure.state != State::Open {
        CaseOutcome::Known
    } else if failure.example.verdict() == Verdict::Invalid {
        CaseOutcome::Violated
    } else {
        CaseOutcome::Unknown
    }
}
