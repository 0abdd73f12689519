//! PreVote: a node campaigns only if a majority has just lost its leader (Raft thesis, §9.6).
//!
//! Mistakes in PreVote never violate safety. They depose working leaders or delay elections. Traces contain
//! neither heartbeats nor the arrival of messages, so most rules apply only if [`Conditions`] rules out other
//! explanations. They need log lines about PreVotes. The suite `pre-vote` also provokes the outcome of each
//! mistake, for which terms and leaders are enough.
//!
//! | module | judges |
//! |---|---|
//! | [`candidates`] | the grants that justify a campaign, and terms that begin without a campaign |
//! | [`answers`] | whether a node grants a PreVote if and only if it has no leader |
//! | [`rounds`] | whether a node begins its own round in time, and learns of newer terms |
//! | [`occasions`] | nothing, but counts how often each rule could have been broken |

mod answers;
mod candidates;
mod occasions;
mod rounds;

use evidence::history::NodeId;
use evidence::history::trace::PreVoteAnswer;
use evidence::text::count;
use evidence::timeline::Window;
use evidence::{Evidence, Observable};

use super::conditions::Conditions;
use super::events::{ElectionEvent, NodeEvent};
use super::voters::{booted_at, while_fixed};
use super::{Violations, without_settings};
use crate::finding::{Budget, Checker, Finding, Opportunities};

pub(crate) const CHECKER: Checker = Checker {
    name: "pre-vote",
    about: "a campaign follows fresh PreVotes of a majority, which nodes grant only while they have no leader (Raft thesis, 9.6)",
    promise: Some("the rules of PreVote"),
    applies: |evidence| evidence.expectations.raft.is_some_and(|settings| settings.pre_vote),
    needs: &[Observable::Leader, Observable::Role, Observable::Candidate, Observable::PreCandidate],
    needs_times: true,
    setting: Some(("pre_vote", |raft| raft.pre_vote)),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    let mut violations = Violations::new(evidence);
    let campaigns = if has_all_answers(run) {
        candidates::judge_by_sent_grants(run, &mut violations)
    } else {
        candidates::judge_by_received_grants(run, &mut violations)
    };
    let answers = answers::all(run);
    let shows_answers = evidence.shows(Observable::PreVoteGranted);
    if shows_answers {
        answers::judge(run, &answers, &mut violations);
    }
    // These rules need the terms of followers, which a log that is silent about its grants may lack too.
    if voters_log_grants(run) {
        rounds::judge(run, &mut violations);
    }
    // For a trace, the checker `elections` has a stricter form of this rule.
    if !evidence.is_traced() {
        candidates::judge_terms(run, &mut violations);
    }

    let pre_votes = count_pre_votes(run);
    let valid = format!(
        "{} and {} follow the rules of PreVote",
        count(campaigns, "campaign"),
        count(pre_votes, "PreVote")
    );
    let opportunities = Opportunities::new(
        campaigns + pre_votes,
        "no node tried to get elected after the boot, except for transfers",
    );
    let mut finding = violations.finding(opportunities, valid).with_checked("campaigns", campaigns);
    for (name, times) in occasions::count(run, &answers).into_iter().filter(|(_, times)| *times > 0) {
        finding = finding.with_checked(name, times);
    }
    if !shows_answers {
        finding = finding.without(
            "nodes answer PreVotes correctly",
            "it needs `leader.pre_vote_granted` or `pre_vote_received` in a description",
        );
    }
    while_fixed(evidence, finding, "campaigns")
}

/// Counts the rounds after the boot, and the answers if all are known.
fn count_pre_votes(run: &Conditions<'_>) -> usize {
    let booted_at = booted_at(run.evidence);
    let mut pre_votes = 0;
    for event in run.events().all() {
        match event.kind {
            ElectionEvent::PreVote if event.at >= booted_at => pre_votes += 1,
            ElectionEvent::Answer { .. } if has_all_answers(run) => pre_votes += 1,
            _ => {}
        }
    }
    pre_votes
}

/// Returns whether the traces contain every answer before it is sent, so that a missing or a single wrong one
/// is a proof.
fn has_all_answers(run: &Conditions<'_>) -> bool {
    run.evidence.is_traced() && run.evidence.shows(Observable::ExactTimers)
}

fn voters_log_grants(run: &Conditions<'_>) -> bool {
    run.evidence.is_traced() || run.events().all().any(is_grant)
}

fn is_grant(event: &NodeEvent<'_>) -> bool {
    matches!(event.kind, ElectionEvent::Answer { answer: PreVoteAnswer::Granted, .. })
}

/// Returns whether a steady node certainly neither led nor received a message from a leader of any term.
fn is_leaderless(run: &Conditions<'_>, node: NodeId, period: Window) -> bool {
    for tenure in run.events().tenures.iter().filter(|tenure| tenure.elected.at <= period.until) {
        let leader = tenure.leader();
        let is_over = tenure.until() < period.from;
        let is_unheard = if leader == node {
            is_over
        } else {
            (is_over && !run.may_arrive_late(leader, node, period)) || run.is_silenced(leader, node, period)
        };
        if !is_unheard {
            return false;
        }
    }
    true
}
