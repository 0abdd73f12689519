//! Explains a run in plain text. Every run gets its [narrative]. For an invalid one, the text also describes
//! one symptom, the circumstances of its node, the faults in force, the leader of each term, and the violated
//! rule. A timeline shows what the nodes did and what clients observed around the violation.
//!
//! The explanation contains only what the evidence shows, and no guesses. If evidence is missing, for example
//! the traces, the explanation is shorter.

use std::collections::{BTreeMap, BTreeSet};

use evidence::disturbance::{Disturbance, until_healed};
use evidence::history::trace::{Trace, TraceEvent};
use evidence::history::{
    Completion, Event, EventRef, FaultAction, MILLISECOND, NodeId, OpKind, Outcome, Time,
};
use evidence::text::plain::one_line;
use evidence::text::wording::Wordings;
use evidence::text::{joined, seconds};
use evidence::timeline::{LeadershipInterval, leadership_intervals};
use evidence::{Evidence, Observable};

use crate::explain::counterexample::{CoreEvent, CoreOperation, Counterexample};
use crate::explain::diagnosis::diagnose;
use crate::finding::{Checker, DamageKind, Extent, Finding, Stall, Verdict, Violation, ViolationKind};

pub(crate) mod cause;
mod circumstances;
pub(crate) mod counterexample;
pub(crate) mod diagnosis;
mod json;
pub mod narrative;
pub mod picture;
mod read;
mod recorded;

pub use counterexample::describe;
pub use diagnosis::Moments;
pub use json::{FINDINGS_FORMAT, to_json};

/// The time between the start of the timeline and the first event of the violation.
const LEAD_NS: Time = 500_000_000;
/// The maximum length of the period that contains the violation and the last election before it.
pub(crate) const PERIOD_MAX_NS: Time = 10_000_000_000;
/// An operation that takes longer than this time has two lines in the timeline: one for its start and one for
/// its end.
const LONG_NS: Time = 50_000_000;
/// The maximum number of lines of the timeline. If there are more lines, the least important ones are left
/// out, and the text reports their number.
const LINES_MAX: usize = 60;

/// Describes a run, and explains the symptom at the position `shown` among those of all failures, if there is
/// one. `checkers` contains the checkers of the findings, which describe the violated rule, and `wordings`
/// describes the faults.
pub fn explain(
    checkers: &[&Checker],
    wordings: Wordings,
    evidence: &Evidence,
    findings: &[Finding],
    shown: usize,
) -> String {
    let header = evidence.history.header();
    let system = one_line(&header.system);
    let workload = one_line(&header.workload);
    let verdict = crate::finding::verdict(findings);
    let mut text = match evidence.history.is_imported() {
        true => format!("{} · {workload}: {verdict}\n", one_line(evidence.history.name())),
        false => format!("{system} · {workload} · seed {}: {verdict}\n", header.seed),
    };

    let failures = diagnose(evidence, findings);
    let mut section = |title: &str, lines: Vec<String>| {
        if lines.is_empty() {
            return;
        }
        text += &format!("\n{title}\n");
        for line in lines {
            text += format!("  {}", one_line(&line)).trim_end();
            text.push('\n');
        }
    };

    let shown = failures.iter().flatten().nth(shown);
    let happened: Vec<_> =
        narrative::all(evidence, wordings, &failures, shown).iter().map(ToString::to_string).collect();
    let recorded = recorded::headings(evidence, &failures);

    let Some(diagnosis) = shown else {
        section("Recorded violation", recorded);
        section("Result", result_without_failure(findings));
        section("What happened", happened);
        return text;
    };

    section(&format!("Symptom: {}", diagnosis.heading()), diagnosis.sentences().cloned().collect());
    let mut list = Vec::new();
    for (position, symptom) in failures.iter().flat_map(|failure| failure.iter().enumerate()) {
        let indent = if position == 0 { "" } else { "  then " };
        list.push(format!("{:>2}  {indent}{}", list.len() + 1, symptom.heading()));
    }
    if list.len() > 1 {
        section("Failures, and what followed from each (select one with --symptom NUMBER)", list);
    }
    section("Also recorded, but not provable from the history alone", recorded);
    section("What happened", happened);

    let violation = diagnosis.violation();
    let name = &diagnosis.checker;
    let case = ViolationCase::new(evidence, violation);

    // The first line of a crash has its message and its place. The rest is mostly a stack, which would hide
    // the events.
    let mut proof = violation.text.clone();
    let is_crash = violation.kind.damage_kind() == DamageKind::Crash && !proof.is_empty();
    let log = if is_crash { proof.split_off(1) } else { Vec::new() };
    section(&format!("Evidence ({name}: {})", violation.title), proof);

    let (from, until) = (seconds(case.from), seconds(case.until));
    // Of another tool's history, only the operations are read, so nothing is known about its faults and
    // leaders.
    if !evidence.history.is_imported() {
        section(&format!("State of the cluster when the violation was proven, at {until}"), case.state());
        section(&format!("Events around the violation, {from} to {until}"), case.timeline());
        section("Leaders", case.leaders());
    }

    let promise = checkers.iter().filter(|checker| checker.name == name);
    let promise = promise.map(|checker| format!("{name}: {}", checker.about));
    section("Violated promise", promise.chain(case.role_of_reader().unwrap_or_default()).collect());
    section("Patterns of the description that match the quoted log lines", patterns(evidence, violation));
    section("Details of the exit", log);
    text
}

