//! Computes whether a scenario is possible, from the description, the options and the machine.
//!
//! The answer does not depend on a seed. A scenario is possible if each required line has an alternative
//! whose fault is allowed and whose nodes exist. `scenarios.rs` applies the same test to the alternatives
//! that it draws, so it finds one for each line.

use nemesis::faults::{FAULTS, Fault};
use nemesis::script::{Injection, Instruction, Line, Schedule, Script};
use nemesis::targets::{ANY_GROUP, Target};
use systems::error::{Error, Result};

use super::context::{ChosenBy, ScheduleContext};
use super::validate::check_targets;
use super::{crash_points, maintenance, scenarios};
use crate::spec::scenario::Scenario;

/// Fails with the reason why the scenario is not possible.
pub(crate) fn check_scenario(
    context: &ScheduleContext<'_>,
    scenario: &Scenario,
    chosen: ChosenBy,
) -> Result<()> {
    let mut outline = Script::default();
    for lines in &scenario.lines {
        outline.extend(first_possible(context, scenario, lines, chosen)?);
    }
    // The rules for changes of version also depend on the order of the lines.
    maintenance::check(context.plan, &Schedule(vec![outline]), context.plan.system())
}

/// Returns the first possible alternative of a line; `None` if the line needs no particular instruction.
fn first_possible(
    context: &ScheduleContext<'_>,
    scenario: &Scenario,
    lines: &[Line],
    chosen: ChosenBy,
) -> Result<Option<Instruction>> {
    let chosen = chosen.among(lines);
    let mut found = Err(Error::usage("no fault is possible"));
    for line in lines {
        found = match line {
            Line::Optional(fault) if fault.is_fault() => Ok(None),
            Line::CrashPoint(target) => {
                first_possible(context, scenario, &crash_points::lines(0, target), chosen)
            }
            Line::Any(target) if !FAULTS.iter().any(|fault| can_be_any(context, fault, target.as_ref())) => {
                continue;
            }
            // No rule depends on the value of a range, so any value will do.
            _ => match line.draw(context.plan.timers(), &mut nemesis::Rng::new(0, 0)) {
                Some(step) => check_step(context, scenario, &step, chosen).map(|()| Some(step)),
                None => Ok(None),
            },
        };
        if found.is_ok() {
            break;
        }
    }
    found
}

/// Checks one instruction, with each definition of the scenario's roles and each group for `any`.
pub(super) fn check_step(
    context: &ScheduleContext<'_>,
    scenario: &Scenario,
    step: &Instruction,
    chosen: ChosenBy,
) -> Result<()> {
    if matches!(step, Instruction::Wait(_) | Instruction::Heal(_)) {
        return Ok(());
    }
    if let Some(reason) = context.why_wait_cannot_succeed(step)
        && let Instruction::Until(condition, _) = step
    {
        return Err(Error::usage(format!("`until {condition}` cannot succeed: {reason}")));
    }

    if let Instruction::Inject(Injection { fault, params, .. }) = step {
        context
            .allows(fault, params, chosen)
            .map_err(|error| error.within(format!("{} cannot be injected", fault.name)))?;
    }

    let topology = context.plan.topology();
    let groups = &topology.0[1..];
    let definitions = scenario.roles.values().map(|choice| choice.0.len()).max().unwrap_or(1);
    for nth in 0..definitions.max(groups.len()) {
        let mut script = Script::new("", [step.clone()]);
        for (name, choice) in &scenario.roles {
            script.roles.insert(name.clone(), choice.0[nth % choice.0.len()].clone());
        }

        if !context.shows_leader {
            scenarios::adapt_to_unknown_leader(context, &mut script, chosen)?;
        }
        if !groups.is_empty() {
            set_group(&mut script, &groups[nth % groups.len()].name);
        }
        check_targets(&script, &topology)?;
    }

    Ok(())
}

/// Whether the line `any`, with this target, may stand for the fault.
pub(super) fn can_be_any(context: &ScheduleContext<'_>, fault: &Fault, target: Option<&Target>) -> bool {
    let targets = context.targets(fault);
    let fits = match target {
        Some(target) => targets.contains(&Target::One) && fault.parse_target(&target.to_string()).is_ok(),
        None => !targets.is_empty(),
    };
    fits && context.suits_any_script(fault)
}

/// Replaces the group `any` by this one in all lines.
pub(super) fn set_group(script: &mut Script, group: &str) {
    for target in script.targets_mut() {
        if let Target::InGroup(_, name) = target
            && name == ANY_GROUP
        {
            group.clone_into(name);
        }
    }
}
