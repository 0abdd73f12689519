//! What a report says about the [tests](crate::series::rules) of a suite.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use evidence::text::count;
use systems::shell::quoted;

use super::TESTS_NAMED;
use crate::failures::{Failure, Occurrence, SeriesVerdict};
use crate::report::series::{Labelled, Table, TestCase};
use crate::series::rules::TestState;
use crate::series::suite::SuiteCommand;
use crate::series::summary::{CaseResult, SeriesSummary};
use crate::series::verdict::{CaseOutcome, TestRow};

const WITHOUT_SYNCS: &str = "restarts were tested, but syncs were not: without a faulty disk, a kill replaces each power loss. The report's list of tests says what was tested";

impl SeriesSummary {
    /// The clause with the number of tests in each state; empty for a suite without tests.
    pub(super) fn test_counts(&self) -> String {
        let mut parts = Vec::new();
        for state in [
            TestState::Failed,
            TestState::Passed,
            TestState::NotStaged,
            TestState::NotRun,
            TestState::Skipped,
        ] {
            match self.tests().filter(|(_, row)| row.result.state == state).count() {
                0 => {}
                number if parts.is_empty() => parts.push(format!("; {} {state}", count(number, "test"))),
                number => parts.push(format!(", {number} {state}")),
            }
            let is_weaker = |row: &TestRow| row.result.state == state && row.result.is_without_syncs;
            if state == TestState::Passed
                && let number @ 1.. = self.tests().filter(|(_, row)| is_weaker(row)).count()
            {
                parts.push(format!(" ({number} without testing syncs)"));
            }
        }
        parts.concat()
    }

    /// Names a failure by the tests in which it occurred, and by the other entries of a night.
    pub(super) fn title_in_tests(&self, failure: &Failure) -> String {
        let mut in_scenario = Vec::new();
        let mut in_ending = Vec::new();
        for case in &self.cases {
            let own = failure.occurrences().filter(|occurrence| occurrence.case == case.name);
            match own.map(|occurrence| occurrence.lead().is_in_ending).min() {
                Some(true) if !case.tests.is_empty() => in_ending.push(&*case.name),
                Some(_) => in_scenario.push(&*case.name),
                None => {}
            }
        }

        let mut title = failure.example.headline("");
        if !in_scenario.is_empty() {
            title += &format!(" · in {}", in_scenario.join(", "));
        }
        if !in_ending.is_empty() {
            title +=
                &format!(" · only in the ending, where each node leads in turn, of {}", in_ending.join(", "));
        }
        title
    }

    /// Names the test of the example. Its aim would mislead if the harm began only in the ending, or if other
    /// tests, with other aims, have the same failure.
    pub(super) fn story_title(&self, failure: &Failure) -> String {
        let example = &failure.example;
        let mut tests = failure.occurrences().filter_map(Occurrence::test);
        let is_only_test = tests.all(|test| Some(test) == example.test());
        let case = self.cases.iter().find(|case| case.name == example.case);
        match case.map(|case| &case.tests[..]) {
            Some([TestRow { test, .. }]) if is_only_test && !example.lead().is_in_ending => {
                format!("the test {}, which aims at “{}” ({})", example.case, test.rule, test.source)
            }
            _ => format!("the test {}", example.case),
        }
    }

