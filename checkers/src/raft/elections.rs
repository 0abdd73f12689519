//! Elections: terms, votes and leaders come about only as Raft prescribes (Raft paper, §5.2, §5.4.1; thesis §3.10).
//!
//! A wrong election rarely leads to two leaders or a lost entry, but its own events already show the mistake. No rule
//! here depends on timeouts or faults.

use evidence::history::NodeId;
use evidence::history::trace::{Role, Term, TraceEvent};
use evidence::sort::OrderBy;
use evidence::text::{count, names};
use evidence::{Evidence, TraceCoverage};

use super::Anomalies;
use super::steps::{ClusterSteps, LogEnd, NodeStep, Reason, StepKind};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities};

pub(crate) const CHECKER: Checker = Checker {
    name: "elections",
    about: "every term has a candidate, votes go only to up-to-date candidates, and a leader has the votes of a majority (Raft, sections 5.2 and 5.4.1)",
    promise: Some("leaders have a majority of votes"),
    needs: TraceCoverage::Everything,
    logged: Some(super::logged::votes::MAJORITY),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let steps = &ClusterSteps::new(evidence);
    let mut campaigns: Vec<_> = steps.all().filter(|step| may_campaign(step)).collect();
    campaigns.order_by(|step| step.term);
    let mut judge = ElectionRules { steps, campaigns, anomalies: Anomalies::new(evidence) };
    for node in &steps.nodes {
        let mut log_at_term_start = None;
        for step in &node.steps {
            match step.kind {
                StepKind::Boot { vote } => {
                    log_at_term_start = step.log;
                    judge.boot(step, vote);
                }
                StepKind::Term { .. } => {
                    log_at_term_start = step.log;
                    judge.term(step);
                }
                // A vote is traced when it is durable. If the log has changed in this term, the trace does not show
                // which log the node compared.
                StepKind::Vote { term, candidate } if step.log == log_at_term_start => {
                    judge.vote(step, term, candidate);
                }
                StepKind::Role if step.role == Role::Leader => judge.leader(step),
                StepKind::TransferSent { to } => judge.transfer(step, to),
                _ => {}
            }
        }
    }
    let leaders = steps.tenures.len();
    let valid = format!("{} elected by a majority", count(leaders, "leader"));
    judge
        .anomalies
        .finding(Opportunities::new(leaders, "no node became leader"), valid)
        .with_checked("leaders", leaders)
}

fn may_campaign(step: &NodeStep<'_>) -> bool {
    match step.kind {
        StepKind::Term { reason, .. } => reason != Reason::Message,
        StepKind::Role => step.role == Role::Candidate,
        _ => false,
    }
}

struct ElectionRules<'a> {
    steps: &'a ClusterSteps<'a>,
    /// The steps that may have begun a campaign, ordered by term.
    campaigns: Vec<&'a NodeStep<'a>>,
    anomalies: Anomalies<'a>,
}

impl<'a> ElectionRules<'a> {
    /// Returns the campaigns in `term` that did not begin after `step`. A node can campaign twice in a term if it
    /// crashes before the term is durable.
    fn campaigns(&self, term: Term, step: &NodeStep<'_>) -> impl Iterator<Item = &'a NodeStep<'a>> {
        let from = self.campaigns.partition_point(|campaign| campaign.term < term);
        let of_term =
            self.campaigns[from..].iter().copied().take_while(move |campaign| campaign.term == term);
        of_term.filter(|campaign| campaign.at <= step.at)
    }

    fn boot(&mut self, step: &NodeStep<'_>, vote: Option<NodeId>) {
        let Some(candidate) = vote else { return };
        if !self.campaigns(step.term, step).any(|campaign| campaign.place.node() == candidate) {
            let what = format!(
                "restarted with a vote for {candidate} in term {}, in which {candidate} had not campaigned",
                step.term
            );
            self.anomalies.add(AnomalyKind::VoteWithoutACandidate, step.place, &what, &[]);
        }
    }

    fn term(&mut self, step: &NodeStep<'_>) {
        // Some implementations start a new cluster in term 1.
        if step.term > 1 && self.campaigns(step.term, step).next().is_none() {
            let what = format!("entered term {}, in which no node had campaigned", step.term);
            self.anomalies.add(AnomalyKind::TermWithoutACandidate, step.place, &what, &[]);
        }
    }

    fn vote(&mut self, step: &NodeStep<'_>, term: Term, candidate: NodeId) {
        let campaigns = self.campaigns(term, step).filter(|campaign| campaign.place.node() == candidate);
        if let Some(campaign) = campaigns.max_by_key(|campaign| (campaign.log.is_none(), campaign.log))
            && let (Some(theirs), Some(own)) = (campaign.log, step.log)
            && theirs < own
        {
            let what = format!(
                "voted in term {term} for {candidate}, whose log ended at {theirs}, although its own log ended at {own}"
            );
            let campaign = (campaign.place, format!("campaigned in term {term}"));
            self.anomalies.add(AnomalyKind::VoteForAnOutdatedLog, step.place, &what, &[campaign]);
        }
    }

    fn leader(&mut self, step: &NodeStep<'_>) {
        let (term, candidate, steps) = (step.term, step.place.node(), self.steps);
        let vote = |voter| steps.latest(voter, StepKind::Vote { term, candidate }, step.at);
        if step.voters.is_empty() || step.has_majority(|voter| vote(voter).is_some()) {
            return;
        }
        let votes = step.voters.iter().filter_map(|&voter| vote(voter));
        let votes: Vec<_> = votes.map(|vote| (vote.place, format!("voted for {candidate}"))).collect();
        let what = format!(
            "became leader of term {term} with {} from the voters {}",
            count(votes.len(), "vote"),
            names(step.voters)
        );
        self.anomalies.add(AnomalyKind::LeaderWithoutAMajority, step.place, &what, &votes);
    }

    /// The target may have lost the entry without the leader's knowledge, so it is enough that it once held the entry.
    fn transfer(&mut self, step: &NodeStep<'_>, to: NodeId) {
        let (Some(last), Some(target)) = (step.log, self.steps.node(to)) else { return };
        let lines = target.trace.lines();
        let earlier = &lines[..lines.partition_point(|line| line.at_ns <= step.place.at_ns())];
        if last.index > 0 && !earlier.iter().rev().any(|line| shows_entry(&line.event, last)) {
            let what = format!("sent TimeoutNow to {to}, which lacked the leader's last entry {last}");
            self.anomalies.add(AnomalyKind::TransferToANodeThatIsBehind, step.place, &what, &[]);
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
