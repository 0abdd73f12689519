//! Changes the membership of the cluster for all membership faults. Each change is requested repeatedly until
//! the cluster has applied the change, or until a time limit.
//!
//! A membership change requires a leader and a quorum. The answer to a request may be lost, so answers are
//! not used as evidence. The configuration that a single node reports is not evidence either, because this
//! configuration may never be committed. For instance, a leader that is cut off already uses a configuration
//! that no other log contains. So a change counts as applied only when a majority of the members report the
//! new configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evidence::history::Source::{MemberList, RefusedReturn};
use evidence::history::{NodeId, Observation};

use crate::cluster::{Answer, Cluster, ClusterError, Membership, Suffrage};
use crate::faults::Needs;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;

/// The time limit for a membership change, including an election and the time that a learner needs to catch
/// up.
pub(in crate::faults) const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// The interval at which the nemesis checks for answers.
const POLL: Duration = Duration::from_millis(10);

/// The minimum interval between two requests to the same node.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// The members of the cluster, as reported by one node.
type Members = BTreeMap<NodeId, Suffrage>;

pub(super) fn membership(cluster: &mut dyn Cluster) -> FaultResult<&mut dyn Membership> {
    Ok(cluster.membership().ok_or(Needs::Membership)?)
}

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
    fn poll(&mut self, cluster: &mut dyn Cluster) -> FaultResult {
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
    fn by_members(&self) -> impl Iterator<Item = (NodeId, &Members)> {
        self.reported
            .iter()
            .map(|(&by, members)| (by, members))
            .filter(|(by, members)| members.contains_key(by))
    }

    /// Searches for a configuration for which `wanted` returns true. A majority of the voters in this
    /// configuration must also report a configuration for which `wanted` returns true. Returns these voters
    /// and the configuration.
    fn majority(&self, wanted: impl Fn(&Members) -> bool) -> Option<(Vec<NodeId>, &Members)> {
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
    fn in_force(&self) -> Option<&Members> {
        self.by_members().find_map(|(_, members)| {
            self.majority(|reported| reported == members).map(|(_, in_force)| in_force)
        })
    }

    /// The reports of all nodes, for a receipt: `n1: n1 n2 n3; n2: n1 n2`.
    fn in_words(&self) -> String {
        if self.reported.is_empty() {
            return "no node reports the members".to_owned();
        }
        let reports = self.reported.iter().map(|(by, members)| format!("{by}: {}", in_words(members)));
        reports.collect::<Vec<_>>().join("; ")
    }
}

/// The members as text: `n1 n2 n3 (n4 is a learner)`.
fn in_words(members: &Members) -> String {
    let words = members.iter().map(|(node, suffrage)| match suffrage {
        Suffrage::Voter => node.to_string(),
        Suffrage::Learner => format!("({node} is a learner)"),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Whether a majority of the members report that the node is a voter.
pub(super) fn is_voter(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult<bool> {
    let mut survey = MemberSurvey::default();
    let seen = cx.wait_for(APPLIED_WITHIN, POLL, |cluster| {
        survey.poll(cluster)?;
        let is_voter = is_voter_for_majority(&survey, node).is_some();
        Ok((is_voter || survey.completed.len() == cluster.topology().members().len()).then_some(is_voter))
    })?;
    Ok(seen.unwrap_or(false))
}

/// How a removal is requested.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ask {
    /// From each leader, until it is applied.
    Repeatedly,
    /// From the current leader.
    Once,
    /// The same, even while another change is pending.
    Blindly,
}

/// Removes the node from the cluster, and verifies that a majority of the remaining members report a
/// configuration without this node. With `is_abandoned`, verifies that this does not happen.
pub(super) fn remove(cx: &mut FaultContext<'_>, node: NodeId, is_abandoned: bool, ask: Ask) -> FaultResult {
    let has_asked = std::cell::Cell::new(ask == Ask::Blindly);
    // An unanswered change would delay the survey of the members, and so this request.
    let _pending = if has_asked.get() { Some(membership(cx.cluster)?.remove(node, true)) } else { None };
    let applied: Applied = |survey, node| survey.majority(|members| !members.contains_key(&node));
    let request = |membership: &mut dyn Membership, members: &Members| {
        if has_asked.replace(true) && ask != Ask::Repeatedly {
            return Answer::known(Ok(()));
        }
        if members.iter().any(|(other, suffrage)| *other != node && *suffrage == Suffrage::Voter) {
            return membership.remove(node, false);
        }
        let reason = "it is the last voter".to_owned();
        Answer::known(Err(ClusterError::Refused { action: "remove", node, reason }))
    };
    let (members, seen) = until(cx, node, APPLIED_WITHIN, applied, &request)?;
    cx.active.stale_request |= ask == Ask::Blindly && members.is_none();
    let is_proven = if is_abandoned { has_asked.get() && members.is_none() } else { members.is_some() };
    cx.proof.require(is_proven, seen);
    Ok(())
}

/// Adds a removed node as a learner, and verifies that a majority of the members report this.
pub(super) fn add_learner(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    let applied: Applied =
        |survey, node| survey.majority(|members| members.get(&node) == Some(&Suffrage::Learner));
    let (members, seen) = until(cx, node, APPLIED_WITHIN, applied, &|membership, _| membership.add(node))?;
    if members.is_some() {
        cx.active.learners.insert(node);
    }
    cx.proof.require(members.is_some(), seen);
    members.map_or(Ok(()), |members| rejoin(membership(cx.cluster)?, node, &members).map_err(Into::into))
}

/// Makes the node a voter again, and verifies this with `applied`.
pub(in crate::faults) fn make_voter(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    deadline: Duration,
    applied: Applied,
) -> FaultResult {
    let limit = deadline.saturating_sub(cx.cluster.now());
    let request = |membership: &mut dyn Membership, members: &Members| match members.get(&node) {
        None => membership.add(node),
        // The system refuses a promotion until the node has caught up. A voter is not promoted again, because
        // that could hide a node that has missed the first promotion.
        Some(suffrage) => match rejoin(membership, node, members) {
            Ok(()) if *suffrage == Suffrage::Learner => membership.promote(node),
            rejoined => Answer::known(rejoined),
        },
    };

    let (mut members, mut seen) = until(cx, node, limit, applied, &request)?;
    // A member that contradicts a leader and its majority for so long is a matter for the checkers.
    if members.is_none() && cx.cluster.leader().is_some() {
        let again = until(cx, node, APPLIED_WITHIN / 10, is_voter_for_majority, &request)?;
        (members, seen) = if again.0.is_some() { again } else { (None, seen) };
    }

    cx.proof.require(members.is_some(), seen);
    // A system without learners has made the node a voter at once.
    members.map_or(Ok(()), |members| rejoin(membership(cx.cluster)?, node, &members).map_err(Into::into))
}

fn rejoin(membership: &mut dyn Membership, node: NodeId, members: &Members) -> Result<(), ClusterError> {
    membership.rejoin(node, &members.keys().copied().collect())
}

/// A majority of the members report the node as a voter.
pub(super) fn is_voter_for_majority(survey: &MemberSurvey, node: NodeId) -> Option<(Vec<NodeId>, &Members)> {
    survey.majority(|members| members.get(&node) == Some(&Suffrage::Voter))
}

/// In addition, no member reports otherwise, such as a former leader whose log still contains the removal of
/// the node.
pub(in crate::faults) fn is_voter_everywhere(
    survey: &MemberSurvey,
    node: NodeId,
) -> Option<(Vec<NodeId>, &Members)> {
    let (by, members) = is_voter_for_majority(survey, node)?;
    let mut others = survey.by_members().filter(|(by, _)| members.contains_key(by));
    others.all(|(_, members)| members.get(&node) == Some(&Suffrage::Voter)).then_some((by, members))
}

/// Finds the voters that report a change of this node as applied, and their configuration.
type Applied = fn(&MemberSurvey, NodeId) -> Option<(Vec<NodeId>, &Members)>;

/// Repeats a request until the change is applied or the limit is reached. Returns the new members, if any,
/// and the evidence.
fn until(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    limit: Duration,
    applied: Applied,
    request: &dyn Fn(&mut dyn Membership, &Members) -> Answer<()>,
) -> FaultResult<(Option<Members>, Observation)> {
    let began = cx.cluster.now();
    let mut survey = MemberSurvey::default();
    let mut requested = None::<Answer<()>>;
    let mut refusal = None;
    let mut is_refused = false;
    let mut asked = None;
    let mut all_asked = BTreeSet::new();
    let mut again_at = began;

    let seen = cx.wait_for(limit, POLL, |cluster| {
        survey.poll(cluster)?;
        if let Some((by, members)) = applied(&survey, node) {
            return Ok(Some((by, members.clone())));
        }

        match requested.as_mut().and_then(Answer::take) {
            Some(Ok(())) => {
                requested = None;
                is_refused = false;
                // The reports from before a slow request would cause it to be repeated, which delays the next
                // change.
                if cluster.now() > again_at {
                    survey = MemberSurvey::default();
                }
            }
            Some(Err(error @ (ClusterError::Refused { .. } | ClusterError::Down(_)))) => {
                requested = None;
                is_refused = matches!(error, ClusterError::Refused { .. });
                refusal = Some(error.to_string());
            }
            Some(Err(error)) => return Err(error.into()),
            None => (),
        }

        // If the leader that was asked is cut off, its answer may arrive very late. So when there is a new
        // leader, the old request is abandoned, and the new leader is asked immediately.
        let leader = cluster.leader();
        if requested.is_some() && leader.is_some() && leader != asked {
            requested = None;
            again_at = cluster.now();
        }

        if requested.is_none()
            && cluster.now() >= again_at
            && let Some(members) = survey.in_force()
        {
            asked = leader;
            all_asked.extend(leader);
            requested = Some(request(membership(cluster)?, members));
            again_at = cluster.now() + REQUEST_INTERVAL;
        }
        Ok(None)
    })?;

    // At most one of the leaders has applied the change.
    cx.active.stale_request |= all_asked.len() > usize::from(seen.is_some());

    Ok(match seen {
        Some((by, members)) => {
            let by = by.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
            let seen = MemberList.saw(in_words(&members)).about(format!("reported by {by}")).on(node);
            (Some(members), seen)
        }
        None => {
            let waited_ms = cx.cluster.now().saturating_sub(began).as_millis();
            let refusal = refusal.map(|refusal| format!("; last error: {refusal}")).unwrap_or_default();
            let seen = format!("not applied within {waited_ms} ms; {}{refusal}", survey.in_words());
            let is_voter = is_voter_for_majority(&survey, node).is_some();
            let source = if is_refused && !is_voter { RefusedReturn } else { MemberList };
            (None, source.saw(seen).on(node))
        }
    })
}
