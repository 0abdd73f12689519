//! Votes, as their receivers log them. A vote that has arrived was certainly sent, and must have been durable.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::NodeId;
use evidence::history::trace::{Place, Role, Term, TraceEvent};
use evidence::restorations::clusters;
use evidence::text::count;
use evidence::{Evidence, Exception, Observable, TraceCoverage, gaps};

use super::{NO_ENTRIES, NOT_FIXED, booted_at, fixed_voters, while_fixed};
use crate::finding::{AnomalyKind, Budget, Finding, Logged, Opportunities};
use crate::raft::Anomalies;
use crate::raft::conditions::SECOND;

pub(in crate::raft) const ONE_VOTE: Logged = Logged {
    needs_times: false,
    ..Logged::new(TraceCoverage::Leadership, &[Observable::VoteReceived], one_vote)
};
pub(in crate::raft) const MAJORITY: Logged = Logged { judge: majority, ..ONE_VOTE };

const NO_VOTES: &str = "no log shows a vote of another node; is the log level too low?";

/// The campaign of one node in one term.
#[derive(Default)]
struct Campaign<'a> {
    /// The voters, each with whether it is the candidate.
    votes: BTreeMap<&'a str, (bool, Place<'a>)>,
    won: Option<Place<'a>>,
}

/// Returns the campaigns by cluster, term and candidate.
fn campaigns(evidence: &Evidence) -> BTreeMap<(usize, Term, NodeId), Campaign<'_>> {
    let (cluster, mut all) = (clusters(evidence), BTreeMap::<_, Campaign<'_>>::new());
    for (place, event) in evidence.events() {
        let key = |term| (cluster(place), term, place.node());
        match *event {
            TraceEvent::VoteReceived { term, ref voter, own } => {
                all.entry(key(term)).or_default().votes.insert(voter, (own, place));
            }
            TraceEvent::Role { role: Role::Leader, term } => {
                all.entry(key(term)).or_default().won.get_or_insert(place);
            }
            _ => {}
        }
    }
    all
}

fn shows_votes(evidence: &Evidence) -> bool {
    evidence.events().any(|(_, event)| matches!(event, TraceEvent::VoteReceived { own: false, .. }))
}

fn one_vote(evidence: &Evidence, _budget: Budget) -> Finding {
    if evidence.events().any(|(_, event)| *event == TraceEvent::SharedTerms) {
        return Finding::skipped("this variant of Raft allows several votes in a term");
    }
    let (mut anomalies, mut first) = (Anomalies::new(evidence), BTreeMap::new());
    for ((cluster, term, candidate), campaign) in campaigns(evidence) {
        // A candidate may log its own vote, and crash before the vote is durable.
        for (voter, (_, place)) in
            campaign.votes.into_iter().filter(|(_, (own, _))| !own || campaign.won.is_some())
        {
            let other: Place<'_> = *first.entry((cluster, term, voter)).or_insert(place);
            if other.node() != candidate {
                let what = format!("received the vote of {voter} in term {term}, as {} did", other.node());
                let proof = [(other, format!("received the vote of {voter}"))];
                anomalies.add(AnomalyKind::TwoVotesInOneTerm, place, &what, &proof);
            }
        }
    }
    let restarts = kept_votes(evidence, &mut anomalies);
    let finding = anomalies.finding(
        Opportunities::new(first.len(), NO_VOTES),
        format!("{}, at most one per node and term", count(first.len(), "vote")),
    );
    let finding = finding.with_checked("votes", first.len());
    let missing = "no log shows the vote of a restarted node";
    let finding = if restarts == 0 { finding.without("votes survive restarts", missing) } else { finding };
    finding.skipped_if(!shows_votes(evidence), NO_VOTES)
}

/// Compares the vote that a node shows with the one that it has cast. A node logs a vote before it stores it, so the vote
/// must survive a crash only if it has had an effect by then. Returns the number of comparisons after a restart.
fn kept_votes(evidence: &Evidence, anomalies: &mut Anomalies<'_>) -> usize {
    let (cluster, all, mut compared) = (clusters(evidence), campaigns(evidence), 0);
    for trace in &evidence.traces {
        let (node, mut cast, mut has_restarted) = (trace.node(), None, false);
        for (place, event) in trace.events() {
            match (event, cast) {
                (&TraceEvent::Vote { term, candidate }, _) => {
                    (cast, has_restarted) = (Some((term, candidate, place)), false);
                }
                (TraceEvent::Reset, _) => cast = None,
                (TraceEvent::Exit, Some((term, candidate, voted))) if !has_restarted => {
                    let effect = all.get(&(cluster(voted), term, candidate)).and_then(|campaign| {
                        match candidate == node {
                            true => campaign.won,
                            false => Some(campaign.votes.get(&*node.to_string())?.1),
                        }
                    });
                    cast = cast.filter(|_| effect.is_some_and(|effect| effect.at_ns() < place.at_ns()));
                    has_restarted = true;
                }
                (&TraceEvent::VoteShown { term, vote }, Some((voted_in, candidate, voted)))
                    if cluster(voted) == cluster(place) =>
                {
                    compared += usize::from(has_restarted && term == voted_in);
                    let shown =
                        vote.map_or_else(|| "no vote".to_owned(), |node| format!("a vote for {node}"));
                    let kind = match term == voted_in {
                        true if vote == Some(candidate) => continue,
                        true if has_restarted => AnomalyKind::VoteLostAtARestart,
                        true => AnomalyKind::VoteForgotten,
                        false if term < voted_in && has_restarted => AnomalyKind::TermLostAtARestart,
                        false => continue,
                    };
                    let proof = [(voted, format!("voted for {candidate} in term {voted_in}"))];
                    anomalies.add(kind, place, &format!("showed {shown} in term {term}"), &proof);
                    cast = None;
                }
                _ => {}
            }
        }
    }
    compared
}

