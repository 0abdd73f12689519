//! Corrupts data in packets and corrects the checksums, so that the network does not detect the corruption.
//!
//! In practice, broken memory in a router or a network card can corrupt data in this way. TCP delivers the corrupt
//! data. Programs detect the corruption only if their own messages have checksums, as in TLS. A system without such
//! checksums accepts a corrupt term, index or value, and may lose any data. Raft does not claim to tolerate corrupt
//! messages, so the selection `all` does not include this fault. The fault is useful for systems that claim to detect
//! corrupt messages.

use super::impairment::{DIRECTION, PacketFault, share};
use crate::faults::{Param, Range};
use crate::net::Rule;

/// Flips bits in data, and corrects the checksums.
pub(super) static CORRUPT_DATA: PacketFault = PacketFault {
    name: "corrupt-data",
    about: "corrupt data on the links of the target nodes and correct the checksums, so that programs receive it",
    params: PARAMS,
    opt_in_reason: Some("only systems with checksums in their own messages can detect the corrupt data"),
    rule: |params| Rule { alter: share(params), ..Rule::OPEN },
};

const PARAMS: &[Param] = &[
    Param {
        name: "percent",
        about: "the percentage of packets whose data is corrupted",
        range: Range::Number { min: 1, max: 100, usual: &[1, 2, 5] },
    },
    DIRECTION,
];
