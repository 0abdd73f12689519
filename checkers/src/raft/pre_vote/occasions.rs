//! Counts the *occasions* of each rule: the situations in which a node with its bug would have acted differently. Without one,
//! the absence of a violation says nothing about that rule.

use std::collections::BTreeMap;

use evidence::history::NodeId;
use evidence::history::trace::{PreVoteAnswer, Role, Term};
use evidence::timeline::Window;

use super::{is_grant, is_leaderless};
use crate::raft::conditions::Conditions;
use crate::raft::events::{ElectionEvent, NodeEvent, Reason};
use crate::raft::voters::booted_at;

/// Returns how often each occasion arose after the boot.
pub(super) fn count(run: &Conditions<'_>) -> BTreeMap<&'static str, usize> {
    let booted_at = booted_at(run.evidence);
    let mut counts = BTreeMap::new();
    for node in &run.events().nodes {
        for (event, earlier) in node.with_earlier().filter(|(event, _)| event.at >= booted_at) {
            for name in of_event(run, event, earlier) {
                *counts.entry(name).or_default() += 1;
            }
        }
    }
    counts
}

fn of_event(run: &Conditions<'_>, event: &NodeEvent<'_>, earlier: &[NodeEvent<'_>]) -> Vec<&'static str> {
    match event.kind {
        ElectionEvent::Answer { term, candidate, answer: PreVoteAnswer::Granted } => {
            of_grant(run, event, candidate, term)
        }
        ElectionEvent::Answer { answer: PreVoteAnswer::LogBehind, .. } => vec!["refusals of outdated logs"],
        ElectionEvent::PreVote => of_round(run, event, earlier),
        ElectionEvent::Term { reason: Reason::Message, .. }
            if event.role == Role::PreCandidate
                && is_leaderless(run, event.place.node(), Window::ending(event.at, 0)) =>
        {
            vec!["terms learned without a leader"]
        }
        _ => Vec::new(),
    }
}

fn of_grant(run: &Conditions<'_>, grant: &NodeEvent<'_>, candidate: NodeId, term: Term) -> Vec<&'static str> {
    let mut names = Vec::new();
    match (grant.role, run.events().tenure(grant.term)) {
        (Role::PreCandidate, _) => names.push("grants by pre-candidates"),
        (Role::Follower, Some(tenure)) if tenure.leader() == candidate => {
            names.push("grants to former leaders");
        }
        (Role::Follower, Some(_)) => names.push("grants after a lost leader"),
        _ => {}
    }
    let of_candidate = run.events().node(candidate).and_then(|events| events.before(grant.at));
    if of_candidate.is_some_and(|state| state.term >= term) {
        names.push("late grants");
    }
    names
}

fn of_round(run: &Conditions<'_>, round: &NodeEvent<'_>, earlier: &[NodeEvent<'_>]) -> Vec<&'static str> {
    let events = run.events();
    let candidate = round.place.node();
    let mut names = Vec::new();

    let recently = round.at.saturating_sub(run.election / 2);
    if earlier.iter().rev().take_while(|event| event.at >= recently).any(is_grant) {
        names.push("timeouts just after a grant");
    }
    let granted = ElectionEvent::Answer { term: round.term + 1, candidate, answer: PreVoteAnswer::Granted };
    if round.has_majority(|voter| voter == candidate || events.latest(voter, granted, round.at).is_some()) {
        names.push("rounds after a majority of old grants");
    }
    if let Some(entered) = earlier.iter().rfind(|event| matches!(event.kind, ElectionEvent::Term { .. }))
        && matches!(entered.kind, ElectionEvent::Term { reason: Reason::Campaign, .. })
        && events.tenure(round.term).is_none()
    {
        names.push("rounds after a lost campaign");
    }
    names
}
