//! Checks a history again and again while another program writes it.

use std::path::Path;
use std::time::{Duration, Instant};

use checkers::Verdict;
use evidence::history::RunStage;
use systems::error::{Error, Result};

use super::{Check, Judged};
use crate::os::stop::StopRequest;
use crate::results::argument::Record;
use crate::results::history_source::HistorySource;
use crate::results::judgement::Judgement;
use crate::results::locate::locate;

/// The minimum time between two checks.
const INTERVAL: Duration = Duration::from_millis(500);

/// The result of one of the checks.
#[derive(Clone, Copy)]
pub(crate) enum Progress<'a> {
    /// The history cannot be read yet. Its first event may not have been written.
    Waiting(&'a Error),
    Judged(&'a Judgement),
}

/// Judges a history whenever it has grown. Returns the last judgement when the history is invalid or
/// complete, or when the user presses Ctrl-C.
///
/// # Errors
///
/// Fails if the history has never been readable, or has become unreadable.
pub(crate) fn watch(check: &Check<'_>, show: impl Fn(Progress<'_>)) -> Result<Judged> {
    let runtime = crate::os::runtime()?;
    let stop = StopRequest::on_signals(&runtime)?;
    if is_judged(check.path) {
        return check.judge();
    }

    let mut size = None;
    let mut latest = None;
    loop {
        let started = Instant::now();
        if let Some(history) = HistorySource::find(check.path)
            && size != Some(history.bytes())
        {
            size = Some(history.bytes());
            let judged = if is_judged(check.path) { check.judge() } else { check.judge_from(Some(&history)) };
            match judged {
                Ok(judged) => {
                    show(Progress::Judged(&judged.judgement));
                    if judged.judgement.verdict_so_far() == Verdict::Invalid || is_complete(&judged.record) {
                        return Ok(judged);
                    }
                    latest = Some(judged);
                }
                Err(error) if latest.is_none() => show(Progress::Waiting(&error)),
                Err(error) => return Err(error),
            }
        }

        // After a long check, wait equally long, so that this program uses at most half of a core.
        if !runtime.block_on(stop.sleep(INTERVAL.max(started.elapsed()))) {
            let path = check.path.display();
            return latest.ok_or_else(|| Error::usage(format!("{path} contains no history yet")));
        }
    }
}

/// Whether nothing more will be written. Only the harness records the end of a history. It adds the
/// elections afterwards, also to an interrupted run.
fn is_complete(record: &Record) -> bool {
    let history = &record.evidence.history;
    let has_ended = history.stage_start(RunStage::End).is_some() && !record.lacks_appendix();
    has_ended || history.appendix().is_some()
}

/// Whether the path names a run that has its verdict.
fn is_judged(path: &Path) -> bool {
    locate(path).is_ok_and(|run| run.join("findings.json").is_file())
}
