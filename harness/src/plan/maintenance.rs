//! Refuses plans whose maintenance faults ask for something that the system does not promise. A correct system could fail
//! in such a run.

use std::collections::BTreeSet;

use checkers::Consistency;
use checkers::model::Object;
use nemesis::faults::{self, Needs};
use nemesis::schedule::{Schedule, Step};
use nemesis::target::Target;
use systems::System;

use super::Plan;
use crate::error::{Error, Result};
use crate::workload;

/// Checks the changes of version and the restorations of a schedule.
///
/// # Errors
///
/// Returns a usage error that names the fault or the option.
pub(crate) fn check(config: &Plan, schedule: &Schedule, system: &dyn System) -> Result<()> {
    if schedule.needs(Needs::Versions) {
        check_versions(config, schedule, system)?;
    }
    if schedule.needs(Needs::Backups) {
        check_restoration(config, schedule)?;
    }
    Ok(())
}

/// Returns whether the fault of a step changes this part of the cluster.
pub(crate) fn needs(step: &Step, needs: Needs) -> bool {
    faults::find(&step.fault).is_ok_and(|fault| fault.needs == needs)
}

fn removes_members(step: &Step) -> bool {
    needs(step, Needs::Membership) && step.fault != "transfer-leadership"
}

fn check_versions(config: &Plan, schedule: &Schedule, system: &dyn System) -> Result<()> {
    let (Some(first), Some(other)) = (&config.program, &config.other_program) else {
        return Err(Error::usage("change-version: the run has only one version")
            .help("add --other-version VERSION (`harness list versions`) or --other-binary PATH"));
    };
    if first.path == other.path {
        return Err(Error::usage(format!("change-version: both versions are {}", first.version))
            .help("choose the first version with --system NAME@VERSION"));
    }
    system.check(config.nodes, Some(other), &config.settings)?;
    let refusal = |from: &str, to: &str| {
        let reason = system.facts().version_changes.refusal(from, to)?;
        Some(Error::usage(format!(
            "change-version: {} cannot change from {from} to {to}: {reason}",
            system.name()
        )))
    };
    if let Some(error) = refusal(&first.version, &other.version) {
        return Err(error.help("choose other versions with --system and --other-version"));
    }
    let Some(no_way_back) = refusal(&other.version, &first.version) else { return Ok(()) };
    // The nemesis skips a random target that is already upgraded. But a step that names such a node wants a downgrade.
    let changes = || schedule.steps.iter().filter(|step| needs(step, Needs::Versions));
    let mut upgraded = BTreeSet::new();
    if changes().any(|step| matches!(&step.target, Target::Nodes(nodes) if nodes.iter().any(|node| !upgraded.insert(node)))) {
        return Err(no_way_back.help("change each node only once, or choose two releases of one minor version"));
    }
    let mixed_from_ms = changes().map(|step| step.at_ms).min();
    let replaces_nodes = |step: &&Step| removes_members(step) || needs(step, Needs::Backups);
    match schedule
        .steps
        .iter()
        .filter(replaces_nodes)
        .find(|step| Some(step.at_ms + step.duration_ms) > mixed_from_ms)
    {
        Some(step) => Err(no_way_back.help(format!(
            "{} could give upgraded data to a node of the old version; select the faults without it",
            step.fault
        ))),
        None => Ok(()),
    }
}

fn check_restoration(config: &Plan, schedule: &Schedule) -> Result<()> {
    let refuse =
        |reason: String, help: &str| Err(Error::usage(format!("lose-majority: {reason}")).help(help));
    if let Some(step) = schedule.steps.iter().find(|step| removes_members(step) || needs(step, Needs::Disks))
    {
        return refuse(
            format!("a restoration replaces the members and disks that {} changes", step.fault),
            "inject the two faults in separate runs",
        );
    }
    let workload::Workload { name, object, lease, .. } = workload::find(&config.workload)?;
    if matches!(object, Object::Lock | Object::Election | Object::Lease) || lease.is_some() {
        return refuse(
            format!("a backup of the workload {name} contains locks that no client would release"),
            "choose another workload, such as --workload set",
        );
    }
    if config.expectations.consistency != Consistency::Linearizable {
        return refuse(
            "a restoration can be checked only with linearizable operations".to_owned(),
            "choose --workload set, without --consistency",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use systems::Settings;
    use systems::program::Program;

    use crate::plan::{RunConfig, plan};
    use crate::spec::scenario;

    fn config(scenario: &str, [first, other]: [&str; 2]) -> RunConfig {
        let program = |version: &str| {
            Some(Program {
                version: version.into(),
                path: format!("/bin/{}", if version == first { "true" } else { "false" }).into(),
                ..Program::default()
            })
        };
        let mut config = RunConfig::idle("etcd", 3, Settings::default());
        (config.program, config.other_program, config.time_limit_ms) =
            (program(first), program(other), 60_000);
        RunConfig { scenario: Some(scenario::find(scenario).expect("a built-in scenario")), ..config }
    }

    fn refusal(config: &RunConfig) -> String {
        plan(config, 1).expect_err("the plan is refused").message
    }

    #[test]
    fn an_unsupported_downgrade_is_refused() {
        for (scenario, versions) in
            [("rolling-upgrade", ["3.5.30", "3.4.23"]), ("rolling-downgrade", ["3.4.23", "3.5.30"])]
        {
            assert!(refusal(&config(scenario, versions)).contains("cannot change from 3.5.30 to 3.4.23"));
        }
        plan(&config("rolling-upgrade", ["3.4.23", "3.5.30"]), 1).expect("an upgrade is supported");
    }

    #[test]
    fn a_scenario_needs_all_its_changes_and_shows_both_programs() {
        let plan = plan(&config("rolling-downgrade", ["3.5.16", "3.5.30"]), 1).expect("one minor version");
        assert_eq!(plan.expectations.faults[0].times, 6);
        assert!(plan.commands().concat().contains("after a change of version"));
    }

    #[test]
    fn locks_are_not_restored() {
        let mut config = config("first-node-killed", ["3.5.30"; 2]);
        config.workload = "lock".into();
        let step = &mut config.scenario.as_mut().expect("it has a scenario").steps[0];
        (step.fault, step.params) = ("lose-majority".to_owned(), Default::default());
        assert!(refusal(&config).contains("contains locks"), "{}", refusal(&config));
    }
}
