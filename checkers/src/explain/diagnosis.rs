//! Describes each symptom of a run in a few sentences, which the terminal, `explain` and the page share.

use evidence::Evidence;
use evidence::history::event_ref::lines_of;
use evidence::history::{EventRef, NodeId, Time};
use evidence::text::plain::message;
use evidence::text::{names, seconds};
use serde::Serialize;

use crate::explain::ViolationCase;
use crate::explain::circumstances::Circumstances;
use crate::finding::{Finding, Harm, Violation, ViolationForm, ViolationGroup, ViolationKind, failures};

/// What the evidence shows about one symptom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Diagnosis {
    /// The checker that found it.
    pub checker: String,
    /// Its kind, in a few words.
    pub title: String,
    /// The affected nodes.
    pub nodes: Vec<NodeId>,
    /// What was observed, in one or two sentences.
    pub observed: String,
    /// What had happened to the affected nodes, the most telling sentence first.
    pub circumstances: Vec<String>,
    /// The sentence among them that says what a description must state if the system is correct.
    #[serde(skip)]
    pub hint: Option<String>,
    /// The faults that were in force, and the earlier ones. The symptom may need none of them.
    pub faults: Vec<String>,
    /// The event that completes its proof.
    pub event: Option<EventRef>,
    /// The finding of the checker, with only the first violation of this symptom.
    #[serde(skip)]
    pub finding: Finding,
}

/// Where a symptom is in time, for a program that shows it on a timeline.
#[derive(Debug)]
pub struct Moments {
    /// The period that shows it best; `None` if it may have happened at any time.
    pub period: Option<(Time, Time)>,
    /// The last election before it, with a few words.
    pub election: Option<(Time, String)>,
    /// When and where it began, with a few words, if it was detected only much later.
    pub onset: Option<(Time, Option<NodeId>, String)>,
    /// When and where the last event of its proof happened.
    pub last: Option<(Time, Option<NodeId>)>,
    /// Its end, which can be after the last event of the history.
    pub until: Time,
}

/// Describes the symptoms of each [failure](failures).
pub fn diagnose(evidence: &Evidence, findings: &[Finding]) -> Vec<Vec<Diagnosis>> {
    let describe = |failure: Vec<_>| {
        failure.into_iter().map(|symptom| Diagnosis::new(evidence, symptom)).collect::<Vec<_>>()
    };
    failures(findings).into_iter().map(describe).collect()
}

/// Returns the symptoms of a failure that its headline names: the worst one, and beside two leaders also the
/// loss of data.
pub fn headline(failure: &[Diagnosis]) -> Vec<&Diagnosis> {
    let with_harm = |harm| failure.iter().find(|symptom| symptom.violation().kind.harm() == harm);
    let Some(worst) = failure.iter().min_by_key(|symptom| symptom.violation().kind.harm()) else {
        return Vec::new();
    };
    let second = match worst.violation().kind.harm() {
        Harm::LostWrites => with_harm(Harm::TwoLeaders),
        Harm::TwoLeaders => with_harm(Harm::LostCommits),
        _ => None,
    };
    std::iter::once(worst).chain(second).collect()
}

impl Diagnosis {
    fn new(
        evidence: &Evidence,
        ViolationGroup { finding, violation, nodes, .. }: ViolationGroup<'_>,
    ) -> Self {
        let case = ViolationCase::new(evidence, violation);
        let extent = violation.extent.clone().unwrap_or_else(|| case.extent(violation));
        let surroundings = Circumstances { case: &case, violation, extent: &extent };
        let hint = violation.likely_cause.clone().or_else(|| surroundings.undeclared_lease());
        let mut circumstances: Vec<_> = hint.iter().cloned().chain(surroundings.sentences()).collect();

        let mut observed = violation.text.first().unwrap_or(&violation.title).clone();
        let event = case.event_at(violation.at);
        if let Some(event) = &event {
            let lacks_time =
                violation.at != Some(event.at) && violation.stall.is_none() && evidence.history.has_times();
            let time = if lacks_time { seconds(event.at) + ", " } else { String::new() };
            observed += &format!(" ({time}{})", event.event);
            for trace in &evidence.traces {
                for (place, _) in trace.named(&[&event.event]) {
                    circumstances.extend(place.quote());
                }
            }
        }

        let is_stale_read = violation.kind == ViolationKind::StaleRead;
        let replaced_leader = if is_stale_read { case.replaced_leader() } else { None };
        Self {
            checker: finding.checker.clone(),
            title: violation.title.clone(),
            nodes,
            observed: message(&replaced_leader.unwrap_or_else(|| sentence(&observed))),
            circumstances: circumstances.iter().map(|line| message(line)).collect(),
            hint: hint.as_deref().map(message),
            faults: surroundings.faults(),
            event: event.map(|event| event.event),
            finding: Finding { violations: vec![violation.clone()], ..finding.clone() },
        }
    }

