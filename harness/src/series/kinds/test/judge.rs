//! Decides what the evidence of a test says about one of its rules.
//!
//! Lone runs, parts of shared runs and controls all go through [`judge`]. It reads no file and keeps no
//! state, so `recorded.rs` can test it on stored runs.

use checkers::{COVERAGE, Target};
use evidence::history::script::FailureCause;
use evidence::history::{Outcome, RunStage};
use evidence::script;
use evidence::text::seconds;
use evidence::timeline::leadership_intervals;
use nemesis::faults::POWER_LOSS;

use super::test_evidence::TestEvidence;
use super::{retries, situations};
use crate::plan::endings;
use crate::series::journal::test_result::{Remedy, TestResult, TestState};
use crate::series::kinds::Skip;
use crate::series::suite::Situation;
use crate::spec::test_file::Rule;

pub(super) struct Judgement {
    pub result: TestResult,
    /// Whether one of the rule's own checks has reported a violation.
    pub is_caught: bool,
    /// If the test is not staged: what may help, and the number of the step that has failed by no chance.
    pub obstacle: Option<(Remedy, Option<u64>)>,
}

/// A rule fails with any violation. It passes only if the test has done all that it meant to do, and a check
/// could have noticed the harm.
pub(super) fn judge(rule: &Rule, test: &TestEvidence<'_>) -> Judgement {
    let mut judgement = violation(rule, test)
        .or_else(|| doubt(test))
        .or_else(|| missing_fault(test))
        .or_else(|| missing_opportunity(rule, test))
        .or_else(|| missing_event(rule, test))
        .or_else(|| missing_situation(rule, test))
        .or_else(|| unread_damaged_node(test))
        .unwrap_or_else(|| pass(rule, test));

    let has_power_loss = test.plan.expectations.faults.iter().any(|fault| fault.name == POWER_LOSS.name);
    judgement.result.is_without_syncs = rule.without_syncs.is_some() && !has_power_loss;
    judgement
}

impl From<TestResult> for Judgement {
    fn from(result: TestResult) -> Self {
        Self { result, is_caught: false, obstacle: None }
    }
}

fn not_staged(reason: impl Into<String>, remedy: Remedy) -> Judgement {
    Judgement { obstacle: Some((remedy, None)), ..TestState::NotStaged.because(reason).into() }
}

fn violation(rule: &Rule, test: &TestEvidence<'_>) -> Option<Judgement> {
    let (_, first) = test.violations.first()?;
    let is_caught = test.violations.iter().any(|(checker, violation)| {
        rule.targets().any(|target| target.includes(checker, violation.kind, &violation.identity))
    });
    Some(Judgement { is_caught, ..TestState::Failed.because(&first.title).into() })
}

fn doubt(test: &TestEvidence<'_>) -> Option<Judgement> {
    if let Some(reason) = script::unheld_messages(test.evidence) {
        return Some(Skip::UnheldMessages(reason.to_owned()).to_result().into());
    }

    // `coverage` says where the run has left its script. Other doubts are often consequences.
    let coverage = test.findings.iter().filter(|finding| finding.checker == COVERAGE.name);
    let doubts = &coverage.chain(test.findings).find(|finding| !finding.doubts.is_empty())?.summary;
    Some(failed_step(test, doubts).unwrap_or_else(|| not_staged(doubts, Remedy::AnotherSeed)))
}

