//! Asks the nodes for digests of their state machines, which the checker `same-states` compares.
//!
//! The end of a run is often too late to see a difference. A node that has applied a wrong entry is repaired
//! by its next restart, or by a snapshot from its leader. So a stepped run, and any run of a search, also
//! compares the states between its scripts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evidence::Observable;
use evidence::trace::TraceEvent;
use nemesis::faults::Needs;
use systems::error::Result;
use systems::{Action, NodeSpec, StateComparison, StateDigest};

use crate::plan::Plan;
use crate::run::cluster::nodes::specs::NodeSpecs;
use crate::run::overload;

/// The time within which the nodes must report comparable digests at the end. A node may reject requests for
/// a while after a fault.
const FINAL_DIGESTS_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct StateDigests {
    specs: Arc<NodeSpecs>,
    /// Whether there are at least two nodes, and a way to ask them.
    has_states: bool,
    compares_between_scripts: bool,
    election_timeout: Duration,
    /// Whether different states were recorded between two scripts.
    have_diverged: AtomicBool,
    are_being_compared: AtomicBool,
}

impl StateDigests {
    pub(crate) fn new(plan: &Plan, specs: &Arc<NodeSpecs>) -> Self {
        let has_states = specs.system().action(Action::Digest).is_some() && plan.nodes > 1;
        Self {
            specs: Arc::clone(specs),
            has_states,
            compares_between_scripts: has_states && should_compare_between_scripts(plan),
            election_timeout: Duration::from_millis(plan.election_ms()),
            have_diverged: AtomicBool::new(false),
            are_being_compared: AtomicBool::new(false),
        }
    }

    /// Appends the state of each node to its trace. Does nothing without `actions.digest` or a second node,
    /// or if the traces already have different states. Digests without an index are comparable only if the
    /// nodes `have_caught_up`.
    ///
    /// # Errors
    ///
    /// Fails if a trace cannot be written.
    pub(crate) fn record_final(&self, have_caught_up: bool) -> Result<()> {
        let file = &self.specs.system().file;
        let is_proof = have_caught_up || file.saves(Action::Digest, "index");
        if !self.has_states || !is_proof || self.have_diverged.load(Ordering::SeqCst) {
            return Ok(());
        }
        match file.compare_states(&self.member_specs(), FINAL_DIGESTS_WITHIN, overload::elapsed) {
            // Nodes that are stuck, or were stopped early, may still be on their way to the same index.
            Ok(StateComparison::Incomparable(_)) if !have_caught_up => {}
            Ok(comparison) => self.append_states(&comparison)?,
            Err(reason) if have_caught_up => {
                self.append_states(&StateComparison::Incomparable(format!("the action failed on {reason}")))?;
            }
            Err(reason) => tracing::warn!(%reason, "failed to read the states of the nodes"),
        }
        Ok(())
    }

    /// Compares the states between two scripts, while the clients begin no operation, and records the first
    /// difference. Equal states are not recorded, so that they cannot stand in for those at the end.
    pub(crate) fn record_if_different(&self) {
        if !self.compares_between_scripts || self.have_diverged.load(Ordering::SeqCst) {
            return;
        }
        // Followers learn of the last commit from the next heartbeat.
        let within = self.election_timeout;
        self.are_being_compared.store(true, Ordering::SeqCst);
        let comparison =
            self.specs.system().file.compare_states(&self.member_specs(), within, overload::elapsed);
        self.are_being_compared.store(false, Ordering::SeqCst);
        match comparison {
            Ok(StateComparison::Equal(_) | StateComparison::Incomparable(_)) => {}
            Ok(comparison) => match self.append_states(&comparison) {
                Ok(()) => {
                    let have_diverged = matches!(comparison, StateComparison::Different(_));
                    self.have_diverged.store(have_diverged, Ordering::SeqCst);
                }
                Err(error) => tracing::warn!(error.message, "failed to record different states"),
            },
            Err(reason) => tracing::info!(%reason, "the states were not compared between two scripts"),
        }
    }

    /// Whether the clients must wait, because the states are being compared.
    pub(crate) fn are_being_compared(&self) -> bool {
        self.are_being_compared.load(Ordering::SeqCst)
    }

    fn member_specs(&self) -> Vec<&NodeSpec> {
        self.specs.members().into_iter().map(|node| self.specs.for_node(node)).collect()
    }

    fn append_states(&self, comparison: &StateComparison) -> Result<()> {
        let (states, is_settled) = match comparison {
            StateComparison::Equal(states) | StateComparison::Different(states) => (states, true),
            StateComparison::Unsettled(states) => (states, false),
            StateComparison::Incomparable(positions) => {
                let event = TraceEvent::IncomparableStates { positions: positions.clone() };
                return self.specs.append_to_trace(self.specs.ids()[0], [event]);
            }
        };
        for &StateDigest { node, index, digest: state } in states {
            let event = if is_settled {
                TraceEvent::State { index, state }
            } else {
                TraceEvent::UnsettledState { index, state }
            };
            self.specs.append_to_trace(node, [event])?;
        }
        Ok(())
    }
}

fn should_compare_between_scripts(plan: &Plan) -> bool {
    let file = &plan.system().file;
    // Without an index, a different digest may only mean that a node lags. And across versions, equal
    // indexes need not have equal digests.
    let is_proof = file.saves(Action::Digest, "index") && !plan.schedule.needs(Needs::Versions);
    // The pause of the clients counts in `write_gap_ms`. It is short in stepped time, and a search
    // measures nothing.
    let is_harmless = (plan.stepped || !plan.search.is_empty())
        && !plan.expectations.bounds.iter().any(|bound| bound.is_upper);
    let is_traced = plan.expectations.shown.contains(Observable::Entry);
    is_proof && is_harmless && !is_traced
}
