//! Diagnoses the cause of an invalid run in a few sentences.
//!
//! The violation of one rule often causes further violations. Example: a node forgets its vote, so a term has two
//! leaders, so an acknowledged write is lost, so a read is stale. [`CHECKERS`](crate::CHECKERS) and the findings are in
//! causal order: causes come before their effects. The diagnosis describes the first violation, the event that
//! completes the proof of the violation, and the faults that can have triggered it. It states only what was observed: a fault
//! is named only if it began before the violation and affected a node or a link that is involved.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use evidence::Evidence;
use evidence::disturbance::Disturbance;
use evidence::history::event_ref::lines_of;
use evidence::history::{Event, EventRef, FaultEffect, NodeId, Phase, Source, Time};
use evidence::text::log_lines::{is_logged_error, printable};
use evidence::text::plain::message;
use evidence::text::{count, names, seconds};
use serde::Serialize;

use crate::explain::{AnomalyCase, PERIOD_MAX_NS};
use crate::finding::{Anomaly, AnomalyKind, Concern, Finding, Stall, Suspect, Verdict};

/// Maximum number of nodes whose lost data the sentence about a power loss describes.
const LOSSES_MAX: usize = 2;
/// Maximum number of faults that are named. The others are counted.
const FAULTS_MAX: usize = 3;
/// Maximum length of a quoted error, in characters.
const QUOTE_CHARS: usize = 240;
/// The longest time from an error in a log until the harness records it.
const ERROR_DELAY_NS: Time = 1_200_000_000;

/// The cause of an invalid run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Diagnosis {
    /// The checker that found the first violation in causal order.
    pub checker: String,
    /// The kind of the violation, in a few words.
    pub title: String,
    /// A description of the violation, in one or two sentences.
    pub cause: String,
    /// The faults that can have triggered the violation, in one sentence that begins with the most likely one.
    pub fault: Option<String>,
    /// The panic or last error of an involved node, the line of a log that shows the violation, and the
    /// most frequent error of the clients, in one sentence each.
    pub errors: Vec<String>,
    /// The event that completes the proof of the violation.
    pub event: Option<EventRef>,
    /// The other violations, which the first violation may have caused, as pairs of checker name and title.
    pub others: Vec<(String, String)>,
}

impl Diagnosis {
    /// Diagnoses the first violation in the findings, which must be in causal order. Returns `None` if no finding is
    /// invalid.
    pub fn of(evidence: &Evidence, findings: &[Finding]) -> Option<Self> {
        let mut invalid = findings.iter().filter(|finding| finding.verdict() == Verdict::Invalid);
        let first = invalid.next()?;
        let others = invalid.map(|finding| (finding.checker.clone(), finding.summary.clone())).collect();
        let (checker, concern) = (first.checker.clone(), first.concern);
        let Some(anomaly) = first.anomalies.first() else {
            let (title, cause, errors) = (first.summary.clone(), sentence(&first.summary), Vec::new());
            return Some(Self { checker, title, cause, fault: None, errors, event: None, others });
        };
        let case = AnomalyCase::new(evidence, anomaly);
        let what = anomaly.text.first().unwrap_or(&anomaly.title);
        let event = case.event_at(anomaly.at);
        let at = event.as_ref().map_or_else(|| evidence.history.last_time(), |event| event.at);
        let mut nodes = case.involved();
        if nodes.is_empty() || concern == Concern::Outage {
            nodes.clone_from(&evidence.expectations.nodes);
        }
        let faults = likely_faults(evidence, &case, first, &nodes, at);
        // States are compared only now and then, so any earlier restart can be the cause.
        let is_timeless = concern == Concern::OutOfBounds
            || (concern == Concern::DifferenceAtTheEnd
                && faults.iter().all(|fault| fault.effect.lost_unsynced.is_empty()));
        let fault = match &faults[..] {
            _ if is_timeless => all_faults(&case.faults),
            // This checker reports only events that no fault explains.
            _ if concern == Concern::NeedlessElection => None,
            [] => None,
            faults => Some(faults_sentence(&case, faults)),
        };
        let from = faults.iter().map(|fault| fault.began).fold(case.first_event(), Time::min);
        let mut errors = Vec::from_iter(node_error(
            evidence,
            &nodes,
            from,
            at.max(case.stall.map_or(0, |stall| stall.until)),
            concern,
        ));
        if let Some(Stall { node: Some(node), from, .. }) =
            case.stall.filter(|_| concern == Concern::NoRecovery)
        {
            errors.insert(0, format!("The last progress of {node} was at {}.", seconds(from)));
        }
        if let Some(event) = &event {
            for trace in &evidence.traces {
                for (place, _) in trace.named(&[&event.event]) {
                    errors.extend(place.quote().iter().map(|line| message(line)));
                }
            }
        }
        if evidence.expectations.relies_on_clocks
            && let Some(skew) = faults
                .iter()
                .find(|fault| !fault.effect.skewed.is_empty() && fault.effect.impaired.is_empty())
        {
            errors.push(format!("The system relies on a limited drift of its clocks, which {} has not kept; this violation may need that drift.", skew.fault));
        }
        if concern.is_failure() {
            errors.extend(client_error(evidence, &nodes, concern, case.first_event()));
        }
        let replaced_leader =
            if anomaly.kind == AnomalyKind::StaleRead { case.replaced_leader() } else { None };
        let title = anomaly.title.clone();
        let cause = replaced_leader.unwrap_or_else(|| match &event {
            Some(event)
                if anomaly.at == Some(event.at)
                    || anomaly.stall.is_some()
                    || !evidence.history.has_times() =>
            {
                sentence(&format!("{what} ({})", event.event))
            }
            Some(event) => sentence(&format!("{what} ({}, {})", seconds(event.at), event.event)),
            None => sentence(what),
        });
        let (cause, event) = (message(&cause), event.map(|event| event.event));
        Some(Self { checker, title, cause, fault, errors, event, others })
    }

