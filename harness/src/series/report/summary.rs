//! Judges a series from the sum of its journals. All reports are made from this summary, and it is saved as
//! `summary.json`.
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
//! The kind of each entry says what the runs of its cases have shown. [`failures::status`] then gives the
//! verdict.
//!
//! The invariant: missing evidence never passes. A missing or interrupted shard, a case with too few results,
//! or a regression scenario that has not run each make the exit status nonzero.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use checkers::Verdict;
use serde::Serialize;
use serde_json::json;
use systems::error::Result;

use crate::exit::Exit;
use crate::failures::{self, Facts, Failure, Occurrence, SeriesVerdict, State};
use crate::plan::SHARED_TEST;
use crate::reproduce::listing::Listed;
use crate::search::{Coverage, Grid};
use crate::series::engine::NightlyOptions;
use crate::series::journal::merge::Journals;
use crate::series::journal::missing_faults::MissingFaults;
use crate::series::journal::observations::Observations;
use crate::series::journal::tally::{Sample, Tally};
use crate::series::journal::test_result::TestState;
use crate::series::journal::{SeriesHeader, Shard};
use crate::series::kinds::{
    CaseOutcome, CaseReport, CounterRow, EntryReport, EntryRuns, PromiseResult, PromiseState, RuleResult,
    promises, verdict,
};
use crate::series::night::books::{Books, hits};
use crate::series::night::{self, NightlyState};
use crate::series::suite::{Case, cases};
use crate::spec::promise::Promise;
use crate::spec::syntax::merge;

#[derive(Debug, Serialize)]
pub(crate) struct CaseResult {
    #[serde(skip)]
    pub case: Case,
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
    /// What its kind reports about it.
    #[serde(flatten)]
    pub report: CaseReport,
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
pub(crate) struct SeriesSummary {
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
    /// What the kind of each entry reports about it.
    #[serde(skip)]
    pub entry_reports: Vec<EntryReport>,
    /// What the tests have shown about each promise. Empty for a single shard, which has only some of the
    /// tests.
    pub promises: Vec<PromiseResult>,
    #[serde(serialize_with = "without_logs")]
    pub failures: Vec<Failure>,
    #[serde(flatten)]
    pub books: Books,
    /// For a whole night, the number of its inconclusive runs and that of all.
    pub noise: Option<(u64, u64)>,
    /// The rows of each entry that is a comparison.
    pub comparisons: BTreeMap<String, Vec<CounterRow>>,
    /// What its machines lack. Equal machines share an item.
    pub missing_faults: BTreeSet<MissingFaults>,
    #[serde(skip)]
    pub observations: Observations,
}

impl CaseResult {
    /// The run that stands for the others, with its seed.
    pub(crate) fn typical(&self) -> Option<(u64, &Sample)> {
        let seed = self.report.typical?;
        Some((seed, &self.tally.samples[&seed]))
    }
}

impl SeriesSummary {
    /// Reads the journals and derives the result. With `is_merged`, any shard of the series that is not among
    /// them is reported as missing.
    pub(crate) fn new(
        directories: &[PathBuf],
        is_merged: bool,
        results: &Path,
        nightly: &NightlyOptions,
    ) -> Result<Self> {
        let (header, mut journals) = Journals::read(directories, is_merged)?;
        let nightly_state = if header.is_night() {
            NightlyState::find(nightly, results, &header.label)?
        } else {
            let has_history = nightly.state_directory.is_some();
            crate::spec::refuse_unused("for a series that is not a night", &[("--history", has_history)])?;
            NightlyState::default()
        };

        let cases = cases(&header.entries)?;
        let mut tallies: Vec<_> =
            (0..cases.len()).map(|case| journals.tallies.remove(&case).unwrap_or_default()).collect();
        if header.is_night() {
            // Among hundreds of runs, some are noise. A night limits only their share.
            for Tally { failures, allowed, .. } in &mut tallies {
                allowed.extend(failures.extract_if(.., |group| group.id.symptom.is_noise()));
            }
        }

        let observations = &mut journals.observations;
        nightly_state.add_to(observations, &header.label);
        if header.selection.is_some() {
            observations.unselected = std::mem::take(&mut observations.retired);
        }
        let has_run =
            |name: &str| cases.iter().zip(&tallies).any(|(case, tally)| case.name == name && tally.runs > 0);
        observations.settle(&header.label, &has_run);

        let violated = observations.failures(&header.label);
        fail_tests(&header, &cases, &mut tallies, &violated);
        let promises = promises_of(&header, &cases, &tallies, &violated);
        let (books, failures) = Books::open(&header, nightly_state, &promises, observations);
        let mut summary = Self {
            verdict: SeriesVerdict::Valid,
            status: Exit::Success,
            header,
            errors: journals.errors,
            has_usage_error: journals.has_usage_error,
            is_interrupted: journals.is_interrupted,
            cases: Vec::new(),
            entry_reports: Vec::new(),
            promises,
            failures,
            books,
            noise: None,
            comparisons: BTreeMap::new(),
            missing_faults: journals.missing_faults,
            observations: journals.observations,
        };

        for own in cases.chunk_by(|one, other| one.entry == other.entry) {
            let first = summary.cases.len();
            summary.add_entry(own, &tallies[first..first + own.len()], &journals.unfinished);
        }
        summary.add_searches(journals.grids);
        summary.assign_failures();
        summary.decide();
        Ok(summary)
    }

