//! The lines that the planner appends to scripts and runs, so that damage becomes visible.
//!
//! Raft hides a damaged node: a majority works without it, and the leader soon repairs it. A fault could thus
//! break a node without any client noticing. The endings make the cluster depend on each part of a node:
//!
//! - Its vote and its log: the healthiest nodes are cut off. That leaves a *bare majority*, which can serve
//!   only if every node in it works, including the victim of the fault.
//! - Its files: the victim restarts at once, before a snapshot replaces what the fault has damaged.
//! - Its state machine: [each node becomes the leader](each_node_leads), and every key is read.
//! - Its disk: all nodes crash, and the final reads see only what was stored.
//!
//! | after | function |
//! |---|---|
//! | the scripts of a test | [`end_test`] |
//! | each test of a shared run but the last | [`between_tests`] |
//! | a script of a search | [`end_visit`], or [`end_variant`] for a variant |
//! | all scripts of such a run | [`end_search_run`] |
//!
//! The endings are ordinary script lines, so the shrinker removes those that a failure does not need.

mod each_node_leads;

use evidence::Observable;
use nemesis::script::{Condition, Instruction, Schedule, Script};
use nemesis::targets::Target;
use rand::RngExt;

use super::{Plan, ScheduleContext, scenarios};

/// The name of the script between two tests of a shared run.
pub(super) const BETWEEN_TESTS: &str = "between-tests";

/// The share of the visits that restart their victim, and of the variants that restart all nodes. A restart
/// also repairs damage in memory, so most do not.
const RESTARTED_VISITS: f64 = 0.3;
const RESTARTED_VARIANTS: f64 = 0.25;
/// The limit of the wait for removed members to be voters again. Their heal gives up before that.
const MEMBERS_RESTORED_MS: u64 = 120_000;

/// Whether only reads can show that replicas differ. A digest or a trace shows a difference at any time.
pub(crate) fn needs_reads_of_replicas(plan: &Plan) -> bool {
    !plan.expectations.shown.shows_states() && plan.main_workload().can_be_read_back()
}

/// Returns the script in which each node leads and is read; `None` if the harness cannot choose the leader.
pub(super) fn read_each_node(context: &mut ScheduleContext<'_>) -> Option<Script> {
    let is_raft = context.plan.expectations.shown.contains(Observable::DurableTerm);
    each_node_leads::draw(context, is_raft, false)
}

/// Reads each node after a test that crashes a node or fails its disk. That node may have lost its state, and
/// nothing else would look at it.
pub(super) fn end_test(context: &mut ScheduleContext<'_>, schedule: &mut Schedule) {
    let does_damage = schedule.injections().any(|injection| injection.fault.takes_down);
    if does_damage && needs_reads_of_replicas(context.plan) {
        let has_hold = schedule.0.iter().any(Script::has_hold);
        schedule.0.retain(|script| !script.is_ending);
        // A test assumes Raft, even if the description shows too little to tell.
        schedule.0.extend(each_node_leads::draw(context, true, has_hold));
    }
}

/// Returns the script that does for one test of a shared run what the end of its own run would do: it needs a
/// write, and reads every key.
pub(super) fn between_tests(context: &ScheduleContext<'_>) -> Script {
    let mut script = Script::new(BETWEEN_TESTS, [context.until(Condition::Served)]);
    if context.plan.main_workload().can_be_read_back() {
        script.push(read_back(context));
    }
    script
}

/// Ends a script of a search with a bare majority that includes its victim.
///
/// That causes elections, which cure most clusters that are stuck. So a visit that `is_patient` first heals
/// its faults and waits for the recovery. Most others cut off the healthy nodes before the heal, so that no
/// leader can repair the victim first. A run that `has_disks` restarts a victim by a power loss.
pub(crate) fn end_visit(
    context: &mut ScheduleContext<'_>,
    script: &mut Script,
    is_patient: bool,
    has_disks: bool,
) {
    let is_restarted = context.rng.random_bool(RESTARTED_VISITS) && script.roles.contains_key("victim");

    // If the last fault takes down all nodes, none is healthier than the others.
    let last_fault = script.injections().next_back();
    let hits_all = last_fault.is_some_and(|last| last.target == Target::All && last.fault.takes_down);
    let has_own_ending = script.steps().next_back().is_some_and(|last| last.awaits(&Condition::Served));
    if hits_all || has_own_ending {
        return;
    }

    // A removal may still be pending, and its heal is another change of members. While the voters are fewer,
    // or not yet certain, the rest of the nodes is no majority. That change could then neither be committed
    // nor undone.
    let changes_members = script.injections().any(|injection| injection.fault.removes_members());
    if is_patient || is_restarted || changes_members {
        script.extend([Instruction::Heal([].into()), Instruction::Wait(context.timeouts(0.3, 1.0))]);
        if is_patient {
            script.push(Instruction::Until(Condition::Recovered, context.plan.recovery_limit_ms));
        } else if changes_members {
            script.push(Instruction::Until(Condition::Healed, MEMBERS_RESTORED_MS).optional());
        }
    } else if script.has_hold()
        && let Some(heal) = script.len().checked_sub(2)
        && matches!((&script[heal], &script[heal + 1]), (Instruction::Heal(_), Instruction::Wait(_)))
    {
        // The leader would repair the victim during the script's own final wait.
        script.remove(heal..);
    }

    if is_restarted && let Some(crash) = crash(context, "@victim", has_disks) {
        // The bare majority heals the crash, so the victim must serve from what it has stored.
        script.extend([
            context.until(Condition::Healed).optional(),
            crash,
            context.until(Condition::Injected).optional(),
        ]);
    }
    leave_bare_majority(context, script);
}

