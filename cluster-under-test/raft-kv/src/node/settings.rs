//! The settings of a node, and the values that follow from them.

use std::num::NonZeroU32;
use std::time::Duration;

use super::TICK;
use crate::api::{Gateway, HeaderIds};
use crate::bugs::Bug;
use crate::raft::Config;
use crate::raft::rules::{PAPER, Rules};
use crate::storage::SEGMENT_BYTES;
use crate::transport::PeerAddresses;

/// The settings of a node.
#[derive(Clone)]
pub struct RaftKvSettings {
    /// The nodes of the cluster and their addresses.
    pub membership: PeerAddresses,
    /// Whether the node has lost its disk; see [`Config::joins`].
    pub joins: bool,
    /// See [`Config::logs`].
    pub logs: bool,
    /// Whether PreVote is on.
    pub pre_vote: bool,
    /// Whether CheckQuorum is on.
    pub check_quorum: bool,
    /// The duration of a read lease as a fraction of the election timeout, or `None` for no leases.
    pub lease_margin: Option<f64>,
    /// The time between two heartbeats, at least one [`TICK`].
    pub heartbeat_ms: u32,
    /// The minimum election timeout, at least two heartbeats.
    pub election_ms: u32,
    /// Number of applied entries between two snapshots.
    pub snapshot_entries: u64,
    /// The seed of the election timeouts.
    pub seed: u64,
    /// The planted bug, if any.
    pub bug: Option<&'static Bug>,
    /// Sizes and limits.
    pub tuning: Tuning,
}

/// The settings that only raft-kv has. With small sizes, rare events such as a new segment happen often.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "Tuning of raft-kv")]
pub struct Tuning {
    /// Size at which the write-ahead log starts a new segment [default: 8388608]
    #[arg(long, value_name = "BYTES")]
    pub segment_bytes: Option<NonZeroU32>,
    /// Size of the chunks in which a leader sends a snapshot [default: 65536]
    #[arg(long, value_name = "BYTES")]
    pub snapshot_chunk_bytes: Option<NonZeroU32>,
    /// Maximum number of entries in one message to a follower [default: 128]
    #[arg(long, value_name = "N")]
    pub append_entries_max: Option<NonZeroU32>,
    /// Maximum number of unanswered messages with entries to one follower [default: 16]
    #[arg(long, value_name = "N")]
    pub pipeline_max: Option<NonZeroU32>,
    /// Time after which a node answers a request with a timeout, in milliseconds [default: 5000]
    #[arg(long, value_name = "MS")]
    pub request_timeout_ms: Option<NonZeroU32>,
    /// Nodes propose unanswered writes again, and skip duplicates. Use this on all nodes or on none
    #[arg(long)]
    pub retry_writes: bool,
}

impl RaftKvSettings {
    /// Returns the rules of the planted bug, or of the paper.
    pub fn rules(&self) -> &'static Rules {
        self.bug.map_or(&PAPER, |bug| &bug.rules)
    }

    /// Returns the size in bytes at which a new segment is started.
    pub fn segment_bytes(&self) -> u64 {
        self.tuning.segment_bytes.map_or(SEGMENT_BYTES, |bytes| bytes.get().into())
    }

    /// Returns the time after which a client's request times out.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.tuning.request_timeout_ms.map_or(5000, NonZeroU32::get).into())
    }

    /// Returns the gateway for the clients of this node.
    pub fn gateway(&self) -> Gateway {
        let identity = HeaderIds { cluster: self.membership.cluster, member: self.membership.id };
        Gateway { identity, addresses: self.membership.peers.clone(), rules: self.rules() }
    }

    pub(crate) fn raft(&self) -> Config {
        let tick_ms = TICK.subsec_millis();
        let or = |value: Option<NonZeroU32>, default| value.map_or(default, |value| value.get() as usize);
        Config {
            id: self.membership.id,
            voters: self.membership.founders.iter().copied().collect(),
            joins: self.joins,
            logs: self.logs,
            // Subtract one tick from the election timeout: a follower counts whole ticks, and its first tick
            // may come immediately after the heartbeat.
            lease_ms: self.lease_margin.map(|margin| (f64::from(self.election_ms - tick_ms) * margin) as u64),
            heartbeat_ticks: self.heartbeat_ms / tick_ms,
            election_ticks: self.election_ms / tick_ms,
            pre_vote: self.pre_vote,
            check_quorum: self.check_quorum,
            append_entries_max: or(self.tuning.append_entries_max, 128),
            pipeline_max: or(self.tuning.pipeline_max, 16),
            // Chunks are small, so that they do not delay the leader's heartbeats.
            snapshot_chunk_bytes: or(self.tuning.snapshot_chunk_bytes, 64 << 10),
            // A follower that lacks fewer entries than `entries_kept` needs no snapshot.
            entries_kept: self.snapshot_entries / 2,
            seed: self.seed,
        }
    }
}
