//! Checks that this machine can execute a plan, which may have been drawn on another one.

use nemesis::faults::Needs;
use nemesis::script::Injection;
use sandbox::net::SandboxKind;
use sandbox::os::MissingCapability;
use systems::error::{Error, Result};

use super::Plan;
use crate::spec::faults::machine;

impl Plan {
    /// Fails with the first thing that the plan needs and the machine lacks.
    pub(crate) fn check_machine(&self) -> Result<()> {
        let machine = machine()?;
        let require = |action: &str, missing: Option<&MissingCapability>| match missing {
            Some(missing) => {
                Err(Error::harness(format!("this machine cannot {action}: {missing}")).help(&missing.help))
            }
            None => Ok(()),
        };
        if machine.sandbox.kind == Ok(SandboxKind::Cooperative)
            && self.system().of_each_group().any(|group| group.node.ports.is_empty())
        {
            require(
                &format!("run {}", self.system),
                machine.sandbox.refusals.last().map(|(_, missing)| missing),
            )?;
        }
        if self.system().of_each_group().any(|group| group.node.image.is_some()) {
            require("run a node from an image", machine.images().err().as_ref())?;
        }
        for Injection { fault, .. } in self.schedule.injections() {
            // If no sandbox works, entering it gives the exact error.
            if fault.needs != Needs::Links {
                require(&format!("inject {}", fault.name), machine.missing(fault.needs))?;
            }
        }
        if self.stepped
            && let Some(missing) = machine.missing(Needs::Steps)
        {
            // The faults that only a stepped run has were refused above.
            let help = format!("{}; or test or replay with `--mode real-time`", missing.help);
            return Err(Error::harness(format!("this machine cannot step a run: {missing}")).help(help));
        }
        if !self.tcp.is_default() {
            require("set TCP parameters", machine.missing(Needs::Packets))?;
        }
        Ok(())
    }
}
