//! Applies the patterns of a corrected description to the logs of a recorded run. The result is a copy of the
//! run with new traces, and with a new appendix in its history.

use std::path::Path;

use checkers::{Budget, CHECKERS};
use evidence::history::{MILLISECOND, NodeId, write_line};
use evidence::text::log_lines::printable;
use evidence::trace::{LogSource, TraceEvent, TraceLine};
use systems::error::{Error, Result};
use systems::{LogLine, NodeSpec, Observe, System};

use super::observer::{
    Incarnation, IncarnationLine, Interpreter, NewLines, QUOTED_CHARS, READ_PERIOD, ReadTimes, Translated,
};
use crate::os::{logs, untrusted};
use crate::plan::{Plan, outline, plan_file};
use crate::results::appendix;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::{RunDir, fresh_directory};
use crate::run::event;

/// What the observer saw of a node.
enum Seen {
    Incarnation(Incarnation),
    /// The position of a log, and one of its lines.
    Line(usize, String),
    /// An event that does not come from a log, such as a status.
    Event(TraceEvent),
}

/// Returns the copy, which is beside the run.
///
/// # Errors
///
/// Fails if the description has no patterns or belongs to another system, or if the run lacks a part of its
/// logs.
pub(crate) fn reread(run: &RunDir, system: &System) -> Result<RunDir> {
    let plan = corrected(run.read_plan()?, system)?;

    // Collect the starts and ends of the nodes' processes, and the addresses of the nodes.
    let mut seen = Vec::new();
    let mut members = Vec::new();
    for node in plan.node_ids() {
        let path = run.lives(node);
        for line in untrusted::read_text(run.path(), &path).map_err(|_| incomplete(&path))?.lines() {
            let IncarnationLine { at, event, address } =
                serde_json::from_str(line).map_err(|_| incomplete(&path))?;
            seen.push((at, node, Seen::Incarnation(event)));
            members.push((node, address));
        }
    }
    members.dedup();

    // Keep the events of the old traces that did not come from a log line.
    for trace in read_evidence(run)?.0.traces {
        for (place, event) in trace.events().filter(|(place, _)| place.source().is_none()) {
            if !event.ends_process() && !matches!(event, TraceEvent::Reset | TraceEvent::Role { .. }) {
                seen.push((place.at_ns(), trace.node(), Seen::Event(event.clone())));
            }
        }
    }

    // Give each node a new translator, and collect the lines of its logs.
    let shared = Default::default();
    let mut traces = Vec::new();
    for node in plan.node_ids() {
        let spec = NodeSpec {
            topology: plan.topology(),
            settings: plan.settings.clone(),
            program: plan.program.clone(),
            run: std::sync::Arc::clone(&shared),
            ..NodeSpec::new(node, members.clone(), &run.node(node))
        };
        let (logs, translator) = match plan.system().of_node(&spec).file.observe(&spec) {
            Observe::Log { logs, translator } => (logs, Some(translator)),
            Observe::Trace(_) if node.0 > plan.nodes => (Vec::new(), None),
            Observe::Trace(_) => {
                return Err(Error::usage("--system: the description has neither `library` nor [leader]"));
            }
        };

        for (position, log) in logs.iter().enumerate() {
            if !logs::is_complete(log) {
                return Err(incomplete(log));
            }
            seen.extend(
                logs::timed_lines(run.path(), log)
                    .into_iter()
                    .map(|(at, line)| (at, node, Seen::Line(position, line))),
            );
        }
        traces.push((translator.map(Interpreter::new), logs.len(), String::new()));
    }

    // Translate the lines of all nodes in their original order: a node's log reveals its ID, by which the
    // logs of the others refer to it.
    seen.sort_by_key(|(at, ..)| *at);
    // The observer measures the logs of a node one after the other, so the times of one read differ slightly.
    let is_one_read = |(at, node, one): &_, (next_at, next_node, other): &(u64, NodeId, Seen)| {
        matches!((one, other), (&Seen::Line(..), Seen::Line(..)))
            && node == next_node
            && next_at - at < MILLISECOND
    };
    for read in seen.chunk_by(is_one_read) {
        let (interpreter, logs, trace) = &mut traces[usize::from(read[0].1.0) - 1];
        if let Some(interpreter) = interpreter {
            *trace += &translate(interpreter, *logs, read);
        }
    }

    write(run, &plan, traces.into_iter().map(|(.., trace)| trace))
}

