//! Draws dense schedules: many short faults that overlap, often without a quorum.
//!
//! A real run takes half a minute, so its schedule keeps the cluster available. A simulated run takes milliseconds, so it
//! can afford schedules that are mostly useless and sometimes reach a rare state. Each run uses only a few kinds of
//! faults, so that these kinds meet often (Groce and others, "Swarm Testing", 2012).

use checkers::{MajorityService, Quirk};
use harness::plan::Plan;
use harness::plan::context::{ChosenBy, ScheduleContext, same_nodes};
use nemesis::faults::{self, FAULTS, Fault, Needs, Params};
use nemesis::script::{Condition, Instruction, Schedule, Script};
use nemesis::target::Target;
use raft_kv::failpoint::FAILPOINTS;
use rand::RngExt;
use rand::seq::IndexedRandom;
use std::collections::BTreeSet;
use systems::Reads;

/// The options that a seed draws. With small sizes, rare events such as a new segment happen often.
const OPTIONS: &[(&str, f64, &str)] = &[
    ("nodes", 1.0, "3 3 3 4 5 5"),
    ("pre-vote", 0.2, "off"),
    ("check-quorum", 0.2, "off"),
    ("reads", 0.25, "lease"),
    ("heartbeat", 0.75, "250ms 250ms 200ms"),
    ("snapshot-entries", 0.8, "2 5 10 20"),
    ("param.segment_bytes", 1.0, "200 500 2000 5000"),
    ("param.snapshot_chunk_bytes", 0.67, "64 500"),
    ("param.append_entries_max", 0.67, "1 2"),
    ("param.pipeline_max", 0.67, "2 4"),
    ("param.request_timeout_ms", 0.25, "500"),
    ("param.retry_writes", 0.25, "on"),
    ("workload", 0.5, "unguarded-append unguarded-append unguarded-counter set append txn"),
    ("concurrency", 1.0, "5 6 10"),
    ("rate", 1.0, "1 1 2 2 2 3 3 5 8 16"),
    ("operation-timeout", 1.0, "1s 2s 5s"),
];

/// Half of the kinds of a run come from this list, and the others from all faults.
const FREQUENT: &[&str] = &[
    "kill",
    "pause",
    "partition",
    "partition",
    "power-loss",
    "delay",
    "reorder",
    "crash-at",
    "disk-crash",
    "remove-member",
    "remove-member",
    "slow-fsync",
    "transfer-leadership",
];

/// Values of parameters that real runs do not draw. Each is used in half of the injections of its fault.
const HARSH: &[(&str, &str, &[&str])] = &[
    ("delay", "delay_ms", &["200", "400", "900", "1800", "5000"]),
    ("delay", "jitter_ms", &["100", "300"]),
    ("reorder", "gap_ms", &["200", "1000"]),
    ("reorder", "percent", &["50"]),
    ("loss", "percent", &["50"]),
    ("corrupt-data", "percent", &["20"]),
    ("flap", "down_ms", &["1000", "2000"]),
    ("clock-step", "clock", &["realtime"]),
    ("remove-member", "stay", &["learner"]),
    ("power-loss", "mode", &["strict"]),
    ("torn-write", "mode", &["strict"]),
    ("disk-crash", "mode", &["strict"]),
    ("disk-crash", "operation", &["fsync-dir", "truncate", "create", "rename", "unlink"]),
    ("disk-crash", "nth", &["1"]),
    ("crash-at", "nth", &["1"]),
    ("crash-at", "point", &["before-snapshot-rename", "after-snapshot-rename"]),
    ("crash-at", "wait_ms", &["4000"]),
];
/// Some faults wait for one of these counters, so that they hit the cluster in a short-lived state.
const EVENTS: &[&str] =
    &["campaigns", "leader_changes", "votes", "sent_snapshots", "restores", "member_changes", "truncations"];

/// Replaces the schedule of a plan by a dense one, and withdraws the expectations that a correct cluster cannot meet under it.
pub(crate) fn apply(plan: &mut Plan, schedule: Schedule) {
    plan.schedule = schedule;
    plan.deadline_ms = None;
    // The faults may leave no quorum until the recovery phase.
    let expected = &mut plan.expectations;
    expected.successor = false;
    expected.operation_kinds.clear();
    expected.ok_operations_min = 1;
    if let Some(reason) = expected.exceptions.get(&Quirk::PartialPartition) {
        expected.majority_service = MajorityService::NotJudged(reason.clone());
    }
}

