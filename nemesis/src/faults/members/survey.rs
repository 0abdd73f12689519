//! Asks all nodes for the members, and finds the configuration on which a majority agrees.
//!
//! In a joint configuration, that is a majority of the new voters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evidence::history::NodeId;

use super::changes::membership;
use crate::cluster::{Answer, Cluster, ClusterError, Suffrage};
use crate::faults::error::FaultResult;

/// The minimum interval between two requests to the same node.
pub(super) const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// The members of the cluster, as reported by one node.
pub(super) type Members = BTreeMap<NodeId, Suffrage>;

/// Collects the configurations that the nodes report. Each is asked by itself, so one that is cut off delays
/// no other.
#[derive(Default)]
pub(in crate::faults) struct MemberSurvey {
    asked: BTreeMap<NodeId, Answer<Members>>,
    asked_at: BTreeMap<NodeId, Duration>,
    reported: BTreeMap<NodeId, Members>,
    /// Nodes that have answered at least one request, or for which at least one request has failed.
    completed: BTreeSet<NodeId>,
}

impl MemberSurvey {
    /// Handles the answers that have arrived, and sends a new request to each node without a pending request.
    pub(super) fn poll(&mut self, cluster: &mut dyn Cluster) -> FaultResult {
        let now = cluster.now();
        for node in cluster.topology().members() {
            let is_due = self.asked_at.get(&node).is_none_or(|asked_at| now >= *asked_at + REQUEST_INTERVAL);
            if is_due && !self.asked.contains_key(&node) {
                self.asked.insert(node, membership(cluster)?.members(node));
                self.asked_at.insert(node, now);
            }
            let Some(answer) = self.asked.get_mut(&node).and_then(Answer::take) else { continue };
            self.asked.remove(&node);
            self.completed.insert(node);
            match answer {
                Ok(members) => {
                    self.reported.insert(node, members);
                }
                Err(ClusterError::Refused { .. } | ClusterError::Down(_)) => {
                    self.reported.remove(&node);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// The reports of the nodes that list themselves as members. A removed node does not receive later
    /// configurations.
    pub(super) fn by_members(&self) -> impl Iterator<Item = (NodeId, &Members)> {
        self.reported
            .iter()
            .map(|(&by, members)| (by, members))
            .filter(|(by, members)| members.contains_key(by))
    }

    /// Searches for a configuration for which `wanted` returns true. A majority of the voters in this
    /// configuration must also report a configuration for which `wanted` returns true. Returns these voters
    /// and the configuration.
    pub(super) fn majority(&self, wanted: impl Fn(&Members) -> bool) -> Option<(Vec<NodeId>, &Members)> {
        let agreeing: Vec<_> = self.by_members().filter(|(_, members)| wanted(members)).collect();
        for &(_, members) in &agreeing {
            let mut agreeing_voters = Vec::new();
            for (node, _) in &agreeing {
                if members.get(node) == Some(&Suffrage::Voter) {
                    agreeing_voters.push(*node);
                }
            }
            let voters = members.values().filter(|suffrage| **suffrage == Suffrage::Voter).count();
            if 2 * agreeing_voters.len() > voters {
                return Some((agreeing_voters, members));
            }
        }
        None
    }

    /// The configuration that a majority of its voters report. The report of a single node is not sufficient,
    /// because a node that was removed while it was cut off still reports the old configuration.
    pub(super) fn in_force(&self) -> Option<&Members> {
        self.by_members().find_map(|(_, members)| {
            self.majority(|reported| reported == members).map(|(_, in_force)| in_force)
        })
    }

    /// The same, if the leader reports it too.
    pub(super) fn in_force_at(&self, leader: Option<NodeId>) -> Option<&Members> {
        self.in_force().filter(|&members| leader.and_then(|node| self.reported.get(&node)) == Some(members))
    }

    /// Whether each of these nodes has answered once, or has failed to.
    pub(super) fn has_asked(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().all(|node| self.completed.contains(node))
    }

    /// Whether any node reports a joint configuration.
    pub(super) fn has_joint(&self) -> bool {
        self.by_members().any(|(_, members)| is_joint(members))
    }

    /// The reports of all nodes, for a receipt: `n1: n1 n2 n3; n2: n1 n2`.
    pub(super) fn in_words(&self) -> String {
        if self.reported.is_empty() {
            return "no node reports the members".to_owned();
        }
        let reports = self.reported.iter().map(|(by, members)| format!("{by}: {}", in_words(members)));
        reports.collect::<Vec<_>>().join("; ")
    }
}

/// The members as text: `n1 n2 n3 (n4 is a learner)`.
pub(super) fn in_words(members: &Members) -> String {
    let words = members.iter().map(|(node, suffrage)| match suffrage {
        Suffrage::Voter => node.to_string(),
        Suffrage::Learner => format!("({node} is a learner)"),
        Suffrage::Leaving => format!("({node} is leaving)"),
    });
    words.collect::<Vec<_>>().join(" ")
}

pub(super) fn is_joint(members: &Members) -> bool {
    members.values().any(|suffrage| *suffrage == Suffrage::Leaving)
}
