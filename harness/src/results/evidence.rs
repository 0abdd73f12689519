//! Reads the evidence of a run from its directory: the plan, the history and the traces.

use std::io;
use std::path::Path;

use evidence::history::json::{Malformed, Warning};
use evidence::history::{Event, History, HistoryReader, NodeId};
use evidence::text::input::{EVENT_BYTES_MAX, TextReader, too_long};
use evidence::trace::Trace;
use evidence::{CheckerOutput, Evidence};
use systems::error::{Error, Result};

use crate::formats;
use crate::os::untrusted::{self, unreadable};
use crate::plan::Plan;
use crate::results::history_source;
use crate::results::run_dir::RunDir;

/// Reads the evidence of a run for the checkers. The warnings report defects in the files that do not prevent
/// a judgement.
///
/// # Errors
///
/// Fails if the plan, the history or a trace is damaged. The error reports the file, line and field.
pub fn read_evidence(run: &RunDir) -> Result<(Evidence, Vec<Warning>)> {
    let (plan, history, warnings) = read_plan_and_history(run)?;
    // A report does without a log that it cannot read. But it links to these files, so a forged one must not
    // go unnoticed.
    for path in [run.diagnostics(&plan), run.confidential(&plan), vec![run.steps()]].concat() {
        if let Err(error) = untrusted::open(run.path(), &path)
            && error.kind() == io::ErrorKind::InvalidInput
        {
            return Err(unreadable(&path, &error));
        }
    }
    with_traces(run, &plan, history, warnings)
}

pub(crate) fn read_plan_and_history(run: &RunDir) -> Result<(Plan, History, Vec<Warning>)> {
    let plan = run.read_plan()?;
    let path = run.history();
    let file = untrusted::open(run.path(), &path).map_err(|error| unreadable(&path, &error))?;
    let (history, _, warnings) = read_history(TextReader::new(file), String::new(), &path, "history.jsonl")?;
    check_belongs(&plan, &history).map_err(|difference| {
        let run = run.path().display();
        let difference = difference.message;
        Error::usage(format!("{run}: plan.json and history.jsonl belong to different runs: {difference}"))
            .help("restore the plan that belongs to the history, or copy the history to another directory")
    })?;
    Ok((plan, history, warnings))
}

pub(crate) fn with_traces(
    run: &RunDir,
    plan: &Plan,
    history: History,
    mut warnings: Vec<Warning>,
) -> Result<(Evidence, Vec<Warning>)> {
    let mut traces = Vec::new();
    for node in plan.node_ids() {
        if let Some((trace, trace_warnings)) = read_trace(run, node)? {
            traces.push(trace);
            warnings.extend(trace_warnings);
        }
    }
    let mut evidence = Evidence::from_run(history, traces, plan.expectations.clone());
    evidence.checker_output = read_checker_output(run)?;
    Ok((evidence, warnings))
}

fn read_checker_output(run: &RunDir) -> Result<Option<CheckerOutput>> {
    let path = run.checker_output();
    if !path.exists() {
        return Ok(None);
    }
    let output = formats::CHECKER_OUTPUT.parse(&untrusted::read_text(run.path(), &path)?, &path);
    output.map(Some).map_err(|error| match error.help {
        Some(_) => error,
        None => error.help("remove the file; `harness check` then writes it again"),
    })
}

