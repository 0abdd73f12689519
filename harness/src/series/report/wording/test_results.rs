//! What a report says about the tests of all entries together.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use evidence::text::count;
use systems::shell::quoted;

use super::TESTS_NAMED;
use crate::failures::{Failure, Occurrence, SeriesVerdict};
use crate::report::series::{Labelled, Table, TestCase};
use crate::series::journal::examples;
use crate::series::journal::test_result::{ControlOutcome, TestState};
use crate::series::kinds::{CaseOutcome, RuleResult};
use crate::series::report::summary::{CaseResult, SeriesSummary};
use crate::series::suite::SuiteCommand;

const WITHOUT_SYNCS: &str = "restarts were tested, but syncs were not: without a faulty disk, a kill replaces each power loss. The report's list of tests says what was tested";

impl SeriesSummary {
    /// The clause with the number of tests in each state; empty for a suite without tests.
    pub(super) fn test_counts(&self) -> String {
        let rows: Vec<_> = self.tests().map(|(_, row)| row).collect();
        let lacks_syncs =
            rows.iter().any(|row| row.result.state == TestState::Passed && row.result.is_without_syncs);
        match by_state(&rows) {
            counts if counts.is_empty() => counts,
            counts if lacks_syncs => format!("; {counts}; syncs were not tested"),
            counts => format!("; {counts}"),
        }
    }

    /// Names a failure by the tests in which it occurred, and by the other entries of a night.
    pub(super) fn title_in_tests(&self, failure: &Failure) -> String {
        let mut title = failure.example.headline("");
        if failure.is_only_in_calibration() {
            return title + " · in the calibration";
        }
        if failure.occurrences().all(|occurrence| occurrence.is_shared) {
            title += " · in a shared cluster";
        }

        let mut in_scenario = Vec::new();
        let mut in_ending = Vec::new();
        for case in &self.cases {
            let own = failure.occurrences_in_cases().filter(|occurrence| occurrence.case == case.name);
            match own.map(|occurrence| occurrence.lead().is_in_ending).min() {
                Some(true) if !case.report.tests.is_empty() => in_ending.push(case),
                Some(_) => in_scenario.push(case),
                None => {}
            }
        }

        if !in_scenario.is_empty() {
            title += &format!(" · in {}", test_names(&in_scenario).join(", "));
        }
        if !in_ending.is_empty() {
            title += &format!(
                " · only in the ending, where each node leads in turn, of {}",
                test_names(&in_ending).join(", ")
            );
        }
        title
    }

    /// Names the test of the example. Its aim would mislead if the harm began only in the ending, if another
    /// promise explains it, or if tests with other aims have the same failure.
    pub(super) fn story_title(&self, failure: &Failure) -> String {
        let example = &failure.example;
        if example.shrunk.is_some() {
            return format!("a smaller scenario that fails like the test {}", example.case);
        }

        let mut tests = failure.occurrences().filter_map(Occurrence::test);
        let is_only_test = tests.all(|test| Some(test) == example.test());
        let mut rules = self.promises.iter().flat_map(|promise| &promise.tests);
        let is_excused = rules.any(|test| test.case == example.case && test.is_excused);
        let case = self.cases.iter().find(|case| case.name == example.case);
        match case.map(|case| &case.report.tests[..]) {
            _ if example.is_shared => format!("the tests that have shared a cluster, up to {}", example.case),
            Some([RuleResult { rule, .. }])
                if is_only_test && !is_excused && !example.lead().is_in_ending =>
            {
                format!(
                    "the test {}, which aims at {}",
                    example.case,
                    rule.cited(&format!("“{}”", rule.statement))
                )
            }
            _ => format!("the test {}", example.case),
        }
    }

