//! The clock faults: their parameters, and the changes of the clocks that result from them.

use evidence::text::wording::Wording;
use sandbox::time::{Clock, ClockChange, ClockLevel};

use crate::faults::{Fault, Mechanism, Needs, Param, Params};
use crate::targets::Target;

/// The defaults of the clock faults. The leader is the first target, because its clock determines when its
/// lease expires and when it steps down. The clock of a follower determines when the follower campaigns.
const CLOCKS: Fault = Fault {
    targets: &[Target::Leader, Target::One, Target::Minority, Target::All],
    ..Fault::on(Needs::Clocks)
};

/// The parameter that selects the clocks to skew.
// The value `both` affects every system, no matter which clock the system uses. The value `realtime` is not
// drawn, because the fault `clock-strobe` always skews this clock.
const CLOCK: Param = Param::choice("clock", &["realtime", "monotonic", "both"], &["both", "monotonic"])
    .about("realtime: the time of day; monotonic: the clock of timeouts and waits; or both");

/// Steps clocks, like an operator who sets a clock.
///
/// The time of day steps forward or backward. The clock MONOTONIC never goes backward on any kernel, so it
/// always steps forward, even if the offset is negative. When MONOTONIC steps forward, every timeout that has
/// less time left than the offset ends immediately.
pub(crate) const CLOCK_STEP: Fault = Fault {
    name: "clock-step",
    noun: "clock jump",
    about: "step the clocks of the target nodes by an offset",
    params: &[
        CLOCK,
        Param::number("offset_ms", [-86_400_000, 86_400_000], &[-60_000, -5_000, -500, 500, 5_000, 60_000])
            .about("the offset of the time of day; the monotonic clock always steps forward by this time"),
    ],
    mechanism: Mechanism::Skew(|params| {
        let offset_ns = params.number("offset_ms") * 1_000_000;
        selected(params, ClockChange::Step { offset_ns }, ClockChange::Step { offset_ns: offset_ns.abs() })
    }),
    ..CLOCKS
};

/// Makes clocks run faster or slower.
///
/// A follower with a fast monotonic clock campaigns although the leader works. A leader with a slow clock
/// still considers its lease valid when the lease has already expired for the other nodes. So a leader with a
/// slow clock may serve stale reads.
pub const CLOCK_RATE: Fault = Fault {
    name: "clock-rate",
    noun: "drifting clock",
    about: "make the clocks of the target nodes run faster or slower",
    params: &[
        CLOCK,
        Param::number("rate_percent", [2, 1_500], &[10, 25, 400, 1_500])
            // The usual rates are far from 100, so that the election timeouts of two nodes differ by more
            // than the randomization of these timeouts.
            .about("the rate of the clocks; 100 is the correct rate"),
    ],
    mechanism: Mechanism::Skew(|params| at_rate(params, params.number("rate_percent"))),
    ..CLOCKS
};

/// Stops clocks.
///
/// A node whose monotonic clock is stopped answers all messages, but its timers never fire. A leader with a
/// stopped clock sends no heartbeats and never steps down. A follower with a stopped clock never campaigns.
/// Unlike a paused node, a node with a stopped clock looks healthy to the other nodes.
pub(crate) const CLOCK_FREEZE: Fault = Fault {
    name: "clock-freeze",
    noun: "frozen clock",
    about: "stop the clocks of the target nodes",
    wording: Wording::new("the clock of NODES stopped", "the clock of NODES ran again"),
    params: &[CLOCK],
    mechanism: Mechanism::Skew(|params| at_rate(params, 0)),
    ..CLOCKS
};

/// Strobes the time of day: switches it repeatedly between the correct time and a time that is off by an
/// offset.
///
/// In practice, a clock strobes when two time sources that disagree set it alternately. Strobing exposes
/// programs that compute a duration from two readings of the time of day. The clock MONOTONIC never goes
/// backward, so it cannot strobe.
pub(crate) const CLOCK_STROBE: Fault = Fault {
    name: "clock-strobe",
    noun: "oscillating clock",
    about: "switch the time of day of the target nodes between the correct time and an offset, repeatedly",
    wording: Wording::new(
        "the clock of NODES began to jump back and forth",
        "the clock of NODES was steady again",
    ),
    params: &[
        Param::number("offset_ms", [-86_400_000, 86_400_000], &[-5_000, -200, 200, 5_000])
            .about("the offset of the time of day"),
        Param::number("period_ms", [1, 10_000], &[10, 100, 500])
            .about("the time between two changes of the clock"),
    ],
    mechanism: Mechanism::Skew(|params| {
        let offset_ns = params.number("offset_ms") * 1_000_000;
        let period = params.millis("period_ms");
        vec![(Clock::Realtime, ClockChange::Strobe { offset_ns, period })]
    }),
    ..CLOCKS
};

fn at_rate(params: &Params, percent: i64) -> Vec<(Clock, ClockChange)> {
    selected(params, ClockChange::Rate { percent }, ClockChange::Rate { percent })
}

/// The changes of the clocks that the parameter [`CLOCK`] selects.
fn selected(params: &Params, realtime: ClockChange, monotonic: ClockChange) -> Vec<(Clock, ClockChange)> {
    match params.word(CLOCK.name) {
        "realtime" => vec![(Clock::Realtime, realtime)],
        "monotonic" => vec![(Clock::Monotonic, monotonic)],
        _ => vec![(Clock::Realtime, realtime), (Clock::Monotonic, monotonic)],
    }
}

/// The level of clock control that a fault with these settings requires; `None` if it is not a clock fault.
pub(crate) fn level(fault: &Fault, params: &Params) -> Option<ClockLevel> {
    // If the plan does not specify the clock, the clock is drawn when the injection begins, and the choice
    // may be MONOTONIC.
    let is_realtime = fault.name == CLOCK_STROBE.name || params.has_word(CLOCK.name, "realtime");
    let clock = if is_realtime { Clock::Realtime } else { Clock::Monotonic };
    (fault.needs == Needs::Clocks).then(|| ClockLevel::needed_by(clock))
}
