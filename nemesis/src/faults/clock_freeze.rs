//! Stops clocks.
//!
//! A node whose monotonic clock is stopped answers all messages, but its timers never fire. A leader with a stopped
//! clock sends no heartbeats and never steps down. A follower with a stopped clock never campaigns. Unlike a paused
//! node, a node with a stopped clock looks healthy to the other nodes.

use checkers::history::{NodeId, Receipt};

use super::{Fault, FaultError, InjectionParams, Model, Needs, clock};
use crate::Rng;
use crate::clock::{Change, Clock};
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::Param;
use crate::target::Target;

/// Stops the clocks of the targets.
pub(super) struct ClockFreeze;

impl Fault for ClockFreeze {
    fn name(&self) -> &'static str {
        "clock-freeze"
    }

    fn about(&self) -> &'static str {
        "stop the clocks of the target nodes"
    }

    fn needs(&self) -> Needs {
        Needs::Clocks
    }

    fn targets(&self) -> &'static [Target] {
        clock::TARGETS
    }

    fn params(&self) -> &'static [Param] {
        &[clock::CLOCK]
    }

    fn model(&self, _: &[NodeId], injection: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::Clocks(changes(injection)))
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        clock::skew(cluster, injection, &changes(injection), active)
    }

    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        clock::restore(cluster, active, others)
    }
}

fn changes(injection: &InjectionParams<'_>) -> Vec<(Clock, Change)> {
    let change = Change::Rate { percent: 0 };
    let changes = clock::chosen(injection.params).into_iter().map(|clock| (clock, change));
    changes.collect()
}
