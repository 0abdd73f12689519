//! Says what a series has found: turns its summary into a [`SeriesReport`], which `report::series` lays out.
//!
//! The module [`series`](crate::series) defines the terms, and [`super::summary`] contrasts the kinds of
//! results.
//!
//! Each fact is stated in one place. The headline names the system and the result, and counts the tests and
//! the combinations of a search. Anything that makes the exit status nonzero is a failure or a notice. The
//! facts below those must be true of the whole series; what only one case has tested or missed belongs in the
//! details. Do not add clauses to the headline.

mod details;
mod failure;
mod promises;
mod test_results;
mod tested;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use evidence::text::{count, joined};

use systems::shell::quoted;

use super::summary::{CaseResult, SeriesSummary};
use crate::failures::{Failure, SeriesVerdict, State, is_too_noisy};
use crate::os::SUDO;
use crate::plan::TimerRemark;
use crate::report::series::{Labelled, SeriesReport, TestCase};
use crate::results::run_dir::start_of_day;
use crate::series::journal::Shard;
use crate::series::journal::covered::Dimension;
use crate::series::journal::tally::RunGroup;
use crate::series::kinds::CaseOutcome;
use crate::series::night::books::Overlooked;
use crate::spec::RunSpec;

/// More systems than this are only counted.
const SYSTEMS_NAMED: usize = 3;
/// More tests with the same reason are only counted.
const TESTS_NAMED: usize = 6;

/// Where the commands of a report must work.
#[derive(Clone, Copy)]
pub(super) enum Reader<'a> {
    /// At the terminal of the series, which had this directory for its results.
    Here(&'a Path),
    /// In any checkout that has a copy of the report. Commands find a failure there by its name.
    Anywhere,
}

