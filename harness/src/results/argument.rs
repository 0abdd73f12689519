//! Opens what a user passes to `check`, `explain`, `report`, `replay` and `shrink`.
//!
//! | argument | plan | logs and traces |
//! |---|---|---|
//! | a run directory, or a path that [stands for one](super::locate) | `plan.json` | yes |
//! | a history of the harness elsewhere | in its header, if any | only the elections, from its [appendix] |
//! | a history of another tool | no | no |
//!
//! Each becomes a [`Record`]. A command asks the record for the part that it needs, and never checks which
//! kind of argument it was given.

use std::path::{Path, PathBuf};

use checkers::{Budget, CHECKERS, Finding, UnknownReason};
use evidence::Evidence;
use evidence::history::RunStage;
use evidence::history::json::Warning;
use import::CheckOptions;
use systems::error::{Error, Result};

use super::earlier::EarlierJudgement;
use super::evidence::read_evidence;
use super::findings::read_findings;
use super::history_source::{HistorySource, STDIN};
use super::judgement::{Judgement, judge, judgement};
use super::locate::{is_run, locate};
use super::run_dir::RunDir;
use super::{appendix, findings, history_file, steps};
use crate::plan::{Plan, plan_file};

/// The record that commands open by default.
pub(crate) const LATEST: &str = "results/latest";

/// The evidence of one run, with whatever came along with it.
pub(crate) struct Record {
    /// The run directory, or else the file of the history.
    pub path: PathBuf,
    /// The directory with the logs, into which results are written.
    pub run: Option<RunDir>,
    pub plan: Option<Plan>,
    pub evidence: Evidence,
    /// Defects in the files that do not prevent a judgement.
    pub warnings: Vec<Warning>,
    pub(super) imported: Option<Imported>,
}

/// The result for the history of another tool. It is judged while it is read, because its model determines
/// what its operations mean.
pub(super) struct Imported {
    pub findings: Vec<Finding>,
    /// The model, and the options that can change it.
    pub judged_as: (String, &'static [&'static str]),
    /// The results of Jepsen's own checkers.
    pub reported: Option<String>,
}

impl Record {
    /// Opens a run or a history. `options` say how to judge the history of another tool.
    ///
    /// # Errors
    ///
    /// Fails if the path has no history, or if a file is damaged. The error reports the file, line and field.
    pub(crate) fn open(path: &Path, options: &CheckOptions) -> Result<Self> {
        let path = &locate(path)?;
        let may_be_history = !is_run(path) && (path.exists() || path == Path::new(STDIN));
        match may_be_history.then(|| HistorySource::find(path)).flatten() {
            Some(source) => Self::from_history(&source, options),
            None => Self::from_run(&RunDir::open(path)?),
        }
    }

    /// Reads only the history at a path, even if it belongs to a run. A run in progress has incomplete
    /// traces.
    pub(crate) fn from_history(source: &HistorySource, options: &CheckOptions) -> Result<Self> {
        history_file::read(source, options)
    }

    /// Reads the files of a run.
    pub(crate) fn from_run(run: &RunDir) -> Result<Self> {
        findings::refuse_newer(run.path())?;
        steps::require_format(run)?;
        let (evidence, warnings) = read_evidence(run)?;
        Ok(Self::with_evidence(run, run.read_plan()?, evidence, warnings))
    }

    /// The record of a run whose files have been read.
    pub(crate) fn with_evidence(
        run: &RunDir,
        plan: Plan,
        evidence: Evidence,
        warnings: Vec<Warning>,
    ) -> Self {
        let path = run.path().to_owned();
        Self { path, run: Some(run.clone()), plan: Some(plan), evidence, warnings, imported: None }
    }

    /// Whether another tool recorded the history.
    pub(crate) fn is_imported(&self) -> bool {
        self.imported.is_some()
    }

    /// Returns the plan, in order to run it again.
    ///
    /// # Errors
    ///
    /// Says why the record has none, or only a part of one.
    pub(crate) fn plan_to_run(&self) -> Result<&Plan> {
        let plan = self.plan.as_ref().ok_or_else(|| {
            let path = self.path.display();
            if self.is_imported() {
                Error::usage(format!(
                    "cannot run {path}: another tool recorded it, so it has no plan with the programs, settings and faults"
                ))
                .help("`harness explain` and `harness report` show its violation; to provoke it again, describe the system for `harness test`")
            } else {
                Error::usage(format!("cannot run {path}: its first line has no plan that this version can read"))
                    .help("name the directory of its run, which has plan.json")
            }
        })?;
        plan_file::require_whole(plan).map(|()| plan)
    }

    /// Runs the checkers for which the record has enough evidence. Writes no file.
    pub(crate) fn judge(&self, budget: Budget) -> Judgement {
        let Self { evidence, .. } = self;
        let warnings = self.warnings.clone();

        if let Some(Imported { findings, judged_as, reported }) = &self.imported {
            let judgement = judgement(evidence, findings.clone(), budget, warnings);
            return Judgement { judged_as: Some(judged_as.clone()), reported: reported.clone(), ..judgement };
        }

        if let Some(run) = &self.run {
            let mut judgement = EarlierJudgement::read(run)
                .judge_incomplete(evidence, budget, &warnings)
                .unwrap_or_else(|| judge(CHECKERS, evidence, budget, warnings));
            judgement.show_example(run, evidence);
            return judgement;
        }

        let mut findings = match self.plan {
            Some(_) => checkers::check(CHECKERS, evidence, budget),
            None => checkers::check_without_plan(evidence, budget),
        };
        findings.extend(appendix::doubt(&evidence.history, &findings));

        // The history of a run says elsewhere what it leaves unchecked.
        if evidence.history.appendix_lines() > 0
            && evidence.traces.is_empty()
            && evidence.history.stage_start(RunStage::Drive).is_none()
            && self.plan.is_none()
        {
            let text = "its roles and terms were ignored, because they can be judged only with the plan of their run";
            findings.push(Finding::unknown(UnknownReason::MissingEvidence, text).by("record"));
        }

        if self.lacks_appendix() && evidence.history.stage_start(RunStage::End).is_some() {
            let text =
                "the history lacks its last lines, which have the elections and the verdict of its run";
            findings.push(Finding::unknown(UnknownReason::Incomplete, text).by("record"));
        }

        judgement(evidence, findings, budget, warnings)
    }

    /// Whether this is a lone history of a run that had not been judged when the file was copied.
    pub(crate) fn lacks_appendix(&self) -> bool {
        self.run.is_none() && self.plan.is_some() && self.evidence.history.appendix().is_none()
    }

    /// Returns what was found in the run, by the checkers that saw all its files. A run that was killed is
    /// judged now.
    ///
    /// # Errors
    ///
    /// Fails if `findings.json` is damaged, or if the record has no plan.
    pub(crate) fn findings_of_run(&self) -> Result<Vec<Finding>> {
        self.plan_to_run()?;
        let check = || checkers::check(CHECKERS, &self.evidence, Budget::default());
        Ok(match &self.run {
            Some(run) if run.findings().exists() => read_findings(run.path())?.findings,
            Some(_) => check(),
            None => appendix::findings_of_run(&self.evidence.history, check()),
        })
    }
}