/// Cuts off the healthiest minority, then heals all earlier faults, and waits for a write of the remaining
/// bare majority.
pub(super) fn leave_bare_majority(context: &mut ScheduleContext<'_>, script: &mut Script) {
    let earlier = script.faults().map(|(fault, _)| fault).collect();
    script.extend(context.step("partition healthiest"));
    script.insert_heal(script.len(), earlier);
    // The wait is optional because the checker `availability` judges a missing write. Unlike the script, the
    // checker knows when an unfinished membership change explains one.
    script.push(context.until(Condition::Served).optional());
}

/// Removes the `heal` and `until served` with which most tests end, so that a variant can go on from there.
pub(crate) fn remove_own_ending(script: &mut Script) {
    let is_ending =
        |step: &&Instruction| **step == Instruction::Heal([].into()) || step.awaits(&Condition::Served);
    let length = script.steps().rev().take_while(is_ending).count();
    script.remove(script.len() - length..);
}

/// Heals the faults of a variant, and waits until each node has rejoined. Returns true if all nodes restart
/// before that.
pub(crate) fn end_variant(context: &mut ScheduleContext<'_>, script: &mut Script) -> bool {
    let is_restarted = context.rng.random_bool(RESTARTED_VARIANTS) && restart_all(context, script);
    script.extend([
        Instruction::Heal([].into()),
        Instruction::Until(Condition::Healed, MEMBERS_RESTORED_MS).optional(),
        context.until(Condition::Served).optional(),
        // An election would cure a node that is stuck, so this comes before the next script.
        context.until(Condition::Rejoined).optional(),
    ]);
    is_restarted
}

/// Makes each node start from the files that the script has left it, also one that is no longer a member.
/// Returns false if the run allows no restart.
fn restart_all(context: &mut ScheduleContext<'_>, script: &mut Script) -> bool {
    let lines = "until healed within 2\nuntil served\nwait 0.4\nrestart all by {kill|power-loss}";
    let Some(restart) = scenarios::draw_optional_lines(context, lines, &script.roles) else { return false };

    let mut in_force = script.in_force(script.len());
    in_force.retain(|_, injection| !injection.fault.removes_members());
    let end = script.insert_heal(script.len(), in_force.into_keys().collect());
    script.insert(end, restart);
    true
}

/// Returns the scripts that end a run of a search.
///
/// If digests or traces compare the replicas, the run either `crashes` or reads each node, because both would
/// take a third of its time. Otherwise, the reads must precede the crash, which erases a wrong state in
/// memory.
pub(crate) fn end_search_run(
    context: &mut ScheduleContext<'_>,
    crashes: bool,
    has_disks: bool,
) -> Vec<Script> {
    let mut scripts = Vec::new();
    if crashes {
        if needs_reads_of_replicas(context.plan) {
            scripts.extend(read_each_node(context));
        }
        let mut final_crash = Script::new("final-crash", crash(context, "all", has_disks));
        final_crash.push(context.until(Condition::Injected));
        scripts.push(final_crash);
    } else {
        scripts.push(read_each_node(context).unwrap_or_else(|| need_each_node(context)));
    }
    scripts.retain(|script| script.injections().next().is_some());
    scripts
}

/// If the harness cannot choose the leader, reads every key from one bare majority per node.
fn need_each_node(context: &mut ScheduleContext<'_>) -> Script {
    let mut script = Script::new("each-node-is-needed", []);
    for _ in context.plan.topology().members() {
        leave_bare_majority(context, &mut script);
        if context.plan.main_workload().can_be_read_back() {
            script.push(read_back(context).optional());
        }
    }
    script
}

/// A power loss needs faulty disks, which slow down the whole run. So only a run that `has_disks` anyway gets
/// one.
fn crash(context: &mut ScheduleContext<'_>, target: &str, has_disks: bool) -> Option<Instruction> {
    match context.step(&format!("power-loss {target}")) {
        Some(power_loss) if has_disks => Some(power_loss),
        _ => context.step(&format!("kill {target}")),
    }
}

/// Returns the wait in which every key is read through the leader.
fn read_back(context: &ScheduleContext<'_>) -> Instruction {
    let limit_ms = context.plan.recovery_limit_ms + context.plan.expectations.settling_ms();
    Instruction::Until(Condition::ReadBack, limit_ms)
}
