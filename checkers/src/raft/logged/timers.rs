//! PreVote and CheckQuorum, as far as roles and the faults of a run show them.

use super::{NOT_FIXED, booted_at, fixed_voters};
use crate::evidence::{Evidence, Observable, TraceCoverage};
use crate::finding::{AnomalyKind, Budget, Finding, Logged};
use crate::history::trace::{Role, TraceEvent};
use crate::history::{Event, FaultPhase, Outcome, Time};
use crate::raft::check_quorum::{self, lacking_voters};
use crate::raft::conditions::{Conditions, SECOND, Window};
use crate::raft::steps::{Reason, StepKind};
use crate::raft::{Anomalies, without_settings};
use crate::text::{count, names, seconds};

pub(in crate::raft) const PRE_VOTE: Logged = Logged {
    unstated: |expected| {
        expected.raft.is_none_or(|raft| !raft.pre_vote).then_some("`settings.pre_vote = true`")
    },
    ..Logged::new(TraceCoverage::Leadership, &[Observable::Candidate, Observable::PreCandidate], pre_vote)
};
pub(in crate::raft) const CHECK_QUORUM: Logged = Logged {
    unstated: |expected| {
        expected.raft.is_none_or(|raft| !raft.check_quorum).then_some("`settings.check_quorum = true`")
    },
    ..Logged::new(TraceCoverage::Leaders, &[], steps_down)
};

/// The time within which a node handles a PreVote that had arrived before its links were cut.
const HANDLED_WITHIN: Time = 3 * SECOND;

fn steps_down(evidence: &Evidence, budget: Budget) -> Finding {
    match evidence.expectations.trace_coverage {
        TraceCoverage::LeadersWithoutTerms => {
            Finding::skipped("a leader without a term may refuse writes and keep its role")
        }
        _ if fixed_voters(evidence).is_empty() => Finding::skipped(NOT_FIXED),
        _ => check_quorum::check(evidence, budget),
    }
}

fn pre_vote(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    // The target of a transfer campaigns without a PreVote, and its request may arrive at any later time. A transfer is the
    // only fault without a lasting effect.
    let requested = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
        Event::Fault { began, effect, phase: FaultPhase::Inject, receipt, .. }
            if effect.is_empty() && receipt.outcome != Outcome::Skipped =>
        {
            Some(*began)
        }
        _ => None,
    });
    let logged = evidence.events().filter(|(_, event)| matches!(event, TraceEvent::Transfer { .. }));
    let logged = logged.map(|(place, _)| evidence.time(place).saturating_sub(HANDLED_WITHIN));
    let period = booted_at(evidence)..requested.chain(logged).min().unwrap_or(Time::MAX);
    let shows_transfers = evidence.expectations.observables.contains(&Observable::Transfer);

    let (mut anomalies, mut campaigns, mut rounds) = (Anomalies::new(evidence), 0, 0);
    for node in &run.steps().nodes {
        for step in node.steps.iter().filter(|step| period.contains(&step.at) && !step.voters.is_empty()) {
            rounds += usize::from(step.kind == StepKind::PreVote);
            if !matches!(step.kind, StepKind::Term { reason: Reason::Campaign, .. }) {
                continue;
            }
            campaigns += 1;
            let (term, lead) = (step.term, Window::ending(step.at, HANDLED_WITHIN));
            if step.role != Role::PreCandidate && shows_transfers && step.voters.len() > 1 {
                let what = format!("campaigned in term {term} without a PreVote round or a transfer");
                anomalies.add(AnomalyKind::CampaignWithoutPreVote, step.place, &what, &[]);
            } else if let Some(silent) = lacking_voters(run, node, lead) {
                let what = format!(
                    "campaigned in term {term}, although it could not receive from {} since {}",
                    names(&silent),
                    seconds(lead.from)
                );
                anomalies.add(AnomalyKind::CampaignWithoutAPreVoteMajority, step.place, &what, &[]);
            }
        }
    }
    let valid = format!(
        "{} and {}, no campaign without PreVotes",
        count(rounds, "PreVote round"),
        count(campaigns, "campaign")
    );
    let finding = anomalies.finding(valid).with_checked("campaigns", campaigns);
    let finding = finding
        .without("nodes answer PreVotes correctly", "a log does not show when a node last heard its leader");
    let finding = finding.skipped_if(fixed_voters(evidence).is_empty(), NOT_FIXED);
    finding.skipped_if(
        campaigns + rounds == 0,
        "no node sought election between the boot and the first transfer",
    )
}