/// Gives the reasons for an unknown verdict. They may be a suspected violation, so only a run without any is
/// said to have none.
fn result_without_failure(findings: &[Finding]) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in findings.iter().filter(|finding| finding.verdict() == Verdict::Unknown) {
        lines.push(format!("Not decided by {}: {}", finding.checker, finding.summary));
    }
    if lines.is_empty() {
        lines.push("No violation was found.".to_owned());
    }
    lines
}

/// The patterns that derived a violation's events from log lines. One that matches too much looks like a bug
/// of the system.
fn patterns(evidence: &Evidence, violation: &Violation) -> Vec<String> {
    let events: Vec<_> = violation.events.iter().collect();
    let mut patterns = BTreeSet::new();
    for trace in &evidence.traces {
        for (place, _) in trace.named(&events) {
            if let Some(source) = place.source() {
                patterns.extend(source.patterns.iter().cloned());
            }
        }
    }
    patterns.into_iter().collect()
}

/// A violation, with the faults and the leaders of its run.
pub(crate) struct ViolationCase<'a> {
    evidence: &'a Evidence,
    core: Counterexample,
    /// The unexpected exits and panics that belong to the violation.
    incidents: Vec<CaseEvent>,
    /// Whether the violation is an answer that is only old. Other answers do not show that the node read its
    /// own state.
    is_stale_read: bool,
    /// The time without progress, for a violation of liveness.
    stall: Option<Stall>,
    faults: Vec<Disturbance>,
    leaders: Vec<LeadershipInterval>,
    from: Time,
    until: Time,
}

/// An event of a violation.
#[derive(Clone)]
pub(crate) struct CaseEvent {
    pub(crate) at: Time,
    pub(crate) node: Option<NodeId>,
    pub(crate) event: EventRef,
}

/// The importance of a line of the timeline. If there are too many lines, the least important ones are left
/// out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Violation,
    FaultOrLeader,
    Other,
}

/// A line of the timeline.
type TimelineLine = (Rank, Time, String);

/// Replaces the repetitions of an unimportant line, such as a refusal in each round of PreVotes, by their
/// number. Takes the lines in the order of time, and returns them in the order of their importance.
fn folded(lines: Vec<TimelineLine>) -> Vec<TimelineLine> {
    let mut repetitions = BTreeMap::<String, Vec<Time>>::new();
    let mut kept = Vec::new();
    for (rank, at, text) in lines {
        if rank == Rank::Other {
            repetitions.entry(text).or_default().push(at);
        } else {
            kept.push((rank, at, text));
        }
    }
    for (mut text, times) in repetitions {
        if let [_, .., last] = times[..] {
            text += &format!(" ({} times, until {})", times.len(), seconds(last));
        }
        kept.push((Rank::Other, times[0], text));
    }
    kept.sort_by_key(|&(rank, at, _)| (rank, at));
    kept
}

