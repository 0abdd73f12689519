//! Planted bugs in membership.

use super::{BASE, Bug};
use crate::raft::rules::Rules;

pub(super) const BUGS: &[Bug] = &[
    // A leader changes the membership before it has committed an entry in its term. Until its correction in
    // 2015, the Raft thesis allowed a new leader to change the membership at once. Two successive leaders can
    // each append a change to the same configuration. The majorities of the two new configurations need not
    // overlap, so the second leader can overwrite an entry that the first leader has committed. Real case:
    // openraft#2051.
    Bug {
        name: "change-before-commit",
        about: "a new leader changes the membership before it has committed an entry in its term (2015 correction to Raft thesis §4.1)",
        source: "openraft#2051",
        breaks: &["membership"],
        exposed_by: "--scenario changes-during-election",
        rules: Rules { changes_wait_for_commit_of_term: false, ..BASE },
    },
    // A restarted node ignores the configurations in the part of its log that it has not applied. The node
    // campaigns with outdated voters, whose majorities need not overlap with the current ones.
    Bug {
        name: "old-members-after-restart",
        about: "a restarted node ignores the configurations in the part of its log that it has not applied (Raft thesis §4.1)",
        source: "etcd#7280",
        breaks: &["membership"],
        exposed_by: "--scenario learner-during-elections",
        rules: Rules { recovers_members_from_log: false, ..BASE },
    },
    // A restarted node takes the members from its command line, which names the founders. After a removal,
    // the node waits for a majority that no longer exists.
    Bug {
        name: "members-from-flags",
        about: "a restarted node takes the members from its command line, not from its snapshot and its log (Raft thesis §4.1)",
        source: "Raft thesis §4.1",
        breaks: &["membership", "availability"],
        exposed_by: "--scenario raft/durable-members",
        rules: Rules { recovers_members_from_snapshot: false, recovers_members_from_log: false, ..BASE },
    },
    // A follower keeps its own members when it installs a snapshot. The snapshot has replaced the entries
    // with the changes, so the follower never learns of them.
    Bug {
        name: "snapshot-keeps-members",
        about: "a follower installs the state of a snapshot, but not its members (Raft Figure 13)",
        source: "Raft Figure 13",
        breaks: &["membership", "bounds"],
        exposed_by: "--scenario raft/snapshot-members",
        rules: Rules { installs_members: false, ..BASE },
    },
    // A new leader tracks the progress of the voters alone. A learner then gets no entries, and can never be
    // promoted.
    Bug {
        name: "leader-forgets-learners",
        about: "a new leader sends its entries only to the voters (Raft thesis §4.2.1)",
        source: "Raft thesis §4.2.1",
        breaks: &["replication"],
        exposed_by: "--scenario raft/new-leader-members",
        rules: Rules { leads_learners: false, ..BASE },
    },
    // An isolated leader removes the members that it cannot reach and commits alone. Both sides of a
    // partition then commit different entries.
    Bug {
        name: "remove-unreachable-peers",
        about: "an isolated leader removes the members that it cannot reach and commits alone (Raft thesis §4.1)",
        source: "redisraft#17",
        breaks: &["membership"],
        exposed_by: "--faults partition:leader",
        rules: Rules { keeps_unreachable_members: false, ..BASE },
    },
    // A node removes a log entry that contains a membership configuration, but keeps using this
    // configuration. A configuration takes effect when its log entry is appended, so a node must revert the
    // configuration when the entry is removed. With this bug, the node counts votes and replicas of members
    // that no other node knows.
    Bug {
        name: "members-not-rolled-back",
        about: "a node keeps using a membership configuration after the log entry that contains it was removed (Raft thesis §4.1)",
        source: "Raft thesis §4.1",
        breaks: &["membership"],
        exposed_by: "--scenario change-at-isolated-leader",
        rules: Rules { truncation_restores_members: false, ..BASE },
    },
    // A leader that has removed itself still counts its own replica. The leader must replicate its own
    // removal, but it must not count itself towards the majority. If the removed leader counts itself, a
    // minority of the remaining members is enough to commit an entry.
    Bug {
        name: "removed-leader-counts-itself",
        about: "a leader that has removed itself counts its own replica towards commits and does not step down (Raft thesis §4.2.2)",
        source: "Raft thesis §4.2.2",
        breaks: &["durable-commit"],
        exposed_by: "--faults remove-member:leader",
        rules: Rules { counts_itself_when_removed: true, ..BASE },
    },
    // A leader transfers leadership to a node that lacks entries. The node that receives the leader's
    // `TimeoutNow` campaigns at once. The campaign deposes the working leader, but nodes with a longer log do
    // not vote for this candidate.
    Bug {
        name: "transfer-to-laggard",
        about: "a leader transfers leadership to a node that does not have its complete log yet (Raft thesis §3.10)",
        source: "Raft thesis §3.10",
        breaks: &["elections"],
        exposed_by: "--scenario transfers-on-slow-links",
        rules: Rules { transfer_waits_for_catch_up: false, ..BASE },
    },
    // A leader changes the membership before the previous change is committed. Majorities of two
    // configurations always overlap if the configurations differ by one voter. After two changes, a majority
    // of the old members and a majority of the new members need not overlap, so two leaders can be elected.
    Bug {
        name: "two-changes-at-once",
        about: "a leader starts a membership change before the previous one is committed (Raft thesis §4.1)",
        source: "Raft thesis §4.1",
        breaks: &["membership"],
        exposed_by: "--scenario changes-during-election",
        rules: Rules { changes_one_at_a_time: false, ..BASE },
    },
];
