//! Judges a run directory, and writes the result into it.
//!
//! The same code judges new and old runs, and reads all evidence from the run directory. So `harness check` reports the
//! same findings for an old run, byte for byte.

use std::fs;
use std::path::Path;

use checkers::transactions::Level;
use checkers::{Budget, CHECKERS, Evidence, Verdict, Warning};

use super::page::RunPage;
use crate::error::{Error, Result};
use crate::results::earlier::EarlierJudgement;
use crate::results::evidence::read_evidence;
use crate::results::judgement::{Judgement, judge};
use crate::results::run_dir::RunDir;

/// Judges a run directory and writes `findings.json`. Also writes `counterexample.svg` if there is a counterexample,
/// and `report.html` if the run is not valid or already has a report. If a file cannot be written, this function still
/// returns the verdict.
///
/// # Errors
///
/// Fails if the plan, the history or a trace is damaged. The error reports the file, line and field, and no file is
/// overwritten.
pub fn judge_run(run: &RunDir) -> Result<Judgement> {
    judge_and_report(run, false)
}

/// Judges a run directory with the given budget, and by another level than that of its plan. With a level, or with a
/// signal that ends the check early, this function writes no files, because they must show the verdict for the plan.
///
/// # Errors
///
/// Fails for the same reasons as [`judge_run`].
pub(crate) fn judge_run_within(run: &RunDir, level: Option<Level>, budget: Budget) -> Result<Judgement> {
    if budget.stop.is_none() && level.is_none() {
        return judge_run(run);
    }
    let (mut evidence, warnings) = read_evidence(run)?;
    if let Some(judgement) = EarlierJudgement::read(run).of_incomplete(&evidence, budget, &warnings) {
        return Ok(judgement);
    }
    evidence.expectations.consistency = level.map_or(evidence.expectations.consistency, Into::into);
    Ok(judge(CHECKERS, &evidence, budget, warnings))
}

/// Judges a run directory like [`judge_run`]. If `always` is `true`, this function also writes `report.html` for a
/// valid run.
///
/// # Errors
///
/// Fails for the same reasons as [`judge_run`].
pub(crate) fn judge_and_report(run: &RunDir, always: bool) -> Result<Judgement> {
    report(run, read_evidence(run)?, always)
}

/// Judges the evidence of a run and writes the files.
pub(crate) fn report(
    run: &RunDir,
    (evidence, warnings): (Evidence, Vec<Warning>),
    always: bool,
) -> Result<Judgement> {
    let plan = run.read_plan()?;
    let earlier = EarlierJudgement::read(run);
    if let Some(mut judgement) = earlier.of_incomplete(&evidence, Budget::default(), &warnings) {
        judgement.show_example(run, &evidence);
        judgement.has_report = run.report().is_file();
        if always && !judgement.has_report {
            judgement
                .unwritten
                .push(Error::usage(format!("{} is an incomplete copy of a run", run.path().display())));
        }
        return Ok(judgement);
    }
    let mut judgement = Judgement {
        counters: checkers::counters(&evidence),
        ..judge(CHECKERS, &evidence, Budget::default(), warnings)
    };
    judgement.show_example(run, &evidence);
    let findings = checkers::explain::to_json(&judgement.findings, &evidence);
    if earlier.has_more_than(&judgement.findings)
        && let Err(error) = crate::os::write(&run.path().join("findings.earlier.json"), &earlier.text)
    {
        return Ok(Judgement { unwritten: vec![error], ..judgement });
    }
    // The report quotes the logs, which a copy may lack.
    let lacks_logs = plan.node_ids().into_iter().any(|node| run.logs(node).iter().all(|log| !log.exists()));
    if !always && lacks_logs && findings == earlier.text && run.report().is_file() {
        return Ok(Judgement { has_report: true, ..judgement });
    }
    // If the run already has a report, replace it, because the old report could contradict the current judgement.
    let report = (always || judgement.verdict != Verdict::Valid || run.report().exists()).then(|| {
        let Judgement { findings, failures, picture, .. } = &judgement;
        let (diagnosis, picture) = (judgement.diagnosis(), picture.as_deref());
        RunPage { run, plan: &plan, evidence: &evidence, findings, failures, diagnosis, picture }.to_html()
    });
    let written = [
        replace(&run.findings(), Some(&findings)),
        replace(&run.picture(), judgement.picture.as_deref()),
        replace(&run.report(), report.as_deref()),
    ];
    let has_report = report.is_some() && written[2].is_ok();
    let unwritten = written.into_iter().filter_map(Result::err).collect();
    Ok(Judgement { has_report, unwritten, ..judgement })
}

/// Writes `text` to the file. Without a text, deletes the file, because a file from an earlier judgement could
/// contradict the current judgement.
fn replace(path: &Path, text: Option<&str>) -> Result<()> {
    match text {
        Some(text) => crate::os::write(path, text),
        None if path.symlink_metadata().is_err() => Ok(()),
        None => fs::remove_file(path).map_err(|error| Error::io("remove", path, &error)),
    }
}
