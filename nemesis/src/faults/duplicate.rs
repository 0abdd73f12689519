//! Duplicates packets.
//!
//! TCP discards the copy of a packet. Programs that use UDP receive both packets.

use super::impairment::{DIRECTION, PacketFault, share};
use crate::faults::{Param, Range};
use crate::net::Rule;

/// Duplicates packets at random.
pub(super) static DUPLICATE: PacketFault = PacketFault {
    name: "duplicate",
    about: "duplicate packets on the links of the target nodes",
    params: PARAMS,
    opt_in_reason: None,
    rule: |params| Rule { duplicate: share(params), ..Rule::OPEN },
};

const PARAMS: &[Param] = &[
    Param {
        name: "percent",
        about: "the percentage of packets that are duplicated",
        range: Range::Number { min: 1, max: 100, usual: &[5, 20, 50] },
    },
    DIRECTION,
];
