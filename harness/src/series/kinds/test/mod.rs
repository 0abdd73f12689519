//! A test stages the situation in which a rule matters. It ends with the first run that has done so, or that
//! has a violation. After a pass, its control shows that it could have failed.

mod blame;
pub(crate) mod control;
mod judge;
mod premises;
mod promises;
#[cfg(test)]
mod recorded;
mod retries;
mod sample;
mod situations;
pub(crate) mod test_evidence;
pub(crate) mod verdict;

use judge::judge;
pub(crate) use promises::{PromiseResult, PromiseState, PromiseTest, promises};
pub(crate) use sample::complete_samples;
use systems::Reads;
pub(crate) use test_evidence::CheckedRun;
use test_evidence::TestEvidence;
pub(crate) use verdict::RuleResult;

use super::{
    CaseOutcome, CaseReport, Conduct, EntryReport, EntryRuns, JudgedRun, Need, NextRun, Priority, Progress,
    Questions, Readiness, Skip, skip,
};
use crate::plan::{Plan, SchedulePurpose, Timeout};
use crate::results::steps;
use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::{Attempt, TestResults, TestState};
use crate::series::suite::{Case, Entry, Test};
use crate::spec::RunSpec;
use crate::spec::test_file::Rule;

impl Questions for Test {
    fn conduct(&self, _: &Entry) -> Conduct {
        Conduct {
            priority: Priority::High,
            purpose: SchedulePurpose::Test,
            test: Some(self.test.clone()),
            reports_skips: true,
            tolerates_refusal: self.is_built_in || premises::suits_raft_kv(self),
            measures_timers: true,
            allows_kills: self.allows_kills(),
            retries: true,
            shares_cluster: test_evidence::can_share(self),
            ..Conduct::default()
        }
    }

    fn can_run(&self, cases: &[Case], side: usize, _: bool) -> Result<RunSpec, Skip> {
        let case = &cases[side];
        premises::check_options(self, case)?;
        skip::check_switches(case)?;
        premises::check_description(self, case)?;
        skip::check_faults(case)?;

        // A run can only ask for a lease if the description has that switch. Otherwise the calibration shows
        // whether there is one.
        let mut spec = case.spec.clone();
        let has_switch = spec.cluster.system().is_ok_and(|(system, _)| system.passes("lease_reads"));
        spec.cluster.reads.take_if(|reads| *reads == Reads::Lease && !has_switch);
        Ok(spec)
    }

    fn can_run_calibrated(
        &self,
        entry: &Entry,
        case: &Case,
        readiness: &mut Readiness,
        is_night: bool,
    ) -> TestResults {
        let mut plan = None;
        if let Readiness::Ready(planner) = readiness {
            let for_night = |()| if is_night { premises::check_night(self, &planner.base) } else { Ok(()) };
            let suits = premises::check_calibration(self, &planner.base).and_then(for_night);
            match suits.map(|()| planner.plan(entry.seed.unwrap_or_default())) {
                Ok(Ok(first)) => plan = Some(first),
                Ok(Err(error)) => *readiness = Readiness::Refused(error),
                Err(skip) => *readiness = Readiness::Skipped(skip),
            }
        }

        let mut skipped = TestResults::new();
        for rule in &self.rules {
            let checked = match (&*readiness, &plan) {
                (Readiness::Skipped(skip), _) => Err(skip.clone()),
                (Readiness::Refused(error), _) => {
                    premises::check_disk(self, case).and(Err(Skip::Refused(error.clone().into())))
                }
                (_, Some(plan)) => {
                    premises::check_disk(self, case).and_then(|()| premises::check_evidence(self, rule, plan))
                }
                // A broken set-up is an error, and must not look like a skip.
                (_, None) => Ok(()),
            };
            skipped.extend(checked.err().map(|skip| (rule.statement.clone(), skip.to_result())));
        }
        skipped
    }

