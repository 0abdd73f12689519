//! Journals the failures of a run: each symptom that is neither allowed nor noise becomes part of an
//! [`Occurrence`].

use systems::error::{Error, Result};

use super::count;
use super::count::FinishedRun;
use super::worker::Worker;
use crate::failures::{Occurrence, RunPurpose};
use crate::os::is_disk_full;
use crate::plan::{Plan, settings};
use crate::reproduce::failure::{RunOccurrence, of_error};
use crate::reproduce::replay::Sought;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::results::symptom::Symptom;
use crate::run::{child, warn};
use crate::series::journal::tally::{RunGroup, Tally};
use crate::series::journal::{self, examples};

/// Journals the failures of a replay, or of a run of the shrinker. What is `sought` counts even if the
/// case allows it. Returns whether one of them needs the run.
pub(crate) fn observe(
    worker: &Worker<'_>,
    case: usize,
    ran: &child::RunResult,
    sought: &Sought,
) -> Result<bool> {
    let child::RunResult { run, found, is_cut_short, .. } = ran;
    let judged = FinishedRun {
        plan: &run.read_plan()?,
        evidence: &read_evidence(run)?.0,
        found,
        run,
        is_cut_short: *is_cut_short,
    };
    let Tally { mut failures, allowed, .. } = count::tally(worker, case, &judged);
    failures.extend(allowed.into_iter().filter(|group| sought.has(&group.symptom_key())));
    failures.retain(|group| !is_cut_short || survives_early_end(group));
    observe_groups(worker, case, &failures, &judged, RunPurpose::Other, sought)
}

/// Journals these symptoms of a run, except for noise. Returns whether one of them needs the run.
pub(super) fn observe_groups(
    worker: &Worker<'_>,
    case: usize,
    groups: &[RunGroup],
    judged: &FinishedRun<'_>,
    source: RunPurpose,
    sought: &Sought,
) -> Result<bool> {
    let counts = |symptom: &Symptom| groups.iter().any(|group| group.id.symptom == *symptom);
    let found = RunOccurrence::all(judged.run, &judged.found.findings, &counts)?;
    let mut occurrences = Vec::new();
    for RunOccurrence { mut occurrence, .. } in found {
        occurrence.is_cut_short = judged.is_cut_short;
        // The scenario of a control has the planted bug, so any replay of it would fail.
        occurrence.reproduction.retired = judged.plan.is_control;
        occurrences.push(occurrence);
    }
    write(worker, case, occurrences, Some(judged.run), source, sought)
}

/// Journals the error of a run as a failure, which a person can accept. A fault of the machine or of the
/// harness is only noise.
pub(crate) fn observe_error(
    worker: &Worker<'_>,
    case: usize,
    error: &Error,
    plan: &Plan,
    source: RunPurpose,
    sought: &Sought,
) -> Result<()> {
    let prepared = &worker.cases[case];
    // A planted bug may keep a cluster from booting, and a signal or a half-written program certainly
    // does.
    let is_explained =
        prepared.case.expects_planted_bug() || child::is_interrupted() || prepared.programs.have_changed();
    // On a full disk, reading a record can fail in any way, because its files are cut short.
    let is_noise = error.is_accident() || is_disk_full(&worker.journal.directory);
    if is_explained || is_noise || !worker.policy.errors_are_failures {
        return Ok(());
    }

    let run = error.run.as_ref().and_then(|path| RunDir::open(path).ok());
    let needs_run = write(worker, case, of_error(error, plan), run.as_ref(), source, sought)?;
    if let Some(judged) = run.filter(|run| !needs_run && run.findings().exists()) {
        warn(judged.remove());
    }
    Ok(())
}

/// Adds to the occurrences of a run what only the series knows, and journals them.
fn write(
    worker: &Worker<'_>,
    case: usize,
    occurrences: Vec<Occurrence>,
    run: Option<&RunDir>,
    source: RunPurpose,
    sought: &Sought,
) -> Result<bool> {
    let prepared = &worker.cases[case];
    // Replays and the runs of the shrinker are planned from a scenario, which does not know the entry.
    let plan = run.and_then(|run| run.read_plan().ok());
    let fixed = plan.map(|plan| settings::fixed(&plan, &prepared.case.spec)).unwrap_or_default();

    let mut complete = Vec::new();
    for mut found in occurrences {
        found.fixed.extend(fixed.clone());
        for violation in found.violations.iter_mut().filter(|violation| sought.has(&violation.symptom)) {
            violation.regression.clone_from(&sought.regression);
        }

        let mut place = run.and_then(|run| worker.relative(run.path()));
        // A run of a replaced attempt is outside the directory of the series, where no report looks.
        if let (Some(run), None) = (run, &place) {
            let copy = journal::inherited(&found.id);
            warn(examples::copy(run, &found.lead().symptom, &worker.journal.directory.join(&copy)));
            place = Some(copy);
        }
        if found.case.is_empty() {
            found.case.clone_from(&prepared.case.name);
        }
        complete.push(Occurrence { source, run: place, ..found });
    }

    (worker.policy.record)(worker.journal, worker.options, complete, run)
}

/// Whether a symptom counts in a run that was stopped early, which by itself causes most doubts.
pub(super) fn survives_early_end(group: &RunGroup) -> bool {
    group.is_violation() || group.id.symptom.always_counts()
}
