//! The data from which `timeline.js` paints a run.
//!
//! Times are in milliseconds since the start of the history. A page must stay small, so a long run lists only
//! the operations and events near its failure, and otherwise counts them.

use std::collections::{BTreeMap, BTreeSet};

use checkers::explain::narrative::{self, Topic};
use checkers::explain::{Moments, describe};
use checkers::finding::ViolationKind;
use checkers::{Counterexample, Diagnosis};
use evidence::disturbance::{Disturbance, until_healed};
use evidence::history::trace::{Role, Trace, TraceEvent};
use evidence::history::{
    Completion, Event, FaultAction, NodeId, Observation, Operation, Outcome, Receipt, RunStage, Source, Time,
};
use evidence::text::plain::one_line;
use evidence::text::{joined, seconds};
use evidence::timeline::{Timeline, leadership_intervals};
use evidence::{Evidence, Observable};
use serde::Serialize;

/// The maximum number of characters of a text. Values from a history can be megabytes long.
const TEXT_MAX: usize = 300;
/// The maximum number of trace events per node, and the approximate maximum number of changes of the node's
/// commit index.
const EVENTS_MAX: usize = 400;
/// The maximum number of faults with their evidence: those that are nearest to the initially visible period.
const EVIDENCE_MAX: usize = 100;
/// The length of the periods before and after the initially visible period in which all trace events are
/// listed, up to [`EVENTS_MAX`] events.
const CONTEXT_NS: Time = 500_000_000;
/// The number of periods in which operations are counted.
const BINS: u64 = 200;

#[derive(Default, Serialize)]
pub(crate) struct Chart {
    /// The heading of a run that shares its axis with others.
    title: String,
    pub(super) end: f64,
    /// The period that is visible at first: the failure and the fault before it, or the whole run.
    pub(super) focus: (f64, f64),
    /// When the failure began; without one, the end of the run.
    pub(super) onset: f64,
    /// A line below the timeline.
    note: String,
    nodes: Vec<String>,
    /// The moments of the failure, and the deposals. They are drawn across all tracks.
    marks: Vec<Mark>,
    /// The symptoms of all failures.
    pub(super) findings: Vec<Placed>,
    pub(super) faults: Vec<ShownFault>,
    leaders: Vec<Mark>,
    terms: Vec<Placed>,
    elections: Vec<Placed>,
    pre_votes: Vec<Placed>,
    /// Notable events of the cluster, such as the installation of a snapshot.
    events: Vec<Placed>,
    traces: Vec<Placed>,
    pub(super) logs: Vec<Placed>,
    commits: BTreeMap<String, Vec<(f64, u64)>>,
    operations: Vec<ShownOperation>,
    /// The lines of the operations of the counterexample, and of the one that completes the violation.
    proof: Vec<usize>,
    culprit: Option<usize>,
    /// For each period of the length `step`: its operations by [`outcome`], and the median and the 99th
    /// percentile of the latency of the successful ones.
    bins: Vec<([u32; 3], Option<f64>, Option<f64>)>,
    step: f64,
}

/// Something with a place in time.
#[derive(Serialize)]
pub(super) struct Placed {
    pub title: String,
    pub nodes: Vec<NodeId>,
    pub from: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub text: String,
}

/// A span with a colour. `tint` is a variable of the style sheet.
#[derive(Serialize)]
struct Mark {
    #[serde(flatten)]
    span: Placed,
    tint: &'static str,
}

/// A fault from the start of its injection to the start of its heal. Its text is its evidence, which distant
/// faults of a run with many faults lack.
#[derive(Serialize)]
pub(super) struct ShownFault {
    #[serde(flatten)]
    pub span: Placed,
    pub outcome: &'static str,
    /// Whether the node went down by itself, which the nemesis did not cause.
    is_exit: bool,
    /// What it did to each node; empty if it was skipped.
    labels: BTreeMap<String, String>,
    /// By how much their clocks were ahead at its start and at its end.
    clock: Option<[f64; 2]>,
}

