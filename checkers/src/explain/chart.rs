//! The data of a run for an interactive timeline: operations, leaders, faults and other events on one time axis.
//!
//! Times are in milliseconds since the start of the history. The timeline of a long run lists only the operations
//! around the anomaly and some of the operations that did not succeed. The timeline also contains the number of
//! operations per second.

use std::collections::BTreeMap;

use evidence::Evidence;
use evidence::disturbance::until_healed;
use evidence::history::trace::{Role, Trace, TraceEvent};
use evidence::history::{Completion, Event, FaultPhase, NodeId, Operation, Outcome, Phase, Receipt, Time};
use evidence::text::plain::one_line;
use evidence::text::seconds;
use evidence::timeline::{LeadershipInterval, Timeline, leadership_intervals};
use serde::Serialize;

use crate::explain::AnomalyCase;
use crate::explain::counterexample::{Counterexample, describe};
use crate::explain::diagnosis::Diagnosis;
use crate::finding::{Finding, Verdict, ViolationForm};

/// The maximum number of characters of a text. Values from a history can be megabytes long.
const TEXT_MAX: usize = 300;
/// The maximum number of trace events per node, and the approximate maximum number of changes of the node's commit
/// index.
const EVENTS_MAX: usize = 400;
/// The maximum number of faults with their evidence: those that are nearest to the initially visible period.
const EVIDENCE_MAX: usize = 100;
/// The length of the periods before and after the initially visible period in which all trace events are listed, up to
/// [`EVENTS_MAX`] events.
const CONTEXT_NS: Time = 500_000_000;

/// The data of a timeline.
#[derive(Debug, Serialize)]
pub struct Chart {
    format: u32,
    /// The nodes of the cluster.
    pub nodes: Vec<String>,
    /// The start and the end of the run.
    pub span: (f64, f64),
    phases: Vec<(&'static str, f64)>,
    /// The period that is visible when the timeline is opened: the anomaly with its cause, or the whole run.
    pub focus: (f64, f64),
    /// The nodes that the shown symptom affects.
    #[serde(skip)]
    pub involved: Vec<NodeId>,
    /// The marks for the cause and for the anomaly.
    pub marks: Vec<ChartMark>,
    /// The symptoms of each failure, and then the findings without a violation.
    pub findings: Vec<ShownFinding>,
    leaders: Vec<Leader>,
    elections: Vec<ChartMark>,
    commits: BTreeMap<String, Vec<(f64, u64)>>,
    /// The faults.
    pub faults: Vec<ShownFault>,
    covered: Vec<ShownEvent>,
    operations: Operations,
    kinds: Vec<String>,
    keys: Vec<String>,
    omitted: String,
    seconds: Seconds,
    traces: BTreeMap<String, Vec<(f64, String)>>,
}

/// A named point in time.
#[derive(Debug, Serialize)]
pub struct ChartMark {
    /// The time of the event.
    pub at: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<NodeId>,

    /// A description of the event.
    pub text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
}

/// A finding with its place in the timeline.
#[derive(Debug, Serialize)]
pub struct ShownFinding {
    /// The checker.
    pub checker: String,
    /// Whether it is a symptom that follows from an earlier one.
    pub follows: bool,
    /// The verdict of the checker.
    pub verdict: Verdict,
    /// The kind of anomaly, or the summary if the finding has no anomaly.
    pub title: String,
    /// The explanation of the anomaly.
    pub text: String,
    /// The time of the first event of the anomaly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<f64>,
    /// The time of the last event of the anomaly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    operations: Vec<usize>,
}

#[derive(Debug, Serialize)]
struct Leader {
    node: NodeId,
    title: String,
    from: f64,
    until: f64,
}

/// A fault with its evidence.
#[derive(Debug, Serialize)]
pub struct ShownFault {
    /// The name of the fault.
    pub name: String,
    /// The affected nodes.
    pub nodes: Vec<String>,
    /// The start of the injection.
    pub from: f64,
    /// The end of the heal.
    pub until: f64,
    /// `took effect`, `skipped`, `unconfirmed` or `exited on its own`.
    pub outcome: &'static str,
    /// The evidence of injection and heal, line by line. Empty for distant faults of a run with many faults.
    pub text: String,
}

#[derive(Debug, Serialize)]
struct ShownEvent {
    name: &'static str,
    at: f64,
    text: String,
}

/// The listed operations, as columns.
#[derive(Debug, Default, Serialize)]
struct Operations {
    total: usize,
    /// The period in which every operation is listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    complete: Option<(f64, f64)>,
    /// The line of the invocation in the history.
    id: Vec<usize>,
    process: Vec<u64>,
    node: Vec<usize>,
    start: Vec<f64>,
    end: Vec<Option<f64>>,
    f: Vec<usize>,
    outcome: Vec<u8>,
    key: Vec<usize>,
    text: Vec<String>,
}

/// The number and the latencies of the operations that completed in each time step.
#[derive(Debug, Serialize)]
struct Seconds {
    from: f64,
    step: f64,
    ok: Vec<u32>,
    fail: Vec<u32>,
    info: Vec<u32>,
    p50: Vec<Option<f64>>,
    p99: Vec<Option<f64>>,
    by_node: BTreeMap<String, Vec<u32>>,
}

impl Chart {
    /// The time at which the failure began; without one, the end of the run.
    pub fn onset(&self) -> f64 {
        self.marks.iter().find(|mark| mark.kind == Some("anomaly")).map_or(self.span.1, |mark| mark.at)
    }

