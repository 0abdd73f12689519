//! The list of all checkers, and the function that runs them.

mod reporters;

use std::panic::{AssertUnwindSafe, catch_unwind};

use evidence::history::{History, RunStage};
use evidence::receipts::{failed_heal, in_doubt_from};
use evidence::{Evidence, Exception, NO_LOGS, Observable};

use crate::explain::{cause, diagnosis};
use crate::finding::{
    Budget, Checker, Doubt, Finding, NotChecked, UnknownReason, Verdict, Violation, ViolationForm, Workloads,
    exceptions,
};

use crate::{client, coverage, linearizable, liveness, raft};
pub use reporters::{Target, why_unreportable};

/// All checkers, in causal order. The violation of a rule can cause violations of rules later in the list,
/// but rarely of rules earlier in the list. The findings have the same order as the checkers, so the first
/// invalid finding shows the likely cause.
pub const CHECKERS: &[&Checker] = &[
    // Data that nodes lose at restarts, and unsafe membership changes.
    &raft::durable_votes::CHECKER,
    &raft::monotone::CHECKER,
    &raft::membership::CHECKER,
    // Elections and commits.
    &raft::elections::CHECKER,
    &raft::election_safety::CHECKER,
    &raft::durable_commit::CHECKER,
    &raft::leader_append_only::CHECKER,
    &raft::leader_completeness::CHECKER,
    // Differences between the logs or the states of nodes.
    &raft::log_matching::CHECKER,
    &raft::state_machine_safety::CHECKER,
    &raft::snapshot_matches_log::CHECKER,
    &raft::lasting_members::CHECKER,
    &raft::same_configuration::CHECKER,
    &raft::same_states::CHECKER,
    // How nodes execute requests.
    &raft::at_most_once::CHECKER,
    &client::logged_once::CHECKER,
    &client::one_response::CHECKER,
    &raft::reads::CHECKER,
    // Results that clients observe.
    &client::lost_writes::CHECKER,
    &client::DELIVERY,
    &client::exclusion::CHECKER,
    &client::leases::CHECKER,
    &linearizable::CHECKER,
    &client::sequential::CHECKER,
    &client::staleness::CHECKER,
    &client::transactions::CHECKER,
    &client::watch::CHECKER,
    &client::workload::CHECKER,
    // Needless or missing elections, which can interrupt the service.
    &raft::read_quorum::CHECKER,
    &raft::pre_vote::CHECKER,
    &raft::check_quorum::CHECKER,
    &raft::returning_node::CHECKER,
    &raft::stable_leader::CHECKER,
    &raft::replication::CHECKER,
    // Crashes, service to clients, and what the run exercised.
    &liveness::crashes::CHECKER,
    &liveness::recovery::CHECKER,
    &liveness::availability::CHECKER,
    &liveness::bounds::CHECKER,
    &coverage::CHECKER,
];

/// Pairs of checkers that can each find the cause of what the other one finds. A power loss can remove a vote
/// and log entries. A leader can lack a committed entry because its log was damaged before its election. A
/// node can use a wrong configuration because a snapshot contained it. A damaged log can make a later vote or
/// transfer wrong.
const EITHER_FIRST: [[&Checker; 2]; 4] = [
    [&raft::durable_votes::CHECKER, &raft::monotone::CHECKER],
    [&raft::leader_completeness::CHECKER, &raft::log_matching::CHECKER],
    [&raft::membership::CHECKER, &raft::snapshot_matches_log::CHECKER],
    [&raft::elections::CHECKER, &raft::log_matching::CHECKER],
];

