//! Creates the records of the nemesis: one for each injection, each heal and each line of a script.
//!
//! A record becomes an event of the history. The [`Receipt`] of a fault has the outcome and the observations
//! that support it; the outcome `Installed` means that the fault took effect. The [parent module](super)
//! describes the schedule that these records follow.
//!
//! The invariant: no fault is recorded as having taken effect without an observation of the cluster.

use std::time::Duration;

use evidence::history::script::ScriptEvent;
use evidence::history::{
    Event, FaultAction, FaultEffect, NodeId, Observation, Outcome, Receipt, Source, Time,
};
use evidence::text::joined;

use super::time_source::TimeSource;
use crate::faults::FaultError;
use crate::targets::Target;

/// What the nemesis passes to the recorder as soon as its evidence is complete. The recorder adds the
/// timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An injection or a heal.
    Fault(Box<FaultRecord>),
    /// Any other event of a script, and how long it has taken.
    Script(ScriptEvent, Duration),
}

impl Record {
    /// The event of the history for a record that has been complete for `age` at this time.
    pub fn into_event(self, time: Time, age: Duration) -> Event {
        let began =
            |took: Duration| time.saturating_sub(u64::try_from((took + age).as_nanos()).unwrap_or(u64::MAX));
        match self {
            Self::Fault(record) => {
                let FaultRecord { injection, fault, action, nodes, receipt, took, effect } = *record;
                let effect = Box::new(effect);
                Event::Fault { time, began: began(took), injection, fault, action, nodes, receipt, effect }
            }
            Self::Script(event, took) => Event::Script { time, began: began(took), event },
        }
    }
}

/// The record of an injection or a heal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultRecord {
    /// The position of the injection in the schedule, which its heal has too. `None` for the final heal,
    /// which undoes all faults at the end of the schedule, and for a long pause of `until rejoined`.
    pub injection: Option<usize>,
    /// The fault's name, or [`FINAL_HEAL`](evidence::history::FINAL_HEAL).
    pub fault: String,
    /// Whether the record describes an injection or a heal.
    pub action: FaultAction,
    /// The target nodes.
    pub nodes: Vec<NodeId>,
    /// The outcome and its evidence.
    pub receipt: Receipt,
    /// The time from the start of the injection or heal until its evidence was complete.
    pub took: Duration,
    /// What the checkers must assume from the injection until the heal, such as which nodes are down. The
    /// record of a heal contains an empty effect.
    pub effect: FaultEffect,
}

impl FaultRecord {
    /// Returns the record of an injection or a heal that has no result yet.
    pub(crate) fn new(action: FaultAction, injection: Option<usize>, fault: &str, nodes: &[NodeId]) -> Self {
        let receipt = Receipt { outcome: Outcome::Indeterminate, evidence: Vec::new() };
        let fault = fault.to_owned();
        let nodes = nodes.to_vec();
        let effect = FaultEffect::default();
        Self { injection, fault, action, nodes, receipt, took: Duration::ZERO, effect }
    }
}

/// Creates records, and passes them to the recorder.
pub(crate) struct Records<'a> {
    pub(crate) time_source: &'a dyn TimeSource,
    pub(crate) write: &'a mut dyn FnMut(Record),
    /// The time of the last record of a fault.
    pub(crate) changed_at: Duration,
}

impl Records<'_> {
    /// Records an event of the script that has just ended.
    pub(crate) fn note(&mut self, event: ScriptEvent, began: Duration) {
        (self.write)(Record::Script(event, self.time_source.now().saturating_sub(began)));
    }

    /// Records an injection or a heal. If `result` is an error, the outcome is indeterminate, because the
    /// injection or heal may have been partly executed. `target` is the selector in the script, such as
    /// `leader`, from which the nodes of the record were resolved. Returns the error in `result`, if there is
    /// one.
    pub(crate) fn add(
        &mut self,
        mut record: FaultRecord,
        began: Duration,
        result: Result<Receipt, FaultError>,
        target: Option<&Target>,
    ) -> Option<FaultError> {
        let receipt = &mut record.receipt;
        let nodes = &record.nodes;
        let error = result.map(|result| *receipt = result).err();
        receipt.evidence.extend(error.as_ref().map(|error| Source::Error.saw(error.to_string())));

        // A fault counts as having taken effect only with an observation of the cluster. Evidence that only
        // repeats the settings of the fault (`Source::Params`) does not count as one.
        let is_observed = receipt.evidence.iter().any(|seen| seen.source != Source::Params);
        if record.action == FaultAction::Inject && receipt.outcome == Outcome::Installed && !is_observed {
            receipt.outcome = Outcome::Indeterminate;
            receipt.evidence.push(Source::Error.saw("success was reported without evidence"));
        }

        self.changed_at = self.time_source.now();
        if let Some(target) = target {
            let seen = if nodes.is_empty() { "no node".to_owned() } else { joined(nodes, "+") };
            receipt.evidence.insert(0, Source::Target.saw(seen).about(target));
        }

        let took = self.time_source.now().saturating_sub(began);
        (self.write)(Record::Fault(Box::new(FaultRecord { took, ..record })));
        error
    }
}

/// The receipt of an injection that was skipped.
pub(crate) fn skipped(reason: String) -> Receipt {
    Receipt { outcome: Outcome::Skipped, evidence: vec![Source::Nemesis.saw(reason)] }
}

/// Returns evidence that an injection was delayed by `delay`, with the reason. An injection that has changed
/// nothing is [retried](super::injections), and `receipt` is that of the previous attempt.
pub(crate) fn delayed_by(receipt: &Receipt, delay: Duration) -> Observation {
    let delay_ms = delay.as_millis();
    // Evidence that an earlier call of this function has added is skipped, because it describes only an
    // earlier delay.
    let own = receipt.evidence.iter().rfind(|evidence| evidence.source != Source::Retry);
    let reason = own.map_or(String::new(), |seen| match seen.node {
        Some(node) => format!("{node} {}", seen.seen),
        None => seen.seen.clone(),
    });
    Source::Retry.saw(format!("retried for {delay_ms} ms: {reason}"))
}
