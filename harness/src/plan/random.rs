//! Draws scripts of random faults. Each has a quiet period and a fault, and often a second fault. `--faults`
//! fills a run with them:
//!
//! ```text
//! |-quiet-|---kill---|-quiet-|--partition--|-quiet-|------pause------|- … -| time limit
//!                                                     |--clock-rate--|
//! ```
//!
//! Each named fault, and one of each named group, is first injected alone on its most effective target, so
//! that even a short run tests everything that the user has asked for. `all` stands for the basic faults and
//! a random half of the others, because runs that omit some faults reach states that runs with all of them
//! never reach (Groce and others, "Swarm Testing", 2012).
//!
//! A single fault may affect a majority. Two overlapping faults never do.

use std::collections::VecDeque;

use nemesis::faults::selection::Choice;
use nemesis::faults::{BASIC_FAULTS, Fault, Needs};
use nemesis::script::{Condition, Instruction, Schedule, Script};
use nemesis::targets::Target;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use systems::error::{Error, Result};

use super::context::{ChosenBy, ScheduleContext};
use crate::spec::left_out::Omitted;

/// The probability of a second fault, and the probability that it hits the same nodes as the first. For
/// instance, a leader with a slow clock serves stale reads only if it is also cut off.
const OVERLAP: f64 = 0.8;

/// These faults silence a node. On the leader, they stay in force until a new leader has taken over.
const SILENCING: [&str; 6] =
    ["kill", "pause", "partition", "partition-one-way", "partition-island", "partition-refuse"];

/// One item of `--faults`: a named fault, or the faults of a group, which are used round-robin.
type Pool<'a> = VecDeque<&'a Choice>;

fn chosen_by(choice: &Choice) -> ChosenBy {
    if choice.group.is_some() { ChosenBy::Group } else { ChosenBy::Name }
}

/// Draws one script with two of the faults that the system must tolerate.
pub(crate) fn draw_overlapping(context: &mut ScheduleContext<'_>, choices: &[Choice]) -> Result<Script> {
    let mut pool = tolerated(context, choices)?;
    let first = context.pick(pool.make_contiguous());
    let target = context.pick(&targets_of(context, first));
    let quiet_ms = context.timeouts(0.3, 0.6);
    let fault_ms = context.timeouts(2.6, 3.6);
    Ok(draw_round(context, first, &target, &[pool], quiet_ms, fault_ms))
}

/// Returns the faults that the system must tolerate, or fails if there is none.
pub(crate) fn tolerated<'c>(context: &ScheduleContext<'_>, choices: &'c [Choice]) -> Result<Pool<'c>> {
    let mut pool = Pool::from_iter(choices);
    pool.retain(|choice| context.suits_any_script(choice.fault) && !targets_of(context, choice).is_empty());
    if pool.is_empty() { Err(Error::usage("no fault is possible")) } else { Ok(pool) }
}

/// Fills the time limit with these faults.
pub(super) fn draw_schedule(context: &mut ScheduleContext<'_>, choices: &[Choice]) -> Result<Schedule> {
    // A fault outlasts the longest election timeout, which is twice the minimum, and the quiet time
    // allows another election.
    let quiet_min_ms = context.plan.election_ms();
    let fault_min_ms = quiet_min_ms * 5 / 2;
    let round_ms = quiet_min_ms + fault_min_ms;
    let mut left_ms = context.plan.time_limit_ms;
    let mut pools = pools(context, choices, round_ms)?;

    let mut schedule = Schedule::default();
    while left_ms >= round_ms && !pools.is_empty() {
        let round = schedule.0.len();
        let is_first = round < pools.len();

        // Reserve the minimum time for each pool that has not had a script yet. Only the rest may
        // lengthen this script.
        let spare_ms = left_ms - round_ms * pools.len().saturating_sub(round).max(1) as u64;
        let quiet_ms = quiet_min_ms + context.timeouts(0.0, 0.6).min(spare_ms / 3);
        let fault_ms = fault_min_ms + context.timeouts(0.1, 1.1).min(spare_ms * 2 / 3);
        left_ms -= quiet_ms + fault_ms;

        let position = if is_first { round } else { context.rng.random_range(0..pools.len()) };
        pools[position].rotate_left(1);
        let choice = pools[position][0];
        // The first injection of a fault is alone, except under `all`, which rarely has time for a second
        // one.
        let overlaps = (!is_first || choice.group == Some("all")) && context.rng.random_bool(OVERLAP);
        let targets = targets_of(context, choice);
        let is_best = is_first || context.rng.random_bool(if overlaps { OVERLAP } else { 0.5 });
        let target = if is_best { targets[0].clone() } else { context.pick(&targets) };
        let others = if overlaps { &pools[..] } else { &[] };
        schedule.0.push(draw_round(context, choice, &target, others, quiet_ms, fault_ms));
    }

    for choice in choices {
        if check_choice(context, choice).is_ok()
            && schedule.injections().all(|injection| injection.fault != choice.fault)
        {
            context.left_out.add(
                Omitted::Fault,
                choice.fault.name,
                "not chosen by this seed; other seeds choose other faults",
            );
        }
    }

    Ok(schedule)
}