impl SeriesSummary {
    /// `directory` has the examples.
    pub(super) fn to_report(&self, directory: &Path, reader: Reader<'_>) -> SeriesReport<'_> {
        let header = &self.header;
        let shard = (header.shard != Shard::WHOLE).then(|| format!("shard {}", header.shard));
        let night = header.is_night().then(|| header.label.clone());
        let scenario = match &header.entries[..] {
            [only] => only.run.scenario.as_ref().map(|name| format!("scenario {name}")),
            _ => None,
        };

        SeriesReport {
            is_of_tests: self.is_of_tests(),
            suite: &header.suite,
            part: [night, shard, scenario].into_iter().flatten().collect::<Vec<_>>().join(" · "),
            verdict: self.verdict,
            headline: format!(
                "{}: {}{}{}",
                self.systems(),
                self.result(),
                self.test_counts(),
                self.covered()
            ),
            // Closed failures come last, so the others keep their positions.
            failures: self
                .failures
                .iter()
                .filter(|failure| failure.state != State::Closed)
                .map(|failure| self.failure_item(failure, directory, reader))
                .collect(),
            promises: self.promise_items(),
            promise_lines: self.promise_lines(),
            notices: self.notices(),
            medians: self.medians(),
            facts: self.facts(directory),
            test_table: self.test_table(),
            timelines: match reader {
                Reader::Here(_) => Vec::new(),
                Reader::Anywhere => self.typical_runs(),
            },
            grids: self.grids(),
            details: self.details(directory),
            tests: self.test_cases(),
        }
    }

    /// Whether it is laid out as a list of tests. A night is not, because its failures have a past, and
    /// commands that settle them.
    fn is_of_tests(&self) -> bool {
        self.tests().next().is_some() && !self.header.is_night()
    }

    /// The directory of the committed files.
    fn saved(&self) -> &Path {
        self.header.saved.as_deref().unwrap_or(Path::new(crate::failures::DIRECTORY))
    }

    fn with_state(&self, state: State) -> Vec<&Failure> {
        self.failures.iter().filter(|failure| failure.state == state).collect()
    }

    fn runs(&self) -> String {
        count(self.subjects().iter().map(|case| (case.tally.runs - case.tally.shared) as usize).sum(), "run")
    }

    /// The systems with an open failure, or those on which a known violation was reproduced, or else all that
    /// were tested.
    fn systems(&self) -> String {
        let mut names: BTreeSet<_> =
            self.with_state(State::Open).iter().map(|failure| &*failure.example.system).collect();
        if names.is_empty() {
            let mut cases = self.subjects();
            if self.verdict == SeriesVerdict::Valid && self.reproduced().is_some() {
                cases = self.reproductions().into_iter().map(|(case, _)| case).collect();
            }
            names.extend(
                cases
                    .iter()
                    .flat_map(|case| case.tally.covered.items(Dimension::Systems))
                    .map(|(name, _)| name),
            );
        }
        match names.len() {
            0 => self.header.suite.clone(),
            1..=SYSTEMS_NAMED => names.into_iter().collect::<Vec<_>>().join(", "),
            number => count(number, "system"),
        }
    }

    /// The cases that test the user's systems. A planted bug beside them tests only the harness.
    fn subjects(&self) -> Vec<&CaseResult> {
        let (self_tests, others): (Vec<_>, Vec<_>) =
            self.cases.iter().partition(|case| case.case.expects_planted_bug() && case.failures.is_empty());
        if others.is_empty() { self_tests } else { others }
    }

    fn result(&self) -> String {
        let runs = self.runs();
        let answer = self.entry_reports[0].answer.clone().filter(|_| self.header.entries.len() == 1);
        let has_allowed = |case: &&CaseResult| case.tally.allowed.iter().any(RunGroup::is_violation);
        let found = match (&self.with_state(State::Open)[..], self.with_state(State::Accepted).len()) {
            ([only], _) => only.example.headline(""),
            ([first, others @ ..], _) => {
                format!("{}; and {}", first.example.headline(""), count(others.len(), "more failure"))
            }
            ([], 0) if self.subjects().iter().any(has_allowed) => format!("no unexpected failure in {runs}"),
            ([], 0) => format!("no failure in {runs}"),
            ([], accepted) => format!("{} and no other in {runs}", count(accepted, "accepted failure")),
        };

        match self.verdict {
            _ if self.is_interrupted => format!("interrupted; so far {found}"),
            _ if !self.errors.is_empty() => format!("incomplete; so far {found}"),
            SeriesVerdict::Unknown if self.with_state(State::Open).is_empty() => {
                match self.promise_gaps().count() {
                    0 => format!("{found}, but too little evidence to pass"),
                    gaps => format!("{found}, but {} not tested", count(gaps, "promise")),
                }
            }
            SeriesVerdict::Valid => answer.or(self.reproduced()).unwrap_or(found),
            SeriesVerdict::Invalid if self.fails_only_without_pre_vote() => {
                format!("with PreVote off, {found}")
            }
            _ => found,
        }
    }

    fn fails_only_without_pre_vote(&self) -> bool {
        let mut occurrences = self.with_state(State::Open).into_iter().flat_map(Failure::occurrences);
        // For a test, that would seem to blame the setting.
        occurrences
            .all(|occurrence| occurrence.test().is_none() && occurrence.settings.contains("pre-vote=off"))
    }

    /// The violations that the suite expects of the systems under test and has found, each with its case.
    fn reproductions(&self) -> Vec<(&CaseResult, &RunGroup)> {
        let mut found = Vec::new();
        for case in self.subjects().into_iter().filter(|case| case.tally.hits > 0) {
            found.extend(case.expected_violations().next().map(|group| (case, group)));
        }
        found
    }

    /// The headline of a suite with one entry, whose purpose is to find a known violation.
    fn reproduced(&self) -> Option<String> {
        if self.header.entries.len() != 1 {
            return None;
        }
        let &(_, group) = self.reproductions().first()?;
        Some(format!(
            "reproduced “{}”, with no unexpected failure in {}",
            group.id.symptom.phrase(),
            self.runs()
        ))
    }

    /// What the calibration has measured. Each notice names its system if the series tests several.
    fn timer_notices(&self) -> Vec<Labelled> {
        let mut systems = BTreeMap::<String, BTreeSet<_>>::new();
        for result in &self.cases {
            systems
                .entry(system_name(&result.case.system()))
                .or_default()
                .extend(&result.tally.timer_remarks);
        }

        let mut notices = Vec::new();
        for (system, remarks) in &systems {
            let prefix = if systems.len() > 1 { format!("on {system}, ") } else { String::new() };
            // Two calibration runs of one system differ slightly in their numbers.
            let mut remarks = Vec::<&TimerRemark>::from_iter(remarks.iter().copied());
            remarks.dedup_by_key(|remark| std::mem::discriminant(*remark));
            notices.extend(remarks.iter().map(|remark| ("measured", format!("{prefix}{remark}"))));
        }
        notices
    }

    fn notices(&self) -> Vec<Labelled> {
        let mut notices = self.timer_notices();
        notices.extend(self.test_notices());
        for case in &self.cases {
            if let Some((seed, text)) = case.tally.excused.first_key_value() {
                let runs = count(case.tally.excused.len(), "run");
                notices.push((
                    "excused",
                    format!("{}: a possible violation in {runs}; with seed {seed}, {text}", case.name),
                ));
            }
        }
        notices.extend(self.warnings().into_iter().map(|line| ("warning", line)));
        for error in &self.errors {
            let labels = std::iter::once("error").chain(std::iter::repeat(""));
            notices.extend(labels.zip(error.lines().map(str::to_owned)));
        }
        if self.is_interrupted {
            notices.push(("next", "run the same command to continue where it stopped".to_owned()));
            return notices;
        }
        notices.extend(self.untested().into_iter().map(|line| ("unknown", line)));

        let mut cases_by_reason = BTreeMap::<_, (Vec<&str>, usize)>::new();
        for case in &self.cases {
            let own_tests = case.report.tests.len();
            for reason in case.reasons() {
                let (names, tests) = cases_by_reason.entry((own_tests > 0, reason)).or_default();
                names.push(&case.name);
                *tests += own_tests;
            }
        }
        for ((are_tests, reason), (names, tests)) in cases_by_reason {
            let is_counted = are_tests && names.len() > TESTS_NAMED;
            let subject = if is_counted { count(tests, "test") } else { names.join(" · ") };
            notices.push(("unknown", format!("{subject}: {reason}")));
        }
        notices
    }

    /// The reasons, apart from its failures and its cases, why a series cannot pass.
    fn untested(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        for (file, reason) in &self.books.overlooked {
            gaps.push(match reason {
                Overlooked::File => format!(
                    "{file} was ignored, because a night reads only {}/*.toml; move, rename or delete it",
                    self.saved().display()
                ),
                Overlooked::Name(name) => {
                    format!(
                        "{file} names `{name}`, which is not a kind, fault or setting; correct or remove it"
                    )
                }
                Overlooked::System(system) => format!(
                    "the regression scenario {file} has not run, because no entry runs {system}; \
                     add an entry, or add `retired = true` below [regression]"
                ),
                Overlooked::Scenario if self.books.regressions[file].has_other_mode() => format!(
                    "the regression scenario {file} is stepped, but could only run in real time, where a pass proves \
                     nothing; as root: {SUDO} harness replay {}",
                    quoted(file)
                ),
                Overlooked::Scenario => {
                    let reason = self.books.regressions[file].lines().into_iter().next();
                    format!(
                        "the regression scenario {file} has tested nothing ({}); edit it until \
                         `harness replay` passes it, or give the night the privileges that it needs",
                        reason.as_deref().unwrap_or("it has not run")
                    )
                }
            });
        }

        match self.noise.filter(|noise| is_too_noisy(*noise)) {
            Some((_, 0)) if self.cases.iter().all(|case| case.outcome == CaseOutcome::NoTestPassed) => {
                gaps.push("all tests were skipped, and the night has no other entry".to_owned());
            }
            // The lines about the single cases say which of them the budget has not reached.
            Some((_, 0)) if self.cases.iter().any(|case| case.tally.runs > 0) => {}
            // An error explains it better.
            Some((_, 0)) if !self.errors.is_empty() => {}
            Some((_, 0)) => gaps.push("no run has ended; raise --budget, or shorten the runs".to_owned()),
            Some((inconclusive, runs)) => gaps.push(format!(
                "{inconclusive} of {runs} runs were inconclusive, and a night allows at most a third"
            )),
            None => {}
        }
        gaps
    }

    /// What a reader of a night must know, although it does not change the status.
    fn warnings(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(last) = self.books.earlier.nights.last()
            && start_of_day(&last.night).map(|day| day + Duration::from_hours(24))
                < start_of_day(&self.books.tonight.night)
        {
            lines.push(format!(
                "the history ends on {}, so the failures of later nights are missing",
                last.night
            ));
        }

        // Of all gaps in the evidence, this one lets a night pass over a node that is broken for good.
        let mut unproven = BTreeSet::new();
        let ordinary = self.cases.iter().filter(|case| !case.report.is_exempt_from_noise);
        for recovery in ordinary.filter_map(|case| case.tally.checkers.get(checkers::RECOVERY.name)) {
            let never = recovery.lacking.iter().filter(|(_, runs)| **runs > 0 && **runs == recovery.runs);
            unproven.extend(never.map(|(promise, _)| promise));
        }
        if self.header.is_night() {
            lines.extend(
                unproven.iter().map(|promise| format!("an entry had no evidence to check “{promise}”")),
            );
        }

        if !self.books.lost_faults.is_empty() {
            let faults = joined(&self.books.lost_faults.iter().collect::<Vec<_>>(), ", ");
            lines.push(format!(
                "earlier nights could inject {faults}; `harness doctor` says why this machine cannot"
            ));
        }
        lines
    }

    /// Those of each case, under the same names every night, so that CI servers can show a trend; and one per
    /// error of the series.
    fn test_cases(&self) -> Vec<TestCase> {
        let mut tests: Vec<_> = self.cases.iter().flat_map(CaseResult::test_cases).collect();
        let interruption = self.is_interrupted.then(|| "the series was interrupted".to_owned());
        for (nth, error) in interruption
            .into_iter()
            .chain(self.errors.clone())
            .chain(self.untested())
            .chain(self.promise_errors())
            .enumerate()
        {
            tests.push(TestCase {
                name: format!("error {}", nth + 1),
                verdict: SeriesVerdict::Unknown,
                seconds: 0.0,
                failures: Vec::new(),
                reasons: vec![error],
                tested: Vec::new(),
            });
        }
        tests
    }
}

impl CaseResult {
    /// The violations of its runs that are of an expected kind.
    fn expected_violations(&self) -> impl Iterator<Item = &RunGroup> {
        self.tally.allowed.iter().filter(|group| group.id.symptom.is_of_kind(&self.case.expect.violations))
    }

