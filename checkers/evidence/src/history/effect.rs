//! The effects that a fault has on the cluster until the fault is healed. The nemesis records these effects
//! in the history.
//!
//! Checkers use only the recorded effects of a fault, never its name. So a new fault does not require a
//! change in the checkers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::MILLISECOND;
use super::{NodeId, Time};

/// The effects of one injection, from its start to its heal. An instantaneous action, such as a leadership
/// transfer, has no effects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FaultEffect {
    /// Nodes whose processes were ended and are not restarted before the fault is healed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub down: BTreeSet<NodeId>,
    /// Nodes whose processes are paused and keep their memory.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<NodeId>,
    /// Links between nodes that carry no packets, as pairs of sender and receiver.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Nodes that clients cannot reach, or whose clients are paused.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unreachable: BTreeSet<NodeId>,
    /// Nodes whose clocks are skewed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub skewed: BTreeSet<NodeId>,
    /// Whether only their time of day is wrong. Timers on the monotonic clock then work normally.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_time_of_day: bool,
    /// If these clocks were stepped once and keep their rate: the size of the step of the time of day, in
    /// milliseconds of the nodes. It is 0 if only the monotonic clock was stepped, which makes timers expire
    /// at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_step_ms: Option<i64>,
    /// If these clocks run at another rate: that rate, in percent of the correct one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_rate_percent: Option<i64>,
    /// Skewed nodes whose clocks the harness moves forward at will, so that their timers expire in a chosen
    /// order.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub driven: BTreeSet<NodeId>,
    /// Nodes whose disks fail, are full, are slow or return wrong data.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub faulty_disk: BTreeSet<NodeId>,
    /// Those of them with a damaged file, for which the disk reports no error.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub corrupted: BTreeSet<NodeId>,
    /// The time by which the faulty disks delay each sync, in milliseconds; `None` if they are not slow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_delay_ms: Option<u64>,
    /// Nodes that lost data which they had written but not synced.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_unsynced: BTreeSet<NodeId>,
    /// Nodes that lost directory entries or data because the fault was set to `mode=strict`. ext4 would have
    /// kept them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lost_by_strict_mode: BTreeSet<NodeId>,
    /// Nodes whose disks were wiped.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub wiped: BTreeSet<NodeId>,
    /// Nodes that were removed from the cluster's members.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<NodeId>,
    /// Those of them that were added again as learners.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub learners: BTreeSet<NodeId>,
    /// Learners that the same change makes voters in their place. The fault may first have made them
    /// learners.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub arrived: BTreeSet<NodeId>,
    /// Whether the removal was only requested, and was not seen to commit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub abandoned: bool,
    /// Whether a former leader has a request for the removal, which it may still forward after the heal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stale_request: bool,
    /// Nodes that have too little CPU time, are restarted repeatedly, or have links that delay, lose or alter
    /// packets.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub impaired: BTreeSet<NodeId>,
    /// If only links are impaired, and not the nodes at their ends: these links, as pairs of sender and
    /// receiver.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub impaired_links: BTreeSet<(NodeId, NodeId)>,
    /// Nodes whose links to the clients delay, lose or alter packets, or reset connections.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub impaired_clients: BTreeSet<NodeId>,
    /// The time within which the impaired links deliver a packet, in milliseconds; `None` if they may lose
    /// packets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packet_delay_ms: Option<u64>,
    /// Nodes that receive requests to discard the old revisions of the whole cluster.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub compacting: BTreeSet<NodeId>,
}

impl FaultEffect {
    /// Returns the delay of packets or syncs, if the fault does nothing else.
    pub fn delay(&self) -> Option<Time> {
        self.packet_delay_ms.or(self.sync_delay_ms).map(|delay_ms| delay_ms.saturating_mul(MILLISECOND))
    }

    /// Returns whether the fault has no lasting effect.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
