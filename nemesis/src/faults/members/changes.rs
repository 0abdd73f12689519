//! Changes the membership of the cluster for all membership faults. Each change is requested repeatedly until
//! the cluster has applied the change, or until a time limit.
//!
//! A membership change requires a leader and a quorum. The answer to a request may be lost, so answers are
//! not used as evidence. The configuration that a single node reports is not evidence either, because this
//! configuration may never be committed. For instance, a leader that is cut off already uses a configuration
//! that no other log contains. So a change counts as applied only when a majority of the members report the
//! new configuration.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evidence::history::Source::{FoundRemoved, FoundVoter, MemberList, RefusedReturn, StillJoint};
use evidence::history::{NodeId, Observation};

use super::survey::{MemberSurvey, Members, REQUEST_INTERVAL, in_words};
use crate::cluster::{Answer, Cluster, ClusterError, Membership, Suffrage};
use crate::faults::Needs;
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;

/// The time limit for a membership change, including an election and the time that a learner needs to catch
/// up.
pub(crate) const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// The interval at which the nemesis checks for answers.
pub(super) const POLL: Duration = Duration::from_millis(10);

pub(super) fn membership(cluster: &mut dyn Cluster) -> FaultResult<&mut dyn Membership> {
    Ok(cluster.membership().ok_or(Needs::Membership)?)
}

/// Whether a majority of the members report that the node is a voter.
pub(super) fn is_voter(cx: &mut FaultContext<'_>, node: NodeId) -> FaultResult<bool> {
    let mut survey = MemberSurvey::default();
    let seen = cx.wait_for(APPLIED_WITHIN, POLL, |cluster| {
        survey.poll(cluster)?;
        let is_voter = is_voter_for_majority(&survey, node).is_some();
        Ok((is_voter || survey.has_asked(&cluster.topology().members())).then_some(is_voter))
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
/// configuration without this node. With `is_abandoned`, verifies that this does not happen. Returns whether
/// the node was removed.
pub(super) fn remove(
    cx: &mut FaultContext<'_>,
    node: NodeId,
    is_abandoned: bool,
    ask: Ask,
) -> FaultResult<bool> {
    let request = |membership: &mut dyn Membership, members: &Members| {
        if members.iter().any(|(other, suffrage)| *other != node && *suffrage == Suffrage::Voter) {
            return membership.remove(node, false);
        }
        let reason = "it is the last voter".to_owned();
        Answer::known(Err(ClusterError::Refused { action: "remove", node, reason }))
    };

    // An unanswered change would delay the survey of the members, and so this request.
    let sent = if ask == Ask::Blindly { Some(membership(cx.cluster)?.remove(node, true)) } else { None };
    let is_done = |members: &Members| !members.contains_key(&node);
    Dismissal { node, ask, is_abandoned, request: &request, is_done: &is_done }.perform(cx, sent)
}

/// A change by which a node loses its vote: a removal or a replacement.
pub(super) struct Dismissal<'a> {
    pub node: NodeId,
    pub ask: Ask,
    /// True if the script has made the change impossible, so that the proof is that it does not happen.
    pub is_abandoned: bool,
    /// Sends the request, given the members in force.
    pub request: &'a dyn Fn(&mut dyn Membership, &Members) -> Answer<()>,
    /// Whether these members are the result of the change.
    pub is_done: &'a dyn Fn(&Members) -> bool,
}

impl Dismissal<'_> {
    /// Requests the change, unless its first request was `sent` already. Returns whether a majority has
    /// applied the change.
    pub(super) fn perform(&self, cx: &mut FaultContext<'_>, sent: Option<Answer<()>>) -> FaultResult<bool> {
        let has_asked = Cell::new(sent.is_some());
        let request = |membership: &mut dyn Membership, members: &Members| {
            let is_first = !has_asked.replace(true);
            (is_first || self.ask == Ask::Repeatedly).then(|| (self.request)(membership, members))
        };

        // During the wait, the nemesis must count on both configurations.
        let was_in_doubt = std::mem::replace(&mut cx.active.abandoned, true);
        let change =
            until(cx, self.node, APPLIED_WITHIN, |survey, _| survey.majority(self.is_done), sent, &request)?;
        let is_applied = change.members.is_some();

        // A request that is sent only once may still commit or get lost, like a write.
        let may_still_commit = !is_applied && self.ask != Ask::Repeatedly;
        cx.active.abandoned = was_in_doubt || self.is_abandoned || may_still_commit;
        cx.active.stale_request |= may_still_commit && has_asked.get();

        // Both outcomes of such a request are correct, so it is enough that the leader has taken it.
        let is_proven = if self.is_abandoned {
            has_asked.get() && !is_applied
        } else {
            is_applied || (may_still_commit && change.was_taken)
        };
        cx.proof.require(is_proven, change.seen);
        Ok(is_applied)
    }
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
        // Some libraries leave it to the operator to finish a change that a new leader has inherited.
        Some(Suffrage::Leaving) => Some(membership.repeat_removal(node)),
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
    applied: impl Fn(&MemberSurvey, NodeId) -> Option<(Vec<NodeId>, &Members)>,
    sent: Option<Answer<()>>,
    request: Request<'_>,
) -> FaultResult<Change> {
    let began = cx.cluster.now();
    let mut survey = MemberSurvey::default();
    let mut asked = cx.cluster.leader().filter(|_| sent.is_some());
    let mut requested_at = sent.as_ref().map(|_| began);
    let mut requested = sent;
    let mut before = None;
    let mut first_seen = None;
    let mut was_taken = false;
    let mut refusal = None;
    let mut is_refused = false;
    let mut all_asked = BTreeSet::from_iter(asked);
    let mut again_at = began;
    let is_joint = Arc::clone(&cx.active.is_joint);

    let seen = cx.wait_for(limit, POLL, |cluster| {
        survey.poll(cluster)?;
        is_joint.store(survey.has_joint(), Ordering::Relaxed);
        if requested_at.is_none() {
            before = survey.in_force_at(cluster.leader()).cloned();
        }
        if let Some((by, members)) = applied(&survey, node) {
            is_joint.store(false, Ordering::Relaxed);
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
            first_seen.get_or_insert_with(|| members.clone());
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
            let is_leaving = |members: &Members| members.get(&node) == Some(&Suffrage::Leaving);
            let was_leaving = first_seen.as_ref().is_some_and(is_leaving);
            let source = match survey.in_force_at(cx.cluster.leader()) {
                // One leader has been asked for the whole time to finish the change.
                Some(now) if is_leaving(now) && all_asked.len() == 1 && was_leaving => StillJoint,
                _ if is_refused && !is_voter => RefusedReturn,
                _ => MemberList,
            };
            (None, source.saw(seen).on(node))
        }
    };
    Ok(Change { before, members, was_taken, seen })
}
