//! The plans that `harness replay` runs, with the programs of this checkout.

use std::path::Path;

use systems::error::Result;

use super::local::{LocalSystem, Replacements, calibrated_here, localize, programs_for, with_programs};
use super::named::Named;
use super::replay::Sought;
use super::{scenario, settings};
use crate::plan::consent::Admitted;
use crate::plan::expectations::recorded;
use crate::plan::{FaultSource, Plan, Planner, machine};
use crate::run::calibrate::measure_for;
use crate::spec::{Mode, RunSpec};

pub(crate) struct Plans {
    /// The plan of the first replay.
    pub recorded: Admitted<Plan>,
    /// The plan of the other ones, which aims at the failure.
    pub targeted: Admitted<Plan>,
    pub sought: Sought,
    /// How the programs differ from those of the record, if there is one.
    pub local: Option<LocalSystem>,
}

impl Plans {
    /// Returns the plans for a record, for the file of a failure, or for an example that has both. `mode`
    /// replaces the recorded one. Without it, stepped plans fall back to real time where they must.
    pub(crate) fn new(
        named: &Named,
        path: &Path,
        replacements: &Replacements,
        mode: Option<Mode>,
        allows_programs: bool,
        results: &Path,
    ) -> Result<Self> {
        let (mut programs, local) = match (&named.record, &named.stored) {
            (Some(record), _) => {
                let recorded = in_mode(record.plan_to_run()?.clone(), mode)?;
                let (plan, local) = localize(&recorded, path, replacements, allows_programs)?;
                (plan, Some(local))
            }
            (None, Some(stored)) => {
                let programs = programs_for(stored, replacements, allows_programs)?;
                let plan = scenario::plan(&stored.reproduction, &programs)?;
                (with_measurement(&programs, &plan, results)?, None)
            }
            (None, None) => unreachable!("a path without a run or a history is the file of a failure"),
        };

        let was_stepped = named.stored.as_ref().map_or_else(
            || named.record.as_ref().and_then(|record| record.plan.as_ref()).is_some_and(|plan| plan.stepped),
            |stored| scenario::is_stepped(&stored.reproduction),
        );
        if was_stepped && mode.is_none() {
            programs = calibrated_here(&programs, results)?;
        }

        let (mut targeted, mut sought) = match (&named.stored, named.failures.first()) {
            (Some(stored), _) => {
                let plan = scenario::plan(&stored.reproduction, &programs)?;
                (Plan::clone(&plan), Sought::in_scenario(stored.symptoms(), &plan))
            }
            (None, Some(first)) => {
                (first.plan.clone(), Sought { faults: first.occurrence.faults.clone(), ..Sought::default() })
            }
            (None, None) => (Plan::clone(&programs), Sought::default()),
        };
        for failure in &named.failures {
            sought.symptoms.extend(failure.occurrence.symptoms());
        }

        targeted.calibration.clone_from(&programs.calibration);
        let targeted = with_programs(&in_mode(targeted, mode)?, &programs)?;

        // A record may have faults that this machine lacks, although its failure does not need them.
        let runs_record = named.record.is_some() && machine::check(&programs).is_ok();
        let recorded = if runs_record { programs } else { targeted.clone() };
        sought.has_other_mode = targeted.stepped != was_stepped && !sought.symptoms.is_empty();
        Ok(Self { recorded, targeted, sought, local })
    }

    /// Gives the plans other settings. Returns them as they were, for a control.
    pub(crate) fn change(&mut self, changes: &RunSpec) -> Result<Self> {
        let recorded = settings::changed(&self.recorded, changes, &self.sought)?;
        let targeted = settings::changed(&self.targeted, changes, &self.sought)?;
        let changed = Self { recorded, targeted, sought: self.sought.clone(), local: self.local.take() };
        Ok(std::mem::replace(self, changed))
    }
}

/// Adds what a scenario file lacks and a record has: the measured timers, if the `plan` depends on them.
fn with_measurement(programs: &Admitted<Plan>, plan: &Plan, results: &Path) -> Result<Admitted<Plan>> {
    let mut given = RunSpec { other_version: None, ..scenario::programs_of(programs) };
    given.cluster.election_timeout = plan.options().cluster.election_timeout;
    given.cluster.param = plan.options().cluster.param;
    let Ok(planner) = Planner::with_programs(programs, &given, FaultSource::NONE) else {
        return Ok(programs.clone());
    };

    let mut measured = Plan::clone(programs);
    measured.calibration.measured = measure_for(&planner, plan, results)?;
    programs.admit(measured)
}

fn in_mode(plan: Plan, mode: Option<Mode>) -> Result<Plan> {
    match mode {
        Some(mode) if mode == plan.mode() => Ok(plan),
        Some(mode) => Ok(recorded::in_mode(plan, mode)),
        None => machine::adapt(plan),
    }
}
