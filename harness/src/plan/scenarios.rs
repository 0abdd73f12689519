//! Draws scripts from scenarios: one alternative of each line, and a value from each range.
//!
//! A scenario is written for any system, so some of its alternatives may be impossible in a given run. These
//! are skipped, and a scenario fails to draw only if a required line has no possible alternative. Ranges are
//! random, but alternatives rotate with the *repetition*, the number of scripts drawn from the scenario
//! before, so that a few repetitions try them all. A search draws the repetition.

use std::sync::{Arc, LazyLock};

use evidence::history::OpKind;
use evidence::timeline::Counter;
use nemesis::faults::{FAULTS, Params};
use nemesis::script::{Condition, Injection, Instruction, Line, Schedule, Script, StepCommand};
use nemesis::targets::{Roles, Target};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use systems::error::{Error, Result};

use super::context::{ChosenBy, ScheduleContext};
use super::possible::set_group;
use super::validate::check_script;
use super::{crash_points, endings, possible, rounds};
use crate::spec::RunSpec;
use crate::spec::left_out::Omitted;
use crate::spec::scenario::{self, RoleChoice, Scenario};

/// The fixed wait that replaces a wait for an event which the system does not report, in election timeouts.
/// It covers the longest randomized timeout and an election.
const FALLBACK_WAIT_TIMEOUTS: u64 = 3;

/// The limit of a burst of writes if the client is an external program, since each concurrent write then
/// needs a process.
const PROGRAM_WRITES_MAX: u64 = 8;
/// The limit of a schedule: about a day of scripts that take a second each.
const SCRIPTS_MAX: usize = 100_000;

/// The count of passes wraps around at this number, so that its product with the repetitions cannot overflow.
const TURNS: u64 = 1 << 40;

pub(super) static TOUR: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    scenario::read("tour.toml", include_str!("../../suites/scenarios/tour.toml"))
        .expect("a test plans the tour")
});

/// Draws the parts of the tour that are possible, and records why the others are not.
pub(super) fn draw_tour(context: &mut ScheduleContext<'_>) -> Result<Schedule> {
    // Fewer than three nodes cannot replace their leader, so there is no failover to wait for.
    context.shows_leader &= context.plan.nodes >= 3;
    let mut parts = Vec::new();
    for part in TOUR.iter() {
        match possible::check_scenario(context, part, ChosenBy::Seed) {
            Ok(()) => parts.push(Arc::clone(part)),
            Err(error) => context.left_out.add(Omitted::Scenario, &part.name, error.message),
        }
    }
    if parts.is_empty() {
        return Err(Error::usage("no fault of the tour is possible; choose others with --faults")
            .help(context.left_out.lines().join("\n")));
    }
    draw_in_order(context, &parts, ChosenBy::Seed)
}

/// Draws the scenarios in order, and repeats that pass while it fits into the time limit. The first pass
/// need not fit. Scenarios with assertions are not repeated, since counters add up over the run.
pub(super) fn draw_in_order(
    context: &mut ScheduleContext<'_>,
    scenarios: &[Arc<Scenario>],
    chosen: ChosenBy,
) -> Result<Schedule> {
    let mut is_repeated = !scenarios.iter().any(|scenario| scenario.has_assertions());
    let mut schedule = Schedule::default();
    let mut length_ms = 0;
    loop {
        let mut round = Schedule::default();
        for scenario in scenarios {
            let drawn = draw_repetitions(context, scenario, chosen);
            round.0.extend(drawn.map_err(|error| error.within(format!("scenario {}", scenario.name)))?.0);
        }
        length_ms += round.length_ms(context.plan.election_ms());
        let fits = is_repeated && length_ms <= context.plan.time_limit_ms && schedule.0.len() < SCRIPTS_MAX;
        if !fits && !schedule.0.is_empty() {
            if scenarios.iter().any(|scenario| scenario.each_node_leads)
                && endings::needs_reads_of_replicas(context.plan)
            {
                schedule.0.extend(endings::read_each_node(context));
            }
            return Ok(schedule);
        }
        is_repeated &= round.late_founder().is_none();
        schedule.0.extend(round.0);
        context.turn = context.turn.wrapping_add(1);
    }
}

