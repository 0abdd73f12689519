//! Draws dense schedules: many short faults that overlap, often without a quorum.
//!
//! A real run takes half a minute, so its schedule keeps the cluster available. A simulated run takes milliseconds, so it
//! can afford schedules that are mostly useless and sometimes reach a rare state. Each run uses only a few kinds of
//! faults, so that these kinds meet often (Groce and others, "Swarm Testing", 2012).

use nemesis::faults::{self, FAULTS, Fault, Needs, Params};
use nemesis::script::{Condition, Schedule, Script, Step};
use nemesis::target::Target;
use raft_kv::failpoint::FAILPOINTS;
use rand::RngExt;
use std::collections::BTreeSet;
use systems::Reads;

use super::stage::{ChosenBy, Stage, same_nodes};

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
/// Some faults wait for one of these counters, so that they hit the cluster in a short-lived state.
const EVENTS: &[&str] =
    &["campaigns", "leader_changes", "votes", "sent_snapshots", "restores", "member_changes", "truncations"];

impl Stage<'_> {
    /// Draws one script for the whole time limit.
    pub(super) fn dense(&mut self) -> Schedule {
        let kinds = self.dense_kinds();
        let mut script = Script { name: "dense".to_owned(), ..Script::default() };
        // The rest of the time limit is for steps that wait.
        let end_ms = self.plan.time_limit_ms * 9 / 10;
        let gap_max = self.pick(&[2.0, 4.0, 4.0, 8.0]);
        // What is due, by its time: the heal of the fault with a number, or the next injection.
        const INJECTION: usize = usize::MAX;
        let mut agenda = BTreeSet::from([(self.timeouts(0.0, 1.0), INJECTION)]);
        let mut now_ms = 0;
        let mut hits_returning_nodes = false;
        while let Some((at_ms, number)) = agenda.pop_first().filter(|(at_ms, _)| *at_ms < end_ms) {
            script.steps.push(Step::Wait(at_ms - now_ms));
            now_ms = at_ms;
            if number != INJECTION {
                script.steps.push(Step::Heal([number].into()));
                continue;
            }
            self.add_dense_fault(&mut script, &kinds, hits_returning_nodes);
            let longest = self.pick(&[1.0, 3.0, 3.0, 4.0, 7.0]);
            let heal_ms = now_ms + 1 + self.timeouts(longest / 8.0, longest);
            agenda.insert((heal_ms, script.injections().count()));
            // Nodes that return from a fault truncate logs and install snapshots, so some faults hit them at this moment.
            hits_returning_nodes = self.rng.random_ratio(1, 4);
            let gap = if self.rng.random_ratio(1, 4) { 0.2 } else { gap_max };
            agenda.insert((
                if hits_returning_nodes { heal_ms } else { now_ms + self.timeouts(0.0, gap) },
                INJECTION,
            ));
        }
        script.steps.extend([Step::Wait(end_ms - now_ms), Step::Heal(BTreeSet::new())]);
        // Many bugs only damage a disk. They show when the node must recover from what is really durable.
        if self.rng.random_ratio(1, 3) {
            script.steps.extend([self.inject_harshly(find("power-loss"), Target::All), Step::Wait(10)]);
        }
        Schedule(vec![script])
    }

    fn dense_kinds(&mut self) -> Vec<&'static Fault> {
        let count = self.rng.random_range(2..=5);
        let mut kinds = Vec::new();
        while kinds.len() < count {
            let fault = if self.rng.random() { find(self.pick(FREQUENT)) } else { self.pick(FAULTS) };
            let params = self.harsh_params(fault);
            if self.allows(fault, &params, ChosenBy::Seed).is_ok() && !self.targets(fault).is_empty() {
                kinds.push(fault);
            }
        }
        kinds
    }

    fn add_dense_fault(&mut self, script: &mut Script, kinds: &[&'static Fault], hits_returning_nodes: bool) {
        let fault = if hits_returning_nodes && self.rng.random_ratio(1, 4) {
            find("crash-at")
        } else {
            self.pick(kinds)
        };
        let targets = self.targets(fault);
        let mut target = if self.rng.random_ratio(1, 5) { targets[0].clone() } else { self.pick(&targets) };
        if targets.contains(&Target::One) && (hits_returning_nodes || self.rng.random_ratio(1, 6)) {
            target = same_nodes(script).unwrap_or(target);
        }
        if self.rng.random_ratio(1, 6) {
            let event = Condition::Counted { counter: self.pick(EVENTS), times: 1, by: None };
            script.steps.push(Step::Until(event, 2 * self.plan.settings.election_ms));
        }
        script.steps.push(self.inject_harshly(fault, target));
    }

    fn inject_harshly(&mut self, fault: &'static Fault, target: Target) -> Step {
        let params = self.harsh_params(fault);
        self.inject(fault, &params, target)
    }

    fn harsh_params(&mut self, fault: &Fault) -> Params {
        let mut params = Params::default();
        let mut set =
            |name, value| params.set(fault.params, name, value).expect("this file has only valid values");
        for (_, name, values) in HARSH.iter().filter(|(harsh, ..)| *harsh == fault.name) {
            if self.rng.random() {
                set(name, self.pick(values));
            }
        }
        if fault.needs == Needs::Failpoints && self.rng.random_ratio(1, 3) {
            set("point", self.pick(FAILPOINTS).name);
        }
        // A lease relies on the monotonic clock.
        if self.plan.settings.reads == Reads::Lease && fault.params.iter().any(|param| param.name == "clock")
        {
            set("clock", "realtime");
        }
        params
    }
}

fn find(name: &str) -> &'static Fault {
    faults::find(name).expect("this file names only existing faults")
}
