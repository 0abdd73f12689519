//! Judges a run from the files in its run directory.
//!
//! The same code judges new and old runs, and reads all evidence from the run directory. So `harness check` reports the
//! same findings for an old run, byte for byte.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::thread;

use checkers::history::{Event, Format, HistoryReader, NodeId, Phase, Recording};
use checkers::judge::{Judged, Question};
use checkers::situations::{self, Observed};
use checkers::{
    Budget, CHECKERS, Checker, Diagnosis, Evidence, Expectations, Finding, History, Malformed, NotChecked,
    Summary, Trace, Verdict, Warning, picture,
};
use nemesis::mutant;
use systems::error::{Error, Result};
use systems::file;

use crate::page::Report;
use crate::plan::Plan;
use crate::recorded::{self, Source};
use crate::run_dir::RunDir;
use crate::self_check::{Ledger, defect};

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
    /// How often the run reached each known situation. Empty for a history without a run directory.
    pub situations: Vec<Observed>,
    /// Defects in the files of the run that did not prevent the checkers from judging the run.
    pub warnings: Vec<Warning>,
    /// The counterexample as an SVG timeline, if a finding has a counterexample.
    pub picture: Option<String>,
    /// Whether `report.html` was written.
    pub has_report: bool,
    /// Errors while writing to the run directory.
    pub unwritten: Vec<Error>,
    /// What a history without a plan was judged by.
    pub judged_as: Option<String>,
    /// The consistency levels that recorded transactions satisfy and refute, in one line.
    pub levels: Option<String>,
    /// The results of Jepsen's own checkers, if they were stored beside the history.
    pub reported: Option<String>,
}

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

/// Judges a run directory with the given budget. If the budget has a signal that ends the check early, this function writes
/// no files, because the result could be worse than the one of an earlier check.
///
/// # Errors
///
/// Fails for the same reasons as [`judge_run`].
pub fn judge_run_within(run: &RunDir, budget: Budget) -> Result<Judgement> {
    if budget.stop.is_none() {
        return judge_run(run);
    }
    let (evidence, warnings) = read_evidence(run)?;
    Ok(judge(CHECKERS, &evidence, budget, warnings))
}

/// Judges a run directory like [`judge_run`]. If `always` is `true`, this function also writes `report.html` for a
/// valid run.
///
/// # Errors
///
/// Fails for the same reasons as [`judge_run`].
pub fn judge_and_report(run: &RunDir, always: bool) -> Result<Judgement> {
    report(run, read_evidence(run)?, always)
}

/// Like [`judge_run`], for the run that this process has just recorded. If the history is damaged or differs from the
/// ledger of the clients, the harness is at fault, and the run is not judged.
pub(crate) fn judge_new_run(run: &RunDir, ledger: Option<Ledger>) -> Result<Judgement> {
    let wrong = |what: String| defect(format!("the harness recorded a wrong history: {what}"));
    let (plan, history, warnings) = read_plan_and_history(run).map_err(|error| wrong(error.message))?;
    ledger.map_or(Ok(()), |ledger| ledger.compare(&history)).map_err(wrong)?;
    report(run, with_traces(run, plan, history, warnings)?, false)
}