    /// Creates the timeline of a run. It opens at the symptom `diagnosis`, and lists at most `operations_max` operations.
    pub fn new(
        evidence: &Evidence,
        findings: &[Finding],
        failures: &[Vec<Diagnosis>],
        diagnosis: Option<&Diagnosis>,
        operations_max: usize,
    ) -> Self {
        let history = &evidence.history;

        let case = diagnosis.map(|shown| AnomalyCase::new(evidence, shown.anomaly()));
        // Nodes report their states after the last event of the history.
        let last = history.last_time().max(case.as_ref().map_or(0, |case| case.until));
        // The states are compared only at the end, so they may have diverged at any time.
        let is_timeless =
            diagnosis.is_some_and(|shown| shown.finding.violation_form == ViolationForm::DifferenceAtTheEnd);
        let period = case
            .as_ref()
            .filter(|_| !is_timeless)
            .and_then(|case| case.period_from_onset().or_else(|| case.period()));
        let (from, until) = period.unwrap_or((0, last));
        let margin = (until - from) / 8 + 20_000_000;
        let focus = match period {
            Some(_) => (from.saturating_sub(margin), (until + margin).min(last)),
            None => (history.phase_start(Phase::Drive).unwrap_or(0), last),
        };
        let names = node_names(evidence);
        let (operations, kinds, keys) = operations(evidence, &names, focus, operations_max);
        let omitted = match operations.complete {
            Some((from, until)) => format!(
                "Between {:.3} s and {:.3} s all operations are listed; before and after, only some of those that did not \
                 succeed. history.jsonl contains all {}.",
                from / 1000.0,
                until / 1000.0,
                operations.total
            ),
            None => String::new(),
        };
        let phases =
            [(Phase::Drive, "workload"), (Phase::Recovery, "recovery"), (Phase::FinalReads, "final reads")];
        let phases = phases.iter().filter_map(|&(phase, name)| Some((name, ms(history.phase_start(phase)?))));
        let leader = |led: LeadershipInterval| Leader {
            node: led.node,
            title: format!("leader{}", led.term_after(" of term ")),
            from: ms(led.from),
            until: ms(led.until.min(last)),
        };
        let covered = Timeline::of(evidence).marks.into_iter().map(|(time, counter)| ShownEvent {
            name: counter.phrase.unwrap_or(counter.name),
            at: ms(time),
            text: short(counter.about),
        });
        Self {
            format: 1,
            span: (0.0, ms(last)),
            phases: phases.collect(),
            focus: (ms(focus.0), ms(focus.1)),
            involved: diagnosis.map(|shown| shown.nodes.clone()).unwrap_or_default(),
            marks: case.as_ref().map(|case| marks(case, diagnosis)).unwrap_or_default(),
            findings: shown_findings(evidence, findings, failures),
            leaders: leadership_intervals(evidence).into_iter().map(leader).collect(),
            elections: elections(evidence),
            commits: per_node(evidence, |trace| commits(evidence, trace)),
            faults: faults(evidence, last, focus),
            covered: covered.collect(),
            operations,
            kinds,
            keys,
            omitted,
            seconds: per_second(evidence, &names, last),
            traces: per_node(evidence, |trace| trace_events(evidence, trace, focus)),
            nodes: names,
        }
    }
}

/// Converts a time to milliseconds, with a resolution of 1 µs.
fn ms(time: Time) -> f64 {
    (time / 1000) as f64 / 1000.0
}

/// Shortens a text that is longer than [`TEXT_MAX`] characters.
fn short(text: &str) -> String {
    let text = one_line(text);
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
        None => text.into_owned(),
    }
}