    /// The rules that an assertion has measured as broken, and the tests without a result.
    pub(super) fn test_notices(&self) -> Vec<Labelled> {
        let mut notices = Vec::new();
        for (_, RuleResult { rule, .. }) in self.tests().filter(|(_, row)| row.is_rule_broken) {
            notices.push(("broken", rule.cited(&rule.statement)));
        }
        let mut by_reason = BTreeMap::<_, Vec<&CaseResult>>::new();
        let mut ruled_out = BTreeSet::new();
        for (case, RuleResult { result, .. }) in self.tests() {
            let key = match result.state {
                TestState::Skipped => ("skipped", &*result.reason),
                TestState::NotStaged if !case.is_worth_a_look() => continue,
                // A bug often keeps other tests from being staged, so the failures come first.
                TestState::NotStaged if !self.failures.is_empty() => {
                    ("unstaged", "the report's list of tests says why")
                }
                TestState::NotStaged => ("unstaged", &*result.reason),
                TestState::Passed if result.is_without_syncs => ("passed", WITHOUT_SYNCS),
                TestState::Passed | TestState::Failed | TestState::NotRun | TestState::AwaitsControl => {
                    continue;
                }
            };
            by_reason.entry(key).or_default().push(case);
            if result.state == TestState::Skipped && result.lacks.is_none() {
                ruled_out.insert(key);
            }
        }

        // The headline of a night counts these tests, and their promises decide its status. So it is enough
        // to name the most common obstacle, and the feature that the most tests lack.
        if self.header.is_night() {
            let most_common = [true, false].map(|is_obstacle| {
                let skipped = by_reason.iter().filter(|((label, _), _)| *label == "skipped");
                let of_this_kind = skipped.filter(|(key, _)| ruled_out.contains(key) == is_obstacle);
                of_this_kind.max_by_key(|(_, cases)| cases.len()).map(|(key, _)| *key)
            });
            by_reason.retain(|key, _| most_common.contains(&Some(*key)));
        }
        for ((label, reason), cases) in by_reason {
            let tests = count(cases.len(), "test");
            // A test that the cluster's size or the machine rules out is a gap in the verdict, so it is
            // named.
            let is_gap = ruled_out.contains(&(label, reason)) && cases.len() < self.tests().count();
            let names = test_names(&cases);
            let is_named = names.len() <= TESTS_NAMED || (is_gap && !self.header.is_night());
            let subject = if is_named { names.join(", ") } else { tests };
            notices.push((label, format!("{subject}: {reason}")));
        }
        notices
    }

    /// The commands that repeat the very run of the first failure, or else one that has not staged a test.
    /// After a failure, another runs the failed tests from their first seed, as one does after a fix.
    /// `directory` is that of the series.
    pub(super) fn reruns(&self, directory: &Path) -> Vec<Labelled> {
        let Some(SuiteCommand { suite, options }) = &self.header.command else { return Vec::new() };
        let retest = |cases: Vec<&CaseResult>| {
            let mut entries: Vec<_> =
                cases.iter().map(|case| quoted(&self.header.entries[case.case.entry].name)).collect();
            entries.dedup();
            ("retest", format!("harness suite {suite} {} {options}", entries.join(" ")).trim_end().to_owned())
        };
        // Only the plan has the seed, the date and the timeout of a run. Merged shards have only examples.
        let rerun = |run: &Path| {
            let plan = Some(directory.join(run).join("plan.json")).filter(|plan| plan.exists())?;
            Some((
                "rerun",
                format!("harness test --plan {} --keep-files", quoted(crate::os::short_path(&plan))),
            ))
        };

        if let Some(Failure { example, name, .. }) = self.failures.first() {
            let exact = example.run.as_deref().and_then(rerun).or_else(|| rerun(&examples::path(name)));
            let failed = self.cases.iter().filter(|case| !case.failures.is_empty()).collect();
            // Alone, a test that needs its neighbours to fail would pass without a fix.
            let needs_others = self.failures.iter().any(|failure| failure.example.is_shared);
            return exact.into_iter().chain((!needs_others).then(|| retest(failed))).collect();
        }
        let unstaged = self
            .tests()
            .find(|(case, row)| row.result.state == TestState::NotStaged && case.is_worth_a_look());
        let command = |(case, row): (_, &RuleResult)| {
            row.result.run.as_deref().and_then(rerun).unwrap_or_else(|| retest(vec![case]))
        };
        unstaged.map(command).into_iter().collect()
    }

    /// After a valid suite, the search of its system. The tests find only what their authors have thought of.
    pub(super) fn next_step(&self) -> Option<Labelled> {
        let (case, _) = self.tests().next()?;
        let command = format!("harness test --budget 5m {}", case.case.system().to_options());
        let is_valid_suite = self.verdict == SeriesVerdict::Valid && self.header.command.is_some();
        is_valid_suite.then(|| ("search", command.trim_end().to_owned()))
    }

