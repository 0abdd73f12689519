//! A campaign follows a transfer, or a round in which a majority has granted its PreVote.
//!
//! With every answer in the traces, the grants that the voters have *sent* decide. Otherwise, only those that
//! the candidate has logged as *received* are known, and the links over which it cannot have received any.

use std::collections::BTreeSet;

use evidence::history::trace::{PreVoteAnswer, Role, Term, TraceEvent};
use evidence::history::{NodeId, Time};
use evidence::overload;
use evidence::text::log_lines::printable;
use evidence::text::{listed, names, seconds};
use evidence::timeline::Window;
use evidence::{Exception, Observable, Quirk};

use crate::finding::ViolationKind;
use crate::raft::Violations;
use crate::raft::campaigns::Campaigns;
use crate::raft::check_quorum::lacking_voters;
use crate::raft::conditions::{Conditions, SECOND};
use crate::raft::events::{ElectionEvent, NodeEvent, NodeEvents, Reason};
use crate::raft::repeated::RepeatedViolations;
use crate::raft::voters::booted_at;

/// The time within which a node handles a PreVote that had arrived before its links were cut. A longer stall
/// of the machine is [noticed](Conditions::is_steady).
const HANDLED_WITHIN: Time = 3 * SECOND;

/// Judges all campaigns, and returns their number.
pub(super) fn judge_by_sent_grants(run: &Conditions<'_>, violations: &mut Violations<'_>) -> usize {
    let mut campaigns = 0;
    for node in &run.events().nodes {
        for (event, earlier) in node.with_earlier() {
            let ElectionEvent::Term { previous, reason: Reason::Campaign } = event.kind else { continue };
            campaigns += 1;
            if run.events().is_transferred(node.id, previous, event.at) {
                continue;
            }
            match earlier.iter().rfind(|round| round.kind == ElectionEvent::PreVote) {
                Some(round) if event.role == Role::PreCandidate => {
                    sent_grants(run, event, previous, round, violations);
                }
                _ => without_round(run, event, violations),
            }
        }
    }
    campaigns
}

/// Judges the campaigns that certainly follow an election timeout, and returns their number.
pub(super) fn judge_by_received_grants(run: &Conditions<'_>, violations: &mut Violations<'_>) -> usize {
    let unrequested = Campaigns::from_run(run);
    let mut campaigns = 0;
    for node in &run.events().nodes {
        for event in &node.events {
            let ElectionEvent::Term { previous, .. } = event.kind else { continue };
            if !unrequested.contains(event) || run.events().is_transferred(node.id, previous, event.at) {
                continue;
            }
            if let Some(exception) = unrequested.exception(event) {
                violations.excuse(exception, 1);
                continue;
            }
            campaigns += 1;
            if event.role == Role::PreCandidate {
                received_grants(run, node, event, violations);
            } else {
                without_round(run, event, violations);
            }
        }
    }
    campaigns
}

/// Returns the period in which the message that began a campaign must have arrived.
fn arrival(run: &Conditions<'_>, campaign: &NodeEvent<'_>) -> Window {
    let history = &run.evidence.history;
    Window { from: overload::before(history, campaign.at, HANDLED_WITHIN), until: campaign.at }
}

/// Only a single voter may campaign without a round, or the target of a transfer that the logs do not show.
fn without_round(run: &Conditions<'_>, campaign: &NodeEvent<'_>, violations: &mut Violations<'_>) {
    if campaign.voters.len() == 1 {
        return;
    }
    // No leader can have handed over to a node that was cut off from all others.
    let node = campaign.place.node();
    let arrival = arrival(run, campaign);
    let is_alone =
        campaign.voters.iter().all(|&voter| voter == node || run.is_silenced(voter, node, arrival));
    if run.evidence.shows(Observable::Transfer) || (is_alone && run.is_steady(node, arrival)) {
        let what = format!("campaigned in term {} without a PreVote round or a transfer", campaign.term);
        violations.add(ViolationKind::CampaignWithoutPreVote, campaign.place, &what, &[]);
    } else {
        violations.excuse(Exception::Quirk, 1);
    }
}

/// A majority has sent grants that can have arrived in the last round. `previous` is the term before the
/// campaign.
fn sent_grants(
    run: &Conditions<'_>,
    campaign: &NodeEvent<'_>,
    previous: Term,
    round: &NodeEvent<'_>,
    violations: &mut Violations<'_>,
) {
    let candidate = campaign.place.node();
    let granted = ElectionEvent::Answer { term: previous + 1, candidate, answer: PreVoteAnswer::Granted };
    // The voters with a grant in this round, with one that a fault may have delayed until then, and with any
    // grant.
    let mut recent = BTreeSet::from([candidate]);
    let mut delayed = BTreeSet::new();
    let mut ever = BTreeSet::from([candidate]);
    for voter in &run.events().nodes {
        for grant in voter.between(0, campaign.at).iter().filter(|event| event.kind == granted) {
            let flight = Window { from: grant.at, until: grant.at + run.slack };
            ever.insert(voter.id);
            if flight.until >= round.at {
                recent.insert(voter.id);
            } else if !run.health.is_link_healthy(voter.id, candidate, flight) {
                delayed.insert(voter.id);
            }
        }
    }
    if campaign.voters.is_empty() || campaign.has_majority(|voter| recent.contains(&voter)) {
        return;
    }
    if campaign.has_majority(|voter| recent.contains(&voter) || delayed.contains(&voter)) {
        return violations.excuse(Exception::UnhealthyPeriod, 1);
    }

    let (kind, flaw) = if campaign.has_majority(|voter| ever.contains(&voter)) {
        (ViolationKind::CampaignWithStalePreVotes, "with PreVotes of earlier rounds".to_owned())
    } else {
        let flaw = format!("without PreVotes from a majority of {}", names(campaign.voters));
        (ViolationKind::CampaignWithoutAPreVoteMajority, flaw)
    };
    let mut proof = Vec::new();
    for &voter in campaign.voters {
        if let Some(grant) = run.events().latest(voter, granted, campaign.at) {
            proof.push((grant.place, "granted its last PreVote".to_owned()));
        }
    }
    proof.push((round.place, "began its last round".to_owned()));
    violations.add(kind, campaign.place, &format!("campaigned in term {} {flaw}", campaign.term), &proof);
}

