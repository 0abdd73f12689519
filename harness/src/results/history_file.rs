//! Judges a history without a run directory: one of the harness, or one that another tool recorded.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use checkers::history::{Format, Phase, Recording};
use checkers::judge::{Judged, Question};
use checkers::{CHECKERS, Evidence, Expectations, Finding, History, NotChecked, Verdict, Warning};

use super::evidence::{damaged, read_history};
use super::judgement::{Judgement, findings, judgement};
use crate::error::{Error, Result};
use crate::results::recorded::{self, Source};

/// A history without a run directory.
pub enum Recorded {
    /// A history in the format of the harness.
    Own(Box<History>),
    /// A history that another tool recorded.
    Other(Recording),
}

impl Recorded {
    /// Converts the history to Jepsen's EDN format, for Knossos and Elle.
    pub fn to_edn(&self) -> String {
        match self {
            Recorded::Own(history) => history.to_jepsen_edn(),
            Recorded::Other(recording) => recording.to_edn(),
        }
    }
}

/// Judges a history without a run directory. Without a plan, the checkers have no expectations for the run. Without traces,
/// the checkers can judge only the responses to clients.
///
/// # Errors
///
/// Fails if no file of the source contains a history. The error reports the file, line and field.
pub fn judge_history(source: &Source, question: &Question) -> Result<(Judgement, Recorded)> {
    let (recorded, warnings) = read_source(source)?;
    match recorded {
        Recorded::Own(history) => {
            let evidence =
                Evidence { history: *history, traces: Vec::new(), expectations: Expectations::default() };
            let checkers: Vec<_> = CHECKERS
                .iter()
                .copied()
                .filter(|checker| matches!(checker.name(), "linearizable" | "append" | "watch" | "crashes"))
                .collect();
            let mut findings = findings(&checkers, &evidence, question.budget);
            // The history of another program need not record crashes.
            findings.retain(|finding| finding.checker != "crashes" || finding.verdict != Verdict::Valid);
            if let Some(last) =
                findings.last_mut().filter(|_| evidence.history.phase_start(Phase::Drive).is_some())
            {
                last.not_checked.push(NotChecked {
                    checker: "coverage".to_owned(),
                    promise: "the rules of Raft, recovery and availability".to_owned(),
                    missing: "they need the directory of the finished run, not only its history".to_owned(),
                });
            }
            Ok((judgement(&evidence, findings, warnings), Recorded::Own(Box::new(evidence.history))))
        }
        Recorded::Other(recording) => {
            let Judged { evidence, findings, values, judged_as, reported, levels, .. } =
                checkers::judge::judge(&recording, question).map_err(Error::usage)?;
            let mut judgement = judgement(&evidence, findings, warnings);
            // Many tools record no times, so all events seem to happen at the beginning.
            if let Some(diagnosis) = &mut judgement.diagnosis {
                diagnosis.cause = diagnosis.cause.replace("(0.000 s, ", "(");
            }
            let picture = judgement.picture.map(|picture| values.restore_in_xml(&picture));
            Ok((
                Judgement { picture, judged_as: Some(judged_as), reported, levels, ..judgement },
                Recorded::Other(recording),
            ))
        }
    }
}

/// Returns the judgement of a check that a limit ended before it had a result.
pub(crate) fn unfinished(limit: Finding) -> Judgement {
    let header =
        checkers::history::Header { origin_ns: 0, system: String::new(), workload: String::new(), seed: 0 };
    let history = History::new(header, Vec::new()).expect("a history without events is well-formed");
    let evidence = Evidence { history, traces: Vec::new(), expectations: Expectations::default() };
    judgement(&evidence, vec![limit], Vec::new())
}

/// Reads the first file of a source that can be read.
fn read_source(source: &Source) -> Result<(Recorded, Vec<Warning>)> {
    let first = match read_files(&source.files) {
        Ok((mut recorded, warnings)) => {
            if let (Recorded::Other(recording), Some(results)) = (&mut recorded, &source.results)
                && let Ok((results, _)) = recorded::read(results)
            {
                recording.add_results(&String::from_utf8_lossy(&results));
            }
            return Ok((recorded, warnings));
        }
        Err(error) => error,
    };
    let Some((next, alternatives)) = source.alternatives.split_first() else { return Err(first) };
    let next = Source {
        files: vec![next.clone()],
        alternatives: alternatives.to_vec(),
        results: source.results.clone(),
    };
    // If no file can be read, the error about the best file is the most useful.
    let Ok((recorded, mut warnings)) = read_source(&next) else { return Err(first) };
    let name = next.files[0].display();
    let text = format!("{}; {name} was judged instead", first.message);
    warnings.insert(0, Warning { file: source.files[0].display().to_string(), line: 1, text });
    Ok((recorded, warnings))
}

fn read_files(files: &[PathBuf]) -> Result<(Recorded, Vec<Warning>)> {
    let named = |path: &Path| {
        if path == Path::new(recorded::STDIN) {
            "standard input".to_owned()
        } else {
            path.display().to_string()
        }
    };
    if let [path] = files
        && is_own_format(path)
    {
        let (history, warnings) = read_history(path, &named(path))?;
        return Ok((Recorded::Own(Box::new(history)), warnings));
    }
    let (mut parts, mut incomplete) = (Vec::new(), Vec::new());
    for path in files {
        let (bytes, warning) = recorded::read(path)?;
        parts.push((named(path), bytes));
        incomplete.extend(warning);
    }
    if let [(name, bytes)] = &parts[..]
        && let Ok(text) = std::str::from_utf8(bytes)
        && Format::of(text) == Format::JsonLines
    {
        let (history, mut warnings) =
            History::parse(text, name).map_err(|malformed| damaged(&files[0], &malformed))?;
        warnings.extend(incomplete);
        return Ok((Recorded::Own(Box::new(history)), warnings));
    }
    let recording = Recording::parse(&String::from_utf8_lossy(&parts[0].1), &parts[0].0)
        .map_err(|malformed| damaged(&files[0], &malformed))?;
    let warnings = [incomplete.as_slice(), recording.warnings()].concat();
    Ok((Recorded::Other(recording), warnings))
}

/// Returns whether a file starts like a history of the harness. Such a file can be larger than the memory, so it is read in
/// chunks.
fn is_own_format(path: &Path) -> bool {
    let mut start = [0; 512];
    let read = File::open(path).and_then(|mut file| file.read(&mut start));
    path.is_file()
        && read.is_ok_and(|read| Format::of(&String::from_utf8_lossy(&start[..read])) == Format::JsonLines)
}
