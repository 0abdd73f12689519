//! The list of all checkers, and the function that runs them.

#[doc(hidden)]
pub mod story;

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::coverage::Coverage;
use crate::evidence::Evidence;
use crate::evidence::receipts::failed_heal;
use crate::evidence::restorations::{Restored, restorations, view};
use crate::explain::{cause, diagnosis};
use crate::finding::{Budget, Checker, Finding, Verdict};
use crate::history::History;
use crate::linearizable::Linearizable;
use crate::{client, liveness, raft};

/// All checkers, in causal order. The violation of a rule can cause violations of rules later in the list, but rarely
/// of rules earlier in the list. The findings have the same order as the checkers, so the first invalid finding shows
/// the likely cause.
pub const CHECKERS: &[&dyn Checker] = &[
    // Data that nodes lose at restarts, and unsafe membership changes.
    &raft::DurableVotes,
    &raft::Monotone,
    &raft::Membership,
    // Elections and commits.
    &raft::Elections,
    &raft::ElectionSafety,
    &raft::DurableCommit,
    &raft::LeaderAppendOnly,
    &raft::LeaderCompleteness,
    // Differences between the logs or the states of nodes.
    &raft::LogMatching,
    &raft::StateMachineSafety,
    &raft::SnapshotMatchesLog,
    &raft::SameConfiguration,
    &raft::SameStates,
    // How nodes execute requests.
    &raft::AtMostOnce,
    &client::LoggedOnce,
    &client::OneResponse,
    &raft::Reads,
    // Results that clients observe.
    &client::Restoration,
    &client::LostWrites,
    &client::Delivery,
    &client::Exclusion,
    &Linearizable,
    &client::Sequential,
    &client::Staleness,
    &client::Isolated,
    &client::Watch,
    // Needless or missing elections and messages, which can interrupt the service.
    &raft::ReadQuorum,
    &raft::PreVote,
    &raft::CheckQuorum,
    &raft::MessageStorm,
    &raft::StableLeader,
    &raft::Replication,
    // Crashes, service to clients, and what the run exercised.
    &liveness::Crashes,
    &liveness::Recovery,
    &liveness::Availability,
    &liveness::Bounds,
    &Coverage,
];

/// Runs the given checkers that apply to the run, in the given order. A checker that could not have failed has no finding.
/// The last finding, which is that of `coverage` for a run, lists its promise as not checked.
pub fn check(checkers: &[&dyn Checker], evidence: &Evidence, budget: Budget) -> Vec<Finding> {
    let restorations = restorations(&evidence.history);
    let all = checkers.iter().filter_map(|&checker| {
        let check =
            || checker.applies(evidence).then(|| check_clusters(checker, evidence, &restorations, budget));
        survive(checker.name(), &check).unwrap_or_else(|finding| Some(*finding))
    });
    let (skipped, mut findings) = all.partition::<Vec<_>, _>(|finding| finding.is_skipped);
    if let Some(last) = findings.last_mut() {
        last.not_checked.extend(skipped.into_iter().flat_map(|finding| finding.not_checked));
    }
    completed(evidence, findings)
}

/// Runs a check. If it panics, returns an unknown finding of `checker`, so that the other checkers can still report.
///
/// # Errors
///
/// Fails with this finding.
pub fn survive<T>(checker: &str, check: &dyn Fn() -> T) -> Result<T, Box<Finding>> {
    catch_unwind(AssertUnwindSafe(check)).map_err(|panic| {
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        let summary = format!(
            "the checker panicked ({}); this is a bug in harness, please report it",
            message.unwrap_or("no message")
        );
        Box::new(Finding::named(checker, Verdict::Unknown, summary))
    })
}

/// Sorts findings, adds their likely causes, and makes their texts safe to show.
pub fn completed(evidence: &Evidence, mut findings: Vec<Finding>) -> Vec<Finding> {
    discount_outages(&evidence.history, &mut findings);
    diagnosis::order(evidence, &mut findings);
    diagnosis::refine_kinds(evidence, &mut findings);
    cause::add(evidence, &mut findings);
    findings.into_iter().map(Finding::escaped).collect()
}

/// The checkers that judge the operations of each cluster separately.
const OF_EACH_CLUSTER: [&str; 3] = ["linearizable", "transactions", "watch"];

/// The checker that needs the final reads, which only the last cluster answers.
const OF_LAST_CLUSTER: &str = "lost-writes";

/// Runs a checker on the whole run, or on the views of the clusters. Returns the worst finding.
fn check_clusters(
    checker: &dyn Checker,
    evidence: &Evidence,
    restorations: &[Restored],
    budget: Budget,
) -> Finding {
    let first = match checker.name() {
        _ if restorations.is_empty() => None,
        OF_LAST_CLUSTER => Some(restorations.len()),
        name => OF_EACH_CLUSTER.contains(&name).then_some(0),
    };
    let Some(first) = first else { return checker.check(evidence, budget) };
    let findings = (first..=restorations.len()).map(|number| {
        let history = view(&evidence.history, restorations, number);
        let (traces, expectations) = (evidence.traces.clone(), evidence.expectations.clone());
        checker.check(&Evidence { history, traces, expectations }, budget)
    });
    findings.max_by_key(|finding| finding.verdict).expect("a run has at least one cluster")
}

/// The checkers whose verdict depends on when the faults ended.
const OF_OUTAGES: &[&str] = &["disturbance", "message-storm", "recovery", "availability", "bounds"];

/// Changes the findings about outages from invalid to unknown if the harness left a fault in force.
fn discount_outages(history: &History, findings: &mut [Finding]) {
    let is_outage = |finding: &&mut Finding| {
        finding.verdict == Verdict::Invalid && OF_OUTAGES.contains(&finding.checker.as_str())
    };
    for finding in findings.iter_mut().filter(is_outage) {
        let Some(failed) = history.incidents().iter().find_map(|(_, event)| failed_heal(event)) else {
            return;
        };
        finding.summary = format!("not judged, because {failed}");
        finding.verdict = Verdict::Unknown;
        finding.anomalies.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Header;
    use crate::history::{Event, FaultPhase, Outcome, Receipt, Source};

    fn verdicts_after_an_unproven_heal(source: Source) -> [Verdict; 2] {
        let evidence = vec![source.saw("nothing")];
        let heal = Event::Fault {
            time: 1,
            began: 1,
            injection: None,
            fault: "heal".into(),
            phase: FaultPhase::Heal,
            nodes: Vec::new(),
            receipt: Receipt { outcome: Outcome::Indeterminate, evidence },
            effect: Box::default(),
        };
        let header = Header { origin_ns: 0, system: "test".into(), workload: "register".into(), seed: 0 };
        let mut findings =
            ["recovery", "linearizable"].map(|name| Finding::named(name, Verdict::Invalid, ""));
        discount_outages(&History::new(header, vec![heal]).expect("well-formed"), &mut findings);
        findings.map(|finding| finding.verdict)
    }

    #[test]
    fn a_link_that_stays_cut_excuses_only_outages() {
        assert_eq!(verdicts_after_an_unproven_heal(Source::LinkProbe), [Verdict::Unknown, Verdict::Invalid]);
    }

    #[test]
    fn a_node_that_does_not_start_excuses_nothing() {
        assert_eq!(verdicts_after_an_unproven_heal(Source::Processes), [Verdict::Invalid; 2]);
    }
}
