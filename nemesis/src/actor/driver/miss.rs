//! Finds out why a step command has missed its aim.
//!
//! No message is ever read, but the bytes on the links tell much. If none were delivered, none were sent. If
//! some were delivered and their receiver slept on, it had closed their connection, or waited for its disk.

use std::fmt;

use evidence::history::NodeId;
use evidence::history::script::{FailureCause, LinkBytes};
use evidence::history::trace::Role;
use evidence::text::joined;
use evidence::timeline::NodeState;
use sandbox::net::Link;

use super::StepDriver;

/// Why a command has failed.
#[derive(Debug)]
pub(in crate::actor) struct Miss {
    pub(in crate::actor) cause: FailureCause,
    /// The node that has refused a write.
    pub(in crate::actor) node: Option<NodeId>,
    /// The cause as a clause, with the nodes.
    pub(in crate::actor) seen: String,
}

impl Miss {
    pub(in crate::actor) fn new(cause: FailureCause, seen: impl Into<String>) -> Self {
        Self { cause, node: None, seen: seen.into() }
    }
}

/// What some nodes have last reported.
pub(super) struct States(pub(super) Vec<(NodeId, NodeState)>);

impl fmt::Display for States {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A log need not show candidates, so only the role of a leader is certain.
        let describe = |&(node, NodeState { role, term }): &(NodeId, NodeState)| match role {
            None => format!("{node} was down or silent"),
            Some(Role::Leader) => format!("{node} led term {term}"),
            Some(_) => format!("{node} was in term {term}"),
        };
        f.write_str(&joined(&self.0.iter().map(describe).collect::<Vec<_>>(), ", "))
    }
}

impl StepDriver<'_> {
    /// Explains why nothing that the `senders` have sent during this command has reached the `receiver`;
    /// `None` if something has.
    pub(super) fn why_unheard(&self, senders: &[NodeId], receiver: NodeId) -> Option<Miss> {
        let ledger = self.ledger.borrow();
        if senders.iter().any(|&sender| ledger.heard.contains(&Link::new(sender, receiver))) {
            return None;
        }

        let mut delivered = ledger.effect.delivered.iter();
        let unread = delivered.find(|&&LinkBytes(from, to, _)| to == receiver && senders.contains(&from));
        let is_down = |node: &NodeId| self.steps.state(*node).role.is_none();
        let names = joined(senders, " and ");
        Some(match unread {
            _ if is_down(&receiver) => down(receiver),
            Some(LinkBytes(sender, ..)) => Miss::new(
                FailureCause::CallExpired,
                format!(
                    "{receiver} had closed the connection or was stuck when the message of {sender} arrived"
                ),
            ),
            None if senders.iter().all(is_down) => down(*senders.first()?),
            None => Miss::new(FailureCause::NothingSent, format!("{names} sent {receiver} nothing")),
        })
    }

    /// Explains why a node has got no answer from any of its `peers`; `None` if it has got one.
    pub(super) fn why_unanswered(&self, asker: NodeId, peers: &[NodeId]) -> Option<Miss> {
        let of_answers = self.why_unheard(peers, asker)?;
        let of_requests: Option<Vec<_>> =
            peers.iter().map(|&peer| self.why_unheard(&[asker], peer)).collect();
        Some(match of_requests.and_then(|misses| misses.into_iter().next()) {
            Some(of_request) => of_request,
            None if of_answers.cause == FailureCause::NothingSent => Miss::new(
                FailureCause::Unanswered,
                format!("{} did not answer {asker}", joined(peers, " and ")),
            ),
            None => of_answers,
        })
    }

    /// Explains why a candidate has not got as far as it should, unless its voters have simply refused.
    /// `before` has their states at the start of the command.
    pub(super) fn why_stuck(&self, candidate: NodeId, before: &States) -> Option<Miss> {
        let voters: Vec<_> = before.0.iter().map(|(voter, _)| *voter).collect();
        if self.has_winner(before) {
            let winner = self.leader_among(&voters)?;
            return Some(Miss::new(
                FailureCause::OtherCampaign,
                format!("{winner} timed out, and won instead"),
            ));
        }
        self.why_unanswered(candidate, &voters)
    }

    /// A miss that is best explained by the roles and the terms of these nodes.
    pub(super) fn miss_among(&self, cause: FailureCause, what: &str, nodes: &[NodeId]) -> Miss {
        // A node that has just started may not have logged its term again.
        let known =
            |&node: &NodeId| (node, NodeState { term: self.steps.last_term(node), ..self.steps.state(node) });
        Miss::new(cause, format!("{what} ({})", States(nodes.iter().map(known).collect())))
    }
}

fn down(node: NodeId) -> Miss {
    Miss::new(FailureCause::NodeDown, format!("{node} was down, or its log showed no role"))
}