/// Returns the pools from which the run must inject a fault, in random order.
fn pools<'c>(
    context: &mut ScheduleContext<'_>,
    choices: &'c [Choice],
    round_ms: u64,
) -> Result<Vec<Pool<'c>>> {
    let mut possible = Vec::new();
    for choice in choices {
        let Err(error) = check_choice(context, choice) else {
            possible.push(choice);
            continue;
        };
        // A named fault must be possible. Of a group, one possible fault is enough, and the others are
        // left out.
        let works = |other: &Choice| other.group == choice.group && check_choice(context, other).is_ok();
        if choice.group.is_none() || !choices.iter().any(works) {
            return Err(error.within(format!("{} cannot be injected", choice.fault.name)));
        }
        if choices.iter().all(|other| other.group.is_some() || other.fault != choice.fault) {
            context.left_out.add(Omitted::Fault, choice.fault.name, error.message);
        }
    }

    possible.shuffle(&mut context.rng);
    // The faults of `all` get the time that the others leave, the basic ones first.
    possible.sort_by_key(|choice| (choice.group == Some("all"), !BASIC_FAULTS.contains(&choice.fault.name)));

    let rounds = (context.plan.time_limit_ms / round_ms) as usize;
    let mut pools = Vec::<Pool<'_>>::new();
    for choice in possible {
        if choice.group == Some("all") {
            if pools.len() < rounds.max(1)
                && (BASIC_FAULTS.contains(&choice.fault.name) || context.rng.random())
            {
                pools.push([choice].into());
            }
        } else if let Some(pool) =
            pools.iter_mut().find(|pool| choice.group.is_some() && pool[0].group == choice.group)
        {
            pool.push_back(choice);
        } else {
            pools.push([choice].into());
        }
    }

    if pools.len() > rounds {
        let needs_s = (pools.len() as u64 * round_ms).div_ceil(1000);
        let message =
            format!("the selected faults ({}) need a time limit of at least {needs_s} s", pools.len());
        return Err(Error::usage(message).help("increase --time-limit, or select fewer faults"));
    }

    pools.shuffle(&mut context.rng);
    Ok(pools)
}

fn check_choice(context: &ScheduleContext<'_>, choice: &Choice) -> Result<()> {
    context.allows(choice.fault, &choice.params, chosen_by(choice))?;
    if targets_of(context, choice).iter().all(|target| target.needs_leader() && !context.shows_leader) {
        return Err(Error::usage(
            "its target depends on the leader, which the harness cannot observe for this system",
        )
        .help(
            "choose other faults with --faults, or add a [leader] section to the description of the system",
        ));
    }
    Ok(())
}

fn targets_of(context: &ScheduleContext<'_>, choice: &Choice) -> Vec<Target> {
    choice.target.clone().map_or_else(|| context.targets(choice.fault), |target| vec![target])
}

