//! The logs of the nodes, as far as truncations and reported indexes show them.

use std::collections::BTreeMap;

use evidence::history::trace::{Place, Progress, Role, TraceEvent};
use evidence::history::{Phase, Time};
use evidence::overload::counted_between;
use evidence::restorations::{clusters, restorations};
use evidence::text::{count, names, seconds};
use evidence::{Evidence, Exception, Observable, TraceCoverage, receipts};

use super::NO_ENTRIES;
use crate::finding::{AnomalyKind, Budget, Finding, Logged, Opportunities, UnknownReason};
use crate::raft::Anomalies;

pub(in crate::raft) const APPEND_ONLY: Logged =
    Logged::new(TraceCoverage::Leadership, &[Observable::Truncation], append_only);
pub(in crate::raft) const COMMITS_STAY: Logged =
    Logged::new(TraceCoverage::Leaders, &[Observable::Truncation, Observable::Status], commits_stay);
pub(in crate::raft) const COMPLETENESS: Logged =
    Logged::new(TraceCoverage::Leadership, &[Observable::Status, Observable::LastIndex], completeness);
pub(in crate::raft) const CATCH_UP: Logged =
    Logged::new(TraceCoverage::Nothing, &[Observable::Status], catch_up);

const NO_TRUNCATION: &str = "no log shows a truncation";

/// The time by which the harness may read a line of one log later than a line of another log.
const READ_SLACK: Time = 2_000_000_000;

/// Some libraries log the step-down of a leader after the truncation that it causes. But only a newer leader can cause one.
fn append_only(evidence: &Evidence, _budget: Budget) -> Finding {
    let (mut anomalies, mut leads, mut intervals) = (Anomalies::new(evidence), None, 0);
    for (place, event) in evidence.events() {
        match (event, leads) {
            (&TraceEvent::Role { role: Role::Leader, term }, _) => {
                (leads, intervals) = (Some((term, place)), intervals + 1);
            }
            (TraceEvent::Truncate { from_index }, Some((term, began))) => {
                let is_successor = |(other, event): (Place<'_>, &TraceEvent)| {
                    other.node() != place.node()
                        && other.at_ns() <= place.at_ns() + READ_SLACK
                        && matches!(*event, TraceEvent::Role { role: Role::Leader, term: newer } if newer >= term)
                };
                if evidence.events().any(is_successor) {
                    anomalies.excuse(Exception::LateStepDown, 1);
                } else {
                    let what = format!(
                        "deleted the entries of its log from index {from_index} while it was leader of term {term}"
                    );
                    anomalies.add(
                        AnomalyKind::ALeaderChangedItsLog,
                        place,
                        &what,
                        &[(began, format!("became leader of term {term}"))],
                    );
                }
            }
            _ if event.entered_term().is_some() => leads = None,
            _ => {}
        }
    }
    let finding = anomalies.finding(
        Opportunities::new(intervals, "no node became leader"),
        format!("{}, none with a truncation", count(intervals, "leadership interval")),
    );
    // At a low log level, a library may not show any truncation.
    let shows_truncations = evidence.events().any(|(_, event)| matches!(event, TraceEvent::Truncate { .. }));
    finding.with_checked("leadership intervals", intervals).skipped_if(!shows_truncations, NO_TRUNCATION)
}

fn commits_stay(evidence: &Evidence, _budget: Budget) -> Finding {
    let (mut anomalies, mut committed, mut truncations) = (Anomalies::new(evidence), None, 0);
    for (place, event) in evidence.events() {
        match (event, committed) {
            (TraceEvent::Boot { .. }, _) => committed = None,
            (TraceEvent::Progress(progress), _) => {
                committed = progress.commit.or(progress.applied).map(|index| (index, place)).or(committed);
            }
            (&TraceEvent::Truncate { from_index }, Some((index, shown))) => {
                truncations += 1;
                if from_index <= index {
                    let what = format!("removed the committed entry {from_index} from its log");
                    anomalies.add(
                        AnomalyKind::CommittedEntryRemoved,
                        place,
                        &what,
                        &[(shown, format!("had committed index {index}"))],
                    );
                }
            }
            _ => {}
        }
    }
    let finding = anomalies.finding(
        Opportunities::new(truncations, NO_TRUNCATION),
        format!("{}, none of a committed entry", count(truncations, "truncation")),
    );
    finding.with_checked("truncations", truncations).without("equal terms mean equal entries", NO_ENTRIES)
}