/// Its line, its client, the position of its node, its start and end, its [`outcome`], its key, and its text.
type ShownOperation = (usize, u64, usize, f64, Option<f64>, usize, String, String);

impl Placed {
    pub(super) fn at(time: Time, nodes: impl IntoIterator<Item = NodeId>, title: &str) -> Self {
        Self {
            title: short(title),
            nodes: nodes.into_iter().collect(),
            from: ms(time),
            until: None,
            text: String::new(),
        }
    }

    fn until(self, time: Time) -> Self {
        Self { until: Some(ms(time)), ..self }
    }

    /// As in `1.200 s to 1.300 s`.
    pub(super) fn period(&self) -> String {
        format!("{} to {}", seconds(ns(self.from)), seconds(ns(self.until.unwrap_or(self.from))))
    }
}

impl Chart {
    /// The chart of a run without its operations and logs. It opens at the symptom `shown`.
    pub(super) fn new(evidence: &Evidence, failures: &[Vec<Diagnosis>], shown: Option<&Diagnosis>) -> Self {
        let history = &evidence.history;
        let moments = shown.map(|shown| shown.moments(evidence));
        // Nodes report their states after the last event of the history.
        let last = history.last_time().max(moments.as_ref().map_or(0, |moments| moments.until));
        let disturbances = until_healed(evidence);
        let focus = match shown.zip(moments.as_ref().and_then(|moments| moments.period)) {
            Some((shown, period)) => focus(period, &shown.nodes, &disturbances, last),
            None => (history.stage_start(RunStage::Drive).unwrap_or(0), last),
        };

        let events = Timeline::from_evidence(evidence).marks.into_iter().map(|(time, counter)| Placed {
            text: short(counter.about),
            ..Placed::at(time, [], counter.phrase.unwrap_or(counter.name))
        });
        let traces = || evidence.traces.iter();
        let mut chart = Self {
            end: ms(last),
            focus: (ms(focus.0), ms(focus.1)),
            onset: ms(last),
            nodes: node_names(evidence),
            findings: failures.iter().flatten().map(finding).collect(),
            faults: faults(evidence, &disturbances, last, focus),
            leaders: leaders(evidence, failures, last),
            terms: traces().flat_map(|trace| terms(evidence, trace, last)).collect(),
            elections: elections(evidence),
            pre_votes: pre_votes(evidence),
            events: events.collect(),
            traces: traces().flat_map(|trace| trace_events(evidence, trace, focus)).collect(),
            commits: traces().map(|trace| (trace.node().to_string(), commits(evidence, trace))).collect(),
            ..Self::default()
        };

        chart.count_operations(evidence, last);
        match shown.zip(moments) {
            Some((shown, moments)) => chart.mark(evidence, shown, moments),
            None => chart.marks = deposals(evidence),
        }
        chart
    }

    /// The chart of one side of a comparison.
    pub(crate) fn from_side(title: &str, evidence: &Evidence) -> Self {
        let chart = Self::new(evidence, &[], None);
        Self { title: short(title), traces: Vec::new(), commits: BTreeMap::new(), ..chart }
    }

    fn mark(
        &mut self,
        evidence: &Evidence,
        shown: &Diagnosis,
        Moments { election, onset, last, .. }: Moments,
    ) {
        let is_violation = shown.violation().kind.is_violation();
        let tint = if is_violation { "violation" } else { "unknown" };
        self.marks
            .extend(election.map(|(at, title)| Mark { span: Placed::at(at, [], &title), tint: "lead" }));
        for (at, node, title) in
            onset.into_iter().chain(last.map(|(at, node)| (at, node, shown.title.clone())))
        {
            self.onset = self.onset.min(ms(at));
            self.marks.push(Mark { span: Placed::at(at, node, &title), tint });
        }
        let core = Counterexample::new(evidence, shown.violation());
        self.proof = core.operations.iter().map(|operation| operation.lines[0]).collect();
        self.culprit = match core.guilty_operation() {
            Some(operation) if is_violation => Some(operation.lines[0]),
            _ => None,
        };
    }

