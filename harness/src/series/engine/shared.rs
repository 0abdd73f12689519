//! Performs the first runs of several tests in one cluster, because its boot and its recovery cost more than
//! most scripts.
//!
//! Such a run can only pass a test. All else is repeated alone, so a failure has a short record, and the same
//! name whatever its neighbours were. A failure that no test has alone is reported with the shared run.

use std::time::Instant;

use checkers::Verdict;
use evidence::script;
use systems::error::Result;

use super::count::{FinishedRun, counters};
use super::worker::{RunJob, Worker};
use crate::plan::{Plan, Timeout};
use crate::results::evidence::read_evidence;
use crate::run::{child, warn};
use crate::series::journal::RunEntry;
use crate::series::journal::tally::{RunGroup, Tally};
use crate::series::kinds::{JudgedRun, Part, judge_parts};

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

        let evidence = &read_evidence(&ran.run)?.0;
        let finished =
            FinishedRun { plan: &joint, evidence, found: &ran.found, run: &ran.run, is_cut_short: false };
        let counters = &counters(&finished);
        let mut tally = self.tally_of_run(jobs[0].case, &finished, counters);
        tally.seconds = began.elapsed().as_secs_f64();
        tally.cpu_s = ran.cpu_s;
        tally.nodes_cpu_s = ran.run.read_traffic("nodes_cpu_s").unwrap_or(0.0);

        // One script follows those of each test. The first test counts as begun even if the boot has failed.
        let scripts = script::by_script(&evidence.history).count().max(1);
        let firsts = plans
            .iter()
            .scan(0, |next, plan| Some(std::mem::replace(next, *next + plan.schedule.0.len() + 1)));
        let begun = firsts.take_while(|&first| first < scripts).count();
        let mut shares: Vec<_> = (0..jobs.len())
            .map(|position| if position < begun { Share::Alone } else { Share::Waiting })
            .collect();

        tally.failures.retain(|group| !group.id.symptom.is_noise());
        if !tally.failures.is_empty() {
            self.trace_back(&jobs[..begun], ran, &tally.failures, &mut shares, is_over)?;
            return Ok(shares);
        }
        if ran.found.verdict == Verdict::Valid {
            let FinishedRun { plan, found, run, .. } = finished;
            let judged = JudgedRun { plan, evidence, found, run, counters, timeout: Timeout::Usual };
            self.count_passes(jobs, &plans, &judged, tally, &mut shares);
        }
        if !self.options.keeps_runs {
            warn(ran.run.remove());
        }
        Ok(shares)
    }

    /// Completes each job that has passed in a valid run. The first of them gets the `tally` of that run.
    fn count_passes(
        &self,
        jobs: &[RunJob],
        plans: &[Plan],
        judged: &JudgedRun<'_>,
        tally: Tally,
        shares: &mut [Share],
    ) {
        let tests = jobs.iter().filter_map(|job| self.entry(job.case).test());
        let parts: Vec<_> = tests.zip(plans).map(|(test, plan)| Part { test, plan }).collect();

        let mut whole = Some(tally);
        for ((job, share), results) in jobs.iter().zip(shares).zip(judge_parts(&parts, judged)) {
            let Some(test_results) = results else { continue };
            let own = whole.take().unwrap_or(Tally { runs: 1, shared: 1, ..Tally::default() });
            *share = Share::Done(Box::new(RunEntry {
                case: job.case,
                unit: job.number,
                seed: job.seed,
                run: self.relative(judged.run.path()).filter(|_| self.options.keeps_runs),
                ended_s: 0.0,
                tally: Tally { test_results, ..own },
            }));
        }
    }

    /// Repeats the tests that have `begun` alone, the last one first, until one has the failure too. If none
    /// has, the shared run counts against the last.
    fn trace_back(
        &self,
        begun: &[RunJob],
        ran: child::RunResult,
        failures: &[RunGroup],
        shares: &mut [Share],
        is_over: &dyn Fn() -> bool,
    ) -> Result<()> {
        // One bug has many symptoms, of which chance picks the first.
        let is_like = |own: &RunGroup, other: &RunGroup| own.id == other.id || other.is_violation();
        for (job, share) in begun.iter().zip(&mut *shares).rev() {
            let record = self.perform(job, self.plan(job, None), is_over)?;
            let has_recurred =
                failures.iter().all(|own| record.tally.failures.iter().any(|other| is_like(own, other)));
            let is_stopped = record.tally.cut_short > 0;
            *share = Share::Done(record.into());
            if has_recurred {
                warn(ran.run.remove());
                return Ok(());
            }
            if is_stopped {
                return Ok(());
            }
        }

        if let (Some(job), Share::Done(alone)) = (begun.last(), &mut shares[begun.len() - 1]) {
            alone.tally.add(self.record(job, Ok(Some(ran)))?.tally);
        }
        Ok(())
    }
}
