//! Derives a control from the script of its test, by planting one fault that Raft does not tolerate: a node
//! forgets what it has synced, or the leader's clock is far slower than the test has made it.
//!
//! A correct store must fail the control, or notice the damage. If it simply passes, the test could not have
//! found its bug on that store either. The plan does not say so: a control has the expectations of its test,
//! and `series/kinds/test/control.rs` judges its run.

use nemesis::faults::{CLOCK_RATE, Fault, LOST_WRITE, Needs, POWER_LOSS, Params, ROLLBACK};
use nemesis::script::{Condition, Injection, Instruction, Script, StepCommand};
use nemesis::targets::Target;
use systems::error::{Error, Result};

use super::{Plan, Planner, SchedulePurpose};
use crate::spec::test_file::Control;

/// A slow clock makes a lease last for this number of election timeouts.
const LEASE_TIMEOUTS: u64 = 3;
/// The limits of that clock's rate, in percent. A node whose clock stands still may not answer at all.
const RATE_MIN: u64 = 2;
const RATE_MAX: u64 = 40;

/// Draws the plan that a test has with this seed, and plants the fault of its control.
pub(crate) fn plan(planner: &Planner, control: &Control, seed: u64) -> Result<Plan> {
    let test = planner.plan(seed)?;
    let mut schedule = test.schedule.clone();
    for script in schedule.0.iter_mut().filter(|script| !script.is_ending) {
        let named = script.written_lines().into_iter().rfind(|(_, origin)| origin.text == control.line());
        let (positions, _) = named.ok_or_else(|| Error::usage("the run lacks the line of its control"))?;
        match control {
            Control::ForgetsAt(_) => forget_at(script, positions.start)?,
            Control::ClockSlowsAt(_) => slow_down_at(script, positions.start, rate_percent(&test))?,
        }
    }

    let plan = Plan { is_control: true, ..planner.without_faults(seed) };
    planner.complete(plan, schedule, &SchedulePurpose::Control, &test.left_out)
}

/// Makes the targets of the crash at this position forget all that they have stored since the last crash or
/// `sync`. Until the crash, the nodes see no difference from the test.
fn forget_at(script: &mut Script, position: usize) -> Result<()> {
    let (Some(crash), Some(Injection { fault, target, .. })) =
        (script.fault_at(position), script[position].injection())
    else {
        return Err(Error::usage("the line of the control is no crash"));
    };

    // A target such as `leader` may stand for another node by the time of the crash. So all nodes are
    // prepared to forget, but only the nodes that crash do so.
    let prepared = if matches!(target, Target::Nodes(_)) { target.clone() } else { Target::All };
    let amnesia = if **fault == POWER_LOSS {
        planted(&LOST_WRITE, &[("power", "kept")], prepared)?
    } else {
        planted(&ROLLBACK, &[("only", "down")], prepared)?
    };
    let start = after_last_durable_point(script, position);
    script.make_heals_explicit(start..position);
    let amnesia = script.insert(start, amnesia).faults;

    // One heal ends faults in the order of their injections, so the amnesia ends while its nodes are down.
    script.heal_together(crash, &amnesia);
    Ok(())
}

/// The position after the last written line before `end` that takes a node down or syncs it, or else 0.
fn after_last_durable_point(script: &Script, end: usize) -> usize {
    let is_durable_point = |position: usize| match script[position].unmarked() {
        Instruction::Inject(injection) => injection.fault.takes_down,
        other => matches!(other, Instruction::StepCommand(StepCommand::Sync(_))),
    };
    let mut lines = script.written_lines().into_iter().map(|(positions, _)| positions);
    lines.rfind(|line| line.end <= end && line.clone().any(is_durable_point)).map_or(0, |line| line.end)
}

/// Slows the leader's clock down at this position, in place of the script's own clock fault. With an earlier
/// start, the leader's heartbeats would be too rare for its followers.
fn slow_down_at(script: &mut Script, position: usize, rate_percent: u64) -> Result<()> {
    let settings = [("clock", "both"), ("rate_percent", &*rate_percent.to_string())];
    script.insert(position, planted(&CLOCK_RATE, &settings, Target::Leader)?);

    if let Some(own) = (0..position).find(|&earlier| script[earlier].needs(Needs::Clocks)) {
        let has_wait = script.get(own + 1).is_some_and(|next| next.awaits(&Condition::Injected));
        script.remove(own..=own + usize::from(has_wait));
    }
    Ok(())
}

fn rate_percent(plan: &Plan) -> u64 {
    let lease_ms = plan.measured().and_then(|measured| measured.lease_ms).unwrap_or(0);
    (100 * lease_ms / (LEASE_TIMEOUTS * plan.election_ms())).clamp(RATE_MIN, RATE_MAX)
}

/// A script with only this fault.
fn planted(fault: &'static Fault, settings: &[(&str, &str)], target: Target) -> Result<Script> {
    let mut params = Params::default();
    for (name, value) in settings {
        params.set(fault.params, name, value).map_err(Error::harness)?;
    }
    Ok(Script::new("", [Instruction::Inject(Injection { fault, params, target })]))
}