/// Replaces the log patterns in the description of a plan. Its other fields have influenced the run, and
/// cannot change afterwards.
fn corrected(mut plan: Plan, system: &System) -> Result<Plan> {
    plan_file::require_whole(&plan)?;
    if plan.system == system.name && plan.outline.take().is_some() {
        plan.described = system.recorded().cloned();
    }

    let Some(file) = plan.described.as_mut().filter(|file| file.description.name == system.name) else {
        return Err(Error::usage(format!(
            "--system: this is a run of {}, not of a description named {}",
            plan.system, system.name
        )));
    };
    file.description.library.clone_from(&system.library);
    file.description.leader.clone_from(&system.leader);
    file.description.elections.clone_from(&system.elections);
    for (name, group) in &mut file.description.groups {
        if let Some(corrected) = system.groups.get(name) {
            group.library.clone_from(&corrected.library);
            group.leader.clone_from(&corrected.leader);
        }
    }
    if file.description != system.file.description {
        event::warn("only `library`, [leader] and [elections] are applied; the other changes need a new run");
    }
    let shown = systems::resolve(&plan.system, Some(file))?.shown.clone();
    Ok(crate::plan::recorded::with_shown(plan, shown))
}

fn incomplete(path: &Path) -> Error {
    Error::usage(format!("{} is missing or shortened, so the logs cannot be read again", path.display()))
        .help("repeat the run with the new description; --keep-files keeps the long logs of a valid run")
}

/// Returns the lines of a trace for what the observer saw at one time, of a node with this number of logs.
fn translate(interpreter: &mut Interpreter, logs: usize, read: &[(u64, NodeId, Seen)]) -> String {
    let (at_ns, node, _) = read[0];
    let absent_at = at_ns.saturating_sub(READ_PERIOD.as_nanos() as u64);
    let mut added: Vec<NewLines> = std::iter::repeat_with(NewLines::default).take(logs).collect();
    let mut events = Vec::new();
    for (.., seen) in read {
        match seen {
            Seen::Incarnation(Incarnation::Exit) => {
                // All recorded lines count as finished, so this returns no mark.
                interpreter.exit(at_ns);
                events.push(TraceEvent::Exit);
            }
            Seen::Incarnation(start) => {
                events.extend(interpreter.translator.start(*start == Incarnation::StartEmpty));
            }
            Seen::Event(event) => events.push(event.clone()),
            Seen::Line(log, line) => {
                added[*log].ended += &NewLines::from_bytes(format!("{line}\n").as_bytes()).ended;
            }
        }
    }

    let of_line = |(line, LogLine { events, patterns, .. }): Translated| {
        let source = LogSource { line: printable(&line, QUOTED_CHARS), patterns, absent_at };
        events.into_iter().map(move |event| TraceLine { at_ns, event }.to_json_from(node, Some(&source)))
    };
    let lines = interpreter.read(&added, ReadTimes { absent_ns: absent_at, now_ns: at_ns });
    let own = events.into_iter().map(|event| TraceLine { at_ns, event }.to_json(node));
    own.chain(lines.into_iter().flat_map(of_line)).collect()
}

fn write(run: &RunDir, plan: &Plan, traces: impl Iterator<Item = String>) -> Result<RunDir> {
    let name = run.path().file_name().unwrap_or_default().display();
    let place = fresh_directory(run.path().parent().unwrap_or(run.path()), &format!("{name}-reread"))?;
    let recorded = vec![run.history(), run.steps()];
    run.share([run.diagnostics(plan), run.confidential(plan), recorded].concat(), &place)?;
    let copy = RunDir::open(&place)?;
    plan_file::write(plan, &copy.plan())?;
    for (node, trace) in plan.node_ids().into_iter().zip(traces) {
        crate::os::write(&copy.trace(node), &trace)?;
    }
    // The first line of the history has the old patterns, and its appendix has what they have matched.
    let (evidence, _) = read_evidence(&copy)?;
    let mut text = evidence.history.header().to_line_with(&outline::published(plan)) + "\n";
    for event in evidence.history.to_events() {
        text += &(write_line(&event) + "\n");
    }
    text += &appendix::text(&evidence, &checkers::check(CHECKERS, &evidence, Budget::default()));
    crate::os::write(&place.join("history.jsonl"), &text)?;
    Ok(copy)
}