    /// Adds the cases of the next entry, with the answers of its kind.
    fn add_entry(&mut self, cases: &[Case], tallies: &[Tally], unfinished: &BTreeMap<usize, String>) {
        let runs = EntryRuns { header: &self.header, cases, tallies };
        let kind = runs.entry().kind.questions();
        let mut entry_report = kind.report(&runs);
        let mut case_reports = std::mem::take(&mut entry_report.cases).into_iter();

        for (side, (case, tally)) in cases.iter().zip(tallies).enumerate() {
            let unfinished = unfinished.get(&self.cases.len()).cloned();
            let outcome = kind.outcome(&runs, side, unfinished.is_some());

            let has_planted_cause = case.expects_planted_bug() && tally.runs > 0;
            if !night::policy_of(&self.header).errors_are_failures && !has_planted_cause {
                self.errors.extend(tally.errors.iter().map(|error| format!("{}: {error}", case.name)));
            }
            self.books.tonight.runs.insert(case.name.clone(), tally.runs.saturating_sub(tally.inconclusive));
            self.cases.push(CaseResult {
                name: case.name.clone(),
                options: case.spec.to_options(),
                case: case.clone(),
                outcome,
                is_incomplete: matches!(outcome, CaseOutcome::Missed | CaseOutcome::Untested),
                unfinished,
                not_checked: tally.not_checked(),
                report: case_reports.next().unwrap_or_default(),
                grid: None,
                combinations: None,
                failures: Vec::new(),
                tally: Tally { test_results: BTreeMap::new(), ..tally.clone() },
            });
        }

        self.comparisons.extend(entry_report.rows.take().map(|rows| (runs.entry().name.clone(), rows)));
        self.entry_reports.push(entry_report);
    }

    /// Adds the coverage of the cases that have a grid, by their index.
    fn add_searches(&mut self, grids: BTreeMap<usize, Grid>) {
        for (position, grid) in grids {
            let case = &mut self.cases[position];
            case.combinations = Some(grid.count(&case.tally.search));
            case.grid = Some((grid, self.books.earlier.coverage(&case.name)));
            self.books.tonight.coverage.insert(case.name.clone(), case.tally.search.clone());
        }
    }

    /// Orders the failures, and gives each case its own.
    fn assign_failures(&mut self) {
        // The first failure gets the story, so that should be a test's, and the simplest.
        self.failures.sort_by_key(|Failure { state, example, .. }| {
            (*state, example.test().is_none(), example.test().map(|_| example.complexity()))
        });

        let unclosed = self.failures.iter().enumerate().filter(|(_, failure)| failure.state != State::Closed);
        for (position, failure) in unclosed {
            // JUnit lists failures by case. One whose cases have been renamed or removed goes to the first.
            let has = |case: &CaseResult| {
                failure.occurrences_in_cases().any(|occurrence| occurrence.case == case.name)
            };
            let is_orphan = !self.cases.iter().any(has);
            for (nth, case) in self.cases.iter_mut().enumerate() {
                if has(case) || (is_orphan && nth == 0) {
                    case.failures.push(position);
                }
            }
        }
    }

    /// Adds an error that has occurred after the verdict. Only an invalid one stands.
    pub(crate) fn add_error(&mut self, error: String) {
        self.errors.push(error);
        self.decide();
    }

    /// Derives the verdict and the exit status, and adds the failures to the outcomes of their cases.
    fn decide(&mut self) {
        let mut has_tested_too_little = self.promise_gaps().next().is_some();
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

        if self.header.is_night() && self.header.shard == Shard::WHOLE {
            self.noise = self.count_noise();
        }

        (self.verdict, self.status) = failures::status(&Facts {
            failures: &self.failures,
            overlooked_files: self.books.overlooked.len(),
            has_tested_too_little,
            noise: self.noise,
            is_incomplete: self.is_interrupted || !self.errors.is_empty(),
            has_usage_error: self.has_usage_error,
        });
    }