    /// Lists the operations of the proof, and at most `limit` others.
    pub(super) fn list_operations(&mut self, evidence: &Evidence, limit: usize) {
        let history = &evidence.history;
        let all = history.operations();
        let mut near = 0..all.len();
        if all.len() > limit {
            // Four fifths are near the failure. The rest are unsuccessful operations at other times.
            let size = limit - limit / 5;
            let end = all.partition_point(|operation| operation.invoked_at <= ns(self.onset)) + size / 2;
            let end = end.clamp(size, all.len());
            near = end - size..end;
            self.note = format!(
                "Between {} and {} all operations are listed; before and after, only some of those that did not succeed. \
                 history.jsonl contains all {}.",
                seconds(all[near.start].invoked_at),
                seconds(all[end - 1].invoked_at),
                all.len()
            );
        }

        let line = |index: usize| history.line(all[index].invoke_event);
        let unsuccessful = (0..all.len()).filter(|index| !near.contains(index) && outcome(&all[*index]) != 0);
        let of_proof = (0..all.len()).filter(|&index| self.proof.contains(&line(index))).take(limit);
        let listed: BTreeSet<_> = unsuccessful.take(limit / 5).chain(of_proof).chain(near.clone()).collect();

        let shown = |index: usize| {
            let own = &all[index];
            let node = own.node.and_then(|node| self.nodes.iter().position(|name| *name == node.to_string()));
            let reason = own.reason().map(|reason| format!(" {}", reason.text)).unwrap_or_default();
            let key = short(own.op.key().unwrap_or_default());
            let text = short(&(history.result(own) + &reason));
            let (from, until) = (ms(own.invoked_at), own.completed_at.map(ms));
            (line(index), own.process.0.into(), node.unwrap_or(0), from, until, outcome(own), key, text)
        };
        self.operations = listed.into_iter().map(shown).collect();
    }

    fn count_operations(&mut self, evidence: &Evidence, last: Time) {
        let step = (last / BINS + 1).next_multiple_of(100_000_000);
        let mut bins = vec![([0; 3], Vec::new()); (last / step + 1) as usize];
        for operation in evidence.history.operations() {
            let ended = operation.completed_at.unwrap_or(last).min(last);
            let (counts, latencies) = &mut bins[(ended / step) as usize];
            counts[outcome(operation)] += 1;
            if outcome(operation) == 0 {
                latencies.push(ended - operation.invoked_at);
            }
        }
        for (counts, mut latencies) in bins {
            latencies.sort_unstable();
            let percentile = |percent: usize| latencies.get(latencies.len() * percent / 100).copied().map(ms);
            self.bins.push((counts, percentile(50), percentile(99)));
        }
        self.step = ms(step);
    }
}

/// Widens the period of a failure to the start of the last fault before it, and of those that still hit its
/// nodes.
fn focus((from, until): (Time, Time), nodes: &[NodeId], all: &[Disturbance], last: Time) -> (Time, Time) {
    let before = all.iter().filter(|fault| fault.began < until && !fault.is_unexpected_exit());
    let own = before
        .clone()
        .filter(|fault| fault.touches(from, until) && fault.nodes.iter().any(|node| nodes.contains(node)));
    let from =
        own.chain(before.max_by_key(|fault| fault.began)).map(|fault| fault.began).fold(from, Time::min);
    let margin = (until - from) / 8 + 20_000_000;
    (from.saturating_sub(margin), until.saturating_add(margin).min(last.saturating_add(last / 100)))
}

pub(super) fn ns(ms: f64) -> Time {
    (ms * 1e6) as Time
}

/// Converts a time to milliseconds, with a resolution of 1 µs.
fn ms(time: Time) -> f64 {
    (time / 1000) as f64 / 1000.0
}

/// Shortens a text that is longer than [`TEXT_MAX`] characters.
pub(super) fn short(text: &str) -> String {
    let text = one_line(text);
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
        None => text.into_owned(),
    }
}

/// Like [`short`], for the harness's own words, in which backticks mark code.
pub(super) fn sentence(text: &str) -> String {
    short(&super::frame::without_backticks(text))
}

