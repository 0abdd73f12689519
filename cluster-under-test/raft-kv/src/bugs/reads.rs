//! Planted bugs in reads.

use super::{BASE, Bug};
use crate::raft::rules::{LeaseClock, Rules};

pub(super) const BUGS: &[Bug] = &[
    // A leader serves reads without confirming that it is still the leader. With this bug, reads need no
    // round trip, and are correct as long as no other leader exists. A leader that was cut off or paused
    // lacks the writes that the new leader has accepted, and returns old values. Real case: consul#54.
    Bug {
        name: "stale-read",
        about: "a leader serves reads without confirming with a majority that it is still the leader (Raft thesis §6.4)",
        source: "consul#54",
        breaks: &["linearizable", "read-quorum"],
        exposed_by: "--faults partition:leader --check-quorum off",
        rules: Rules { confirms_leadership_for_reads: false, ..BASE },
    },
    // A leader serves reads before it knows what is committed. The leader confirms with a majority that it is
    // still the leader. But a new leader still has the commit index that it had as a follower, and this index
    // can be out of date. Real case: etcd#7331.
    Bug {
        name: "read-before-commit",
        about: "a new leader serves reads before it has committed an entry in its term (Raft thesis §6.4)",
        source: "etcd#7331",
        breaks: &["reads", "linearizable"],
        exposed_by: "--scenario elections-on-slow-links",
        rules: Rules { reads_wait_for_commit_of_term: false, ..BASE },
    },
    // A read is confirmed by replies that are older than the read. Example: a leader is paused while its
    // followers' replies are in its socket buffer. When the leader continues, it accepts a read first and
    // then processes the old replies. The old replies seem to confirm that this node is still the leader, but
    // another leader may have been elected during the pause. Real case: etcd#20418.
    Bug {
        name: "reuse-read-round",
        about: "a leader confirms a read with replies that followers may have sent before the read arrived (Raft thesis §6.4)",
        source: "etcd#20418",
        breaks: &["linearizable"],
        exposed_by: "--scenario paused-leader-reads-old-replies --nodes 3 --concurrency 18",
        rules: Rules { reads_begin_new_round: false, ..BASE },
    },
    // A leader measures its lease with the time of day. If the time of day steps back, the lease is still
    // valid after another leader was elected.
    Bug {
        name: "wall-clock-lease",
        about: "a leader measures its lease with the time of day (Raft thesis §6.4.1)",
        source: "nebula#2723",
        breaks: &["linearizable"],
        exposed_by: "--scenario lease-outlives-pause --nodes 3 --concurrency 30",
        rules: Rules { lease_clock: LeaseClock::Realtime, ..BASE },
    },
    // A read lease lasts longer than the period in which the followers grant no votes. A replaced leader can
    // return old values for up to two election timeouts after a new leader has started to accept writes. Real
    // case: tikv#964.
    Bug {
        name: "long-lease",
        about: "a read lease lasts three election timeouts, but followers refuse to vote for only one (Raft thesis §6.4.1)",
        source: "tikv#964",
        breaks: &["linearizable", "read-quorum"],
        exposed_by: "--scenario lease-outlives-pause --nodes 3 --concurrency 30",
        rules: Rules { lease_ms: |granted_ms| 3 * granted_ms, ..BASE },
    },
    // A leader keeps its read lease during a leadership transfer. A lease relies on the rule that followers
    // vote for no candidate while they receive heartbeats. During a leadership transfer, followers vote
    // although they receive heartbeats, so the lease must end when the transfer starts. Real cases:
    // openraft#1747, etcd-io/raft#99.
    Bug {
        name: "lease-after-transfer",
        about: "a leader continues to serve reads under its lease after it has started a leadership transfer (Raft thesis §6.4.1)",
        source: "openraft#1747",
        breaks: &["reads", "linearizable"],
        exposed_by: "--reads lease --scenario transfers-on-slow-links",
        rules: Rules { transfer_ends_lease: false, ..BASE },
    },
    // A follower serves a read from a state that is too old. The follower receives the correct read index
    // from the leader, but serves the read before it has applied all entries up to this index.
    Bug {
        name: "serve-before-applied",
        about: "a follower serves a read before it has applied all entries up to the read index (Raft thesis §6.4)",
        source: "Raft thesis §6.4",
        breaks: &["linearizable"],
        exposed_by: "--faults kill:follower --param append_entries_max=1,pipeline_max=1",
        rules: Rules { reads_wait_for_apply: false, ..BASE },
    },
    // A read lease starts too late and therefore ends too late. After a follower has *received* a heartbeat,
    // it grants no vote until one election timeout has passed. If the follower's reply is delayed, a lease
    // that starts with the reply lasts longer than the follower refuses to vote. Another leader can then be
    // elected, and the old leader returns old values.
    Bug {
        name: "lease-from-reply",
        about: "a read lease starts when the followers' replies arrive, not when the leader sent the heartbeat (Raft thesis §6.4.1)",
        source: "yugabyte#16",
        breaks: &["linearizable"],
        exposed_by: "--scenario lease-outlives-pause --nodes 3 --concurrency 30",
        rules: Rules { lease_begins_at_send: false, ..BASE },
    },
    // A leader counts ticks for its lease, and does not read the clock before it serves a read. A paused
    // process receives no ticks, so a lease that was valid before a pause still seems valid after it.
    Bug {
        name: "lease-ignores-pause",
        about: "a leader counts ticks for its lease, and does not read the clock before it serves a read (Raft thesis §6.4.1)",
        source: "Raft thesis §6.4.1",
        breaks: &["linearizable"],
        exposed_by: "--scenario lease-outlives-pause --nodes 3 --concurrency 30",
        rules: Rules { lease_clock: LeaseClock::Ticks, ..BASE },
    },
];
