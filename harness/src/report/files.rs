//! Judges a record, and writes the result into its run directory.
//!
//! The same code judges new and old runs, and reads all evidence from the run directory. So `harness check`
//! reports the same findings for an old run, byte for byte.

use std::fs;
use std::path::{Path, PathBuf};

use checkers::{Budget, CHECKERS, Verdict};
use systems::error::{Error, Result};

use super::page::RunPage;
use crate::os::output::{Syntax, write_beside};
use crate::results::argument::Record;
use crate::results::earlier::EarlierJudgement;
use crate::results::history_source::STDIN;
use crate::results::judgement::{Judgement, judge};
use crate::results::run_dir::RunDir;

/// Judges a run directory and writes `findings.json`. Also writes `counterexample.svg` if there is a
/// counterexample, and `report.html` if the run is not valid or already has a report. If a file cannot be
/// written, this function still returns the verdict.
///
/// # Errors
///
/// Fails if the plan, the history or a trace is damaged. The error reports the file, line and field, and no
/// file is overwritten.
pub fn judge_run(run: &RunDir) -> Result<Judgement> {
    Ok(judge_record(&Record::from_run(run)?, false))
}

/// Writes the page of a record, and returns its path. The page of a history is beside that file, and has its
/// name with `.html`.
///
/// # Errors
///
/// Fails if a file cannot be written.
pub(crate) fn write_page(record: &Record) -> Result<PathBuf> {
    let judgement = judge_record(record, true);
    if let Some(run) = &record.run {
        return judgement.unwritten.into_iter().next().map_or(Ok(run.report()), Err);
    }
    if record.path == Path::new(STDIN) {
        return Err(
            Error::usage("a page needs a file, not standard input").help("save the history to a file")
        );
    }
    let path = record.path.with_added_extension("html");
    let page = RunPage::new(record, &judgement).to_html();
    write_beside(&path, |_| page.clone(), Syntax::Markup)
}

/// Judges a record. If it has a run directory, writes the files like [`judge_run`], and with `always` also
/// the page of a valid run.
pub(crate) fn judge_record(record: &Record, always: bool) -> Judgement {
    let Record { run: Some(run), plan: Some(plan), evidence, warnings, .. } = record else {
        return record.judge(Budget::default());
    };

    let earlier = EarlierJudgement::read(run);
    if let Some(mut judgement) = earlier.judge_incomplete(evidence, Budget::default(), warnings) {
        judgement.show_example(run, evidence);
        judgement.has_report = run.report().is_file();
        if always && !judgement.has_report {
            judgement
                .unwritten
                .push(Error::usage(format!("{} is an incomplete copy of a run", run.path().display())));
        }
        return judgement;
    }

    let mut judgement = Judgement {
        counters: checkers::counters(evidence),
        ..judge(CHECKERS, evidence, Budget::default(), warnings.clone())
    };
    judgement.show_example(run, evidence);

    // Keep a copy of the earlier findings if they hold more than the new ones.
    let findings = checkers::explain::to_json(&judgement.findings, evidence);
    if !run.is_saved()
        && earlier.has_more_than(&judgement.findings)
        && let Err(error) = crate::os::write(&run.path().join("findings.earlier.json"), &earlier.text)
    {
        return Judgement { unwritten: vec![error], ..judgement };
    }

    // The report quotes the logs, which a copy may lack.
    let lacks_logs = plan.node_ids().into_iter().any(|node| run.logs(node).iter().all(|log| !log.exists()));
    if !always && lacks_logs && findings == earlier.text && run.report().is_file() {
        return Judgement { has_report: true, ..judgement };
    }

    for (path, text) in [(run.findings(), Some(&*findings)), (run.picture(), judgement.picture.as_deref())] {
        // The user has committed these files of a saved run, and nights compare their findings with them.
        if !(run.is_saved() && path.exists()) {
            judgement.unwritten.extend(replace(&path, text).err());
        }
    }

    // If the run already has a report, replace it, because the old report could contradict the current
    // judgement.
    if always || judgement.verdict != Verdict::Valid || run.report().symlink_metadata().is_ok() {
        add_page(record, run, &mut judgement);
    }
    judgement
}

/// Writes the page of a judged run, and notes in the judgement whether that has succeeded.
pub(crate) fn add_page(record: &Record, run: &RunDir, judgement: &mut Judgement) {
    let written = crate::os::write(&run.report(), &RunPage::new(record, judgement).to_html());
    judgement.has_report = written.is_ok();
    judgement.unwritten.extend(written.err());
}

/// Writes `text` to the file. Without a text, deletes the file, because a file from an earlier judgement
/// could contradict the current judgement.
fn replace(path: &Path, text: Option<&str>) -> Result<()> {
    match text {
        Some(text) => crate::os::write(path, text),
        None if path.symlink_metadata().is_err() => Ok(()),
        None => fs::remove_file(path).map_err(|error| Error::io("remove", path, &error)),
    }
}
