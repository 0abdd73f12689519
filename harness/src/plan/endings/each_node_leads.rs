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
//! The ending has limits. It deposes leaders itself, and does not read them afterwards. And partitions cannot
//! choose between two possible winners in a cluster of even size, so there it needs a transfer or step
//! commands.

use evidence::Observable;
use nemesis::script::{Condition, Instruction, Script};
use nemesis::targets::Target;

use super::read_back;
use crate::plan::ScheduleContext;

/// Returns the ending; `None` if the harness cannot choose the leader. Partitions can choose it only in a
/// system that `is_raft`, and step commands only in a run that `may_hold` messages.
pub(super) fn draw(context: &mut ScheduleContext<'_>, is_raft: bool, may_hold: bool) -> Option<Script> {
    if !context.shows_leader {
        return None;
    }

    let is_even = context.plan.topology().members().len().is_multiple_of(2);
    let mut script = match by_transfers(context) {
        Some(script) => script,
        None if is_even && may_hold => by_elections(context)?,
        None if is_raft => by_partitions(context)?,
        None => return None,
    };
    context.remove_hopeless_waits(&mut script);
    "each-node-leads".clone_into(&mut script.name);
    script.is_ending = true;
    Some(script)
}

fn by_transfers(context: &mut ScheduleContext<'_>) -> Option<Script> {
    let mut script = Script::default();
    let members = context.plan.topology().members().len();
    // A transfer to a node that is stuck only fails. A write that needs it shows why.
    if !context.plan.expectations.shown.contains(Observable::Status) {
        script.push(context.until(Condition::Rejoined).optional());
    }
    for turn in 0..=members {
        // A role avoids the nodes of other roles, so each transfer goes to another node.
        let mut successor = "follower".to_owned();
        if turn < members {
            script.roles.insert(role(turn), Target::Follower);
            successor = format!("@{}", role(turn));
        }
        script.extend([
            context.step(&format!("transfer-leadership leader->{successor}"))?,
            context.until(Condition::Injected).optional(),
            Instruction::Heal([].into()),
            context.until(Condition::Served).optional(),
            read_back(context).optional(),
        ]);
    }
    Some(script)
}

fn by_elections(context: &mut ScheduleContext<'_>) -> Option<Script> {
    let mut script = Script::default();
    let members = context.plan.topology().members();
    for node in members.iter().chain(members.first()) {
        let lines =
            ["hold all", "optional deliver all", &format!("optional elect {node}"), "optional deliver all"];
        script.extend(lines.into_iter().map(|line| context.step(line)).collect::<Option<Vec<_>>>()?);
        script.extend([
            Instruction::Heal([].into()),
            context.until(Condition::Served).optional(),
            read_back(context).optional(),
        ]);
    }
    Some(script)
}

/// Uses the election restriction (Raft paper, §5.4.1). A minority misses a write. Then another minority,
/// which includes the leader, is cut off in its place. Of the remaining majority, only one node has that
/// write, and so only it can win.
fn by_partitions(context: &mut ScheduleContext<'_>) -> Option<Script> {
    let members = context.plan.topology().members().len();
    let minority = (members - 1) / 2;
    if minority == 0 || !context.serves_with_any_majority() {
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

    script.push(read_back(context).optional());
    for winner in 1..=members {
        let before_winner = |back: usize| role((winner + members - back) % members);
        let deposed: Vec<_> = (1..=minority).map(before_winner).collect();
        let behind: Vec<_> = (minority + 1..=2 * minority).map(before_winner).collect();
        script.push(isolate(context, &behind)?);
        let behind_cut = script.last_fault();
        script.extend([
            context.until(Condition::Injected).optional(),
            context.until(Condition::Served).optional(),
            isolate(context, &deposed)?,
            context.until(Condition::Injected).optional(),
            Instruction::Heal([behind_cut].into()),
            context.until(Condition::Served).optional(),
            read_back(context).optional(),
            Instruction::Heal([].into()),
            context.until(Condition::Rejoined).optional(),
        ]);
    }

    Some(script)
}

/// Returns the partition that cuts off the nodes with these roles.
fn isolate(context: &mut ScheduleContext<'_>, roles: &[String]) -> Option<Instruction> {
    if let [only] = roles {
        return context.step(&format!("partition @{only}"));
    }
    let links: Vec<_> = roles.iter().map(|role| format!("@{role}<->all")).collect();
    context.step(&format!("partition {}", links.join(", ")))
}

fn role(position: usize) -> String {
    format!("node{}", position + 1)
}
