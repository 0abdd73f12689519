//! The lines about the violations of a run, and about the events that prove one of them.

use evidence::Evidence;
use evidence::disturbance::start_of_ending;
use evidence::history::{NodeId, Time, is_write};

use super::{Line, Topic, tenths};
use crate::explain::counterexample::Counterexample;
use crate::explain::diagnosis::{Diagnosis, headline};
use crate::explain::recorded::unconfirmed;

/// A longer proof is left to its own section of `explain`, because a part of it can suggest the opposite.
const PROOF_LINES_MAX: usize = 8;

/// Says when the origin and the worst symptoms of each failure were proven, and the `shown` symptom.
pub(super) fn lines(
    evidence: &Evidence,
    failures: &[Vec<Diagnosis>],
    shown: Option<&Diagnosis>,
) -> Vec<Line> {
    let mut lines = Vec::new();
    for failure in failures {
        let worst = headline(failure);
        for (position, symptom) in failure.iter().enumerate() {
            let violation = symptom.violation();
            let Some(extent) = &violation.extent else { continue };
            // The first symptom is the probable origin of the others.
            if position == 0 || worst.contains(&symptom) || shown == Some(symptom) {
                let label = if violation.kind.is_violation() { "violation" } else { "unexplained" };
                let place = if is_in_ending(evidence, symptom) { " in the ending" } else { "" };
                lines.push(line(
                    extent.proven_ns,
                    &format!("{label}{place}"),
                    &symptom.title,
                    &symptom.nodes,
                ));
            }
        }
    }

    for (kind, recorded) in unconfirmed(evidence, failures) {
        if let Some((_, proven)) = recorded.period {
            lines.push(line(proven, "recorded violation", &kind.title(), &recorded.nodes));
        }
    }
    lines
}

/// Whether a symptom began only in the ending. It may then have nothing to do with the scenario.
pub fn is_in_ending(evidence: &Evidence, symptom: &Diagnosis) -> bool {
    let times = start_of_ending(evidence).zip(period(evidence, Some(symptom)));
    times.is_some_and(|(ending, (onset, _))| ending <= onset)
}

fn line(at: Time, label: &str, title: &str, nodes: &[NodeId]) -> Line {
    // Of several nodes, only one was affected at this time.
    let on = if let [node] = nodes { format!(" on {node}") } else { String::new() };
    Line::new(at, Topic::Violation, format!("{label}: {title}{on}"))
}

/// Describes the answers and the trace events that prove a symptom, except for the elections in `story`.
pub(super) fn proof(evidence: &Evidence, symptom: &Diagnosis, story: &[Line]) -> Vec<Line> {
    let core = Counterexample::new(evidence, symptom.violation());
    let mut lines = Vec::new();
    for operation in &core.operations {
        let recorded = &evidence.history.operations()[operation.index];
        let Some(at) = recorded.returned() else { continue };
        let node = operation.node.map_or("the system".to_owned(), |node| node.to_string());
        let verb = if is_write(recorded) { "acknowledged" } else { "answered" };
        let mut text = format!("proof: {node} {verb} {}{}", operation.text, operation.op.on_key());

        // A request that has waited through a fault or an election is often the clue.
        let sent = tenths(recorded.invoked_at);
        if sent != tenths(at) && story.iter().any(|line| (recorded.invoked_at..at).contains(&line.at)) {
            text += &format!(", sent at {sent}");
        }
        lines.push(Line::new(at, Topic::Proof, text));
    }

    for event in &core.trace {
        if !story.iter().any(|line| line.topic == Topic::Election && line.at == event.time_ns) {
            lines.push(Line::new(
                event.time_ns,
                Topic::Proof,
                format!("proof: {} {}", event.node, event.event),
            ));
        }
    }

    if lines.len() <= PROOF_LINES_MAX { lines } else { Vec::new() }
}

/// Returns when the `shown` symptom began and when it was proven, or else the same for a recorded violation.
pub(super) fn period(evidence: &Evidence, shown: Option<&Diagnosis>) -> Option<(Time, Time)> {
    let Some(symptom) = shown else {
        return unconfirmed(evidence, &[]).iter().find_map(|(_, recorded)| recorded.period);
    };
    let extent = symptom.violation().extent.as_ref()?;
    // A proof may begin with a value that was written long before. Nothing was wrong until its last write,
    // which is the one that was lost or not seen.
    let mut onset = extent.onset_ns;
    for operation in Counterexample::new(evidence, symptom.violation()).operations {
        let operation = &evidence.history.operations()[operation.index];
        if let Some(at) = operation.returned()
            && is_write(operation)
            && at < extent.proven_ns
        {
            onset = onset.max(at);
        }
    }
    // An onset of 0 is unknown.
    Some((if onset == 0 { extent.proven_ns } else { onset }, extent.proven_ns))
}