/// Draws the next repetitions of a scenario, or fails with the reason why it is not possible.
fn draw_repetitions(
    context: &mut ScheduleContext<'_>,
    scenario: &Scenario,
    chosen: ChosenBy,
) -> Result<Schedule> {
    let first = context.turn % TURNS * scenario.repetitions();
    (first..first + scenario.repetitions())
        .map(|repetition| draw(context, scenario, chosen, repetition))
        .collect::<Result<_>>()
        .map(Schedule)
}

/// Draws one repetition of a scenario, or fails with the reason why it is not possible.
pub(crate) fn draw(
    context: &mut ScheduleContext<'_>,
    scenario: &Scenario,
    chosen: ChosenBy,
    repetition: u64,
) -> Result<Script> {
    let mut script = Script::new(&scenario.name, []);
    for (name, choice) in &scenario.roles {
        script.roles.insert(name.clone(), context.pick(&choice.0));
    }

    for (position, lines) in scenario.lines.iter().enumerate() {
        match &lines[0] {
            Line::Rounds(amount) => {
                let rounds = amount.draw(context.plan.timers(), &mut context.rng);
                rounds::append(context, &mut script, rounds);
            }
            Line::BareMajority => endings::leave_bare_majority(context, &mut script),
            _ => match draw_line(context, scenario, position, chosen, repetition)? {
                Some(step) => script.push_from(step, scenario.origins[position].clone()),
                None => script.skip_fault(),
            },
        }
    }

    // `choose` has refused the required waits whose events cannot occur.
    context.remove_hopeless_waits(&mut script);
    if !context.shows_leader {
        adapt_to_unknown_leader(context, &mut script, chosen)?;
    }
    if let Some(group) = context.plan.topology().0[1..].choose(&mut context.rng) {
        set_group(&mut script, &group.name);
    }

    check_script(&script, &context.plan.topology())?;
    Ok(script)
}

/// Draws the line at this position of a scenario. Returns `None` for a fault that is left out.
fn draw_line(
    context: &mut ScheduleContext<'_>,
    scenario: &Scenario,
    position: usize,
    chosen: ChosenBy,
    repetition: u64,
) -> Result<Option<Instruction>> {
    let mut lines = scenario.lines[position].clone();
    rotate_alternatives(&mut lines, repetition, scenario.chooses_like[position]);
    if let Line::Any(target) = &lines[0] {
        lines = any_faults(context, target.as_ref());
        rotate_alternatives(&mut lines, repetition, position);
    }

    let mut is_optional = false;
    let mut plain = Vec::new();
    for line in lines {
        match line {
            Line::CrashPoint(target) => {
                let point =
                    if chosen == ChosenBy::Seed { crash_points::draw(&mut context.rng) } else { repetition };
                plain.extend(crash_points::lines(point, &target));
            }
            Line::Optional(fault) if fault.is_fault() => {
                is_optional = true;
                plain.push(*fault);
            }
            line => plain.push(line),
        }
    }

    match (choose(context, scenario, &plain, chosen), plain.first()) {
        (Err(error), Some(Line::Inject(Injection { fault, .. }, _))) if is_optional => {
            context.left_out.refuse(Omitted::Fault, fault.name, &error);
            Ok(None)
        }
        (drawn, _) => drawn,
    }
}

/// Draws lines that are meant to be inserted into a script with these roles, and makes each wait and step
/// command optional. Lines with step commands get a `hold all` around them. Returns `None` if the run does
/// not allow the lines.
pub(crate) fn draw_optional_lines(
    context: &mut ScheduleContext<'_>,
    lines: &str,
    roles: &Roles,
) -> Option<Script> {
    if lines.is_empty() {
        return Some(Script::default());
    }
    let parse = |lines: &str| {
        let choices = roles.iter().map(|(name, target)| (name.clone(), RoleChoice(vec![target.clone()])));
        Scenario::generate("", choices.collect(), Vec::new(), RunSpec::default(), lines).ok()
    };
    // A single node has no voters, which leaves some lines incomplete.
    let mut scenario = parse(lines)?;
    if scenario.has_step_commands() {
        scenario = parse(&format!("held = hold all\n{lines}\nheal held"))?;
    }

    let repetition = context.rng.random::<u32>().into();
    let mut script = draw(context, &scenario, ChosenBy::Seed, repetition).ok()?;
    script.retain(|step| *step != Instruction::Wait(0));
    script.steps_mut().for_each(Instruction::make_optional);
    Some(script)
}

