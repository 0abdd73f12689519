//! One test for each story. A *story* is a small history or trace with the expected finding of a checker. The name of a
//! test states the fact that its story shows.

use history_checker::{CHECKERS, Verdict};

use crate::expected::check;
use crate::story::Story;

/// Declares one test for each story. For example, `durable_votes: kept` stands for the story
/// `testdata/durable-votes/kept.txt`.
macro_rules! stories {
    ($($folder:ident: $($story:ident),+;)+) => {
        $(mod $folder {
            $(#[test]
            fn $story() {
                super::check(&super::path(stringify!($folder), stringify!($story)));
            })+
        })+

        /// Returns all stories that have a test.
        pub(crate) fn declared() -> Vec<String> {
            vec![$($(path(stringify!($folder), stringify!($story))),+),+]
        }
    };
}

fn path(folder: &str, story: &str) -> String {
    format!("{}/{story}.txt", folder.replace('_', "-"))
}

stories! {
    transactions: aborted_read, all_in_order, circular_flow, duplicate_element, future_read, incompatible_order,
        intermediate_read, internal_inconsistency, long_cycle, own_append_missed, read_skew,
        reordered_appends, repeated_elements, single_appends, single_appends_in_order, stale_but_sequential,
        stale_transaction, value_from_nowhere, write_cycle, write_skew;
    linearizable: aborted_read, concurrent_reads, counter_between_adds, counter_lost_add,
        delete_and_write_again, deleted_value_returns, election_leader_deposed, election_token_twice,
        election_two_leaders, first_write_lost, list_appends_in_order, list_lost_append, lock_handed_over,
        lock_held_by_two, lost_swap, lost_update, lost_write, never_returned_but_seen,
        never_returned_seen_and_gone, nothing_happened, nothing_succeeded, out_of_budget, queue_element_twice,
        queue_first_in_first_out, read_from_the_future, reads_go_back, refused_for_no_reason,
        same_value_twice, set_in_any_order, set_lost_element, stale_read, stale_read_of_few_values,
        swapped_away, value_from_nowhere, wrong_object;
    elections: logged_vote_before_exit, logged_restoration,
        logged_outdated_log, logged_fewer_voters, logged_no_majority, early_transfer, no_majority, outdated_log, second_campaign, term_of_a_pre_vote,
        vote_durable_late, vote_of_an_old_term;
    pre_vote: logged_undeclared_resignations,
        described_trace,
        logged_term_once,
        logged_without_transfers,
        logged_transfer_to_another,
        logged_unproven_transfer,
        logged_isolated_campaign, logged_late_founder, logged_rounds_in_phase, logged_timer_reset, logged_without_a_round,
        logged_resigned_leaders, logged_leaders_adopt_terms,
        fast_clock, grant_held_back, granted_despite_leader, heartbeats_between_grants,
        newer_term_missed, newer_term_out_of_reach, no_second_round, refusal_counted, refused_without_leader,
        round_and_transfer, tally_kept, timer_reset;
    read_quorum: isolated, lease, restart;
    replication: stuck_learner, logged_removed_node, logged_stuck_learner, logged_slow_voter, logged_restoration,
        logged_stale_removal, logged_stuck_voter, cut_off, stalled, stalled_snapshot;
    check_quorum: silent_logs, described_trace,
        logged_slight_delay, logged_smaller_majority, logged_leader_with_a_learner,
        logged_leader_stays, followers_halted, loaded_machine, slow_clock, stays, steps_down;
    stable_leader: leader_cut_off, minority_campaigns, needless_step_down, needless_timeout, term_jump,
        transfer;
    message_storm: backlog, flood, heartbeats, ping_pong, snapshot;
    election_safety: shared_terms, reset_beside_a_leader, elected_twice, no_traces, nobody_led, one_leader_a_term,
        several_groups, silent_node, terms_after_a_restoration, two_leaders_in_a_group, two_leaders_in_a_term,
        without_a_fault, resumed_after_a_restart, terms_after_a_reset, two_leaders_after_a_reset;
    log_matching: logged_commit_removed, append_before_the_snapshot_is_durable, committed_entry_removed, gap, no_entries,
        overwritten_tail, prev_log_check_skipped, removed_after_a_snapshot, removed_for_a_snapshot,
        removed_without_a_conflict, same_term_other_entry, snapshot_replaces_the_log, terms_decrease,
        truncation_lost_in_a_crash, old_tail_after_a_snapshot;
    state_machine_safety: applied_alike, applied_twice, two_entries_at_one_index;
    durable_votes: logged_own_vote_lost, logged_two_votes, sent_too_early, disk_emptied, kept, term_forgotten, term_in_memory_only, two_votes,
        vote_forgotten;
    at_most_once: applied_twice, duplicate_suppressed, no_requests;
    logged_once: a_retry_by_the_server_is_found_without_a_read, a_retry_that_fails_hides_the_first_attempt,
        equal_operations_and_other_logs_are_no_repetition;
    one_response: a_rejected_request_is_acknowledged, responses_that_agree_are_harmless;
    reads: before_the_commit, lease_after_a_transfer, older_state_after_a_restart, served_in_time,
        term_lost_in_a_restart, without_a_no_op;
    same_states: a_node_with_another_state_is_found_without_a_read,
        nodes_that_have_applied_the_same_have_the_same_states;
    delivery: failed_enqueue, interrupted_run, lost_element, redelivery, uncertain_dequeue;
    watch: against_real_time, applied_twice, back_in_time, compacted_before_any_watch,
        delete_at_the_compaction, delete_lost_by_all, failed_write, late_write, nodes_disagree, resumed,
        revisions_decrease, twice_in_a_reply, write_lost_by_all;
    same_configuration: agreed, forgotten_by_all, old_cluster_version, promotion_forgotten, silent_node;
    restoration: later_writes_lost, no_service, stale_backup;
    leases: ended_early, ended_in_time;
    exclusion: elected_beside_a_sleeper, one_after_the_other;
    lost_writes: all_there, cut_short, elements_of_an_old_master, one_key_was_read, one_node_is_behind,
        overwritten_in_a_register, seen_through_one_node;
    membership: before_a_commit_of_the_term, forgotten_at_a_restart, kept_after_the_entry, latest_in_use,
        one_at_a_time, rolled_back_too_far, snapshot_ignored, two_at_once, two_voters;
    leader_completeness: logged_restoration,
        logged_late_winner, logged_short_log, held, long_log_at_boot, nothing_committed, overwritten, short_log_elected;
    recovery: node_serves_and_dies, followers_forward_after_all, reads_on_an_overloaded_machine,
        never_after_a_short_overload, never_under_severe_overload, empty_dequeues, one_node_only_writes,
        after_a_slow_boot, all_serve, cut_short, no_recovery_phase, one_node_silent, reads_only,
        slow_one_first, too_late, one_node_only_reads, followers_never_write, late_on_an_overloaded_machine,
        never_on_an_overloaded_machine, never_with_fast_clocks_on_an_overloaded_machine;
    bounds: not_reached, out_of_bounds, required, required_without_the_fault, two_leaders_at_once, within,
        overload_explains_no_term;
    crashes: a_slow_disk_is_no_reason_to_stop, a_death_is_judged_by_when_it_happened,
        a_node_may_stop_where_its_disk_refuses, a_node_needs_a_moment_to_stop,
        a_panic_is_a_crash_also_where_the_disk_refuses, disk_full, nobody_died, panic,
        the_disk_of_another_node_is_no_reason_to_stop, thread_panics, panic_and_crash_are_one,
        a_crash_hides_no_other_end, only_a_skewed_node_may_stop, retries_have_a_limit;
    coverage: silent_old_leader,
        silent_follower,
        late_log,
        invalid_response, aim_missed, aims_reached, enough, heal_in_doubt, lacking, never_healed,
        key_never_read,
        no_successor, idle_successor, successor_writes;
    leader_append_only: logged_late_step_down, logged_truncation, appended, deleted, nobody_led, overwritten, replaced_by_a_snapshot;
    monotone: logged_commit_goes_back, commit_index_goes_back, cut_before_the_crash, disk_emptied, durable_entries_lost,
        durable_snapshot_lost, forward, term_goes_back, logged_term_lost, logged_term_not_stored, logged_once;
    durable_commit: old_acknowledgement, acknowledged_in_memory, after_a_majority, earlier_term_counted,
        earlier_term_included, entry_of_another_term, fewer_voters_need_fewer_copies, follower_ahead,
        follower_with_another_entry, leader_counts_itself_late, learner_counted, nothing_durable,
        only_voters_count, snapshot_stands_for_entries;
    snapshot_matches_log: agrees, ahead_of_the_state, another_term, later_members, members_of_its_index,
        none_taken, snapshot_lost_data, two_encodings;
    availability: outage_while_a_member_returns, doubt_about_a_member_ends, wiped_node_runs_again,
        booting_node_is_not_needed, delay_healed_long_ago, delay_just_healed, slow_leader_without_a_majority,
        slow_links_of_a_follower, slow_links_of_the_leader, slightly_slow_disk, slight_delay,
        star_with_a_late_centre, constrained_election, faulty_follower_is_not_exempt, faulty_leader,
        late_machine, leader_outside, longer_than_the_bound, lost_requests, no_connected_majority,
        no_majority, nobody_asked, old_leader_blocks_a_majority, one_node_down_is_not_exempt,
        the_minority_side, leader_disk_hangs, leader_disk_is_full, leader_disk_is_slow, known_limit, star,
        overloaded_outage, short_faults, served_under_a_fault, removal_without_proof, removal_after_its_heal,
        member_may_not_have_returned, restarted_node_boots;
    sequential: keys_contradict, lost_update, nothing_shown, out_of_budget, own_write_missed,
        queue_out_of_order, read_goes_back, repeated_values, stale_read, swapped_value_returns,
        value_from_nowhere, wrong_object;
    staleness: lost_update, nil_too_old, read_before_its_write, repeated_values, replaced_by_cas,
        shown_by_a_read, too_old, value_from_nowhere, within_bound;
}

#[test]
fn every_checker_rejects_a_story_to_which_it_applies() {
    let testdata = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
    for checker in CHECKERS {
        let is_rejected = |name: &String| {
            let text = std::fs::read_to_string(testdata.join(name)).expect("a story");
            let story = Story::read(name, text.split_once("----\n").expect("a story has a finding").0);
            let findings = history_checker::check(&[checker], &story.evidence, story.budget);
            findings.iter().any(|finding| finding.verdict() != Verdict::Valid)
        };
        let folder = format!("{}/", checker.name);
        assert!(declared().iter().filter(|name| name.starts_with(&folder)).any(is_rejected), "{folder}");
    }
}
