//! The ending `each-node-leads`, which answers the question whether the replicas agree.
//!
//! A node can apply a write that was dropped, or skip one that was committed. If followers forward or refuse
//! reads, its state is visible only while it leads. So each node becomes the leader in turn, and clients read
//! every key from it. The first node leads again at the end: a dropped write that only the last node has
//! applied could be a late one, until it vanishes under the next leader.
//!
//! The ending consists of ordinary lines, so the shrinker removes those that a failure does not need. They
//! are optional, and the checker `coverage` names the nodes that were not read.
//!
//! Its limits: it deposes leaders itself, and does not read them afterwards. And partitions cannot
//! choose between two possible winners in a cluster of even size, so there it needs a transfer or step
//! commands.

use evidence::Observable;
use nemesis::script::{Condition, Instruction, Schedule, Script};
use nemesis::targets::Target;

use super::Plan;
use super::context::ScheduleContext;

impl Plan {
    /// Whether only reads can show that replicas differ. A digest or a trace shows it at any time.
    pub(crate) fn needs_reads_of_replicas(&self) -> bool {
        !self.expectations.shown.shows_states() && self.main_workload().can_be_read_back()
    }
}

impl ScheduleContext<'_> {
    /// Appends the ending to a schedule that crashes a node or fails its disk. That node
    /// may have lost its state, and nothing else would look at it.
    pub(super) fn make_damage_matter(&mut self, schedule: &mut Schedule) {
        let does_damage = schedule.injections().any(|injection| injection.fault.takes_down);
        if does_damage && self.plan.needs_reads_of_replicas() {
            let has_hold = schedule.0.iter().any(Script::has_hold);
            schedule.0.retain(|script| !script.is_ending);
            // A test assumes Raft, even if the description shows too little to tell.
            schedule.0.extend(self.ending(true, has_hold));
        }
    }

    /// Returns the ending; `None` if the harness cannot choose the leader.
    pub(crate) fn each_node_leads(&mut self) -> Option<Script> {
        self.ending(self.plan.expectations.shown.contains(Observable::DurableTerm), false)
    }

    fn ending(&mut self, is_raft: bool, may_hold: bool) -> Option<Script> {
        if !self.shows_leader {
            return None;
        }
        let mut script = self.by_transfers().or_else(|| {
            let is_even = self.plan.topology().members().len().is_multiple_of(2);
            match (is_even && may_hold, is_raft) {
                (true, _) => self.by_elections(),
                (false, true) => self.by_partitions(),
                (false, false) => None,
            }
        })?;
        script.steps.retain(|step| self.why_wait_cannot_succeed(step.unmarked()).is_none());
        Some(Script { name: "each-node-leads".to_owned(), is_ending: true, ..script })
    }

    fn by_transfers(&mut self) -> Option<Script> {
        let mut script = Script::default();
        let members = self.plan.topology().members().len();
        // A transfer to a node that is stuck only fails. A write that needs it shows why.
        if !self.plan.expectations.shown.contains(Observable::Status) {
            script.steps.push(self.until(Condition::Rejoined).optional());
        }
        for turn in 0..=members {
            // A role avoids the nodes of other roles, so each transfer goes to another node.
            let mut successor = "follower".to_owned();
            if turn < members {
                script.roles.insert(role(turn), Target::Follower);
                successor = format!("@{}", role(turn));
            }
            script.steps.extend([
                self.step(&format!("transfer-leadership leader->{successor}"))?,
                self.until(Condition::Injected).optional(),
                Instruction::Heal([].into()),
                self.until(Condition::Served).optional(),
                self.read_back(),
            ]);
        }
        Some(script)
    }

    fn by_elections(&mut self) -> Option<Script> {
        let mut script = Script::default();
        let members = self.plan.topology().members();
        for node in members.iter().chain(members.first()) {
            let lines = [
                "hold all",
                "optional deliver all",
                &format!("optional elect {node}"),
                "optional deliver all",
            ];
            script.steps.extend(lines.into_iter().map(|line| self.step(line)).collect::<Option<Vec<_>>>()?);
            script.steps.extend([
                Instruction::Heal([].into()),
                self.until(Condition::Served).optional(),
                self.read_back(),
            ]);
        }
        Some(script)
    }

    /// Uses the election restriction (Raft paper, §5.4.1). A minority misses a write. Then another minority,
    /// which includes the leader, is cut off in its place. Of the remaining majority, only one node has that
    /// write, and so only it can win.
    fn by_partitions(&mut self) -> Option<Script> {
        let members = self.plan.topology().members().len();
        let minority = (members - 1) / 2;
        if minority == 0 || !self.serves_with_any_majority() {
            return None;
        }

        // The roles form a ring, around which the leadership moves. The first turn uses all of them but its
        // winner, while the first leader still leads.
        let mut script = Script::default();
        for position in 0..members {
            let is_cut_at_first = (1..=2 * minority).any(|back| (1 + members - back) % members == position);
            let target = match position {
                0 => Target::Leader,
                _ if is_cut_at_first => Target::Follower,
                _ => Target::One,
            };
            script.roles.insert(role(position), target);
        }

        script.steps.push(self.read_back());
        for winner in 1..=members {
            let before_winner = |back: usize| role((winner + members - back) % members);
            let deposed: Vec<_> = (1..=minority).map(before_winner).collect();
            let behind: Vec<_> = (minority + 1..=2 * minority).map(before_winner).collect();
            let behind_cut = script.injections().count() + 1;
            script.steps.extend([
                self.isolate(&behind)?,
                self.until(Condition::Injected).optional(),
                self.until(Condition::Served).optional(),
                self.isolate(&deposed)?,
                self.until(Condition::Injected).optional(),
                Instruction::Heal([behind_cut].into()),
                self.until(Condition::Served).optional(),
                self.read_back(),
                Instruction::Heal([].into()),
                self.until(Condition::Rejoined).optional(),
            ]);
        }

        Some(script)
    }

    /// Returns the partition that cuts off the nodes with these roles.
    fn isolate(&mut self, roles: &[String]) -> Option<Instruction> {
        if let [only] = roles {
            return self.step(&format!("partition @{only}"));
        }
        let links: Vec<_> = roles.iter().map(|role| format!("@{role}<->all")).collect();
        self.step(&format!("partition {}", links.join(", ")))
    }

    /// Returns the wait in which every key is read through the leader.
    pub(crate) fn read_back(&self) -> Instruction {
        let limit_ms = self.plan.recovery_limit_ms + self.plan.expectations.settling_ms();
        Instruction::Until(Condition::ReadBack, limit_ms).optional()
    }
}

fn role(position: usize) -> String {
    format!("node{}", position + 1)
}
