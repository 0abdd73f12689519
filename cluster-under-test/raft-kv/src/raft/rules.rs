//! The decisions on which Raft's safety and liveness depend. Each decision is a field of [`Rules`].
//!
//! The protocol in [`crate::raft`] consults [`Rules`] wherever the paper uses "must". So do the storage, the
//! transport, the node and the API. [`PAPER`] contains the correct decisions. A planted bug ([`crate::bugs`])
//! changes only the fields that contain its mistake. Tests with a planted bug therefore run the same code as
//! tests without a bug.
//!
//! "Raft paper" is "In Search of an Understandable Consensus Algorithm (Extended Version)" (Ongaro,
//! Ousterhout 2014), cited by section (§5.1) and figure. "Thesis" is "Consensus: Bridging Theory and
//! Practice" (Ongaro 2014).

use evidence::trace::Role;

use crate::raft::{Index, NodeId, Term};

/// The last entry of a log. Elections compare logs by the term first, then by the index (§5.4.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogEnd {
    /// Term of the last entry.
    pub term: Term,
    /// Index of the last entry.
    pub index: Index,
}

/// The decisions on which safety and liveness depend. The planted bug that changes a field explains what goes
/// wrong if a node decides differently.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Whether `votes` out of `voters` are enough to win an election, commit an entry, serve a read or stay
    /// leader.
    ///
    /// Any two majorities have a node in common. The common node prevents a second leader in the same term
    /// (§5.2), and a new leader that lacks committed entries (§5.4.3).
    pub(crate) is_quorum: fn(votes: usize, voters: usize) -> bool,
    /// Whether the node panics when an invariant is violated.
    ///
    /// The paper's rules violate no invariant, so a violation is a defect of this program, and the node must
    /// stop. A planted bug violates invariants on purpose. A node with a planted bug continues, so that the
    /// checkers can find the effects of the bug.
    pub(crate) enforces_invariants: bool,
    /// Whether the vote is written to disk before it is sent or counted (Figure 2, persistent state).
    ///
    /// A voter that forgets its vote when it restarts can vote again in the same term, which can lead to two
    /// leaders.
    pub(crate) persists_vote: bool,
    /// Whether a node remembers its vote when it becomes a follower in the same term.
    ///
    /// A candidate that receives a message from the leader of its own term becomes a follower (§5.2). The
    /// former candidate must not vote again in the same term, because it has voted for itself.
    pub(crate) keeps_vote_on_step_down: bool,
    /// Whether a log that ends at `candidate` is at least as up-to-date as a log that ends at `voter`
    /// (§5.4.1).
    ///
    /// Every majority contains a voter that has all committed entries and therefore refuses candidates that
    /// lack one. If voters did not compare their logs with the candidate's log, a new leader could overwrite
    /// committed entries.
    pub(crate) is_up_to_date: fn(candidate: LogEnd, voter: LogEnd) -> bool,
    /// Whether a vote counts only in the term in which it was granted (§5.1: messages of old terms are
    /// rejected).
    ///
    /// If delayed votes of an earlier term counted, a term could have two leaders.
    pub(crate) checks_term_of_votes: bool,
    /// Whether a leader ignores replies to the entries that it sent in an earlier term (§5.1).
    ///
    /// Another leader may have replaced the acknowledged entries in the meantime.
    pub(crate) checks_term_of_acknowledgements: bool,
    /// Whether a voter is counted once, even if its reply arrives several times.
    ///
    /// If duplicate replies counted, a candidate in a cluster of five could win with the vote of one other
    /// node.
    pub(crate) counts_voter_once: bool,
    /// Whether a follower keeps its term when it receives an `Append` of an earlier term (§5.1).
    pub(crate) term_never_decreases: bool,
    /// Whether a leader steps down when a reply contains a newer term (Figure 2, rules for all servers).
    pub(crate) adopts_term_of_append_reply: bool,
    /// Whether a candidate requests and counts only the votes of voters (thesis §4.2.1).
    pub(crate) only_voters_elect: bool,

    // PreVote and CheckQuorum.
    /// Whether a node that receives a `PreVote` request keeps its own term (thesis §9.6).
    ///
    /// Otherwise, a node that was cut off for some time could depose a working leader with its `PreVote`
    /// request.
    pub(crate) pre_vote_keeps_term: bool,
    /// Whether a node refuses a `PreVote` request while it receives messages from a leader (thesis §9.6).
    ///
    /// Otherwise, a node that cannot receive the leader's messages but can reach the other nodes would depose
    /// one working leader after another.
    pub(crate) refuses_pre_vote_despite_leader: bool,
    /// Whether a `PreVote` request of an old term is answered with the newer term.
    ///
    /// Thesis §9.6 does not specify a reply to such an old request, and some systems did not send a reply.
    /// Without the reply, a node with a longer log and an older term never learns the newer term. If the
    /// other nodes cannot win without the vote of the node with the longer log, the cluster never elects a
    /// leader.
    pub(crate) answers_stale_pre_vote: bool,
    /// Whether a leader steps down if it receives no replies from a majority for one election timeout (thesis
    /// §6.2).
    ///
    /// Otherwise, a leader that can send but not receive prevents its followers from electing a working
    /// leader.
    pub(crate) leader_checks_quorum: bool,
    /// Whether a node with this role sends `PreVote` requests when its election timeout expires, if PreVote
    /// is on (thesis §9.6).
    pub(crate) asks_for_pre_votes: fn(role: Role) -> bool,
    /// Whether a node leaves its election timer running when it grants a PreVote (thesis §9.6).
    pub(crate) pre_vote_keeps_timer: bool,
    /// Whether a follower treats a `PreVote` request of its former leader like any other (thesis §9.6).
    pub(crate) grants_pre_vote_to_former_leader: bool,
    /// Whether a pre-candidate adopts a newer term from a refusal (§5.1).
    pub(crate) adopts_term_of_pre_vote_refusal: bool,
    /// Whether a node forgets its leader when it becomes a pre-candidate (thesis §9.6).
    pub(crate) pre_candidate_forgets_leader: bool,
    /// Whether each round of `PreVote` requests starts without grants (thesis §9.6).
    pub(crate) discards_old_pre_votes: bool,
    /// Whether a leader ignores a PreVote that arrives after its election (thesis §9.6).
    pub(crate) ignores_late_pre_votes: bool,
    /// Whether a node ignores `Vote` requests while it receives messages from a leader, if CheckQuorum is on
    /// (thesis §4.2.3).
    pub(crate) sticks_to_leader: bool,
    /// Whether an `Append` of an earlier term is answered with the newer term (§5.1).
    ///
    /// Otherwise, a node whose campaign has failed stays ahead of the leader forever: the other nodes ignore
    /// its requests while they have a leader, so only this reply can tell them of its term.
    pub(crate) answers_old_leader: bool,
    /// Whether the election timer keeps running when a pre-candidate hears its leader again (thesis §9.6).
    pub(crate) times_out_after_pre_vote: bool,

    // Replication.
    /// Whether an `Append` from the leader of an earlier term is rejected (Figure 2, AppendEntries step 1).
    ///
    /// Otherwise, the old leader's entries could overwrite entries that the follower has received from a
    /// newer leader.
    pub(crate) rejects_old_leader: bool,
    /// Whether a follower may append the entries of an `Append` (Figure 2, AppendEntries step 2). `prev` is
    /// the term of the entry that precedes the new entries in the leader's log. `own` is the term of the
    /// follower's entry at the same index, or `None` if there is no such entry.
    ///
    /// This check is the induction step of log matching (§5.3). Two logs that have an entry with the same
    /// index and term are identical up to this entry.
    pub(crate) prev_log_matches: fn(own: Option<Term>, prev: Term) -> bool,
    /// Whether a follower removes entries only if one of its entries conflicts with an entry of the leader.
    /// The follower then removes the first conflicting entry and all entries after it (Figure 2,
    /// AppendEntries step 3).
    ///
    /// A delayed `Append` contains no information about the entries that follow its last entry. If the
    /// follower removed all entries after a delayed `Append`, it could lose entries that it has acknowledged.
    pub(crate) truncates_only_at_conflict: bool,
    /// Returns the index up to which a follower reports its log as identical to the leader's log. `checked`
    /// is the last index that the `Append` covered (previous index plus number of entries). `last` is the
    /// last index of the follower's log.
    ///
    /// The follower's entries after `checked` may come from a former leader.
    pub(crate) match_index: fn(checked: Index, last: Index) -> Index,
    /// Whether entries are durable before a follower acknowledges them (Figure 2, persistent state).
    ///
    /// Entries that a majority has acknowledged are committed, and a power loss must not remove them.
    pub(crate) syncs_before_ack: bool,
    /// Whether the log is synced to disk at all (Figure 2, persistent state).
    ///
    /// Data that is written but not synced exists only in the kernel's page cache. A crash of the node does
    /// not destroy this data, but a power loss does.
    pub syncs_writes: bool,
    /// Whether only a successful reply changes the match index of a follower (Figure 2, leaders).
    pub(crate) rejection_keeps_match_index: bool,
    /// Whether a follower also removes the first conflicting entry itself (Figure 2, AppendEntries step 3).
    pub(crate) truncates_conflicting_entry: bool,
    /// Whether a leader continues with earlier entries after a rejection (§5.3).
    pub(crate) backs_up_after_rejection: bool,

    // Commit.
    /// Returns the highest index whose entry a quorum has. `matched` contains the match index of each member
    /// (Figure 2, leaders).
    pub(crate) quorum_index: fn(rules: &Self, matched: &[Index]) -> Index,
    /// Whether a leader counts replicas only to commit entries of its own term (§5.4.2). Entries of earlier
    /// terms are committed together with an entry of the leader's own term.
    ///
    /// An entry of an earlier term is not safe even if a majority has it. A new leader whose last entry has a
    /// later term can overwrite this old entry (Figure 8).
    pub(crate) commits_only_current_term: bool,
    /// Returns the commit index of a follower after an `Append` that covered the log up to `checked`.
    /// `leader` is the leader's commit index, and `last` is the last index of the follower's log (Figure 2,
    /// AppendEntries step 5).
    ///
    /// The follower's entries after `checked` may differ from the leader's entries, so the follower must not
    /// commit them yet.
    pub(crate) follower_commit: fn(leader: Index, checked: Index, last: Index) -> Index,
    /// Whether a new leader starts its term with an empty entry (§8).
    ///
    /// Without the empty entry, a new leader cannot commit the entries of former leaders until a client
    /// writes. Until the leader has committed an entry in its own term, it does not know which entries are
    /// committed.
    pub(crate) appends_noop: bool,
    /// Whether a client receives the reply only after its command is committed and applied (§5.3, §8).
    ///
    /// An entry that only the leader's log contains is lost if the leader fails.
    pub(crate) answers_after_commit: bool,

    // Membership.
    /// Whether a membership change waits until the leader has committed an entry in its term.
    ///
    /// The original thesis (§4.1) allowed a new leader to change the membership at once. Two successive
    /// leaders could therefore each append a change to the same configuration. The majorities of the two new
    /// configurations need not overlap (found by Ongaro in 2015).
    pub(crate) changes_wait_for_commit_of_term: bool,
    /// Whether a membership change waits until the previous membership change is committed (thesis §4.1).
    ///
    /// If two configurations differ by more than one voter, their majorities need not overlap.
    pub(crate) changes_one_at_a_time: bool,
    /// Whether removing a configuration entry from the log restores the previous configuration (thesis §4.1).
    ///
    /// Otherwise, the node would count votes and replicas of members that no other node knows.
    pub(crate) truncation_restores_members: bool,
    /// Whether a leader that is not a voter in its latest configuration counts its own replica and stays
    /// leader. According to thesis §4.2.2, a removed leader does not count itself, and steps down when its
    /// removal is committed.
    pub(crate) counts_itself_when_removed: bool,
    /// Whether replicas on learners count towards a commit. According to thesis §4.2.1, only replicas on
    /// voters count.
    pub(crate) counts_learners: bool,
    /// Whether the target of a leadership transfer has the leader's complete log before it receives
    /// `TimeoutNow` (thesis §3.10).
    ///
    /// A target that lacks entries loses the election, and the cluster has no leader in the meantime.
    pub(crate) transfer_waits_for_catch_up: bool,
    /// Whether a node that starts uses the latest configuration in its log, applied or not (thesis §4.1).
    pub(crate) recovers_members_from_log: bool,
    /// Whether a node that starts takes the members from its snapshot, instead of its command line (§7).
    pub(crate) recovers_members_from_snapshot: bool,
    /// Whether a received snapshot replaces the members too (Figure 13, step 8).
    pub(crate) installs_members: bool,
    /// Whether a new leader also sends its entries to learners (thesis §4.2.1).
    pub(crate) leads_learners: bool,
    /// Whether a leader without a quorum leaves the membership unchanged (thesis §4.1).
    pub(crate) keeps_unreachable_members: bool,

    // Leases (thesis §6.4.1).
    /// Whether a lease starts when the leader sends the heartbeat, not when the replies of a majority arrive.
    ///
    /// A follower grants no vote for a fixed time after it has received a heartbeat. When the follower's
    /// reply reaches the leader, most of this time may already have passed.
    pub(crate) lease_begins_at_send: bool,
    /// Whether a leadership transfer ends the leader's lease. During a transfer, the target can win an
    /// election before the lease of the old leader has expired.
    pub(crate) transfer_ends_lease: bool,
    /// Returns the duration of a lease in ms. `granted_ms` is the configured duration, which is less than the
    /// minimum election timeout.
    pub(crate) lease_ms: fn(granted_ms: u64) -> u64,
    /// The clock with which leases are measured.
    pub(crate) lease_clock: LeaseClock,

    // Reads.
    /// Whether a leader confirms with a majority, after the read has arrived, that it is still the leader
    /// (§8, thesis §6.4 step 3).
    ///
    /// Without this confirmation, a leader that does not know that it was replaced would return old values.
    pub(crate) confirms_leadership_for_reads: bool,
    /// Whether reads wait until the leader has committed an entry in its term (§8, thesis §6.4 step 1).
    ///
    /// Until a new leader has committed an entry in its term, its commit index can be lower than the former
    /// leader's.
    pub(crate) reads_wait_for_commit_of_term: bool,
    /// Whether each confirmation round serves only the reads that arrived before the round started (thesis
    /// §6.4).
    ///
    /// A reply that a follower sent before a read arrived does not prove that the node was still the leader
    /// when the read arrived.
    pub(crate) reads_begin_new_round: bool,
    /// Whether a node serves a read only after its state machine has applied all entries up to the read index
    /// (thesis §6.4 step 4).
    pub(crate) reads_wait_for_apply: bool,
    /// Whether a restarted node asks the leader for a read index, even before it has applied its log again
    /// (§8).
    pub(crate) reads_wait_for_replay: bool,

    // Snapshots and the state machine.
    /// Whether a follower keeps its state when it receives a snapshot that ends at or before its commit
    /// index.
    ///
    /// A delayed or duplicated snapshot (§7) would otherwise revert the state and the log.
    pub(crate) keeps_newer_state: bool,
    /// Returns the value that the store saves with each key. The default is 0, because state machines must be
    /// deterministic (§2): the state must not depend on the node, its clock or its memory. With a planted
    /// bug, the value depends on the node.
    pub(crate) state_salt: fn(node: NodeId) -> u64,
    /// Returns the last index of a snapshot whose state includes the entries up to `applied` (§7).
    pub(crate) snapshot_index: fn(applied: Index) -> Index,
    /// Whether a follower keeps the entries after a received snapshot that matches its log (Figure 13, step
    /// 6).
    pub(crate) snapshot_keeps_later_entries: bool,
    /// Whether a snapshot contains the session table (thesis §6.3).
    pub(crate) snapshots_contain_sessions: bool,
    /// Whether a leader sends its snapshot to a follower that needs compacted entries (§7).
    pub(crate) sends_snapshots: bool,
    /// Returns the index whose membership configuration a snapshot up to `index` contains. `last` is the last
    /// index of the log (§7).
    pub(crate) snapshot_members_index: fn(index: Index, last: Index) -> Index,
    /// Whether followers execute committed commands (Figure 2, rules for all servers).
    pub(crate) followers_apply: bool,

    // Storage.
    /// Whether a new term and the vote in this term are stored in one record (Figure 2, persistent state).
    pub(crate) writes_term_and_vote_together: bool,
    /// Whether the log on disk is discarded when a snapshot replaces the log in memory (Figure 13, step 7).
    pub(crate) snapshot_resets_stored_log: bool,
    /// Whether a snapshot file is synced before it is renamed and the log is compacted (thesis §5.1).
    pub(crate) syncs_snapshots: bool,
    /// Whether a node refuses to start if a synced record of its log is damaged.
    pub(crate) refuses_damaged_log: bool,
    /// Whether a node stops when a sync of its log fails.
    pub(crate) stops_after_failed_sync: bool,
    /// Whether a node leaves a damaged data directory to the operator (thesis §3.8).
    pub(crate) keeps_damaged_directory: bool,

    // Transport and client requests.
    /// Whether the state machine skips a retried request that it has executed before (thesis §6.3).
    pub(crate) detects_duplicates: bool,
    /// Whether the API reports that a write that has timed out may still take effect (§8).
    pub(crate) timeouts_are_indefinite: bool,
    /// Whether a node that shuts down answers waiting requests with the claim that they had no effect.
    pub(crate) rejects_waiting_requests_at_stop: bool,
    /// Whether a leader concludes from refused connections that no other node runs, and serves reads without
    /// a majority.
    pub(crate) refusal_proves_death: bool,
    /// Whether a node answers a client only when the applied entry contains the request of this client (§8).
    pub(crate) answers_by_request_id: bool,
    /// Whether a node repeats a write under the id of the original request (thesis §6.3).
    pub(crate) retries_keep_request_id: bool,
    /// Returns how many of the last messages of a failed connection the transport sends again.
    pub(crate) messages_resent_after_reconnect: usize,
    /// Whether the transport verifies the checksum of each message.
    pub(crate) verifies_frames: bool,
}

