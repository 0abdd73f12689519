//! PreVote: a node campaigns only if a majority has just lost its leader (Raft thesis, §9.6).
//!
//! Mistakes in PreVote never violate safety. They depose working leaders or delay elections. Traces contain neither
//! heartbeats nor the arrival of messages, so most rules apply only if [`Conditions`] rules out other explanations.

use evidence::history::NodeId;
use evidence::history::trace::{PreVoteAnswer, Role, Term};
use evidence::text::{count, names, seconds};
use evidence::{Evidence, Exception};

use super::conditions::{Conditions, MILLISECOND, Window, affects_link};
use super::steps::{NodeStep, Reason, StepKind};
use super::{Anomalies, time, without_settings};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities};

/// The number of rounds for a passed term that is reported.
const STALE_ROUNDS: usize = 3;

pub(crate) const CHECKER: Checker = Checker {
    name: "pre-vote",
    about: "a campaign follows fresh PreVotes of a majority, which nodes grant only while they have no leader (Raft thesis, 9.6)",
    promise: Some("the rules of PreVote"),
    applies: |evidence| evidence.expectations.raft.is_some_and(|settings| settings.pre_vote),
    logged: Some(super::logged::pre_votes::PRE_VOTE),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    if run.settings.approximate {
        // The rules for logs need no exact timers, and a trace has all their events.
        return (super::logged::pre_votes::PRE_VOTE.judge)(evidence, budget);
    }
    let mut judge = PreVoteRules { run, anomalies: Anomalies::new(evidence) };
    let (mut campaigns, mut answers) = (0, 0);
    for node in &run.steps().nodes {
        for (index, step) in node.steps.iter().enumerate() {
            let earlier = &node.steps[..index];
            match step.kind {
                StepKind::Term { previous, reason: Reason::Campaign } => {
                    campaigns += 1;
                    judge.campaign(step, previous, earlier);
                }
                StepKind::Answer { candidate, answer, .. } => {
                    answers += 1;
                    match answer {
                        PreVoteAnswer::Granted => {
                            judge.grant(step, candidate);
                            judge.timer(step, earlier);
                        }
                        PreVoteAnswer::LeaderAlive => judge.refusal(step, candidate),
                        PreVoteAnswer::LogBehind | PreVoteAnswer::TermPassed => {}
                    }
                }
                StepKind::PreVote => judge.round(step, earlier),
                _ => {}
            }
        }
    }
    let valid = format!(
        "{} and {} follow the rules of PreVote",
        count(campaigns, "campaign"),
        count(answers, "answer")
    );
    judge
        .anomalies
        .finding(Opportunities::new(campaigns + answers, "no node sought election"), valid)
        .with_checked("campaigns", campaigns)
        .with_checked("answers", answers)
}

struct PreVoteRules<'r, 'a> {
    run: &'r Conditions<'a>,
    anomalies: Anomalies<'a>,
}

