//! Election safety: at most one leader can be elected in a given term (Raft paper, Figure 3).
//!
//! Electing the same node twice in one term is a violation too, because its log may have changed in between.
//! In a system with several Raft groups, each group has its own terms.
//!
//! This file has the rule. `winners` decides which events count as elections. That is not obvious if the only
//! evidence is a log or a status.

mod winners;

use evidence::history::trace::{Place, Term, TraceEvent};
use evidence::text::count;
use evidence::{Evidence, Exception, Observable};

use super::{Violations, when};
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};
use winners::{RaftGroup, Winners};

/// The checker for Raft's election safety property: at most one leader per term, over all nodes and restarts.
pub const CHECKER: Checker = Checker {
    name: "election-safety",
    about: "at most one leader per term (Raft, Figure 3)",
    promise: Some("one leader per term"),
    needs: &[Observable::Leader],
    reads_only_elections: true,
    occasions: Some(|evidence| {
        let terms = Winners::from_evidence(evidence).unwrap_or_default().by_term;
        terms.values().map(|elections| evidence.time(elections[0])).collect()
    }),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let winners = match Winners::from_evidence(evidence) {
        Ok(winners) => winners,
        Err(unchecked) => return *unchecked,
    };
    let mut violations = Violations::new(evidence);
    for (&(group, term), elections) in &winners.by_term {
        if elections.len() > 1 {
            report(&mut violations, group, term, elections);
        }
    }
    violations.excuse(Exception::Quirk, winners.excused);

    let terms = winners.by_term.len();
    let held = format!("{}, at most one per term", count(terms, "leader"));
    let finding = violations.finding(Opportunities::new(terms, "no node became leader"), held);
    with_blind_spots(evidence, &winners, finding.with_checked("terms", terms))
}

/// Adds to a finding which elections the logs could not have shown.
fn with_blind_spots(evidence: &Evidence, winners: &Winners<'_>, mut finding: Finding) -> Finding {
    if winners.may_hide_reelection {
        let missing = "a leader kept its term after a restart, and no log shows campaigns";
        finding = finding.without("no node is elected twice in a term", missing);
    }
    let without_term = evidence.events().find(|(_, event)| **event == TraceEvent::LeaderWithoutTerm);
    if let Some((place, _)) = without_term
        && !evidence.is_traced()
    {
        let missing =
            format!("{} became leader, but `leader.term` had matched no line", when(evidence, place));
        finding = finding.skipped_if(true, &missing);
    }
    finding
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

    // The violation is dated by the end of its proof, and later wins of the term add nothing to that.
    let second = places.iter().position(|place| place.node() != places[0].node()).unwrap_or(1);
    violations.add_text(kind, None, &places[..=second], text);
}
