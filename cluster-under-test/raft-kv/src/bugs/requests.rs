//! Planted bugs in client requests, transport and the state machine.

use super::{BASE, Bug};
use crate::raft::rules::Rules;

pub(super) const BUGS: &[Bug] = &[
    // Nodes retry writes, but the state machine does not detect duplicates. A write that the old leader has
    // replicated is executed twice.
    Bug {
        name: "retry-without-sessions",
        about: "nodes retry writes, but the state machine does not detect duplicates (Raft thesis §6.3)",
        source: "etcd#18424",
        breaks: &["at-most-once"],
        exposed_by: "--scenario elections-on-slow-links --param retry_writes=on --operation-timeout 4s",
        rules: Rules { detects_duplicates: false, ..BASE },
    },
    // The API reports that a write had no effect when it has only timed out. Clients later read values whose
    // writes have failed.
    Bug {
        name: "timeout-means-failure",
        about: "the API reports that a write had no effect when it has only timed out (Raft §8)",
        source: "jepsen#596",
        breaks: &["linearizable"],
        exposed_by: "--faults slow-fsync:all:delay_ms=200 --param request_timeout_ms=100",
        rules: Rules { timeouts_are_indefinite: false, ..BASE },
    },
    // The entries of these requests may already be in the logs of other nodes, which commit them later.
    Bug {
        name: "stop-means-failure",
        about: "a node that shuts down reports that its waiting writes had no effect (Raft §8)",
        source: "Raft §8",
        breaks: &["linearizable"],
        exposed_by: "--faults stop --rate 2000 --concurrency 60",
        rules: Rules { rejects_waiting_requests_at_stop: true, ..BASE },
    },
    // The conclusion is right after a kill, and a partition that drops packets never leads to it. But a
    // firewall can refuse connections too.
    Bug {
        name: "refusal-means-death",
        about: "a leader serves reads without a majority if all peers refuse its connections (Raft thesis §6.4)",
        source: "Alquraan and others, OSDI 2018",
        breaks: &["linearizable"],
        exposed_by: "--faults partition-refuse:leader --check-quorum off --operation-timeout 1s",
        rules: Rules { refusal_proves_death: true, ..BASE },
    },
    // A node reports success when any entry is applied at the index of a request. A deposed leader
    // acknowledges writes whose entries its successor has replaced.
    Bug {
        name: "reply-by-index",
        about: "a node reports success when any entry is applied at the index of a request (Raft §8)",
        source: "Raft §8",
        breaks: &["linearizable", "lost-writes"],
        exposed_by: "--faults partition:leader --workload set --operation-timeout 5s",
        rules: Rules { answers_by_request_id: false, ..BASE },
    },
    // A node repeats an unanswered write as a new request. The session table cannot detect the duplicate, and
    // only a workload without guards shows it.
    Bug {
        name: "retry-with-new-id",
        about: "a node repeats an unanswered write as a new request (Raft thesis §6.3)",
        source: "redisraft#13",
        breaks: &["linearizable", "transactions"],
        exposed_by: "--scenario elections-on-slow-links --param retry_writes=on --operation-timeout 4s --workload unguarded-append",
        rules: Rules { retries_keep_request_id: false, ..BASE },
    },
    // The state machine is not deterministic. This bug represents every state machine that uses a clock, a
    // random number or the iteration order of a hash map. With such a state machine, nodes that apply the
    // same log have different states.
    Bug {
        name: "clock-in-apply",
        about: "the result of applying an entry depends on the node, as if the state machine read a local clock (Raft §2)",
        source: "Raft §2",
        breaks: &["state-machine-safety", "snapshot-matches-log"],
        exposed_by: "--faults kill",
        rules: Rules {
            state_salt: |node| {
                // The salt (a number that the store saves with each key) must be different on each node and
                // must not be 0.
                node.wrapping_mul(0x9e37_79b9_7f4a_7c15)
            },
            ..BASE
        },
    },
    // The transport sends its last messages again after it has reconnected. A forwarded write that had
    // already arrived is appended and executed twice.
    Bug {
        name: "resend-after-reconnect",
        about: "the transport sends its last messages again after it has reconnected (Raft thesis §6.3)",
        source: "Raft thesis §6.3",
        breaks: &["at-most-once"],
        exposed_by: "--faults reset-connections",
        rules: Rules { messages_resent_after_reconnect: 32, ..BASE },
    },
    // The transport does not verify the checksums of messages, although Raft tolerates no corrupted message.
    // A flipped bit that TCP does not detect changes an entry, a term or an index.
    Bug {
        name: "no-frame-checksum",
        about: "the transport does not verify the checksums of messages, although Raft tolerates no corrupted message (Raft §2)",
        source: "Stone and Partridge, SIGCOMM 2000",
        breaks: &["log-matching", "state-machine-safety", "elections"],
        exposed_by: "--faults corrupt-data:leader",
        rules: Rules { verifies_frames: false, ..BASE },
    },
];