fn node_names(evidence: &Evidence) -> Vec<String> {
    let mut nodes = evidence.expectations.topology().all();
    nodes.extend(evidence.traces.iter().map(Trace::node));
    nodes.extend(evidence.history.operations().iter().filter_map(|operation| operation.node));
    nodes.sort_unstable();
    nodes.dedup();
    // The history of another tool may name no nodes.
    if nodes.is_empty() { vec!["all".to_owned()] } else { nodes.iter().map(NodeId::to_string).collect() }
}

fn finding(symptom: &Diagnosis) -> Placed {
    let violation = symptom.violation();
    let story = symptom.circumstances.iter().filter(|line| !violation.text.contains(line));
    let lines = violation.text.iter().chain(story).chain(&symptom.faults);
    let onset = violation.extent.as_ref().map_or(0, |extent| extent.onset_ns);
    Placed {
        text: lines.map(|line| sentence(line)).collect::<Vec<_>>().join("\n"),
        until: violation.proven().map(ms),
        ..Placed::at(onset, symptom.nodes.clone(), &symptom.title)
    }
}

/// The periods of the leaders. If a term has had two, both get the colour of a violation.
fn leaders(evidence: &Evidence, failures: &[Vec<Diagnosis>], last: Time) -> Vec<Mark> {
    let all = leadership_intervals(evidence);
    let mut kinds = failures.iter().flatten().map(|symptom| symptom.violation().kind);
    let has_rivals = kinds.any(|kind| kind == ViolationKind::TwoLeadersInOneTerm);
    let mut marks = Vec::new();
    for led in &all {
        let is_rival = has_rivals && all.iter().any(|other| other.term == led.term && other.node != led.node);
        // A narrow bar shows only the first words.
        let title = if led.has_term { format!("term {} leader", led.term) } else { "leader".to_owned() };
        let span = Placed::at(led.from, [led.node], &title).until(led.until.min(last));
        marks.push(Mark { span, tint: if is_rival { "violation" } else { "lead" } });
    }
    marks
}

fn deposals(evidence: &Evidence) -> Vec<Mark> {
    let mut marks = Vec::new();
    for line in narrative::all(evidence, nemesis::faults::wording, &[], None) {
        if let Topic::Deposal(leader) = line.topic {
            marks.push(Mark { span: Placed::at(line.at, [leader], &line.text), tint: "unknown" });
        }
    }
    marks
}

/// The terms of a node. Each lasts until the next, or until the process ends.
fn terms(evidence: &Evidence, trace: &Trace, last: Time) -> Vec<Placed> {
    if !evidence.shows(Observable::Term) {
        return Vec::new();
    }
    let mut changes = Vec::new();
    for (at, event) in evidence.timed(trace) {
        let term = event.entered_term().filter(|term| *term > 0);
        if at < last && (term.is_some() || event.ends_process()) {
            changes.push((at, term));
        }
    }
    changes.dedup_by_key(|(_, term)| *term);
    changes.push((last, None));
    let span = |pair: &[(Time, Option<u64>)]| {
        Some(Placed::at(pair[0].0, [trace.node()], &format!("term {}", pair[0].1?)).until(pair[1].0))
    };
    changes.windows(2).filter_map(span).collect()
}

/// A candidate that campaigns again keeps its role, so its vote for itself counts too.
fn elections(evidence: &Evidence) -> Vec<Placed> {
    let mut campaigns = Vec::new();
    for (place, event) in evidence.events() {
        match *event {
            TraceEvent::Role { role: Role::Candidate, term } => campaigns.push((place, term)),
            TraceEvent::Vote { candidate, term } if candidate == place.node() => {
                campaigns.push((place, term));
            }
            _ => {}
        }
    }
    if evidence.shows(Observable::Term) {
        campaigns.dedup_by_key(|(place, term)| (place.node(), *term));
    }
    campaigns
        .iter()
        .map(|&(place, _)| Placed::at(evidence.time(place), [place.node()], "started an election"))
        .collect()
}