    /// Returns the cause, the faults and the errors.
    pub fn sentences(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.cause).chain(&self.fault).chain(&self.errors)
    }
}

/// Quotes the last panic that one of the nodes logged between `from` and `until`, or else their last error. Returns `None` for a panic if the anomaly already is about one.
fn node_error(
    evidence: &Evidence,
    nodes: &[NodeId],
    from: Time,
    until: Time,
    concern: Concern,
) -> Option<String> {
    let errors = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
        Event::NodeError { time, node, panic, text } if *panic || is_logged_error(text) => {
            Some((*panic, *time, *node, text))
        }
        Event::Death { time, node, log, .. } => {
            Some((false, *time, *node, log.iter().rfind(|line| is_logged_error(line))?))
        }
        _ => None,
    });
    // A later error may describe a failure, but it cannot have caused a wrong answer.
    let period = from..=until.saturating_add(if concern.is_failure() { ERROR_DELAY_NS } else { 0 });
    let (panic, time, node, text) =
        errors.filter(|(_, time, node, _)| period.contains(time) && nodes.contains(node)).max()?;
    let (what, quote) = (if panic { "Panic" } else { "Last error" }, printable(text, QUOTE_CHARS));
    (!(panic && concern == Concern::Crash))
        .then(|| format!("{what} of {node}, at {}: {quote}", seconds(time)))
}

/// Quotes the most frequent error that the clients of the nodes received since the failure began.
fn client_error(evidence: &Evidence, nodes: &[NodeId], concern: Concern, began: Time) -> Option<String> {
    let healed = evidence.history.phase_start(Phase::Recovery);
    let period = match (concern, healed) {
        (Concern::NoRecovery, Some(healed)) => healed..Time::MAX,
        (Concern::Outage, Some(healed)) => began..healed,
        _ => began..Time::MAX,
    };
    let mut errors = BTreeMap::<&str, usize>::new();
    for operation in evidence.history.operations() {
        if let Some(reason) = operation.reason()
            && operation.node.is_some_and(|node| nodes.contains(&node))
            && operation.completed_at.is_some_and(|at| period.contains(&at))
        {
            *errors.entry(&reason.text).or_default() += 1;
        }
    }
    let (reason, times) = errors.into_iter().max_by_key(|&(_, times)| times)?;
    Some(format!(
        "Most frequent error of the clients, {}: {}",
        count(times, "time"),
        printable(reason, QUOTE_CHARS)
    ))
}

/// Adds the extent to each violation and death.
pub(crate) fn locate(evidence: &Evidence, findings: &mut [Finding]) {
    for finding in findings {
        for anomaly in finding.anomalies.iter_mut().filter(|anomaly| anomaly.kind.is_symptom()) {
            let mut extent = AnomalyCase::new(evidence, anomaly).extent(anomaly);
            // States are compared only now and then, so they may have diverged at any time.
            if finding.concern == Concern::DifferenceAtTheEnd {
                extent.onset_ns = 0;
            }
            anomaly.extent = Some(extent);
        }
    }
}