/// Reports a vote that a node shows although no candidate has asked for it, or that a candidate counts although it was not cast.
/// A crash can swallow the last lines of a log, so the vote of a node that ended at that time may be missing.
fn invented_votes(evidence: &Evidence, anomalies: &mut Anomalies<'_>) {
    let votes = evidence.events().filter_map(|(place, event)| match *event {
        TraceEvent::Vote { term, candidate } => Some((place.node(), term, candidate)),
        _ => None,
    });
    let votes = BTreeSet::from_iter(votes);
    // The tool that restores a cluster writes its first term. That of etcd also writes a vote for the first member.
    let cluster = clusters(evidence);
    let is_restored = |place, term| {
        let is_election = |(other, event): (Place<'_>, &TraceEvent)| {
            matches!(*event, TraceEvent::Vote { term: voted, .. } if voted <= term)
                && cluster(other) == cluster(place)
        };
        cluster(place) > 0 && !evidence.events().any(is_election)
    };
    let shows_own_votes = evidence.events().any(|(_, event)| matches!(event, TraceEvent::VoteShown { .. }));
    for (place, event) in evidence.events().filter(|(place, _)| evidence.time(*place) > booted_at(evidence)) {
        match *event {
            TraceEvent::VoteShown { term, vote: Some(candidate) }
                if evidence.expectations.observables.contains(&Observable::Candidate)
                    && !votes.contains(&(candidate, term, candidate))
                    && !votes.contains(&(place.node(), term, candidate))
                    && !is_restored(place, term) =>
            {
                let what = format!(
                    "showed a vote for {candidate} in term {term}, in which {candidate} had not campaigned"
                );
                anomalies.add(AnomalyKind::VoteWithoutACandidate, place, &what, &[]);
            }
            // In other logs, a refusal by a node that has adopted the candidate's vote looks like a grant.
            TraceEvent::VoteReceived { term, ref voter, own: false } if shows_own_votes => {
                let Ok(voter) = voter.parse::<NodeId>() else { continue };
                let has_ended = |(at, event): (u64, &TraceEvent)| {
                    *event == TraceEvent::Exit && at.abs_diff(evidence.time(place)) < SECOND
                };
                if !votes.contains(&(voter, term, place.node()))
                    && votes.iter().any(|(node, _, candidate)| *node == voter && node != candidate)
                {
                    if evidence.of_node(voter).any(has_ended) {
                        anomalies.excuse(Exception::VoteBeforeExit, 1);
                        continue;
                    }
                    let what =
                        format!("counted a vote of {voter} in term {term}, which {voter} had not cast");
                    anomalies.add(AnomalyKind::VoteThatWasNotCast, place, &what, &[]);
                }
            }
            _ => {}
        }
    }
}

fn majority(evidence: &Evidence, _budget: Budget) -> Finding {
    let (mut anomalies, mut compared, mut leaders) = (Anomalies::new(evidence), 0, 0);
    for (place, event) in evidence.events() {
        let &TraceEvent::LogsCompared { own, candidate } = event else { continue };
        compared += 1;
        if candidate < own {
            let what = format!(
                "voted for a candidate whose log ended at {}@{}, although its own log ended at {}@{}",
                candidate.1, candidate.0, own.1, own.0
            );
            anomalies.add(AnomalyKind::VoteForAnOutdatedLog, place, &what, &[]);
        }
    }
    if gaps::in_logs(evidence).is_none() {
        invented_votes(evidence, &mut anomalies);
    }
    let (voters, until) = (fixed_voters(evidence).0.len(), fixed_voters(evidence).1);
    let missing = match voters {
        0 => NOT_FIXED,
        _ if !shows_votes(evidence) => NO_VOTES,
        _ => "no leader was elected after the boot",
    };
    for ((_, term, _), Campaign { votes, won }) in
        campaigns(evidence).into_iter().filter(|_| voters > 0 && shows_votes(evidence))
    {
        let Some(won) = won.filter(|&won| (booted_at(evidence)..until).contains(&evidence.time(won))) else {
            continue;
        };
        leaders += 1;
        let others = votes.into_iter().filter(|(_, (own, _))| !own);
        let proof = Vec::from_iter(
            others.map(|(voter, (_, place))| (place, format!("received the vote of {voter}"))),
        );
        if 2 * (proof.len() + 1) <= voters {
            let what =
                format!("became leader of term {term} with {} of {voters}", count(proof.len() + 1, "vote"));
            anomalies.add(AnomalyKind::LeaderWithoutAMajority, won, &what, &proof);
        }
    }
    let valid = format!(
        "{} elected by a majority, {} for an up-to-date log",
        count(leaders, "leader"),
        count(compared, "vote")
    );
    let finding = anomalies
        .finding(Opportunities::new(leaders + compared, missing), valid)
        .with_checked("leaders", leaders);
    let finding = if leaders > 0 { while_fixed(evidence, finding, "majorities of votes") } else { finding };
    match (leaders, compared) {
        (0, _) => finding.without("leaders have a majority of votes", missing),
        (_, 0) => finding.without("votes go to up-to-date candidates", NO_ENTRIES),
        _ => finding,
    }
}