/// Runs the given checkers that apply to the run, in the given order. A checker that could not have failed
/// has no finding. The last finding, which is that of `coverage` for a run, lists its promise as not checked,
/// and its exceptions.
pub fn check(checkers: &[&Checker], evidence: &Evidence, budget: Budget) -> Vec<Finding> {
    let spoiled =
        [coverage::with_failed_sandbox, coverage::with_unsteppable_boot, coverage::without_visible_leader];
    if let Some(finding) = spoiled.iter().find_map(|only_finding| only_finding(evidence)) {
        return vec![finding];
    }

    let workloads = evidence.by_workload();
    let all = checkers.iter().filter_map(|&checker| {
        let parts = match checker.workloads {
            Workloads::Together => std::slice::from_ref(evidence),
            Workloads::Each => &workloads[..],
        };
        let check = || {
            let mut findings = Vec::new();
            for part in parts.iter().filter(|part| (checker.applies)(part)) {
                let mut finding = checker.check(part, budget);
                if checker.needs_reads {
                    finding = client::unless_unobserved(&part.history, finding);
                }
                if parts.len() > 1 {
                    name_workload(&mut finding, &part.history.header().workload);
                }
                findings.push(finding);
            }
            findings.into_iter().reduce(sum)
        };
        survive(checker.name, &check).unwrap_or_else(|finding| Some(*finding))
    });

    let (skipped, mut findings) = all.partition::<Vec<_>, _>(Finding::is_skipped);
    if let Some(last) = findings.last_mut() {
        for (exception, times) in exceptions(&skipped) {
            *last.exceptions.entry(exception).or_default() += times;
        }
        last.not_checked.extend(skipped.into_iter().flat_map(|finding| finding.not_checked));
    }
    completed(evidence, findings)
}

/// Checks the responses in a history, with the checkers that fit its workload and its operations.
///
/// Returns one finding for each checker that had something to check. [`verdict`](crate::verdict) combines
/// them.
pub fn check_history(history: History, budget: Budget) -> Vec<Finding> {
    check_without_plan(&Evidence::from(history), budget)
}

/// Without a plan, the checkers have no expectations for the run, and can judge only the responses to
/// clients.
pub fn check_without_plan(evidence: &Evidence, budget: Budget) -> Vec<Finding> {
    let checkers: Vec<_> = CHECKERS.iter().copied().filter(|checker| !checker.needs_plan).collect();
    let mut findings = check(&checkers, evidence, budget);
    // The history of another program need not record crashes.
    findings.retain(|finding| {
        finding.checker != liveness::crashes::CHECKER.name || finding.verdict() != Verdict::Valid
    });
    if evidence.history.stage_start(RunStage::Drive).is_some()
        && let Some(last) = findings.last_mut()
    {
        last.not_checked.push(NotChecked {
            checker: coverage::CHECKER.name.to_owned(),
            promise: "the rules of Raft, recovery and availability".to_owned(),
            missing: format!("{NO_LOGS}, and without its plan"),
        });
    }
    findings
}

/// Makes the texts of a finding say which workload they are about.
fn name_workload(finding: &mut Finding, workload: &str) {
    for text in finding.doubts.iter_mut().map(|doubt| &mut doubt.text).chain([&mut finding.summary]) {
        text.insert_str(0, &format!("{workload}: "));
    }
    for violation in &mut finding.violations {
        violation.text.push(format!("in the workload {workload}"));
    }
    finding.summarize();
}

/// Adds the finding of one checker for an extra workload.
fn sum(mut all: Finding, mut further: Finding) -> Finding {
    // A node that does not serve fails every workload, but that is one violation.
    let stalled = |violation: &Violation| violation.stall.map(|stall| (violation.kind, stall.node));
    let known: Vec<_> = all.violations.iter().filter_map(stalled).collect();
    let is_known = |violation: &mut Violation| stalled(violation).is_some_and(|stall| known.contains(&stall));
    all.total += further.total.saturating_sub(further.violations.extract_if(.., is_known).count());
    all.violations.extend(further.violations);

    all.summary += &format!("; {}", further.summary);
    all.not_checked.extend(further.not_checked);
    all.not_checked.dedup();
    // Each workload has its own results. The other checkers count nodes, which are the same for all.
    if all.violation_form == ViolationForm::WrongResult {
        all.opportunities += further.opportunities;
        for (what, count) in further.checked {
            *all.checked.entry(what).or_default() += count;
        }
    }
    for (exception, times) in further.exceptions {
        all = all.excusing(exception, times);
    }
    all.doubting(further.doubts)
}

