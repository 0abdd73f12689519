//! Checks that this machine can execute a plan, which may have been drawn on another one.

use std::path::Path;

use nemesis::faults::{self, Needs};
use nemesis::net::SandboxKind;

use super::Plan;
use crate::error::{Error, Result};
use crate::spec::faults::machine;

impl Plan {
    /// Fails with the first thing that the plan needs and the machine lacks. `tun` is the TUN device.
    pub(crate) fn check_machine(&self, tun: &Path) -> Result<()> {
        if self.simulation.is_some() {
            return Ok(());
        }
        let machine = machine(tun)?;
        let faults = self.schedule.steps.iter().filter_map(|step| faults::find(&step.fault).ok());
        // If no sandbox works, entering it gives the exact error.
        let mut needed = Vec::from_iter(
            faults
                .filter(|fault| fault.needs != Needs::Links)
                .map(|fault| (fault.needs, format!("inject {}", fault.name))),
        );
        needed.extend((self.speed() > 1).then(|| (Needs::Clocks, "speed up clocks".to_owned())));
        needed.extend((!self.tcp.is_default()).then(|| (Needs::Packets, "set TCP parameters".to_owned())));
        let mut lack = needed.into_iter().find_map(|(needs, action)| Some((action, machine.missing(needs)?)));
        let system = systems::of(&self.system, self.described.as_ref())?;
        if machine.sandbox.kind == Ok(SandboxKind::Cooperative) && system.facts().proxied_ports.is_empty() {
            lack =
                machine.sandbox.refusals.last().map(|(_, missing)| (format!("run {}", self.system), missing));
        }
        let Some((action, missing)) = lack else { return Ok(()) };
        Err(Error::harness(format!("this machine cannot {action}: {missing}")).help(&missing.help))
    }
}
