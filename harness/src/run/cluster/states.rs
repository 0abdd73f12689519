//! Asks the nodes for digests of their states, which the checker `same-states` compares.
//!
//! The end of a run is often too late. A node that has applied a wrong entry is right again after its next restart, or after a
//! snapshot of its leader. So the states are also compared between the faults.

use std::sync::Arc;
use std::time::Duration;

use checkers::trace::TraceEvent;
use nemesis::faults::Needs;
use systems::{Action, StateDigest};

use super::RunningCluster;
use crate::error::Result;
use crate::os::periodic::Periodic;
use crate::run::recorder::Recorder;

/// A difference during the run counts when this number of successive comparisons have shown one. A node that is applying an
/// entry may report the index before it with the digest after it.
const CONFIRMATIONS: u32 = 3;
/// The attempts per election timeout. The time between two scripts is about half of one.
const ATTEMPTS_PER_TIMEOUT: u32 = 5;
/// The election timeouts after which equal states are compared again, even if there was no fault meanwhile.
const REST_TIMEOUTS: u32 = 2;

impl RunningCluster {
    /// Appends the state of each node to its trace. Does nothing without `actions.digest` or a second node.
    ///
    /// # Errors
    ///
    /// Fails if a trace cannot be written. If a node does not respond, the traces get no state.
    pub fn record_states(&self) -> Result<()> {
        if !self.has_states() {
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
    /// Returns `None` if a trace has every state, if each digest needs the start of a program, or if the plan changes versions or
    /// restores a backup, after which the same index can have another digest.
    pub(crate) fn watch_states(&self, recorder: Arc<Recorder>) -> Result<Option<Periodic>> {
        let plan = &self.shared.plan;
        if !self.has_states()
            || plan.expectations.trace_coverage.is_everything()
            || self.system().file.starts_program(Action::Digest)
            || plan.schedule.needs(Needs::Versions)
            || plan.schedule.needs(Needs::Backups)
        {
            return Ok(None);
        }
        let cluster = self.clone();
        let mut differences = 0;
        let mut rest = 0_u32;
        let compare = move |is_last: bool| {
            rest = rest.saturating_sub(1);
            if !recorder.in_force().is_empty() {
                rest = 0;
                return;
            }
            let specs = Vec::from_iter(cluster.specs());
            while rest == 0 && differences < CONFIRMATIONS && !is_last {
                let Ok(states) = cluster.system().file.digests_now(&specs) else { return };
                if states.iter().all(|state| state.digest == states[0].digest) {
                    differences = 0;
                    rest = REST_TIMEOUTS * ATTEMPTS_PER_TIMEOUT;
                    return;
                }
                differences += 1;
                if differences == CONFIRMATIONS
                    && let Err(error) = cluster.append_states(states)
                {
                    tracing::warn!(error.message, "failed to record different states");
                }
            }
        };
        let period = Duration::from_millis(plan.settings.election_ms) / plan.speed() / ATTEMPTS_PER_TIMEOUT;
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