fn node_names(evidence: &Evidence) -> Vec<String> {
    let mut nodes = evidence.expectations.nodes.clone();
    nodes.extend(evidence.traces.iter().map(Trace::node));
    nodes.extend(evidence.history.operations().iter().filter_map(|operation| operation.node));
    nodes.sort_unstable();
    nodes.dedup();
    nodes.iter().map(NodeId::to_string).collect()
}

fn marks(case: &AnomalyCase<'_>, diagnosis: Option<&Diagnosis>) -> Vec<ChartMark> {
    let mark = |at, node, text: &str, kind| ChartMark { at: ms(at), node, text: short(text), kind };
    let election = case.last_election().map(|led| {
        mark(
            led.from,
            Some(led.node),
            &format!("{} became leader{}", led.node, led.term_after(" of term ")),
            Some("cause"),
        )
    });
    let last = case.last_event().zip(diagnosis);
    let anomaly = last.map(|(last, diagnosis)| mark(last.at, last.node, &diagnosis.title, Some("anomaly")));
    let onset = case
        .onset()
        .map(|(at, text)| mark(at, case.stall.and_then(|stall| stall.node), &text, Some("anomaly")));
    election.into_iter().chain(onset).chain(anomaly).collect()
}

fn shown_findings(
    evidence: &Evidence,
    findings: &[Finding],
    failures: &[Vec<Diagnosis>],
) -> Vec<ShownFinding> {
    let plain = |finding: &Finding| ShownFinding {
        checker: finding.checker.clone(),
        follows: false,
        verdict: finding.verdict(),
        title: short(&finding.summary),
        text: String::new(),
        from: None,
        until: None,
        operations: Vec::new(),
    };
    let mut shown = Vec::new();
    for (position, symptom) in failures.iter().flat_map(|failure| failure.iter().enumerate()) {
        let anomaly = symptom.anomaly();
        let story = symptom.story.iter().filter(|line| !anomaly.text.contains(line));
        let lines = anomaly.text.iter().chain(story).chain(&symptom.faults);
        let operations = Counterexample::of(evidence, anomaly).operations;
        shown.push(ShownFinding {
            follows: position > 0,
            title: short(&symptom.title),
            text: Vec::from_iter(lines.map(|line| short(line))).join("\n"),
            from: anomaly.extent.as_ref().map(|extent| ms(extent.onset_ns)),
            until: anomaly.proven().map(ms),
            operations: operations.iter().map(|operation| operation.lines[0]).collect(),
            ..plain(&symptom.finding)
        });
    }
    let others =
        findings.iter().filter(|finding| finding.anomalies.iter().all(|anomaly| !anomaly.kind.is_symptom()));
    shown.extend(others.map(plain));
    shown
}

fn elections(evidence: &Evidence) -> Vec<ChartMark> {
    let mut elections = Vec::new();
    for (place, event) in evidence.events() {
        if let TraceEvent::Role { role: Role::Candidate, term } = *event {
            let (node, at) = (place.node(), ms(evidence.time(place)));
            let mut text = format!("{node} started an election");
            if evidence.expectations.trace_coverage.has_terms() {
                text += &format!(" for term {term}");
            }
            elections.push(ChartMark { at, node: Some(node), text, kind: None });
        }
    }
    elections.sort_by(|a, b| a.at.total_cmp(&b.at));
    elections
}

fn per_node<T>(evidence: &Evidence, of: impl Fn(&Trace) -> Vec<T>) -> BTreeMap<String, Vec<T>> {
    evidence.traces.iter().map(|trace| (trace.node().to_string(), of(trace))).collect()
}

/// Returns the commit index over time, without changes that are too close to each other to be visible.
fn commits(evidence: &Evidence, trace: &Trace) -> Vec<(f64, u64)> {
    let step = evidence.history.last_time() / EVENTS_MAX as u64;
    let mut steps: Vec<(Time, u64)> = Vec::new();
    for (at, event) in evidence.timed(trace) {
        let index = match *event {
            TraceEvent::Commit { index, .. } => Some(index),
            TraceEvent::Progress(progress) => progress.commit,
            _ => None,
        };
        let Some(index) = index else { continue };
        match steps.last_mut() {
            Some(last) if at < last.0 + step => last.1 = index,
            _ => steps.push((at, index)),
        }
    }
    steps.into_iter().map(|(at, index)| (ms(at), index)).collect()
}

