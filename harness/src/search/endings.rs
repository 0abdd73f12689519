//! The lines that a search appends to its scripts and runs, so that damage becomes visible.
//!
//! Raft hides a damaged node: a majority works without it, and the leader soon repairs it. A fault could thus
//! break a node without any client noticing. The endings make the cluster depend on each part of a node:
//!
//! - Its vote and its log: after each script, the healthiest nodes are cut off. That leaves a *bare
//!   majority*, which can serve only if every node in it works, including the victim of the fault.
//! - Its files: some scripts restart the victim at once, before a snapshot replaces what the fault has
//!   damaged.
//! - Its state machine: at the end of a run, each node becomes the leader, and every key is read.
//! - Its disk: in some runs, all nodes crash at the end, and the final reads see only what was
//!   stored.
//!
//! An ending also causes elections, which cure most clusters that are stuck. So half of the scripts first
//! wait until the cluster has recovered.
//!
//! The endings are ordinary script lines, so the shrinker removes those that a failure does not need.

use nemesis::script::{Condition, Instruction, Script};
use nemesis::targets::Target;
use rand::RngExt;

use crate::plan::ScheduleContext;

/// The share of the scripts that restart their victim. A restart also repairs damage in memory, so most do
/// not.
const RESTARTED: f64 = 0.3;
/// The limit of the wait for removed members to be voters again. Their heal gives up before that.
pub(super) const MEMBERS_RESTORED_MS: u64 = 120_000;

impl ScheduleContext<'_> {
    /// Ends a script with a bare majority that includes its victim. A script that `is_patient` first heals
    /// its faults and waits for the recovery. Most others cut off the healthy nodes before the heal, so that
    /// no leader can repair the victim first. A run that `has_disks` restarts a victim by a power loss.
    pub(super) fn end_with_bare_majority(&mut self, script: &mut Script, is_patient: bool, has_disks: bool) {
        let is_restarted = self.rng.random_bool(RESTARTED) && script.roles.contains_key("victim");
        // If the last fault takes down all nodes, none is healthier. If the script ends with `until served`,
        // it has its own ending.
        let hits_all = script
            .injections()
            .last()
            .is_some_and(|last| last.target == Target::All && last.fault.takes_down);
        if hits_all
            || matches!(
                script.steps.last().map(Instruction::unmarked),
                Some(Instruction::Until(Condition::Served, _))
            )
        {
            return;
        }

        // A removal may still be pending, and its heal is another change of members. While the voters are
        // fewer, or not yet certain, the rest of the nodes is no majority. That change could then neither be
        // committed nor undone.
        let changes_members = script.injections().any(|injection| injection.fault.removes_members());
        if is_patient || is_restarted || changes_members {
            script.steps.extend([Instruction::Heal([].into()), Instruction::Wait(self.timeouts(0.3, 1.0))]);
            if is_patient {
                script.steps.push(Instruction::Until(Condition::Recovered, self.plan.recovery_limit_ms));
            } else if changes_members {
                script.steps.push(Instruction::Until(Condition::Healed, MEMBERS_RESTORED_MS).optional());
            }
        } else if script.has_hold()
            && matches!(script.steps[..], [.., Instruction::Heal(_), Instruction::Wait(_)])
        {
            // Drop the script's own final heal and wait, during which the leader would repair the victim.
            script.steps.truncate(script.steps.len() - 2);
        }
        if is_restarted && let Some(crash) = self.crash("@victim", has_disks) {
            // The bare majority heals the crash, so the victim must serve from what it has stored.
            script.steps.extend([
                self.until(Condition::Healed).optional(),
                crash,
                self.until(Condition::Injected).optional(),
            ]);
        }
        self.leave_bare_majority(script);
    }

    /// A power loss needs faulty disks, which slow down the whole run, so it is used only if the run
    /// `has_disks` anyway.
    fn crash(&mut self, target: &str, has_disks: bool) -> Option<Instruction> {
        match self.step(&format!("power-loss {target}")) {
            Some(power_loss) if has_disks => Some(power_loss),
            _ => self.step(&format!("kill {target}")),
        }
    }

    /// Returns the scripts that end a run. If digests or traces compare the replicas, it either `crashes` or
    /// reads each node, because both would take a third of its time. Otherwise, the reads must precede the
    /// crash, which erases a wrong state in memory.
    pub(super) fn end_of_run(&mut self, crashes: bool, has_disks: bool) -> Vec<Script> {
        let mut scripts = Vec::new();
        if !crashes {
            scripts.push(self.each_node_leads().unwrap_or_else(|| self.each_node_is_needed()));
        } else {
            if self.plan.needs_reads_of_replicas() {
                scripts.extend(self.each_node_leads());
            }
            scripts.push(self.final_crash(has_disks));
        }
        scripts.retain(|script| script.injections().next().is_some());
        scripts
    }

    /// If the harness cannot choose the leader, reads every key from one bare majority per node.
    fn each_node_is_needed(&mut self) -> Script {
        let mut script = Script { name: "each-node-is-needed".to_owned(), ..Script::default() };
        for _ in self.plan.topology().members() {
            self.leave_bare_majority(&mut script);
            if self.plan.main_workload().can_be_read_back() {
                script.steps.push(self.read_back());
            }
        }
        script
    }

    /// Crashes all nodes, so that the final reads see only what they have stored.
    fn final_crash(&mut self, has_disks: bool) -> Script {
        let crash = self.crash("all", has_disks);
        let steps = crash.into_iter().chain([self.until(Condition::Injected)]).collect();
        Script { name: "final-crash".to_owned(), steps, ..Script::default() }
    }
}
