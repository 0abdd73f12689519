//! Corrupts packets without correcting their checksums.
//!
//! The kernel of the receiver silently discards packets with a wrong checksum. For TCP and for programs, the effect is
//! the same as packet loss, but no network device counts the packets as dropped. To corrupt the data that programs
//! receive, use [`corrupt_data`](super::corrupt_data).

use super::impairment::{DIRECTION, PacketFault, share};
use crate::faults::{Param, Range};
use crate::net::Rule;

/// Flips bits in packets.
pub(super) static CORRUPT: PacketFault = PacketFault {
    name: "corrupt",
    about: "corrupt packets on the links of the target nodes; the receivers detect the wrong checksum and discard them",
    params: PARAMS,
    opt_in_reason: None,
    rule: |params| Rule { corrupt: share(params), ..Rule::OPEN },
};

const PARAMS: &[Param] = &[
    Param {
        name: "percent",
        about: "the percentage of packets that are corrupted",
        range: Range::Number { min: 1, max: 100, usual: &[2, 5, 10] },
    },
    DIRECTION,
];
