//! Durable votes: a node votes at most once per term, and remembers its vote after a restart.
//!
//! A node must write its term and its vote to disk before it answers a request (Raft paper, Figure 2). A node
//! that loses its vote can vote twice in the same term, and then two candidates can both win the election
//! (§5.2). An actual double vote is rare, but every restart shows whether the disk contained the term and the
//! vote.

use std::collections::{BTreeMap, VecDeque};

use super::campaigns::{received_votes, shows_votes};
use super::{NO_VOTES, Violations, is_wiped};
use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationKind};
use evidence::history::NodeId;
use evidence::history::trace::{LogIndex, Place, Term, Trace, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Observable};
use rustc_hash::FxHashMap;

pub(crate) const CHECKER: Checker = Checker {
    name: "durable-votes",
    about: "a node votes at most once per term and keeps its vote and term across restarts (Raft, Figure 2)",
    promise: Some("one durable vote per term"),
    needs: &[Observable::Leader, Observable::Role, Observable::Vote],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if evidence.events().any(|(_, event)| *event == TraceEvent::SharedTerms) {
        return Finding::skipped("this variant of Raft allows several votes in a term");
    }

    let mut violations = Violations::new(evidence);
    let mut votes = one_receiver(evidence, &mut violations);
    let mut restarts = kept_votes(evidence, &mut violations);
    if evidence.is_traced() {
        for trace in &evidence.traces {
            let node = Voter::default().judge(trace, &mut violations);
            votes += node.votes.len();
            restarts += node.boots.saturating_sub(1);
        }
        if votes == 0 && violations.found == 0 {
            return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no node voted");
        }
    } else {
        let granted = one_grant(evidence, &mut violations);
        votes = if shows_votes(evidence) { votes } else { granted };
    }

    let valid = format!("{} kept across {}", count(votes, "vote"), count(restarts, "restart"));
    let finding = violations.finding(Opportunities::new(votes, NO_VOTES), valid);
    let finding = finding.with_checked("votes", votes).with_checked("restarts", restarts);
    if restarts == 0 {
        finding.without("votes survive restarts", "no node showed its vote after a restart")
    } else {
        finding
    }
}

