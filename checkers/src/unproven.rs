//! Injections and heals that the harness could not prove.
//!
//! The checkers assume that a fault ends with its heal. If a probe shows that a link, a clock or a disk still does not
//! work, this assumption is false, and an outage says nothing about the system. Violations of safety still count,
//! because no fault excuses them.

use crate::finding::{Finding, Verdict, seconds};
use crate::history::{Event, Evidence, FaultPhase, History, Outcome, Receipt};

/// The checkers whose verdict depends on when the faults ended.
const OF_OUTAGES: &[&str] = &["disturbance", "message-storm", "recovery", "availability", "bounds"];

/// Changes the findings about outages from invalid to unknown if the harness left a fault in force.
pub(crate) fn excuse_outages(history: &History, findings: &mut [Finding]) {
    let is_outage = |finding: &&mut Finding| {
        finding.verdict == Verdict::Invalid && OF_OUTAGES.contains(&finding.checker.as_str())
    };
    for finding in findings.iter_mut().filter(is_outage) {
        let Some(failed) = history.incidents().iter().find_map(|(_, event)| failed_heal(event)) else {
            return;
        };
        finding.summary = format!("not judged, because {failed}");
        finding.verdict = Verdict::Unknown;
        finding.anomalies.clear();
    }
}

/// Only probes count, because they do not involve the system. If a node does not start again, the heal is
/// indeterminate as well, but the cause may be a bug of the system.
fn failed_heal(event: &Event) -> Option<String> {
    let Event::Fault { receipt, .. } = event else { return None };
    heal(event).filter(|_| contrary(receipt).is_some_and(|seen| seen.source.starts_with("probe")))
}

/// Reports a heal if the evidence does not show that the heal worked, because the fault may still have been in force.
/// An uncertain heal can also mean that the fault was incomplete. For example, the packets that passed through a cut
/// link are counted only when the link is healed.
pub(crate) fn heal(event: &Event) -> Option<String> {
    let Event::Fault { time, fault, phase: FaultPhase::Heal, receipt, .. } = event else { return None };
    (receipt.outcome == Outcome::Indeterminate).then(|| {
        format!("the harness could not prove the end of {fault} at {}: {}", seconds(*time), reason(receipt))
    })
}

/// Reports an injection of the fault `name` if it was skipped, or if the evidence does not show its effect.
pub(crate) fn injection(event: &Event, name: &str) -> Option<String> {
    let Event::Fault { fault, phase: FaultPhase::Inject, receipt, .. } = event else { return None };
    match receipt.outcome {
        _ if fault != name => None,
        Outcome::Installed => None,
        Outcome::Skipped => {
            receipt.evidence.last().map(|last| format!("{fault} was skipped: {}", observation(last)))
        }
        Outcome::Indeterminate => {
            Some(format!("the harness could not prove the effect of {fault}: {}", reason(receipt)))
        }
    }
}

fn reason(receipt: &Receipt) -> String {
    contrary(receipt).map_or("without evidence".to_owned(), observation)
}

fn observation(Evidence { source, node, seen }: &Evidence) -> String {
    match node {
        Some(node) => format!("{source} of {node}: {seen}"),
        None if source == "nemesis" => seen.clone(),
        None => format!("{source}: {seen}"),
    }
}

/// The observation that makes a receipt indeterminate. Only remarks of the nemesis can follow it.
fn contrary(receipt: &Receipt) -> Option<&Evidence> {
    receipt.evidence.iter().rfind(|seen| !matches!(seen.source.as_str(), "nemesis" | "shape"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Header;

    fn verdicts_after_an_unproven_heal(source: &str) -> [Verdict; 2] {
        let evidence = vec![Evidence { source: source.into(), node: None, seen: "nothing".into() }];
        let heal = Event::Fault {
            time: 1,
            began: 1,
            injection: None,
            fault: "heal".into(),
            phase: FaultPhase::Heal,
            nodes: Vec::new(),
            receipt: Receipt { outcome: Outcome::Indeterminate, evidence },
            effect: Box::default(),
        };
        let header = Header { origin_ns: 0, system: "test".into(), workload: "register".into(), seed: 0 };
        let mut findings =
            ["recovery", "linearizable"].map(|name| Finding::named(name, Verdict::Invalid, ""));
        excuse_outages(&History::new(header, vec![heal]).expect("well-formed"), &mut findings);
        findings.map(|finding| finding.verdict)
    }

    #[test]
    fn a_link_that_stays_cut_excuses_only_outages() {
        assert_eq!(verdicts_after_an_unproven_heal("probe n1→n2"), [Verdict::Unknown, Verdict::Invalid]);
    }

    #[test]
    fn a_node_that_does_not_start_excuses_nothing() {
        assert_eq!(verdicts_after_an_unproven_heal("processes"), [Verdict::Invalid; 2]);
    }
}
