//! Planted bugs in PreVote and CheckQuorum.

use evidence::trace::Role;

use super::{BASE, Bug};
use crate::raft::rules::Rules;

pub(super) const BUGS: &[Bug] = &[
    // PreVote is on, but a node campaigns without asking for PreVotes. A node that is cut off raises its
    // term, and deposes the leader when it returns.
    Bug {
        name: "skip-pre-vote",
        about: "PreVote is on, but a node campaigns without asking for PreVotes (Raft thesis §9.6)",
        source: "etcd#14027",
        breaks: &["pre-vote"],
        exposed_by: "--faults partition:follower",
        rules: Rules { asks_for_pre_votes: |_| false, ..BASE },
    },
    // A PreVote request changes the term of the node that receives it. A PreVote should only ask whether the
    // sender could win an election. With this bug, the PreVote request itself deposes the leader. All reads
    // and writes stay linearizable, but the cluster is without a leader more often. Real case: scoutfs#328.
    Bug {
        name: "raise-term-on-pre-vote",
        about: "a node that receives a PreVote request adopts the higher term in it (Raft thesis §9.6)",
        source: "scoutfs#328",
        breaks: &["elections"],
        exposed_by: "--faults kill:leader",
        rules: Rules { pre_vote_keeps_term: false, ..BASE },
    },
    // A node grants a PreVote although it receives messages from a working leader. If one node no longer
    // receives the leader's messages, the other nodes grant its PreVote although the leader works. The node
    // without the leader's messages then campaigns and deposes the working leader, again and again until the
    // link is restored.
    Bug {
        name: "pre-vote-despite-leader",
        about: "a node grants a PreVote request although it receives heartbeats from a leader (Raft thesis §9.6)",
        source: "Raft thesis §9.6",
        breaks: &["pre-vote"],
        exposed_by: "--scenario impatient-follower",
        rules: Rules { refuses_pre_vote_despite_leader: false, ..BASE },
    },
    // A node resets its election timer when it grants a PreVote. A pre-candidate that cannot win then
    // prevents all other nodes from campaigning.
    Bug {
        name: "pre-vote-resets-timer",
        about: "a node resets its election timer when it grants a PreVote (Raft thesis §9.6)",
        source: "hashicorp/raft#609",
        breaks: &["pre-vote"],
        exposed_by: "--scenario minority-keeps-asking --rate 30",
        rules: Rules { pre_vote_keeps_timer: false, ..BASE },
    },
    // A follower refuses the PreVote of its former leader, however long ago it last led. A leader that has
    // restarted or stepped down cannot be elected until its followers time out.
    Bug {
        name: "refuse-former-leader",
        about: "a follower refuses the PreVote of its former leader, however long ago it last led (Raft thesis §9.6)",
        source: "hashicorp/raft#605",
        breaks: &["pre-vote"],
        exposed_by: "--scenario leader-restarts-at-once",
        rules: Rules { grants_pre_vote_to_former_leader: false, ..BASE },
    },
    // A node does not answer a PreVote request of an old term. This bug can block elections permanently. If
    // the node with the only complete log has an old term, the other nodes ignore its requests. But no other
    // node can win an election without the vote of this node. Real cases: etcd#8243, canonical/raft#279.
    Bug {
        name: "silent-pre-vote-refusal",
        about: "a node ignores PreVote requests of an old term, so the sender never learns the current term (Raft thesis §9.6)",
        source: "etcd#8243",
        breaks: &["pre-vote"],
        exposed_by: "--scenario old-term-meets-new-term",
        rules: Rules { answers_stale_pre_vote: false, ..BASE },
    },
    // A pre-candidate does not adopt the newer term in a refusal. A node with a longer log and a node with a
    // newer term can then refuse each other forever.
    Bug {
        name: "ignore-refusal-term",
        about: "a pre-candidate does not adopt the newer term in a refusal (Raft §5.1)",
        source: "openraft#1796",
        breaks: &["pre-vote"],
        exposed_by: "--scenario old-term-meets-new-term",
        rules: Rules { adopts_term_of_pre_vote_refusal: false, ..BASE },
    },
    // A pre-candidate still considers its old leader alive and refuses the other nodes. When a majority of
    // the nodes are pre-candidates, no node can be elected.
    Bug {
        name: "pre-candidate-keeps-leader",
        about: "a pre-candidate still considers its old leader alive and refuses the other nodes (Raft thesis §9.6)",
        source: "etcd#8334",
        breaks: &["pre-vote"],
        exposed_by: "--scenario minority-keeps-asking --rate 30",
        rules: Rules { pre_candidate_forgets_leader: false, ..BASE },
    },
    // A pre-candidate adds up the PreVotes of all its rounds. The node then campaigns although no majority
    // supports it at the same time.
    Bug {
        name: "keep-old-pre-votes",
        about: "a pre-candidate adds up the PreVotes of all its rounds (Raft thesis §9.6)",
        source: "raft-rs#83",
        breaks: &["pre-vote"],
        exposed_by: "--scenario pre-votes-one-by-one",
        rules: Rules { discards_old_pre_votes: false, ..BASE },
    },
    // A PreVote that arrives late makes the elected leader campaign again. A slow link to one follower then
    // causes an additional election.
    Bug {
        name: "late-pre-vote-campaigns",
        about: "a PreVote that arrives late makes the elected leader campaign again (Raft thesis §9.6)",
        source: "openraft 511f33c7",
        breaks: &["pre-vote"],
        exposed_by: "--scenario elections-on-slow-links",
        rules: Rules { ignores_late_pre_votes: false, ..BASE },
    },
    // A candidate that has not won campaigns again without asking for PreVotes. A node that is cut off just
    // after it has won a PreVote raises its term again and again.
    Bug {
        name: "candidate-skips-pre-vote",
        about: "a candidate that has not won campaigns again without asking for PreVotes (Raft thesis §9.6)",
        source: "canonical/raft#196",
        breaks: &["pre-vote"],
        exposed_by: "--scenario votes-arrive-late --nodes 3 --rate 30",
        rules: Rules { asks_for_pre_votes: |role| role != Role::Candidate, ..BASE },
    },
    // A node ignores the heartbeats of a leader whose term is older than its own. After a campaign that no
    // other node has noticed, it never rejoins: the others refuse its requests, because they have a leader.
    Bug {
        name: "ignore-older-leader",
        about: "a node with a higher term does not answer an older leader, and so never rejoins (Raft §5.1)",
        source: "etcd's raft, TestPreVoteMigrationWithFreeStuckPreCandidate",
        breaks: &["replication", "recovery"],
        exposed_by: "--scenario isolated-follower-returns --pre-vote off --rate 5",
        rules: Rules { answers_old_leader: false, ..BASE },
    },
    // A pre-candidate that hears its leader again still counts as being in a round of PreVotes, and so begins
    // no further one. If that has happened to the nodes that could win, the leader has no successor.
    Bug {
        name: "no-timeout-after-pre-vote",
        about: "a pre-candidate that hears its leader again never times out in this term (Raft thesis §9.6)",
        source: "MicroRaft 0.8",
        breaks: &["availability"],
        exposed_by: "--scenario pre-vote/returned-node --rate 5",
        rules: Rules { times_out_after_pre_vote: false, ..BASE },
    },
    // A leader that receives no replies stays leader. If the leader can send but not receive, its heartbeats
    // prevent its followers from electing another leader. No write is then committed until the network
    // recovers. Real case: nebula#5352.
    Bug {
        name: "no-check-quorum",
        about: "a leader that receives no replies from a majority does not step down (Raft thesis §6.2)",
        source: "nebula#5352",
        breaks: &["check-quorum", "availability"],
        exposed_by: "--scenario pre-vote/check-quorum",
        rules: Rules { leader_checks_quorum: false, ..BASE },
    },
    // A node considers vote requests although its leader is alive. A removed node receives no heartbeats, and
    // deposes one leader after another.
    Bug {
        name: "no-leader-stickiness",
        about: "a node considers vote requests although its leader is alive (Raft thesis §4.2.3)",
        source: "Raft thesis §4.2.3",
        breaks: &["stable-leader", "bounds"],
        exposed_by: "--scenario pre-vote/stickiness --pre-vote off --nodes 3",
        rules: Rules { sticks_to_leader: false, ..BASE },
    },
];
