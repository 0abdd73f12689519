//! Delays packets by a fixed or random time.
//!
//! With jitter, packets overtake each other, as in networks with several routes. TCP may consider a packet lost if
//! later packets overtake it. With `order=fifo`, each packet waits for the previous packet, as behind a single slow
//! router.
//!
//! A delay that begins at once interrupts the stream of packets for its whole length, which looks like a short
//! partition. With `ramp_ms`, the delay grows linearly, so a leader keeps receiving responses, which become older.

use std::time::Duration;

use super::impairment::{DIRECTION, PacketFault, RAMP};
use crate::faults::{Param, Params, Range};
use crate::net::{Rule, Spread};

/// Delays packets.
pub(super) static DELAY: PacketFault = PacketFault {
    name: "delay",
    about: "delay packets on the links of the target nodes",
    params: PARAMS,
    opt_in_reason: None,
    rule,
};

const PARAMS: &[Param] = &[
    Param {
        name: "delay_ms",
        about: "the mean delay of a packet",
        range: Range::Number { min: 10, max: 10_000, usual: &[20, 50, 100] },
    },
    Param {
        name: "jitter_ms",
        about: "the variation of the delay: the maximum deviation if uniform, otherwise the standard deviation",
        range: Range::Number { min: 0, max: 10_000, usual: &[0, 5, 20] },
    },
    Param {
        name: "spread",
        about: "the distribution of the delays; with pareto, few packets are very late",
        range: Range::Word(&["uniform", "normal", "pareto"]),
    },
    Param {
        name: "order",
        about: "any: packets may overtake each other; fifo: they stay in order",
        range: Range::Word(&["any", "fifo"]),
    },
    DIRECTION,
    RAMP,
];

fn rule(params: &Params) -> Rule {
    let ms = |name| {
        Duration::from_millis(u64::try_from(params.number(name)).expect("params are within their range"))
    };
    let spread = match params.word("spread") {
        "normal" => Spread::Normal,
        "pareto" => Spread::Pareto,
        _ => Spread::Uniform,
    };
    Rule {
        delay: ms("delay_ms"),
        jitter: ms("jitter_ms"),
        spread,
        fifo: params.word("order") == "fifo",
        ..Rule::OPEN
    }
}
