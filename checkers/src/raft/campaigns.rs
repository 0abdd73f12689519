//! The campaigns of a run: why they began, and which votes their candidates have logged. A vote that has
//! arrived was certainly sent, and must have been durable.

use super::voters::booted_at;
use crate::raft::conditions::Conditions;
use crate::raft::events::{ElectionEvent, NodeEvent, Reason};
use evidence::disturbance::disturbances;
use evidence::history::trace::{Place, Role, Term, TraceEvent};
use evidence::history::{NodeId, Time};
use evidence::overload;
use evidence::{Evidence, Exception, Quirk};
use std::collections::{BTreeMap, BTreeSet};

/// Separates the campaigns that follow an election timeout from those of the boot and of transfers, which
/// need no PreVotes.
pub(super) struct Campaigns {
    booted_at: Time,
    has_late_founders: bool,
    /// The terms in which a log shows a transfer, each with the successor.
    transfers: BTreeSet<(Term, NodeId)>,
    /// The terms whose leader was asked to hand over, with the time of the request. A request without a
    /// response may take effect at any later time, but it ends only this term.
    requests: Vec<(Term, Time)>,
}

impl Campaigns {
    pub(super) fn from_run(run: &Conditions<'_>) -> Self {
        let mut transfers = BTreeSet::new();
        let mut requests = Vec::new();
        for event in run.events().all() {
            let ElectionEvent::TransferSent { to } = event.kind else { continue };
            transfers.insert((event.term, to));
            // This line of a leader does not name the successor.
            if to == event.place.node() && event.role == Role::Leader {
                let delay = super::LOGGED_WITHIN;
                requests.push((event.term, overload::before(&run.evidence.history, event.at, delay)));
            }
        }
        // A transfer is the only fault without a lasting effect.
        for fault in disturbances(run.evidence).iter().filter(|fault| fault.effect.is_empty()) {
            for tenure in &run.events().tenures {
                if fault.nodes.contains(&tenure.leader()) && fault.touches(tenure.elected.at, tenure.until())
                {
                    requests.push((tenure.elected.term, fault.began));
                }
            }
        }
        let has_late_founders = run.evidence.expectations.declares(Quirk::LateFounder);
        Self { booted_at: booted_at(run.evidence), has_late_founders, transfers, requests }
    }

    /// Whether the event is a campaign after the boot, for which no log shows a transfer to this node.
    pub(super) fn contains(&self, event: &NodeEvent<'_>) -> bool {
        matches!(event.kind, ElectionEvent::Term { reason: Reason::Campaign, .. })
            && event.at >= self.booted_at
            && !event.voters.is_empty()
            && !self.transfers.contains(&(event.term.saturating_sub(1), event.place.node()))
    }

    /// Returns why such a campaign is not judged.
    pub(super) fn exception(&self, event: &NodeEvent<'_>) -> Option<Exception> {
        if event.term <= 1 && self.has_late_founders {
            return Some(Exception::Quirk);
        }
        let is_requested = self.requests.iter().any(|&(term, at)| term + 1 == event.term && at <= event.at);
        is_requested.then_some(Exception::UnhealthyPeriod)
    }
}

/// The campaign of one node in one term.
#[derive(Default)]
pub(super) struct Campaign<'a> {
    /// The voters, each with whether it is the candidate.
    pub votes: BTreeMap<&'a str, (bool, Place<'a>)>,
    /// The line with which the node became a candidate.
    pub began: Option<Place<'a>>,
    pub won: Option<Place<'a>>,
}

/// Returns the campaigns by term and candidate.
pub(super) fn received_votes(evidence: &Evidence) -> BTreeMap<(Term, NodeId), Campaign<'_>> {
    let mut all = BTreeMap::<_, Campaign<'_>>::new();
    for (place, event) in evidence.events() {
        let key = |term| (term, place.node());
        match *event {
            TraceEvent::VoteReceived { term, ref voter, own } => {
                all.entry(key(term)).or_default().votes.insert(voter, (own, place));
            }
            TraceEvent::Role { role: Role::Candidate, term } => {
                all.entry(key(term)).or_default().began.get_or_insert(place);
            }
            TraceEvent::Role { role: Role::Leader, term } => {
                all.entry(key(term)).or_default().won.get_or_insert(place);
            }
            _ => {}
        }
    }
    all
}

pub(super) fn shows_votes(evidence: &Evidence) -> bool {
    evidence.events().any(|(_, event)| matches!(event, TraceEvent::VoteReceived { own: false, .. }))
}
