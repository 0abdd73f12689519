//! What the code of a fault works with: the cluster, the record of its changes, and the evidence for its
//! receipt.
//!
//! While a fault waits in a method of [`FaultContext`], other instructions of the schedule can run.

use std::time::Duration;

use evidence::history::{Observation, Outcome, Receipt};

use super::error::FaultResult;
use crate::cluster::{ActiveFault, Answer, Cluster, ClusterError};

/// The state of one injection or heal.
pub(super) struct FaultContext<'a> {
    pub(super) cluster: &'a mut dyn Cluster,
    /// Each change is recorded here before it is made, so that an injection that fails halfway can be healed.
    pub(super) active: &'a mut ActiveFault,
    pub(super) proof: ReceiptBuilder,
}

/// The evidence collected so far. An injection or heal counts as effective only if all required evidence was
/// found.
#[derive(Debug, Default)]
pub(super) struct ReceiptBuilder {
    evidence: Vec<Observation>,
    /// Observations that contradict the required state. The receipt lists these observations last, because
    /// reports quote the last observation.
    contrary: Vec<Observation>,
}

impl ReceiptBuilder {
    /// Adds an observation.
    pub(super) fn note(&mut self, observation: Observation) {
        self.evidence.push(observation);
    }

    /// Adds a required observation. `shows` is true if the observation shows that the fault or its heal took
    /// effect. If `shows` is false, the outcome is indeterminate: attempted, but not shown to have worked.
    pub(super) fn require(&mut self, shows: bool, observation: Observation) {
        if shows { &mut self.evidence } else { &mut self.contrary }.push(observation);
    }

    pub(super) fn append(&mut self, other: Self) {
        self.evidence.extend(other.evidence);
        self.contrary.extend(other.contrary);
    }

    /// Whether required evidence is missing.
    pub(super) fn is_missing(&self) -> bool {
        !self.contrary.is_empty()
    }

    /// Returns a receipt with this outcome, or an indeterminate receipt if required evidence is missing.
    pub(super) fn receipt(self, outcome: Outcome) -> Receipt {
        let outcome = if self.is_missing() { Outcome::Indeterminate } else { outcome };
        Receipt { outcome, evidence: [self.evidence, self.contrary].concat() }
    }
}

impl<'a> FaultContext<'a> {
    pub(super) fn new(cluster: &'a mut dyn Cluster, active: &'a mut ActiveFault) -> Self {
        Self { cluster, active, proof: ReceiptBuilder::default() }
    }

    /// Records that the fault begins to act now, after its preparations. Only the first call has an effect.
    pub(super) fn acts_now(&mut self) {
        self.active.acts_from.get_or_insert(self.cluster.now());
    }

    /// Waits for this time. Returns false if the fault must end without another wait, because its duration or
    /// the run is over.
    pub(super) fn wait(&mut self, time: Duration) -> bool {
        self.cluster.wait(time, self.active)
    }

    /// Calls `look` at intervals of `poll` until it returns a value or an error. When `limit` has passed or
    /// the fault must end, calls `look` one last time.
    pub(super) fn wait_for<T>(
        &mut self,
        limit: Duration,
        poll: Duration,
        mut look: impl FnMut(&mut dyn Cluster) -> FaultResult<Option<T>>,
    ) -> FaultResult<Option<T>> {
        let began = self.cluster.now();
        let mut is_last = false;
        loop {
            let seen = look(self.cluster)?;
            if seen.is_some() || is_last {
                return Ok(seen);
            }
            is_last = !self.wait(poll_period(poll, self.cluster.now() - began))
                || self.cluster.now() >= began + limit;
        }
    }

    /// Waits for the cluster's answer to a request; `None` if the fault must end before it arrives.
    pub(super) fn answer<T: Send + 'static>(
        &mut self,
        answer: &mut Answer<T>,
    ) -> Option<Result<T, ClusterError>> {
        const POLL: Duration = Duration::from_millis(5);
        let began = self.cluster.now();
        loop {
            let result = answer.take();
            if result.is_some() || !self.wait(poll_period(POLL, self.cluster.now() - began)) {
                return result;
            }
        }
    }

    /// Waits for the answer to a request that has its own time limit. The error explains why there is no
    /// positive answer.
    pub(super) fn answered<T: Send + 'static>(&mut self, mut answer: Answer<T>) -> Result<T, ClusterError> {
        self.answer(&mut answer).ok_or(ClusterError::Unanswered)?
    }
}

/// Returns the time until the next look. In a stepped run, each look costs as much as a message, so they
/// become rarer.
fn poll_period(usual: Duration, waited: Duration) -> Duration {
    const STEPPED_MAX: Duration = Duration::from_millis(100);
    if sandbox::time::stepper::is_on() { (waited / 3).min(STEPPED_MAX).max(usual) } else { usual }
}
