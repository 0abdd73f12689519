//! The options that make a replay differ from the recorded run.

use checkers::finding::ViolationKind;
use systems::error::Result;

use super::local::Replacements;
use super::replay::Sought;
use crate::plan::consent::Admitted;
use crate::plan::{Kept, Plan, machine, overrides};
use crate::spec::{RunSpec, refuse_unused};

/// Divides the options of `replay` into the programs and the settings. The mode is neither.
///
/// # Errors
///
/// Fails if an option would choose other faults.
pub(crate) fn divide(options: &RunSpec) -> Result<(Replacements, RunSpec)> {
    let of_schedule = [
        ("--faults", options.faults.is_some()),
        ("--scenario", options.scenario.is_some()),
        ("--time-limit", options.time_limit.is_some()),
    ];
    refuse_unused("in a replay, which has the recorded faults", &of_schedule)?;
    let mut settings = RunSpec { mode: None, ..options.clone() };
    Ok((Replacements::take(&mut settings), settings))
}

/// Returns a plan with other settings, in which the sought failure can still show.
pub(crate) fn changed(plan: &Admitted<Plan>, changes: &RunSpec, sought: &Sought) -> Result<Admitted<Plan>> {
    let mut kept = Kept { assertions: Vec::new(), outages: false };
    for symptom in &sought.symptoms {
        match symptom.kind.parse() {
            Ok(ViolationKind::OutOfBounds) => kept.assertions.push(symptom.message.clone()),
            Ok(kind) => kept.outages |= kind.is_lack_of_progress(),
            Err(_) => {}
        }
    }
    let changed = overrides::apply(plan, changes, &kept)?;
    machine::check(&changed)?;
    plan.admit(changed)
}
