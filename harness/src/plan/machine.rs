//! Checks that this machine can execute a plan, which may have been drawn on another one.

use nemesis::faults::Needs;
use nemesis::script::Injection;
use sandbox::net::SandboxKind;
use sandbox::os::MissingCapability;
use systems::error::{Error, Result};

use super::{Plan, Trial};
use crate::plan::expectations::recorded;
use crate::spec::Mode;
use crate::spec::faults::machine;

/// Returns a stepped plan in real time, if that is the only way in which it can run here.
pub(crate) fn adapt(plan: Plan) -> Result<Plan> {
    let can_step =
        machine()?.missing(Needs::Steps).is_none() && plan.calibration.obstacle(Trial::Stepping).is_none();
    if !plan.stepped || can_step || plan.needs_stepping() {
        return Ok(plan);
    }
    Ok(recorded::in_mode(plan, Mode::RealTime))
}

/// Fails with the first thing that the plan needs and the machine lacks.
pub(crate) fn check(plan: &Plan) -> Result<()> {
    let machine = machine()?;
    let require = |action: &str, missing: Option<&MissingCapability>| match missing {
        Some(missing) => Err(Error::harness(format!("this machine cannot {action}: {missing}"))
            .help(format!("{}{}", missing.help, or_as_root()))),
        None => Ok(()),
    };

    if machine.sandbox.kind == Ok(SandboxKind::Cooperative)
        && plan.system().of_each_group().any(|group| group.node.ports.is_empty())
    {
        require(
            &format!("run {}", plan.system),
            machine.sandbox.refusals.last().map(|(_, missing)| missing),
        )?;
    }
    if plan.system().of_each_group().any(|group| group.node.image.is_some()) {
        require("run a node from an image", machine.images().err().as_ref())?;
    }

    for Injection { fault, .. } in plan.schedule.injections() {
        // If no sandbox works, entering it gives the exact error.
        if fault.needs != Needs::Links {
            let which = match fault.needs {
                Needs::Steps | Needs::Threads if machine.missing(Needs::Steps).is_some() => {
                    ", which needs a stepped run"
                }
                Needs::Disks => ", which needs a faulty disk",
                _ => "",
            };
            require(&format!("inject {}{which}", fault.name), machine.missing(fault.needs))?;
        }
    }

    if plan.stepped
        && let Some(missing) = machine.missing(Needs::Steps)
    {
        // The faults that only a stepped run has were refused above.
        let help = format!("{}; or test or replay with `--mode real-time`{}", missing.help, or_as_root());
        return Err(Error::harness(format!("this machine cannot step a run: {missing}")).help(help));
    }
    if !plan.tcp.is_default() {
        require("set TCP parameters", machine.missing(Needs::Packets))?;
    }

    Ok(())
}

/// The end of a help text: this command for root, unless root has started it.
fn or_as_root() -> String {
    crate::os::sudo_command().map(|command| format!("\nas root: {command}")).unwrap_or_default()
}

/// Says why a plan that was stepped takes place in real time here.
pub(crate) fn fallback_notice(subject: &str, plan: &Plan) -> Result<String> {
    let reason = match (machine()?.missing(Needs::Steps), plan.calibration.obstacle(Trial::Stepping)) {
        (None, Some(obstacle)) => format!("{} cannot be stepped here: {obstacle}", plan.system),
        _ => "this machine or user cannot step a run (see `harness doctor`)".to_owned(),
    };
    Ok(format!("{subject} in real time, because {reason}"))
}
