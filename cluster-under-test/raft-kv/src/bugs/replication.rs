//! Planted bugs in replication and commit.

use super::{BASE, Bug};
use crate::raft::rules::Rules;

pub(super) const BUGS: &[Bug] = &[
    // A leader commits entries of earlier terms by counting replicas: Figure 8 of the Raft paper. Even if a
    // majority has an entry of an earlier term, this entry is not committed yet. A node whose last entry has
    // a later term can still win an election and overwrite the old entry. Random schedules almost never show
    // this bug, but the golden test `figure_8_with_the_bug` does.
    Bug {
        name: "commit-old-term",
        about: "a leader commits entries of earlier terms by counting replicas (Raft §5.4.2 and Figure 8)",
        source: "Raft Figure 8",
        breaks: &["durable-commit"],
        exposed_by: "--scenario elections-on-slow-links --param append_entries_max=1",
        rules: Rules { commits_only_current_term: false, ..BASE },
    },
    // A follower acknowledges entries that are not on its disk yet. The leader can therefore commit a write
    // that a majority of the nodes holds only in memory. If all nodes lose power at the same time, the write
    // is lost.
    Bug {
        name: "ack-before-sync",
        about: "a follower acknowledges entries before they are synced to disk (Raft Figure 2)",
        source: "etcd#14370",
        breaks: &["durable-commit"],
        exposed_by: "--faults slow-fsync:followers",
        rules: Rules { syncs_before_ack: false, ..BASE },
    },
    // A leader acknowledges a write that only its own log contains. If the leader is cut off or crashes after
    // the acknowledgement, the next leader does not have the entry and the write is lost.
    Bug {
        name: "ack-before-commit",
        about: "a leader acknowledges a write as soon as its own log contains it, before a majority has it (Raft §5.3)",
        source: "Raft §5.3",
        breaks: &["linearizable", "lost-writes"],
        exposed_by: "--faults partition:leader",
        rules: Rules { answers_after_commit: false, ..BASE },
    },
    // A follower commits entries that it has not compared with the leader's log. The follower does not limit
    // its commit index to the last entry that is known to match the leader's log. A former leader can rejoin
    // with uncommitted entries at the end of its log. With this bug, the former leader applies these
    // uncommitted entries if the commit index in the first heartbeat is high enough.
    Bug {
        name: "commit-past-match",
        about: "a follower adopts the leader's commit index for entries that it has not compared with the leader's log (Raft Figure 2)",
        source: "Raft Figure 2",
        breaks: &["state-machine-safety", "durable-commit"],
        exposed_by: "--faults partition:leader --rate 300",
        rules: Rules { follower_commit: |leader, checked, last| leader.min(last.max(checked)), ..BASE },
    },
    // A follower acknowledges entries that the leader did not send. A former leader can have uncommitted
    // entries at the end of its log. If the former leader acknowledges these entries in reply to a heartbeat,
    // the new leader mistakes them for replicas of its own entries. The new leader then never sends the
    // correct entries. Real case: CCF#6016.
    Bug {
        name: "ack-last-index",
        about: "a follower acknowledges its last log index instead of the last index that matches the leader's log (Raft Figure 2)",
        source: "CCF#6016",
        breaks: &["durable-commit", "recovery", "replication"],
        exposed_by: "--scenario returning-leader --snapshot-entries 100000 --rate 100 --recovery-limit 10",
        rules: Rules { match_index: |checked, last| checked.max(last), ..BASE },
    },
    // A leader counts acknowledgements of an earlier term. A node can lead again before a reply from its
    // previous term arrives. By then, the acknowledged index may hold another entry, which the follower has
    // never received.
    Bug {
        name: "accept-old-ack",
        about: "a leader counts acknowledgements that were sent in an earlier term (Raft §5.1)",
        source: "a variant of openraft cecb5de8",
        breaks: &["durable-commit"],
        exposed_by: "--scenario leader-leads-again",
        rules: Rules { checks_term_of_acknowledgements: false, ..BASE },
    },
    // A leader raises the match index of a follower that has rejected its entries. The leader counts replicas
    // that do not exist, and never sends the missing entries.
    Bug {
        name: "rejection-moves-match",
        about: "a leader raises the match index of a follower that has rejected its entries (Raft Figure 2)",
        source: "CCF#5326",
        breaks: &["durable-commit"],
        exposed_by: "--faults kill:follower --nodes 3",
        rules: Rules { rejection_keeps_match_index: false, ..BASE },
    },
    // A delayed AppendEntries request removes newer entries. The follower has already acknowledged the
    // removed entries, so the leader counts replicas that no longer exist.
    Bug {
        name: "truncate-always",
        about: "a follower removes all entries after those of an AppendEntries request, even if they do not conflict (Raft Figure 2)",
        source: "Raft Figure 2",
        breaks: &["log-matching", "monotone"],
        exposed_by: "--scenario snapshot-arrives-twice",
        rules: Rules { truncates_only_at_conflict: false, ..BASE },
    },
    // A follower appends entries after an entry that the leader does not have. With this bug, a follower
    // compares only the index of the entry before the new entries, not the term. A former leader that rejoins
    // therefore appends the new leader's entries after its own uncommitted entries.
    Bug {
        name: "skip-prev-log-check",
        about: "a follower appends entries without checking the term of the preceding entry (Raft Figure 2)",
        source: "Raft Figure 2",
        breaks: &["log-matching"],
        exposed_by: "--scenario long-tail-campaigns --concurrency 60",
        rules: Rules { prev_log_matches: |stored, _| stored.is_some(), ..BASE },
    },
    // A follower keeps the first conflicting entry and removes only the entries after it. The follower then
    // applies an entry that was never committed.
    Bug {
        name: "truncate-off-by-one",
        about: "a follower keeps the first conflicting entry and removes only the entries after it (Raft §5.3)",
        source: "qdrant#2508",
        breaks: &["log-matching", "state-machine-safety", "durable-commit"],
        exposed_by: "--faults partition:leader",
        rules: Rules { truncates_conflicting_entry: false, ..BASE },
    },
    // A leader starts its term without an empty entry. Until a new leader has committed an entry in its own
    // term, its commit index can be lower than the former leader's. Without the empty entry, the new leader
    // commits nothing until a client writes. Reads would have to wait for a client's write, so this bug also
    // lets the leader serve reads without waiting. Real case: redisraft#22.
    Bug {
        name: "no-noop",
        about: "a new leader appends no empty entry and serves reads although its commit index may be out of date (Raft §8)",
        source: "redisraft#22",
        breaks: &["reads"],
        exposed_by: "--faults kill:leader",
        rules: Rules { appends_noop: false, reads_wait_for_commit_of_term: false, ..BASE },
    },
    // A leader calculates the commit index from an unsorted list of match indexes. The calculated commit
    // index is correct if all followers have the same match index. If one follower is ahead, the leader can
    // commit an entry that only two of five nodes have. Real case: openraft#1802.
    Bug {
        name: "unsorted-quorum",
        about: "a leader calculates the commit index from unsorted match indexes, so it can commit without a majority (Raft Figure 2)",
        source: "openraft#1802",
        breaks: &["durable-commit"],
        exposed_by: "--faults delay:minority",
        rules: Rules { quorum_index: |_, matched| matched[matched.len() / 2], ..BASE },
    },
    // A leader counts replicas on learners towards a commit. Learners do not vote in elections. An entry that
    // is committed with the help of a learner can be missing on all voters that elect the next leader.
    Bug {
        name: "learner-counts",
        about: "a leader counts replicas on learners (members without a vote) towards a commit (Raft thesis §4.2.1)",
        source: "Raft thesis §4.2.1",
        breaks: &["durable-commit"],
        exposed_by: "--scenario learner-during-elections",
        rules: Rules { counts_learners: true, ..BASE },
    },
    // A leader repeats a rejected Append at once and unchanged. The leader and the follower then exchange the
    // same two messages as fast as the network allows.
    Bug {
        name: "retry-without-backing-up",
        about: "a leader repeats a rejected Append at once and unchanged (Raft §5.3)",
        source: "Raft §5.3",
        breaks: &["replication"],
        exposed_by: "--scenario node-misses-an-event",
        rules: Rules { backs_up_after_rejection: false, ..BASE },
    },
];