/// Puts the findings of two checkers in causal order: the violation that happened first is the cause.
pub(crate) fn order(evidence: &Evidence, findings: &mut [Finding], pair: [&str; 2]) {
    let violated = |checker: &str| {
        let finding = findings.iter().position(|finding| finding.checker == checker)?;
        Some((finding, completed_at(evidence, findings[finding].anomalies.first()?)?))
    };
    if let (Some((first, at)), Some((second, earlier))) = (violated(pair[0]), violated(pair[1]))
        && first < second
        && earlier < at
    {
        findings[first..=second].rotate_right(1);
    }
}

/// Changes the kind "stale read or lost write" to "stale read" if the traces show that a replaced leader answered the
/// read. A stale answer of a replaced leader does not indicate that the newer write was lost.
pub(crate) fn refine_kinds(evidence: &Evidence, findings: &mut [Finding]) {
    for finding in findings {
        let mut is_refined = false;
        for (position, anomaly) in finding.anomalies.iter_mut().enumerate() {
            if anomaly.kind == AnomalyKind::StaleReadOrLostWrite
                && AnomalyCase::new(evidence, anomaly).replaced_leader().is_some()
            {
                (anomaly.kind, anomaly.title) = (AnomalyKind::StaleRead, AnomalyKind::StaleRead.title());
                is_refined |= position == 0;
            }
        }
        if is_refined {
            finding.summarize();
        }
    }
}

/// Returns the faults that can have triggered the violation of a finding at the time `at`, the most likely one
/// first. They were in force between the first event of the violation and `at`, and affected the involved `nodes`.
fn likely_faults<'a>(
    evidence: &Evidence,
    case: &'a AnomalyCase<'_>,
    &Finding { concern, suspect, .. }: &Finding,
    nodes: &[NodeId],
    at: Time,
) -> Vec<&'a Disturbance> {
    let size = evidence.expectations.nodes.len();
    let depends_on_disk = suspect == Some(Suspect::LostData);
    let (from, at) = match (case.period_from_onset(), concern) {
        (Some(period), _) if case.stall.is_some() => period,
        (Some((from, _)), _) => (from, at),
        (None, Concern::DifferenceAtTheEnd) => (0, at),
        (None, _) => (case.first_event().max(at.saturating_sub(PERIOD_MAX_NS)), at),
    };
    let replaced = case.last_replaced(from, at);
    let relevance = |fault: &&Disturbance| {
        let concerns = |node: &NodeId| nodes.contains(node);
        let effect = &fault.effect;
        let only_skews = *effect
            == FaultEffect {
                skewed: effect.skewed.clone(),
                clock_step_ms: effect.clock_step_ms,
                ..FaultEffect::default()
            };
        if only_skews && suspect != Some(Suspect::SkewedClock) {
            return None;
        }
        let lost_data = effect.lost_unsynced.iter().chain(&effect.wiped).any(concerns);
        let restarted = lost_data || effect.down.iter().any(concerns);
        // A fault that caused a leader change usually explains what clients observed afterwards.
        let changed_leader = replaced.is_some_and(|(leader, elected)| {
            fault.nodes.contains(&leader) && fault.touches(from, elected) && fault.began <= elected
        });
        let is_active = fault.ended.is_none_or(|ended| ended >= at);
        // A compaction affects the watches on all nodes.
        let concerns_nodes = fault.nodes.iter().any(concerns)
            || (concern == Concern::WrongEvents && !effect.compacting.is_empty());
        let cut_off = |node: &NodeId| effect.cut.iter().filter(|(_, to)| to == node).count();
        let cuts_links = effect.cut.iter().any(|(from, to)| concerns(from) && concerns(to))
            || nodes.iter().any(|node| cut_off(node) > 0 && 2 * cut_off(node) >= size);
        let relevant = changed_leader || concerns_nodes || cuts_links;
        let by_disk = (depends_on_disk && lost_data, depends_on_disk && restarted);
        let rank = (by_disk, changed_leader, is_active && concerns_nodes, concerns_nodes, fault.began);
        relevant.then_some(rank)
    };
    // A crash is not its own cause.
    let earlier = case
        .faults
        .iter()
        .filter(|fault| fault.began <= at && !(fault.is_death() && concern == Concern::Crash));
    let mut ranked = earlier.filter_map(|fault| Some((relevance(&fault)?, fault))).collect::<Vec<_>>();
    let last = ranked.last().map(|(_, fault)| *fault);
    ranked.retain(|(_, fault)| fault.touches(from, at));
    ranked.sort_by_key(|(relevance, _)| Reverse(*relevance));
    let mut faults = ranked.into_iter().map(|(_, fault)| fault).collect::<Vec<_>>();
    // A node can fail long after its last fault was healed.
    if faults.is_empty() && (concern.is_failure() || case.stall.is_some()) {
        faults.extend(last);
    }
    faults
}

