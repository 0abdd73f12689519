//! CheckQuorum and leader stickiness, as far as roles and the faults of a run show them.
//!
//! On real processes, load can explain any single timeout. So a rule about timers counts its opportunities in a
//! [`Repeated`], and reports only what happens again and again.

use std::collections::{BTreeMap, BTreeSet};

use evidence::disturbance::disturbances;
use evidence::history::trace::{Place, Role, Term};
use evidence::history::{NodeId, Time};
use evidence::sort::OrderBy;
use evidence::text::count;
use evidence::{Evidence, Exception, Observable, TraceCoverage};

use super::{NOT_FIXED, booted_at, fixed_voters};
use crate::finding::{AnomalyKind, Budget, Finding, Logged, Opportunities};
use crate::raft::check_quorum;
use crate::raft::conditions::{Conditions, SECOND, Window};
use crate::raft::steps::{NodeStep, Reason, StepKind, Tenure};
use crate::raft::{Anomalies, without_settings};

pub(in crate::raft) const CHECK_QUORUM: Logged = Logged {
    unstated: |expected| {
        expected.raft.is_none_or(|raft| !raft.check_quorum).then_some("`settings.check_quorum = true`")
    },
    ..Logged::new(TraceCoverage::Leaders, &[], steps_down)
};
pub(in crate::raft) const STABLE_LEADER: Logged = Logged {
    needs: TraceCoverage::Leadership,
    observables: &[Observable::Candidate],
    judge: stable_leader,
    ..CHECK_QUORUM
};

/// The least number of violations of a rule about timers that are reported.
const REPETITIONS: usize = 3;

/// The violations of a rule, one per occasion, and the number of events that speak for the system or for a busy machine.
pub(super) struct Repeated<'a, K> {
    pub(super) wrong: BTreeMap<K, (Place<'a>, String)>,
    pub(super) right: usize,
}

impl<K> Default for Repeated<'_, K> {
    fn default() -> Self {
        Self { wrong: BTreeMap::new(), right: 0 }
    }
}

impl<K> Repeated<'_, K> {
    /// Adds one anomaly with the first violations, if they far outnumber the other events. Otherwise, counts them.
    pub(super) fn report(self, kind: AnomalyKind, anomalies: &mut Anomalies<'_>) {
        let mut wrong = Vec::from_iter(self.wrong.into_values());
        wrong.order_by(|(place, _)| place.at_ns());
        if wrong.len() >= REPETITIONS.max(2 * self.right + 1) {
            let (last, what) = &wrong[REPETITIONS - 1];
            let what = format!("{what}; this happened {}", count(wrong.len(), "time"));
            anomalies.add(kind, *last, &what, &wrong[..REPETITIONS - 1]);
        } else {
            anomalies.excuse(Exception::UnrepeatedViolation, wrong.len());
        }
    }
}

/// Tells the campaigns that follow an election timeout from those of the boot and of transfers, which need no PreVotes.
pub(super) struct Campaigns {
    booted_at: Time,
    /// The terms in which a log shows a transfer, each with the successor.
    transfers: BTreeSet<(Term, NodeId)>,
    /// The terms whose leader was asked to hand over, with the time of the request. A request without a response may take effect at any
    /// later time, but it ends only this term.
    requests: Vec<(Term, Time)>,
}

impl Campaigns {
    pub(super) fn of(run: &Conditions<'_>) -> Self {
        let mut transfers = BTreeSet::new();
        let mut requests = Vec::new();
        for step in run.steps().all() {
            let StepKind::TransferSent { to } = step.kind else { continue };
            transfers.insert((step.term, to));
            // This line of a leader does not name the successor.
            if to == step.place.node() && step.role == Role::Leader {
                requests.push((step.term, step.at.saturating_sub(SECOND)));
            }
        }
        // A transfer is the only fault without a lasting effect.
        for fault in disturbances(run.evidence).iter().filter(|fault| fault.effect.is_empty()) {
            for tenure in &run.steps().tenures {
                if fault.nodes.contains(&tenure.leader()) && fault.touches(tenure.elected.at, tenure.until())
                {
                    requests.push((tenure.elected.term, fault.began));
                }
            }
        }
        Self { booted_at: booted_at(run.evidence), transfers, requests }
    }