/// Draws one script for the whole time limit.
pub(crate) fn schedule(context: &mut ScheduleContext<'_>) -> Schedule {
    let kinds = dense_kinds(context);
    let mut script = Script { name: "dense".to_owned(), ..Script::default() };
    // The rest of the time limit is for instructions that wait.
    let end_ms = context.plan.time_limit_ms * 9 / 10;
    let gap_max = context.pick(&[2.0, 4.0, 4.0, 8.0]);
    // What is due, by its time: the heal of the fault with a number, or the next injection.
    const INJECTION: usize = usize::MAX;
    let mut agenda = BTreeSet::from([(context.timeouts(0.0, 1.0), INJECTION)]);
    let mut now_ms = 0;
    let mut hits_returning_nodes = false;
    while let Some((at_ms, number)) = agenda.pop_first().filter(|(at_ms, _)| *at_ms < end_ms) {
        script.steps.push(Instruction::Wait(at_ms - now_ms));
        now_ms = at_ms;
        if number != INJECTION {
            script.steps.push(Instruction::Heal([number].into()));
            continue;
        }
        add_dense_fault(context, &mut script, &kinds, hits_returning_nodes);
        let longest = context.pick(&[1.0, 3.0, 3.0, 4.0, 7.0]);
        let heal_ms = now_ms + 1 + context.timeouts(longest / 8.0, longest);
        agenda.insert((heal_ms, script.injections().count()));
        // Nodes that return from a fault truncate logs and install snapshots, so some faults hit them at this moment.
        hits_returning_nodes = context.rng.random_ratio(1, 4);
        let gap = if context.rng.random_ratio(1, 4) { 0.2 } else { gap_max };
        agenda.insert((
            if hits_returning_nodes { heal_ms } else { now_ms + context.timeouts(0.0, gap) },
            INJECTION,
        ));
    }
    script.steps.extend([Instruction::Wait(end_ms - now_ms), Instruction::Heal(BTreeSet::new())]);
    // Many bugs only damage a disk. They show when the node must recover from what is really durable.
    if context.rng.random_ratio(1, 3) {
        script
            .steps
            .extend([inject_harshly(context, find("power-loss"), Target::All), Instruction::Wait(10)]);
    }
    Schedule(vec![script])
}

fn dense_kinds(context: &mut ScheduleContext<'_>) -> Vec<&'static Fault> {
    let count = context.rng.random_range(2..=5);
    let mut kinds = Vec::new();
    while kinds.len() < count {
        let fault = if context.rng.random() { find(context.pick(FREQUENT)) } else { context.pick(FAULTS) };
        let params = harsh_params(context, fault);
        if context.allows(fault, &params, ChosenBy::Seed).is_ok() && !context.targets(fault).is_empty() {
            kinds.push(fault);
        }
    }
    kinds
}

fn add_dense_fault(
    context: &mut ScheduleContext<'_>,
    script: &mut Script,
    kinds: &[&'static Fault],
    hits_returning_nodes: bool,
) {
    let fault = if hits_returning_nodes && context.rng.random_ratio(1, 4) {
        find("crash-at")
    } else {
        context.pick(kinds)
    };
    let targets = context.targets(fault);
    let mut target = if context.rng.random_ratio(1, 5) { targets[0].clone() } else { context.pick(&targets) };
    if targets.contains(&Target::One) && (hits_returning_nodes || context.rng.random_ratio(1, 6)) {
        target = same_nodes(script).unwrap_or(target);
    }
    if context.rng.random_ratio(1, 6) {
        let event = Condition::Counted { counter: context.pick(EVENTS), times: 1, by: None };
        script.steps.push(Instruction::Until(event, 2 * context.plan.settings.election_ms));
    }
    script.steps.push(inject_harshly(context, fault, target));
}

fn inject_harshly(context: &mut ScheduleContext<'_>, fault: &'static Fault, target: Target) -> Instruction {
    let params = harsh_params(context, fault);
    context.inject(fault, &params, target)
}

fn harsh_params(context: &mut ScheduleContext<'_>, fault: &Fault) -> Params {
    let mut params = Params::default();
    let mut set =
        |name, value| params.set(fault.params, name, value).expect("this file has only valid values");
    for (_, name, values) in HARSH.iter().filter(|(harsh, ..)| *harsh == fault.name) {
        if context.rng.random() {
            set(name, context.pick(values));
        }
    }
    if fault.needs == Needs::Failpoints && context.rng.random_ratio(1, 3) {
        set("point", context.pick(FAILPOINTS).name);
    }
    // A lease relies on the monotonic clock.
    if context.plan.settings.reads == Reads::Lease && fault.params.iter().any(|param| param.name == "clock") {
        set("clock", "realtime");
    }
    params
}

fn find(name: &str) -> &'static Fault {
    faults::find(name).expect("this file names only existing faults")
}

/// Draws options such as `nodes=5`.
pub(crate) fn draw_options(rng: &mut rand_pcg::Pcg64Mcg) -> Vec<String> {
    let mut options = Vec::new();
    for (name, probability, values) in OPTIONS {
        let values: Vec<_> = values.split(' ').collect();
        if rng.random_bool(*probability) {
            options.extend(values.choose(rng).map(|value| format!("{name}={value}")));
        }
    }
    options
}