    /// Returns where the symptom is in time.
    pub fn moments(&self, evidence: &Evidence) -> Moments {
        let case = ViolationCase::new(evidence, self.violation());
        // States are compared only now and then, so they may have diverged at any time.
        let has_time = self.finding.violation_form != ViolationForm::DifferenceAtTheEnd;
        Moments {
            period: if has_time { case.period_from_onset().or_else(|| case.period()) } else { None },
            election: case
                .last_election()
                .map(|led| (led.from, format!("{} became leader{}", led.node, led.term_after(" of term ")))),
            onset: case.onset().map(|(at, text)| (at, case.stall.and_then(|stall| stall.node), text)),
            last: case.last_event().map(|last| (last.at, last.node)),
            until: case.until,
        }
    }

    /// Returns the first violation of the symptom.
    pub fn violation(&self) -> &Violation {
        &self.finding.violations[0]
    }

    /// Returns the title, the nodes and the checker: `stale read on n1 (failed check: linearizable)`.
    pub fn heading(&self) -> String {
        let on = if self.nodes.is_empty() { String::new() } else { format!(" on {}", names(&self.nodes)) };
        format!("{}{on} (failed check: {})", self.title, self.checker)
    }

    /// Returns the observation, the circumstances and the faults.
    pub fn sentences(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.observed).chain(&self.circumstances).chain(&self.faults)
    }
}

/// Adds the extent to each violation and unexpected exit.
pub(crate) fn locate(evidence: &Evidence, findings: &mut [Finding]) {
    for finding in findings {
        for violation in finding.violations.iter_mut().filter(|violation| violation.kind.is_symptom()) {
            let mut extent = ViolationCase::new(evidence, violation).extent(violation);
            // States are compared only now and then, so they may have diverged at any time.
            if finding.violation_form == ViolationForm::DifferenceAtTheEnd {
                extent.onset_ns = 0;
            }
            if let Some(culprit) = violation.culprit {
                extent.nodes = vec![culprit];
            }
            violation.extent = Some(extent);
        }
    }
}

/// Puts the findings of two checkers in causal order: the violation that happened first is the cause.
pub(crate) fn order(evidence: &Evidence, findings: &mut [Finding], pair: [&str; 2]) {
    let violated = |checker: &str| {
        let finding = findings.iter().position(|finding| finding.checker == checker)?;
        Some((finding, completed_at(evidence, findings[finding].violations.first()?)?))
    };
    if let (Some((first, at)), Some((second, earlier))) = (violated(pair[0]), violated(pair[1]))
        && first < second
        && earlier < at
    {
        findings[first..=second].rotate_right(1);
    }
}

/// Changes the kind "stale read or lost write" to "stale read" if the traces show that a replaced leader
/// answered the read. A stale answer of a replaced leader does not indicate that the newer write was lost.
pub(crate) fn refine_kinds(evidence: &Evidence, findings: &mut [Finding]) {
    for finding in findings {
        let mut is_refined = false;
        for (position, violation) in finding.violations.iter_mut().enumerate() {
            if violation.kind == ViolationKind::StaleReadOrLostWrite
                && ViolationCase::new(evidence, violation).replaced_leader().is_some()
            {
                violation.kind = ViolationKind::StaleRead;
                violation.title = ViolationKind::StaleRead.title();
                is_refined |= position == 0;
            }
        }
        if is_refined {
            finding.summarize();
        }
    }
}

/// Returns the time of the last event of a violation.
pub fn completed_at(evidence: &Evidence, violation: &Violation) -> Option<Time> {
    let history = &evidence.history;
    let named: Vec<_> = violation.events.iter().collect();
    let lines = lines_of(history.name(), &named);
    let of_history = history.recorded().filter(|(index, _)| lines.contains(&history.line(*index)));
    let of_traces = evidence.traces.iter().flat_map(|trace| trace.named(&named));
    of_history.map(|(_, event)| event.time()).chain(of_traces.map(|(place, _)| evidence.time(place))).max()
}

/// Converts a headline to a sentence. A headline begins with a lowercase letter, because it follows a title
/// and a colon.
fn sentence(headline: &str) -> String {
    format!("{}.", capitalized(headline.trim_end_matches('.')))
}

/// Capitalizes the first word, unless it is a name such as `n1` or `clock-step`.
fn capitalized(text: &str) -> String {
    let first = text.split(' ').next().unwrap_or_default();
    if first.is_empty() || !first.chars().all(|letter| letter.is_ascii_lowercase()) {
        return text.to_owned();
    }
    text[..1].to_ascii_uppercase() + &text[1..]
}
