//! The steps with which a search ends its scripts and runs, so that damage becomes visible.
//!
//! Raft hides a damaged node: a majority does without it, and its leader soon repairs it. These steps make the cluster depend on
//! the vote of each node, on its state machine, and on its disk. They are ordinary steps, which the shrinker removes if it can.

use nemesis::script::{Condition, Script, Step};
use nemesis::target::Target;

use super::stage::Stage;

/// The limit of a wait, in election timeouts, unless the system has its own for a failover.
const WAIT_TIMEOUTS: u64 = 12;

impl Stage<'_> {
    /// Cuts off the healthiest nodes before it heals the others, and requires service.
    pub(super) fn leave_bare_majority(&mut self, script: &mut Script) {
        let faults = script.injections().count();
        script.steps.extend(self.step("partition healthiest"));
        script.steps.extend((faults > 0).then(|| Step::Heal((1..=faults).collect())));
        // The checker `availability` judges a missing write, and knows when an unfinished change of members explains it.
        script.steps.push(self.until(Condition::Served).optional());
    }

    /// Ends a script with a bare majority, which needs its victim. With `is_early`, that comes before the heal, so that no leader
    /// can repair the victim first. Many phases aim at the moment of their heal, so only every second visit does this.
    pub(super) fn need_victim(&mut self, script: &mut Script, is_early: bool) {
        let hits_all = script
            .injections()
            .last()
            .is_some_and(|last| last.target == Target::All && last.fault.takes_down);
        if hits_all
            || matches!(script.steps.last().map(Step::unmarked), Some(Step::Until(Condition::Served, _)))
        {
            return;
        }
        // A removal that was requested only once needs the end of its script to be decided. If it were committed after
        // its heal, nothing would add the node again.
        let is_undecided = script.injections().any(|fault| fault.params.has_word("ask", "once"));
        if !is_early || is_undecided {
            script.steps.extend([Step::Heal([].into()), Step::Wait(self.timeouts(0.3, 1.0))]);
        } else if script.conducts() && matches!(script.steps[..], [.., Step::Heal(_), Step::Wait(_)]) {
            script.steps.truncate(script.steps.len() - 2);
        }
        self.leave_bare_majority(script);
    }

    /// Lets each node lead and serve: by a conducted election, or else by a transfer. Without either, each is needed in turn.
    pub(super) fn each_node_leads(&mut self) -> Script {
        let mut script = Script { name: "each-node-leads".to_owned(), ..Script::default() };
        for node in self.plan.node_ids() {
            if let Some(hold) = self.step("hold all").filter(|_| !self.plan.relies_on_clocks()) {
                script.steps.push(hold);
                script.steps.extend(self.step("deliver all"));
                script.steps.extend(self.step(&format!("elect {node}")));
            } else if let Some(transfer) = self
                .step(&format!("transfer-leadership leader->@next{}", node.0))
                .filter(|_| self.shows_leader)
            {
                // Each role gets a node that has none yet.
                script.roles.insert(format!("next{}", node.0), Target::Follower);
                script.steps.extend([transfer, self.until(Condition::Injected)]);
            } else {
                self.leave_bare_majority(&mut script);
                continue;
            }
            script.steps.extend([
                Step::Heal([].into()),
                self.until(Condition::Served),
                Step::Wait(self.timeouts(0.4, 0.4)),
            ]);
        }
        script
    }

    /// Restarts all nodes from what they have stored. The final reads follow. A power loss alone is not worth the
    /// cost of faulty disks, so only a run that `has_disks` gets one.
    pub(super) fn final_crash(&mut self, has_disks: bool) -> Script {
        let crash = self.step("power-loss all").filter(|_| has_disks).or_else(|| self.step("kill all"));
        let steps = crash.into_iter().chain([self.until(Condition::Injected)]).collect();
        Script { name: "final-crash".to_owned(), steps, ..Script::default() }
    }

    fn until(&self, condition: Condition) -> Step {
        Step::Until(condition, WAIT_TIMEOUTS * self.plan.settings.election_ms)
    }
}
