//! Draws the plan of one run of a case.

use nemesis::faults::{FAULTS, Fault};
use rand::RngExt;
use rand::seq::IteratorRandom;
use systems::error::Result;

use super::occurrences;
use super::prepare::PreparedCase;
use super::worker::{RunJob, Worker};
use crate::failures::Saved;
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner, RandomStream, Trial};
use crate::reproduce::replay::Sought;
use crate::reproduce::shrink::includes;
use crate::results::symptom::system_of;
use crate::run::calibrate::Calibrated;
use crate::search::{Queue, Search};
use crate::series::kinds::Pairing;

/// Draws the plan of a run. A search takes its scripts from `queue`.
pub(super) fn plan(worker: &Worker<'_>, job: &RunJob, queue: Option<&Queue>) -> Result<Admitted<Plan>> {
    let prepared = &worker.cases[job.case];
    let base = &prepared.planner()?.base;
    let plan = match prepared.search.as_ref().zip(queue) {
        Some((search, queue)) => plan_of_search(worker, search, queue, &system_of(base), job.seed)?,
        None => plan_among_sides(worker, job)?,
    };
    base.admit(Plan { case: Some(prepared.case.name.clone()), ..plan })
}

/// The search does without the [omitted faults](omitted_faults) if it has any script that can.
fn plan_of_search(
    worker: &Worker<'_>,
    search: &Search,
    queue: &Queue,
    system: &str,
    seed: u64,
) -> Result<Plan> {
    let omitted =
        omitted_faults(&worker.journal.observations().saved, system, &worker.journal.header.label, seed);
    if !omitted.is_empty() {
        let search = search.omitting(omitted);
        let batch = search.next_batch(queue);
        if !batch.visits.is_empty() {
            return search.plan_batch(&batch, seed);
        }
    }
    search.plan_batch(&search.next_batch(queue), seed)
}

/// Cases whose counters are compared get the same schedule, so that a difference comes from their
/// settings and not from different faults.
fn plan_among_sides(worker: &Worker<'_>, job: &RunJob) -> Result<Plan> {
    let prepared = &worker.cases[job.case];
    let retimed = retimed_planner(worker, job)?;
    let planner = retimed.as_ref().unwrap_or(prepared.planner()?);

    let is_paired = |other: &&PreparedCase| match prepared.conduct.pairing {
        Pairing::None => false,
        Pairing::WithinSystem => other.case.spec.cluster.system == prepared.case.spec.cluster.system,
        Pairing::Strict => true,
    };
    let paired = worker.cases[worker.cases_of(prepared.case.entry)].iter().filter(is_paired);
    let sides: Vec<_> =
        paired.flat_map(PreparedCase::planner).filter(|side| planner.has_same_faults(side)).collect();

    let drawn = match worker.entry(job.case).test().and_then(|test| test.control.as_ref()) {
        Some(control) if job.is_control => crate::plan::control::plan(planner, control, job.seed)?,
        _ => planner.plan_among(&sides, job.seed, &prepared.conduct.purpose)?,
    };
    Ok(Plan { test: prepared.conduct.test.clone(), ..drawn })
}

/// The planner of a run that has [another timeout](Planner::with_timeout) than its case, if that is
/// possible.
fn retimed_planner(worker: &Worker<'_>, job: &RunJob) -> Result<Option<Planner>> {
    let usual = worker.cases[job.case].planner()?;
    let Some(mut planner) = usual.with_timeout(job.timeout) else { return Ok(None) };

    // Without faults of its own, the trial needs no faulty disks, so one serves all tests.
    let mut faultless = planner.clone();
    faultless.source = FaultSource::NONE;
    let Calibrated { calibration, failures, .. } =
        worker.calibrator.lock().calibrate(&faultless, &[Trial::Stepping])?;
    for ran in failures.iter().flatten() {
        occurrences::observe(worker, job.case, ran, &Sought::default())?;
    }
    // The description must not come to count where a measurement has replaced it.
    let is_unmeasured = calibration.measured.is_none() && usual.base.measured().is_some();
    if is_unmeasured || calibration.obstacle(Trial::Stepping).is_some() {
        return Ok(None);
    }
    planner.calibrate(calibration)?;
    Ok(Some(planner))
}

/// Returns the faults that the run of a search with this seed does without. In a drawn half of the runs,
/// these are one fault of each acceptance, and all that include it. No acceptance with faults can then match,
/// so a second bug with the same symptom is reported.
pub(crate) fn omitted_faults(saved: &Saved, system: &str, tonight: &str, seed: u64) -> Vec<&'static str> {
    let rng = &mut nemesis::Rng::new(Plan { seed, ..Plan::default() }.seed_of(RandomStream::Omissions), 0);
    let mut omitted = Vec::new();
    if rng.random() {
        return omitted;
    }
    for (_, acceptance) in &saved.acceptances {
        if acceptance.system == system
            && acceptance.expired(tonight).is_none()
            && let Some(required) = acceptance.faults.iter().choose(rng)
        {
            let counts_as_required =
                |fault: &&&Fault| includes(fault.name, required) || (required == "kill" && fault.takes_down);
            omitted.extend(FAULTS.iter().filter(counts_as_required).map(|fault| fault.name));
        }
    }
    omitted
}
