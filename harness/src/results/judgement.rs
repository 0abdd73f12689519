//! The result of the checkers for a run or a history, with what the reports show beside it.

use checkers::history::Phase;
use checkers::transactions::{self, Boundary};
use checkers::{
    Budget, Checker, Diagnosis, Evidence, Finding, Summary, UnknownReason, Verdict, Warning, picture,
};
use std::collections::BTreeMap;

use crate::error::Error;

/// The result of the checkers for a run.
pub struct Judgement {
    /// The worst verdict of all findings.
    pub verdict: Verdict,
    /// One finding per checker.
    pub findings: Vec<Finding>,
    /// Counts of operations, leader changes and faults.
    pub summary: Summary,
    /// The cause of the violation, if the run is invalid.
    pub diagnosis: Option<Diagnosis>,
    /// The counters by name. Empty for a history without a run directory.
    pub counters: BTreeMap<String, u64>,
    /// Defects in the files of the run that did not prevent the checkers from judging the run.
    pub warnings: Vec<Warning>,
    /// The counterexample as an SVG timeline, if a finding has a counterexample.
    pub picture: Option<String>,
    /// Whether `report.html` was written.
    pub has_report: bool,
    /// Errors while writing to the run directory.
    pub unwritten: Vec<Error>,
    /// What the history of another tool was judged by, and the options that can change it.
    pub judged_as: Option<(String, &'static [&'static str])>,
    /// The consistency levels that transactions satisfy and refute, if they violate their level.
    pub levels: Option<Boundary>,
    /// The results of Jepsen's own checkers, if they were stored beside the history.
    pub reported: Option<String>,
}

pub(crate) fn judge(
    checkers: &[&Checker],
    evidence: &Evidence,
    budget: Budget,
    warnings: Vec<Warning>,
) -> Judgement {
    judgement(evidence, checkers::check(checkers, evidence, budget), budget, warnings)
}

pub(super) fn judgement(
    evidence: &Evidence,
    mut findings: Vec<Finding>,
    budget: Budget,
    warnings: Vec<Warning>,
) -> Judgement {
    findings.extend(truncated_history(evidence, &findings, &warnings));
    let (verdict, picture) = (checkers::verdict(&findings), picture::draw_first(evidence, &findings));
    let diagnosis = Diagnosis::of(evidence, &findings);
    let (summary, levels) = (Summary::of(evidence), transactions::boundary(evidence, &findings, budget));
    Judgement {
        verdict,
        findings,
        summary,
        diagnosis,
        counters: BTreeMap::new(),
        warnings,
        picture,
        has_report: false,
        unwritten: Vec::new(),
        judged_as: None,
        levels,
        reported: None,
    }
}

/// Returns an `unknown` finding if the end of the history is missing. The missing part could contain a violation, so
/// the history must not be reported as valid.
fn truncated_history(evidence: &Evidence, findings: &[Finding], warnings: &[Warning]) -> Option<Finding> {
    let history = &evidence.history;
    let is_recorded_run = history.phase_start(Phase::Drive).is_some();
    let has_no_end = is_recorded_run && history.phase_start(Phase::End).is_none();
    // A partly written line at the end of a trace is normal, because nodes are killed.
    let lost = warnings.iter().find(|warning| warning.lacks_end && !warning.file.ends_with("trace.jsonl"));
    let is_reported = findings
        .iter()
        .flat_map(|finding| &finding.doubts)
        .any(|doubt| doubt.reason == UnknownReason::Incomplete);
    if is_reported || (lost.is_none() && !has_no_end) {
        return None;
    }
    Some(
        Finding::unknown(
            UnknownReason::Incomplete,
            "the end of the history is missing, so it was not judged",
        )
        .by("coverage"),
    )
}
