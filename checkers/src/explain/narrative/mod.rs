//! Describes what happened in a run, whatever its verdict and its system.
//!
//! ```text
//! At 2.3 s, the leader n2 was cut off from the other nodes for 1.9 s. n4 won term 2, while n2 still led term 1.
//! n2 returned in term 1, followed n4 in term 2, and dropped its log entries from index 412.
//! ```
//!
//! The run is cut into *periods*. A period begins with a fault while no other is in force, and lasts until the next period, so
//! it includes the return of the nodes. Each period is a list of *facts*: [`faults`] has those about the faults, and [`nodes`]
//! those about what the nodes did. This module folds similar periods, selects facts, and joins them into sentences.
//!
//! A fact states only what the evidence shows. If the logs lack terms or campaigns, the sentences have none.

mod faults;
mod nodes;

use std::collections::BTreeSet;

use evidence::Evidence;
use evidence::disturbance::{Disturbance, until_healed};
use evidence::history::{NodeId, RunStage, Time};
use evidence::text::count;
use evidence::text::plain::message;

use super::diagnosis::{Diagnosis, headline};
pub(super) use faults::settings;
use nodes::Nodes;

/// The maximum number of periods in the short version.
const PERIODS_MAX: usize = 3;
/// The maximum number of facts about one period, in the short and in the long version.
const SHORT_FACTS_MAX: usize = 10;
const LONG_FACTS_MAX: usize = 40;
/// The long version describes this many similar periods, and only counts further ones.
const SIMILAR_MAX: usize = 3;
/// The maximum number of facts in one sentence.
const PREDICATES_MAX: usize = 4;
/// The long version prints one time for each sentence, so a sentence covers at most this time.
const SENTENCE_SPAN_MAX: Time = 1_000_000_000;

/// One thing that happened, as a part of a sentence.
struct Fact {
    at: Time,
    kind: FactKind,
    /// Successive facts about one node share a sentence.
    node: Option<NodeId>,
    subject: String,
    predicate: String,
}

/// The kinds of facts, the most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FactKind {
    Fault,
    /// A node has exited on its own, or has lost its term.
    Damage,
    /// The period ends without a leader, or most of its operations have not succeeded.
    Outage,
    /// The cluster has kept its leader, or most operations have succeeded.
    Calm,
    Election,
    Deposal,
    Return,
    /// A node has dropped entries, or has installed a snapshot.
    Repair,
    /// Such a fact depends on the timing, so two periods are similar although only one has it.
    Detail,
}

impl Fact {
    fn of(node: NodeId, at: Time, kind: FactKind, predicate: String) -> Self {
        Self { at, kind, node: Some(node), subject: node.to_string(), predicate }
    }

    fn of_cluster(at: Time, kind: FactKind, subject: &str, predicate: String) -> Self {
        Self { at, kind, node: None, subject: subject.to_owned(), predicate }
    }
}

/// Faults that overlap, and the time until the next fault.
struct Period {
    from: Time,
    until: Time,
    faults: Vec<Disturbance>,
    facts: Vec<Fact>,
    /// What similar periods have in common: their faults with the settings, and the kinds of their facts.
    pattern: (Vec<String>, BTreeSet<FactKind>),
}

/// Returns a few short paragraphs. For a failure, they describe the periods in which it began and was proven, and end at its
/// proof. Otherwise they describe the first periods that differ from each other.
pub fn short(evidence: &Evidence, failure: Option<&[Diagnosis]>) -> Vec<String> {
    let extents =
        failure.map(headline).into_iter().flatten().filter_map(|shown| shown.violation().extent.as_ref());
    let extents = Vec::from_iter(extents);
    let Some(proven) = extents.iter().map(|extent| extent.proven_ns).max() else {
        return overview(periods(evidence, end_of_clients(evidence)));
    };
    let onset = extents.iter().map(|extent| extent.onset_ns).min().unwrap_or(0);
    let all = periods(evidence, proven);
    let mut paragraphs = Vec::new();
    for (position, period) in all.iter().enumerate() {
        // An onset of 0 is unknown.
        let has_onset = onset > 0 && (period.from..period.until).contains(&onset);
        if position + 1 == all.len() || (has_onset && !period.faults.is_empty()) {
            paragraphs.push(period.paragraph());
        }
    }
    let others = all.len() - paragraphs.len();
    paragraphs.extend(left_out(others));
    paragraphs
}

/// Returns one line for each sentence about the whole run, with its time. An empty line separates the periods.
pub fn long(evidence: &Evidence) -> Vec<String> {
    let all = periods(evidence, evidence.history.last_time());
    let mut lines = Vec::new();
    for (position, period) in all.iter().enumerate() {
        let is_similar = |other: &&Period| other.pattern == period.pattern;
        let nth = all[..=position].iter().filter(is_similar).count();
        if nth > SIMILAR_MAX {
            continue;
        }
        if !lines.is_empty() {
            lines.push(String::new());
        }
        for (at, sentence) in period.sentences(LONG_FACTS_MAX, SENTENCE_SPAN_MAX) {
            lines.push(format!("{:>8}  {}", tenths(at), capitalized(&sentence)));
        }
        let later = Vec::from_iter(all[position + 1..].iter().filter(is_similar));
        if let Some(last) = later.last().filter(|_| nth == SIMILAR_MAX) {
            let times = count(later.len(), "more time");
            lines.push(format!("{:8}  Much the same happened {times}, last at {}.", "", tenths(last.from)));
        }
    }
    lines
}

