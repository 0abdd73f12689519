//! Draws the script of a test for any run, by leaving out what that run cannot do.
//!
//! In a smaller cluster, the lines lose the nodes that do not exist. In a larger one, each further node is
//! the twin of a node of the test: it gets the same messages and casts the same votes, so most majorities
//! remain.

use evidence::history::NodeId;
use nemesis::faults::{Needs, POWER_LOSS, Params};
use nemesis::script::{Condition, Injection, Instruction, Line, Script, StepCommand, alternatives};
use nemesis::targets::Target;
use rand::RngExt;

use crate::plan::{ChosenBy, ScheduleContext, possible, scenarios};
use crate::spec::scenario::Scenario;

/// The limit of a wait for an event, in election timeouts. After a change, many events never occur.
const WAIT_TIMEOUTS: u64 = 4;
/// A variant draws one of these factors for the writes of its test, up to [`WRITES_MAX`] in one line.
const WRITE_FACTORS: [u64; 6] = [1, 1, 1, 1, 3, 20];
const WRITES_MAX: u64 = 150;

/// Draws the script of a test with only the lines that this run can execute.
pub(super) fn draw(context: &mut ScheduleContext<'_>, test: &Scenario) -> Script {
    let has_disks = context.allows(&POWER_LOSS, &Params::default(), ChosenBy::Seed).is_ok();
    let mut scenario = if has_disks { test.clone() } else { test.without_disk_faults() };
    let own_size = test.nodes.first().copied().unwrap_or(context.plan.nodes);
    let factor = context.pick(&WRITE_FACTORS);

    let mut has_hold = false;
    for line in scenario.lines.iter_mut().flatten() {
        let plain = if let Line::Optional(plain) = line { &**plain } else { &*line };
        let fitted = resized(plain.clone(), own_size, context.plan.nodes);
        *line = match fitted.filter(|line| is_possible(context, test, line, has_hold)) {
            Some(Line::Inject(injection, amounts)) => {
                has_hold |= injection.fault.needs == Needs::Steps;
                Line::Inject(injection, amounts)
            }
            Some(line @ (Line::Await(..) | Line::Until(..) | Line::StepCommand(..))) => {
                Line::Optional(Box::new(line))
            }
            Some(line) => line,
            None => substitute(plain, has_hold),
        };
    }

    // Each line is possible alone, but together they may not be: a line can need a hold that was left out,
    // for example. The variant then consists of its changes.
    let repetition = context.rng.random::<u32>().into();
    let mut script = scenarios::draw(context, &scenario, ChosenBy::Seed, repetition).unwrap_or_default();
    script.retain(|step| !is_only_for_test(step));
    for step in script.steps_mut() {
        loosen(context, step, factor);
    }
    script
}

fn is_possible(context: &ScheduleContext<'_>, test: &Scenario, line: &Line, has_hold: bool) -> bool {
    let alone = test.with_only(line.clone());
    let needs_hold = line.is_step_command() || matches!(line, Line::Rounds(_));
    (has_hold || !needs_hold) && possible::check_scenario(context, &alone, ChosenBy::Seed).is_ok()
}

/// Makes a step ask no more than any script may, and multiplies its writes by `factor`.
fn loosen(context: &ScheduleContext<'_>, step: &mut Instruction, factor: u64) {
    step.make_optional();
    let plain = if let Instruction::Optional(plain) = step { &mut **plain } else { step };
    match plain {
        Instruction::Until(_, limit_ms) => {
            *limit_ms = context.plan.timers().limit_ms(WAIT_TIMEOUTS).min(*limit_ms);
        }
        Instruction::StepCommand(StepCommand::Write(times, _))
            if !context.plan.system().client.is_program() =>
        {
            *times = WRITES_MAX.min(*times * factor);
        }
        // A test may count on a strict disk because it has synced the files of the boot. A variant may
        // not.
        Instruction::Inject(injection) if injection.params.has_word("mode", "strict") => {
            injection.params.set(injection.fault.params, "mode", "ext4").expect("it is the default");
        }
        _ => {}
    }
}

/// Whether a step only proves something to its test. The waits for recovery, rejoining and reading back
/// would even end the run if a change has taken a node down.
fn is_only_for_test(step: &Instruction) -> bool {
    matches!(
        step.unmarked(),
        Instruction::Until(Condition::Recovered | Condition::Rejoined | Condition::ReadBack, _)
            | Instruction::StepCommand(StepCommand::SameTerm(_))
            | Instruction::Wait(0)
    )
}

/// Returns what takes the place of a line that the run cannot have.
fn substitute(line: &Line, has_hold: bool) -> Line {
    let text = match line {
        _ if line.is_fault() => "-",
        // Without a hold, the clients need time to do what the script would have done.
        Line::StepCommand(StepCommand::Write(..) | StepCommand::Read(_), _) if !has_hold => "wait 0.3",
        _ => "wait 0",
    };
    alternatives(text).expect("these lines are valid").remove(0)
}

/// Returns a line for a cluster of another size; `None` if its nodes do not exist there.
fn resized(mut line: Line, own_size: u16, size: u16) -> Option<Line> {
    let alone = |node: NodeId| Vec::from_iter((node.0 <= size).then_some(node));
    // n1 usually leads, and so gets no twin.
    let with_twins = |node: NodeId| {
        let is_twin = |further: &u16| 2 + (further - own_size - 1) % (own_size - 1).max(1) == node.0;
        alone(node).into_iter().chain((own_size + 1..=size).filter(is_twin).map(NodeId)).collect()
    };

    match &mut line {
        Line::Inject(Injection { target: links @ Target::Links(_), fault, .. }, _)
            if fault.needs != Needs::Membership =>
        {
            *links = links.with_nodes(&with_twins)?;
        }
        Line::StepCommand(
            StepCommand::Elect { candidate, voters } | StepCommand::Campaign { candidate, voters },
            _,
        ) => {
            *candidate = candidate.with_nodes(&alone)?;
            *voters = voters.as_ref().and_then(|voters| voters.with_nodes(&with_twins));
        }
        Line::StepCommand(
            StepCommand::Deliver { links: group, .. }
            | StepCommand::Lose(group)
            | StepCommand::Advance(_, group),
            _,
        ) => *group = group.with_nodes(&with_twins)?,
        Line::Inject(Injection { target, .. }, _) => *target = target.with_nodes(&alone)?,
        _ => {}
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resize(line: &str, own_size: u16, size: u16) -> Option<String> {
        let line = resized(alternatives(line).unwrap().remove(0), own_size, size)?;
        Some(line.draw(nemesis::Timers::usual(1000), &mut nemesis::Rng::new(0, 0))?.to_string())
    }

    #[test]
    fn a_larger_cluster_keeps_the_majorities_and_a_smaller_one_loses_nodes() {
        for (line, own_size, size, expected) in [
            ("elect n2 by n3", 3, 5, Some("elect n2 by n3+n5")),
            ("deliver n1<->n2 until commit", 3, 5, Some("deliver n1<->n2+n4 until commit")),
            ("kill n2", 3, 5, Some("kill n2")),
            ("deliver n1+n2+n5", 5, 3, Some("deliver n1+n2")),
            ("elect n2 by n3", 3, 2, Some("elect n2")),
            ("lose n1->n4", 5, 3, None),
        ] {
            assert_eq!(resize(line, own_size, size).as_deref(), expected, "{line}");
        }
    }
}
