//! What the receipts of a run say, above all about injections and heals that the harness could not prove.
//!
//! The checkers assume that a fault ends with its heal. If a probe shows that a link, a clock or a disk still
//! does not work, this assumption is false, and an outage says nothing about the system. Violations of safety
//! still count, because no fault permits them.

use crate::history::{Event, FaultAction, History, Observation, Outcome, Receipt, Source, Time};
use crate::text::seconds;

/// Only probes count, because they do not involve the system. If a node does not start again, the heal is
/// indeterminate as well, but the cause may be a bug of the system.
pub fn failed_heal(event: &Event) -> Option<String> {
    let Event::Fault { receipt, .. } = event else { return None };
    if contrary(receipt)?.source.is_probe() { heal(event) } else { None }
}

/// Returns the time from which a fault may have stayed in force: the start of the first [failed
/// heal](failed_heal).
pub fn in_doubt_from(history: &History) -> Time {
    let start = |(_, event): &(_, Event)| match event {
        Event::Fault { began, .. } => failed_heal(event).map(|_| *began),
        _ => None,
    };
    history.incidents().iter().filter_map(start).min().unwrap_or(Time::MAX)
}

/// Whether a heal has failed only according to a probe, for a reason that the system cannot have caused.
pub fn is_doubt_of_probe(event: &Event) -> bool {
    let Event::Fault { receipt, .. } = event else { return false };
    failed_heal(event).is_some() && !receipt.has(Source::FilledDisk)
}

/// Reports a heal if the evidence does not show that the heal worked, because the fault may still have been
/// in force. An uncertain heal can also mean that the fault was incomplete. For example, the packets that
/// passed through a cut link are counted only when the link is healed.
pub fn heal(event: &Event) -> Option<String> {
    let Event::Fault { time, fault, action: FaultAction::Heal, receipt, .. } = event else { return None };
    (receipt.outcome == Outcome::Indeterminate).then(|| {
        format!("the harness could not prove the end of {fault} at {}: {}", seconds(*time), reason(receipt))
    })
}

/// Reports an injection of the fault `name` if it was skipped, or if the evidence does not show its effect.
pub fn injection(event: &Event, name: &str) -> Option<String> {
    let Event::Fault { fault, action: FaultAction::Inject, receipt, .. } = event else { return None };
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

/// Reports a disk fault on a node that keeps its data elsewhere.
pub fn unused_disk(event: &Event) -> Option<String> {
    let Event::Fault { fault, receipt, .. } = event else { return None };
    let advice = "store its data there, set `node.directory`, or leave out the disk faults";
    Some(match receipt.evidence.iter().find(|seen| seen.source == Source::UnusedDisk)?.node {
        Some(node) => {
            format!("{fault} tested nothing, because {node} stores nothing in {{data}}; make it {advice}")
        }
        None => format!(
            "the disk faults tested nothing, because no file in {{data}} has changed after a boot; send writes, make each node {advice}"
        ),
    })
}

fn reason(receipt: &Receipt) -> String {
    contrary(receipt).map_or("without evidence".to_owned(), observation)
}

fn observation(observation: &Observation) -> String {
    let source = observation.label();
    let seen = &observation.seen;
    match observation.node {
        Some(node) => format!("{source} of {node}: {seen}"),
        None if matches!(observation.source, Source::Nemesis | Source::Retry) => seen.clone(),
        None => format!("{source}: {seen}"),
    }
}

/// The observation that makes a receipt indeterminate. Only remarks of the nemesis can follow it.
fn contrary(receipt: &Receipt) -> Option<&Observation> {
    receipt
        .evidence
        .iter()
        .rfind(|seen| !matches!(seen.source, Source::Nemesis | Source::Retry | Source::Shape))
}
