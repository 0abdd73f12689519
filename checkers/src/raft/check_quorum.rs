//! CheckQuorum: a leader that receives no replies from a majority steps down (Raft thesis, §6.2).
//!
//! A leader counts the replies once per election timeout. The first count after the loss of the majority may
//! still include replies, so the leader must step down at the second count.

use std::collections::BTreeSet;

use evidence::connectivity::{Configurations, possible_voters};
use evidence::history::trace::TraceEvent;
use evidence::history::{MILLISECOND, NodeId, RunStage, Time};
use evidence::text::{count, names, seconds};
use evidence::timeline::Window;
use evidence::{Evidence, Exception, Observable};

use super::conditions::Conditions;
use super::events::{ElectionEvent, NodeEvents, Tenure};
use super::voters::{NOT_FIXED, fixed_voters};
use super::{Violations, when, without_settings};
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "check-quorum",
    about: "a leader that cannot receive from a majority steps down within two election timeouts (Raft thesis, 6.2)",
    promise: Some("a leader without a quorum steps down"),
    applies: |evidence| evidence.expectations.raft.is_some_and(|settings| settings.check_quorum),
    needs: &[Observable::Leader],
    needs_times: true,
    setting: Some(("check_quorum", |raft| raft.check_quorum)),
    occasions: Some(|evidence| Conditions::new(evidence).as_ref().map(occasions).unwrap_or_default()),
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if !evidence.shows(Observable::Term) {
        return Finding::skipped("a leader without a term may refuse writes and keep its role");
    }
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };

    let mut violations = Violations::new(evidence);
    for tenure in &run.events().tenures {
        let Some((period, silent)) = late_step_down(run, tenure) else { continue };
        let leader = tenure.leader();
        let term = tenure.elected.term;
        let elected = tenure.elected.place;
        let mut text = vec![
            format!(
                "{leader} still led term {term} at {}, although it could not receive from {} since {}",
                seconds(period.until),
                names(&silent),
                seconds(period.from)
            ),
            format!("{} became leader", when(evidence, elected)),
        ];

        // A leader that never steps down exits with the run, which proves nothing.
        let end = evidence.history.stage_start(RunStage::End).unwrap_or(Time::MAX);
        let ended = tenure.ended.filter(|event| event.at < end).map(|event| event.place);
        text.extend(ended.map(|ended| format!("{} no longer led", when(evidence, ended))));
        // No event marks the moment at which it should have stepped down.
        let late = Some(period.until);
        if let Some(violation) =
            violations.add_text(ViolationKind::LeaderWithoutAQuorum, late, &[elected], text)
        {
            violation.at = late;
        }
    }

    let excused = run.leaders_that_stay(limit(run) + run.election).saturating_sub(violations.found);
    violations.excuse(Exception::UnhealthyPeriod, excused);

    let leaders = run.events().tenures.len();
    let valid = format!("{}, none for too long without a majority", count(leaders, "leader"));
    let missing = format!("no otherwise healthy leader was cut off for {}", seconds(limit(run)));
    violations
        .finding(Opportunities::new(occasions(run).len(), &missing), valid)
        .with_checked("leaders", leaders)
        .with_limit(limit(run))
        .skipped_if(fixed_voters(evidence).1 == 0, NOT_FIXED)
}

/// Returns when leaders were cut off for longer than the limit. One that has stepped down earlier has kept
/// the promise too.
fn occasions(run: &Conditions<'_>) -> Vec<Time> {
    let stepped_down = run.events().tenures.iter().filter(|tenure| has_stepped_down(run, tenure));
    stepped_down.map(Tenure::until).chain(run.isolations_of_leaders(limit(run))).collect()
}

/// Returns the time within which a leader without a majority must step down.
fn limit(run: &Conditions<'_>) -> Time {
    run.settings.step_down_limit_ms().saturating_mul(MILLISECOND).saturating_add(run.slack)
}

/// Returns whether the leader gave up its role while it could not receive from a majority.
fn has_stepped_down(run: &Conditions<'_>, tenure: &Tenure<'_>) -> bool {
    let (Some(ended), Some(leader)) = (tenure.ended, run.events().node(tenure.leader())) else {
        return false;
    };
    lacking_voters(run, leader, Window::ending(ended.at, run.heartbeat)).is_some()
}

/// Returns the time until which the node certainly considered itself leader.
fn led_until<'a>(run: &Conditions<'a>, leader: &NodeEvents<'a>, tenure: &Tenure<'_>) -> Time {
    let whole =
        Window { from: tenure.elected.at, until: tenure.until().min(run.evidence.history.last_time()) };
    if run.evidence.shows(Observable::StepDown) {
        return whole.until;
    }
    // A status may have been on its way for long, but its request was sent after the previous response.
    let mut responses =
        run.lines(leader.trace, whole).iter().filter(|line| line.event == TraceEvent::StillLeads);
    responses.nth_back(1).map_or(whole.from, |line| run.time(line))
}

/// Returns the first period in which the leader should have stepped down, and the voters that it lacked. A
/// leader that commits has a majority, so only the gaps between its commits are searched.
fn late_step_down(run: &Conditions<'_>, tenure: &Tenure<'_>) -> Option<(Window, Vec<NodeId>)> {
    let leader = run.events().node(tenure.leader())?;
    let limit = limit(run);
    let mut from = tenure.elected.at;
    let until = led_until(run, leader, tenure);
    let lines = run.lines(leader.trace, Window { from, until }).iter();
    let commits = lines.filter(|line| matches!(line.event, TraceEvent::Commit { .. }));
    for next in commits.map(|line| run.time(line)).chain([until]) {
        while from + limit < next {
            let period = Window { from, until: from + limit };
            if let Some(silent) = lacking_voters(run, leader, period) {
                return Some((period, silent));
            }
            from += run.slack.min(run.election) / 4;
        }
        from = next;
    }
    None
}

/// Returns the voters from which a steady leader received nothing, unless the other voters are a majority.
pub(super) fn lacking_voters(
    run: &Conditions<'_>,
    leader: &NodeEvents<'_>,
    period: Window,
) -> Option<Vec<NodeId>> {
    let state = leader.before(period.from)?;
    let is_silent = |voter: NodeId| voter != leader.id && run.is_silenced(voter, leader.id, period);
    if !run.is_steady(leader.id, period)
        || leader.between(period.from, period.until).iter().any(|event| event.kind == ElectionEvent::Members)
    {
        return None;
    }

    let configurations = match run.events().voters_until {
        // The system changes its voters by itself.
        0 => return None,
        until if period.until < until => Configurations::from([state.voters.iter().copied().collect()]),
        // A log does not show the voters, but the receipts of the faults do.
        _ => possible_voters(&run.evidence.expectations.nodes, run.faults(period), period.from, period.until),
    };

    // The silent voters must prevent a majority in every configuration that the leader may have used.
    let mut lacking = BTreeSet::new();
    for voters in configurations {
        let silent: Vec<NodeId> = voters.iter().copied().filter(|&voter| is_silent(voter)).collect();
        if voters.is_empty() || 2 * silent.len() < voters.len() {
            return None;
        }
        lacking.extend(silent);
    }
    Some(lacking.into_iter().collect())
}