/// Checks that plan and history belong to the same run. The plan contains the expectations for the history,
/// so the plan of another run could hide a violation or cause a false alarm.
pub(super) fn check_belongs(plan: &Plan, history: &History) -> Result<()> {
    let header = history.header();
    let of_plan = (plan.system_label(), &plan.workload, plan.seed);
    let of_history = (header.system.clone(), &header.workload, header.seed);

    // Find the highest node that the history mentions, if the plan lacks that node.
    let operation_nodes =
        history.operations().iter().filter_map(|operation| operation.node.max(operation.first_node));
    let affected_nodes = history.incidents().iter().flat_map(|(_, event)| match event {
        Event::Fault { nodes, .. } | Event::Shortage { nodes, .. } => &nodes[..],
        Event::UnexpectedExit { node, .. }
        | Event::NodeError { node, .. }
        | Event::ChildCrash { node, .. }
        | Event::Spin { node, .. } => std::slice::from_ref(node),
        Event::Invoke { .. }
        | Event::Complete { .. }
        | Event::Script { .. }
        | Event::Overload { .. }
        | Event::NotSteppable { .. }
        | Event::NoVisibleLeader { .. }
        | Event::SandboxFailed { .. }
        | Event::Stepped { .. }
        | Event::Stage { .. } => &[],
    });
    let traced_nodes = history.appendix().into_iter().flat_map(|appendix| &appendix.traces).map(Trace::node);
    let last = operation_nodes.chain(affected_nodes.copied()).chain(traced_nodes).max();
    let last = last.filter(|node| !plan.node_ids().contains(node));

    let describe =
        |(system, workload, seed): (String, &String, u64)| format!("{system}, {workload}, seed {seed}");
    let difference = match last {
        _ if of_plan != of_history => {
            format!("the plan is for {}, the history for {}", describe(of_plan), describe(of_history))
        }
        Some(node) => format!("the plan has {}, but the history contains {node}", plan.describe_nodes()),
        None => return Ok(()),
    };
    Err(Error::usage(difference))
}

/// The number of bytes of a history that are read at a time.
const CHUNK_BYTES: usize = 2 << 20;

/// Reads a history in the format of the harness, whose `start` has been read already. Returns it with its
/// first line. It is read in chunks, because its text may be larger than the memory.
pub(super) fn read_history(
    mut input: TextReader<'_>,
    start: String,
    path: &Path,
    name: &str,
) -> Result<(History, String, Vec<Warning>)> {
    let mut reader = HistoryReader::new(name);
    let mut text = start;
    let mut header = None;
    let mut is_indented = None;
    loop {
        let is_last = input.append_to(&mut text, CHUNK_BYTES).map_err(|error| unreadable(path, &error))?;
        input.require_valid().map_err(|error| Error::usage(format!("{} {error}", path.display())))?;
        let is_indented = *is_indented.get_or_insert_with(|| text.lines().next() == Some("{"));

        let end_of_event = if is_indented { "\n}" } else { "\n" };
        let end = if is_last {
            text.len()
        } else {
            text.rfind(end_of_event).map_or(0, |at| at + end_of_event.len())
        };
        let events = if is_indented { &one_per_line(&text[..end]) } else { &text[..end] };
        header = header.or_else(|| events.lines().next().map(str::to_owned));
        reader.read(events).map_err(|malformed| damaged(path, &malformed))?;

        text.drain(..end);
        if text.len() > EVENT_BYTES_MAX {
            return Err(damaged(path, &reader.at_next_line(&too_long())));
        }
        if is_last {
            let (history, warnings) = reader.finish().map_err(|malformed| damaged(path, &malformed))?;
            return Ok((history, header.unwrap_or_default(), warnings));
        }
    }
}

/// Undoes the layout of `jq .`, in which only the braces of the events are not indented.
fn one_per_line(indented: &str) -> String {
    let mut events = String::new();
    for line in indented.lines() {
        events.push_str(line.trim_start());
        if line == "}" {
            events.push('\n');
        }
    }
    events
}

/// Reads the trace of a node. Returns `None` if the node was never started and therefore has no trace file.
fn read_trace(run: &RunDir, node: NodeId) -> Result<Option<(Trace, Vec<Warning>)>> {
    let path = run.trace(node);
    if !path.exists() {
        return Ok(None);
    }
    let text = untrusted::read_text(run.path(), &path)?;
    let name = format!("nodes/{node}/trace.jsonl");
    Trace::parse(&text, &name, node).map(Some).map_err(|malformed| damaged(&path, &malformed))
}

pub(crate) fn damaged(path: &Path, malformed: &Malformed) -> Error {
    let error = Error::usage(malformed.to_string());
    if path == Path::new(history_source::STDIN) {
        return error;
    }
    error.help(format!("{} was not changed", path.display()))
}