    /// A case has none if it does not apply, has passed no test, or is left to other shards.
    fn has_verdict(&self) -> bool {
        !matches!(
            self.outcome,
            CaseOutcome::Undecided | CaseOutcome::DoesNotApply | CaseOutcome::NoTestPassed
        )
    }

    /// Why it has not passed, apart from its failures.
    fn reasons(&self) -> Vec<String> {
        let tally = &self.tally;
        let mut lines: Vec<_> =
            tally.doubts().map(|group| format!("{}: {}", group.id.symptom.phrase(), group.summary)).collect();
        for line in tally.search.broken_actions() {
            lines.push(format!("{line}; either the system or this action in its description is broken"));
        }

        // Beside a violation, or a failure that has ended its tests, it does not matter that there were few
        // results.
        let has_ended_tests = !self.report.tests.is_empty() && !self.failures.is_empty();
        if !self.is_incomplete || self.outcome == CaseOutcome::Violated || has_ended_tests {
            return lines;
        }

        let expect = &self.case.expect;
        let runs = count(tally.runs as usize, "run");
        lines.extend(self.unfinished.clone());
        if tally.runs > 0 && expect.is_violation_expected() {
            let sought = match &self.case.spec.cluster.bug {
                Some(bug) => format!("the planted bug {bug}"),
                None if expect.violations.is_empty() => "the expected difference".to_owned(),
                None => format!("the expected violation ({})", expect.violations.join(" or ")),
            };
            lines.push(format!("{sought} did not show in {runs}; more --runs or --budget may find it"));
        }

        if lines.is_empty() {
            let doubt = tally.allowed.iter().find(|group| !group.is_violation());
            let reason = doubt.map(|group| format!(" ({})", group.summary)).unwrap_or_default();
            lines.push(format!("too few results: {} of {runs} inconclusive{reason}", tally.inconclusive));
        }

        // A planted bug can keep a cluster from booting, so the errors of such a case do not fail the series.
        if self.case.spec.cluster.bug.is_some() {
            lines.extend(tally.errors.first().cloned());
        }
        lines
    }
}

/// Names the system that these options select, and its program if they replace that.
fn system_name(system: &RunSpec) -> String {
    let names: Vec<_> = system.cluster.system.iter().chain(&system.cluster.binary).cloned().collect();
    names.join(" as ")
}
