//! Planted bugs in storage and restarts.

use super::{BASE, Bug};
use crate::raft::rules::Rules;

pub(super) const BUGS: &[Bug] = &[
    // A restarted node serves reads from its store before it has applied its log again. The store then
    // contains only the state of the last snapshot.
    Bug {
        name: "read-before-replay",
        about: "a restarted node serves reads from its store before it has applied its log again (Raft §8)",
        source: "redisraft#18",
        breaks: &["linearizable"],
        exposed_by: "--faults kill:all",
        rules: Rules { reads_wait_for_replay: false, ..BASE },
    },
    // Recovery treats a damaged record as the end of the log, although later records were synced. The node
    // silently loses votes and entries that it has acknowledged.
    Bug {
        name: "drop-damaged-log",
        about: "recovery treats a damaged record as the end of the log, although later records were synced (Raft Figure 2)",
        source: "Alagappan and others, FAST 2018",
        breaks: &["monotone", "durable-votes"],
        exposed_by: "--scenario damaged-first-segment --param segment_bytes=500",
        rules: Rules { refuses_damaged_log: false, ..BASE },
    },
    // A node acknowledges entries although their fsync has failed. Linux does not write the pages of a failed
    // sync later, so a power loss destroys the entries.
    Bug {
        name: "ignore-fsync-error",
        about: "a node acknowledges entries although their fsync has failed (Raft Figure 2)",
        source: "Rebello and others, ATC 2020",
        breaks: &["monotone", "durable-votes"],
        exposed_by: "--scenario failed-sync-then-power-loss",
        rules: Rules { stops_after_failed_sync: false, ..BASE },
    },
    // A node deletes its damaged data and starts with an empty disk under its old id. The node has lost its
    // votes and entries, but still counts towards majorities.
    Bug {
        name: "restart-empty",
        about: "a node deletes its damaged data and starts with an empty disk under its old id (Raft thesis §3.8)",
        source: "Raft thesis §3.8",
        breaks: &["durable-votes", "monotone"],
        exposed_by: "--scenario damaged-first-segment --param segment_bytes=500",
        rules: Rules { keeps_damaged_directory: false, ..BASE },
    },
    // Followers do not execute committed commands. All writes are lost when a follower becomes the leader.
    Bug {
        name: "followers-never-apply",
        about: "followers do not execute committed commands (Raft Figure 2)",
        source: "redisraft#14",
        breaks: &["state-machine-safety"],
        exposed_by: "--faults kill:leader",
        rules: Rules { followers_apply: false, ..BASE },
    },
    // A node writes its log but never syncs it. When a node is killed, the kernel's page cache keeps the
    // written data. Only a power loss exposes this bug: a majority of the nodes can then lose entries that
    // they have acknowledged.
    Bug {
        name: "no-fsync",
        about: "a node writes its log but never syncs it, so a power loss can destroy acknowledged entries (Raft Figure 2)",
        source: "Raft Figure 2",
        breaks: &["monotone", "durable-votes"],
        exposed_by: "--faults power-loss",
        rules: Rules { syncs_writes: false, ..BASE },
    },
];