/// Returns the trace events near the anomaly. At all other times, returns only events about elections, restarts and log
/// truncations.
fn trace_events(evidence: &Evidence, trace: &Trace, (from, until): (Time, Time)) -> Vec<(f64, String)> {
    let mut events = Vec::new();
    for (at, event) in evidence.timed(trace) {
        let is_near = at + CONTEXT_NS >= from && at <= until + CONTEXT_NS;
        let is_important = event.ends_process()
            || matches!(
                event,
                TraceEvent::Truncate { .. } | TraceEvent::Role { .. } | TraceEvent::Vote { .. }
            );
        if is_near || is_important {
            // If there are too many events, only the events nearest to the anomaly are kept.
            let distance = if at < from { from - at } else { at.saturating_sub(until) };
            events.push((distance, !is_important, at, short(&describe(evidence, event))));
        }
    }
    events.sort_by_key(|(distance, is_minor, at, _)| (*distance, *is_minor, *at));
    events.truncate(EVENTS_MAX);
    events.sort_by_key(|(_, _, at, _)| *at);
    events.into_iter().map(|(_, _, at, text)| (ms(at), text)).collect()
}

fn faults(evidence: &Evidence, last: Time, focus: (Time, Time)) -> Vec<ShownFault> {
    let active = until_healed(evidence);
    let mut faults = Vec::new();
    for &(index, ref event) in evidence.history.incidents() {
        let (name, nodes, began, at, receipt) = match event {
            Event::Fault { time, began, fault, phase: FaultPhase::Inject, nodes, receipt, .. } => {
                (fault.clone(), nodes.clone(), *began, *time, Some(receipt))
            }
            Event::Death { time, node, .. } => ("exit".to_owned(), vec![*node], *time, *time, None),
            _ => continue,
        };
        let disturbance = active.iter().find(|disturbance| disturbance.event == index);
        let heal = disturbance.and_then(|disturbance| disturbance.heal).and_then(|heal| {
            evidence.history.incidents().iter().find(|(index, _)| *index == heal).map(|(_, event)| event)
        });
        let healed = match heal {
            Some(Event::Fault { receipt, .. }) => lines(receipt, "heal: "),
            _ => Vec::new(),
        };
        let text = receipt.map(|receipt| lines(receipt, "")).unwrap_or_default();
        let until = disturbance.map_or(at, |disturbance| disturbance.ended.unwrap_or(last));
        faults.push(ShownFault {
            name: short(&name),
            nodes: nodes.iter().map(NodeId::to_string).collect(),
            from: ms(began),
            until: ms(until),
            outcome: match receipt.map(|receipt| receipt.outcome) {
                Some(Outcome::Installed) => "took effect",
                Some(Outcome::Skipped) => "skipped",
                Some(Outcome::Indeterminate) => "unconfirmed",
                None => "exited on its own",
            },
            text: text.into_iter().chain(healed).collect::<Vec<_>>().join("\n"),
        });
    }
    if faults.len() > EVIDENCE_MAX {
        let (from, until) = (ms(focus.0), ms(focus.1));
        let distance = |fault: &ShownFault| (from - fault.until).max(fault.from - until).max(0.0);
        let mut by_distance = faults.iter_mut().collect::<Vec<_>>();
        by_distance.sort_by(|a, b| distance(a).total_cmp(&distance(b)));
        by_distance.into_iter().skip(EVIDENCE_MAX).for_each(|fault| fault.text.clear());
    }
    faults
}

fn lines(receipt: &Receipt, prefix: &str) -> Vec<String> {
    let line = |seen: &evidence::history::Observation| match seen.node {
        Some(node) => short(&format!("{prefix}{} ({node}): {}", seen.label(), seen.seen)),
        None => short(&format!("{prefix}{}: {}", seen.label(), seen.seen)),
    };
    receipt.evidence.iter().map(line).collect()
}

fn outcome(operation: &Operation) -> u8 {
    match operation.completion {
        Some(Completion::Ok(_)) => 0,
        Some(Completion::Fail { .. }) => 1,
        Some(Completion::Info { .. }) | None => 2,
    }
}

