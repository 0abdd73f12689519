//! Converts the plan of a failure to the first candidates.

use nemesis::script::{Instruction, Schedule, Script};
use systems::error::{Error, Result};

use super::ShrinkOptions;
use super::edit::{Edit, only_last_fault};
use super::trial::Hit;
use crate::failures::Reproduction;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::reproduce::scenario::{self, Candidate};
use crate::spec::Mode;

impl ShrinkOptions<'_> {
    /// Returns the possible first candidates, each in the modes that this machine can run. The largest cut
    /// comes first, because it is cheap and saves the most edits, and the whole plan last. Stepped time comes
    /// before real time, because a stepped run repeats exactly.
    pub(super) fn starts(&self) -> Result<Vec<Edit>> {
        let whole = self.candidate(self.plan)?;
        let mut modes = vec![(if self.plan.stepped { "stepped" } else { "in real time" }, whole.clone())];
        let stepped = Plan::clone(self.plan).in_mode(Mode::Stepped);
        if !self.plan.stepped
            && stepped.check_machine().is_ok()
            && let Ok(candidate) = self.candidate(&stepped)
        {
            modes.insert(0, ("stepped", candidate));
        }
        let mut starts = Vec::new();
        for (about, cut) in self.cuts(&whole) {
            for (mode, candidate) in &modes {
                let candidate = Candidate { options: candidate.options.clone(), ..cut.clone() };
                if candidate == whole || self.plan_of(&candidate).is_ok() {
                    starts.push(Edit { about: format!("{about}, {mode}"), removes: None, candidate });
                }
            }
        }
        Ok(starts)
    }

    /// Guesses which part of the whole plan has caused the failure, the smallest part first.
    fn cuts(&self, whole: &Candidate) -> Vec<(&'static str, Candidate)> {
        let with = |scripts| Candidate { schedule: Schedule(scripts), ..whole.clone() };
        let mut cuts = Vec::new();
        if whole.assertions.is_empty() {
            let scripts = &whole.schedule.0;
            let injection = self.failure.injection;
            let failed = injection.and_then(|number| whole.schedule.script_of(number)).unwrap_or(0);
            let earlier = scripts[..failed].iter().flat_map(Script::injections).count();

            // The faults after the failure have not caused it.
            let mut script = scripts[failed].clone();
            let mut faults =
                (0..script.steps.len()).filter(|&step| matches!(script.steps[step], Instruction::Inject(_)));
            if let Some(next) = faults.nth(injection.map_or(0, |number| number + 1 - earlier)) {
                script.steps.truncate(next);
            }

            if let Some(last) = only_last_fault(&script).map(|last| with(vec![last]))
                && last.keeps_staging_of(whole)
            {
                cuts.push(("only the last fault", last));
            }

            // The clients wrote data during the earlier scripts. A wait gives them time to do so without
            // those.
            if failed > 0 {
                script.steps.insert(0, Instruction::Wait(2 * self.plan.election_ms()));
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
    fn candidate(&self, plan: &Plan) -> Result<Candidate> {
        let candidate = Candidate::new(plan, self.failure.symptom.is_assertion());
        let idle = Script { name: "no-faults".to_owned(), ..Script::default() };
        if self.plan_of(&Candidate { schedule: Schedule(vec![idle]), ..candidate.clone() })?.options()
            != plan.options()
        {
            return Err(Error::usage("a scenario cannot have the options of this run"));
        }
        Ok(candidate)
    }

    /// The plan of a trial. Its steps may fail, because an edit may remove the event for which a line waits.
    pub(super) fn plan_of(&self, candidate: &Candidate) -> Result<Admitted<Plan>> {
        let admitted = scenario::plan(&candidate.reproduction(self.plan, &candidate.faults()), self.plan)?;
        let mut plan = Plan::clone(&admitted);
        plan.expectations.every_step = false;
        admitted.admit(plan)
    }

    /// What a replay of a candidate must do, given a run in which it has failed. Only the faults that
    /// preceded the failure must take effect; later ones are left over from incomplete shrinking.
    pub(super) fn reproduction(&self, candidate: &Candidate, hit: &Hit) -> Reproduction {
        let mut candidate = candidate.clone();
        let source = Candidate::new(self.plan, self.failure.symptom.is_assertion());
        if candidate.schedule != source.schedule || !self.plan.expectations.every_step {
            candidate.waive(&hit.failed_steps);
        }
        Reproduction { seed: hit.seed, ..candidate.reproduction(self.plan, &hit.faults) }
    }
}
