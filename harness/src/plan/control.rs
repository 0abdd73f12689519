//! Derives a control from the script of its test: the same lines, and one fault that Raft does not tolerate.
//!
//! A correct store must fail it. If it does not, the test could not have found its bug on that store either.

use nemesis::faults::{CLOCK_RATE, Fault, LOST_WRITE, Needs, POWER_LOSS, Params, ROLLBACK};
use nemesis::script::{Condition, Injection, Instruction, Script, StepCommand};
use nemesis::targets::Target;
use systems::error::{Error, Result};

use super::{Plan, Planner};
use crate::spec::left_out::LeftOut;
use crate::spec::test_file::Control;

/// A slow clock makes a lease last for this number of election timeouts.
const LEASE_TIMEOUTS: u64 = 3;
/// The limits of its rate, in percent. A node whose clock stands still may not answer at all.
const RATES: (u64, u64) = (2, 40);

impl Planner {
    /// Draws the plan of a seed, and turns it into that of its control.
    pub(crate) fn plan_control(&self, control: &Control, seed: u64) -> Result<Plan> {
        let test = self.plan(seed)?;
        let mut schedule = test.schedule.clone();
        for script in schedule.0.iter_mut().filter(|script| !script.is_ending) {
            let named = script.written_lines().into_iter().rfind(|(_, origin)| origin.text == control.line());
            let (positions, _) =
                named.ok_or_else(|| Error::usage("the run lacks the line of its control"))?;
            match control {
                Control::ForgetsAt(_) => forget_at(script, positions.start)?,
                Control::ClockSlowsAt(_) => slow_down_at(script, positions.start, rate_percent(&test))?,
            }
        }

        let mut plan = self.complete(self.without_faults(seed), schedule, &LeftOut::default())?;
        plan.is_control = true;
        plan.expectations.about =
            format!("a control, in which the harness plants a bug; {}", test.expectations.about);
        Ok(plan)
    }
}

/// Makes the targets of the crash at this position forget all since the last crash or `sync` before it. Until
/// the crash, nothing differs from the test.
fn forget_at(script: &mut Script, crash: usize) -> Result<()> {
    let Instruction::Inject(Injection { fault, target, .. }) = script.steps[crash].clone() else {
        return Err(Error::usage("the line of the control is no crash"));
    };
    let is_start = |step: &Instruction| match step {
        Instruction::Inject(injection) => injection.fault.takes_down,
        other => matches!(other, Instruction::StepCommand(StepCommand::Sync(_))),
    };
    let mut lines = script.written_lines().into_iter().map(|(positions, _)| positions);
    let start = lines.rfind(|line| line.end <= crash && script.steps[line.clone()].iter().any(is_start));
    let start = start.map_or(0, |line| line.end);

    // A target such as `leader` may stand for another node by the time of the crash. So all nodes are
    // prepared to forget, and only those do that crash.
    let prepared = if matches!(target, Target::Nodes(_)) { target } else { Target::All };
    let amnesia = if *fault == POWER_LOSS {
        injection(&LOST_WRITE, &[("power", "kept")], prepared)?
    } else {
        injection(&ROLLBACK, &[("only", "down")], prepared)?
    };
    script.insert(start, vec![amnesia]);

    // Faults are healed in the order of their numbers, so this one ends while its nodes are still down.
    let (own, of_crash) = (script.fault_number(start), script.fault_number(crash + 1));
    for step in &mut script.steps {
        if let Instruction::Heal(numbers) = step
            && numbers.contains(&of_crash)
        {
            numbers.insert(own);
        }
    }
    Ok(())
}

/// Slows the clock of the leader down at this position, in place of the script's own clock faults. Any
/// earlier, its heartbeats would be too rare for its followers.
fn slow_down_at(script: &mut Script, position: usize, rate_percent: u64) -> Result<()> {
    let settings = [("clock", "both"), ("rate_percent", &*rate_percent.to_string())];
    script.insert(position, vec![injection(&CLOCK_RATE, &settings, Target::Leader)?]);

    let is_skew =
        |step: &Instruction| matches!(step, Instruction::Inject(it) if it.fault.needs == Needs::Clocks);
    if let Some(own) = script.steps[..position].iter().position(is_skew) {
        let number = script.fault_number(own);
        let is_awaited = matches!(script.steps[own + 1], Instruction::Until(Condition::Injected, _));
        let lines = own..=own + usize::from(is_awaited);
        script.steps.drain(lines.clone());
        script.origins.drain(lines);
        script.forget_fault(number);
    }
    Ok(())
}

fn rate_percent(plan: &Plan) -> u64 {
    let lease_ms = plan.measured().and_then(|measured| measured.lease_ms).unwrap_or(0);
    (100 * lease_ms / (LEASE_TIMEOUTS * plan.election_ms())).clamp(RATES.0, RATES.1)
}

fn injection(fault: &'static Fault, settings: &[(&str, &str)], target: Target) -> Result<Instruction> {
    let mut params = Params::default();
    for (name, value) in settings {
        params.set(fault.params, name, value).map_err(Error::harness)?;
    }
    Ok(Instruction::Inject(Injection { fault, params, target }))
}