/// Draws the script of one fault, with a second one from `others` if one fits.
fn draw_round(
    context: &mut ScheduleContext<'_>,
    first: &Choice,
    target: &Target,
    others: &[Pool<'_>],
    quiet_ms: u64,
    mut fault_ms: u64,
) -> Script {
    let steps = [
        Instruction::Wait(quiet_ms),
        context.inject(first.fault, &first.params, target.clone(), chosen_by(first)),
    ];
    let mut script = Script::new(first.fault.name, steps);

    // A majority can elect a successor of a silenced leader. If so, the script waits for that successor.
    let mut has_successor =
        *target == Target::Leader && SILENCING.contains(&first.fault.name) && context.plan.nodes >= 3;

    if let Some((second, other_nodes)) = second(context, first.fault, target, others) {
        script.name += &format!("+{}", second.fault.name);
        // Faults on the same nodes usually have their combined effect after an election, so both begin
        // before it.
        let offset_ms = context.timeouts(0.0, if other_nodes.is_some() { 2.0 } else { 0.5 });
        fault_ms -= offset_ms;
        has_successor &= other_nodes.is_none();
        let target = other_nodes.or_else(|| same_nodes(&mut script)).expect("the script has an injection");

        script.push(Instruction::Wait(offset_ms));
        if first.fault.waits_for_writes {
            script.push(Instruction::Until(Condition::Injected, fault_ms));
        }
        script.push(context.inject(second.fault, &second.params, target, chosen_by(second)));
    }

    script.push(Instruction::Wait(fault_ms));
    if has_successor {
        let successor = Condition::Counted { counter: "successors", times: 1, by: None };
        script.push(Instruction::Until(successor, context.plan.time_limit_ms / 2));
    }
    script
}

/// Draws a second fault that, together with the first, leaves a quorum unaffected. Also returns its
/// target, or `None` if it hits the same nodes as the first.
fn second<'c>(
    context: &mut ScheduleContext<'_>,
    first: &Fault,
    target: &Target,
    pools: &[Pool<'c>],
) -> Option<(&'c Choice, Option<Target>)> {
    let size = usize::from(context.plan.nodes);
    let hit = target.count(size);
    // The number of extra nodes that may be affected before the majority is lost.
    let spare = ((size - 1) / 2).checked_sub(first.max_affected_nodes(size, hit))?;

    let mut on_same = Vec::new();
    let mut on_others = Vec::new();
    for &choice in pools.iter().flatten().filter(|choice| choice.fault != first) {
        let affected = |targets| choice.fault.max_affected_nodes(size, targets);
        let takes_any = choice.target.is_none() && choice.fault.targets.contains(&Target::One);
        if takes_any
            && affected(hit) <= (hit + spare).min((size - 1) / 2)
            && combines(first, target, choice.fault)
        {
            on_same.push((choice, None));
        }

        for other in targets_of(context, choice) {
            // If the first fault takes the leader down, the second one hits its successor.
            let is_same_leader = other == Target::Leader && *target == Target::Leader && !first.takes_down;
            if affected(other.count(size)) <= spare && !is_same_leader {
                on_others.push((choice, Some(other)));
            }
        }
    }

    let is_same = !on_same.is_empty() && (on_others.is_empty() || context.rng.random_bool(OVERLAP));
    if is_same { on_same } else { on_others }.choose(&mut context.rng).cloned()
}

/// Whether `second` can act on the nodes that `first` has hit.
fn combines(first: &Fault, target: &Target, second: &Fault) -> bool {
    let is_on_links =
        |fault: &Fault| matches!(fault.needs, Needs::Links | Needs::Packets) && !fault.takes_down;
    // A removed node does not write to its disk. Among nodes that are cut off, only a leader does.
    let keeps_writing =
        first.needs != Needs::Membership && (!is_on_links(first) || *target == Target::Leader);
    !matches!(target, Target::Links(_))
        && first.needs != second.needs
        && first.group != second.group
        && (!first.takes_down || is_on_links(second))
        && (keeps_writing || !second.waits_for_writes)
}

/// Gives the target of the last injection a role, so that another fault can hit the same nodes. Returns that
/// role.
fn same_nodes(script: &mut Script) -> Option<Target> {
    let name = format!("hit{}", script.roles.len() + 1);
    let Instruction::Inject(last) = script.steps_mut().rfind(|step| step.injection().is_some())? else {
        return None;
    };
    if let Target::Role(_) = last.target {
        return Some(last.target.clone());
    }
    let definition = std::mem::replace(&mut last.target, Target::Role(name.clone()));
    script.roles.insert(name.clone(), definition);
    Some(Target::Role(name))
}
