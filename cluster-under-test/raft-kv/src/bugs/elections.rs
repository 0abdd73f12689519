//! Planted bugs in elections.

use super::{BASE, Bug};
use crate::raft::rules::Rules;

pub(super) const BUGS: &[Bug] = &[
    // A voter forgets its vote when it restarts. The voter writes its term to disk, but not its vote. This
    // bug rarely leads to two leaders in one term, because the voter must restart between the requests of two
    // candidates. However, the trace shows the missing vote whenever a voter restarts in the term in which it
    // voted. Real case: tikv#9579.
    Bug {
        name: "forget-vote",
        about: "a node does not write its vote to disk, so after a restart it can vote twice in one term (Raft Figure 2)",
        source: "tikv#9579",
        breaks: &["durable-votes"],
        exposed_by: "--faults kill",
        rules: Rules { persists_vote: false, ..BASE },
    },
    // A node stores its new term and its vote in two writes. After a crash between the two writes, the disk
    // contains a vote that the node never cast.
    Bug {
        name: "split-term-and-vote",
        about: "a node stores its new term and its vote in two writes, so a crash can pair the new term with the old vote (Raft Figure 2)",
        source: "hashicorp/raft#661",
        breaks: &["elections"],
        exposed_by: "--scenario crash-while-voting --pre-vote off",
        rules: Rules { writes_term_and_vote_together: false, ..BASE },
    },
    // A candidate forgets its vote in the term in which it voted. A candidate votes for itself, and becomes a
    // follower when it receives a message from the leader of its term. With this bug, the former candidate
    // then forgets its vote and can vote again in the same term. Real cases: CCF#8094, CCF#5891.
    Bug {
        name: "clear-vote-on-step-down",
        about: "a candidate that becomes a follower in the same term forgets its vote and can vote again (Raft §5.2)",
        source: "CCF#8094",
        breaks: &["durable-votes", "election-safety"],
        exposed_by: "--scenario deposed-leader-restarts",
        rules: Rules { keeps_vote_on_step_down: false, ..BASE },
    },
    // A candidate counts votes of an earlier term. A vote from the previous election can arrive after the
    // next election has started. The sender of such an old vote may have voted for another candidate in the
    // new term. Real cases: little-raft#44, akka-raft#47.
    Bug {
        name: "unchecked-vote-term",
        about: "a candidate counts votes that were granted in an earlier term (Raft §5.1)",
        source: "akka-raft#47",
        breaks: &["elections"],
        exposed_by: "--scenario votes-arrive-a-term-late --nodes 3 --rate 30",
        rules: Rules { checks_term_of_votes: false, ..BASE },
    },
    // A candidate counts two votes from the same voter. A candidate repeats its vote request until it
    // receives a reply, and the voter answers each request. The candidate can therefore receive several votes
    // from one voter, although TCP does not deliver a reply twice.
    Bug {
        name: "double-count-votes",
        about: "a candidate counts a vote twice if the reply arrives twice (Raft §5.2)",
        source: "coyote-samples#8",
        breaks: &["elections"],
        exposed_by: "--scenario elections-on-slow-links",
        rules: Rules { counts_voter_once: false, ..BASE },
    },
    // Half of the voters count as a quorum, so two quorums need not overlap. With this bug, two of five nodes
    // are a quorum. If a partition separates two nodes from the other three, each side elects a leader and
    // commits entries.
    Bug {
        name: "half-quorum",
        about: "half of the voters, rounded down, count as a majority, so both sides of a partition can elect a leader (Raft §5.2)",
        source: "Raft §5.2",
        breaks: &["elections", "durable-commit"],
        exposed_by: "--faults partition-no-majority --nodes 4",
        rules: Rules { is_quorum: |votes, voters| votes >= (voters / 2).max(1), ..BASE },
    },
    // A voter compares only the lengths of the logs, not their last terms. An old leader with a long
    // uncommitted tail can win an election and overwrite committed entries.
    Bug {
        name: "longest-log-wins",
        about: "a voter compares only the lengths of the logs, not their last terms (Raft §5.4.1)",
        source: "Raft §5.4.1",
        breaks: &["elections", "leader-completeness"],
        exposed_by: "--scenario long-tail-campaigns --concurrency 60",
        rules: Rules { is_up_to_date: |candidate, voter| candidate.index >= voter.index, ..BASE },
    },
    // A voter ignores the election restriction: it does not compare the candidate's log with its own. A
    // candidate can therefore win although it lacks committed entries. As the new leader, this candidate then
    // overwrites the committed entries on the other nodes.
    Bug {
        name: "short-log-vote",
        about: "a voter does not compare logs, so a candidate that lacks committed entries can win the election (Raft §5.4.1)",
        source: "Raft §5.4.1",
        breaks: &["elections", "leader-completeness"],
        exposed_by: "--faults constrained-election:leader",
        rules: Rules { is_up_to_date: |_, _| true, ..BASE },
    },
    // A follower adopts the lower term of a delayed Append. The follower can then enter the newer term a
    // second time, and vote in it again.
    Bug {
        name: "follow-old-term",
        about: "a follower adopts the lower term of a delayed Append (Raft §5.1)",
        source: "nebula#2405",
        breaks: &["monotone"],
        exposed_by: "--faults pause:leader,partition:leader --check-quorum off",
        rules: Rules { term_never_decreases: false, ..BASE },
    },
    // A follower accepts entries from the leader of an earlier term. A leader that was cut off does not know
    // that it has been replaced. If a follower accepts the delayed messages of an old leader, the old entries
    // overwrite the new leader's entries.
    Bug {
        name: "accept-old-append",
        about: "a follower accepts AppendEntries requests from the leader of an earlier term (Raft Figure 2)",
        source: "Raft Figure 2",
        breaks: &["log-matching", "state-machine-safety", "monotone"],
        exposed_by: "--faults pause:leader,partition:leader --check-quorum off",
        rules: Rules { rejects_old_leader: false, ..BASE },
    },
    // A leader ignores a newer term in the replies of its followers. Rejections then confirm the reads of a
    // deposed leader, and a node with a newer term can never follow again.
    Bug {
        name: "ignore-reply-term",
        about: "a leader ignores a newer term in the replies of its followers (Raft Figure 2)",
        source: "Raft Figure 2",
        breaks: &["linearizable", "recovery", "replication"],
        exposed_by: "--faults partition:follower --pre-vote off",
        rules: Rules { adopts_term_of_append_reply: false, ..BASE },
    },
    // A candidate also counts the votes of nodes that are not voters. Two candidates can then win with sets
    // of nodes that do not overlap.
    Bug {
        name: "learner-votes",
        about: "a candidate also counts the votes of nodes that are not voters (Raft thesis §4.2.1)",
        source: "openraft#1805",
        breaks: &["elections"],
        exposed_by: "--scenario learner-during-elections",
        rules: Rules { only_voters_elect: false, ..BASE },
    },
];
