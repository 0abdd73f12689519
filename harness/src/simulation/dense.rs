//! Draws dense schedules: many short faults that overlap, often without a quorum.
//!
//! A real run takes half a minute, so its schedule keeps the cluster available. A simulated run takes milliseconds, so it
//! can afford schedules that are mostly useless and sometimes reach a rare state. Each run uses only a few kinds of
//! faults, so that these kinds meet often (Groce and others, "Swarm Testing", 2012).

use nemesis::faults::{self, FAULTS, Fault, Needs, Params};
use nemesis::schedule::trigger::{Condition, Otherwise, Since, Trigger};
use nemesis::schedule::{Schedule, Step};
use nemesis::target::Target;
use raft_kv::failpoint::FAILPOINTS;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use systems::Reads;

use super::planner::pick;
use crate::plan::Plan;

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
/// The opt-in faults that raft-kv must tolerate.
const TOLERATED: &[&str] = &["corrupt-data", "pause-clients"];
/// Values of parameters that real runs do not draw. Each is used in half of the steps of its fault.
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
/// Some steps wait for one of these events, so that they hit the cluster in a short-lived state.
const EVENTS: &[&str] =
    &["role candidate", "role leader", "vote", "snapshot_sent", "restore", "members", "truncate"];

/// Draws a schedule for the cluster and the time limit of a plan.
pub(super) fn draw(plan: &Plan, skewed_clocks: bool, rng: &mut Pcg64Mcg) -> Schedule {
    let mut draft = Draft { plan, skewed_clocks, steps: Vec::new() };
    let mut kinds = if skewed_clocks { vec![find("clock-rate"), find("partition")] } else { Vec::new() };
    let simulated = FAULTS.iter().copied().filter(|fault| fault.is_simulated()).collect::<Vec<_>>();
    let count = rng.random_range(2..=5);
    while kinds.len() < count {
        let fault = if rng.random() { find(pick(FREQUENT, rng)) } else { pick(&simulated, rng) };
        let is_fair = fault.opt_in_reason.is_none() || TOLERATED.contains(&fault.name);
        kinds.extend((is_fair && draft.tolerates(fault)).then_some(fault));
    }
    let election_ms = plan.settings.election_ms;
    // The rest of the time limit is for steps that wait.
    let (end_ms, gap_max_ms) = (plan.time_limit_ms * 9 / 10, election_ms * pick(&[2, 4, 4, 8], rng));
    let mut at_ms = rng.random_range(0..=election_ms);
    let mut hits_returning_nodes = false;
    while at_ms < end_ms {
        let fault =
            if hits_returning_nodes && rng.random_ratio(1, 4) { find("crash-at") } else { pick(&kinds, rng) };
        let longest_ms = election_ms * pick(&[1, 3, 3, 4, 7], rng);
        let duration_ms = rng.random_range(longest_ms / 8..=longest_ms).min(end_ms - at_ms);
        let target = match rng.random_range(0..6) {
            _ if hits_returning_nodes && fault.targets.contains(&Target::One) => {
                Target::Step(draft.steps.len())
            }
            0 if !draft.steps.is_empty() && fault.targets.contains(&Target::One) => {
                Target::Step(draft.steps.len())
            }
            1 => fault.targets[0].clone(),
            _ => pick(fault.targets, rng),
        };
        let target = if target.check(plan.nodes.into()).is_ok() { target } else { Target::One };
        let trigger = rng.random_ratio(1, 6).then(|| after_event(pick(EVENTS, rng), election_ms));
        draft.add(fault, target, (at_ms, duration_ms), rng).trigger = trigger;
        let gap_max_ms = if rng.random_ratio(1, 4) { election_ms / 5 } else { gap_max_ms };
        // Nodes that return from a fault truncate logs and install snapshots, so some steps hit them at this moment.
        hits_returning_nodes = rng.random_ratio(1, 4);
        at_ms += if hits_returning_nodes { duration_ms } else { rng.random_range(1..=gap_max_ms) };
    }
    // Many bugs only damage a disk. They show when the node must recover from what is really durable.
    if rng.random_ratio(1, 3) {
        draft.add(find("power-loss"), Target::All, (end_ms, 10), rng);
    }
    draft.steps.into()
}

fn find(name: &str) -> &'static Fault {
    faults::find(name).expect("the simulation names only existing faults")
}

/// A trigger that waits for a trace event, for at most two election timeouts.
fn after_event(event: &str, election_ms: u64) -> Trigger {
    Trigger {
        when: Condition::Traced { event: event.to_owned(), by: None, times: 1, since: Since::Step },
        within_ms: 2 * election_ms,
        otherwise: Otherwise::GoOn,
    }
}

/// A schedule that is being drawn.
struct Draft<'a> {
    plan: &'a Plan,
    skewed_clocks: bool,
    steps: Vec<Step>,
}

impl Draft<'_> {
    /// Adds a step with random parameters.
    fn add(
        &mut self,
        fault: &Fault,
        target: Target,
        (at_ms, duration_ms): (u64, u64),
        rng: &mut Pcg64Mcg,
    ) -> &mut Step {
        let params = params(fault, self.plan.settings.reads == Reads::Lease && !self.skewed_clocks, rng);
        let fault = fault.name.to_owned();
        self.steps.push_mut(Step { at_ms, duration_ms, fault, target, params, trigger: None, until: None })
    }

    fn tolerates(&self, fault: &Fault) -> bool {
        let plan = self.plan;
        // Without these settings, a removed node can depose every leader that would add it again (Raft thesis, §4.2.3).
        let tolerates_removal = plan.settings.has_pre_vote() && plan.settings.has_check_quorum();
        plan.nodes >= fault.nodes_min
            && (tolerates_removal || !matches!(fault.name, "remove-member" | "wipe"))
    }
}

fn params(fault: &Fault, relies_on_clock_rates: bool, rng: &mut Pcg64Mcg) -> Params {
    let mut params = Params::default();
    let mut set =
        |name, value| params.set(fault.params, name, value).expect("this file has only valid values");
    for (_, name, values) in HARSH.iter().filter(|(harsh, ..)| *harsh == fault.name) {
        if rng.random() {
            set(name, pick(values, rng));
        }
    }
    if fault.needs == Needs::Failpoints && rng.random_ratio(1, 3) {
        set("point", pick(FAILPOINTS, rng).name);
    }
    if relies_on_clock_rates && matches!(fault.name, "clock-rate" | "clock-freeze") {
        set("clock", "realtime");
    }
    params
}
