//! Makes clocks run faster or slower.
//!
//! A follower with a fast monotonic clock campaigns although the leader works. A leader with a slow clock still
//! considers its lease valid when the lease has already expired for the other nodes. So a leader with a slow clock may
//! serve stale reads.

use checkers::history::{NodeId, Receipt};

use super::{Fault, FaultError, InjectionParams, Model, Needs, clock};
use crate::Rng;
use crate::clock::{Change, Clock};
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::{Param, Range};
use crate::target::Target;

/// Changes the rate of the targets' clocks.
pub(super) struct ClockRate;

const RATE: Param = Param {
    name: "rate_percent",
    about: "the rate of the clocks; 100 is the correct rate",
    // The usual rates are far from 100, so that the election timeouts of two nodes differ by more than the
    // randomization of these timeouts.
    range: Range::Number { min: 10, max: 1_500, usual: &[10, 25, 400, 1_500] },
};

impl Fault for ClockRate {
    fn name(&self) -> &'static str {
        "clock-rate"
    }

    fn about(&self) -> &'static str {
        "make the clocks of the target nodes run faster or slower"
    }

    fn needs(&self) -> Needs {
        Needs::Clocks
    }

    fn targets(&self) -> &'static [Target] {
        clock::TARGETS
    }

    fn params(&self) -> &'static [Param] {
        &[clock::CLOCK, RATE]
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
    let change = Change::Rate { percent: injection.params.number(RATE.name) };
    let changes = clock::chosen(injection.params).into_iter().map(|clock| (clock, change));
    changes.collect()
}