/// An entry that was committed before a campaign began is in the log of its winner. The harness reads all logs before it
/// records a response, so the order of the response and the campaign is certain.
fn completeness(evidence: &Evidence, _budget: Budget) -> Finding {
    let (cluster, mut anomalies, mut leaders) = (clusters(evidence), Anomalies::new(evidence), 0);
    // The campaign that the node is in or has won, and the first index that it has reported since then.
    let (mut campaign, mut last, mut won) = (None::<Place<'_>>, None, None);
    for (place, event) in evidence.events() {
        match *event {
            TraceEvent::Role { role: Role::Leader, term } => won = Some(term),
            TraceEvent::Role { role, .. } => {
                (campaign, last, won) = ((role != Role::Follower).then_some(place), None, None);
            }
            TraceEvent::Progress(Progress { last: Some(index), .. }) => last = last.or(Some((index, place))),
            _ => continue,
        }
        let (Some(began), Some((index, shown)), Some(term)) = (campaign, last, won) else { continue };
        campaign = None;
        let earlier = progress(evidence)
            .filter(|&(place, _)| place.at_ns() < began.at_ns() && cluster(place) == cluster(began));
        let commits =
            earlier.filter_map(|(place, progress)| Some((progress.commit.or(progress.applied)?, place)));
        let Some((commit, committed)) = commits.max_by_key(|(commit, _)| *commit) else { continue };
        leaders += 1;
        if index < commit {
            let what = format!(
                "had a log that ended at {index}, without the committed entry {commit}, and led term {term}"
            );
            let proof = [
                (committed, format!("had committed index {commit}")),
                (began, "began its campaign".to_owned()),
            ];
            anomalies.add(AnomalyKind::LeaderWithoutACommittedEntry, shown, &what, &proof);
        }
    }
    let finding = anomalies.finding(
        Opportunities::new(leaders, "no leader was elected after a status request"),
        format!("{}, each with a log that reaches the last commit", count(leaders, "leader")),
    );
    finding
        .with_checked("leaders", leaders)
        .without("the entries of new leaders are the committed ones", NO_ENTRIES)
}

fn progress(evidence: &Evidence) -> impl Iterator<Item = (Place<'_>, Progress)> {
    evidence.events().filter_map(|(place, event)| match *event {
        TraceEvent::Progress(progress) => Some((place, progress)),
        _ => None,
    })
}

/// Every node must reach the index that some node had reached when the final reads began. Clients do not notice a node that
/// stays behind if it forwards their requests, but the cluster then tolerates one failure less.
fn catch_up(evidence: &Evidence, _budget: Budget) -> Finding {
    let (history, expected) = (&evidence.history, &evidence.expectations);
    let Some(from) =
        history.phase_start(Phase::FinalReads).filter(|_| history.phase_start(Phase::Recovery).is_some())
    else {
        return Finding::skipped("the run ended early");
    };
    let mut anomalies = Anomalies::new(evidence);
    let periods = crate::raft::catch_up::judge(evidence, &mut anomalies);
    // A learner that never catches up is not promoted, so its heal has no proof.
    if anomalies.found > 0 {
        return anomalies.finding(Opportunities::new(periods, "no member lagged"), String::new());
    }
    if let Some(doubt) = history.incidents().iter().find_map(|(_, event)| receipts::heal(event)) {
        return Finding::skipped(&doubt);
    }
    let (cluster, last_cluster) = (clusters(evidence), restorations(history).len());
    let reports = || {
        progress(evidence)
            .filter(|(place, _)| cluster(*place) == last_cluster)
            .filter_map(|(place, progress)| Some((place.node(), (progress.reached()?, place))))
    };
    let before = reports().filter(|(_, (_, place))| evidence.time(*place) < from).collect::<BTreeMap<_, _>>();
    let Some(&(target, ahead)) = before.values().max_by_key(|(index, _)| *index) else {
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            "not checked: no node answered `actions.status`; see steps.log of the nodes",
        );
    };
    let mut undecided = Vec::new();
    let limit = expected.recovery_limit_ms.saturating_mul(1_000_000);
    for &node in &expected.nodes {
        let own = || reports().filter(|(of, _)| *of == node).map(|(_, report)| report);
        let Some((index, last)) = own().last().filter(|(_, place)| evidence.time(*place) >= from) else {
            undecided.push(node);
            continue;
        };
        let since =
            own().find(|(reached, _)| *reached == index).map_or(from, |(_, first)| evidence.time(first));
        if index >= target {
            continue;
        }
        // A node that still advances may only be slow.
        if counted_between(history, since.max(from), evidence.time(last)) < limit / 2 {
            undecided.push(node);
            continue;
        }
        let what = format!(
            "was still at index {index}, which it had reached at {}, although no fault was in force",
            seconds(since)
        );
        anomalies.add(
            AnomalyKind::FollowerDoesNotCatchUp,
            last,
            &what,
            &[(ahead, format!("had reached index {target}"))],
        );
    }
    if anomalies.found == 0 && !undecided.is_empty() {
        let nodes = names(&undecided);
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            format!("no status of {nodes} shows index {target}; see steps.log, or increase --recovery-limit"),
        );
    }
    if anomalies.found == 0 && reports().all(|(_, (index, _))| index == target) {
        return Finding::unknown(
            UnknownReason::MissingEvidence,
            format!("not checked: `actions.status` always reported index {target}; check its patterns"),
        );
    }
    let valid = format!("{} reached index {target}", count(expected.nodes.len(), "node"));
    anomalies
        .finding(Opportunities::new(expected.nodes.len().saturating_sub(1), "there is only one node"), valid)
        .with_checked("nodes", expected.nodes.len())
}
