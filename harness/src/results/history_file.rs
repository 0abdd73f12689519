//! Judges a history without a run directory: one of the harness, or one that another tool recorded.

use std::io::{self, BufReader};
use std::path::Path;

use checkers::history::{Header, Phase};
use checkers::{Budget, CHECKERS, Evidence, Finding, History, NotChecked, Verdict, Warning};
use history_import::{CheckOptions, CheckOutcome, Format, Recording};

use super::evidence::{damaged, read_history};
use super::judgement::{Judgement, judgement};
use super::recorded::{HistoryInput, HistorySource, STDIN};
use crate::error::{Error, Result};

/// The content of a file.
enum HistoryContent {
    /// A history in the format of the harness.
    Own(Box<History>),
    /// A history that another tool recorded.
    Other(Box<Recording>),
}

/// Judges a history without a run directory, and returns it with the judgement. Without a plan, the checkers have no
/// expectations for the run. Without traces, the checkers can judge only the responses to clients.
///
/// # Errors
///
/// Fails if no file of the source contains a history. The error reports the file, line and field.
pub(crate) fn judge_history(source: &HistorySource, options: &CheckOptions) -> Result<(Judgement, History)> {
    match read_first(&source.files)? {
        (HistoryContent::Own(history), warnings) => {
            let mut evidence = Evidence::from(*history);
            evidence.expectations.consistency = options.level.map(Into::into).unwrap_or_default();
            let checkers: Vec<_> = CHECKERS.iter().copied().filter(|checker| !checker.needs_plan).collect();
            let mut findings = checkers::check(&checkers, &evidence, options.budget);
            // The history of another program need not record crashes.
            findings.retain(|finding| finding.checker != "crashes" || finding.verdict() != Verdict::Valid);
            if let Some(last) =
                findings.last_mut().filter(|_| evidence.history.phase_start(Phase::Drive).is_some())
            {
                last.not_checked.push(NotChecked {
                    checker: "coverage".to_owned(),
                    promise: "the rules of Raft, recovery and availability".to_owned(),
                    missing: "they need the directory of the finished run, not only its history".to_owned(),
                });
            }
            Ok((judgement(&evidence, findings, options.budget, warnings), evidence.history))
        }
        (HistoryContent::Other(mut recording), earlier) => {
            let results = source
                .results
                .as_deref()
                .and_then(|path| io::read_to_string(HistoryInput::open(path).ok()?).ok());
            results.inspect(|text| recording.add_results(text));
            let CheckOutcome { evidence, findings, judged_as, open_options, reported, warnings, .. } =
                history_import::judge(*recording, options).map_err(Error::usage)?;
            let judgement = judgement(&evidence, findings, options.budget, [earlier, warnings].concat());
            Ok((
                Judgement { judged_as: Some((judged_as, open_options)), reported, ..judgement },
                evidence.history,
            ))
        }
    }
}

/// Returns the judgement of a check that a limit ended before it had a result.
pub(crate) fn unfinished(limit: Finding) -> Judgement {
    let header = Header { origin_ns: 0, system: String::new(), workload: String::new(), seed: 0 };
    let history = History::new(header, Vec::new()).expect("a history without events is well-formed");
    judgement(&history.into(), vec![limit], Budget::default(), Vec::new())
}

/// Reads the first file that can be read. If there is none, the error about the first file is the most useful.
fn read_first(files: &[impl AsRef<Path>]) -> Result<(HistoryContent, Vec<Warning>)> {
    let first = files[0].as_ref();
    read_file(first).or_else(|error| {
        let Some((next, Ok((content, mut warnings)))) = files[1..]
            .iter()
            .map(|file| (file.as_ref(), read_file(file.as_ref())))
            .find(|(_, read)| read.is_ok())
        else {
            return Err(error);
        };
        let text = format!("{}; {} was judged instead", error.message, next.display());
        warnings.insert(0, Warning { file: first.display().to_string(), line: 1, text, lacks_end: false });
        Ok((content, warnings))
    })
}

fn read_file(path: &Path) -> Result<(HistoryContent, Vec<Warning>)> {
    let name =
        if path == Path::new(STDIN) { "standard input".to_owned() } else { path.display().to_string() };
    let mut input = BufReader::new(HistoryInput::open(path)?);
    let (content, mut warnings) = if Format::of(&String::from_utf8_lossy(&input.get_ref().start))
        == Format::JsonLines
    {
        let (history, warnings) = read_history(&mut input, path, &name)?;
        (HistoryContent::Own(Box::new(history)), warnings)
    } else {
        let recording = Recording::read(&mut input, &name).map_err(|malformed| damaged(path, &malformed))?;
        (HistoryContent::Other(Box::new(recording)), Vec::new())
    };
    if let Some(error) = input.into_inner().error {
        let text = format!("the compressed file is incomplete ({error}); the end of the history is missing");
        warnings.push(Warning { file: name, line: 1, text, lacks_end: true });
    }
    Ok((content, warnings))
}
