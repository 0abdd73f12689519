//! Converts the plan of a failure to the first candidates, and a candidate back to a plan.
//!
//! Each candidate is written as a scenario file and planned from that text, so the result is exactly what was tested. It keeps
//! the options, limits and exceptions of the original, so a correct system passes it.

use nemesis::faults::Needs;
use nemesis::script::{Instruction, Schedule, Script};
use systems::program::Program;

use super::edit::{Candidate, Edit, only_last_fault};
use super::{FILE, ShrinkOptions};
use crate::error::{Error, Result};
use crate::plan::{FaultSource, Plan, Planner};
use crate::reproduce::local::was_given;
use crate::spec::{Mode, RunSpec, SYSTEM, scenario};

impl ShrinkOptions<'_> {
    /// Returns the possible first candidates, each in the modes that this machine can run. The largest cut comes first, because
    /// it is cheap and saves the most edits, and the whole plan last.
    pub(super) fn starts(&self) -> Result<Vec<Vec<Edit>>> {
        let whole = self.candidate(self.plan)?;
        let mut modes = vec![(if self.plan.stepped { "stepped" } else { "in real time" }, whole.clone())];
        // A stepped failure stays stepped, because its replays repeat the order of events.
        let stepped = Plan::clone(self.plan).in_mode(Mode::Stepped);
        if !self.plan.stepped
            && stepped.check_machine().is_ok()
            && let Ok(candidate) = self.candidate(&stepped)
        {
            modes.push(("stepped", candidate));
        }
        let mut starts = Vec::new();
        for (about, cut) in self.cuts(&whole) {
            let mut edits = Vec::new();
            for (mode, candidate) in &modes {
                let candidate = Candidate { options: candidate.options.clone(), ..cut.clone() };
                if candidate == whole || self.plan_of(&candidate).is_ok() {
                    edits.push(Edit { about: format!("{about}, {mode}"), removes: None, candidate });
                }
            }
            if !edits.is_empty() {
                starts.push(edits);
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
            if let Some(last) = only_last_fault(&script) {
                cuts.push(("only the last fault", with(vec![last])));
            }
            // The clients wrote data during the earlier scripts. A wait gives them time to do so without those.
            if failed > 0 {
                script.steps.insert(0, Instruction::Wait(2 * self.plan.settings.election_ms));
            }
            cuts.push(("the scenario that failed", with(vec![script.clone()])));
            if failed > 0 {
                // The script may hit its timing window only occasionally, or need a state that the previous script has left.
                let repeated = [vec![scripts[failed - 1].clone()], vec![script; 3]].concat();
                cuts.push(("that scenario, repeated after the one before it", with(repeated)));
            }
        }
        cuts.push(("the whole plan", whole.clone()));
        cuts.dedup_by(|one, other| one.1 == other.1);
        cuts
    }

    /// Returns a plan as a candidate. Fails if a scenario file cannot give a run on this machine the same options.
    fn candidate(&self, plan: &Plan) -> Result<Candidate> {
        let idle = Script { name: "no-faults".to_owned(), ..Script::default() };
        let mut candidate = Candidate {
            options: plan.options().to_settings(),
            nodes: plan.nodes,
            schedule: Schedule(vec![idle]),
            assertions: Vec::new(),
        };
        let has_options =
            |candidate: &Candidate| self.plan_of(candidate).map(|own| own.options() == plan.options());
        if !has_options(&candidate)? {
            return Err(Error::usage("a scenario cannot have the options of this run"));
        }
        // The file names only what differs from the defaults.
        for option in candidate.options.clone() {
            let mut shorter = candidate.clone();
            shorter.options.retain(|other| *other != option);
            if has_options(&shorter).unwrap_or(false) {
                candidate = shorter;
            }
        }
        if !plan.schedule.0.is_empty() {
            candidate.schedule = plan.schedule.clone();
        }
        // In the original run, the clients continued after the last script until the time limit. Make that time an explicit
        // wait.
        if let rest_ms @ 2.. = plan.time_limit_ms.saturating_sub(plan.schedule.length_ms(0))
            && let Some(last) = candidate.schedule.0.last_mut()
        {
            last.steps.extend([Instruction::Heal([].into()), Instruction::Wait(rest_ms)]);
        }
        // Make the lines optional. An edit or a fix may remove the event for which a line waits, and the run must then still be
        // valid.
        for step in candidate.schedule.0.iter_mut().flat_map(|script| &mut script.steps) {
            *step = step.clone().optional();
        }
        if self.failure.first_symptom().is_assertion() {
            candidate
                .assertions
                .extend(plan.expectations.bounds.iter().filter(|bound| bound.is_asserted).cloned());
        }
        Ok(candidate)
    }

    /// The options that go on the command line and not into the scenario file: the system and its programs, which a file cannot
    /// name, and the planted bug, without which the file is a regression test.
    pub(super) fn command_line(&self, candidate: &Candidate) -> RunSpec {
        let plan = self.plan;
        let path = |program: &Program| program.path.display().to_string();
        let mut system = plan.system().file.selector();
        let mut spec = RunSpec::default();
        match &plan.program {
            Some(program) if program.package.is_some() => system += &format!("@{}", program.version),
            Some(program) if was_given(plan, program) => spec.cluster.binary = Some(path(program)),
            _ => {}
        }
        if candidate.schedule.needs(Needs::Versions)
            && let Some(other) = &plan.other_program
        {
            spec.other_version =
                Some(if other.package.is_some() { other.version.clone() } else { path(other) });
        }
        spec.cluster.system = (system != SYSTEM).then_some(system);
        spec.cluster.bug.clone_from(&plan.settings.bug);
        spec
    }

    /// Plans a candidate from its text, as `harness test --scenario` would.
    pub(super) fn plan_of(&self, candidate: &Candidate) -> Result<Plan> {
        let original = self.plan;
        let source = FaultSource::Named(scenario::read(FILE, &candidate.to_toml())?);
        let mut plan =
            Planner::with_programs(original, &self.command_line(candidate), source)?.plan(original.seed)?;
        // By default, a scenario file is checked more strictly than drawn faults. Keep the rules of the original run.
        plan.expectations.exceptions.clone_from(&original.expectations.exceptions);
        plan.expectations.majority_service = original.expectations.majority_service.clone();
        Ok(plan)
    }
}