fn report(run: &RunDir, (evidence, warnings): (Evidence, Vec<Warning>), always: bool) -> Result<Judgement> {
    let plan = run.read_plan()?;
    let judgement = thread::scope(|scope| {
        let observing = scope.spawn(|| situations::observe(&evidence));
        let judgement = judge(CHECKERS, &evidence, Budget::default(), warnings);
        let situations = observing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Judgement { situations, ..judgement }
    });
    let findings = checkers::finding::to_json(&judgement.findings, &evidence);
    // If the run already has a report, replace it, because the old report could contradict the current judgement.
    let report = (always || judgement.verdict != Verdict::Valid || run.report().exists()).then(|| {
        let Judgement { findings, situations, diagnosis, picture, .. } = &judgement;
        let (diagnosis, picture) = (diagnosis.as_ref(), picture.as_deref());
        Report { run, plan: &plan, evidence: &evidence, findings, situations, diagnosis, picture }.to_html()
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

/// Reads the evidence of a run for the checkers. The warnings report defects in the files that do not prevent a
/// judgement.
///
/// # Errors
///
/// Fails for the same reasons as [`judge_run`].
pub fn read_evidence(run: &RunDir) -> Result<(Evidence, Vec<Warning>)> {
    let (plan, history, warnings) = read_plan_and_history(run)?;
    with_traces(run, plan, history, warnings)
}

fn read_plan_and_history(run: &RunDir) -> Result<(Plan, History, Vec<Warning>)> {
    let plan = run.read_plan()?;
    let (history, warnings) = read_history(&run.history(), "history.jsonl")?;
    check_belongs(run, &plan, &history)?;
    Ok((plan, history, warnings))
}

fn with_traces(
    run: &RunDir,
    plan: Plan,
    history: History,
    mut warnings: Vec<Warning>,
) -> Result<(Evidence, Vec<Warning>)> {
    let mut traces = Vec::new();
    for node in run.node_ids(&plan) {
        if let Some((trace, trace_warnings)) = read_trace(run, node)? {
            traces.push(trace);
            warnings.extend(trace_warnings);
        }
    }
    Ok((Evidence { history, traces, expectations: plan.expectations }, warnings))
}

/// Checks that plan and history belong to the same run. The plan contains the expectations for the history, so the plan
/// of another run could hide a violation or cause a false alarm.
fn check_belongs(run: &RunDir, plan: &Plan, history: &History) -> Result<()> {
    let header = history.header();
    let of_plan = (plan.system_label(), &plan.workload, plan.seed);
    let of_history = (header.system.clone(), &header.workload, header.seed);
    let operation_nodes = history.operations().iter().filter_map(|operation| operation.node);
    let affected_nodes = history.incidents().iter().flat_map(|(_, event)| match event {
        Event::Fault { nodes, .. } => &nodes[..],
        Event::Death { node, .. } | Event::NodeError { node, .. } => std::slice::from_ref(node),
        Event::Invoke { .. } | Event::Complete { .. } | Event::Overload { .. } | Event::Phase { .. } => &[],
    });
    let last = operation_nodes.chain(affected_nodes.copied()).max().filter(|node| node.0 > plan.nodes);
    let describe =
        |(system, workload, seed): (String, &String, u64)| format!("{system}, {workload}, seed {seed}");
    let difference = match last {
        _ if of_plan != of_history => {
            format!("the plan is for {}, the history for {}", describe(of_plan), describe(of_history))
        }
        Some(node) => format!("the plan has {} nodes, but the history contains {node}", plan.nodes),
        None => return Ok(()),
    };
    let run = run.path().display();
    Err(Error::usage(format!("{run}: plan.json and history.jsonl belong to different runs: {difference}"))
        .help("restore the plan that belongs to the history, or judge only the history by passing its file"))
}

/// Writes `text` to the file. Without a text, deletes the file, because a file from an earlier judgement could
/// contradict the current judgement.
fn replace(path: &Path, text: Option<&str>) -> Result<()> {
    match text {
        Some(text) => file::replace(path, text.as_bytes()),
        None => match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        },
    }
    .map_err(|error| Error::io("write", path, &error))
}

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
    let recording = Recording::read(&parts).map_err(|malformed| damaged(&files[0], &malformed))?;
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

fn judge(
    checkers: &[&dyn Checker],
    evidence: &Evidence,
    budget: Budget,
    warnings: Vec<Warning>,
) -> Judgement {
    judgement(evidence, findings(checkers, evidence, budget), warnings)
}

/// Runs the checkers that apply to the evidence.
pub(crate) fn findings(checkers: &[&dyn Checker], evidence: &Evidence, budget: Budget) -> Vec<Finding> {
    let mut findings = checkers::check(checkers, evidence, budget);
    for finding in findings.iter_mut().filter(|finding| mutant::is(&finding.checker)) {
        finding.verdict = Verdict::Valid;
    }
    findings
}

fn judgement(evidence: &Evidence, mut findings: Vec<Finding>, warnings: Vec<Warning>) -> Judgement {
    findings.extend(truncated_history(evidence, &findings, &warnings));
    let (verdict, picture) = (checkers::verdict(&findings), picture::draw_first(evidence, &findings));
    let diagnosis = Diagnosis::of(evidence, &findings);
    let summary = Summary::of(evidence);
    Judgement {
        verdict,
        findings,
        summary,
        diagnosis,
        situations: Vec::new(),
        warnings,
        picture,
        has_report: false,
        unwritten: Vec::new(),
        judged_as: None,
        levels: None,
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
    let lost =
        warnings.iter().find(|warning| warning.is_cut_short() && !warning.file.ends_with("trace.jsonl"));
    let is_reported =
        findings.iter().any(|finding| finding.checker == "coverage" && finding.verdict != Verdict::Valid);
    if is_reported || (lost.is_none() && !has_no_end) {
        return None;
    }
    Some(Finding {
        checker: "coverage".to_owned(),
        verdict: Verdict::Unknown,
        summary: "the end of the history is missing, so it was not judged".to_owned(),
        anomalies: Vec::new(),
        checked: BTreeMap::new(),
        not_checked: Vec::new(),
        is_skipped: false,
    })
}

/// Reads a history in the format of the harness. The history is read in chunks, because its text may be larger than the
/// memory.
fn read_history(path: &Path, name: &str) -> Result<(History, Vec<Warning>)> {
    let mut chunks = Chunks::open(path)?;
    let mut reader = HistoryReader::new(name);
    while let Some(chunk) = chunks.next()? {
        reader.read(&chunk).map_err(|malformed| damaged(path, &malformed))?;
    }
    reader.finish().map_err(|malformed| damaged(path, &malformed))
}

/// Reads a text file in chunks of complete lines.
struct Chunks<'a> {
    path: &'a Path,
    file: BufReader<File>,
    lines: usize,
}

impl<'a> Chunks<'a> {
    /// The size of a chunk in bytes. The chunk is extended to the end of its last line.
    const BYTES: u64 = 8 << 20;

    fn open(path: &'a Path) -> Result<Self> {
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        Ok(Chunks { path, file: BufReader::new(file), lines: 0 })
    }

    /// The next chunk, or `None` at the end of the file.
    fn next(&mut self) -> Result<Option<String>> {
        let mut bytes = Vec::new();
        let read = (&mut self.file).take(Self::BYTES).read_to_end(&mut bytes);
        read.and_then(|_| self.file.read_until(b'\n', &mut bytes))
            .map_err(|error| unreadable(self.path, &error))?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let chunk = text(bytes, self.path, self.lines)?;
        self.lines += chunk.bytes().filter(|byte| *byte == b'\n').count();
        Ok(Some(chunk))
    }
}

/// Reads the trace of a node. Returns `None` if the node was never started and therefore has no trace file.
fn read_trace(run: &RunDir, node: NodeId) -> Result<Option<(Trace, Vec<Warning>)>> {
    let path = run.trace(node);
    if !path.exists() {
        return Ok(None);
    }
    let text = read(&path)?;
    let name = format!("nodes/{node}/trace.jsonl");
    Trace::parse(&text, &name, node).map(Some).map_err(|malformed| damaged(&path, &malformed))
}

fn read(path: &Path) -> Result<String> {
    // A run directory may come from an untrusted source. Reading a pipe in an untrusted run directory could block
    // forever.
    let read = if path.is_file() { fs::read(path) } else { Err(io::Error::other("not a regular file")) };
    text(read.map_err(|error| unreadable(path, &error))?, path, 0)
}

fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error::usage(format!("cannot read {}: {error}", path.display()))
}

/// Converts the bytes to text. `lines_before` is the number of lines in the file before these bytes.
fn text(bytes: Vec<u8>, path: &Path, lines_before: usize) -> Result<String> {
    String::from_utf8(bytes).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()]
            .iter()
            .filter(|&&byte| byte == b'\n')
            .count();
        Error::usage(format!("{} line {}: not UTF-8 text", path.display(), lines_before + line + 1))
    })
}

fn damaged(path: &Path, malformed: &Malformed) -> Error {
    let error = Error::usage(malformed.to_string());
    if path == Path::new(recorded::STDIN) {
        return error;
    }
    error.help(format!("{} was not changed", path.display()))
}