fn pre_votes(evidence: &Evidence) -> Vec<Placed> {
    let mut rounds = Vec::new();
    for (place, event) in evidence.events() {
        if matches!(event, TraceEvent::PreVote { .. }) {
            rounds.push(Placed::at(evidence.time(place), [place.node()], "asked for PreVotes"));
        }
    }
    rounds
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

/// Returns the trace events near the violation. At all other times, returns only events about elections,
/// restarts and log truncations.
fn trace_events(evidence: &Evidence, trace: &Trace, (from, until): (Time, Time)) -> Vec<Placed> {
    let mut events = Vec::new();
    for (at, event) in evidence.timed(trace) {
        let is_near = at + CONTEXT_NS >= from && at <= until + CONTEXT_NS;
        let is_important = event.ends_process()
            || matches!(
                event,
                TraceEvent::Truncate { .. } | TraceEvent::Role { .. } | TraceEvent::Vote { .. }
            );
        if is_near || is_important {
            // If there are too many events, only the events nearest to the violation are kept.
            let distance = if at < from { from - at } else { at.saturating_sub(until) };
            events.push((distance, !is_important, at, event));
        }
    }
    events.sort_by_key(|(distance, is_minor, at, _)| (*distance, *is_minor, *at));
    events.truncate(EVENTS_MAX);
    events.sort_by_key(|(_, _, at, _)| *at);
    events
        .into_iter()
        .map(|(_, _, at, event)| Placed::at(at, [trace.node()], &describe(evidence, event)))
        .collect()
}

fn faults(evidence: &Evidence, active: &[Disturbance], last: Time, focus: (Time, Time)) -> Vec<ShownFault> {
    let mut faults = Vec::new();
    for &(index, ref event) in evidence.history.incidents() {
        let (name, nodes, began, at, receipt) = match event {
            Event::Fault { time, began, fault, action: FaultAction::Inject, nodes, receipt, .. } => {
                (fault.clone(), nodes.clone(), *began, *time, Some(receipt))
            }
            Event::UnexpectedExit { time, node, .. } => ("exit".to_owned(), vec![*node], *time, *time, None),
            _ => continue,
        };

        let disturbance = active.iter().find(|disturbance| disturbance.event == index);
        let heal = disturbance.and_then(|fault| heal_event(evidence, fault));
        let healed = match heal {
            Some(Event::Fault { receipt, .. }) => lines(receipt, "heal: "),
            _ => Vec::new(),
        };
        let text = receipt.map(|receipt| lines(receipt, "")).unwrap_or_default();

        // Nodes can act as soon as the heal begins, long before its evidence is complete.
        let until = match heal {
            Some(Event::Fault { began, receipt, .. }) if receipt.outcome == Outcome::Installed => *began,
            _ => disturbance.map_or(at, |disturbance| disturbance.ended.unwrap_or(last)),
        };

        let (outcome, label) = match receipt.map(|receipt| receipt.outcome) {
            Some(Outcome::Installed) => ("took effect", Some(name.clone())),
            Some(Outcome::Skipped) => ("skipped", None),
            Some(Outcome::Indeterminate) => ("unconfirmed", Some(format!("{name} (unconfirmed)"))),
            None => ("exited on its own", Some("exits by itself".to_owned())),
        };

        let length = ms(until.saturating_sub(began));
        let clock = disturbance.and_then(|fault| clock_offsets(fault, length));
        // The effect of a strobe, or of a step of the monotonic clock, has no offset. Its settings have.
        let lacks_offset =
            clock.is_none() && disturbance.is_some_and(|fault| !fault.effect.skewed.is_empty());
        let settings = match receipt {
            Some(receipt) if lacks_offset => fault_settings(receipt),
            _ => String::new(),
        };

        faults.push(ShownFault {
            outcome,
            is_exit: receipt.is_none(),
            labels: label.map(|label| labels(&(label + &settings), &nodes, disturbance)).unwrap_or_default(),
            clock,
            span: Placed {
                text: [text, healed].concat().join("\n"),
                ..Placed::at(began, nodes, &name).until(until)
            },
        });
    }

    drop_distant_evidence(&mut faults, focus);
    faults
}

fn heal_event<'a>(evidence: &'a Evidence, fault: &Disturbance) -> Option<&'a Event> {
    let heal = fault.heal?;
    let (_, event) = evidence.history.incidents().iter().find(|(index, _)| *index == heal)?;
    Some(event)
}