/// The rules of Raft as published.
pub const PAPER: Rules = Rules {
    is_quorum: |votes, voters| 2 * votes > voters,
    enforces_invariants: true,
    persists_vote: true,
    keeps_vote_on_step_down: true,
    is_up_to_date: |candidate, voter| candidate >= voter,
    checks_term_of_votes: true,
    checks_term_of_acknowledgements: true,
    counts_voter_once: true,
    term_never_decreases: true,
    adopts_term_of_append_reply: true,
    only_voters_elect: true,
    pre_vote_keeps_term: true,
    refuses_pre_vote_despite_leader: true,
    answers_stale_pre_vote: true,
    leader_checks_quorum: true,
    asks_for_pre_votes: |_| true,
    pre_vote_keeps_timer: true,
    grants_pre_vote_to_former_leader: true,
    adopts_term_of_pre_vote_refusal: true,
    pre_candidate_forgets_leader: true,
    discards_old_pre_votes: true,
    ignores_late_pre_votes: true,
    sticks_to_leader: true,
    answers_old_leader: true,
    times_out_after_pre_vote: true,
    rejects_old_leader: true,
    prev_log_matches: |stored, prev| stored == Some(prev),
    truncates_only_at_conflict: true,
    match_index: |checked, _| checked,
    syncs_before_ack: true,
    syncs_writes: true,
    rejection_keeps_match_index: true,
    truncates_conflicting_entry: true,
    backs_up_after_rejection: true,
    quorum_index,
    commits_only_current_term: true,
    follower_commit: |leader, checked, _| leader.min(checked),
    appends_noop: true,
    answers_after_commit: true,
    changes_wait_for_commit_of_term: true,
    changes_one_at_a_time: true,
    truncation_restores_members: true,
    counts_itself_when_removed: false,
    counts_learners: false,
    transfer_waits_for_catch_up: true,
    recovers_members_from_log: true,
    recovers_members_from_snapshot: true,
    installs_members: true,
    leads_learners: true,
    keeps_unreachable_members: true,
    lease_begins_at_send: true,
    transfer_ends_lease: true,
    lease_ms: |granted_ms| granted_ms,
    lease_clock: LeaseClock::Monotonic,
    confirms_leadership_for_reads: true,
    reads_wait_for_commit_of_term: true,
    reads_begin_new_round: true,
    reads_wait_for_apply: true,
    reads_wait_for_replay: true,
    keeps_newer_state: true,
    state_salt: |_| 0,
    snapshot_index: |applied| applied,
    snapshot_keeps_later_entries: true,
    snapshots_contain_sessions: true,
    sends_snapshots: true,
    snapshot_members_index: |index, _| index,
    followers_apply: true,
    writes_term_and_vote_together: true,
    snapshot_resets_stored_log: true,
    syncs_snapshots: true,
    refuses_damaged_log: true,
    stops_after_failed_sync: true,
    keeps_damaged_directory: true,
    detects_duplicates: true,
    timeouts_are_indefinite: true,
    rejects_waiting_requests_at_stop: false,
    refusal_proves_death: false,
    answers_by_request_id: true,
    retries_keep_request_id: true,
    messages_resent_after_reconnect: 0,
    verifies_frames: true,
};