    /// The rules that an assertion has measured as broken, and the tests without a result.
    pub(super) fn test_notices(&self) -> Vec<Labelled> {
        let mut notices = Vec::new();
        for (_, TestRow { test, .. }) in self.tests().filter(|(_, row)| row.is_rule_broken) {
            notices.push(("broken", format!("{} ({})", test.rule, test.source)));
        }
        let mut by_reason = BTreeMap::<_, Vec<&str>>::new();
        let mut ruled_out = BTreeSet::new();
        for (case, TestRow { result, .. }) in self.tests() {
            let key = match result.state {
                TestState::Skipped => ("skipped", &*result.reason),
                TestState::NotStaged if !self.is_worth_a_look(case) => continue,
                // A bug often keeps other tests from being staged, so the failures come first.
                TestState::NotStaged if !self.failures.is_empty() => {
                    ("unstaged", "the report's list of tests says why")
                }
                TestState::NotStaged => ("unstaged", &*result.reason),
                TestState::Passed if result.is_without_syncs => ("passed", WITHOUT_SYNCS),
                TestState::Passed | TestState::Failed | TestState::NotRun => continue,
            };
            by_reason.entry(key).or_default().push(&case.name);
            if result.state == TestState::Skipped && !result.lacks_feature {
                ruled_out.insert(key);
            }
        }

        // The headline of a night counts these tests, which do not change its status. One reason is enough
        // to explain a large count.
        if self.header.is_night() {
            let skipped = by_reason.into_iter().filter(|((label, _), _)| *label == "skipped");
            by_reason = skipped.max_by_key(|(_, names)| names.len()).into_iter().collect();
        }
        let has_unstaged = by_reason.keys().any(|(label, _)| *label == "unstaged");
        for ((label, reason), mut names) in by_reason {
            let tests = count(names.len(), "test");
            // A test that the cluster's size or the machine rules out is a gap in the verdict, so it is
            // named.
            let is_gap = ruled_out.contains(&(label, reason)) && names.len() < self.tests().count();
            names.dedup();
            let is_named = names.len() <= TESTS_NAMED || (is_gap && !self.header.is_night());
            let subject = if is_named { names.join(", ") } else { tests };
            notices.push((label, format!("{subject}: {reason}")));
        }
        if has_unstaged && self.failures.is_empty() {
            notices.push((
                "see",
                "docs/raft-rules.md, “Why a test is not staged”, for the common causes".to_owned(),
            ));
        }
        notices
    }

    /// Whether a case has had runs that no failure of the report explains.
    fn is_worth_a_look(&self, case: &CaseResult) -> bool {
        case.failures.is_empty() && case.tally.runs > 0 && !self.is_interrupted
    }

    /// The command that reruns the tests with a failure, or else the very run that has not staged a test.
    /// `directory` is that of the series.
    pub(super) fn rerun(&self, directory: &Path) -> Option<Labelled> {
        let SuiteCommand { suite, options } = self.header.command.as_ref()?;
        let failed = self.cases.iter().filter(|case| !case.failures.is_empty());
        let mut entries: Vec<_> =
            failed.map(|case| quoted(&self.header.entries[case.case.entry].name)).collect();
        entries.dedup();
        if !entries.is_empty() {
            let command = format!("harness suite {suite} {} {options}", entries.join(" "));
            return Some(("rerun", command.trim_end().to_owned()));
        }
        let (case, row) = self
            .tests()
            .find(|(case, row)| row.result.state == TestState::NotStaged && self.is_worth_a_look(case))?;
        // Only the plan has the date and the timeout of that run.
        if let Some(run) = &row.result.run {
            let plan = crate::os::short_path(&directory.join(run).join("plan.json"));
            return Some(("rerun", format!("harness test --plan {} --keep-files", quoted(&plan))));
        }
        let entry = quoted(&self.header.entries[case.case.entry].name);
        let command = format!("harness suite {suite} {entry} --keep-files {options}");
        Some(("rerun", format!("{}  # keeps the logs and the report of each run", command.trim_end())))
    }

    pub(super) fn test_table(&self) -> Option<Table> {
        let mut rows = Vec::new();
        for (case, TestRow { test, result, .. }) in self.tests() {
            let verdict = match result.state {
                TestState::Passed => Some(SeriesVerdict::Valid),
                TestState::Failed => Some(SeriesVerdict::Invalid),
                TestState::NotStaged | TestState::NotRun => Some(SeriesVerdict::Unknown),
                TestState::Skipped => None,
            };
            let cells = [&case.name, &result.state.to_string(), &test.rule, &test.source, &result.reason];
            rows.push((verdict, cells.map(String::clone).into()));
        }
        Table::new(&["test", "result", "aims at", "source", "details"], rows)
    }
}

impl CaseResult {
    /// What CI servers list for this case: each of its tests, or else the case itself.
    pub(super) fn test_cases(&self) -> Vec<TestCase> {
        let whole = || TestCase {
            name: self.name.clone(),
            verdict: self.outcome.verdict(),
            seconds: self.tally.seconds / self.tests.len().max(1) as f64,
            failures: self.failures.clone(),
            reasons: self.reasons(),
            tested: self.details(),
        };
        if self.tests.is_empty() || self.outcome == CaseOutcome::Undecided {
            return self.has_verdict().then(whole).into_iter().collect();
        }

        let mut all = Vec::new();
        for TestRow { test, result, .. } in &self.tests {
            let mut listed = whole();
            if self.tests.len() > 1 {
                listed.name += &format!(": {}", test.rule);
            }
            listed.tested.insert(0, format!("aims at: {} ({})", test.rule, test.source));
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
