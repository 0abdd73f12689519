//! Drops packets, individually or in bursts.
//!
//! TCP recovers quickly from the loss of a single packet, but slowly from a burst of losses. If all segments in flight
//! are lost, TCP waits for its retransmission timeout, which doubles with each further loss. A link that loses 20 % of
//! its packets still works, but slowly.

use super::impairment::{DIRECTION, PacketFault, share};
use crate::faults::{Param, Params, Range};
use crate::net::Rule;

/// Drops packets at random.
pub(super) static LOSS: PacketFault = PacketFault {
    name: "loss",
    about: "drop packets at random on the links of the target nodes, individually or in bursts",
    params: PARAMS,
    opt_in_reason: None,
    rule,
};

const PARAMS: &[Param] = &[
    Param {
        name: "percent",
        about: "the percentage of packets that are dropped",
        range: Range::Number { min: 1, max: 100, usual: &[5, 10, 20] },
    },
    Param {
        name: "burst",
        about: "the mean number of packets dropped in succession; 1: each packet independently",
        range: Range::Number { min: 1, max: 10, usual: &[1, 1, 4] },
    },
    DIRECTION,
];

fn rule(params: &Params) -> Rule {
    let loss_burst = u32::try_from(params.number("burst")).expect("params are within their range");
    Rule { loss: share(params), loss_burst, ..Rule::OPEN }
}