/// A clock with which a node can measure leases.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaseClock {
    /// The monotonic clock, which also advances while the process is paused.
    Monotonic,
    /// The time of day.
    Realtime,
    /// The number of ticks since the node started.
    Ticks,
}

fn quorum_index(rules: &Rules, matched: &[Index]) -> Index {
    let mut descending = matched.to_vec();
    descending.sort_unstable_by(|a, b| b.cmp(a));
    let quorum = (1..=descending.len()).find(|&votes| (rules.is_quorum)(votes, descending.len()));
    quorum.map_or(0, |votes| descending[votes - 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_more_than_half() {
        for voters in 1..=9 {
            for votes in 0..=voters {
                assert_eq!((PAPER.is_quorum)(votes, voters), votes > voters / 2, "{votes} of {voters}");
            }
        }
    }

    #[test]
    fn a_later_term_beats_a_longer_log() {
        let end = |term, index| LogEnd { term, index };
        assert!((PAPER.is_up_to_date)(end(2, 1), end(1, 9)));
        assert!(!(PAPER.is_up_to_date)(end(1, 9), end(2, 1)));
        assert!((PAPER.is_up_to_date)(end(2, 5), end(2, 5)));
        assert!(!(PAPER.is_up_to_date)(end(2, 4), end(2, 5)));
    }

    /// Compares the quorum index with a direct count, for every list of match indexes of one to five members.
    #[test]
    fn the_quorum_index_is_the_highest_that_a_majority_has() {
        for members in 1..=5_u32 {
            for code in 0..4_u64.pow(members) {
                let matched: Vec<Index> = (0..members).map(|i| code / 4_u64.pow(i) % 4).collect();
                let has = |index| matched.iter().filter(|&&last| last >= index).count();
                let counted = (0..4).rev().find(|&index| (PAPER.is_quorum)(has(index), matched.len()));
                assert_eq!(Some(quorum_index(&PAPER, &matched)), counted, "{matched:?}");
            }
        }
    }
}