/// Runs a check. If it panics, returns an unknown finding of `checker`, so that the other checkers can still
/// report.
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
        Box::new(Finding::unknown(UnknownReason::CheckerFailed, summary).by(checker))
    })
}

/// Sorts findings, adds their likely causes, and makes their texts safe to show.
pub fn completed(evidence: &Evidence, mut findings: Vec<Finding>) -> Vec<Finding> {
    for finding in findings.iter_mut().filter(|finding| rests_on_logs(finding)) {
        raft::unreliable_logs::discount(evidence, finding);
    }
    liveness::shortage::discount_delays(evidence, &mut findings);
    liveness::unreadable::discount_stalls(evidence, &mut findings);
    discount_outages(evidence, &mut findings);
    liveness::refused_return::discount(evidence, &mut findings);
    raft::logged_terms::discount_rises(evidence, &mut findings);
    for [one, other] in EITHER_FIRST {
        diagnosis::order(evidence, &mut findings, [one.name, other.name]);
    }
    diagnosis::refine_kinds(evidence, &mut findings);
    diagnosis::locate(evidence, &mut findings);
    cause::add(evidence, &mut findings);
    findings.into_iter().map(Finding::escaped).collect()
}

/// Besides roles and terms, logs provide the counters of bounds, and the elections that excuse an outage.
fn rests_on_logs(finding: &Finding) -> bool {
    let checker = CHECKERS.iter().find(|checker| checker.name == finding.checker);
    matches!(finding.violation_form, ViolationForm::OutOfBounds | ViolationForm::Outage)
        || checker.is_some_and(|checker| checker.needs.contains(&Observable::Leader))
}

/// Replaces the violations of liveness by a doubt if the harness left a fault in force. Those that were
/// proven before that heal still count.
fn discount_outages(evidence: &Evidence, findings: &mut [Finding]) {
    let mut incidents = evidence.history.incidents().iter();
    let Some((heal, failed)) = incidents.find_map(|(_, event)| Some((event, failed_heal(event)?))) else {
        return;
    };
    let from = in_doubt_from(&evidence.history);
    for finding in findings {
        if finding.verdict() != Verdict::Invalid || !finding.violation_form.depends_on_heals() {
            continue;
        }
        finding
            .violations
            .retain(|violation| diagnosis::completed_at(evidence, violation).is_some_and(|at| at < from));
        finding.total = finding.violations.len();
        finding.doubts.push(
            Doubt::new(UnknownReason::for_heal(heal), format!("not judged, because {failed}"))
                .excused_by(Exception::FailedHeal),
        );
        finding.summarize();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{Violation, ViolationKind};
    use evidence::history::Header;
    use evidence::history::{Event, FaultAction, Outcome, Receipt, Source};

    fn verdicts_after_an_unproven_heal(source: Source) -> [Verdict; 2] {
        let evidence = vec![source.saw("nothing")];
        let heal = Event::Fault {
            time: 1,
            began: 1,
            injection: None,
            fault: "heal".into(),
            action: FaultAction::Heal,
            nodes: Vec::new(),
            receipt: Receipt { outcome: Outcome::Indeterminate, evidence },
            effect: Box::default(),
        };
        let header = Header { origin_ns: 0, system: "test".into(), workload: "register".into(), seed: 0 };
        let mut findings = [&liveness::recovery::CHECKER, &linearizable::CHECKER].map(|checker| Finding {
            violation_form: checker.violation_form,
            violations: vec![Violation::new(ViolationKind::NodeDidNotRecover, Vec::new(), Vec::new())],
            ..Finding::default()
        });
        discount_outages(&History::new(header, vec![heal]).expect("well-formed").into(), &mut findings);
        findings.map(|finding| finding.verdict())
    }

    #[test]
    fn a_link_that_stays_cut_explains_only_outages() {
        assert_eq!(verdicts_after_an_unproven_heal(Source::LinkProbe), [Verdict::Unknown, Verdict::Invalid]);
    }

    #[test]
    fn a_node_that_does_not_start_explains_nothing() {
        assert_eq!(verdicts_after_an_unproven_heal(Source::Processes), [Verdict::Invalid; 2]);
    }
}
