//! Performs the first runs of several tests in one cluster, because its boot and its recovery cost more than
//! most scripts.
//!
//! Such a run can only pass a test. A test that has begun and not passed is repeated alone. The failures of
//! the run are journaled at once, and stay until lone runs have
//! [shown them](crate::failures::Occurrence::beside).

use std::time::Instant;

use checkers::Verdict;
use evidence::history::Time;
use systems::error::Result;

use super::count::{FinishedRun, counters};
use super::worker::{RunJob, Worker};
use crate::failures::RunPurpose;
use crate::plan::Plan;
use crate::reproduce::replay::Sought;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::results::steps;
use crate::run::{child, warn};
use crate::series::journal::RunEntry;
use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::TestResults;
use crate::series::kinds::{CheckedRun, judge_parts};

/// The most tests in one cluster. More would save little, and each reads the keys of all before it.
pub(super) const TESTS_MAX: usize = 8;

/// What has become of one test of a shared run.
pub(super) enum Share {
    Done(Box<RunEntry>),
    /// Its run must be repeated without other tests.
    Alone,
    /// It has not begun, and can share another cluster.
    Waiting,
}

impl Worker<'_> {
    /// Returns a number for each case that can share a cluster. Those with the same number fit each other.
    pub(super) fn setups(&self) -> Vec<Option<usize>> {
        let mut known = Vec::new();
        let numbers = self.cases.iter().map(|prepared| {
            let can_share = prepared.conduct.shares_cluster && prepared.skipped.is_empty();
            let setup = prepared.planner().ok().filter(|_| can_share)?.setup()?;
            known.iter().position(|other| *other == setup).or_else(|| {
                known.push(setup);
                Some(known.len() - 1)
            })
        });
        numbers.collect()
    }

    /// Performs these jobs in one run, and stops early when `is_over` returns `true`. A run that is stopped
    /// stays on disk, where [`collect_interrupted`](Self::collect_interrupted) finds its violations.
    pub(super) fn perform_shared(&self, jobs: &[RunJob], is_over: &dyn Fn() -> bool) -> Result<Vec<Share>> {
        let all = |share: fn() -> Share| Ok(jobs.iter().map(|_| share()).collect());
        let planner = self.cases[jobs[0].case].planner()?;
        let plans: Result<Vec<_>> = jobs.iter().map(|job| Ok(Plan::clone(&*self.plan(job, None)?))).collect();
        let Some((joint, plans)) = plans.ok().and_then(|plans| Some((planner.join(&plans)?, plans))) else {
            return all(|| Share::Alone);
        };

        let began = Instant::now();
        let name = format!("{} and {} more", self.cases[jobs[0].case].case.name, jobs.len() - 1);
        let until = Some(self.unexpected(jobs[0].case, &joint));
        let runner = child::Runner { name, until, ..self.runner() };
        let ran = match runner.run_until(&planner.base.admit(joint.clone())?, is_over) {
            Ok(Some(ran)) if !ran.is_cut_short && !self.discards_for_timers(&joint, &ran) => ran,
            Ok(_) => return all(|| Share::Waiting),
            Err(_) => return all(|| Share::Alone),
        };

        let child::RunResult { found, run, cpu_s, .. } = &ran;
        let evidence = &read_evidence(run)?.0;
        let finished = FinishedRun { plan: &joint, evidence, found, run, is_cut_short: false };
        let counters = &counters(&finished);
        let mut tally = self.tally_of_run(jobs[0].case, &finished, counters);
        tally.seconds = began.elapsed().as_secs_f64();
        tally.cpu_s = *cpu_s;
        tally.nodes_cpu_s = run.read_traffic("nodes_cpu_s").unwrap_or(0.0);

        let is_needed = self.observe_groups(
            jobs[0].case,
            &tally.failures,
            &finished,
            RunPurpose::Other,
            &Sought::default(),
        )?;
        let mut passes = vec![None; jobs.len()];
        if found.verdict == Verdict::Valid {
            let tests: Vec<_> = jobs.iter().filter_map(|job| self.entry(job.case).test()).collect();
            let needs_steps = tests.iter().any(|test| test.needs_steps());
            let steps = &if needs_steps { steps::read(run).unwrap_or_default() } else { Vec::new() };
            let checked = CheckedRun { plan: &joint, evidence, findings: &found.findings, steps, counters };
            passes = judge_parts(&tests, &plans, checked);
        }

        // The first test that has passed gets the tally of the run.
        let mut whole = Some(tally);
        let begun = joint.sharers_until(&evidence.history, Time::MAX).len();
        let share = |(position, (job, passed)): (usize, (&RunJob, Option<TestResults>))| match passed {
            Some(test_results) => {
                let own = whole.take().unwrap_or(Tally { runs: 1, shared: 1, ..Tally::default() });
                Share::Done(Box::new(RunEntry {
                    case: job.case,
                    unit: job.number,
                    seed: job.seed,
                    run: self.relative(run.path()).filter(|_| self.options.keeps_runs),
                    ended_s: 0.0,
                    tally: Tally { test_results, ..own },
                }))
            }
            None if position < begun => Share::Alone,
            None => Share::Waiting,
        };
        let shares = jobs.iter().zip(passes).enumerate().map(share).collect();

        if !is_needed && !self.options.keeps_runs {
            warn(ran.run.remove());
        }
        Ok(shares)
    }

    /// Deletes the shared runs whose violations have all recurred in lone runs.
    pub(super) fn remove_explained_runs(&self) {
        let observed = self.journal.observations();
        let mut explained = observed.unsettled(&self.journal.header.label);
        explained.retain(|occurrence| occurrence.is_explained && !self.options.keeps_runs);

        let is_explained = |id: &String| explained.iter().any(|occurrence| occurrence.id == *id);
        for path in explained.iter().filter_map(|occurrence| occurrence.run.as_ref()) {
            let mut of_run = observed.new.values().filter(|other| other.run.as_ref() == Some(path));
            if of_run.all(|other| is_explained(&other.id))
                && let Ok(run) = RunDir::open(&self.journal.directory.join(path))
            {
                warn(run.remove());
            }
        }
    }
}
