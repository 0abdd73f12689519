//! Elections: nodes enter terms, vote and become leader only as Raft prescribes (Raft paper, §5.2, §5.4.1;
//! thesis §3.10).
//!
//! A wrong election rarely leads to two leaders or a lost entry, but its own events already show the mistake.
//! No rule here depends on timeouts or faults.

use evidence::history::NodeId;
use evidence::history::trace::{Role, Term, TraceEvent};
use evidence::overload;
use evidence::text::{count, names};
use evidence::{Evidence, Exception, Observable, gaps};
use std::collections::BTreeSet;

use super::campaigns::{Campaign, received_votes, shows_votes};
use super::events::{ClusterEvents, ElectionEvent, LogEnd, NodeEvent, Reason};
use super::voters::{NOT_FIXED, booted_at, electorates, fixed_voters};
use super::{NO_ENTRIES, NO_VOTES, Violations};
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "elections",
    about: "every term has a candidate, votes go only to up-to-date candidates, and a leader has the votes of a majority (Raft, sections 5.2 and 5.4.1)",
    promise: Some("leaders have a majority of votes"),
    needs: &[Observable::Leader, Observable::Role, Observable::VoteReceived],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut violations = Violations::new(evidence);
    let compared = compared_logs(evidence, &mut violations);
    if gaps::in_logs(evidence).is_none() {
        invented_votes(evidence, &mut violations);
    }

    let (mut leaders, unjudged) = received_majorities(evidence, &mut violations);
    let mut missing = "no leader was elected after the boot";
    if evidence.is_traced() {
        leaders = traced_events(evidence, &mut violations);
    } else if fixed_voters(evidence).0.is_empty() || unjudged > 0 {
        missing = NOT_FIXED;
    } else if !shows_votes(evidence) {
        missing = NO_VOTES;
    }

    let valid = format!("{} elected by a majority", count(leaders, "leader"));
    let mut finding = violations
        .finding(Opportunities::new(leaders + compared, missing), valid)
        .with_checked("leaders", leaders);

    if leaders == 0 {
        return finding.without("leaders have a majority of votes", missing);
    }
    if unjudged > 0 {
        finding = finding.without("majorities of votes after a membership change", NOT_FIXED);
    }
    if compared == 0 && !evidence.is_traced() {
        finding = finding.without("votes go to up-to-date candidates", NO_ENTRIES);
    }
    finding
}

/// Follows every term, vote and transfer in complete traces. Returns the number of leaders.
fn traced_events(evidence: &Evidence, violations: &mut Violations<'_>) -> usize {
    let events = &ClusterEvents::new(evidence);
    let mut campaigns: Vec<_> = events.all().filter(|event| may_campaign(event)).collect();
    campaigns.sort_by_key(|event| event.term);
    let mut judge = ElectionCheck { events, campaigns, violations };

    for node in &events.nodes {
        let mut log_at_term_start = None;
        for event in &node.events {
            match event.kind {
                ElectionEvent::Boot { vote } => {
                    log_at_term_start = event.log;
                    judge.boot(event, vote);
                }
                ElectionEvent::Term { .. } => {
                    log_at_term_start = event.log;
                    judge.term(event);
                }
                // A vote is traced when it is durable. If the log has changed in this term, the trace does
                // not show which log the node compared.
                ElectionEvent::Vote { term, candidate } if event.log == log_at_term_start => {
                    judge.vote(event, term, candidate);
                }
                ElectionEvent::Role if event.role == Role::Leader => judge.leader(event),
                ElectionEvent::TransferSent { to } => judge.transfer(event, to),
                _ => {}
            }
        }
    }

    events.tenures.len()
}

fn may_campaign(event: &NodeEvent<'_>) -> bool {
    match event.kind {
        ElectionEvent::Term { reason, .. } => reason != Reason::Message,
        ElectionEvent::Role => event.role == Role::Candidate,
        _ => false,
    }
}

struct ElectionCheck<'a, 'e> {
    events: &'a ClusterEvents<'a>,
    /// The events that may have begun a campaign, ordered by term.
    campaigns: Vec<&'a NodeEvent<'a>>,
    violations: &'a mut Violations<'e>,
}

