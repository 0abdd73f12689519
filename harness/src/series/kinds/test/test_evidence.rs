//! The evidence of one test: all that the [judge](super::judge) may look at.
//!
//! A run can hold several tests, and has a boot and an ending that belong to none. A test owns the steps and
//! faults of its scripts, and what has happened while they ran.

use std::collections::BTreeMap;
use std::ops::Range;

use checkers::{Finding, Violation};
use evidence::history::script::{ScriptEntry, ScriptEvent, StepOutcome};
use evidence::history::{Event, FaultAction, FaultEffect, History, Receipt, RunStage, Time};
use evidence::timeline::{Counter, Timeline};
use evidence::{Evidence, script};

use crate::plan::Plan;
use crate::results::steps::StepRecord;
use crate::series::suite::{Situation, Test};
use crate::spec::test_file::Rule;

const COMPARED_REPLICAS: &str = "compared replicas";

/// A run that has been checked.
#[derive(Clone, Copy)]
pub(crate) struct CheckedRun<'a> {
    pub plan: &'a Plan,
    pub evidence: &'a Evidence,
    pub findings: &'a [Finding],
    /// May be empty, unless a rule [needs them](needs_steps).
    pub steps: &'a [StepRecord],
    pub counters: &'a BTreeMap<String, f64>,
}

pub(super) struct TestEvidence<'a> {
    /// The plan that the test has, or would have had, alone.
    pub plan: &'a Plan,
    /// The record and the findings of the whole run. The read that exposes a test's harm may come much later.
    pub evidence: &'a Evidence,
    pub findings: &'a [Finding],
    /// The violations that count against the test, each with the name of its checker.
    pub violations: Vec<(&'a str, &'a Violation)>,
    /// The time from the start of the test's scripts to their ending.
    pub period: Range<Time>,
    pub steps: &'a [StepRecord],
    /// The events of the test's scripts, and those of the test's ending.
    pub script: &'a [ScriptEntry],
    pub ending: &'a [ScriptEntry],
    /// The numbers that the test's faults have within the run.
    pub injections: Range<usize>,
    /// How often each event that a rule can need has occurred.
    pub counts: BTreeMap<String, u64>,
}

impl<'a> TestEvidence<'a> {
    /// The evidence of a test that has run alone.
    pub(super) fn whole(run: CheckedRun<'a>) -> Self {
        let CheckedRun { plan, evidence, findings, steps, counters } = run;
        let (script, ending) = script::split_at_ending(evidence);
        let stage = |stage| evidence.history.stage_start(stage).unwrap_or(Time::MAX);
        let end = ending.first().map_or(stage(RunStage::FinalReads), |entry| entry.time);

        let mut violations = Vec::new();
        let mut counts = BTreeMap::<String, u64>::new();
        for finding in findings {
            violations.extend(finding.proven_violations().map(|violation| (&*finding.checker, violation)));
            for (name, times) in &finding.checked {
                *counts.entry(name.clone()).or_default() += times;
            }
        }
        counts.extend(counters.iter().map(|(name, &times)| (name.clone(), times as u64)));

        let period = stage(RunStage::Drive)..end;
        let injections = 0..usize::MAX;
        Self { plan, evidence, findings, violations, period, steps, script, ending, injections, counts }
    }

