//! Changes the membership of the cluster for all membership faults. Each change is requested repeatedly until
//! the cluster has applied the change, or until a time limit.
//!
//! A membership change requires a leader and a quorum. The answer to a request may be lost, so answers are
//! not used as evidence. The configuration that a single node reports is not evidence either, because this
//! configuration may never be committed. For instance, a leader that is cut off already uses a configuration
//! that no other log contains. So a change counts as applied only when a majority of the members report the
//! new configuration.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evidence::history::Source::{FoundRemoved, FoundVoter, MemberList, RefusedReturn};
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

    /// The same, if the leader reports it too.
    fn in_force_at(&self, leader: Option<NodeId>) -> Option<&Members> {
        self.in_force().filter(|&members| leader.and_then(|node| self.reported.get(&node)) == Some(members))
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
///
/// A request that is sent only once may commit or get lost, like a write. Both are correct, so it is enough
/// that the leader has taken it. Returns whether the node was removed.
pub(super) fn remove(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    is_abandoned: bool,
    ask: Ask,
) -> FaultResult<bool> {
    let has_asked = Cell::new(false);
    let applied: Applied = |survey, node| survey.majority(|members| !members.contains_key(&node));
    let request = |membership: &mut dyn Membership, members: &Members| {
        if has_asked.replace(true) && ask != Ask::Repeatedly {
            return None;
        }
        if members.iter().any(|(other, suffrage)| *other != node && *suffrage == Suffrage::Voter) {
            return Some(membership.remove(node, false));
        }
        let reason = "it is the last voter".to_owned();
        Some(Answer::known(Err(ClusterError::Refused { action: "remove", node, reason })))
    };

    // An unanswered change would delay the survey of the members, and so this request.
    let mut sent = None;
    if ask == Ask::Blindly {
        sent = Some(membership(cx.cluster)?.remove(node, true));
        has_asked.set(true);
    }
    // Meanwhile, the nemesis must count on both configurations.
    let has_open_removal = std::mem::replace(&mut cx.active.abandoned, true);
    let change = until(cx, node, APPLIED_WITHIN, applied, sent, &request)?;

    let is_removed = change.members.is_some();
    let is_open = !is_removed && ask != Ask::Repeatedly;
    cx.active.abandoned = has_open_removal || is_abandoned || is_open;
    cx.active.stale_request |= is_open && has_asked.get();
    let is_proven = if is_abandoned {
        has_asked.get() && !is_removed
    } else {
        is_removed || (is_open && change.was_taken)
    };
    cx.proof.require(is_proven, change.seen);
    Ok(is_removed)
}

/// Adds a removed node as a learner, and verifies that a majority of the members report this.
pub(super) fn add_learner(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult {
    let applied: Applied =
        |survey, node| survey.majority(|members| members.get(&node) == Some(&Suffrage::Learner));
    let Change { members, seen, .. } =
        until(cx, node, APPLIED_WITHIN, applied, None, &|membership, _| Some(membership.add(node)))?;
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
        None => Some(membership.add(node)),
        // The system refuses a promotion until the node has caught up. A voter is not promoted again, because
        // that could hide a node that has missed the first promotion.
        Some(suffrage) => match rejoin(membership, node, members) {
            Ok(()) if *suffrage == Suffrage::Learner => Some(membership.promote(node)),
            rejoined => Some(Answer::known(rejoined)),
        },
    };

    let Change { mut members, mut seen, before, .. } = until(cx, node, limit, applied, None, &request)?;
    match before.map(|members| members.get(&node).copied()) {
        Some(None) => cx.proof.note(FoundRemoved.saw("it was no member").on(node)),
        Some(Some(Suffrage::Voter)) if !membership(cx.cluster)?.readmits_by_itself() => {
            cx.proof.note(FoundVoter.saw("it was a voter already").on(node));
        }
        _ => {}
    }

    // A member that contradicts a leader and its majority for so long is a matter for the checkers.
    if members.is_none() && cx.cluster.leader().is_some() {
        let again = until(cx, node, APPLIED_WITHIN / 10, is_voter_for_majority, None, &request)?;
        if again.members.is_some() {
            (members, seen) = (again.members, again.seen);
        }
    }

    cx.proof.require(members.is_some(), seen);
    members.map_or(Ok(()), |members| await_return(cx, node, &members))
}

/// Waits until a voter has noticed its return, or has been restarted. A system without learners makes a node
/// a voter at once, even one that has stopped after its removal.
fn await_return(cx: &mut FaultContext<'_>, node: NodeId, members: &Members) -> FaultResult {
    let mut survey = MemberSurvey::default();
    cx.wait_for(APPLIED_WITHIN, POLL, |cluster| {
        rejoin(membership(cluster)?, node, members)?;
        if membership(cluster)?.complete_return(node) {
            return Ok(Some(()));
        }
        survey.poll(cluster).map(|()| None)
    })?;
    Ok(())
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

/// Sends the next request for a change, given the members in force; `None` if there is nothing to send.
type Request<'a> = &'a dyn Fn(&mut dyn Membership, &Members) -> Option<Answer<()>>;

/// What has come of the requests for a change.
struct Change {
    /// The members on which the leader and a majority agreed before the first request.
    before: Option<Members>,
    /// The new members, if the change was applied.
    members: Option<Members>,
    /// Whether a leader has acknowledged a request, or has at least not refused it at once.
    was_taken: bool,
    seen: Observation,
}

/// Repeats a `request` until the change is applied or the limit is reached. The first may have been `sent`
/// already.
fn until(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    limit: Duration,
    applied: Applied,
    sent: Option<Answer<()>>,
    request: Request<'_>,
) -> FaultResult<Change> {
    let began = cx.cluster.now();
    let mut survey = MemberSurvey::default();
    let mut asked = cx.cluster.leader().filter(|_| sent.is_some());
    let mut requested_at = sent.as_ref().map(|_| began);
    let mut requested = sent;
    let mut before = None;
    let mut was_taken = false;
    let mut refusal = None;
    let mut is_refused = false;
    let mut all_asked = BTreeSet::from_iter(asked);
    let mut again_at = began;

    let seen = cx.wait_for(limit, POLL, |cluster| {
        survey.poll(cluster)?;
        if requested_at.is_none() {
            before = survey.in_force_at(cluster.leader()).cloned();
        }
        if let Some((by, members)) = applied(&survey, node) {
            return Ok(Some((by, members.clone())));
        }

        match requested.as_mut().and_then(Answer::take) {
            Some(Ok(())) => {
                requested = None;
                is_refused = false;
                was_taken = true;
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
            None => was_taken |= requested.is_some() && requested_at < Some(cluster.now()),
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
            requested = request(membership(cluster)?, members);
            again_at = cluster.now() + REQUEST_INTERVAL;
            if requested.is_some() {
                (asked, requested_at) = (leader, Some(cluster.now()));
                all_asked.extend(leader);
            }
        }
        Ok(None)
    })?;

    // At most one of the leaders has applied the change.
    cx.active.stale_request |= all_asked.len() > usize::from(seen.is_some());

    let (members, seen) = match seen {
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
    };
    Ok(Change { before, members, was_taken, seen })
}
