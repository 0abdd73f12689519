//! Tests each situation with two stories: one story reaches the situation, and the other story nearly reaches it.

use crate::expected::look;

/// Declares one test for each situation, with both of its stories, and one test for each additional story.
macro_rules! situations {
    ($($name:ident),+; $($test:ident: $story:literal),+;) => {
        $(#[test]
        fn $name() {
            both(stringify!($name)).iter().for_each(|story| look(story));
        })+

        $(#[test]
        fn $test() {
            look($story);
        })+

        /// Returns all stories that have a test.
        pub(crate) fn declared() -> Vec<String> {
            let pairs = [$(both(stringify!($name))),+];
            pairs.into_iter().flatten().chain([$($story.to_owned()),+]).collect()
        }
    };
}

/// Returns the two stories of a situation. The first story must reach the situation, and the second story must not.
fn both(name: &str) -> [String; 2] {
    ["reached", "near_miss"].map(|story| format!("situations/{}/{story}.txt", name.replace('_', "-")))
}

situations! {
    two_leaders, isolated_leader_with_uncommitted_tail, isolated_leader_returns, paused_leader_returns,
    leader_killed_with_unacknowledged_writes, leader_stepped_down, split_vote, leaderless_term, term_jump,
    candidate_killed, restart_after_vote, campaign_under_skewed_clock, divergent_logs, tail_truncated,
    tail_survives, figure_8_window, figure_8_overwritable, crash_between_append_and_ack, snapshot_installed,
    snapshot_during_partition, read_during_leader_change, answered_by_old_leader, read_at_deposed_leader,
    info_operation_took_effect, client_deposed, session_expired, two_believers, quorum_lost, all_nodes_down,
    overlapping_faults, commit_indexes_differ, pre_vote_refused, constrained_election,
    restart_with_torn_tail, died_at_failpoint, lease_under_skewed_clock, leader_removed_itself,
    change_during_partition, configuration_rolled_back, transfer_completed, campaign_against_working_leader,
    leader_lost_and_found, removed_server_campaigns, restart_lost_entries;
    a_leader_stops_leading_when_its_process_ends: "situations/two-leaders/ended_by_itself.txt",
    the_shutdown_kills_no_candidate: "situations/candidate-killed/shutdown.txt",
    an_open_election_is_no_leaderless_term: "situations/leaderless-term/still_open.txt",
    healing_one_of_two_partitions_keeps_the_other: "situations/quorum-lost/overlapping_cuts.txt";
}
