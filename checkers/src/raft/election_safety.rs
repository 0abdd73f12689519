//! Election safety: at most one leader can be elected in a given term (Figure 3).
//!
//! Two elections of the same node in one term are also a violation, because its log may have changed since the first
//! election. But a leader may resume its term after a restart, without a campaign, if its system declares that. And a
//! node that has discarded its Raft state on purpose may lead a term whose earlier leader no longer leads.
//!
//! In a system with several Raft groups, each group has its own elections and its own terms.

use std::collections::BTreeMap;

use evidence::disturbance::disturbances;
use evidence::history::trace::{Place, Role, Term, TraceEvent};
use evidence::history::{NodeId, is_write};
use evidence::text::count;
use evidence::{Evidence, Exception, Observable, Quirk};

use super::{Violations, when};
use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, ViolationKind};

/// The checker for Raft's election safety property: at most one leader per term, over all nodes and restarts.
pub const CHECKER: Checker = Checker {
    name: "election-safety",
    about: "at most one leader per term (Raft, Figure 3)",
    promise: Some("one leader per term"),
    needs: &[Observable::Leader],
    reads_only_elections: true,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if evidence.events().any(|(_, event)| *event == TraceEvent::SharedTerms) {
        return Finding::skipped("this variant of Raft allows several leaders in a term");
    }
    let has_terms = evidence.shows(Observable::Term);
    let Elections { mut leaders, resumptions, has_candidates } = elections(evidence, has_terms);
    if !evidence.shows(Observable::StepDown) && !leaders.is_empty() {
        for places in leaders.values_mut() {
            places.retain(|place| has_served(evidence, place));
            places.dedup_by_key(|place| place.node());
        }
        leaders.retain(|_, places| !places.is_empty());
        if leaders.is_empty() {
            return Finding::skipped("no status showed the same leader before and after one of its writes");
        }
    }
    let mut violations = Violations::new(evidence);
    violations.excuse(Exception::Quirk, resumptions);
    for places in leaders.values_mut().filter(|places| places.len() > 1) {
        places.sort_by_key(Place::at_ns);
        let uses = places.chunk_by(|earlier, later| !begins_again(evidence, earlier, later));
        violations.excuse(Exception::Quirk, uses.clone().count() - 1);
        *places = uses.max_by_key(|places| places.len()).unwrap_or_default().to_vec();
    }
    if leaders.is_empty() && !has_terms {
        return Finding::skipped("the leaders of the system have no terms");
    }
    if leaders.is_empty() {
        // Without this check, a run without leader events in its traces would be valid.
        return Finding::unknown(UnknownReason::MissingEvidence, "not checked: no node became leader");
    }
    for ((group, term), places) in leaders.iter().filter(|(_, places)| places.len() > 1) {
        report(&mut violations, *group, *term, places);
    }
    let valid = format!("{}, at most one per term", count(leaders.len(), "leader"));
    let mut finding = violations
        .finding(Opportunities::new(leaders.len(), "no node became leader"), valid)
        .with_checked("terms", leaders.len());
    if resumptions > 0 && !has_candidates {
        let missing = "a leader kept its term after a restart, and no log shows campaigns";
        finding = finding.without("no node is elected twice in a term", missing);
    }
    let is_logged = !evidence.is_traced();
    match evidence.events().find(|(_, event)| is_logged && **event == TraceEvent::LeaderWithoutTerm) {
        Some((place, _)) => {
            let missing =
                format!("{} became leader, but `leader.term` had matched no line", when(evidence, place));
            finding.skipped_if(true, &missing)
        }
        None => finding,
    }
}

/// What the roles in the traces show.
struct Elections<'a> {
    /// The places at which a node became leader, by group and term.
    leaders: BTreeMap<(RaftGroup<'a>, Term), Vec<Place<'a>>>,
    /// How often a leader has resumed its term after a restart.
    resumptions: usize,
    has_candidates: bool,
}

fn elections(evidence: &Evidence, has_terms: bool) -> Elections<'_> {
    let mut leaders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    // The term that each leader currently leads. If a leader records the same role and term again, this is not a
    // second election.
    let mut leading: BTreeMap<(NodeId, RaftGroup<'_>), Term> = BTreeMap::new();
    // The leaders that have restarted, and have not campaigned since.
    let mut restarted = BTreeMap::new();
    let mut resumptions = 0;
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
        let expected = &evidence.expectations;
        let may_resume = expected.declares(Quirk::ResumedLeader)
            || group.is_some()
            || !evidence.shows(Observable::Candidate);
        let resumed = if role == Role::Follower || !may_resume { None } else { restarted.remove(&key) };
        has_candidates |= role == Role::Candidate;
        if role == Role::Leader && resumed == Some(term) {
            resumptions += 1;
        }
        if role != Role::Leader {
            leading.remove(&key);
        } else if leading.insert(key, term).or(resumed) != Some(term) {
            leaders.entry((group, term)).or_default().push(place);
        }
    }
    Elections { leaders, resumptions, has_candidates }
}

/// Whether a node has acknowledged a write between two status responses in which it leads the same term. A single response
/// proves nothing: a new leader of etcd reports the old term until it has applied an entry.
fn has_served(evidence: &Evidence, elected: &Place<'_>) -> bool {
    let from = evidence.time(*elected);
    let later = evidence.of_node(elected.node()).skip_while(|(at, _)| *at <= from);
    let tenure =
        later.take_while(|(_, event)| matches!(event, TraceEvent::StillLeads | TraceEvent::Progress(_)));
    let responses = Vec::from_iter(tenure.filter(|(_, event)| **event == TraceEvent::StillLeads));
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

fn report<'a>(violations: &mut Violations<'a>, group: RaftGroup<'_>, term: Term, places: &[Place<'a>]) {
    let evidence = violations.evidence;
    let same_node = places.iter().all(|place| place.node() == places[0].node());
    let kind =
        if same_node { ViolationKind::ElectedTwiceInOneTerm } else { ViolationKind::TwoLeadersInOneTerm };

    let mut nodes: Vec<String> = places.iter().map(|place| place.node().to_string()).collect();
    nodes.sort();
    nodes.dedup();
    let of = group.map(|group| format!(" of group {group}")).unwrap_or_default();
    let headline = if same_node {
        format!("{} was elected {} times in term {term}{of}", nodes[0], places.len())
    } else {
        format!("{} each led term {term}{of}", nodes.join(" and "))
    };
    let mut text = vec![headline];
    text.extend(places.iter().map(|&place| format!("{} became leader", when(evidence, place))));
    text.extend(pattern_hint(evidence, places));
    violations.add_text(kind, None, places, text);
}

/// The name of a Raft group; `None` for the main group of a trace.
type RaftGroup<'a> = Option<&'a str>;

/// Returns a hint that the violation may be a false alarm. If the terms and roles were read from the log output of the
/// nodes, they may belong to several Raft groups. If no fault was injected before the second election, several Raft
/// groups are a more likely cause than a real violation.
fn pattern_hint(evidence: &Evidence, places: &[Place<'_>]) -> Option<String> {
    let second = places.iter().map(|&place| evidence.time(place)).max()?;
    let after_fault = disturbances(evidence).iter().any(|fault| fault.began <= second);
    (!evidence.is_traced() && !evidence.expectations.lacks_logs && !after_fault).then(|| {
        "likely cause: the log patterns that detect leaders, because no fault was injected before this; \
         if the log contains several Raft groups, set `leader.group` (docs/description.md)"
            .to_owned()
    })
}
