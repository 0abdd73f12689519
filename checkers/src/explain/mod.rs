//! Explains an invalid run in plain text. The text describes the violation and its likely cause, the faults in force,
//! the leader of each term, and the violated rule. A timeline shows what the nodes did and what clients observed.
//!
//! The explanation contains only what the evidence shows, and no guesses. If evidence is missing, for example the
//! traces, the explanation is shorter.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::evidence::disturbance::{Disturbance, disturbances};
use crate::evidence::leadership::{LeadershipInterval, leadership_intervals};
use crate::evidence::{Evidence, TraceCoverage};
use crate::explain::counterexample::{CoreOperation, Counterexample};
use crate::explain::diagnosis::Diagnosis;
use crate::finding::{Anomaly, AnomalyKind, Checker, Finding, Verdict};
use crate::history::trace::{Trace, TraceEvent};
use crate::history::{Completion, Event, EventRef, FaultPhase, NodeId, OpKind, Outcome, Time};
use crate::liveness::measures::candidacies;
use crate::text::plain::one_line;
use crate::text::seconds;

pub(crate) mod cause;
pub(crate) mod counterexample;
pub(crate) mod diagnosis;
mod json;
pub mod picture;
mod read;
pub mod timeline;

pub use json::to_json;

/// The time between the start of the timeline and the first event of the anomaly.
const LEAD_NS: Time = 500_000_000;
/// The maximum length of the period that contains the anomaly and the last election before it.
pub(crate) const PERIOD_MAX_NS: Time = 10_000_000_000;
/// An operation that takes longer than this time has two lines in the timeline: one for its start and one for its end.
const LONG_NS: Time = 50_000_000;
/// The maximum number of lines of the timeline. If there are more lines, the least important ones are left out, and the
/// text reports their number.
const LINES_MAX: usize = 60;

/// Explains the first violation of a run, starting with its cause, or reports that there is no violation.
/// `checkers` contains the checkers of the findings, which describe the violated rule.
pub fn explain(checkers: &[&Checker], evidence: &Evidence, findings: &[Finding]) -> String {
    let header = evidence.history.header();
    let (system, workload) = (one_line(&header.system), one_line(&header.workload));
    let verdict = crate::finding::verdict(findings);
    let mut text = format!("{system} · {workload} · seed {}: {verdict}\n", header.seed);
    let Some(diagnosis) = Diagnosis::of(evidence, findings) else {
        text.push_str("\nNo violation was found, so there is nothing to explain.\n");
        for finding in findings.iter().filter(|finding| finding.verdict == Verdict::Unknown) {
            writeln!(text, "\nNot decided by {}: {}", finding.checker, finding.summary).expect(INTO_STRING);
        }
        return text;
    };
    text.push_str(&cause_of(&diagnosis));
    let mut invalid = findings.iter().filter(|finding| finding.verdict == Verdict::Invalid);
    let finding = invalid.next().expect("there is a diagnosis only if a finding is invalid");
    if let Some(anomaly) = finding.anomalies.first() {
        let case = Case::new(evidence, anomaly);
        let sections = [evidence_of(finding, anomaly), case.situation(), case.timeline(), case.leaders()];
        for section in sections.into_iter().chain([case.rule(checkers, finding)]) {
            text.push('\n');
            text.push_str(&section);
        }
    }
    text
}

const INTO_STRING: &str = "writing to a string cannot fail";

fn cause_of(diagnosis: &Diagnosis) -> String {
    let mut text = format!("\nCause: {}\n", diagnosis.title);
    for sentence in diagnosis.sentences() {
        writeln!(text, "  {}", one_line(sentence)).expect(INTO_STRING);
    }
    if !diagnosis.others.is_empty() {
        text.push_str("\nOther violations, which may follow from it\n");
        for (checker, title) in &diagnosis.others {
            writeln!(text, "  {checker}: {}", one_line(title)).expect(INTO_STRING);
        }
    }
    text
}

fn evidence_of(finding: &Finding, anomaly: &Anomaly) -> String {
    let mut text = format!("Evidence ({}: {})\n", finding.checker, anomaly.title);
    for line in &anomaly.text {
        writeln!(text, "  {line}").expect(INTO_STRING);
    }
    if finding.anomalies.len() > 1 {
        writeln!(
            text,
            "  This is the first of {} violations that {} found.",
            finding.anomalies.len(),
            finding.checker
        )
        .expect(INTO_STRING);
    }
    text
}

