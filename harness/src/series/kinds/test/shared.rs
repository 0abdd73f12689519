//! Judges tests that have [shared](crate::plan::Planner::join) a valid run.
//!
//! The invariant: a test passes only by what has happened in its own part of the run. Whatever keeps it from
//! passing needs no explanation, because it is then repeated alone.

use std::collections::BTreeMap;
use std::ops::Range;

use checkers::Finding;
use evidence::history::script::{ScriptEntry, StepOutcome};
use evidence::history::{Outcome, RunStage, Time};
use evidence::script;
use evidence::timeline::{Counter, Timeline};

use super::situations::SteppedRun;
use crate::plan::Plan;
use crate::results::steps;
use crate::series::journal::test_result::{TestResults, TestState};
use crate::series::kinds::JudgedRun;
use crate::series::suite::{Situation, Test};

const COMPARED_REPLICAS: &str = "compared replicas";

/// What one test has added to a shared run.
pub(crate) struct Part<'a> {
    pub test: &'a Test,
    /// The plan that it would have had alone.
    pub plan: &'a Plan,
}

impl Test {
    /// Whether a part of a run can show all that it needs. A control must repeat the conditions of its test,
    /// and runs alone. So does a test that a promise cannot do without, because only a new cluster has low
    /// terms, short logs and nodes that have never restarted.
    pub(super) fn can_share(&self) -> bool {
        let is_of_a_part = |name: &String| match name.parse::<Situation>() {
            Ok(situation) => situation.survives_sharing(),
            Err(_) => name == COMPARED_REPLICAS || Counter::find(name).is_some(),
        };
        self.control.is_none()
            && self.rules.iter().all(|rule| !rule.must_stage && rule.needs.iter().all(is_of_a_part))
    }
}

/// Returns the results of each part that has passed.
pub(crate) fn judge_parts(parts: &[Part<'_>], judged: &JudgedRun<'_>) -> Vec<Option<TestResults>> {
    let evidence = judged.evidence;
    let entries = evidence.history.script();
    let needs_steps = parts.iter().any(|part| part.test.needs_steps());
    let steps = if needs_steps { steps::read(judged.run).unwrap_or_default() } else { Vec::new() };

    // The position of each script's first event. The last value stands for all scripts that have not begun.
    let lengths: Vec<_> = script::by_script(&evidence.history).map(<[_]>::len).collect();
    let start = |script: usize| entries.len() - lengths.iter().skip(script).sum::<usize>();
    let final_reads = evidence.history.stage_start(RunStage::FinalReads).unwrap_or(0);
    let time = |script: usize| entries.get(start(script)).map_or(final_reads, |entry| entry.time);

    let mut runs = Vec::new();
    let mut periods = Vec::<Range<Time>>::new();
    let (mut first, mut first_injection) = (0, 0);
    for Part { plan, .. } in parts {
        let scripts = &plan.schedule.0;
        let ending = first + scripts.iter().filter(|script| !script.is_ending).count();
        // The script between two tests belongs to the earlier one.
        let next = (first + scripts.len() + 1).min(judged.plan.schedule.0.len());
        let injections = first_injection..first_injection + plan.schedule.injections().count();
        first_injection = injections.end;

        let (script, rest) = (&entries[start(first)..start(ending)], &entries[start(ending)..start(next)]);
        let ending_entries = &entries[start(ending)..start(first + scripts.len())];
        let run = SteppedRun { plan, evidence, steps: &steps, script, ending: ending_entries, injections };
        runs.push((next <= lengths.len() && is_complete(script) && is_complete(rest)).then_some(run));
        periods.push(time(first)..time(ending));
        first = next;
    }

    let judge = |((part, run), rises): ((&Part<'_>, Option<SteppedRun<'_>>), BTreeMap<&str, u64>)| {
        let shown = rises.into_iter().filter(|(name, _)| judged.counters.contains_key(*name));
        let counters = shown.map(|(name, rise)| (name.to_owned(), rise as f64)).collect();
        part.test.judge_part(&run?, &judged.found.findings, counters)
    };
    parts.iter().zip(runs).zip(Timeline::rises(evidence, &periods)).map(judge).collect()
}

fn is_complete(entries: &[ScriptEntry]) -> bool {
    script::steps(entries)
        .all(|(_, step)| !step.has_left_script() && step.outcome != StepOutcome::Interrupted)
}

impl Test {
    /// Asks of a part what the checkers `coverage` and `bounds` ask of a whole run, and then judges its
    /// rules.
    fn judge_part(
        &self,
        run: &SteppedRun<'_>,
        findings: &[Finding],
        mut counters: BTreeMap<String, f64>,
    ) -> Option<TestResults> {
        let expected = &run.plan.expectations;
        let installed = |name: &str| {
            run.faults().filter(|&(fault, _, outcome)| fault == name && outcome == Outcome::Installed).count()
                as u64
        };
        let has_faults = expected.faults.iter().all(|fault| installed(&fault.name) >= fault.times);
        let has_events =
            expected.bounds.iter().all(|bound| counters.get(&bound.counter) >= Some(&(bound.value as f64)));
        if !has_faults || !has_events {
            return None;
        }

        let is_read = |&node| script::read_backs(run.ending).any(|read| read == (node, true));
        let are_compared = expected.shown.shows_states() || expected.nodes.iter().all(is_read);
        counters.insert(
            COMPARED_REPLICAS.to_owned(),
            if are_compared { expected.nodes.len() as f64 } else { 0.0 },
        );

        let results =
            self.rules.iter().map(|rule| (rule.statement.clone(), rule.judge(run, findings, &counters).0));
        let results: TestResults = results.collect();
        results.values().all(|result| result.state == TestState::Passed).then_some(results)
    }
}
