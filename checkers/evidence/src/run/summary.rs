//! Summarizes in numbers what a run exercised. Reports show these numbers next to the findings.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::history::trace::{Role, SnapshotOrigin, Term, Trace, TraceEvent};
use crate::history::{Completion, Event, FaultPhase, History, Outcome, Time, is_write};
use crate::run::disturbance::disturbances;
use crate::run::leadership::leadership_intervals;
use crate::run::{Evidence, Observable, TraceCoverage};

/// The numbers that show what a run exercised.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Operations by outcome.
    pub operations: OperationCounts,
    /// The number of elections that a node won, without the first election of the run.
    pub leader_changes: u64,
    /// The highest term that any node entered.
    pub terms: Term,
    /// The number of injections of each fault, sorted by the name of the fault.
    pub faults: Vec<FaultCounts>,
    /// How often the run had each of the [`AIMS`] that its evidence can show.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exercised: BTreeMap<String, u64>,
    /// How many times faster than real time the clocks of the nodes ran; `None` at normal speed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub speed: Option<u32>,
}

/// What a run with faults should exercise. The first two count the faults of a leader during which a successor has
/// acknowledged a write, and during which a client has then asked the old leader for the same key.
pub const AIMS: [&str; 5] =
    ["write by a successor", "request to the old leader", "split vote", "truncation", "installed snapshot"];

/// Operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationCounts {
    /// The number of operations that took effect.
    pub ok: u64,
    /// The number of operations that are known to have no effect.
    pub fail: u64,
    /// The number of operations whose outcome is unknown. Operations that were still open at the end of the run are
    /// included.
    pub info: u64,
}

/// Injections of one fault, by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCounts {
    /// The name of the fault.
    pub name: String,
    /// The number of injections for which the evidence shows that the fault was in force.
    pub installed: u64,
    /// The number of injections that were not attempted.
    pub skipped: u64,
    /// The number of injections that were attempted, but for which the evidence does not show that the fault was in
    /// force.
    pub indeterminate: u64,
}

impl Summary {
    /// Counts the operations, leader changes, terms and faults of a run.
    pub fn of(evidence: &Evidence) -> Summary {
        let (leader_changes, terms) = count_leaders(&evidence.traces);
        Summary {
            operations: count_operations(&evidence.history),
            leader_changes,
            terms,
            faults: count_faults(&evidence.history),
            exercised: count_aims(evidence),
            speed: evidence.expectations.speed,
        }
    }
}

fn count_aims(evidence: &Evidence) -> BTreeMap<String, u64> {
    let (expected, leaders) = (&evidence.expectations, leadership_intervals(evidence));
    if expected.faults.is_empty() {
        return BTreeMap::new();
    }
    let (mut times, mut candidates, mut counted) =
        ([0; AIMS.len()], BTreeMap::<Term, BTreeSet<_>>::new(), BTreeSet::new());
    for fault in disturbances(evidence).iter().filter(|fault| fault.shown) {
        let ended = fault.ended.unwrap_or(Time::MAX);
        let old =
            leaders.iter().filter(|old| old.touches(fault.began, fault.began)).max_by_key(|old| old.term);
        let Some(old) = old.filter(|old| fault.nodes.contains(&old.node) && !counted.contains(&old.from))
        else {
            continue;
        };
        let Some(new) = leaders.iter().find(|new| new.node != old.node && new.from >= fault.began) else {
            continue;
        };
        let all = evidence.history.operations();
        let later = all[all.partition_point(|operation| operation.invoked_at < new.from)..].iter();
        let (mut written, mut is_asked) = (BTreeMap::new(), false);
        for operation in later.take_while(|operation| operation.invoked_at < ended) {
            if operation.node == Some(old.node) {
                is_asked |= written.get(&operation.op.key()).is_some_and(|at| *at < operation.invoked_at);
            } else if let Some(at) = operation.completed_at.filter(|at| *at < ended && is_write(operation)) {
                written.entry(operation.op.key()).or_insert(at);
            }
        }
        times[0] += u64::from(!written.is_empty() && counted.insert(old.from));
        times[1] += u64::from(is_asked);
    }
    for (place, event) in evidence.events() {
        match *event {
            TraceEvent::Vote { term, candidate } if candidate == place.node() => {
                let all = candidates.entry(term).or_default();
                times[2] += u64::from(all.insert(candidate) && all.len() == 2);
            }
            TraceEvent::Truncate { .. } => times[3] += 1,
            TraceEvent::Snapshot { origin: SnapshotOrigin::Installed, .. } => times[4] += 1,
            _ => {}
        }
    }
    let needs: [&[_]; AIMS.len()] =
        [&[], &[], &[Observable::Candidate], &[Observable::Truncation], &[Observable::SnapshotInstalled]];
    let shown = (0..AIMS.len()).filter(|&aim| expected.lacks(TraceCoverage::Leaders, needs[aim]).is_none());
    shown.map(|aim| (AIMS[aim].to_owned(), times[aim])).collect()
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

fn count_leaders(traces: &[Trace]) -> (u64, Term) {
    let (mut elections, mut highest) = (0_u64, 0);
    for trace in traces {
        let mut led = None;
        for line in trace.lines() {
            match line.event {
                TraceEvent::Role { role: Role::Leader, term } => {
                    // A leader that resumes its term after a restart was not elected again.
                    elections += u64::from(led.replace(term) != Some(term));
                    highest = highest.max(term);
                }
                TraceEvent::Term { term } | TraceEvent::Boot { term, .. } => highest = highest.max(term),
                _ => {}
            }
        }
    }
    (elections.saturating_sub(1), highest)
}

fn count_faults(history: &History) -> Vec<FaultCounts> {
    let mut faults: BTreeMap<&str, FaultCounts> = BTreeMap::new();
    for (_, event) in history.incidents() {
        let Event::Fault { fault, phase: FaultPhase::Inject, receipt, .. } = event else { continue };
        let counts = faults
            .entry(fault)
            .or_insert_with(|| FaultCounts { name: fault.clone(), ..FaultCounts::default() });
        match receipt.outcome {
            Outcome::Installed => counts.installed += 1,
            Outcome::Skipped => counts.skipped += 1,
            Outcome::Indeterminate => counts.indeterminate += 1,
        }
    }
    faults.into_values().collect()
}
