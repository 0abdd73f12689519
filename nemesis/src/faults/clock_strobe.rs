//! Strobes the time of day: switches it repeatedly between the correct time and a time that is off by an offset.
//!
//! In practice, a clock strobes when two time sources that disagree set it alternately. Strobing exposes programs that
//! compute a duration from two readings of the time of day. The clock MONOTONIC never goes backward, so it cannot
//! strobe.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};

use super::{Fault, FaultError, InjectionParams, Model, Needs, clock};
use crate::Rng;
use crate::clock::{Change, Clock};
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::{Param, Range};
use crate::target::Target;

/// Strobes the time of day of the targets.
pub(super) struct ClockStrobe;

const OFFSET: Param = Param {
    name: "offset_ms",
    about: "the offset of the time of day",
    range: Range::Number { min: -86_400_000, max: 86_400_000, usual: &[-5_000, -200, 200, 5_000] },
};
const PERIOD: Param = Param {
    name: "period_ms",
    about: "the time between two changes of the clock",
    range: Range::Number { min: 1, max: 10_000, usual: &[10, 100, 500] },
};

impl Fault for ClockStrobe {
    fn name(&self) -> &'static str {
        "clock-strobe"
    }

    fn about(&self) -> &'static str {
        "switch the time of day of the target nodes between the correct time and an offset, repeatedly"
    }

    fn needs(&self) -> Needs {
        Needs::Clocks
    }

    fn targets(&self) -> &'static [Target] {
        clock::TARGETS
    }

    fn params(&self) -> &'static [Param] {
        &[OFFSET, PERIOD]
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
    let period_ms = injection.params.number(PERIOD.name).unsigned_abs();
    let change = Change::Strobe {
        offset_ns: injection.params.number(OFFSET.name) * 1_000_000,
        period: Duration::from_millis(period_ms),
    };
    vec![(Clock::Realtime, change)]
}