/// Counts the faults of a run.
fn all_faults(faults: &[Disturbance]) -> Option<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for fault in faults {
        *counts.entry(&fault.fault).or_default() += 1;
    }
    let counts = counts.into_iter().map(|(fault, count)| format!("{fault} {count}")).collect::<Vec<_>>();
    (!counts.is_empty()).then(|| format!("Faults of the run: {}.", counts.join(", ")))
}

fn faults_sentence(case: &AnomalyCase<'_>, faults: &[&Disturbance]) -> String {
    let named = faults.iter().take(FAULTS_MAX).map(|fault| fault_phrase(case, fault));
    let more = (faults.len() > FAULTS_MAX).then(|| format!("and {} more", faults.len() - FAULTS_MAX));
    let label = if faults.len() == 1 { "Fault" } else { "Faults" };
    format!("{label}: {}.", named.chain(more).collect::<Vec<_>>().join("; "))
}

fn fault_phrase(case: &AnomalyCase<'_>, fault: &Disturbance) -> String {
    let has_led =
        case.leaders_between(fault.began, fault.began).iter().any(|leader| fault.nodes == [leader.node]);
    let nodes = format!("{}{}", if has_led { "the leader " } else { "" }, names(&fault.nodes));
    let name = &fault.fault;
    let began = seconds(fault.began);
    if fault.is_death() {
        return format!("{nodes} exited on its own at {began}");
    }
    if !fault.effect.lost_unsynced.is_empty() {
        let lost = lost_data(case.evidence, fault);
        let lost = if lost.is_empty() { String::new() } else { format!(" ({})", lost.join("; ")) };
        return format!("{name} of {nodes} at {began}, which removed unsynced data{lost}");
    }
    match fault.ended {
        Some(ended) => format!("{name} of {nodes}, active from {began} to {}", seconds(ended)),
        None => format!("{name} of {nodes}, active since {began}"),
    }
}

/// Describes the data that files lost in a power loss, according to the evidence in the receipt of the fault. Returns
/// at most [`LOSSES_MAX`] descriptions, and the number of the others.
fn lost_data(evidence: &Evidence, fault: &Disturbance) -> Vec<String> {
    let event = evidence.history.incidents().iter().find(|(index, _)| *index == fault.event);
    let Some((_, Event::Fault { receipt, .. })) = event else { return Vec::new() };
    let lost = receipt.evidence.iter().filter(|seen| seen.source == Source::DiskLoss);
    let lost = lost.map(|seen| match seen.node {
        Some(node) => format!("{node} {}", seen.seen),
        None => seen.seen.clone(),
    });
    let mut lost = lost.collect::<Vec<_>>();
    let more = lost.len().saturating_sub(LOSSES_MAX);
    lost.truncate(LOSSES_MAX);
    lost.extend((more > 0).then(|| format!("and {more} more")));
    lost
}

/// Returns the time of the last event of an anomaly.
pub fn completed_at(evidence: &Evidence, anomaly: &Anomaly) -> Option<Time> {
    let (history, named) = (&evidence.history, Vec::from_iter(&anomaly.events));
    let lines = lines_of(history.name(), &named);
    let of_history = history.recorded().filter(|(index, _)| lines.contains(&history.line(*index)));
    let of_traces = evidence.traces.iter().flat_map(|trace| trace.named(&named));
    of_history.map(|(_, event)| event.time()).chain(of_traces.map(|(place, _)| evidence.time(place))).max()
}

/// Converts a headline to a sentence. A headline begins with a lowercase letter, because it follows a title and a
/// colon.
fn sentence(headline: &str) -> String {
    let headline = headline.trim_end_matches('.');
    let first = headline.split(' ').next().unwrap_or_default();
    // The names of nodes and processes, such as `n1` and `p6's`, keep their lowercase letter.
    let is_word = !first.is_empty() && first.chars().all(|letter| letter.is_ascii_lowercase());
    match headline.chars().next().filter(|_| is_word) {
        Some(letter) => format!("{}{}.", letter.to_ascii_uppercase(), &headline[1..]),
        None => format!("{headline}."),
    }
}
