//! Refuses plans whose changes of version ask for something that the system does not promise,
//! such as an unsupported downgrade. A correct system could fail in such a run, which would be a false alarm.

use std::collections::BTreeSet;

use nemesis::faults::Needs;
use nemesis::script::{Injection, Instruction, Schedule};
use nemesis::targets::Target;
use systems::System;
use systems::error::{Error, Result};

use super::Plan;

/// Checks the changes of version in a schedule.
///
/// # Errors
///
/// Returns a usage error that names the fault or the option.
pub(crate) fn check(config: &Plan, schedule: &Schedule, system: &System) -> Result<()> {
    if !schedule.needs(Needs::Versions) {
        return Ok(());
    }

    let (Some(first), Some(other)) = (&config.program, &config.other_program) else {
        return Err(Error::usage("change-version: the run has only one version")
            .help("add --other-version VERSION (`harness list versions`), or the path of its program"));
    };
    if first.path == other.path {
        return Err(Error::usage(format!("change-version: both versions are {}", first.version))
            .help("choose the first version with --system NAME@VERSION"));
    }
    system.check(config.nodes, Some(other), &config.settings)?;

    let refusal = |from: &str, to: &str| {
        let reason = system.version_changes.refusal(from, to)?;
        Some(Error::usage(format!(
            "change-version: {} cannot change from {from} to {to}: {reason}",
            system.name
        )))
    };
    if let Some(error) = refusal(&first.version, &other.version) {
        return Err(error.help("choose other versions with --system and --other-version"));
    }
    let Some(no_way_back) = refusal(&other.version, &first.version) else { return Ok(()) };

    // The upgrade is one-way, so the schedule must never imply a downgrade. The nemesis skips a random target
    // that is already upgraded, but a line that names such a node would change it back.
    let mut upgraded = BTreeSet::new();
    let mut is_mixed = false;
    for script in &schedule.0 {
        // The last fault that replaces the data of a node, while it is in force.
        let mut replacing = None;
        for step in script.steps() {
            match step {
                Instruction::Inject(Injection { fault, target, .. }) if fault.needs == Needs::Versions => {
                    is_mixed = true;
                    if let Target::Nodes(nodes) = target
                        && !nodes.iter().all(|node| upgraded.insert(node))
                    {
                        return Err(no_way_back.help(
                            "change each node only once, or choose two releases of one minor version",
                        ));
                    }
                }
                Instruction::Inject(Injection { fault, .. }) if fault.removes_members() => {
                    replacing = Some(fault.name);
                }
                Instruction::Heal(numbers) if numbers.is_empty() => replacing = None,
                _ => {}
            }

            if is_mixed && let Some(fault) = replacing {
                return Err(no_way_back.help(format!("{fault} could give upgraded data to a node of the old version; select the faults without it")));
            }
        }
    }

    Ok(())
}
