//! Steps clocks, like an operator who sets a clock.
//!
//! The time of day steps forward or backward. The clock MONOTONIC never goes backward on any kernel, so it always steps
//! forward, even if the offset is negative. When MONOTONIC steps forward, every timeout that has less time left than
//! the offset ends immediately.

use checkers::history::{NodeId, Receipt};

use super::{Fault, FaultError, InjectionParams, Model, Needs, clock};
use crate::Rng;
use crate::clock::{Change, Clock};
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::{Param, Range};
use crate::target::Target;

/// Adds an offset to the clocks of the targets.
pub(super) struct ClockStep;

const OFFSET: Param = Param {
    name: "offset_ms",
    about: "the offset of the time of day; the monotonic clock always steps forward by this time",
    range: Range::Number {
        min: -86_400_000,
        max: 86_400_000,
        usual: &[-60_000, -5_000, -500, 500, 5_000, 60_000],
    },
};

impl Fault for ClockStep {
    fn name(&self) -> &'static str {
        "clock-step"
    }

    fn about(&self) -> &'static str {
        "step the clocks of the target nodes by an offset"
    }

    fn needs(&self) -> Needs {
        Needs::Clocks
    }

    fn targets(&self) -> &'static [Target] {
        clock::TARGETS
    }

    fn params(&self) -> &'static [Param] {
        &[clock::CLOCK, OFFSET]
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
    let offset_ns = injection.params.number(OFFSET.name) * 1_000_000;
    let changes = clock::chosen(injection.params).into_iter().map(|clock| match clock {
        Clock::Realtime => (clock, Change::Step { offset_ns }),
        Clock::Monotonic => (clock, Change::Step { offset_ns: offset_ns.abs() }),
    });
    changes.collect()
}
