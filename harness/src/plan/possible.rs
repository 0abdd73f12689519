//! Computes whether a scenario is possible, from the description, the options and the machine.
//!
//! The answer does not depend on a seed. A scenario is possible if each required line has an alternative
//! whose fault is allowed and whose nodes exist. `scenarios.rs` applies the same test to the alternatives
//! that it draws, so it finds one for each line.

use evidence::Observable;
use nemesis::faults::{FAULTS, Fault, PAUSE, Params};
use nemesis::script::{Condition, Injection, Instruction, Line, Schedule, Script};
use nemesis::targets::{ANY_GROUP, Target};
use systems::error::{Error, Result};

use super::context::{ChosenBy, ScheduleContext};
use super::validate::check_targets;
use super::{crash_points, maintenance};
use crate::spec::scenario::Scenario;

impl ScheduleContext<'_> {
    /// Fails with the reason why the scenario is not possible.
    pub(crate) fn check_scenario(&self, scenario: &Scenario, chosen: ChosenBy) -> Result<()> {
        let mut outline = Script::default();
        for lines in &scenario.lines {
            outline.steps.extend(self.first_possible(scenario, lines, chosen)?);
        }
        // The rules for changes of version also depend on the order of the lines.
        maintenance::check(self.plan, &Schedule(vec![outline]), self.plan.system())
    }

    /// Returns the first possible alternative of a line; `None` if the line needs no particular instruction.
    fn first_possible(
        &self,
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
                    self.first_possible(scenario, &crash_points::lines(0, target), chosen)
                }
                Line::Any(target) if !FAULTS.iter().any(|fault| self.can_be_any(fault, target.as_ref())) => {
                    continue;
                }
                // No rule depends on the value of a range, so any value will do.
                _ => match line.draw(self.plan.timers(), &mut nemesis::Rng::new(0, 0)) {
                    Some(step) => self.check_step(scenario, &step, chosen).map(|()| Some(step)),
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
    pub(super) fn check_step(&self, scenario: &Scenario, step: &Instruction, chosen: ChosenBy) -> Result<()> {
        if matches!(step, Instruction::Wait(_) | Instruction::Heal(_)) {
            return Ok(());
        }
        if let Some(reason) = self.why_wait_cannot_succeed(step)
            && let Instruction::Until(condition, _) = step
        {
            return Err(Error::usage(format!("`until {condition}` cannot succeed: {reason}")));
        }

        if let Instruction::Inject(Injection { fault, params, .. }) = step {
            self.allows(fault, params, chosen)
                .map_err(|error| error.within(format!("{} cannot be injected", fault.name)))?;
        }

        let topology = self.plan.topology();
        let groups = &topology.0[1..];
        let definitions = scenario.roles.values().map(|choice| choice.0.len()).max().unwrap_or(1);
        for nth in 0..definitions.max(groups.len()) {
            let mut script = Script { steps: vec![step.clone()], ..Script::default() };
            for (name, choice) in &scenario.roles {
                script.roles.insert(name.clone(), choice.0[nth % choice.0.len()].clone());
            }

            if !self.shows_leader {
                self.adapt_to_unknown_leader(&mut script, chosen)?;
            }
            if !groups.is_empty() {
                set_group(&mut script, &groups[nth % groups.len()].name);
            }
            check_targets(&script, &topology)?;
        }

        Ok(())
    }

    /// Returns why this step waits for an event that cannot occur in the run, or that nothing would show.
    pub(crate) fn why_wait_cannot_succeed(&self, step: &Instruction) -> Option<&'static str> {
        let Instruction::Until(condition, _) = step else { return None };
        let expected = &self.plan.expectations;
        match condition {
            Condition::CaughtUp if !expected.shown.contains(Observable::Status) => {
                Some("it needs `actions.status` in a description")
            }
            Condition::SteppedDown if !expected.raft.is_some_and(|raft| raft.check_quorum) => {
                Some("it needs CheckQuorum")
            }
            Condition::ReadBack if !self.plan.main_workload().can_be_read_back() => {
                Some("the workload has no keys that an extra client can read")
            }
            Condition::Rejoined if !self.shows_leader || !self.serves_with_any_majority() => {
                Some("it needs a known leader, and a system in which any majority must serve")
            }
            Condition::Rejoined if !self.plan.main_workload().is_plain() => {
                Some("the workload has no writes that an extra client can send")
            }
            Condition::Rejoined if self.allows(&PAUSE, &Params::default(), ChosenBy::Seed).is_err() => {
                Some("it needs the fault `pause`")
            }
            _ => None,
        }
    }

    /// Whether the system promises that any majority of its members serves.
    pub(super) fn serves_with_any_majority(&self) -> bool {
        let topology = self.plan.topology();
        topology.members() == topology.voters() && self.plan.failover_ms().is_some()
    }

    /// Whether the line `any`, with this target, may stand for the fault.
    pub(super) fn can_be_any(&self, fault: &Fault, target: Option<&Target>) -> bool {
        let targets = self.targets(fault);
        let fits = match target {
            Some(target) => targets.contains(&Target::One) && fault.parse_target(&target.to_string()).is_ok(),
            None => !targets.is_empty(),
        };
        fits && self.suits_any_script(fault)
    }
}

impl ChosenBy {
    /// If a line offers different faults, the user has not asked for any one of them, so the stricter rules
    /// apply.
    pub(super) fn among(self, lines: &[Line]) -> Self {
        let fault_of =
            |line: &Line| if let Line::Inject(injection, _) = line { Some(injection.fault) } else { None };
        if lines.iter().all(|line| fault_of(line) == fault_of(&lines[0])) { self } else { Self::Seed }
    }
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
