//! Votes, as their receivers log them. A vote that has arrived was certainly sent, and must have been durable.

use std::collections::BTreeMap;

use super::{NO_ENTRIES, NOT_FIXED, booted_at, clusters, fixed_voters};
use crate::evidence::{Evidence, Observable, TraceCoverage};
use crate::finding::{AnomalyKind, Budget, Finding, Logged};
use crate::history::NodeId;
use crate::history::trace::{Place, Role, Term, TraceEvent};
use crate::raft::Anomalies;
use crate::text::count;

pub(in crate::raft) const ONE_VOTE: Logged =
    Logged::new(TraceCoverage::Leadership, &[Observable::VoteReceived], one_vote);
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
    let finding = anomalies.finding(format!("{}, at most one per node and term", count(first.len(), "vote")));
    let finding = finding.with_checked("votes", first.len());
    finding
        .without("votes survive restarts", "a log does not show the vote on a disk")
        .skipped_if(!shows_votes(evidence), NO_VOTES)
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
    let voters = fixed_voters(evidence).len();
    let missing = match voters {
        0 => NOT_FIXED,
        _ if !shows_votes(evidence) => NO_VOTES,
        _ => "no leader was elected after the boot",
    };
    for ((_, term, _), Campaign { votes, won }) in
        campaigns(evidence).into_iter().filter(|_| voters > 0 && shows_votes(evidence))
    {
        let Some(won) = won.filter(|&won| evidence.time(won) > booted_at(evidence)) else { continue };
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
    let finding = anomalies.finding(valid).with_checked("leaders", leaders);
    match (leaders, compared) {
        (0, 0) => finding.skipped_if(true, missing),
        (0, _) => finding.without("leaders have a majority of votes", missing),
        (_, 0) => finding.without("votes go to up-to-date candidates", NO_ENTRIES),
        _ => finding,
    }
}
