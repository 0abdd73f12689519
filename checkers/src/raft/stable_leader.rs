//! The checker `stable-leader`: leaders change and terms rise only if a fault, a transfer or a removal explains it.
//!
//! A leader that stays up loses its role by its own decision or by a campaign of another node, so these two events are
//! judged. A leader that adopts a newer term is never at fault: the campaign may be much older than the leader. On real
//! processes, load can explain any timeout, so only simulated traces are judged here. `logged` has the rule for logs.

use evidence::history::trace::{Place, PreVoteAnswer, Term};
use evidence::text::count;
use evidence::{Evidence, TraceCoverage};

use super::conditions::{Conditions, Window};
use super::steps::{NodeStep, Reason, StepKind, Tenure};
use super::{Anomalies, NOT_SIMULATED, without_settings};
use crate::finding::{AnomalyKind, Budget, Checker, Finding, Opportunities, Symptom};

/// A fault explains an event for this number of election timeouts.
const EXPLAINED_TIMEOUTS: u64 = 2;

pub(crate) const CHECKER: Checker = Checker {
    name: "stable-leader",
    about: "a working leader is not deposed; in a simulated run, each election has a fault, a transfer or a removal as its cause",
    promise: Some("no needless elections"),
    symptom: Symptom::NeedlessElection,
    needs: TraceCoverage::Everything,
    logged: Some(super::logged::timers::STABLE_LEADER),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, budget: Budget) -> Finding {
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };
    if run.settings.approximate && run.settings.check_quorum {
        // The rules for logs need no exact timers, and a trace has all their events.
        return (super::logged::timers::STABLE_LEADER.judge)(evidence, budget);
    }
    if !run.settings.simulated || run.settings.approximate {
        return Finding::skipped(NOT_SIMULATED);
    }
    if run.heartbeat > run.election / 2 {
        return Finding::skipped("with so few heartbeats, normal latency can cause an election");
    }
    let mut anomalies = Anomalies::new(evidence);
    for tenure in &run.steps().tenures {
        step_down(run, tenure, &mut anomalies);
    }
    let mut campaigns = 0;
    for step in run.steps().all() {
        if let StepKind::Term { previous, reason: Reason::Campaign } = step.kind {
            campaigns += 1;
            if step.term != previous + 1 {
                let what = format!("raised its term from {previous} to {} for one campaign", step.term);
                anomalies.add(AnomalyKind::TermJump, step.place, &what, &[]);
            }
            challenge(run, step, previous, &mut anomalies);
        } else if step.kind == StepKind::PreVote {
            challenge(run, step, step.term, &mut anomalies);
        }
    }
    let valid = format!("{}, no leader disturbed without a cause", count(campaigns, "campaign"));
    anomalies
        .finding(Opportunities::new(campaigns + run.steps().tenures.len(), "no node sought election"), valid)
        .with_checked("campaigns", campaigns)
}

/// Judges a leader that gives up its role within its term.
fn step_down(run: &Conditions<'_>, tenure: &Tenure<'_>, anomalies: &mut Anomalies<'_>) {
    let Some(step) =
        tenure.ended.filter(|step| step.kind == StepKind::Role && step.term == tenure.elected.term)
    else {
        return;
    };
    let (leader, period) = (tenure.leader(), Window::ending(step.at, EXPLAINED_TIMEOUTS * run.election));
    if step.voters.contains(&leader) && step.has_majority(|voter| run.are_connected(leader, voter, period)) {
        let what =
            format!("stepped down in term {}, although no fault separated it from a majority", step.term);
        anomalies.add(AnomalyKind::StepDownWithoutACause, step.place, &what, &[election(tenure)]);
    }
}

/// Judges a campaign or a PreVote round of a node that was in `term`.
fn challenge(run: &Conditions<'_>, step: &NodeStep<'_>, term: Term, anomalies: &mut Anomalies<'_>) {
    let steps = run.steps();
    let Some(tenure) = steps.tenures.iter().find(|tenure| tenure.elected.term == term) else { return };
    let (leader, candidate) = (tenure.leader(), step.place.node());
    let period = Window::ending(step.at, EXPLAINED_TIMEOUTS * run.election);
    // From this time on, every node that is connected to the leader follows it.
    let established = tenure.elected.at.max(period.from) + run.heartbeat + run.slack;
    if candidate == leader || !(established..=tenure.until()).contains(&step.at) {
        return;
    }
    // A PreVote that was granted before the leader was established may arrive at any later time.
    let granted = StepKind::Answer { term: term + 1, candidate, answer: PreVoteAnswer::Granted };
    let refuses = |voter| {
        run.are_connected(leader, voter, period) && steps.latest(voter, granted, established).is_none()
    };
    let is_campaign = step.kind != StepKind::PreVote;
    let (kind, connected) = if run.are_connected(leader, candidate, period) {
        (AnomalyKind::ElectionTimeoutWithoutACause, "it")
    } else if is_campaign && run.settings.pre_vote && run.settings.check_quorum && step.has_majority(refuses)
    {
        (AnomalyKind::CampaignAgainstAWorkingLeader, "a majority")
    } else {
        return;
    };
    if !steps.is_transferred(candidate, term, step.at) {
        let action = if is_campaign { "campaigned" } else { "requested PreVotes" };
        let what = format!(
            "{action}, although no fault separated {connected} from {leader}, the leader of term {term}"
        );
        anomalies.add(kind, step.place, &what, &[election(tenure)]);
    }
}

fn election<'a>(tenure: &Tenure<'a>) -> (Place<'a>, String) {
    (tenure.elected.place, format!("became leader of term {}", tenure.elected.term))
}