impl<'a> ViolationCase<'a> {
    pub(crate) fn new(evidence: &'a Evidence, violation: &Violation) -> Self {
        let core = Counterexample::new(evidence, violation);
        let mut times = core.times();

        let incidents = evidence.history.incidents().iter().filter_map(|(index, event)| {
            let (Event::UnexpectedExit { time, node, .. }
            | Event::NodeError { time, node, .. }
            | Event::ChildCrash { time, node, .. }) = *event
            else {
                return None;
            };
            let event = evidence.history.locate(*index);
            violation.events.contains(&event).then_some(CaseEvent { at: time, node: Some(node), event })
        });
        let incidents = incidents.collect::<Vec<_>>();
        times.extend(incidents.iter().map(|incident| incident.at));
        times.extend(violation.at);
        let stall = violation.stall;
        times.extend(stall.iter().flat_map(|stall| [stall.from, stall.until]));

        let last = evidence.history.last_time();
        let first = times.iter().copied().min().unwrap_or(0);
        let until = times.iter().copied().max().unwrap_or(last);
        let faults = until_healed(evidence);
        // Otherwise, any leaders in the traces are too unreliable to be reported.
        let leaders =
            if evidence.shows(Observable::Leader) { leadership_intervals(evidence) } else { Vec::new() };
        let is_stale_read = violation.kind == ViolationKind::StaleRead;
        let from = first.saturating_sub(LEAD_NS);
        Self { evidence, core, incidents, is_stale_read, stall, faults, leaders, from, until }
    }

    /// Returns the last event of the violation, which completes the proof of the violation.
    pub(crate) fn last_event(&self) -> Option<CaseEvent> {
        self.events().max_by_key(|event| event.at)
    }

    /// Returns the event of the violation at the given time, or else its last event.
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

    /// Returns when the failure began, and a text for this moment, if it was detected only much later.
    pub(crate) fn onset(&self) -> Option<(Time, String)> {
        if let Some(Stall { node, from, .. }) = self.stall {
            return Some((
                from,
                node.map_or("the outage begins".to_owned(), |node| format!("last progress of {node}")),
            ));
        }
        // A lost write is often noticed only by the final reads.
        let acknowledged = self
            .core
            .operations
            .iter()
            .filter(|operation| matches!(operation.completion, Some(Completion::Ok(_))));
        let early = acknowledged.filter(|operation| self.until - operation.invoked_ns > PERIOD_MAX_NS);
        let last = early.max_by_key(|operation| operation.completed_ns)?;
        Some((last.completed_ns?, format!("acknowledged: {}{}", last.text, last.op.on_key())))
    }

    /// Returns the last leader that was elected before the violation was complete.
    pub(crate) fn last_election(&self) -> Option<&LeadershipInterval> {
        let (_, at) = self.period_from_onset().or(self.last_event().map(|last| (0, last.at)))?;
        self.leaders.iter().filter(|interval| interval.from <= at).max_by_key(|interval| interval.from)
    }

    /// Returns the beginning of a failure that was detected only much later.
    pub(crate) fn period_from_onset(&self) -> Option<(Time, Time)> {
        let (onset, _) = self.onset()?;
        Some((onset.saturating_sub(LEAD_NS), self.until.min(onset.saturating_add(PERIOD_MAX_NS / 2))))
    }

    /// Returns the period that contains the violation and the last election before the violation. Returns
    /// `None` if the violation refers to no events.
    pub(crate) fn period(&self) -> Option<(Time, Time)> {
        let until = self.last_event()?.at;
        // If a write was lost long after it was acknowledged, the whole period would be too long to show. So
        // the period covers at most the last `PERIOD_MAX_NS` before the end of the violation.
        let first = self.from.saturating_add(LEAD_NS).max(until.saturating_sub(PERIOD_MAX_NS)).min(until);
        let election = self.last_election().map(|leader| leader.from);
        let election = election.filter(|from| until - from <= PERIOD_MAX_NS);
        Some((election.map_or(first, |from| from.min(first)), until))
    }