/// Draws the first of the alternatives of a line that the run allows. Returns `None` for `-`.
fn choose(
    context: &mut ScheduleContext<'_>,
    scenario: &Scenario,
    lines: &[Line],
    chosen: ChosenBy,
) -> Result<Option<Instruction>> {
    let chosen = chosen.among(lines);
    let mut refusal = Error::usage("no fault is possible");
    for line in lines {
        let mut step = line.draw(context.plan.timers(), &mut context.rng);

        // Adapt the step to what the clients can do.
        if let Some(Instruction::StepCommand(StepCommand::Write(times, _))) = &mut step
            && context.plan.system().client.is_program()
        {
            *times = PROGRAM_WRITES_MAX.min(*times);
        }
        if let Some(Instruction::Until(Condition::Counted { counter: counter @ "successors", .. }, _)) =
            &mut step
            && context.plan.main_workload().operation_kinds == [OpKind::Write]
        {
            // No client can ask the old leader for the key that its successor has written.
            *counter = "successor_writes";
        }

        let Some(step) = step else { return Ok(None) };
        match (possible::check_step(context, scenario, &step, chosen), step) {
            (Ok(()), Instruction::Inject(Injection { fault, params, target })) => {
                return Ok(Some(context.inject(fault, &params, target, chosen)));
            }
            (Ok(()), step) => return Ok(Some(step)),
            (Err(error), _) => refusal = error,
        }
    }
    Err(refusal)
}

/// Returns the alternatives for which `any` stands.
fn any_faults(context: &mut ScheduleContext<'_>, target: Option<&Target>) -> Vec<Line> {
    let mut lines = Vec::new();
    for &fault in FAULTS {
        // Filter out impossible faults here. Otherwise each would fall back to its neighbour in the
        // rotation, which would then be chosen twice as often.
        if possible::can_be_any(context, fault, target) {
            let target = target.cloned().unwrap_or_else(|| context.pick(&context.targets(fault)));
            lines.push(Line::Inject(Injection { fault, params: Params::default(), target }, Vec::new()));
        }
    }
    lines
}

/// Adapts a script to a system that does not report its leader: targets such as `leader` become random
/// nodes, and waits for Raft events become fixed waits. A scenario that the user has named is refused
/// instead, if it targets the leader, and keeps the waits that it requires.
pub(super) fn adapt_to_unknown_leader(
    context: &ScheduleContext<'_>,
    script: &mut Script,
    chosen: ChosenBy,
) -> Result<()> {
    for target in script.targets_mut().into_iter().filter(|target| target.needs_leader()) {
        if chosen == ChosenBy::Name {
            return Err(Error::usage(format!(
                "a line of the scenario targets the leader, which {} does not report",
                context.plan.system
            ))
            .help("add `library` or a [leader] section to the description of the system"));
        }
        *target = match target.count(context.plan.nodes.into()) {
            1 => Target::One,
            _ if *target == Target::Followers => Target::Rest,
            _ => Target::Minority,
        };
    }
    for step in script.steps_mut() {
        if let Instruction::Until(Condition::Counted { counter, .. }, _) = step.unmarked()
            && Counter::find(counter).is_some_and(|counter| !counter.needs.is_empty())
            && (chosen != ChosenBy::Name || matches!(step, Instruction::Optional(_)))
        {
            *step = Instruction::Wait(FALLBACK_WAIT_TIMEOUTS * context.plan.election_ms());
        }
    }
    Ok(())
}

/// Orders the alternatives of a line, so that in each block of `lines.len()` repetitions every alternative
/// comes first once. Each block and each `position` in the scenario has its own shuffle; otherwise two lines
/// would always make the same pair of choices.
fn rotate_alternatives(lines: &mut [Line], repetition: u64, position: usize) {
    let length = lines.len().max(1) as u64;
    lines.shuffle(&mut nemesis::Rng::new(repetition / length, position as u64));
    lines.rotate_left((repetition % length) as usize);
}
