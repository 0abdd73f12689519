//! Holds back some packets, so that later packets overtake them.
//!
//! If a packet is held back for more than a few milliseconds, TCP considers the packet lost and retransmits it
//! unnecessarily.

use std::time::Duration;

use super::impairment::{DIRECTION, PacketFault, share};
use crate::faults::{Param, Params, Range};
use crate::net::Rule;

/// Reorders packets.
pub(super) static REORDER: PacketFault = PacketFault {
    name: "reorder",
    about: "hold back some packets on the links of the target nodes, so that later packets overtake them",
    params: PARAMS,
    opt_in_reason: None,
    rule,
};

const PARAMS: &[Param] = &[
    Param {
        name: "percent",
        about: "the percentage of packets that are held back",
        // The maximum is 50, because few packets are overtaken if most packets are held back.
        range: Range::Number { min: 1, max: 50, usual: &[5, 10, 25] },
    },
    Param {
        name: "gap_ms",
        about: "the time for which they are held back",
        range: Range::Number { min: 2, max: 1000, usual: &[5, 10, 20] },
    },
    DIRECTION,
];

fn rule(params: &Params) -> Rule {
    let gap_ms = u64::try_from(params.number("gap_ms")).expect("params are within their range");
    Rule { reorder: share(params), reorder_gap: Duration::from_millis(gap_ms), ..Rule::OPEN }
}
