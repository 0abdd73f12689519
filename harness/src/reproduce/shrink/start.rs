//! Converts the plan of a failure to the first candidates.

use nemesis::script::{Instruction, Schedule, Script};
use systems::error::{Error, Result};

use super::edit::{Edit, only_last_fault};
use super::trial::Hit;
use super::{ShrinkOptions, edit};
use crate::failures::Reproduction;
use crate::plan::consent::Admitted;
use crate::plan::expectations::recorded;
use crate::plan::{Plan, machine};
use crate::reproduce::scenario::{self, Candidate};
use crate::spec::Mode;

/// Returns the possible first candidates, each in the modes that this machine can run. The largest cut
/// comes first, because it is cheap and saves the most edits, and the whole plan last. Stepped time comes
/// before real time, because a stepped run repeats exactly.
pub(super) fn starts(task: &ShrinkOptions<'_>) -> Result<Vec<Edit>> {
    let whole = candidate(task, task.plan)?;
    let mut modes = vec![(if task.plan.stepped { "stepped" } else { "in real time" }, whole.clone())];
    let stepped = recorded::in_mode(Plan::clone(task.plan), Mode::Stepped);
    if !task.plan.stepped
        && machine::check(&stepped).is_ok()
        && let Ok(candidate) = candidate(task, &stepped)
    {
        modes.insert(0, ("stepped", candidate));
    }
    let mut starts = Vec::new();
    for (about, cut) in cuts(task, &whole) {
        for (mode, candidate) in &modes {
            let candidate = Candidate { options: candidate.options.clone(), ..cut.clone() };
            if candidate == whole || plan_of(task, &candidate).is_ok() {
                starts.push(Edit { about: format!("{about}, {mode}"), removes: None, candidate });
            }
        }
    }
    Ok(starts)
}

/// Guesses which part of the whole plan has caused the failure, the smallest part first.
fn cuts(task: &ShrinkOptions<'_>, whole: &Candidate) -> Vec<(&'static str, Candidate)> {
    let with = |scripts| Candidate { schedule: Schedule(scripts), ..whole.clone() };
    let mut cuts = Vec::new();
    if whole.assertions.is_empty() {
        let scripts = &whole.schedule.0;
        let injection = task.failure.injection;
        let failed = injection.and_then(|number| whole.schedule.script_of(number)).unwrap_or(0);
        let earlier = scripts[..failed].iter().flat_map(Script::injections).count();

        // The faults after the failure have not caused it.
        let mut script = scripts[failed].clone();
        let mut faults = (0..script.len()).filter(|&position| script.fault_at(position).is_some());
        if let Some(next) = faults.nth(injection.map_or(0, |number| number + 1 - earlier)) {
            script.remove(next..);
        }

        if let Some(last) = only_last_fault(&script).map(|last| with(vec![last]))
            && edit::keeps_staging_of(&last, whole)
        {
            cuts.push(("only the last fault", last));
        }

        // The clients wrote data during the earlier scripts. A wait gives them time to do so without
        // those.
        if failed > 0 {
            script.insert(0, Script::new("", [Instruction::Wait(2 * task.plan.election_ms())]));
        }
        cuts.push(("the scenario that failed", with(vec![script.clone()])));

        if failed > 0 {
            // The script may hit its timing window only occasionally, or need a state that the previous
            // script has left.
            let repeated = [vec![scripts[failed - 1].clone()], vec![script; 3]].concat();
            cuts.push(("that scenario, repeated after the one before it", with(repeated)));
        }
    }

    cuts.push(("the whole plan", whole.clone()));
    cuts.dedup_by(|one, other| one.1 == other.1);
    cuts
}

/// Returns a plan as a candidate. Fails if a scenario file cannot give a run on this machine the same
/// options.
fn candidate(task: &ShrinkOptions<'_>, plan: &Plan) -> Result<Candidate> {
    let candidate = Candidate::new(plan, task.failure.symptom.is_assertion());
    let idle = Script::new("no-faults", []);
    if plan_of(task, &Candidate { schedule: Schedule(vec![idle]), ..candidate.clone() })?.options()
        != plan.options()
    {
        return Err(Error::usage("a scenario cannot have the options of this run"));
    }
    Ok(candidate)
}

/// The plan of a trial.
pub(super) fn plan_of(task: &ShrinkOptions<'_>, candidate: &Candidate) -> Result<Admitted<Plan>> {
    scenario::plan_for_shrinking(&candidate.reproduction(task.plan, &candidate.faults()), task.plan)
}

/// What a replay of a candidate must do, given a run in which it has failed. Only the faults that
/// preceded the failure must take effect; later ones are left over from incomplete shrinking.
pub(super) fn reproduction(task: &ShrinkOptions<'_>, candidate: &Candidate, hit: &Hit) -> Reproduction {
    let mut candidate = candidate.clone();
    let source = Candidate::new(task.plan, task.failure.symptom.is_assertion());
    if candidate.schedule != source.schedule || !task.plan.expectations.every_step {
        candidate.waive(&hit.failed_steps);
    }
    Reproduction { seed: hit.seed, ..candidate.reproduction(task.plan, &hit.faults) }
}
