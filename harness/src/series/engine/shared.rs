//! Performs the first runs of several tests in one cluster, because the boot and the recovery of a cluster
//! cost more than most scripts.
//!
//! Such a run can only pass a test. A test that has begun and not passed is repeated alone. The failures of
//! the run are journaled at once, and stay until lone runs have [shown
//! them](crate::failures::shared::remainder).

use std::collections::BTreeSet;
use std::time::Instant;

use checkers::Verdict;
use evidence::history::Time;
use systems::error::Result;

use super::count::{FinishedRun, counters};
use super::worker::{RunJob, Worker};
use super::{count, draw, occurrences};
use crate::failures::RunPurpose;
use crate::plan::Plan;
use crate::plan::shared::{self, SharedOptions};
use crate::reproduce::replay::Sought;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::results::steps;
use crate::run::{child, warn};
use crate::series::journal::RunEntry;
use crate::series::journal::tally::Tally;
use crate::series::kinds::{CheckedRun, judge_parts, test_evidence};

/// The most tests in one cluster. More would save little, and each reads the keys of all before it.
pub(super) const TESTS_MAX: usize = 8;

/// What has become of one test of a shared run.
pub(super) enum Share {
    Done(Box<RunEntry>),
    /// The test must be repeated in a run of its own.
    Alone,
    /// The test has not begun, and can share another cluster.
    Waiting,
}

/// Returns a number for each case that can share a cluster. Cases with the same number can share one.
pub(super) fn setups(worker: &Worker<'_>) -> Vec<Option<usize>> {
    let mut known = Vec::new();
    let mut numbers = Vec::new();
    for prepared in worker.cases {
        let can_share = prepared.conduct.shares_cluster && prepared.skipped.is_empty();
        let Some(setup) = prepared.planner().ok().filter(|_| can_share).and_then(SharedOptions::new) else {
            numbers.push(None);
            continue;
        };
        let number = known.iter().position(|other| *other == setup).unwrap_or(known.len());
        if number == known.len() {
            known.push(setup);
        }
        numbers.push(Some(number));
    }
    numbers
}

/// Performs these jobs in one run, and stops early when `is_over` returns `true`. A run that is stopped
/// stays on disk, where [`collect_interrupted`](super::killed::collect_interrupted) finds its violations.
pub(super) fn perform(
    worker: &Worker<'_>,
    jobs: &[RunJob],
    is_over: &dyn Fn() -> bool,
) -> Result<Vec<Share>> {
    let all = |share: fn() -> Share| Ok(jobs.iter().map(|_| share()).collect());
    let planner = worker.cases[jobs[0].case].planner()?;
    let mut plans = Vec::new();
    for job in jobs {
        // The lone run of the test reports the error.
        let Ok(plan) = draw::plan(worker, job, None) else { return all(|| Share::Alone) };
        plans.push(Plan::clone(&plan));
    }
    let Some(joint) = shared::join(planner, &plans) else { return all(|| Share::Alone) };

    let began = Instant::now();
    let name = format!("{} and {} more", worker.cases[jobs[0].case].case.name, jobs.len() - 1);
    let until = Some(worker.unexpected(jobs[0].case, &joint));
    let runner = child::Runner { name, until, ..worker.runner() };
    let ran = match runner.run_until(&planner.base.admit(joint.clone())?, is_over) {
        Ok(Some(ran)) if !ran.is_cut_short && !worker.discards_for_timers(&joint, &ran) => ran,
        Ok(_) => return all(|| Share::Waiting),
        Err(_) => return all(|| Share::Alone),
    };

    let child::RunResult { found, run, cpu_s, .. } = &ran;
    let evidence = &read_evidence(run)?.0;
    let finished = FinishedRun { plan: &joint, evidence, found, run, is_cut_short: false };
    let counters = &counters(&finished);
    let mut tally = count::tally_of_run(worker, jobs[0].case, &finished, counters);
    tally.seconds = began.elapsed().as_secs_f64();
    tally.cpu_s = *cpu_s;
    tally.nodes_cpu_s = run.read_traffic("nodes_cpu_s").unwrap_or(0.0);

    let is_needed = occurrences::observe_groups(
        worker,
        jobs[0].case,
        &tally.failures,
        &finished,
        RunPurpose::Other,
        &Sought::default(),
    )?;
    let mut passes = vec![None; jobs.len()];
    if found.verdict == Verdict::Valid {
        let tests: Vec<_> = jobs.iter().filter_map(|job| worker.entry(job.case).test()).collect();
        let needs_steps = tests.iter().any(|test| test_evidence::needs_steps(test));
        let steps = &if needs_steps { steps::read(run).unwrap_or_default() } else { Vec::new() };
        let checked = CheckedRun { plan: &joint, evidence, findings: &found.findings, steps, counters };
        passes = judge_parts(&tests, &plans, checked);
    }

    // The costs and the faults of the run must count once, so the first test that has passed gets its tally.
    let mut whole = Some(tally);
    let begun = shared::begun_until(&joint, &evidence.history, Time::MAX).len();
    let mut shares = Vec::new();
    for (position, (job, passed)) in jobs.iter().zip(passes).enumerate() {
        let Some(test_results) = passed else {
            shares.push(if position < begun { Share::Alone } else { Share::Waiting });
            continue;
        };
        let own = whole.take().unwrap_or(Tally { runs: 1, shared: 1, ..Tally::default() });
        shares.push(Share::Done(Box::new(RunEntry {
            case: job.case,
            unit: job.number,
            seed: job.seed,
            run: worker.relative(run.path()).filter(|_| worker.options.keeps_runs),
            ended_s: 0.0,
            tally: Tally { test_results, ..own },
        })));
    }

    if !is_needed && !worker.options.keeps_runs {
        warn(ran.run.remove());
    }
    Ok(shares)
}

/// Deletes the shared runs whose violations have all recurred in lone runs.
pub(super) fn remove_explained_runs(worker: &Worker<'_>) {
    if worker.options.keeps_runs {
        return;
    }
    let observed = worker.journal.observations();
    let mut explained = observed.unsettled(&worker.journal.header.label);
    explained.retain(|occurrence| occurrence.is_explained);
    let explained_ids: BTreeSet<_> = explained.iter().map(|occurrence| &occurrence.id).collect();

    for path in explained.iter().filter_map(|occurrence| occurrence.run.as_ref()) {
        // One run can have several occurrences.
        let mut of_run = observed.new.values().filter(|other| other.run.as_ref() == Some(path));
        if of_run.all(|other| explained_ids.contains(&other.id))
            && let Ok(run) = RunDir::open(&worker.journal.directory.join(path))
        {
            warn(run.remove());
        }
    }
}