    /// Returns the nodes that took part in the violation.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let of_traces = self.core.trace.iter().map(|event| event.node);
        // Of the nodes that answered clients, only the node that answered the last read or watch is included,
        // because this answer contradicts the earlier operations.
        let watches = self.core.operations.iter().filter(|operation| operation.op.kind() == OpKind::Watch);
        let last_watch = watches.max_by_key(|watch| watch.completed_ns);
        let reader = self.last_read().or(last_watch).and_then(|read| read.node);
        of_traces.chain(reader).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the nodes on which a fault can have caused the violation. The nodes that acknowledged the
    /// newer values are not involved in a stale read.
    pub(crate) fn involved(&self) -> Vec<NodeId> {
        if self.is_stale_read {
            return self.nodes();
        }
        if let Some(stall) = self.stall {
            return stall.node.map_or_else(|| self.evidence.expectations.topology().all(), |node| vec![node]);
        }
        self.events().filter_map(|event| event.node).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns where and when the violation occurred.
    fn extent(&self, violation: &Violation) -> Extent {
        let mut onset_ns = self.events().map(|event| event.at).min().unwrap_or(0);
        let shown_by = self.event_at(violation.at).and_then(|event| event.node);
        let mut nodes = self.involved();

        if let Some(stall) = self.stall {
            onset_ns = stall.from;
        } else if let (Some(at), Some(node)) = (violation.at, shown_by) {
            // One step of one node is wrong, and the earlier events only prove that. But what a node lacks
            // after a restart, it lost when it went down.
            let restart = self
                .faults
                .iter()
                .rfind(|fault| fault.effect.down.contains(&node) && (onset_ns..=at).contains(&fault.began));
            if violation.kind.damage_kind() == DamageKind::State {
                onset_ns = restart.map_or(at, |fault| fault.began);
            }
            nodes = vec![node];
        }

        if nodes.is_empty() {
            nodes.clone_from(&self.evidence.expectations.nodes);
        }

        if violation.kind.damage_kind() == DamageKind::Outage {
            // The nodes without a fault should have served, above all their leader.
            let leader = self.leaders_between(self.until, self.until).pop().map(|leader| leader.node);
            nodes.sort_by_key(|&node| (self.is_under_fault(node, self.until), Some(node) != leader));
        } else {
            nodes.sort_by_key(|&node| Some(node) != shown_by);
        }

        Extent { nodes, onset_ns, proven_ns: self.until }
    }

    fn is_under_fault(&self, node: NodeId, at: Time) -> bool {
        self.faults.iter().any(|fault| fault.touches(at, at) && fault.nodes.contains(&node))
    }

    /// Returns the leaders between two times, by term.
    fn leaders_between(&self, from: Time, until: Time) -> Vec<&LeadershipInterval> {
        let mut leaders: Vec<_> =
            self.leaders.iter().filter(|interval| interval.touches(from, until)).collect();
        leaders.sort_by_key(|interval| interval.term);
        leaders
    }

    /// Describes the state of the cluster at the last event of the violation.
    fn state(&self) -> Vec<String> {
        let at = self.until;
        let mut lines = Vec::new();
        for fault in self.faults.iter().filter(|fault| fault.touches(at, at)) {
            let since = seconds(fault.began);
            lines.push(match fault.is_unexpected_exit() {
                true => format!("{} was down since {since}: it had exited on its own", fault.nodes[0]),
                false => format!("{} was in force since {since}", fault.label()),
            });
        }

        if lines.is_empty() {
            let faults = self.faults.iter().filter(|fault| !fault.is_unexpected_exit());
            let healed = faults.filter_map(|fault| Some((fault.ended.filter(|ended| *ended <= at)?, fault)));
            lines.push(match healed.max_by_key(|(ended, _)| *ended) {
                Some((ended, last)) => format!(
                    "no fault was in force; the last one, {}, was healed at {}",
                    last.label(),
                    seconds(ended)
                ),
                None => "no fault had been injected".to_owned(),
            });
        }

        let leaders = self.leaders_between(at, at);
        for interval @ LeadershipInterval { node, from, .. } in &leaders {
            let replaced = leaders.last().is_some_and(|newest| self.has_replaced(newest, interval));
            let note = if replaced { ", although it had been replaced" } else { "" };
            lines.push(format!(
                "{node} considered itself leader{} since {}{note}",
                interval.term_after(" of term "),
                seconds(*from)
            ));
        }
        if leaders.is_empty() && self.evidence.shows_leaders() {
            lines.push("there was no leader".to_owned());
        }

        lines
    }

    fn timeline(&self) -> Vec<String> {
        let mut lines = [self.fault_lines(), self.elections(), self.node_lines(), self.clients()].concat();
        lines.retain(|(_, at, _)| (self.from..=self.until).contains(at));
        lines.sort_by_key(|&(_, at, _)| at);
        let mut lines = folded(lines);
        let left_out = lines.split_off(lines.len().min(LINES_MAX)).len();
        lines.sort_by_key(|&(_, at, _)| at);
        let lines = self.initial_state().into_iter().chain(lines.into_iter().map(|(_, at, text)| (at, text)));
        let note = (left_out > 0).then(|| format!("({left_out} less important lines are left out)"));
        lines.map(|(at, text)| format!("{:>10}  {text}", seconds(at))).chain(note).collect()
    }

    /// Describes the leaders and the faults in force at the start of the timeline.
    fn initial_state(&self) -> BTreeSet<(Time, String)> {
        let led = self.leaders_between(self.from, self.from).into_iter();
        let led = led.map(|led| (led.from, format!("{} leads{}", led.node, led.term_after(" term "))));
        let in_force = self.faults.iter().filter(|fault| fault.touches(self.from, self.from));
        let in_force = in_force.map(|fault| match fault.is_unexpected_exit() {
            true => (fault.began, format!("{} exits on its own", fault.nodes[0])),
            false => (fault.began, format!("FAULT {}", fault.label())),
        });
        led.chain(in_force).filter(|(at, _)| *at < self.from).collect()
    }

    fn fault_lines(&self) -> Vec<TimelineLine> {
        let line = |event: &Event| match event {
            Event::Fault { time, began, fault, action, nodes, receipt, .. } => {
                let doubt = match receipt.outcome {
                    Outcome::Installed => "",
                    Outcome::Skipped => return None,
                    Outcome::Indeterminate => ", uncertain",
                };
                // A fault can cause other events before its evidence is complete. So the timeline lists an
                // injection at the time when it began.
                let (at, what) =
                    if *action == FaultAction::Inject { (began, "FAULT") } else { (time, "healed:") };
                Some((*at, format!("{what} {fault} of {}{doubt}", joined(nodes, "+"))))
            }
            Event::UnexpectedExit { time, node, .. } => Some((*time, format!("{node} exits on its own"))),
            Event::ChildCrash { time, node, .. } => Some((*time, format!("a process of {node} crashes"))),
            Event::Spin { began, node, .. } => Some((*began, format!("{node} begins to spin"))),
            Event::NodeError { time, node, panic: true, .. } => Some((*time, format!("{node} panics"))),
            _ => None,
        };
        let lines = self.evidence.history.incidents().iter().filter_map(|(_, event)| line(event));
        lines.map(|(at, text)| (Rank::FaultOrLeader, at, text)).collect()
    }

    fn elections(&self) -> Vec<TimelineLine> {
        let mut lines = Vec::new();
        for interval @ &LeadershipInterval { node, from, until, .. } in &self.leaders {
            let term = interval.term_after(" term ");
            let votes = joined(&self.voters(interval), "+");
            let by = if votes.is_empty() { votes } else { format!(", elected by {votes}") };
            lines.push((Rank::FaultOrLeader, from, format!("{node} leads{term}{by}")));
            lines.push((Rank::FaultOrLeader, until, format!("{node} no longer leads{term}")));
        }
        for node in self.evidence.member_traces().map(Trace::node) {
            let campaigns = self.evidence.campaigns(node).into_iter();
            lines.extend(campaigns.map(|at| (Rank::Other, at, format!("{node} campaigns"))));
        }
        lines
    }

    /// Returns the nodes that voted for a leader before it was elected, or none unless the evidence shows a
    /// majority.
    fn voters(&self, leader: &LeadershipInterval) -> Vec<NodeId> {
        let vote = TraceEvent::Vote { term: leader.term, candidate: leader.node };
        let votes = self
            .evidence
            .events()
            .filter(|&(place, event)| *event == vote && self.evidence.time(place) <= leader.from);
        let voters: BTreeSet<_> = votes.map(|(place, _)| place.node()).collect();
        let nodes = self.evidence.expectations.nodes.len();
        if nodes > 0 && 2 * voters.len() > nodes { voters.into_iter().collect() } else { Vec::new() }
    }

    fn node_lines(&self) -> Vec<TimelineLine> {
        let mut lines = Vec::new();
        for (place, event) in self.evidence.events() {
            let node = place.node();
            let at = self.evidence.time(place);
            let text = match event {
                // The events of the violation are added below, with their line numbers.
                _ if self.core.trace.iter().any(|event| event.node == node && event.time_ns == at) => {
                    continue;
                }
                TraceEvent::Boot { term: 0, .. } => format!("{node} starts"),
                TraceEvent::Boot { term, .. } => format!("{node} starts, in term {term}"),
                TraceEvent::Truncate { from_index } => {
                    format!("{node} truncates its log from entry {from_index}")
                }
                TraceEvent::Snapshot { .. }
                | TraceEvent::SnapshotSent { .. }
                | TraceEvent::OlderTerm { .. }
                | TraceEvent::VoteRefused { .. }
                | TraceEvent::PreVoteAnswer { .. } => {
                    format!("{node} {}", counterexample::describe(self.evidence, event))
                }
                _ => continue,
            };
            lines.push((Rank::Other, at, text));
        }

        for CoreEvent { node, time_ns, event, line, .. } in &self.core.trace {
            lines.push((Rank::Violation, *time_ns, format!("{node} {event}   ◀ line {line} of its trace")));
        }
        lines
    }

    fn clients(&self) -> Vec<TimelineLine> {
        let mut lines = Vec::new();
        for operation @ CoreOperation { invoked_ns, text, .. } in &self.core.operations {
            let node = operation.node.map(|node| format!(" at {node}")).unwrap_or_default();
            let client = format!("client p{}{node}", operation.process.0);
            let key = operation.op.on_key();
            let is_acknowledged = matches!(operation.completion, Some(Completion::Ok(_)));
            let ended = if is_acknowledged { operation.completed_ns } else { None };
            if ended.is_none_or(|ended| ended - invoked_ns > LONG_NS) {
                lines.push((Rank::Violation, *invoked_ns, format!("{client} requests: {text}{key}")));
            }
            lines.extend(
                ended.map(|at| (Rank::Violation, at, format!("{client}: {text}{key}   ◀ acknowledged"))),
            );
        }
        lines
    }

    /// Lists the leaders during the timeline by term, and shows which of them led at the same time.
    fn leaders(&self) -> Vec<String> {
        let seen = self.leaders_between(self.from, self.until);
        if seen.is_empty() {
            let reason =
                if self.evidence.shows_leaders() { "none" } else { "not recorded: there are no traces" };
            return vec![reason.to_owned()];
        }
        let line = |interval: &&LeadershipInterval| {
            let LeadershipInterval { node, term, has_term, from, until } = **interval;
            let label = if has_term { format!("term {term}: ") } else { String::new() };
            let end = if until == Time::MAX { "the end".to_owned() } else { seconds(until) };
            let successor = seen.iter().find(|next| next.term > term && next.from < until);
            let overlap = successor.map(|next| {
                let length = until.min(self.evidence.history.last_time()).saturating_sub(next.from);
                let length = if length < MILLISECOND { "less than 1 ms".to_owned() } else { seconds(length) };
                format!(
                    "; still considered itself leader for {length} after {} had won{}",
                    next.node,
                    next.term_after(" term ")
                )
            });
            format!("{label}{node}, {} to {end}{}", seconds(from), overlap.unwrap_or_default())
        };
        seen.iter().map(line).collect()
    }
}
