//! Explains the answer to a read by the role of the node that answered: whether this node considered itself
//! leader, candidate or follower.
//!
//! Most often, the node was a leader that did not notice that another leader had replaced it. For a replaced
//! leader, this module also provides a summary in two sentences.

use evidence::Observable;
use evidence::history::trace::{Role, TraceEvent};
use evidence::history::{Completion, NodeId, OpKind, Reply, Time};
use evidence::text::seconds;
use evidence::timeline::LeadershipInterval;

use super::ViolationCase;
use crate::explain::counterexample::CoreOperation;

/// The maximum delay between an election and the time when the harness reads the log line that shows the
/// election.
pub(super) const LOG_DELAY: Time = 50_000_000;

impl ViolationCase<'_> {
    /// Explains in two sentences why a replaced leader gave a stale answer to a read. Returns `None` if the
    /// evidence does not show that a replaced leader caused the stale answer.
    pub(crate) fn replaced_leader(&self) -> Option<String> {
        let read = self.last_read()?;
        let node = read.node?;
        let answered = read.completed_ns?;
        let Some(Completion::Ok(Reply::Read { value })) = &read.completion else { return None };
        let (old, new) =
            self.deposed(node, read.invoked_ns).filter(|(old, _)| old.touches(answered, answered))?;

        // If the value was already overwritten before the new leader took over, the answer is stale for
        // another reason. If the time of an election comes from a log line, the election was up to
        // `LOG_DELAY` earlier.
        let elected = new.from.saturating_sub(LOG_DELAY);
        let is_since = |operation: &&CoreOperation| {
            let ended = operation.completed_ns.unwrap_or(Time::MAX);
            operation.op.kind() != OpKind::Read && (elected..=read.invoked_ns).contains(&ended)
        };
        self.core.operations.iter().find(is_since)?;

        let change = if self.has_replaced(new, old) {
            format!("the others elected {} in place of {node}, but {node} had not noticed", new.node)
        } else {
            format!(
                "{} became leader{}, while {node} still led{}",
                new.node,
                new.term_after(" of term "),
                old.term_after(" term ")
            )
        };
        Some(format!(
            "At {}, {change}. At {}, {node} answered a read of key {} with {}, which had been overwritten before the read began.",
            seconds(new.from),
            seconds(answered),
            read.op.key()?,
            self.evidence.history.values().show(*value),
        ))
    }

    /// Returns the last successful read of the counterexample, whose answer contradicts the earlier
    /// operations.
    pub(super) fn last_read(&self) -> Option<&CoreOperation> {
        let answered = self.core.operations.iter().filter(|operation| {
            operation.op.kind() == OpKind::Read && matches!(operation.completion, Some(Completion::Ok(_)))
        });
        answered.max_by_key(|operation| operation.completed_ns)
    }

    /// Returns the leader of the newest term at the time `at`.
    fn newest(&self, at: Time) -> Option<&LeadershipInterval> {
        self.leaders.iter().filter(|interval| interval.from <= at).max_by_key(|interval| interval.term)
    }

    /// Returns the leadership intervals of an old and a new leader. `node` is the old leader, which still
    /// considered itself leader at the time `at`, although the new leader already led a newer term. Returns
    /// `None` if `node` was not an old leader at the time `at`.
    fn deposed(&self, node: NodeId, at: Time) -> Option<(&LeadershipInterval, &LeadershipInterval)> {
        let old = self.leaders.iter().rfind(|interval| interval.node == node && interval.touches(at, at))?;
        Some((old, self.newest(at).filter(|new| new.term > old.term && new.from >= old.from)?))
    }

    /// Returns whether a majority elected the new leader, so that the old leader no longer leads. Returns
    /// false if the traces contain no votes, because some systems elect a leader without a majority.
    pub(super) fn has_replaced(&self, new: &LeadershipInterval, old: &LeadershipInterval) -> bool {
        new.term > old.term && new.from >= old.from && !self.voters(new).is_empty()
    }

    /// Returns whether the violation breaks the rules for reads of a system that uses Raft.
    fn breaks_rules_for_reads(&self) -> bool {
        self.is_stale_read && self.evidence.shows(Observable::DurableTerm)
    }

    /// Describes the role that a node considered itself to have when it answered the last read.
    pub(super) fn role_of_reader(&self) -> Option<Vec<String>> {
        let read = self.last_read()?;
        let node = read.node?;
        let invoked = read.invoked_ns;
        let answered = read.completed_ns?;

        if let Some((old, new)) = self.deposed(node, invoked)
            && old.touches(answered, answered)
        {
            let mut lines = vec![format!(
                "When {node} received the read, it still considered itself leader{}, but {} had won{} {} earlier.",
                old.term_after(" of term "),
                new.node,
                new.term_after(" term "),
                seconds(invoked - new.from)
            )];
            if self.breaks_rules_for_reads() {
                lines.push("A leader may have been replaced without noticing. Before it answers a read, it must confirm with a \
                    majority that it still leads (Raft paper §8; thesis §6.4, read index), or hold a lease that excludes a new leader.".to_owned());
            }
            return Some(lines);
        }

        if !self.evidence.shows_leaders() {
            return None;
        }

        let before = self.evidence.of_node(node).take_while(|(at, _)| *at <= answered);
        let roles = before.filter_map(|(_, event)| match *event {
            TraceEvent::Role { role, term } => Some((role, term)),
            TraceEvent::Boot { term, .. } => Some((Role::Follower, term)),
            _ => None,
        });
        let (role, term) = roles.last()?;

        let has_term = term > 0 && self.evidence.shows(Observable::Term);
        let role = match role {
            Role::Leader if !has_term => {
                return Some(vec![format!("When {node} answered, it was the leader.")]);
            }
            Role::Leader => {
                return Some(vec![format!("When {node} answered, it was the leader of term {term}.")]);
            }
            Role::Follower => "a follower",
            Role::PreCandidate | Role::Candidate => "a candidate",
        };

        let leader = self
            .newest(answered)
            .filter(|newest| newest.node != node && newest.touches(answered, answered))
            .map(|newest| format!("; {} led{}", newest.node, newest.term_after(" term ")));
        let term = if has_term { format!(" in term {term}") } else { String::new() };
        let mut lines =
            vec![format!("When {node} answered, it was {role}{term}{}.", leader.unwrap_or_default())];
        if self.breaks_rules_for_reads() {
            lines.push("A follower's state may be stale. To answer a read, it must request the leader's commit index, the leader \
                must confirm with a majority that it still leads, and the follower must have applied the log up to that index (thesis §6.4).".to_owned());
        }
        Some(lines)
    }
}