fn operations(
    evidence: &Evidence,
    names: &[String],
    (from, until): (Time, Time),
    limit: usize,
) -> (Operations, Vec<String>, Vec<String>) {
    let all = evidence.history.operations();
    let mut listed: Vec<&Operation> = all.iter().collect();
    let mut complete = None;
    if all.len() > limit {
        // Four fifths of the listed operations are near the anomaly. The other listed operations are unsuccessful
        // operations at other times.
        let first = all.partition_point(|operation| operation.invoked_at < from);
        let end = all.partition_point(|operation| operation.invoked_at <= until);
        let size = (limit - limit / 5).min(all.len());
        let start = ((first + end) / 2).saturating_sub(size / 2).min(all.len() - size);
        let near = start..start + size;
        let others = all
            .iter()
            .enumerate()
            .filter(|(index, operation)| !near.contains(index) && outcome(operation) != 0);
        let others = others.map(|(_, operation)| operation).take(limit / 5);
        complete = Some((ms(all[near.start].invoked_at), ms(all[near.end - 1].invoked_at)));
        listed = all[near.clone()].iter().chain(others).collect();
        listed.sort_by_key(|operation| operation.invoked_at);
    }
    let (mut kinds, mut keys): (Vec<String>, BTreeMap<String, usize>) = (Vec::new(), BTreeMap::new());
    let mut key_names = Vec::new();
    let mut columns = Operations { total: all.len(), complete, ..Operations::default() };
    for operation in listed {
        let kind = operation.op.name();
        let kind = kinds.iter().position(|known| known == kind).unwrap_or_else(|| {
            kinds.push(kind.to_owned());
            kinds.len() - 1
        });
        let key = short(operation.op.key().unwrap_or_default());
        let key = *keys.entry(key).or_insert_with_key(|key| {
            key_names.push(key.clone());
            key_names.len() - 1
        });
        let node = operation.node.map(|node| node.to_string());
        let mut text = evidence.history.result(operation);
        if let Some(reason) = operation.reason() {
            text = format!("{text} {}", reason.text);
        }
        columns.id.push(evidence.history.line(operation.invoke_event));
        columns.process.push(u64::from(operation.process.0));
        columns.node.push(node.and_then(|node| names.iter().position(|name| *name == node)).unwrap_or(0));
        columns.start.push(ms(operation.invoked_at));
        columns.end.push(operation.completed_at.map(ms));
        columns.f.push(kind);
        columns.outcome.push(outcome(operation));
        columns.key.push(key);
        columns.text.push(short(&text));
    }
    (columns, kinds, key_names)
}

fn per_second(evidence: &Evidence, names: &[String], last: Time) -> Seconds {
    const STEP_NS: Time = 1_000_000_000;
    let steps = usize::try_from(last / STEP_NS + 1).unwrap_or(1);
    let mut counts = [vec![0_u32; steps], vec![0; steps], vec![0; steps]];
    let mut latencies = vec![Vec::new(); steps];
    let mut by_node = names.iter().map(|name| (name.clone(), vec![0_u32; steps])).collect::<BTreeMap<_, _>>();
    for operation in evidence.history.operations() {
        let ended = operation.completed_at.unwrap_or(last).min(last);
        let step = usize::try_from(ended / STEP_NS).unwrap_or(0).min(steps - 1);
        let outcome = outcome(operation);
        counts[usize::from(outcome)][step] += 1;
        if outcome == 0 {
            latencies[step].push(ended - operation.invoked_at);
            if let Some(own) = operation.node.and_then(|node| by_node.get_mut(&node.to_string())) {
                own[step] += 1;
            }
        }
    }
    let mut percentile = |percent: usize| {
        let of = |latencies: &mut Vec<Time>| {
            latencies.sort_unstable();
            latencies.get(latencies.len() * percent / 100).copied().map(ms)
        };
        latencies.iter_mut().map(of).collect()
    };
    let (p50, p99) = (percentile(50), percentile(99));
    let [ok, fail, info] = counts;
    Seconds { from: 0.0, step: ms(STEP_NS), ok, fail, info, p50, p99, by_node }
}

/// Formats the period of a finding: `1.200 s to 1.300 s`.
pub fn period(from: f64, until: f64) -> String {
    let text = |at: f64| seconds((at * 1_000_000.0) as Time);
    format!("{} to {}", text(from), text(until))
}