/// An anomaly, with the faults and the leaders of its run.
pub(crate) struct Case<'a> {
    evidence: &'a Evidence,
    core: Counterexample,
    /// The deaths and panics that belong to the anomaly.
    incidents: Vec<CaseEvent>,
    /// Whether the anomaly is an answer that is only old. Other answers do not show that the node read its own state.
    is_stale_read: bool,
    faults: Vec<Disturbance>,
    leaders: Vec<LeadershipInterval>,
    from: Time,
    until: Time,
}

/// An event of an anomaly.
#[derive(Clone)]
pub(crate) struct CaseEvent {
    pub(crate) at: Time,
    pub(crate) node: Option<NodeId>,
    pub(crate) event: EventRef,
}

/// A line of the timeline.
struct Moment {
    at: Time,
    /// The rank of the line: 0 for the events of the anomaly, 1 for faults and leaders, 2 for all other events. If the
    /// timeline has too many lines, the lines with the highest rank are removed first.
    rank: u8,
    text: String,
}

impl<'a> Case<'a> {
    pub(crate) fn new(evidence: &'a Evidence, anomaly: &Anomaly) -> Self {
        let core = Counterexample::of(evidence, anomaly);
        let mut times = core.trace.iter().map(|event| event.time_ns).collect::<Vec<_>>();
        for operation in &core.operations {
            times.push(operation.invoked_ns);
            times.extend(operation.completed_ns);
        }
        let incidents = evidence.history.incidents().iter().filter_map(|(index, event)| {
            let (Event::Death { time, node, .. } | Event::NodeError { time, node, .. }) = *event else {
                return None;
            };
            let event = evidence.history.locate(*index);
            anomaly.events.contains(&event).then_some(CaseEvent { at: time, node: Some(node), event })
        });
        let incidents = incidents.collect::<Vec<_>>();
        times.extend(incidents.iter().map(|incident| incident.at));
        let last = evidence.history.last_time();
        let first = times.iter().copied().min().unwrap_or(0);
        let until = times.iter().copied().max().unwrap_or(last);
        let faults = disturbances(evidence);
        let leaders = match evidence.expectations.trace_coverage {
            // Even if the traces contain leader events, these events are too unreliable to be reported.
            TraceCoverage::Nothing => Vec::new(),
            _ => leadership_intervals(evidence),
        };
        let is_stale_read = anomaly.kind == AnomalyKind::StaleRead;
        Self {
            evidence,
            core,
            incidents,
            is_stale_read,
            faults,
            leaders,
            from: first.saturating_sub(LEAD_NS),
            until,
        }
    }

    /// Returns the faults of the run, and the nodes that exited on their own.
    pub(crate) fn faults(&self) -> &[Disturbance] {
        &self.faults
    }

    /// Returns the time of the first event of the anomaly.
    pub(crate) fn first_event(&self) -> Time {
        self.from.saturating_add(LEAD_NS).min(self.until)
    }

    /// Returns the last event of the anomaly, which completes the proof of the violation.
    pub(crate) fn last_event(&self) -> Option<CaseEvent> {
        self.events().max_by_key(|event| event.at)
    }

    /// Returns the event of the anomaly at the given time, or else its last event.
    pub(crate) fn event_at(&self, at: Option<Time>) -> Option<CaseEvent> {
        self.events().filter(|event| Some(event.at) == at).last().or_else(|| self.last_event())
    }

    fn events(&self) -> impl Iterator<Item = CaseEvent> {
        let history = self.evidence.history.name();
        let of_nodes = self.core.trace.iter().map(|event| CaseEvent {
            at: event.time_ns,
            node: Some(event.node),
            event: EventRef { file: event.file.clone(), line: event.line },
        });
        let of_clients = self.core.operations.iter().map(|operation| CaseEvent {
            at: operation.completed_ns.unwrap_or(operation.invoked_ns),
            node: operation.node,
            event: EventRef { file: history.to_owned(), line: operation.lines.last().copied().unwrap_or(1) },
        });
        of_nodes.chain(of_clients).chain(self.incidents.iter().cloned())
    }

    /// Returns the last leader that was replaced by another node between `from` and `until`, and the time when the
    /// other node was elected.
    pub(crate) fn last_replaced(&self, from: Time, until: Time) -> Option<(NodeId, Time)> {
        let elected = self.leaders.iter().filter(|interval| (from..=until).contains(&interval.from));
        let last = elected.max_by_key(|interval| interval.from)?;
        let before =
            self.leaders.iter().filter(|interval| interval.from < last.from && interval.node != last.node);
        before.max_by_key(|interval| interval.from).map(|before| (before.node, last.from))
    }

