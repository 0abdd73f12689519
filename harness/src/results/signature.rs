//! What failures of the same bug have in common. Series, `replay` and `shrink` compare failures only by this module.

use std::fmt;

use checkers::finding::{Anomaly, AnomalyKind};
use checkers::history::{Event, OpKind};
use checkers::{Counterexample, Evidence, Finding, Verdict};
use serde::{Deserialize, Serialize};

/// Maximum number of operations in a signature.
const OPERATIONS_MAX: usize = 6;
/// Maximum length of the first line of a panic in a signature, in characters.
const PANIC_MAX: usize = 100;

/// The signature of a finding. Seeds, times, nodes, keys and values are not part of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Signature {
    /// The system without its version, and its planted bug.
    pub system: String,
    pub checker: String,
    /// The kind of the first anomaly, if there is one.
    pub kind: Option<AnomalyKind>,
    /// The operations that prove it, in order, or the first line of the panic of a node.
    pub shape: String,
}

impl Signature {
    pub(crate) fn of(system: &str, finding: &Finding, evidence: &Evidence) -> Self {
        let anomaly = finding.anomalies.first();
        Self {
            system: system.to_owned(),
            checker: finding.checker.clone(),
            kind: anomaly.map(|anomaly| anomaly.kind),
            shape: anomaly.map(|anomaly| shape(anomaly, evidence)).unwrap_or_default(),
        }
    }

    /// A name for the directory of an example.
    pub(crate) fn directory_name(&self) -> String {
        let kind = self.kind.map(|kind| format!("-{kind}")).unwrap_or_default();
        let digest = systems::program::sha256_of(
            format!("{} {}{kind} {}", self.system, self.checker, self.shape).as_bytes(),
        );
        let plain = |character: char| if character.is_ascii_alphanumeric() { character } else { '-' };
        let name = format!("{}{kind}", self.checker).chars().map(plain).take(60).collect::<String>();
        format!("{name}-{}", &digest[..6])
    }
}

impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} · {}", self.system, self.checker)?;
        self.kind.map_or(Ok(()), |kind| write!(f, " · {}", kind.title()))?;
        if self.shape.is_empty() { Ok(()) } else { write!(f, " ({})", self.shape) }
    }
}

/// Whether a finding is a violation of one of these kinds. A kind is `any`, `CHECKER`, or `CHECKER: KIND OF ANOMALY`.
pub(crate) fn is_of_kind(finding: &Finding, kinds: &[String]) -> bool {
    let has_kind = |name: &str| finding.anomalies.iter().any(|anomaly| name.parse() == Ok(anomaly.kind));
    let matches = |kind: &String| match kind.split_once(": ") {
        Some((checker, name)) => checker == finding.checker && has_kind(name),
        None => kind == "any" || *kind == finding.checker,
    };
    finding.verdict() == Verdict::Invalid && kinds.iter().any(matches)
}

fn shape(anomaly: &Anomaly, evidence: &Evidence) -> String {
    let history = &evidence.history;
    let named =
        history.incidents().iter().filter(|(index, _)| anomaly.events.contains(&history.locate(*index)));
    let mut logged = named.flat_map(|(_, event)| match event {
        Event::NodeError { text, panic: true, .. } => std::slice::from_ref(text),
        Event::Death { log, .. } => log,
        _ => &[],
    });
    let is_panic = anomaly.kind == AnomalyKind::NodePanicked;
    let panic = logged
        .find_map(|line| line.split_once("panicked at ").map(|parts| parts.1).or(is_panic.then_some(line)));
    if let Some(panic) = panic {
        return without_numbers(panic).chars().take(PANIC_MAX).collect();
    }
    let operations = Counterexample::of(evidence, anomaly).operations.into_iter();
    let kinds = operations.map(|operation| match operation.op.kind() {
        // The same bug shows with a write or with a compare-and-set.
        OpKind::Write | OpKind::Cas => "update",
        other => other.name(),
    });
    let mut kinds = kinds.collect::<Vec<_>>();
    kinds.dedup();
    kinds.truncate(OPERATIONS_MAX);
    kinds.join(" → ")
}

/// Replaces numbers, which differ between runs.
fn without_numbers(text: &str) -> String {
    let mut result = String::new();
    for character in text.chars() {
        match character {
            '0'..='9' if result.ends_with('N') => (),
            '0'..='9' => result.push('N'),
            _ => result.push(character),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_not_part_of_a_signature() {
        assert_eq!(without_numbers("src/log.rs:123:4: index 17"), "src/log.rs:N:N: index N");
    }
}