/// The votes and terms of one node so far.
#[derive(Default)]
struct Voter<'a> {
    boots: usize,
    /// The time of the last boot with a wiped disk.
    wiped_at_ns: u64,
    /// The latest term whose vote is known to be on disk; `None` until the trace shows that it reports stored
    /// votes.
    stored: Option<Term>,
    votes: FxHashMap<Term, (NodeId, Place<'a>)>,
    /// The highest term that must be on disk, and the event that shows this.
    persisted: Option<(Term, Place<'a>)>,
    /// Entries that are not durable yet, in order, with the term of the node when it appended them.
    pending: VecDeque<(LogIndex, Term)>,
}

impl<'a> Voter<'a> {
    fn judge(mut self, trace: &'a Trace, violations: &mut Violations<'_>) -> Self {
        for (place, event) in trace.events() {
            match *event {
                // After a fault wiped its disk, a node cannot know its earlier term. The earlier votes of the
                // node still count, so a vote for another candidate in the same term is a violation.
                TraceEvent::Boot { .. } if is_wiped(violations.evidence, place) => {
                    self.boots += 1;
                    self.pending.clear();
                    self.persisted = None;
                    self.wiped_at_ns = place.at_ns();
                }
                TraceEvent::Boot { term, vote, .. } => self.boot(violations, place, term, vote),
                TraceEvent::VoteStored { term } => self.stored = Some(term),
                TraceEvent::Vote { term, candidate } => {
                    self.vote(violations, place, term, candidate);
                }
                TraceEvent::Append { term, first_index, ref entries, .. } => {
                    self.cut(first_index);
                    self.pending.extend((first_index..).zip(entries).map(|(index, _)| (index, term)));
                }
                TraceEvent::Truncate { from_index } => self.cut(from_index),
                TraceEvent::Durable { index, .. } => self.durable(place, index),
                _ => {}
            }
        }
        self
    }

    fn boot(&mut self, violations: &mut Violations<'_>, place: Place<'a>, term: Term, vote: Option<NodeId>) {
        self.boots += 1;
        self.pending.clear();

        if let Some((persisted, shown)) = self.persisted
            && term < persisted
        {
            let what = format!("restarted in term {term} after it had been in term {persisted}");
            let proof = [(shown, format!("was in term {persisted}"))];
            violations.add(ViolationKind::TermLostAtARestart, place, &what, &proof);
        }

        match self.votes.get(&term) {
            Some(&(candidate, cast)) if vote != Some(candidate) && cast.at_ns() >= self.wiped_at_ns => {
                let found = vote.map_or_else(|| "no vote".to_owned(), |node| format!("a vote for {node}"));
                let what =
                    format!("restarted with {found} in term {term} after it had voted for {candidate}");
                let proof = [(cast, format!("voted for {candidate} in term {term}"))];
                violations.add(ViolationKind::VoteLostAtARestart, place, &what, &proof);
            }
            Some(_) => {}
            None => {
                if let Some(candidate) = vote {
                    self.votes.insert(term, (candidate, place));
                }
            }
        }

        self.persist(term, place);
    }

    fn vote(&mut self, violations: &mut Violations<'_>, place: Place<'a>, term: Term, candidate: NodeId) {
        if self.stored.is_some_and(|stored| stored < term) && !self.votes.contains_key(&term) {
            let what = format!("voted for {candidate} in term {term} before this vote was on its disk");
            violations.add(ViolationKind::VoteSentBeforeItWasDurable, place, &what, &[]);
        }
        let (first_candidate, first) = *self.votes.entry(term).or_insert((candidate, place));
        if first_candidate != candidate {
            report_two_votes(violations, term, (first_candidate, first), (candidate, place));
        }
        self.persist(term, place);
    }

    /// Handles newly durable entries. If an entry is durable, the term in which the node appended the entry
    /// is durable too.
    fn durable(&mut self, place: Place<'a>, index: LogIndex) {
        let confirmed = std::iter::from_fn(|| self.pending.pop_front_if(|(pending, _)| *pending <= index));
        if let Some(term) = confirmed.map(|(_, term)| term).max() {
            self.persist(term, place);
        }
    }

    fn cut(&mut self, from: LogIndex) {
        while self.pending.pop_back_if(|(index, _)| *index >= from).is_some() {}
    }

    fn persist(&mut self, term: Term, place: Place<'a>) {
        if self.persisted.is_none_or(|(persisted, _)| persisted < term) {
            self.persisted = Some((term, place));
        }
    }
}

/// No log shows votes for two candidates in one term. A node may log a vote and crash before it has stored or
/// sent it, so this compares only votes between two exits. Returns the number of votes for other nodes.
fn one_grant(evidence: &Evidence, violations: &mut Violations<'_>) -> usize {
    let mut granted = 0;
    for trace in &evidence.traces {
        let mut votes = BTreeMap::new();
        for (place, event) in trace.events() {
            match *event {
                TraceEvent::Exit | TraceEvent::Reset => votes.clear(),
                TraceEvent::Vote { term, candidate } => {
                    granted += usize::from(candidate != trace.node());
                    let (first_candidate, first) = *votes.entry(term).or_insert((candidate, place));
                    if first_candidate != candidate {
                        report_two_votes(violations, term, (first_candidate, first), (candidate, place));
                    }
                }
                _ => {}
            }
        }
    }
    granted
}

/// Reports two votes of one node, each with its candidate.
fn report_two_votes(
    violations: &mut Violations<'_>,
    term: Term,
    (first_candidate, first): (NodeId, Place<'_>),
    (candidate, place): (NodeId, Place<'_>),
) {
    let what = format!("had voted for both {first_candidate} and {candidate} in term {term}");
    let proof = [(first, format!("voted for {first_candidate}"))];
    violations.add(ViolationKind::TwoVotesInOneTerm, place, &what, &proof);
}

/// No two candidates receive the vote of one node in one term. Returns the number of different votes.
fn one_receiver(evidence: &Evidence, violations: &mut Violations<'_>) -> usize {
    let mut first = BTreeMap::new();
    for ((term, candidate), campaign) in received_votes(evidence) {
        // A candidate may log its own vote, and crash before the vote is durable.
        for (voter, (_, place)) in
            campaign.votes.into_iter().filter(|(_, (is_own, _))| !is_own || campaign.won.is_some())
        {
            let other: Place<'_> = *first.entry((term, voter)).or_insert(place);
            if other.node() != candidate {
                let what = format!("received the vote of {voter} in term {term}, as {} did", other.node());
                let proof = [(other, format!("received the vote of {voter}"))];
                violations.add_of(voter.parse().ok(), ViolationKind::TwoVotesInOneTerm, place, &what, &proof);
            }
        }
    }
    first.len()
}

/// Compares the vote that a node shows with the one that it has cast. A node logs a vote before it stores it,
/// so the vote must survive a crash only if it has had an effect by then. Returns the number of comparisons
/// after a restart.
fn kept_votes(evidence: &Evidence, violations: &mut Violations<'_>) -> usize {
    let all = received_votes(evidence);
    let mut compared = 0;
    for trace in &evidence.traces {
        let node = trace.node();
        let mut cast = None;
        let mut has_restarted = false;
        for (place, event) in trace.events() {
            match (event, cast) {
                (&TraceEvent::Vote { term, candidate }, _) => {
                    cast = Some((term, candidate, place));
                    has_restarted = false;
                }
                (TraceEvent::Reset, _) => cast = None,
                (TraceEvent::Exit, Some((term, candidate, _))) if !has_restarted => {
                    let effect = all.get(&(term, candidate)).and_then(|campaign| match candidate == node {
                        true => campaign.won,
                        false => Some(campaign.votes.get(&*node.to_string())?.1),
                    });
                    let took_effect = effect.is_some_and(|effect| effect.at_ns() < place.at_ns());
                    if !took_effect {
                        cast = None;
                    }
                    has_restarted = true;
                }
                (&TraceEvent::VoteShown { term, vote }, Some((voted_in, candidate, voted))) => {
                    compared += usize::from(has_restarted && term == voted_in);
                    let shown =
                        vote.map_or_else(|| "no vote".to_owned(), |node| format!("a vote for {node}"));
                    let kind = match term == voted_in {
                        true if vote == Some(candidate) => continue,
                        true if has_restarted => ViolationKind::VoteLostAtARestart,
                        true => ViolationKind::VoteForgotten,
                        false if term < voted_in && has_restarted => ViolationKind::TermLostAtARestart,
                        false => continue,
                    };

                    let proof = [(voted, format!("voted for {candidate} in term {voted_in}"))];
                    violations.add(kind, place, &format!("showed {shown} in term {term}"), &proof);
                    cast = None;
                }
                _ => {}
            }
        }
    }
    compared
}
