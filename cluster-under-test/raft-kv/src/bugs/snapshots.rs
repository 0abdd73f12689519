//! Planted bugs in snapshots.

use super::{BASE, Bug};
use crate::raft::rules::Rules;

pub(super) const BUGS: &[Bug] = &[
    // The index of a snapshot is lower than the last entry in its state. A node that restores a snapshot with
    // a lower index applies an entry twice.
    Bug {
        name: "mislabelled-snapshot",
        about: "the index of a snapshot is lower than the last entry in its state (Raft §7)",
        source: "d-engine#418",
        breaks: &["snapshot-matches-log"],
        exposed_by: "--faults kill --snapshot-entries 20",
        rules: Rules { snapshot_index: |applied| applied - 1, ..BASE },
    },
    // A follower removes the entries after a received snapshot, although they match it. A delayed or repeated
    // snapshot then removes entries that the follower has acknowledged.
    Bug {
        name: "snapshot-truncates-log",
        about: "a follower removes the entries after a received snapshot, although they match it (Raft Figure 13)",
        source: "camunda#6092",
        breaks: &["log-matching", "monotone"],
        exposed_by: "--scenario snapshot-arrives-twice",
        rules: Rules { snapshot_keeps_later_entries: false, ..BASE },
    },
    // A follower installs a snapshot that is older than its state. An InstallSnapshot message can be delayed
    // or duplicated and arrive after the follower has committed later entries. Real case: openraft#543.
    Bug {
        name: "install-old-snapshot",
        about: "a follower replaces its state and log with an older snapshot (Raft §7)",
        source: "openraft#543",
        breaks: &["monotone"],
        exposed_by: "--scenario snapshot-arrives-twice",
        rules: Rules { keeps_newer_state: false, ..BASE },
    },
    // An installed snapshot replaces the log in memory, but not the log on disk. The next entries do not
    // continue the stored log, so the node cannot start again.
    Bug {
        name: "snapshot-keeps-old-log",
        about: "an installed snapshot replaces the log in memory, but not the log on disk (Raft Figure 13)",
        source: "openraft#559",
        breaks: &["recovery"],
        exposed_by: "--faults kill:n1 --snapshot-entries 20",
        rules: Rules { snapshot_resets_stored_log: false, ..BASE },
    },
    // A snapshot omits the session table. A node that restores the snapshot executes a retried request that
    // the other nodes skip.
    Bug {
        name: "snapshot-without-sessions",
        about: "a snapshot omits the session table (Raft thesis §6.3)",
        source: "Raft thesis §6.3",
        breaks: &["snapshot-matches-log", "at-most-once"],
        exposed_by: "--faults kill --snapshot-entries 20 --param retry_writes=on",
        rules: Rules { snapshots_contain_sessions: false, ..BASE },
    },
    // A leader sends nothing to a follower that needs compacted entries. After a long outage, the follower
    // never catches up.
    Bug {
        name: "no-snapshot-for-laggard",
        about: "a leader sends nothing to a follower that needs compacted entries (Raft §7)",
        source: "openraft#1828",
        breaks: &["recovery", "replication"],
        exposed_by: "--faults kill:follower --snapshot-entries 20",
        rules: Rules { sends_snapshots: false, ..BASE },
    },
    // A node renames a snapshot and deletes the log without syncing the snapshot. A power loss then leaves an
    // empty snapshot, and the node cannot start again.
    Bug {
        name: "unsynced-snapshot",
        about: "a node renames a snapshot and deletes the log without syncing the snapshot (Raft thesis §5.1)",
        source: "redisraft#654",
        breaks: &["recovery"],
        exposed_by: "--faults power-loss:one --snapshot-entries 20",
        rules: Rules { syncs_snapshots: false, ..BASE },
    },
    // A snapshot contains the latest membership, not the membership of its own index. If the later
    // configuration is never committed, a node that restores the snapshot cannot revert it.
    Bug {
        name: "snapshot-with-latest-members",
        about: "a snapshot contains the latest membership, not the membership of its own index (Raft §7)",
        source: "Raft §7",
        breaks: &["snapshot-matches-log"],
        exposed_by: "--faults remove-member --snapshot-entries 1 --rate 300",
        rules: Rules { snapshot_members_index: |_, last| last, ..BASE },
    },
];
