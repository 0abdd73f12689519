//! The settings of the nodes, for all systems.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::node::parameters::Assignments;

/// The maximum value of a timeout setting: ten minutes. A larger value is probably a typing error.
pub const TIMEOUT_MAX_MS: u64 = 600_000;
/// The default of `node.boot_limit_s`.
pub const BOOT_LIMIT_S: u64 = 30;
/// The maximum value of `snapshot_entries`. With this maximum, a node takes no snapshots in practice, because
/// no run applies that many entries, not even in a day.
const SNAPSHOT_ENTRIES_MAX: u64 = 1_000_000_000_000;

/// The settings of the nodes. A system rejects those that it does not support.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// PreVote: a node requests pre-votes before it increments its term (Raft thesis, §9.6). `None` if the
    /// description of the system does not state whether it has PreVote.
    pub pre_vote: Option<bool>,
    /// CheckQuorum: a leader that loses contact with a quorum steps down (Raft thesis, §6.2). `None` as for
    /// `pre_vote`.
    pub check_quorum: Option<bool>,
    /// The time between two heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// The minimum election timeout, in milliseconds.
    pub election_ms: u64,
    /// The number of applied entries between two snapshots.
    pub snapshot_entries: u64,
    /// How reads are served.
    #[serde(default)]
    pub reads: Reads,
    /// Whether the nodes never call `fsync`, so that a power failure can lose acknowledged writes. Some
    /// systems do not support this setting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unsafe_no_fsync: bool,
    /// The values of the parameters that the system declares.
    #[serde(default, skip_serializing_if = "Assignments::is_empty")]
    pub parameters: Assignments,
    /// The name of the planted bug, if any.
    pub bug: Option<String>,
}

/// How reads are served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Reads {
    /// The leader confirms with a majority, for each read, that it still leads (Raft thesis, §6.4).
    #[default]
    ReadIndex,
    /// The leader serves reads locally while its lease is valid, measured by its own clock (Raft thesis,
    /// §6.4.1).
    Lease,
    /// Each node serves reads from its local state, which may be stale. Updates are still linearizable.
    Serializable,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            pre_vote: Some(true),
            check_quorum: Some(true),
            heartbeat_ms: 100,
            election_ms: 1000,
            snapshot_entries: 1000,
            reads: Reads::default(),
            unsafe_no_fsync: false,
            parameters: Assignments::default(),
            bug: None,
        }
    }
}

impl Settings {
    /// Returns the heartbeat interval for this election timeout, unless a description or an option states
    /// one.
    pub fn usual_heartbeat_ms(election_ms: u64) -> u64 {
        (election_ms / 10).max(1)
    }

    /// Returns whether the nodes are known to use PreVote.
    pub fn has_pre_vote(&self) -> bool {
        self.pre_vote == Some(true)
    }

    /// Returns whether the nodes are known to use CheckQuorum.
    pub fn has_check_quorum(&self) -> bool {
        self.check_quorum == Some(true)
    }

    /// Checks that the values are in range and consistent with each other.
    pub fn check(&self) -> Result<()> {
        if [self.heartbeat_ms, self.election_ms].iter().any(|time_ms| !(1..=TIMEOUT_MAX_MS).contains(time_ms))
        {
            return Err(Error::usage(format!(
                "--heartbeat and --election-timeout must be 1 to {TIMEOUT_MAX_MS} ms"
            ))
            .help("without these options, correct `settings.heartbeat_ms` or `settings.election_ms` in the description"));
        }
        if !(1..=SNAPSHOT_ENTRIES_MAX).contains(&self.snapshot_entries) {
            return Err(Error::usage(format!("--snapshot-entries must be from 1 to {SNAPSHOT_ENTRIES_MAX}")));
        }
        Ok(())
    }
}
