//! Planted bugs: mistakes that real Raft systems made. Each planted bug can be activated by its name.
//!
//! Each bug has one line in [`BUGS`] and its own file, which overrides one or two decisions of [`Rules`]. A node with a
//! planted bug continues when an invariant is violated, so that the checkers can find the effects of the bug. Each bug
//! lists the checkers that are expected to find it, and `harness suite bugs` checks this list.

use crate::rules::Rules;

mod accept_old_ack;
mod accept_old_append;
mod ack_before_commit;
mod ack_before_sync;
mod ack_last_index;
mod candidate_skips_pre_vote;
mod change_before_commit;
mod clear_vote_on_step_down;
mod clock_in_apply;
mod commit_old_term;
mod commit_past_match;
mod double_count_votes;
mod drop_damaged_log;
mod follow_old_term;
mod followers_never_apply;
mod forget_vote;
mod half_quorum;
mod ignore_fsync_error;
mod ignore_refusal_term;
mod ignore_reply_term;
mod install_old_snapshot;
mod keep_old_pre_votes;
mod late_pre_vote_campaigns;
mod learner_counts;
mod learner_votes;
mod lease_after_transfer;
mod lease_from_reply;
mod lease_ignores_pause;
mod long_lease;
mod longest_log_wins;
mod members_not_rolled_back;
mod mislabelled_snapshot;
mod no_check_quorum;
mod no_frame_checksum;
mod no_fsync;
mod no_leader_stickiness;
mod no_noop;
mod no_snapshot_for_laggard;
mod old_members_after_restart;
mod pre_candidate_keeps_leader;
mod pre_vote_despite_leader;
mod pre_vote_resets_timer;
mod raise_term_on_pre_vote;
mod read_before_commit;
mod read_before_replay;
mod refuse_former_leader;
mod rejection_moves_match;
mod remove_unreachable_peers;
mod removed_leader_counts_itself;
mod reply_by_index;
mod resend_after_reconnect;
mod restart_empty;
mod retry_with_new_id;
mod retry_without_backing_up;
mod retry_without_sessions;
mod reuse_read_round;
mod serve_before_applied;
mod short_log_vote;
mod silent_pre_vote_refusal;
mod skip_pre_vote;
mod skip_prev_log_check;
mod snapshot_keeps_old_log;
mod snapshot_truncates_log;
mod snapshot_with_latest_members;
mod snapshot_without_sessions;
mod split_term_and_vote;
mod stale_read;
mod timeout_means_failure;
mod transfer_to_laggard;
mod truncate_always;
mod truncate_off_by_one;
mod two_changes_at_once;
mod unchecked_vote_term;
mod unsorted_quorum;
mod unsynced_snapshot;
mod wall_clock_lease;

/// A planted bug: a deviation from the Raft paper.
pub struct Bug {
    /// The name of the bug on the command line.
    pub name: &'static str,
    /// The stable id of a known mistake, such as `M1`. The letter is the same for all mistakes of an area.
    pub id: Option<&'static str>,
    /// What the node does wrong, in one clause, with the section of the Raft paper or thesis that the bug violates.
    pub about: &'static str,
    /// A bug report about this mistake, or the publication that warns of it.
    pub source: &'static str,
    /// The checkers whose findings name the broken rule. A finding of another checker does not count as finding the bug.
    pub breaks: &'static [&'static str],
    /// The options of `harness test` that expose the bug. The correct system must be valid with these options.
    pub exposed_by: &'static str,
    /// The rules that contain the bug.
    pub rules: &'static dyn Rules,
}

/// Every planted bug, in the order shown by `harness list`.
pub const BUGS: &[&Bug] = &[
    // Elections.
    &forget_vote::BUG,
    &split_term_and_vote::BUG,
    &clear_vote_on_step_down::BUG,
    &unchecked_vote_term::BUG,
    &double_count_votes::BUG,
    &half_quorum::BUG,
    &longest_log_wins::BUG,
    &short_log_vote::BUG,
    &follow_old_term::BUG,
    &accept_old_append::BUG,
    &ignore_reply_term::BUG,
    &learner_votes::BUG,
    // PreVote and CheckQuorum.
    &skip_pre_vote::BUG,
    &raise_term_on_pre_vote::BUG,
    &pre_vote_despite_leader::BUG,
    &pre_vote_resets_timer::BUG,
    &refuse_former_leader::BUG,
    &silent_pre_vote_refusal::BUG,
    &ignore_refusal_term::BUG,
    &pre_candidate_keeps_leader::BUG,
    &keep_old_pre_votes::BUG,
    &late_pre_vote_campaigns::BUG,
    &candidate_skips_pre_vote::BUG,
    &no_check_quorum::BUG,
    &no_leader_stickiness::BUG,
    // Replication and commit.
    &commit_old_term::BUG,
    &ack_before_sync::BUG,
    &ack_before_commit::BUG,
    &commit_past_match::BUG,
    &ack_last_index::BUG,
    &accept_old_ack::BUG,
    &rejection_moves_match::BUG,
    &truncate_always::BUG,
    &skip_prev_log_check::BUG,
    &truncate_off_by_one::BUG,
    &no_noop::BUG,
    &unsorted_quorum::BUG,
    &learner_counts::BUG,
    &retry_without_backing_up::BUG,
    // Reads.
    &stale_read::BUG,
    &read_before_commit::BUG,
    &reuse_read_round::BUG,
    &wall_clock_lease::BUG,
    &long_lease::BUG,
    &lease_after_transfer::BUG,
    &serve_before_applied::BUG,
    &lease_from_reply::BUG,
    &lease_ignores_pause::BUG,
    // Snapshots.
    &mislabelled_snapshot::BUG,
    &snapshot_truncates_log::BUG,
    &install_old_snapshot::BUG,
    &snapshot_keeps_old_log::BUG,
    &snapshot_without_sessions::BUG,
    &no_snapshot_for_laggard::BUG,
    &unsynced_snapshot::BUG,
    &snapshot_with_latest_members::BUG,
    // Storage and restarts.
    &read_before_replay::BUG,
    &drop_damaged_log::BUG,
    &ignore_fsync_error::BUG,
    &restart_empty::BUG,
    &followers_never_apply::BUG,
    &no_fsync::BUG,
    // Membership.
    &change_before_commit::BUG,
    &old_members_after_restart::BUG,
    &remove_unreachable_peers::BUG,
    &members_not_rolled_back::BUG,
    &removed_leader_counts_itself::BUG,
    &transfer_to_laggard::BUG,
    &two_changes_at_once::BUG,
    // Client requests, transport and the state machine.
    &retry_without_sessions::BUG,
    &timeout_means_failure::BUG,
    &reply_by_index::BUG,
    &retry_with_new_id::BUG,
    &clock_in_apply::BUG,
    &resend_after_reconnect::BUG,
    &no_frame_checksum::BUG,
];

/// Returns the bug with this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Bug> {
    BUGS.iter().copied().find(|bug| bug.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_bug_is_described() {
        let names: BTreeSet<_> = BUGS.iter().map(|bug| bug.name).collect();
        assert_eq!(names.len(), BUGS.len(), "names are unique");
        for bug in BUGS {
            let fine = |c: char| c.is_ascii_lowercase() || c == '-';
            assert!(bug.name.chars().all(fine), "{} is not kebab-case", bug.name);
            assert!(!bug.about.is_empty() && !bug.breaks.is_empty(), "{}", bug.name);
            assert!(
                !bug.rules.enforces_invariants(),
                "{} stops the node before the checkers can see the damage",
                bug.name
            );
            assert!(find(bug.name).is_some());
        }
    }
}