    pub(super) fn test_table(&self) -> Option<Table> {
        table_of(self.tests().map(|(case, row)| (&*case.name, row)))
    }
}

/// The number of tests in each state, such as `5 tests passed, 2 skipped`.
pub(super) fn by_state(rows: &[&RuleResult]) -> String {
    use TestState::{AwaitsControl, Failed, NotRun, NotStaged, Passed, Skipped};
    let mut parts = Vec::new();
    for state in [Failed, Passed, AwaitsControl, NotStaged, NotRun, Skipped] {
        match rows.iter().filter(|row| row.result.state == state).count() {
            0 => {}
            number if parts.is_empty() => parts.push(format!("{} {state}", count(number, "test"))),
            number => parts.push(format!("{number} {state}")),
        }
    }
    parts.join(", ")
}

/// Lists rules, each with the name of its case. A control has a row below that of its test.
pub(super) fn table_of<'a>(tests: impl Iterator<Item = (&'a str, &'a RuleResult)>) -> Option<Table> {
    let mut rows = Vec::new();
    for (case, RuleResult { rule, result, control, .. }) in tests {
        let verdict = match result.state {
            TestState::Passed => Some(SeriesVerdict::Valid),
            TestState::Failed => Some(SeriesVerdict::Invalid),
            TestState::NotStaged | TestState::NotRun | TestState::AwaitsControl => {
                Some(SeriesVerdict::Unknown)
            }
            TestState::Skipped => None,
        };
        let cells = [case, &result.state.to_string(), &rule.statement, &rule.source, &result.reason];
        rows.push((verdict, cells.map(str::to_owned).into()));

        if let Some(outcome) = control {
            let details = match outcome {
                ControlOutcome::Caught => "the test has reported the violation",
                ControlOutcome::Defended => "the node has refused to run, or was repaired before it did harm",
            };
            let cells = ["its control", &outcome.to_string(), "the test can fail on this store", "", details];
            rows.push((Some(SeriesVerdict::Valid), cells.map(str::to_owned).into()));
        }
    }
    Table::new(&["test", "result", "aims at", "source", "details"], rows)
}

impl CaseResult {
    /// Whether it has had runs that no failure of the report explains.
    fn is_worth_a_look(&self) -> bool {
        self.failures.is_empty() && self.tally.runs > 0
    }

    /// What CI servers list for this case: each of its tests, or else the case itself.
    pub(super) fn test_cases(&self) -> Vec<TestCase> {
        let whole = || TestCase {
            name: self.name.clone(),
            verdict: self.outcome.verdict(),
            seconds: self.tally.seconds / self.report.tests.len().max(1) as f64,
            failures: self.failures.clone(),
            reasons: self.reasons(),
            tested: self.details(),
        };
        if self.report.tests.is_empty() || self.outcome == CaseOutcome::Undecided {
            return self.has_verdict().then(whole).into_iter().collect();
        }

        let mut all = Vec::new();
        for RuleResult { rule, result, .. } in &self.report.tests {
            let mut listed = whole();
            if self.report.tests.len() > 1 {
                listed.name += &format!(": {}", rule.statement);
            }
            listed.tested.insert(0, format!("aims at: {}", rule.cited(&rule.statement)));
            if result.is_without_syncs {
                listed.tested.insert(1, "restarts were tested, but syncs were not".to_owned());
            }
            if result.state != TestState::Passed {
                listed.verdict = listed.verdict.max(SeriesVerdict::Known);
                listed.reasons.push(format!("{}: {}", result.state, result.reason));
            }
            all.push(listed);
        }
        all
    }
}

/// Names each case once, and several combinations of one test together.
fn test_names(cases: &[&CaseResult]) -> Vec<String> {
    let test_of = |case: &CaseResult| {
        case.report.tests.first().filter(|row| row.is_combination).map(|row| row.test.clone())
    };
    let mut names = Vec::new();
    for same in cases.chunk_by(|one, other| test_of(one).is_some() && test_of(one) == test_of(other)) {
        names.push(match (same, same[0].name.rsplit_once('/')) {
            ([_, _, ..], Some((test, _))) => format!("{} combinations of {test}", same.len()),
            _ => same[0].name.clone(),
        });
    }
    names.dedup();
    names
}