    fn need(&self, runs: &EntryRuns<'_>, side: usize, progress: &Progress<'_>) -> Need {
        let tally = &runs.tallies[side];
        let control_seed = control::next_seed(self, tally);
        let is_decided = progress.skipped[side].is_none_or(|skipped| is_decided(self, tally, skipped));
        let passed_with = tally.first_pass.filter(|_| control_seed.is_some()).map(|(_, timeout)| timeout);
        Need {
            next_run: if is_decided && control_seed.is_none() { NextRun::Unneeded } else { NextRun::Needed },
            extra_runs: tally.control.runs + u64::from(control_seed.is_some()),
            timeout: passed_with.unwrap_or_else(|| retries::next_timeout(&tally.attempts)),
            control_seed,
        }
    }

    fn judge_run(&self, judged: &JudgedRun<'_>, tally: &mut Tally) {
        let JudgedRun { plan, evidence, found, run, counters, timeout } = *judged;
        // Without its steps, a run has shown none of their situations.
        let steps =
            &if test_evidence::needs_steps(self) { steps::read(run).unwrap_or_default() } else { Vec::new() };
        let test =
            TestEvidence::whole(CheckedRun { plan, evidence, findings: &found.findings, steps, counters });

        let mut obstacles = Vec::new();
        for rule in &self.rules {
            let judge::Judgement { mut result, obstacle, .. } = judge(rule, &test);
            if timeout != Timeout::Usual && matches!(result.state, TestState::Passed | TestState::NotStaged) {
                result.reason += &format!(" (with an election timeout of {} ms)", plan.settings.election_ms);
            }
            if result.state == TestState::Passed && self.control.is_some() && *rule == self.rules[0] {
                tally.first_pass = Some((plan.seed, timeout));
            }
            tally.test_results.insert(rule.statement.clone(), result);
            obstacles.extend(obstacle);
        }
        let most_hopeful = obstacles.into_iter().min();
        tally.attempts.extend(most_hopeful.map(|(remedy, step)| Attempt { remedy, step, timeout }));
    }

    fn outcome(&self, runs: &EntryRuns<'_>, side: usize, is_unfinished: bool) -> CaseOutcome {
        let has_run = runs.tallies[side].runs > 0;
        verdict::outcome(&results(self, runs, side), has_run, is_unfinished, runs.header.is_night())
    }

    fn report(&self, runs: &EntryRuns<'_>) -> EntryReport {
        let case = |side| {
            let tests = results(self, runs, side);
            // Some stores never reach the situation of a test.
            CaseReport { is_exempt_from_noise: !tests.is_empty(), tests, ..CaseReport::default() }
        };
        let cases = (0..runs.cases.len()).map(case).collect();
        EntryReport { cases, hides_gaps: true, ..EntryReport::default() }
    }
}

/// Judges the `tests` that have shared a valid run, and would have had these `plans` alone. Returns the
/// results of each one that has passed.
pub(crate) fn judge_parts(tests: &[&Test], plans: &[Plan], run: CheckedRun<'_>) -> Vec<Option<TestResults>> {
    let passes = |(test, part): (&&Test, Option<TestEvidence<'_>>)| {
        let part = part?;
        let results: TestResults =
            test.rules.iter().map(|rule| (rule.statement.clone(), judge(rule, &part).result)).collect();
        results.values().all(|result| result.state == TestState::Passed).then_some(results)
    };
    tests.iter().zip(TestEvidence::parts(run, plans)).map(passes).collect()
}

/// Whether further runs would not change the results of a case.
fn is_decided(test: &Test, tally: &Tally, skipped: &TestResults) -> bool {
    let is_rule_decided = |Rule { statement, .. }: &Rule| {
        let result = tally.test_results.get(statement);
        let has_result = result.is_some_and(|result| result.state != TestState::NotStaged);
        has_result || (skipped.contains_key(statement) && tally.inconclusive < tally.runs)
    };
    // A failure in a calibration run says nothing about a test.
    let has_failed = tally.failures.len() > tally.doubts().count() && tally.runs > 0;
    let is_hopeless = retries::are_hopeless(&tally.attempts);
    has_failed || is_hopeless || test.rules.iter().all(is_rule_decided)
}

/// The result of each rule in one case; none if another shard performs the test.
fn results(test: &Test, runs: &EntryRuns<'_>, side: usize) -> Vec<RuleResult> {
    if !runs.header.shard.has_whole(runs.cases[side].entry) {
        return Vec::new();
    }
    verdict::results_of(test, &runs.tallies[side])
}