    /// The promises that keep a suite from passing: those that were not tested, and those that do not apply
    /// although the suite exists for them. In a night, the untested ones are among the failures instead.
    pub(crate) fn promise_gaps(&self) -> impl Iterator<Item = &PromiseResult> {
        self.promises.iter().filter(|promise| match promise.state {
            _ if self.header.is_night() => false,
            PromiseState::NotTested => true,
            PromiseState::NotApplicable => !self.has_tested_one_like(promise),
            PromiseState::Held | PromiseState::Broken => false,
        })
    }

    /// Whether another promise of the same system was tested. For a promise about PreVote, only another such
    /// promise counts.
    fn has_tested_one_like(&self, promise: &PromiseResult) -> bool {
        let is_of_pre_vote = |result: &PromiseResult| result.promise.is_some_and(Promise::is_of_pre_vote);
        let mut tested =
            self.promises.iter().filter(|other| other.system == promise.system && other.is_tested());
        tested.any(|other| is_of_pre_vote(other) || !is_of_pre_vote(promise))
    }

    /// Returns the number of a night's inconclusive runs, and that of all.
    ///
    /// The runs of some kinds do not count. A night that has no others needs only one run.
    fn count_noise(&self) -> Option<(u64, u64)> {
        let counted = self.cases.iter().filter(|case| !case.report.is_exempt_from_noise);
        if counted.clone().count() == 0 && self.cases.iter().any(|case| case.tally.runs > 0) {
            return None;
        }

        let mut inconclusive = 0;
        let mut runs = 0;
        for case in counted {
            inconclusive += case.tally.inconclusive;
            runs += case.tally.runs;
        }
        Some((inconclusive, runs))
    }

    /// The rules of its tests, each with its case.
    pub(crate) fn tests(&self) -> impl Iterator<Item = (&CaseResult, &RuleResult)> {
        self.cases.iter().flat_map(|case| case.report.tests.iter().map(move |row| (case, row)))
    }
}

/// Fails each test that has had a violation in a run without a result, such as a control or a killed run.
///
/// Which test meets the violation of a shared run depends on the shards. So that counts against no promise
/// but the one that it contradicts, and fails only a test that has no promise.
fn fail_tests(header: &SeriesHeader, cases: &[Case], tallies: &mut [Tally], failures: &[Failure]) {
    for (case, tally) in cases.iter().zip(tallies) {
        let Some(test) = header.entries[case.entry].test() else { continue };
        if tally.has_failed_test() {
            continue;
        }

        for occurrence in failures.iter().flat_map(|failure| &failure.new) {
            // A night replays the open failure of a test that is not selected in some other case.
            let name = occurrence.test().map(|name| name.trim_start_matches(SHARED_TEST));
            let is_own = occurrence.is_of_test_in(&case.name) && name == Some(&test.test);
            let is_left_to_promise = occurrence.is_shared && test.rules[0].promise.is_some();
            if is_own && !is_left_to_promise && occurrence.verdict() == Verdict::Invalid {
                for rule in &test.rules {
                    tally
                        .test_results
                        .insert(rule.statement.clone(), TestState::Failed.because(&occurrence.lead().title));
                }
                break;
            }
        }
    }
}

fn promises_of(
    header: &SeriesHeader,
    cases: &[Case],
    tallies: &[Tally],
    failures: &[Failure],
) -> Vec<PromiseResult> {
    // A single shard has only some tests of each promise.
    if header.shard != Shard::WHOLE {
        return Vec::new();
    }
    let mut tests = Vec::new();
    for (case, tally) in cases.iter().zip(tallies) {
        tests.extend(header.entries[case.entry].test().map(|test| (case, verdict::results_of(test, tally))));
    }

    // The case of an earlier night's failure may have been renamed, or not be selected.
    let system_of = |occurrence: &Occurrence| {
        let own = cases.iter().find(|case| case.name == occurrence.case).map(Case::system);
        own.or_else(|| {
            cases.iter().map(Case::system).find(|system| header.system_name(system) == occurrence.system)
        })
    };
    let mut all = promises(&tests, failures, &system_of);
    for result in &mut all {
        let selection = header.selection.as_ref();
        result.unselected = selection.map_or(0, |selection| selection.left_out(&result.system, &result.name));
    }
    all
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
