//! Takes links down and up again, repeatedly.
//!
//! If a link is down for less than an election timeout, only some heartbeats are lost. If a link is down for longer
//! than an election timeout, the effect is a partition that ends before the cluster has adapted to it. Each direction
//! of each link flaps independently. In each direction, the first period begins with the first packet.

use std::time::Duration;

use super::impairment::{DIRECTION, PacketFault};
use crate::faults::{Param, Params, Range};
use crate::net::{Flap, Rule};

/// Takes links down and up again.
pub(super) static FLAP: PacketFault = PacketFault {
    name: "flap",
    about: "take the links of the target nodes down and up again, repeatedly",
    params: PARAMS,
    opt_in_reason: None,
    rule,
};

const PARAMS: &[Param] = &[
    Param {
        name: "down_ms",
        about: "the time for which a link is down",
        range: Range::Number { min: 10, max: 2000, usual: &[100, 200, 300] },
    },
    Param {
        name: "up_ms",
        about: "the time for which it is up before it goes down again",
        range: Range::Number { min: 10, max: 2000, usual: &[300, 500] },
    },
    DIRECTION,
];

fn rule(params: &Params) -> Rule {
    let ms = |name| {
        Duration::from_millis(u64::try_from(params.number(name)).expect("params are within their range"))
    };
    Rule { flap: Some(Flap { down: ms("down_ms"), up: ms("up_ms") }), ..Rule::OPEN }
}
