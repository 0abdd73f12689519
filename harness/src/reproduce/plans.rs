//! The plans that `harness replay` runs, with the programs of this checkout.

use std::path::Path;

use systems::error::Result;

use super::local::{LocalSystem, Replacements, localize, programs_for, with_programs};
use super::named::Named;
use super::replay::Sought;
use super::{scenario, settings};
use crate::plan::Plan;
use crate::plan::consent::Admitted;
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
    /// replaces the recorded one.
    pub(crate) fn new(
        named: &Named,
        path: &Path,
        replacements: &Replacements,
        mode: Option<Mode>,
        allows_programs: bool,
    ) -> Result<Self> {
        let (programs, local) = match (&named.record, &named.stored) {
            (Some(record), _) => {
                let recorded = in_mode(record.plan_to_run()?.clone(), mode);
                let (plan, local) = localize(&recorded, path, replacements, allows_programs)?;
                (plan, Some(local))
            }
            (None, Some(stored)) => (programs_for(stored, replacements, allows_programs)?, None),
            (None, None) => unreachable!("a path without a run or a history is the file of a failure"),
        };
        let (targeted, mut sought) = match (&named.stored, named.failures.first()) {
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
        let targeted = with_programs(&in_mode(targeted, mode), &programs)?;
        let recorded = if named.record.is_some() { programs } else { targeted.clone() };
        recorded.check_machine()?;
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

fn in_mode(plan: Plan, mode: Option<Mode>) -> Plan {
    match mode {
        Some(mode) if mode != plan.mode() => plan.in_mode(mode),
        _ => plan,
    }
}
