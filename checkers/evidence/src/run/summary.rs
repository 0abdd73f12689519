//! Summarizes in numbers what a run exercised. Reports show these numbers next to the findings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Observable;
use crate::history::trace::Term;
use crate::history::{Completion, Event, FaultAction, History, Outcome};
use crate::run::Evidence;

/// The numbers that show what a run exercised.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Operations by outcome.
    pub operations: OperationCounts,
    /// The number of elections that a node won, without the first election of the run.
    pub leader_changes: u64,
    /// The highest term that any node entered; 0 if the evidence shows none.
    pub terms: Term,
    /// The number of injections of each fault, sorted by the name of the fault.
    pub faults: Vec<FaultCounts>,
}

/// Operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationCounts {
    /// The number of operations that took effect.
    pub ok: u64,
    /// The number of operations that are known to have no effect.
    pub fail: u64,
    /// The number of operations whose outcome is unknown. Operations that were still open at the end of the
    /// run are included.
    pub info: u64,
}

/// Injections of one fault, by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCounts {
    /// The name of the fault.
    pub name: String,
    /// The number of injections for which the evidence shows that the fault was in force.
    pub installed: u64,
    /// The number of further injections that were in force on a disk, but met no operation.
    #[serde(default)]
    pub idle: u64,
    /// The number of injections that were not attempted.
    pub skipped: u64,
    /// The number of injections that were attempted, but for which the evidence does not show that the fault
    /// was in force.
    pub indeterminate: u64,
}

impl Summary {
    /// Counts the operations, leader changes, terms and faults of a run.
    pub fn from_evidence(evidence: &Evidence) -> Summary {
        let timeline = crate::timeline::Timeline::with_ending(evidence);
        Summary {
            operations: count_operations(&evidence.history),
            leader_changes: timeline.counts().get("leader_changes", None),
            terms: if evidence.shows(Observable::Term) { timeline.state.highest_term } else { 0 },
            faults: count_faults(&evidence.history),
        }
    }
}

fn count_operations(history: &History) -> OperationCounts {
    let mut counts = OperationCounts::default();
    for operation in history.operations() {
        match operation.completion {
            Some(Completion::Ok(_)) => counts.ok += 1,
            Some(Completion::Fail { .. }) => counts.fail += 1,
            Some(Completion::Info { .. }) | None => counts.info += 1,
        }
    }
    counts
}

fn count_faults(history: &History) -> Vec<FaultCounts> {
    let mut faults: BTreeMap<&str, FaultCounts> = BTreeMap::new();
    for (_, event) in history.incidents() {
        let Event::Fault { fault, action: FaultAction::Inject, receipt, .. } = event else { continue };
        let counts = faults
            .entry(fault)
            .or_insert_with(|| FaultCounts { name: fault.clone(), ..FaultCounts::default() });
        match receipt.outcome {
            Outcome::Installed if receipt.is_idle() => counts.idle += 1,
            Outcome::Installed => counts.installed += 1,
            Outcome::Skipped => counts.skipped += 1,
            Outcome::Indeterminate => counts.indeterminate += 1,
        }
    }
    faults.into_values().collect()
}