    /// The evidence of each test in a valid run that [joins](crate::plan::shared::join) these `plans`.
    /// `None` if a step of the test has failed or was never reached. Such a test is repeated alone.
    pub(super) fn parts(run: CheckedRun<'a>, plans: &'a [Plan]) -> Vec<Option<Self>> {
        assert_eq!(plans.len(), run.plan.sharers.len(), "each test of the run has its own plan");
        let history = &run.evidence.history;
        let scripts = Scripts::new(history);
        let step_at = |time: Time| run.steps.partition_point(|step| history.time_of(step.at_ns) < time);

        let mut parts = Vec::new();
        let mut periods = Vec::new();
        let mut first = 0;
        let mut injections = 0..0;
        for plan in plans {
            // These are positions in the joint schedule. The script between two tests belongs to the earlier
            // one.
            let ending = first + plan.schedule.0.iter().filter(|script| !script.is_ending).count();
            let end = first + plan.schedule.0.len();
            let next = (end + 1).min(run.plan.schedule.0.len());
            let period = scripts.start(first)..scripts.start(ending);
            injections = injections.end..injections.end + plan.schedule.injections().count();

            let is_complete = next <= scripts.begun() && has_kept_to_script(scripts.events(first..next));
            parts.push(is_complete.then(|| Self {
                plan,
                period: period.clone(),
                steps: &run.steps[step_at(period.start)..step_at(scripts.start(end))],
                script: scripts.events(first..ending),
                ending: scripts.events(ending..end),
                injections: injections.clone(),
                ..Self::whole(run)
            }));
            periods.push(period);
            first = next;
        }

        for (part, rises) in parts.iter_mut().zip(Timeline::rises(run.evidence, &periods)) {
            let Some(part) = part else { continue };
            let shown = rises.into_iter().filter(|(name, _)| run.counters.contains_key(*name));
            part.counts = shown.map(|(name, rise)| (name.to_owned(), rise)).collect();
            part.counts.insert(COMPARED_REPLICAS.to_owned(), part.compared_replicas());
        }
        parts
    }

    /// The injections of the test's faults, each with the name of its fault.
    pub(super) fn faults(&self) -> impl Iterator<Item = (&str, &FaultEffect, &Receipt)> {
        self.evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Fault {
                injection: Some(number),
                fault,
                action: FaultAction::Inject,
                effect,
                receipt,
                ..
            } if self.injections.contains(number) => Some((&**fault, &**effect, receipt)),
            _ => None,
        })
    }

    pub(super) fn count(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    fn compared_replicas(&self) -> u64 {
        let expected = &self.plan.expectations;
        let is_read = |&node| script::read_backs(self.ending).any(|read| read == (node, true));
        let are_compared = expected.shown.shows_states() || expected.nodes.iter().all(is_read);
        if are_compared { expected.nodes.len() as u64 } else { 0 }
    }
}

/// Finds the scripts of a schedule in a history, by their positions. A script that has not begun counts as
/// an empty one at the end of the run.
struct Scripts<'a> {
    history: &'a History,
    /// For each script that has begun, the position of its first event among those of all scripts.
    firsts: Vec<usize>,
}

impl<'a> Scripts<'a> {
    fn new(history: &'a History) -> Self {
        let events = history.script();
        let is_start = |&position: &usize| matches!(events[position].event, ScriptEvent::Script(_));
        Self { history, firsts: (0..events.len()).filter(is_start).collect() }
    }

    fn begun(&self) -> usize {
        self.firsts.len()
    }

    fn start(&self, script: usize) -> Time {
        match self.firsts.get(script) {
            Some(&first) => self.history.script()[first].time,
            None => self.history.stage_start(RunStage::FinalReads).unwrap_or(0),
        }
    }

    fn events(&self, scripts: Range<usize>) -> &'a [ScriptEntry] {
        let events = self.history.script();
        let first = |script: usize| self.firsts.get(script).copied().unwrap_or(events.len());
        &events[first(scripts.start)..first(scripts.end)]
    }
}

fn has_kept_to_script(entries: &[ScriptEntry]) -> bool {
    script::steps(entries)
        .all(|(_, step)| !step.has_left_script() && step.outcome != StepOutcome::Interrupted)
}

/// Whether the test may share a cluster. A control must repeat the conditions of its test, so both run
/// alone. So does a test marked `must-stage`, because only a new cluster has low terms, short logs and
/// nodes that have never restarted.
pub(super) fn can_share(test: &Test) -> bool {
    test.control.is_none() && test.rules.iter().all(|rule| !rule.must_stage && has_dated_evidence(rule))
}

pub(crate) fn needs_steps(test: &Test) -> bool {
    test.rules.iter().any(|rule| rule.situations().next().is_some())
}

/// Whether all that the rule needs can be told from what other tests have done in the same run.
fn has_dated_evidence(rule: &Rule) -> bool {
    let is_dated = |name: &String| match name.parse::<Situation>() {
        Ok(situation) => situation.survives_sharing(),
        Err(_) => name == COMPARED_REPLICAS || Counter::find(name).is_some(),
    };
    let mut checkers = rule.targets().map(|target| target.checker);
    rule.needs.iter().all(is_dated)
        && checkers.all(|checker| checker.is_some_and(|checker| checker.occasions().is_some()))
}