    /// Returns the last leader that was elected before the anomaly was complete.
    pub(crate) fn last_election(&self) -> Option<&LeadershipInterval> {
        let at = self.last_event()?.at;
        self.leaders.iter().filter(|interval| interval.from <= at).max_by_key(|interval| interval.from)
    }

    /// Returns the period that contains the anomaly and the last election before the anomaly. Returns `None` if the
    /// anomaly refers to no events.
    pub(crate) fn period(&self) -> Option<(Time, Time)> {
        let until = self.last_event()?.at;
        // If a write was lost long after it was acknowledged, the whole period would be too long to show. So the period
        // covers at most the last `PERIOD_MAX_NS` before the end of the anomaly.
        let first = self.from.saturating_add(LEAD_NS).max(until.saturating_sub(PERIOD_MAX_NS));
        let election = self.last_election().map(|leader| leader.from);
        let election = election.filter(|from| until - from <= PERIOD_MAX_NS);
        Some((election.map_or(first, |from| from.min(first)), until))
    }

    /// Returns the nodes that took part in the anomaly.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let of_traces = self.core.trace.iter().map(|event| event.node);
        // Of the nodes that answered clients, only the node that answered the last read or watch is included, because
        // this answer contradicts the earlier operations.
        let watches = self.core.operations.iter().filter(|operation| operation.op.kind() == OpKind::Watch);
        let last_watch = watches.max_by_key(|watch| watch.completed_ns);
        of_traces
            .chain(self.last_read().or(last_watch).and_then(|read| read.node))
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    }

    /// Returns the nodes on which a fault can have caused the anomaly. The nodes that acknowledged the newer values are not
    /// involved in a stale read.
    pub(crate) fn involved(&self) -> Vec<NodeId> {
        if self.is_stale_read {
            return self.nodes();
        }
        self.events().filter_map(|event| event.node).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns whether the traces show which nodes led.
    fn shows_leaders(&self) -> bool {
        self.evidence.expectations.trace_coverage != TraceCoverage::Nothing
            && !self.evidence.traces.is_empty()
    }

    /// Describes the state of the cluster at the last event of the anomaly.
    fn situation(&self) -> String {
        let at = self.until;
        let mut text = format!("State of the cluster when the violation was complete, at {}\n", seconds(at));
        let in_force = self.faults.iter().filter(|fault| fault.touches(at, at)).collect::<Vec<_>>();
        for fault in &in_force {
            let since = seconds(fault.began);
            let nodes = join(&fault.nodes);
            match fault.is_death() {
                true => writeln!(text, "  {nodes} was down since {since}: it had exited on its own"),
                false => {
                    writeln!(text, "  {} of {nodes} was in force since {since}", one_line(&fault.fault))
                }
            }
            .expect(INTO_STRING);
        }
        let ended = |fault: &&Disturbance| fault.ended.filter(|ended| *ended <= at && !fault.is_death());
        if in_force.is_empty() {
            match self.faults.iter().filter(|fault| ended(fault).is_some()).max_by_key(ended) {
                Some(last) => {
                    let healed = seconds(last.ended.expect("only faults that ended were selected"));
                    let of = join(&last.nodes);
                    writeln!(
                        text,
                        "  no fault was in force; the last one, {} of {of}, was healed at {healed}",
                        one_line(&last.fault)
                    )
                }
                None => writeln!(text, "  no fault had been injected"),
            }
            .expect(INTO_STRING);
        }
        let mut leaders = self
            .leaders
            .iter()
            .filter(|interval| interval.from <= at && interval.until >= at)
            .collect::<Vec<_>>();
        leaders.sort_by_key(|interval| interval.term);
        for interval in &leaders {
            let replaced = leaders.last().is_some_and(|newest| self.has_replaced(newest, interval));
            let note = if replaced { ", although it had been replaced" } else { "" };
            let since = seconds(interval.from);
            writeln!(
                text,
                "  {} considered itself leader of term {} since {since}{note}",
                interval.node, interval.term
            )
            .expect(INTO_STRING);
        }
        if leaders.is_empty() && self.shows_leaders() {
            writeln!(text, "  there was no leader").expect(INTO_STRING);
        }
        text
    }

    fn timeline(&self) -> String {
        let mut text = format!("What happened, {} to {}\n", seconds(self.from), seconds(self.until));
        for line in self.initial_state() {
            writeln!(text, "  {}", one_line(&line)).expect(INTO_STRING);
        }
        let mut moments = self.fault_lines();
        moments.extend(self.elections());
        moments.extend(self.node_lines());
        moments.extend(self.clients());
        moments.retain(|moment| (self.from..=self.until).contains(&moment.at));
        let not_applicable = shorten(&mut moments);
        moments.sort_by_key(|moment| moment.at);
        for Moment { at, text: line, .. } in moments {
            writeln!(text, "  {:>10}  {}", seconds(at), one_line(&line)).expect(INTO_STRING);
        }
        if not_applicable > 0 {
            writeln!(text, "  ({not_applicable} less important lines are left out)").expect(INTO_STRING);
        }
        text
    }

    /// Describes the leaders and the faults in force at the start of the timeline.
    fn initial_state(&self) -> Vec<String> {
        let led =
            self.leaders.iter().filter(|interval| interval.from < self.from && interval.until >= self.from);
        let led =
            led.map(|interval| (interval.from, format!("{} leads term {}", interval.node, interval.term)));
        let in_force =
            self.faults.iter().filter(|fault| fault.began < self.from && fault.touches(self.from, self.from));
        let in_force = in_force.map(|fault| {
            let nodes = join(&fault.nodes);
            let line = match fault.is_death() {
                true => format!("{nodes} exits on its own"),
                false => format!("FAULT {} of {nodes}", fault.fault),
            };
            (fault.began, line)
        });
        let mut lines = led.chain(in_force).collect::<Vec<_>>();
        lines.sort();
        lines.into_iter().map(|(at, line)| format!("{:>10}  {line}", seconds(at))).collect()
    }

    fn fault_lines(&self) -> Vec<Moment> {
        let line = |event: &Event| match event {
            Event::Fault { time, began, fault, phase, nodes, receipt, .. } => {
                let doubt = match receipt.outcome {
                    Outcome::Installed => "",
                    Outcome::Skipped => return None,
                    Outcome::Indeterminate => ", uncertain",
                };
                // A fault can cause other events before its evidence is complete. So the timeline lists an injection at
                // the time when it began.
                let (at, text) = match phase {
                    FaultPhase::Inject => (*began, format!("FAULT {fault} of {}{doubt}", join(nodes))),
                    FaultPhase::Heal => (*time, format!("healed: {fault} of {}{doubt}", join(nodes))),
                };
                Some(Moment { at, rank: 1, text })
            }
            Event::Death { time, node, .. } => {
                Some(Moment { at: *time, rank: 1, text: format!("{node} exits on its own") })
            }
            Event::NodeError { time, node, panic: true, .. } => {
                Some(Moment { at: *time, rank: 1, text: format!("{node} panics") })
            }
            _ => None,
        };
        self.evidence.history.incidents().iter().filter_map(|(_, event)| line(event)).collect()
    }

    fn elections(&self) -> Vec<Moment> {
        let mut moments = Vec::new();
        for interval in &self.leaders {
            let votes = self.voters(interval);
            let by = if votes.is_empty() { String::new() } else { format!(", elected by {}", join(&votes)) };
            let text = format!("{} leads term {}{by}", interval.node, interval.term);
            moments.push(Moment { at: interval.from, rank: 1, text });
            if interval.until < Time::MAX {
                let text = format!("{} no longer leads term {}", interval.node, interval.term);
                moments.push(Moment { at: interval.until, rank: 1, text });
            }
        }
        let origin_ns = self.evidence.history.header().origin_ns;
        for trace in &self.evidence.traces {
            for at_ns in candidacies(trace) {
                let text = format!("{} campaigns", trace.node());
                moments.push(Moment { at: at_ns.saturating_sub(origin_ns), rank: 2, text });
            }
        }
        moments
    }

    /// Returns the nodes that voted for a leader before it was elected.
    fn voters(&self, leader: &LeadershipInterval) -> Vec<NodeId> {
        let origin_ns = self.evidence.history.header().origin_ns;
        let voted = |trace: &&Trace| {
            let before =
                trace.lines().iter().take_while(|line| line.at_ns.saturating_sub(origin_ns) <= leader.from);
            let votes = before.filter_map(|line| match line.event {
                TraceEvent::Vote { term, candidate } => Some((term, candidate)),
                _ => None,
            });
            votes.into_iter().any(|vote| vote == (leader.term, leader.node))
        };
        let voters = self.evidence.traces.iter().filter(voted).map(Trace::node);
        voters.collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn node_lines(&self) -> Vec<Moment> {
        let origin_ns = self.evidence.history.header().origin_ns;
        let mut moments = Vec::new();
        for trace in &self.evidence.traces {
            for line in trace.lines() {
                let at = line.at_ns.saturating_sub(origin_ns);
                // The events of the anomaly are added below, with their line numbers.
                if self.core.trace.iter().any(|event| event.node == trace.node() && event.time_ns == at) {
                    continue;
                }
                let text = match line.event {
                    TraceEvent::Boot { term: 0, .. } => format!("{} starts", trace.node()),
                    TraceEvent::Boot { term, .. } => format!("{} starts, in term {term}", trace.node()),
                    TraceEvent::Truncate { from_index } => {
                        format!("{} truncates its log from entry {from_index}", trace.node())
                    }
                    _ => continue,
                };
                moments.push(Moment { at, rank: 2, text });
            }
        }
        moments.extend(self.core.trace.iter().map(|event| Moment {
            at: event.time_ns,
            rank: 0,
            text: format!("{} {}   ◀ line {} of its trace", event.node, event.event, event.line),
        }));
        moments
    }

    fn clients(&self) -> Vec<Moment> {
        let mut moments = Vec::new();
        for operation in &self.core.operations {
            let client = client(operation);
            let ended =
                operation.completed_ns.filter(|_| matches!(operation.completion, Some(Completion::Ok(_))));
            let long = ended.is_none_or(|ended| ended - operation.invoked_ns > LONG_NS);
            if long {
                let text = format!("{client} requests: {}", on_key(operation));
                moments.push(Moment { at: operation.invoked_ns, rank: 0, text });
            }
            if let Some(at) = ended {
                let result = &operation.text;
                let key = operation.op.key().map(|key| format!(" on {key}")).unwrap_or_default();
                moments.push(Moment {
                    at,
                    rank: 0,
                    text: format!("{client}: {result}{key}   ◀ acknowledged"),
                });
            }
        }
        moments
    }

    /// Lists the leaders during the timeline by term, and shows which of them led at the same time.
    fn leaders(&self) -> String {
        let mut text = "Leaders\n".to_owned();
        if !self.shows_leaders() {
            text.push_str("  not recorded: there are no traces\n");
            return text;
        }
        let mut seen = self
            .leaders
            .iter()
            .filter(|interval| interval.from <= self.until && interval.until >= self.from)
            .collect::<Vec<_>>();
        seen.sort_by_key(|interval| interval.term);
        if seen.is_empty() {
            text.push_str("  none\n");
        }
        for interval in &seen {
            let until =
                if interval.until == Time::MAX { "the end".to_owned() } else { seconds(interval.until) };
            write!(
                text,
                "  term {}: {}, {} to {until}",
                interval.term,
                interval.node,
                seconds(interval.from)
            )
            .expect(INTO_STRING);
            if let Some(next) =
                seen.iter().find(|next| next.term > interval.term && next.from < interval.until)
            {
                let until = interval.until.min(self.evidence.history.last_time());
                let after = until.saturating_sub(next.from);
                write!(
                    text,
                    "; still considered itself leader for {2} after {0} had won term {1}",
                    next.node,
                    next.term,
                    seconds(after)
                )
                .expect(INTO_STRING);
            }
            text.push('\n');
        }
        text
    }

    fn rule(&self, checkers: &[&Checker], finding: &Finding) -> String {
        let mut text = "Violated rule\n".to_owned();
        if let Some(checker) = checkers.iter().find(|checker| checker.name == finding.checker) {
            writeln!(text, "  {}: {}", checker.name, checker.about).expect(INTO_STRING);
        }
        if let Some(read) = self.last_read()
            && let (Some(node), Some(at)) = (read.node, read.completed_ns)
        {
            for line in self.believed(node, read.invoked_ns, at) {
                writeln!(text, "  {line}").expect(INTO_STRING);
            }
        }
        text
    }
}

/// Removes the least important lines if there are more than [`LINES_MAX`]. Returns the number of removed lines.
fn shorten(moments: &mut Vec<Moment>) -> usize {
    let all = moments.len();
    moments.sort_by_key(|moment| (moment.rank, moment.at));
    moments.truncate(LINES_MAX);
    all - moments.len()
}

fn client(operation: &CoreOperation) -> String {
    match operation.node {
        Some(node) => format!("client p{} at {node}", operation.process.0),
        None => format!("client p{}", operation.process.0),
    }
}

fn on_key(operation: &CoreOperation) -> String {
    let key = operation.op.key().map(|key| format!(" on {key}")).unwrap_or_default();
    format!("{}{key}", &operation.text)
}

fn join(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join("+")
}
