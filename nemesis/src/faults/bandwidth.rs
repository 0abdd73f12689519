//! Limits the bandwidth of links.
//!
//! Up to 128 KiB of packets are queued on each link; further packets are dropped. Heartbeats arrive late, because they
//! wait in the same queue behind large transfers such as snapshots.

use super::impairment::{DIRECTION, PacketFault};
use crate::faults::{Param, Params, Range};
use crate::net::Rule;

/// Limits the bandwidth of links.
pub(super) static BANDWIDTH: PacketFault = PacketFault {
    name: "bandwidth",
    about: "limit the bandwidth of the links of the target nodes; packets are queued, and dropped if the queue is full",
    params: PARAMS,
    opt_in_reason: None,
    rule,
};

const PARAMS: &[Param] = &[
    Param {
        name: "kbit_s",
        about: "the bandwidth of each link in each direction, including IP headers",
        // If the bandwidth were higher, a limited link could not be distinguished from a busy machine.
        range: Range::Number { min: 64, max: 20_000, usual: &[1000, 4000, 16_000] },
    },
    DIRECTION,
];

fn rule(params: &Params) -> Rule {
    let kbit_s = u64::try_from(params.number("kbit_s")).expect("params are within their range");
    Rule { bandwidth: Some(kbit_s * 1000), ..Rule::OPEN }
}
