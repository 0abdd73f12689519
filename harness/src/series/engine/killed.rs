//! Checks the runs that were killed before their verdict, by the end of the budget or by a signal.

use std::path::{Path, PathBuf};

use evidence::Evidence;
use systems::error::Result;

use super::count::FinishedRun;
use super::worker::{TRIAGE_RUNS, Worker};
use super::{count, occurrences};
use crate::failures::RunPurpose;
use crate::plan::Plan;
use crate::report::files::judge_run;
use crate::reproduce::replay::Sought;
use crate::results::evidence::{read_evidence, read_plan_and_history};
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::locate::folders;
use crate::results::run_dir::RunDir;
use crate::results::symptom::system_of;
use crate::run::{child, own_checker, warn};
use crate::series::journal::observations::Observation;
use crate::series::journal::{self, JournalLine};

/// Checks the record of a run that the end of the budget has killed before its verdict. Returns it if it
/// has a failure, so that it counts as a failed run.
pub(crate) fn failure_of_killed(worker: &Worker<'_>, plan: &Plan) -> Option<child::RunResult> {
    let is_own = |path: &PathBuf| {
        let recorded = RunDir::open(path).and_then(|run| run.read_plan());
        recorded.is_ok_and(|recorded| {
            (recorded.seed, &recorded.case, &recorded.schedule) == (plan.seed, &plan.case, &plan.schedule)
        })
    };
    // The names begin with the time, and an earlier attempt may have left a run of the same plan.
    let path = folders(worker.journal.directory.join("runs")).flat_map(folders).filter(is_own).max()?;
    let (_, run, found, ..) = judge_interrupted(worker, &path)?;
    (found.has_failure() && !child::is_interrupted()).then_some(child::RunResult {
        found,
        run,
        cpu_s: 0.0,
        is_cut_short: true,
    })
}

/// Finds the run directories that no journal mentions, because their runs were killed, and journals their
/// failures.
///
/// If the harness `was_signalled`, only violations count: a job scheduler signals the nodes too, which
/// explains their exits. If the harness has stopped the runs itself, as at the end of the budget,
/// unexpected exits count as well.
pub(crate) fn collect_interrupted(worker: &Worker<'_>, was_signalled: bool) -> Result<()> {
    let attempts = worker.journal.replaced.iter().chain([&worker.journal.directory]);
    let mut uncounted: Vec<_> = attempts.flat_map(|attempt| uncounted_runs(attempt)).collect();

    // This function is called several times per attempt, but must count each run once.
    uncounted.retain(|path| worker.collected.lock().insert(path.clone()));

    for path in uncounted {
        let Some((case, run, found, plan, evidence)) = judge_interrupted(worker, &path) else { continue };
        let judged =
            FinishedRun { plan: &plan, evidence: &evidence, found: &found, run: &run, is_cut_short: true };
        let mut failures = count::tally(worker, case, &judged).failures;
        failures.retain(|group| group.is_violation() || (!was_signalled && group.id.symptom.always_counts()));
        occurrences::observe_groups(worker, case, &failures, &judged, RunPurpose::Other, &Sought::default())?;
    }
    Ok(())
}

/// Checks a killed run, and returns its case and its files; `None` if it was killed before it had a
/// history.
fn judge_interrupted(
    worker: &Worker<'_>,
    path: &Path,
) -> Option<(usize, RunDir, SavedFindings, Plan, Evidence)> {
    let run = RunDir::open(path).ok()?;
    let (plan, history, _) = read_plan_and_history(&run).ok()?;
    let case = case_of(worker, &plan)?;

    let judge = |_| {
        // The run was killed before its verdict, and so perhaps before the user's checker has seen its
        // history.
        if let Some(admitted) = worker.cases[case].config().and_then(|config| config.admit(plan.clone()).ok())
        {
            warn(own_checker::check(&admitted, Some(&run), &history).map(drop));
        }
        judge_run(&run).map(|judgement| judgement.findings.into())
    };

    let found = read_findings(path).or_else(judge).ok()?;
    let (evidence, _) = read_evidence(&run).ok()?;
    Some((case, run, found, plan, evidence))
}

/// Returns the case that a plan has recorded. If the suite has changed since, and no longer has that case
/// for its system, the case that allows least judges the run, so that no violation is lost.
fn case_of(worker: &Worker<'_>, plan: &Plan) -> Option<usize> {
    let has_system =
        |&case: &usize| worker.cases[case].config().is_some_and(|own| system_of(own) == system_of(plan));
    let all = 0..worker.cases.len();
    let recorded = all
        .clone()
        .filter(has_system)
        .find(|&case| plan.case.as_ref() == Some(&worker.cases[case].case.name));
    recorded
        .or_else(|| all.min_by_key(|case| (!has_system(case), worker.cases[*case].case.expect.leniency())))
}

/// The directories of the runs of one attempt that its journal does not name.
fn uncounted_runs(attempt: &Path) -> Vec<PathBuf> {
    let mut runs: Vec<_> = folders(attempt.join("runs")).flat_map(folders).collect();
    for failure in folders(attempt.join(TRIAGE_RUNS)) {
        runs.extend(folders(failure.join("runs")).flat_map(folders));
    }

    let lines = journal::read(attempt).map(|(_, lines, _)| lines).unwrap_or_default();
    for line in lines {
        let counted = match line {
            JournalLine::Run(record) => record.run,
            JournalLine::Failures(Observation::Occurred(occurrence)) => occurrence.run,
            _ => None,
        };
        if let Some(counted) = counted.map(|run| attempt.join(run)) {
            runs.retain(|run| *run != counted);
        }
    }
    runs
}