fn overview(mut rest: Vec<Period>) -> Vec<String> {
    let mut paragraphs = Vec::new();
    while !rest.is_empty() && paragraphs.len() < PERIODS_MAX {
        let first = rest.remove(0);
        let similar = rest.extract_if(.., |other| other.pattern == first.pattern).count();
        let mut paragraph = first.paragraph();
        if similar > 0 {
            paragraph += &format!(" Much the same happened {}.", count(similar, "more time"));
        }
        paragraphs.push(paragraph);
    }
    paragraphs.extend(left_out(rest.len()));
    paragraphs
}

fn left_out(periods: usize) -> Option<String> {
    (periods > 0).then(|| format!("`explain` describes {} of this run.", count(periods, "more period")))
}

/// Afterwards, the harness reads the final state and stops the nodes.
fn end_of_clients(evidence: &Evidence) -> Time {
    evidence.history.stage_start(RunStage::FinalReads).unwrap_or(evidence.history.last_time())
}

/// Returns the periods of a run up to the time `end`.
fn periods(evidence: &Evidence, end: Time) -> Vec<Period> {
    if !evidence.history.has_times() {
        return Vec::new();
    }
    let begin = |from| Period {
        from,
        until: end,
        faults: Vec::new(),
        facts: Vec::new(),
        pattern: Default::default(),
    };
    let mut periods = Vec::new();
    let mut current = begin(evidence.history.stage_start(RunStage::Drive).unwrap_or(0).min(end));
    for fault in until_healed(evidence) {
        if fault.is_unexpected_exit() || fault.began > end {
            continue;
        }
        if !current.faults.iter().any(|earlier| earlier.touches(fault.began, fault.began)) {
            current.until = fault.began;
            periods.push(std::mem::replace(&mut current, begin(fault.began)));
        }
        current.faults.push(fault);
    }
    periods.push(current);

    let nodes = Nodes::of(evidence);
    for period in &mut periods {
        let mut facts = Vec::new();
        for fault in &period.faults {
            facts.push(faults::fact(evidence, fault, &|node| nodes.role_at(node, fault.began), end));
            let hits_leader =
                nodes.leader_at(fault.began).is_some_and(|leader| fault.nodes.contains(&leader.node));
            period.pattern.0.push(format!("{} {hits_leader}", settings(evidence, fault)));
        }
        facts.extend(nodes.facts(period));
        facts.sort_by_key(|fact| fact.at);
        // Two faults on one node can lead to the same fact.
        facts.dedup_by(|one, other| {
            one.node.is_some()
                && (one.at, one.node, &one.predicate) == (other.at, other.node, &other.predicate)
        });
        period.pattern.1 =
            facts.iter().map(|fact| fact.kind).filter(|kind| *kind != FactKind::Detail).collect();
        period.facts = facts;
    }
    // The time before the first fault is usually uneventful.
    let is_calm = periods[0].pattern.1.iter().all(|kind| *kind == FactKind::Calm);
    if periods[0].facts.is_empty() || (is_calm && periods.len() > 1) {
        periods.remove(0);
    }
    periods
}

impl Period {
    fn paragraph(&self) -> String {
        let mut paragraph = match self.faults.first() {
            Some(_) => format!("At {},", tenths(self.from)),
            None => "Without a fault,".to_owned(),
        };
        for (position, (_, sentence)) in self.sentences(SHORT_FACTS_MAX, Time::MAX).into_iter().enumerate() {
            paragraph += " ";
            paragraph += &if position == 0 { sentence } else { capitalized(&sentence) };
        }
        paragraph
    }

    /// Returns the sentences about the most important facts, each with its time. They begin with a lowercase letter.
    fn sentences(&self, facts_max: usize, span_max: Time) -> Vec<(Time, String)> {
        let mut positions = Vec::from_iter(0..self.facts.len());
        positions.sort_by_key(|&position| self.facts[position].kind);
        let omitted = positions.split_off(positions.len().min(facts_max)).len();
        positions.sort_unstable();

        let mut groups = Vec::<Vec<&Fact>>::new();
        for fact in positions.into_iter().map(|position| &self.facts[position]) {
            match groups.last_mut() {
                Some(group)
                    if group.len() < PREDICATES_MAX
                        && fact.at - group[0].at <= span_max
                        && continues(group[group.len() - 1], fact) =>
                {
                    group.push(fact);
                }
                _ => groups.push(vec![fact]),
            }
        }
        let mut sentences = Vec::new();
        for group in groups {
            let predicates = Vec::from_iter(group.iter().map(|fact| &fact.predicate));
            sentences.push((group[0].at, message(&format!("{} {}.", group[0].subject, listed(&predicates)))));
        }
        if omitted > 0 {
            sentences.push((self.until, format!("({} left out.)", count(omitted, "more event"))));
        }
        sentences
    }
}

/// Whether a fact continues the sentence of the previous one. A fault and a return always begin a sentence.
fn continues(previous: &Fact, fact: &Fact) -> bool {
    let begins = matches!(fact.kind, FactKind::Fault | FactKind::Return);
    !begins && previous.kind != FactKind::Fault && fact.node.is_some() && fact.node == previous.node
}

/// Formats a list: `a`, `a and b`, `a, b and c`.
fn listed(items: &[impl ToString]) -> String {
    match items {
        [] => String::new(),
        [only] => only.to_string(),
        [first @ .., last] => format!("{} and {}", evidence::text::joined(first, ", "), last.to_string()),
    }
}

/// Formats nanoseconds as seconds with one decimal.
fn tenths(time: Time) -> String {
    format!("{:.1} s", time as f64 / 1e9)
}

/// Capitalizes the first word, unless it is a name such as `n1` or `clock-step`.
pub(super) fn capitalized(text: &str) -> String {
    let first = text.split(' ').next().unwrap_or_default();
    if first.is_empty() || !first.chars().all(|letter| letter.is_ascii_lowercase()) {
        return text.to_owned();
    }
    text[..1].to_ascii_uppercase() + &text[1..]
}
