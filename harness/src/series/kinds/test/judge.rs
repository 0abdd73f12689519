//! Decides what one run says about one rule of its test.

use std::collections::BTreeMap;

use checkers::{COVERAGE, Finding};
use evidence::text::seconds;
use evidence::{Evidence, script};
use nemesis::faults::POWER_LOSS;

use crate::series::journal::test_result::{Obstacle, TestResult, TestState};
use crate::series::kinds::Skip;
use crate::series::suite::situations::{Situation, SteppedRun};
use crate::spec::test_file::Rule;

impl Rule {
    /// Returns the result of one run, which has these `counters`, and why it has not staged the test.
    pub(super) fn judge(
        &self,
        run: &SteppedRun<'_>,
        findings: &[Finding],
        counters: &BTreeMap<String, f64>,
    ) -> (TestResult, Option<Obstacle>) {
        let evidence = run.evidence;
        let mut result = self.result(evidence, findings, counters);
        let mut obstacle = None;
        if result.state == TestState::NotStaged {
            let mut steps = script::steps(evidence.history.script()).zip(0..);
            let failed = steps.find(|((_, step), _)| step.has_left_script());
            let certain =
                failed.filter(|((_, step), _)| step.failure().is_some_and(|failure| !failure.by_chance));
            obstacle = Some(certain.map_or(Obstacle::Chance, |(_, position)| Obstacle::Step(position)));
        }

        let mut situations = self.needs.iter().filter_map(|name| Situation::find(name));
        if result.state == TestState::Passed
            && let Some(absent) = situations.find(|situation| situation.is_absent(run))
        {
            result = TestState::NotStaged.because(absent.if_absent);
            obstacle = Some(if absent.is_lasting { Obstacle::Lasting } else { Obstacle::Chance });
        }

        let has_power_loss = evidence.expectations.faults.iter().any(|fault| fault.name == POWER_LOSS.name);
        result.is_without_syncs = self.without_syncs.is_some() && !has_power_loss;
        (result, obstacle)
    }

    fn result(
        &self,
        evidence: &Evidence,
        findings: &[Finding],
        counters: &BTreeMap<String, f64>,
    ) -> TestResult {
        if let Some(violation) = findings.iter().flat_map(Finding::proven_violations).next() {
            return TestState::Failed.because(&violation.title);
        }
        if let Some(reason) = script::unheld_messages(evidence) {
            return Skip::UnheldMessages(reason.to_owned()).to_result();
        }

        // `coverage` says where the run has left its script. Other doubts are often consequences.
        let coverage = findings.iter().filter(|finding| finding.checker == COVERAGE.name);
        if let Some(finding) = coverage.chain(findings).find(|finding| !finding.doubts.is_empty()) {
            return TestState::NotStaged.because(&finding.summary);
        }
        let obstacles: Option<Vec<_>> =
            self.targets().map(|target| checkers::why_unreportable(target, evidence, findings)).collect();
        if let Some(obstacles) = obstacles {
            return TestState::NotStaged.because(&obstacles[0]);
        }

        let mut seen = vec![format!("seed {}", evidence.history.header().seed)];
        for name in self.needs.iter().filter(|name| Situation::find(name).is_none()) {
            let examined = findings.iter().filter_map(|finding| finding.checked.get(name)).sum();
            match counters.get(name).map_or(examined, |&times| times as u64) {
                0 => {
                    return TestState::NotStaged
                        .because(format!("the run had no {}", name.replace('_', " ")));
                }
                times => seen.push(format!("{name}: {times}")),
            }
        }

        // A pass says only that the store was faster than this.
        let own = findings.iter().filter(|finding| self.checks.contains(&finding.checker));
        seen.extend(own.filter_map(|finding| Some(format!("limit: {}", seconds(finding.limit_ns?)))));
        TestState::Passed.because(seen.join(", "))
    }
}
