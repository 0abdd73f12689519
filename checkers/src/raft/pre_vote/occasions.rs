//! Counts the *occasions* of the rules about messages: the situations in which a node with a bug would have
//! acted differently. Without one, the absence of a violation says nothing about that rule.

use evidence::history::trace::{PreVoteAnswer, Role};

use super::answers::Answer;
use crate::raft::conditions::Conditions;
use crate::raft::events::{ElectionEvent, NodeEvent, NodeEvents, Reason};
use crate::raft::voters::booted_at;

/// Returns how often each occasion arose after the boot, by the name under which a suite requires it.
pub(super) fn count(run: &Conditions<'_>, answers: &[Answer<'_>]) -> [(&'static str, usize); 3] {
    let booted_at = booted_at(run.evidence);
    let mut to_former_leaders = 0;
    let mut to_others = 0;
    for answer in answers.iter().filter(|answer| answer.kind == PreVoteAnswer::Granted) {
        let Some(tenure) = run.events().last_tenure(answer.event.at) else { continue };
        if answer.event.at < booted_at {
            continue;
        }
        if tenure.leader() != answer.candidate {
            to_others += 1;
        } else if answer.event.role == Role::Follower {
            // Even a node with the bug grants this PreVote once its own timer has fired.
            to_former_leaders += 1;
        }
    }

    let events = run.events().nodes.iter().flat_map(NodeEvents::with_earlier);
    let rounds = events.filter(|(event, _)| event.kind == ElectionEvent::PreVote && event.at >= booted_at);
    [
        ("grants to former leaders", to_former_leaders),
        ("grants after a lost leader", to_others),
        (
            "rounds after a lost campaign",
            rounds.filter(|(round, earlier)| has_lost(run, round, earlier)).count(),
        ),
    ]
}

/// Returns whether the node has campaigned for its current term, which has no leader.
fn has_lost(run: &Conditions<'_>, round: &NodeEvent<'_>, earlier: &[NodeEvent<'_>]) -> bool {
    let entered = earlier.iter().rfind(|event| matches!(event.kind, ElectionEvent::Term { .. }));
    entered
        .is_some_and(|entered| matches!(entered.kind, ElectionEvent::Term { reason: Reason::Campaign, .. }))
        && run.events().tenure(round.term).is_none()
}