/// Explains a run that has left its script. All that has gone wrong after that is a consequence.
fn failed_step(test: &TestEvidence<'_>, doubts: &str) -> Option<Judgement> {
    let history = &test.evidence.history;
    let (step @ (entry, _), failure) = script::first_failure(history)?;

    // A node that has led may have refused because it was deposed, which is no habit.
    let has_led = leadership_intervals(test.evidence).iter().any(|leader| {
        Some(leader.node) == failure.node && Some(leader.until) > history.stage_start(RunStage::Drive)
    });
    if failure.cause == FailureCause::NotForwarded && !has_led && test.plan.redirects_writes() {
        return Some(Skip::RedirectsWrites.to_result().into());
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
    let earlier_steps =
        script::steps(history.script()).take_while(|(earlier, _)| earlier.index < entry.index);
    let number = (!failure.by_chance).then(|| earlier_steps.count() as u64);
    Some(Judgement { obstacle: Some((remedy, number)), ..not_staged(reason, remedy) })
}

fn missing_fault(test: &TestEvidence<'_>) -> Option<Judgement> {
    for expected in test.plan.expectations.faults.iter().filter(|fault| fault.times > 0) {
        let name = &expected.name;
        let own = test
            .faults()
            .filter(|(fault, _, receipt)| fault == name && receipt.outcome == Outcome::Installed);
        let receipts: Vec<_> = own.map(|(.., receipt)| receipt).collect();
        if (receipts.len() as u64) < expected.times {
            return Some(not_staged(format!("the fault {name} took effect too rarely"), Remedy::AnotherSeed));
        }
        if receipts.iter().all(|receipt| receipt.is_idle()) {
            return Some(not_staged(format!("the fault {name} met no disk operation"), Remedy::AnotherSeed));
        }
    }
    None
}

/// One check with an opportunity is enough. Otherwise, the obstacle of the first is the reason.
fn missing_opportunity(rule: &Rule, test: &TestEvidence<'_>) -> Option<Judgement> {
    let obstacle = |target: Target<'_>| {
        if let Some(reason) = checkers::why_unreportable(target, test.evidence, test.findings) {
            return Some(reason);
        }
        let checker = target.checker?;
        let has_own = checker.occasions()?(test.evidence).iter().any(|time| test.period.contains(time));
        (!has_own).then(|| format!("the check {} had no evidence from the steps of this test", checker.name))
    };

    let mut first = None;
    for target in rule.targets() {
        first.get_or_insert(obstacle(target)?);
    }
    Some(not_staged(first?, Remedy::AnotherSeed))
}

/// The events are those that the rule `needs`, and those of the script's `expect` lines.
fn missing_event(rule: &Rule, test: &TestEvidence<'_>) -> Option<Judgement> {
    let expected = test.plan.expectations.bounds.iter().filter(|bound| !bound.is_asserted && !bound.is_upper);
    let mut needed =
        counters(rule).map(|name| (name, 1)).chain(expected.map(|bound| (&bound.counter, bound.value)));
    let (name, _) = needed.find(|&(name, least)| test.count(name) < least)?;
    let amount = if test.count(name) == 0 { "no" } else { "too few" };
    Some(not_staged(format!("the run had {amount} {}", name.replace('_', " ")), Remedy::AnotherSeed))
}

fn counters(rule: &Rule) -> impl Iterator<Item = &String> {
    rule.needs.iter().filter(|name| name.parse::<Situation>().is_err())
}

/// A run in real time has no steps that could show a situation.
fn missing_situation(rule: &Rule, test: &TestEvidence<'_>) -> Option<Judgement> {
    let absent = rule
        .situations()
        .find(|situation| test.plan.stepped && !situations::has_occurred(*situation, test))?;
    Some(not_staged(
        absent.if_absent(),
        if absent.is_lasting() { Remedy::Nothing } else { Remedy::AnotherSeed },
    ))
}

/// Finds a member that has crashed or has had a failing disk, and whose state was neither compared nor read
/// afterwards.
fn unread_damaged_node(test: &TestEvidence<'_>) -> Option<Judgement> {
    let expected = &test.plan.expectations;
    if !endings::needs_reads_of_replicas(test.plan) {
        return None;
    }

    let is_read = |node| script::read_backs(test.ending).any(|read| read == (node, true));
    let mut damaged = test.faults().flat_map(|(_, effect, _)| {
        effect.down.iter().chain(effect.faulty_disk.iter().filter(|_| effect.sync_delay_ms.is_none()))
    });
    let node = damaged.find(|&&node| expected.nodes.contains(&node) && !is_read(node))?;
    let reason = format!(
        "the test has damaged {node}, but the harness could not make it lead and read its keys; add \
         `actions.digest` or `actions.transfer`"
    );
    Some(not_staged(reason, if expected.ending.is_some() { Remedy::AnotherSeed } else { Remedy::Nothing }))
}

fn pass(rule: &Rule, test: &TestEvidence<'_>) -> Judgement {
    let mut seen = vec![format!("seed {}", test.plan.seed)];
    seen.extend(counters(rule).map(|name| format!("{name}: {}", test.count(name))));

    // A pass says only that the store was faster than this.
    let own = test.findings.iter().filter(|finding| rule.checks.contains(&finding.checker));
    seen.extend(own.filter_map(|finding| Some(format!("limit: {}", seconds(finding.limit_ns?)))));
    TestState::Passed.because(seen.join(", ")).into()
}