impl<'a> ElectionCheck<'a, '_> {
    /// Returns the campaigns in `term` that did not begin after `event`. A node can campaign twice in a term
    /// if it crashes before the term is durable.
    fn campaigns(&self, term: Term, event: &NodeEvent<'_>) -> impl Iterator<Item = &'a NodeEvent<'a>> {
        let from = self.campaigns.partition_point(|campaign| campaign.term < term);
        let of_term =
            self.campaigns[from..].iter().copied().take_while(move |campaign| campaign.term == term);
        of_term.filter(|campaign| campaign.at <= event.at)
    }

    fn boot(&mut self, event: &NodeEvent<'_>, vote: Option<NodeId>) {
        let Some(candidate) = vote else { return };
        if !self.campaigns(event.term, event).any(|campaign| campaign.place.node() == candidate) {
            let what = format!(
                "restarted with a vote for {candidate} in term {}, in which {candidate} had not campaigned",
                event.term
            );
            self.violations.add(ViolationKind::VoteWithoutACandidate, event.place, &what, &[]);
        }
    }

    fn term(&mut self, event: &NodeEvent<'_>) {
        // Some implementations start a new cluster in term 1.
        if event.term > 1 && self.campaigns(event.term, event).next().is_none() {
            let what = format!("entered term {}, in which no node had campaigned", event.term);
            self.violations.add(ViolationKind::TermWithoutACandidate, event.place, &what, &[]);
        }
    }

    fn vote(&mut self, event: &NodeEvent<'_>, term: Term, candidate: NodeId) {
        let campaigns = self.campaigns(term, event).filter(|campaign| campaign.place.node() == candidate);
        if let Some(campaign) = campaigns.max_by_key(|campaign| (campaign.log.is_none(), campaign.log))
            && let (Some(theirs), Some(own)) = (campaign.log, event.log)
            && theirs < own
        {
            let what = format!(
                "voted in term {term} for {candidate}, whose log ended at {theirs}, although its own log ended at {own}"
            );
            let campaign = (campaign.place, format!("campaigned in term {term}"));
            self.violations.add(ViolationKind::VoteForAnOutdatedLog, event.place, &what, &[campaign]);
        }
    }

    fn leader(&mut self, event: &NodeEvent<'_>) {
        let term = event.term;
        let candidate = event.place.node();
        let events = self.events;
        let vote = |voter| events.latest(voter, ElectionEvent::Vote { term, candidate }, event.at);
        if event.voters.is_empty() || event.has_majority(|voter| vote(voter).is_some()) {
            return;
        }
        let votes = event.voters.iter().filter_map(|&voter| vote(voter));
        let votes: Vec<_> = votes.map(|vote| (vote.place, format!("voted for {candidate}"))).collect();
        let what = format!(
            "became leader of term {term} with {} from the voters {}",
            count(votes.len(), "vote"),
            names(event.voters)
        );
        self.violations.add(ViolationKind::LeaderWithoutAMajority, event.place, &what, &votes);
    }

    /// The target may have lost the entry without the leader's knowledge, so it is enough that it once held
    /// the entry.
    fn transfer(&mut self, event: &NodeEvent<'_>, to: NodeId) {
        let (Some(last), Some(target)) = (event.log, self.events.node(to)) else { return };
        let lines = target.trace.lines();
        let earlier = &lines[..lines.partition_point(|line| line.at_ns <= event.place.at_ns())];
        if last.index > 0 && !earlier.iter().rev().any(|line| shows_entry(&line.event, last)) {
            let what = format!("sent TimeoutNow to {to}, which lacked the leader's last entry {last}");
            self.violations.add(ViolationKind::TransferToANodeThatIsBehind, event.place, &what, &[]);
        }
    }
}

fn shows_entry(event: &TraceEvent, entry: LogEnd) -> bool {
    match event {
        TraceEvent::Append { first_index, entries, .. } => {
            (*first_index..).zip(entries).any(|(index, &(term, _))| LogEnd { term, index } == entry)
        }
        &TraceEvent::Boot { last_index: index, last_term: term, .. } => LogEnd { term, index } == entry,
        TraceEvent::Restore { index, .. } => *index >= entry.index,
        _ => false,
    }
}