    /// Whether the step is a campaign after the boot, for which no log shows a transfer to this node.
    pub(super) fn contains(&self, step: &NodeStep<'_>) -> bool {
        matches!(step.kind, StepKind::Term { reason: Reason::Campaign, .. })
            && step.at >= self.booted_at
            && !step.voters.is_empty()
            && !self.transfers.contains(&(step.term.saturating_sub(1), step.place.node()))
    }

    /// Returns why such a campaign is not judged.
    pub(super) fn exception(&self, step: &NodeStep<'_>) -> Option<Exception> {
        if step.term <= 1 {
            return Some(Exception::LateFounder);
        }
        let is_requested = self.requests.iter().any(|&(term, at)| term + 1 == step.term && at <= step.at);
        is_requested.then_some(Exception::RequestedTransfer)
    }
}

fn steps_down(evidence: &Evidence, budget: Budget) -> Finding {
    if evidence.expectations.trace_coverage == TraceCoverage::LeadersWithoutTerms {
        return Finding::skipped("a leader without a term may refuse writes and keep its role");
    }
    check_quorum::check(evidence, budget).skipped_if(fixed_voters(evidence).1 == 0, NOT_FIXED)
}

/// A node that has lost contact with a working leader gets no support from those that still follow it (Raft thesis, §4.2.3
/// and §9.6). With PreVote, it does not even campaign.
fn stable_leader(evidence: &Evidence, _budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    if !run.settings.pre_vote && !evidence.expectations.shows(Observable::PreVoteRefused) {
        return Finding::skipped(
            "it needs `settings.pre_vote = true` or `leader.pre_vote_refused` in a description",
        );
    }
    let steps = run.steps();
    let campaigns = Campaigns::of(run);
    let mut anomalies = Anomalies::new(evidence);
    let (mut deposed, mut challenges) = (Repeated::default(), 0);
    for step in steps.all().filter(|step| step.kind == StepKind::PreVote || campaigns.contains(step)) {
        if step.kind != StepKind::PreVote
            && let Some(exception) = campaigns.exception(step)
        {
            // With PreVote, the checker `pre-vote` counts this campaign.
            if !run.settings.pre_vote {
                anomalies.excuse(exception, 1);
            }
            continue;
        }
        let (node, before) = (step.place.node(), Window::ending(step.at, run.election));
        let is_working = |tenure: &&Tenure<'_>| {
            let follows = |voter| voter != node && run.seem_connected(tenure.leader(), voter, before);
            // The end of a leader can be read before the campaign that has caused it.
            let period = tenure.elected.at + run.election..tenure.until().saturating_add(run.election / 10);
            tenure.leader() != node && period.contains(&step.at) && step.has_majority(follows)
        };
        let Some(tenure) = steps.tenures.iter().rfind(is_working) else { continue };
        let leader = tenure.leader();
        if run.seem_connected(leader, node, Window::ending(step.at, 2 * run.election)) {
            deposed.right += 1;
            continue;
        }
        challenges += 1;
        let mut won =
            steps.tenures.iter().filter(|won| (won.leader(), won.elected.term) == (node, step.term));
        let is_supported = run.settings.pre_vote
            || won.any(|won| run.is_silenced(node, leader, Window { until: won.elected.at, ..before }));
        if step.kind != StepKind::PreVote && is_supported {
            let (term, led) = (step.term, tenure.elected.term);
            let what = format!(
                "found support for term {term}, although {leader} led term {led} and reached a majority"
            );
            deposed.wrong.insert(led, (step.place, what));
        }
    }
    let can_fail = challenges >= REPETITIONS.max(2 * deposed.right + 1);
    deposed.report(AnomalyKind::CampaignAgainstAWorkingLeader, &mut anomalies);
    let finding = anomalies.finding(
        Opportunities::new(
            if can_fail { challenges } else { 0 },
            "too few nodes sought election against a working leader",
        ),
        format!("working leaders withstood {}", count(challenges, "challenge")),
    );
    finding.with_checked("challenges", challenges)
}