impl PreVoteRules<'_, '_> {
    /// A campaign follows a transfer, or grants of a majority that can have arrived in the last round.
    fn campaign(&mut self, step: &NodeStep<'_>, previous: Term, earlier: &[NodeStep<'_>]) {
        let (run, candidate, term) = (self.run, step.place.node(), step.term);
        let round = earlier.iter().rfind(|round| round.kind == StepKind::PreVote);
        let Some(round) = round.filter(|_| step.role == Role::PreCandidate) else {
            if !run.steps().is_transferred(candidate, previous, step.at) {
                let what = format!("campaigned in term {term} without a PreVote round or a transfer");
                self.anomalies.add(AnomalyKind::CampaignWithoutPreVote, step.place, &what, &[]);
            }
            return;
        };
        let granted = StepKind::Answer { term: previous + 1, candidate, answer: PreVoteAnswer::Granted };
        let latest = |voter| run.steps().latest(voter, granted, step.at);
        let is_recent = |grant: &NodeStep<'_>| grant.at + run.slack >= round.at;
        let may_be_delayed = |grant: &NodeStep<'_>| {
            let flight = Window { from: grant.at, until: grant.at + run.slack };
            run.faults(flight).any(|fault| affects_link(fault, grant.place.node(), candidate))
        };
        let has_recent = |voter| voter == candidate || latest(voter).is_some_and(is_recent);
        let has_delayed = |voter| {
            let steps = run.steps().node(voter).map_or(&[][..], |voter| voter.between(0, step.at));
            steps.iter().any(|grant| grant.kind == granted && may_be_delayed(grant))
        };
        if step.voters.is_empty()
            || step.has_majority(has_recent)
            || run.steps().is_transferred(candidate, previous, step.at)
        {
            return;
        }
        if step.has_majority(|voter| has_recent(voter) || has_delayed(voter)) {
            return self.anomalies.excuse(Exception::DelayedPreVote, 1);
        }
        let (kind, flaw) = if step.has_majority(|voter| voter == candidate || latest(voter).is_some()) {
            (AnomalyKind::CampaignWithStalePreVotes, "with PreVotes of earlier rounds".to_owned())
        } else {
            (
                AnomalyKind::CampaignWithoutAPreVoteMajority,
                format!("without PreVotes from a majority of {}", names(step.voters)),
            )
        };
        let grants = step.voters.iter().filter_map(|&voter| latest(voter));
        let grants = grants.map(|grant| (grant.place, "granted its last PreVote".to_owned()));
        let proof = Vec::from_iter(grants.chain([(round.place, "began its last round".to_owned())]));
        self.anomalies.add(kind, step.place, &format!("campaigned in term {term} {flaw}"), &proof);
    }

    /// A node with a live leader grants nothing. Load makes timers late but never early, so no slack is needed.
    fn grant(&mut self, step: &NodeStep<'_>, candidate: NodeId) {
        const KIND: AnomalyKind = AnomalyKind::PreVoteGrantedDespiteALeader;
        let run = self.run;
        if step.role == Role::Leader {
            let what = format!("granted a PreVote to {candidate} while it led term {}", step.term);
            self.anomalies.add(KIND, step.place, &what, &[]);
        } else if let (Role::Follower, Some(contact)) = (step.role, step.progress)
            && let age = step.place.at_ns().saturating_sub(contact.at_ns())
            && age < run.election / 2
            && !run
                .faults(Window::ending(step.at, age))
                .any(|fault| fault.effect.skewed.contains(&contact.node()))
        {
            let what = format!(
                "granted a PreVote to {candidate} only {} ms after a message from its leader",
                age / MILLISECOND
            );
            let contact = (contact, format!("followed the leader of term {}", step.term));
            self.anomalies.add(KIND, step.place, &what, &[contact]);
        }
    }

    /// A node refuses because of a leader only if it can have one.
    fn refusal(&mut self, step: &NodeStep<'_>, candidate: NodeId) {
        let (run, node) = (self.run, step.place.node());
        let length = run.election + run.slack;
        let period = Window::ending(step.at, length);
        let flaw = match step.role {
            Role::PreCandidate | Role::Candidate => "it was seeking election itself".to_owned(),
            Role::Follower
                if run.settings.simulated
                    && step.progress.is_none_or(|contact| contact.at_ns() + length < step.place.at_ns())
                    && self.is_leaderless(node, period)
                    && run.is_steady(node, period) =>
            {
                format!("no leader can have reached it since {}", seconds(period.from))
            }
            Role::Follower | Role::Leader => return,
        };
        let what = format!("refused a PreVote to {candidate} because of a live leader, although {flaw}");
        self.anomalies.add(AnomalyKind::PreVoteRefusedWithoutALeader, step.place, &what, &[]);
    }

    /// Returns whether a steady node certainly neither led nor received a message from a leader of any term.
    fn is_leaderless(&self, node: NodeId, period: Window) -> bool {
        let run = self.run;
        run.steps().tenures.iter().filter(|tenure| tenure.elected.at <= period.until).all(|tenure| {
            let (leader, is_over) = (tenure.leader(), tenure.until() < period.from);
            if leader == node {
                return is_over;
            }
            (is_over && !run.may_arrive_late(leader, node, period)) || run.is_silenced(leader, node, period)
        })
    }

    /// A voter that does nothing but grant PreVotes begins its own round within the maximum election timeout.
    fn timer(&mut self, step: &NodeStep<'_>, earlier: &[NodeStep<'_>]) {
        let (run, node) = (self.run, step.place.node());
        // A node with an empty log may be waiting to join.
        if step.role == Role::Leader
            || !step.voters.contains(&node)
            || step.log.is_none_or(|end| end.index == 0)
        {
            return;
        }
        let answers = earlier.iter().rev().take_while(|step| matches!(step.kind, StepKind::Answer { .. }));
        let mut grants = answers
            .filter(|step| matches!(step.kind, StepKind::Answer { answer: PreVoteAnswer::Granted, .. }));
        let (mut next, mut gap_max) = (step.at, 0);
        let first = grants.find(|grant| {
            gap_max = gap_max.max(std::mem::replace(&mut next, grant.at).saturating_sub(grant.at));
            grant.at + 2 * run.election + run.slack < step.at
        });
        let Some(first) = first else { return };
        let period = Window { from: first.at, until: step.at };
        // A heartbeat resets the timer, too, but then the node grants nothing for an election timeout.
        if (gap_max < run.election / 2 || self.is_leaderless(node, period)) && run.is_steady(node, period) {
            let what = format!(
                "had granted PreVotes since {} without reaching its own election timeout",
                time(run.evidence, first.place)
            );
            let first = (first.place, "granted a PreVote, so it had no leader".to_owned());
            self.anomalies.add(AnomalyKind::PreVoteResetsTheElectionTimer, step.place, &what, &[first]);
        }
    }

    /// A pre-candidate adopts a newer term from the refusal of any voter that it reaches.
    fn round(&mut self, step: &NodeStep<'_>, earlier: &[NodeStep<'_>]) {
        let (run, node) = (self.run, step.place.node());
        let same =
            earlier.iter().rev().take_while(|other| other.role == step.role && other.term == step.term);
        let mut rounds = same.filter(|other| other.kind == StepKind::PreVote).skip(STALE_ROUNDS - 2);
        let Some(first) = rounds.find(|round| round.at + run.slack <= step.at) else { return };
        let period = Window { from: first.at, until: step.at };
        let mut voters = step.voters.iter().filter_map(|&voter| run.steps().node(voter)?.before(first.at));
        if let Some(ahead) =
            voters.find(|voter| voter.term > step.term && run.are_connected(node, voter.place.node(), period))
        {
            let what = format!(
                "still requested PreVotes for term {}, although it was connected to {}, which had reached term {}",
                step.term + 1,
                ahead.place.node(),
                ahead.term
            );
            let proof = [
                (ahead.place, format!("was in term {}", ahead.term)),
                (first.place, "began an earlier round".to_owned()),
            ];
            self.anomalies.add(AnomalyKind::PreCandidateMissesANewerTerm, step.place, &what, &proof);
        }
    }
}
