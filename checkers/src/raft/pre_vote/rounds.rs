//! Mistakes that keep a node from being elected: it never begins a round of PreVotes, or keeps repeating
//! rounds for an outdated term.

use evidence::history::trace::Role;
use evidence::timeline::Window;
use evidence::{Exception, overload};

use super::{has_all_answers, is_grant, is_leaderless};
use crate::finding::ViolationKind;
use crate::raft::conditions::Conditions;
use crate::raft::events::{ElectionEvent, NodeEvent, NodeEvents};
use crate::raft::{Violations, time};

pub(super) fn judge(run: &Conditions<'_>, violations: &mut Violations<'_>) {
    for node in &run.events().nodes {
        for (event, earlier) in node.with_earlier() {
            if is_grant(event) {
                missing_round(run, event, earlier, violations);
            } else if event.kind == ElectionEvent::PreVote {
                outdated_round(run, node, event, earlier, violations);
            }
        }
    }
}

/// A voter that does nothing but grant PreVotes begins its own round within the maximum election timeout.
fn missing_round(
    run: &Conditions<'_>,
    event: &NodeEvent<'_>,
    earlier: &[NodeEvent<'_>],
    violations: &mut Violations<'_>,
) {
    let node = event.place.node();
    // A node with an empty log may be waiting to join.
    if event.role == Role::Leader
        || !event.voters.contains(&node)
        || (run.evidence.is_traced() && event.log.is_none_or(|end| end.index == 0))
    {
        return;
    }

    // Go back through its answers to a grant after which its timer must have expired.
    let answers = earlier.iter().rev().take_while(|other| matches!(other.kind, ElectionEvent::Answer { .. }));
    let mut first = None;
    let mut next_at = event.at;
    let mut gap_max = 0;
    for grant in answers.filter(|answer| is_grant(answer)) {
        gap_max = gap_max.max(next_at.saturating_sub(grant.at));
        next_at = grant.at;
        if grant.at + 2 * run.election + run.slack < event.at {
            first = Some(grant);
            break;
        }
    }
    let Some(first) = first else { return };

    let period = Window { from: first.at, until: event.at };
    // A heartbeat resets the timer, too, but then the node grants nothing for an election timeout.
    if (gap_max < run.election / 2 || is_leaderless(run, node, period)) && run.is_steady(node, period) {
        let what = format!(
            "had granted PreVotes since {} without reaching its own election timeout",
            time(run.evidence, first.place)
        );
        let first = (first.place, "granted a PreVote, so it had no leader".to_owned());
        violations.add(ViolationKind::PreVoteResetsTheElectionTimer, event.place, &what, &[first]);
    }
}

/// A pre-candidate adopts a newer term from the refusal of any voter that it reaches.
///
/// Its fourth round for a passed term is reported. The first may find a broken connection, the second opens a
/// new one, and the refusal of the third must arrive before the fourth. An overload extends that time, so it
/// takes more rounds.
fn outdated_round(
    run: &Conditions<'_>,
    node: &NodeEvents<'_>,
    event: &NodeEvent<'_>,
    earlier: &[NodeEvent<'_>],
    violations: &mut Violations<'_>,
) {
    let same = earlier.iter().rev().take_while(|other| other.role == event.role && other.term == event.term);
    let rounds: Vec<_> = same.filter(|other| other.kind == ElectionEvent::PreVote).collect();
    let Some(three_back) = rounds.get(2) else { return };
    let history = &run.evidence.history;
    let start = overload::before(history, event.at, event.at.saturating_sub(three_back.at));
    let Some(&[second, first]) = rounds[1..].windows(2).find(|pair| pair[1].at <= start) else { return };
    if overload::was_severe(history, first.at, event.at) {
        return violations.excuse(Exception::Load, 1);
    }

    let period = Window { from: first.at, until: event.at };
    // Some libraries grant a PreVote if they are one term ahead.
    let granting_term_max = if has_all_answers(run) || run.is_exact() { event.term } else { event.term + 1 };
    for &voter in event.voters {
        let Some(ahead) = run.events().node(voter).and_then(|events| events.before(first.at)) else {
            continue;
        };
        if ahead.term <= granting_term_max {
            continue;
        }

        let is_reached = if run.is_exact() {
            run.are_connected(node.id, voter, period)
        } else {
            // A request of the voter shows that it runs, and has a connection.
            let has_asked = node.between(first.at, second.at).iter().any(
                |event| matches!(event.kind, ElectionEvent::Answer { candidate, .. } if candidate == voter),
            );
            has_asked && run.seem_connected(node.id, voter, period)
        };

        if is_reached {
            let what = format!(
                "still requested PreVotes for term {}, although it was connected to {}, which had reached term {}",
                event.term + 1,
                ahead.place.node(),
                ahead.term
            );
            let proof = [
                (ahead.place, format!("was in term {}", ahead.term)),
                (first.place, "began an earlier round".to_owned()),
            ];
            return violations.add(ViolationKind::PreCandidateMissesANewerTerm, event.place, &what, &proof);
        }
    }
}