/// The offsets of a skewed clock at the start and at the end of a fault, in milliseconds.
fn clock_offsets(fault: &Disturbance, length_ms: f64) -> Option<[f64; 2]> {
    match (fault.effect.clock_rate_percent, fault.effect.clock_step_ms) {
        (Some(percent), _) => Some([0.0, (percent as f64 / 100.0 - 1.0) * length_ms]),
        (None, None | Some(0)) => None,
        (None, Some(step_ms)) => Some([step_ms as f64; 2]),
    }
}

/// The settings of an injection, as a suffix for its label.
fn fault_settings(receipt: &Receipt) -> String {
    let mut text = String::new();
    for observation in &receipt.evidence {
        if observation.source == Source::Params {
            text += &format!(" · {}", observation.seen);
        }
    }
    text
}

/// Keeps the evidence of only the [`EVIDENCE_MAX`] faults that are nearest to `focus`.
fn drop_distant_evidence(faults: &mut [ShownFault], focus: (Time, Time)) {
    let distance = |Placed { from, until, .. }: &Placed| {
        focus.0.saturating_sub(ns(until.unwrap_or(*from))).max(ns(*from).saturating_sub(focus.1))
    };
    let mut by_distance: Vec<_> = faults.iter_mut().map(|fault| &mut fault.span).collect();
    by_distance.sort_by_key(|span| distance(span));
    for span in by_distance.into_iter().skip(EVIDENCE_MAX) {
        span.text.clear();
    }
}

/// Says for each target what a fault did to it. A cut link between two other nodes is shown at its sender.
fn labels(name: &str, targets: &[NodeId], fault: Option<&Disturbance>) -> BTreeMap<String, String> {
    let effect = fault.map(|fault| fault.effect.clone()).unwrap_or_default();
    let senders = effect.cut.iter().filter(|(_, to)| !targets.contains(to)).map(|(from, _)| from);

    let label = |node: &NodeId| {
        let unreached: BTreeSet<_> =
            effect.cut.iter().filter(|link| link.0 == *node).map(|link| link.1).collect();
        let unheard: BTreeSet<_> =
            effect.cut.iter().filter(|link| link.1 == *node).map(|link| link.0).collect();

        let mut parts = vec![short(name)];
        for (words, peers) in [
            ("cut off from", &unreached & &unheard),
            ("cannot send to", &unreached - &unheard),
            ("cannot hear", &unheard - &unreached),
        ] {
            if !peers.is_empty() {
                parts.push(format!("{words} {}", joined(&peers.into_iter().collect::<Vec<_>>(), ", ")));
            }
        }
        parts.extend(effect.clock_rate_percent.map(|percent| format!("runs at {percent} % of normal speed")));
        if effect.unreachable.contains(node) {
            parts.push("no client reaches it".to_owned());
        }
        (node.to_string(), parts.join(" · "))
    };

    targets.iter().chain(senders).map(label).collect()
}

fn lines(receipt: &Receipt, prefix: &str) -> Vec<String> {
    let line = |seen: &Observation| match seen.node {
        Some(node) => sentence(&format!("{prefix}{} ({node}): {}", seen.label(), seen.seen)),
        None => sentence(&format!("{prefix}{}: {}", seen.label(), seen.seen)),
    };
    receipt.evidence.iter().map(line).collect()
}

/// 0 for success, 1 for a failure without effect, and 2 if the outcome is unknown.
fn outcome(operation: &Operation) -> usize {
    match operation.completion {
        Some(Completion::Ok(_)) => 0,
        Some(Completion::Fail { .. }) => 1,
        Some(Completion::Info { .. }) | None => 2,
    }
}