/// The grants that a candidate has logged in its last round are a majority, and a majority could reach it.
fn received_grants(
    run: &Conditions<'_>,
    node: &NodeEvents<'_>,
    campaign: &NodeEvent<'_>,
    violations: &mut Violations<'_>,
) {
    let mut granted = BTreeSet::new();
    for event in campaign.place.preceding() {
        match event {
            TraceEvent::PreVote { .. } => break,
            TraceEvent::PreVoteReceived { from } if *from != node.id.to_string() => {
                granted.insert(from);
            }
            _ => {}
        }
    }

    // Each name that belongs to no known node stands for one of the other voters.
    let mut supporters: Vec<NodeId> = granted.iter().filter_map(|name| name.parse().ok()).collect();
    let unknown_names = granted.len() - supporters.len();
    supporters.push(node.id);
    let others: Vec<_> = campaign.voters.iter().filter(|voter| !supporters.contains(voter)).collect();
    supporters.extend(others.into_iter().take(unknown_names));

    let term = campaign.term;
    let arrival = arrival(run, campaign);
    if !granted.is_empty() && !campaign.has_majority(|voter| supporters.contains(&voter)) {
        if may_lack_lines(run, campaign) {
            return violations.excuse(Exception::Quirk, 1);
        }
        let granted = listed(&granted.into_iter().map(|name| printable(name, 80)).collect::<Vec<_>>());
        let what = format!(
            "campaigned in term {term}, although only {granted} had granted a PreVote in its last round"
        );
        violations.add(ViolationKind::CampaignWithStalePreVotes, campaign.place, &what, &[]);
    } else if let Some(silent) = lacking_voters(run, node, arrival) {
        let silent = names(&silent);
        let since = seconds(arrival.from);
        let what =
            format!("campaigned in term {term}, although it could not receive from {silent} since {since}");
        violations.add(ViolationKind::CampaignWithoutAPreVoteMajority, campaign.place, &what, &[]);
    }
}

/// While the harness drives the clocks, many rounds fall into one second, and a logger with a rate limit
/// drops some lines.
fn may_lack_lines(run: &Conditions<'_>, campaign: &NodeEvent<'_>) -> bool {
    run.evidence.expectations.declares(Quirk::SampledLog)
        && run.faults(Window::ending(campaign.at, run.election)).any(|fault| !fault.effect.driven.is_empty())
}

/// Only a campaign begins a term, however busy the machine is. But a log may lack the line of a campaign.
pub(super) fn judge_terms(run: &Conditions<'_>, violations: &mut Violations<'_>) {
    let events = run.events();
    let mut entered = RepeatedViolations::default();
    let mut begun: BTreeSet<_> =
        events.all().filter(|event| event.role == Role::Candidate).map(|event| event.term).collect();

    // With this quirk, a leader that resigns enters the next term without a campaign.
    if run.evidence.expectations.declares(Quirk::TermAfterResignation) {
        let next: BTreeSet<_> =
            events.tenures.iter().map(|led| (led.leader(), led.elected.term + 1)).collect();
        for event in events.all() {
            let has_resigned =
                event.role == Role::Follower && next.contains(&(event.place.node(), event.term));
            if has_resigned && matches!(event.kind, ElectionEvent::Term { .. }) && begun.insert(event.term) {
                violations.excuse(Exception::Quirk, 1);
            }
        }
    }

    for event in events.all().filter(|event| event.term > 1 && !begun.contains(&event.term)) {
        if matches!(event.kind, ElectionEvent::Term { reason: Reason::Message, .. }) {
            let what = format!("entered term {}, in which no node had campaigned", event.term);
            entered.wrong.insert(event.term, (event.place, what));
        }
    }
    entered.right = events.tenures.iter().filter(|tenure| !begun.contains(&tenure.elected.term)).count();

    // A node can end after it has stored its term, and before it has logged its campaign.
    let first_exit =
        events.all().filter(|event| event.kind == ElectionEvent::Exit).map(|event| event.at).min();
    entered.is_proven = entered.right == 0
        && entered.wrong.values().any(|(place, _)| {
            (booted_at(run.evidence)..first_exit.unwrap_or(Time::MAX)).contains(&run.evidence.time(*place))
        });

    entered.report(ViolationKind::TermWithoutACandidate, Exception::UnhealthyPeriod, violations);
}
