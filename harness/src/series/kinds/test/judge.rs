//! Decides what one run says about one rule of its test.

use std::collections::BTreeMap;

use checkers::{COVERAGE, Finding};
use evidence::history::script::FailureCause;
use evidence::history::{NodeId, RunStage};
use evidence::script;
use evidence::text::seconds;
use evidence::timeline::leadership_intervals;
use nemesis::faults::POWER_LOSS;

use super::retries;
use super::situations::SteppedRun;
use crate::series::journal::test_result::{Remedy, TestResult, TestState};
use crate::series::kinds::Skip;
use crate::series::suite::Situation;
use crate::spec::test_file::Rule;

/// What may help after a run has not staged a rule, and the number of a step that has failed by no chance.
pub(super) type Obstacle = (Remedy, Option<u64>);

impl Rule {
    /// Returns the result of one run, which has these `counters`, and why it has not staged the test.
    pub(super) fn judge(
        &self,
        run: &SteppedRun<'_>,
        findings: &[Finding],
        counters: &BTreeMap<String, f64>,
    ) -> (TestResult, Option<Obstacle>) {
        let expected = &run.plan.expectations;
        let mut result = self.result(run, findings, counters);
        let mut obstacle = None;
        if result.state == TestState::NotStaged {
            obstacle = Some((Remedy::AnotherSeed, None));
            if let Some(explained) = explain_failed_step(run, &result.reason) {
                (result, obstacle) = explained;
            }
        }

        let mut situations = self.needs.iter().filter_map(|name| name.parse::<Situation>().ok());
        if result.state == TestState::Passed
            && let Some((absent, reason)) = situations.find_map(|it| Some((it, it.absence(run)?)))
        {
            result = TestState::NotStaged.because(reason);
            obstacle = Some((if absent.is_lasting() { Remedy::Nothing } else { Remedy::AnotherSeed }, None));
        }

        if result.state == TestState::Passed
            && let Some(node) = unread_damaged_node(run)
        {
            let has_ending = expected.ending.is_some();
            result = TestState::NotStaged.because(format!(
                "the test has damaged {node}, but the harness could not make it lead and read its keys; add `actions.digest` or `actions.transfer`"
            ));
            obstacle = Some((if has_ending { Remedy::AnotherSeed } else { Remedy::Nothing }, None));
        }

        let has_power_loss = expected.faults.iter().any(|fault| fault.name == POWER_LOSS.name);
        result.is_without_syncs = self.without_syncs.is_some() && !has_power_loss;
        (result, obstacle)
    }

    fn result(
        &self,
        run: &SteppedRun<'_>,
        findings: &[Finding],
        counters: &BTreeMap<String, f64>,
    ) -> TestResult {
        let evidence = run.evidence;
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

        let mut seen = vec![format!("seed {}", run.plan.seed)];
        for name in self.needs.iter().filter(|name| name.parse::<Situation>().is_err()) {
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

/// Returns the result of a run that has left its script. All that has gone wrong after that is a consequence.
/// `doubts` is what the checkers say about the run.
fn explain_failed_step(run: &SteppedRun<'_>, doubts: &str) -> Option<(TestResult, Option<Obstacle>)> {
    let history = &run.evidence.history;
    let (step @ (entry, _), failure) = script::first_failure(history)?;

    // A node that has led may have refused because it was deposed, which is no habit.
    let has_led = leadership_intervals(run.evidence).iter().any(|leader| {
        Some(leader.node) == failure.node && Some(leader.until) > history.stage_start(RunStage::Drive)
    });
    if failure.cause == FailureCause::NotForwarded && !has_led && run.plan.redirects_writes() {
        return Some((Skip::RedirectsWrites.to_result(), None));
    }

    let (remedy, mut advice) = retries::remedy(failure.cause);
    if failure.by_chance && failure.cause == FailureCause::VotesRefused {
        advice = "a node had timed out while an earlier step let time pass, so try more seeds with --runs";
    }
    let reason = match failure.cause {
        // The receipt of the awaited fault may know more.
        FailureCause::TimedOut => doubts.to_owned(),
        _ => format!("{}; {advice}", script::describe_failure(step, failure)),
    };
    let number =
        script::steps(history.script()).take_while(|(earlier, _)| earlier.index < entry.index).count();
    let obstacle = (remedy, (!failure.by_chance).then_some(number as u64));
    Some((TestState::NotStaged.because(reason), Some(obstacle)))
}

/// Returns a member that has crashed or has had a failing disk, if its state was neither compared nor read
/// afterwards.
fn unread_damaged_node(run: &SteppedRun<'_>) -> Option<NodeId> {
    let expected = &run.evidence.expectations;
    if !run.plan.needs_reads_of_replicas() {
        return None;
    }

    let read: Vec<_> =
        script::read_backs(run.ending).filter_map(|(node, is_read)| is_read.then_some(node)).collect();
    let mut damaged = run.faults().flat_map(|(_, effect, _)| {
        effect.down.iter().chain(effect.faulty_disk.iter().filter(|_| effect.sync_delay_ms.is_none()))
    });
    damaged.find(|node| expected.nodes.contains(node) && !read.contains(node)).copied()
}
