//! Asks the nodes for digests of their states, which the checker `same-states` compares.
//!
//! The end of a run is often too late. A node that has applied a wrong entry is right again after its next restart, or after a
//! snapshot of its leader. So a stepped run also compares the states between its faults.

use std::sync::Arc;
use std::time::Duration;

use checkers::trace::TraceEvent;
use nemesis::faults::Needs;
use systems::{Action, StateDigest};

use super::RunningCluster;
use crate::error::Result;
use crate::os::periodic::Periodic;
use crate::run::recorder::Recorder;

/// The attempts per election timeout. The time between two scripts is about half of one.
const ATTEMPTS_PER_TIMEOUT: u32 = 5;
/// The election timeouts after which equal states are compared again, even if there was no fault meanwhile.
const REST_TIMEOUTS: u32 = 2;

impl RunningCluster {
    /// Appends the state of each node to its trace. Does nothing without `actions.digest` or a second node, or if the
    /// traces already have different states.
    ///
    /// # Errors
    ///
    /// Fails if a trace cannot be written. If a node does not respond, the traces get no state.
    pub fn record_states(&self) -> Result<()> {
        if !self.has_states() || self.states().have_diverged {
            return Ok(());
        }
        let states = self
            .system()
            .file
            .digests(&Vec::from_iter(self.specs()))
            .inspect_err(|reason| tracing::warn!(%reason, "failed to read the states of the nodes"));
        self.append_states(states.unwrap_or_default())
    }

    /// Starts a thread that compares the states while no fault is in force, and records the first difference. Equal states are
    /// not recorded, so that they cannot stand in for those at the end.
    ///
    /// A node may report an index before it has applied that entry. So a difference counts only if the next attempt gives the same
    /// index and the same digests. That is a proof only in stepped time, in which no thread waits for a processor, and only while
    /// no thread waits for a disk. Digests without an index are comparable only at the end, when all nodes have caught up.
    ///
    /// Returns `None` in real time, if a trace has every state, or if each digest needs the start of a program. So it does if the
    /// plan changes versions or restores a backup, after which the same index can have another digest.
    pub(crate) fn watch_states(&self, recorder: Arc<Recorder>) -> Result<Option<Periodic>> {
        let plan = &self.shared.plan;
        if !self.has_states()
            || !plan.stepped
            || plan.expectations.trace_coverage.is_everything()
            || self.system().file.starts_program(Action::Digest)
            || plan.schedule.needs(Needs::Versions)
            || plan.schedule.needs(Needs::Backups)
        {
            return Ok(None);
        }
        let cluster = self.clone();
        let mut last_difference = Vec::new();
        let mut rest = 0_u32;
        let compare = move |is_last: bool| {
            let before = std::mem::take(&mut last_difference);
            // A disk fault acts before it is proven and recorded.
            let is_calm = recorder.in_force().is_empty()
                && !cluster.shared.disks.values().any(|disk| disk.is_impaired());
            rest = if is_calm { rest.saturating_sub(1) } else { 0 };
            if is_last || !is_calm || rest > 0 || cluster.states().have_diverged {
                return;
            }
            let Ok(states) = cluster.system().file.digests_now(&Vec::from_iter(cluster.specs())) else {
                return;
            };
            let seen = Vec::from_iter(states.iter().map(|state| (state.index, state.digest)));
            if seen.iter().all(|&state @ (index, _)| state == seen[0] || index == 0) {
                rest = REST_TIMEOUTS * ATTEMPTS_PER_TIMEOUT;
            } else if seen != before {
                last_difference = seen;
            } else if let Err(error) = cluster.append_states(states) {
                tracing::warn!(error.message, "failed to record different states");
            } else {
                cluster.states().have_diverged = true;
            }
        };
        let period = Duration::from_millis(plan.settings.election_ms) / ATTEMPTS_PER_TIMEOUT;
        Periodic::start("states", period, Box::new(compare)).map(Some)
    }

    fn has_states(&self) -> bool {
        self.system().action(Action::Digest).is_some() && self.shared.specs.len() > 1
    }

    fn append_states(&self, states: Vec<StateDigest>) -> Result<()> {
        for StateDigest { node, index, digest } in states {
            self.append_to_trace(node, [TraceEvent::State { index, state: digest }])?;
        }
        Ok(())
    }
}
