//! Finds the winners of each term in the traces.
//!
//! Not every event that shows a leader is an election. There are three exceptions:
//!
//! - A leader may resume its term after a restart, without a campaign, if its system declares that.
//! - A status may show a new leader with its old term, so it counts only if the node then served a write.
//! - A node that has discarded its Raft state on purpose may use a term again, once its earlier leader is
//!   gone.

use std::collections::BTreeMap;

use evidence::history::trace::{Place, Role, Term, TraceEvent};
use evidence::history::{NodeId, is_write};
use evidence::{Evidence, Observable, Quirk};

use crate::finding::{Finding, UnknownReason};

/// The name of a Raft group; `None` for the main group of a trace.
pub(super) type RaftGroup<'a> = Option<&'a str>;

/// The elections of a run.
#[derive(Default)]
pub(super) struct Winners<'a> {
    /// The places at which a node became leader, in the order of time. There is at least one.
    pub by_term: BTreeMap<(RaftGroup<'a>, Term), Vec<Place<'a>>>,
    /// How often a term was resumed or used again.
    pub excused: usize,
    /// Whether a resumed term could have been a second election, because no log shows campaigns.
    pub may_hide_reelection: bool,
}

impl<'a> Winners<'a> {
    /// Fails with a finding that says why the evidence shows no election.
    pub(super) fn from_evidence(evidence: &'a Evidence) -> Result<Self, Box<Finding>> {
        let skipped = |missing| Err(Finding::skipped(missing).into());
        if evidence.events().any(|(_, event)| *event == TraceEvent::SharedTerms) {
            return skipped("this variant of Raft allows several leaders in a term");
        }
        let mut winners = Self::from_roles(evidence);
        if winners.by_term.is_empty() && !evidence.shows(Observable::Term) {
            return skipped("the system's leaders have no terms");
        }
        if winners.by_term.is_empty() {
            let text = "not checked: no node became leader";
            return Err(Finding::unknown(UnknownReason::MissingEvidence, text).into());
        }
        let is_polled = !evidence.shows(Observable::StepDown);
        if is_polled {
            winners.keep_those_that_served(evidence);
        }
        if winners.by_term.is_empty() {
            return skipped("no status showed the same leader before and after one of its writes");
        }
        winners.separate_reused_terms(evidence);
        Ok(winners)
    }

    fn from_roles(evidence: &'a Evidence) -> Self {
        let has_terms = evidence.shows(Observable::Term);
        let mut winners = Self::default();
        // The term that each node leads now. Recording the same role and term again is not a second election.
        let mut leading: BTreeMap<(NodeId, RaftGroup<'_>), Term> = BTreeMap::new();
        // The leaders that have restarted, and have not campaigned since.
        let mut restarted = BTreeMap::new();
        let mut has_candidates = false;

        for (place, event) in evidence.events() {
            let (group, role, term) = match event {
                TraceEvent::Role { role, term } if has_terms => (None, *role, *term),
                TraceEvent::GroupRole { group, role, term } => (Some(group.as_str()), *role, *term),
                TraceEvent::Boot { .. } => {
                    restarted.extend(leading.extract_if(.., |(node, _), _| *node == place.node()));
                    continue;
                }
                _ => continue,
            };

            let key = (place.node(), group);
            // Where a log does not show campaigns, nothing proves a second election.
            let may_resume = evidence.expectations.declares(Quirk::ResumedLeader)
                || group.is_some()
                || !evidence.shows(Observable::Candidate);
            let resumed = if role == Role::Follower || !may_resume { None } else { restarted.remove(&key) };
            has_candidates |= role == Role::Candidate;
            if role == Role::Leader && resumed == Some(term) {
                winners.excused += 1;
            }

            if role != Role::Leader {
                leading.remove(&key);
            } else if leading.insert(key, term).or(resumed) != Some(term) {
                winners.by_term.entry((group, term)).or_default().push(place);
            }
        }

        winners.may_hide_reelection = winners.excused > 0 && !has_candidates;
        winners
    }

    fn keep_those_that_served(&mut self, evidence: &Evidence) {
        for places in self.by_term.values_mut() {
            places.retain(|place| has_served(evidence, place));
            places.dedup_by_key(|place| place.node());
        }
        self.by_term.retain(|_, places| !places.is_empty());
    }

    /// Of a term that was used several times, keeps the use with the most elections.
    fn separate_reused_terms(&mut self, evidence: &Evidence) {
        for places in self.by_term.values_mut() {
            places.sort_by_key(Place::at_ns);
            let uses = places.chunk_by(|earlier, later| !begins_again(evidence, earlier, later));
            self.excused += uses.clone().count() - 1;
            *places = uses.max_by_key(|places| places.len()).unwrap_or_default().to_vec();
        }
    }
}

/// Whether a node has acknowledged a write between two status responses in which it leads the same term. A
/// single response proves nothing: a new leader of etcd reports the old term until it has applied an entry.
fn has_served(evidence: &Evidence, elected: &Place<'_>) -> bool {
    let from = evidence.time(*elected);
    let later = evidence.of_node(elected.node()).skip_while(|(at, _)| *at <= from);
    let tenure =
        later.take_while(|(_, event)| matches!(event, TraceEvent::StillLeads | TraceEvent::Progress(_)));
    let responses: Vec<_> = tenure.filter(|(_, event)| **event == TraceEvent::StillLeads).collect();
    // The last request was sent after the response before it.
    let [.., (until, _), _] = responses[..] else { return false };
    evidence.history.operations().iter().any(|write| {
        write.node == Some(elected.node())
            && is_write(write)
            && write.invoked_at > from
            && write.completed_at < Some(until)
    })
}

/// Whether the later leader has lost its state since the earlier election, and the earlier leader has ended.
fn begins_again(evidence: &Evidence, earlier: &Place<'_>, later: &Place<'_>) -> bool {
    let mut has_reset = false;
    let mut has_ended = false;
    for (place, event) in evidence.events() {
        if earlier.at_ns() < place.at_ns() && place.at_ns() <= later.at_ns() {
            has_reset |= place.node() == later.node() && *event == TraceEvent::Reset;
            has_ended |= place.node() == earlier.node()
                && (event.ends_process() || matches!(event, TraceEvent::Role { .. } | TraceEvent::Reset));
        }
    }
    has_reset && has_ended
}
