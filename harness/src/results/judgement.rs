//! The result of the checkers for a run or a history, with what the reports show beside it.

use std::collections::BTreeMap;

use checkers::explain::narrative;
use checkers::transactions::{self, Boundary};
use checkers::{Budget, Checker, Diagnosis, Finding, UnknownReason, Verdict, picture};
use evidence::Evidence;
use evidence::history::json::Warning;
use evidence::history::{Header, History, RunStage};
use evidence::summary::Summary;
use systems::error::Error;

use super::findings::example_of;
use super::run_dir::RunDir;
use super::symptom::Symptom;

/// The result of the checkers for a run.
pub struct Judgement {
    /// The worst verdict of all findings.
    pub(crate) verdict: Verdict,
    /// One finding per checker.
    pub findings: Vec<Finding>,
    /// Counts of operations, leader changes and faults.
    pub(crate) summary: Summary,
    /// The symptoms of each failure, beginning with its lead.
    pub(crate) failures: Vec<Vec<Diagnosis>>,
    /// The position of the symptom, among those of all failures, at which `explain` and the page open. By
    /// default, it is the most harmful one.
    pub(crate) shown: usize,
    /// What happened, as the story of the shown symptom.
    pub(crate) narrative: Vec<narrative::StoryLine>,
    /// The counters by name. Empty for a history without a run directory.
    pub(crate) counters: BTreeMap<String, u64>,
    /// Defects in the files of the run that did not prevent the checkers from judging the run.
    pub(crate) warnings: Vec<Warning>,
    /// The counterexample as an SVG timeline, if a finding has a counterexample.
    pub(crate) picture: Option<String>,
    /// Whether `report.html` was written.
    pub(crate) has_report: bool,
    /// Errors while writing to the run directory.
    pub(crate) unwritten: Vec<Error>,
    /// What the history of another tool was judged by, and the options that can change it.
    pub(crate) judged_as: Option<(String, &'static [&'static str])>,
    /// Whether the history came without the logs of its run.
    pub(crate) lacks_logs: bool,
    /// The consistency levels that transactions satisfy and refute, if they violate their level.
    pub(crate) levels: Option<Boundary>,
    /// The results of Jepsen's own checkers, if they were stored beside the history.
    pub(crate) reported: Option<String>,
}

impl Judgement {
    /// The verdict for a history that is still growing, whose end is always missing.
    pub(crate) fn verdict_so_far(&self) -> Verdict {
        let mut verdict = Verdict::Valid;
        for finding in &self.findings {
            let lacks_end = finding.doubts.iter().any(|doubt| doubt.reason == UnknownReason::Incomplete);
            if !lacks_end || finding.verdict() == Verdict::Invalid {
                verdict = verdict.max(finding.verdict());
            }
        }
        verdict
    }

    /// The symptom at which `explain` and the page open.
    pub(crate) fn diagnosis(&self) -> Option<&Diagnosis> {
        self.failures.iter().flatten().nth(self.shown)
    }

    /// Describes the resource that the machine has run out of, if any.
    pub(crate) fn shortage(&self) -> Option<&str> {
        let mut doubts = self.findings.iter().flat_map(|finding| &finding.doubts);
        doubts
            .find(|doubt| matches!(doubt.reason, UnknownReason::Shortage | UnknownReason::Growth))
            .map(|doubt| &*doubt.text)
    }

    /// If the run is an example of a series, shows the symptom that it stands for.
    pub(crate) fn show_example(&mut self, run: &RunDir, evidence: &Evidence) {
        let Some(meant) = example_of(run.path()) else { return };
        let mut symptoms = self.failures.iter().flatten();
        self.shown = symptoms
            .position(|found| Symptom::new(&found.finding, found.violation()) == meant)
            .unwrap_or(self.shown);
        self.picture = self.diagnosis().and_then(|shown| picture::draw(evidence, &shown.finding));
        self.narrative =
            narrative::story(evidence, nemesis::faults::wording, &self.failures, self.diagnosis());
    }
}

pub(crate) fn judge(
    checkers: &[&Checker],
    evidence: &Evidence,
    budget: Budget,
    warnings: Vec<Warning>,
) -> Judgement {
    judgement(evidence, checkers::check(checkers, evidence, budget), budget, warnings)
}

/// Returns the judgement of a check that a limit ended before it had a result.
pub(crate) fn unfinished(limit: Finding) -> Judgement {
    let header = Header { origin_ns: 0, system: String::new(), workload: String::new(), seed: 0 };
    let history = History::new(header, Vec::new()).expect("a history without events is well-formed");
    judgement(&history.into(), vec![limit], Budget::default(), Vec::new())
}

pub(super) fn judgement(
    evidence: &Evidence,
    mut findings: Vec<Finding>,
    budget: Budget,
    warnings: Vec<Warning>,
) -> Judgement {
    findings.extend(truncated_history(evidence, &findings, &warnings));
    let verdict = checkers::verdict(&findings);
    let failures = checkers::diagnose(evidence, &findings);

    let first = failures.first().map(Vec::as_slice);
    let worst = first.and_then(|failure| checkers::headline(failure).first().copied());
    let shown = failures.iter().flatten().position(|symptom| Some(symptom) == worst).unwrap_or(0);
    let picture = worst.and_then(|worst| picture::draw(evidence, &worst.finding));
    let narrative = narrative::story(evidence, nemesis::faults::wording, &failures, worst);

    let summary = Summary::from_evidence(evidence);
    let levels = transactions::boundary(evidence, &findings, budget);
    Judgement {
        verdict,
        findings,
        summary,
        failures,
        shown,
        narrative,
        counters: BTreeMap::new(),
        warnings,
        picture,
        has_report: false,
        unwritten: Vec::new(),
        judged_as: None,
        lacks_logs: evidence.expectations.lacks_logs,
        levels,
        reported: None,
    }
}

/// Returns an `unknown` finding if the end of the history is missing. The missing part could contain a
/// violation, so the history must not be reported as valid.
fn truncated_history(evidence: &Evidence, findings: &[Finding], warnings: &[Warning]) -> Option<Finding> {
    let history = &evidence.history;
    let is_recorded_run = history.stage_start(RunStage::Drive).is_some();
    let has_no_end = is_recorded_run && history.stage_start(RunStage::End).is_none();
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
        .by(checkers::COVERAGE.name),
    )
}