/// Reports a vote that a node shows although no candidate has asked for it, or that a candidate counts
/// although it was not cast. A crash can swallow the last lines of a log, so the vote of a node that ended at
/// that time may be missing.
fn invented_votes(evidence: &Evidence, violations: &mut Violations<'_>) {
    let votes = evidence.events().filter_map(|(place, event)| match *event {
        TraceEvent::Vote { term, candidate } => Some((place.node(), term, candidate)),
        _ => None,
    });
    let votes: BTreeSet<_> = votes.into_iter().collect();
    let shows_own_votes = evidence.events().any(|(_, event)| matches!(event, TraceEvent::VoteShown { .. }));

    for (place, event) in evidence.events().filter(|(place, _)| evidence.time(*place) > booted_at(evidence)) {
        match *event {
            TraceEvent::VoteShown { term, vote: Some(candidate) }
                if evidence.shows(Observable::Candidate)
                    && !votes.contains(&(candidate, term, candidate))
                    && !votes.contains(&(place.node(), term, candidate)) =>
            {
                let what = format!(
                    "showed a vote for {candidate} in term {term}, in which {candidate} had not campaigned"
                );
                violations.add(ViolationKind::VoteWithoutACandidate, place, &what, &[]);
            }
            // In other logs, a refusal by a node that has adopted the candidate's vote looks like a grant.
            TraceEvent::VoteReceived { term, ref voter, own: false } if shows_own_votes => {
                let Ok(voter) = voter.parse::<NodeId>() else { continue };
                let has_ended = |(at, event): (u64, &TraceEvent)| {
                    let received = evidence.time(place);
                    *event == TraceEvent::Exit
                        && overload::counted_between(&evidence.history, at.min(received), at.max(received))
                            < super::LOGGED_WITHIN
                };

                if !votes.contains(&(voter, term, place.node()))
                    && votes.iter().any(|(node, _, candidate)| *node == voter && node != candidate)
                {
                    if evidence.of_node(voter).any(has_ended) {
                        violations.excuse(Exception::UnhealthyPeriod, 1);
                        continue;
                    }
                    let what =
                        format!("counted a vote of {voter} in term {term}, which {voter} had not cast");
                    violations.add(ViolationKind::VoteThatWasNotCast, place, &what, &[]);
                }
            }
            _ => {}
        }
    }
}

/// A node votes only for a log that is at least as up to date as its own. Returns the number of logged
/// comparisons.
fn compared_logs(evidence: &Evidence, violations: &mut Violations<'_>) -> usize {
    let mut compared = 0;
    for (place, event) in evidence.events() {
        let &TraceEvent::LogsCompared { own, candidate } = event else { continue };
        compared += 1;
        if candidate < own {
            let what = format!(
                "voted for a candidate whose log ended at {}@{}, although its own log ended at {}@{}",
                candidate.1, candidate.0, own.1, own.0
            );
            violations.add(ViolationKind::VoteForAnOutdatedLog, place, &what, &[]);
        }
    }
    compared
}

/// A leader has received the votes of a majority, in at least one of the configurations that it may have
/// used. Returns the number of leaders that were judged, and of those whose voters are not known.
fn received_majorities(evidence: &Evidence, violations: &mut Violations<'_>) -> (usize, usize) {
    if fixed_voters(evidence).0.is_empty() || !shows_votes(evidence) {
        return (0, 0);
    }

    let electorates = electorates(evidence);
    let mut leaders = 0;
    let mut unjudged = 0;
    for ((term, candidate), Campaign { mut votes, began, won }) in received_votes(evidence) {
        let Some(won) = won.filter(|&won| evidence.time(won) >= booted_at(evidence)) else { continue };
        let Some(possible) = electorates(began.map_or(0, |began| evidence.time(began)), evidence.time(won))
        else {
            unjudged += 1;
            continue;
        };
        leaders += 1;

        votes.retain(|_, (is_own, _)| !*is_own);
        // A name that belongs to no known node may be that of any voter.
        let counted = |voters: &BTreeSet<NodeId>| {
            let others =
                votes.keys().filter(|name| name.parse().ok().is_none_or(|node| voters.contains(&node)));
            others.count() + usize::from(voters.contains(&candidate))
        };
        if possible.iter().any(|voters| 2 * counted(voters) > voters.len()) {
            continue;
        }

        let results = possible.iter().map(|voters| {
            let named = if possible.len() > 1 {
                format!(" ({})", names(&voters.iter().copied().collect::<Vec<_>>()))
            } else {
                String::new()
            };
            format!("{} of {}{named}", count(counted(voters), "vote"), voters.len())
        });
        let what = format!(
            "became leader of term {term} with {}",
            results.into_iter().collect::<Vec<_>>().join(", or ")
        );
        let proof = votes.iter().map(|(voter, (_, place))| (*place, format!("received the vote of {voter}")));
        violations.add(
            ViolationKind::LeaderWithoutAMajority,
            won,
            &what,
            &proof.into_iter().collect::<Vec<_>>(),
        );
    }

    (leaders, unjudged)
}
