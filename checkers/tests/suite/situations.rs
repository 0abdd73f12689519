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
    campaign_against_working_leader, campaign_under_skewed_clock, candidate_killed, change_during_partition, constrained_election, died_at_failpoint,
    isolated_leader_returns, isolated_leader_with_uncommitted_tail,
    leader_killed_with_unacknowledged_writes, leader_stepped_down, overlapping_faults,
    paused_leader_returns, pre_vote_refused, quorum_lost, read_at_deposed_leader, removed_server_campaigns,
    snapshot_during_partition, snapshot_installed, tail_truncated, transfer_completed, two_leaders;
    the_end_of_a_run_kills_no_candidate: "situations/candidate-killed/shutdown.txt",
    a_leader_stops_leading_when_its_process_ends: "situations/two-leaders/ended_by_itself.txt",
    healing_one_of_two_partitions_keeps_the_other: "situations/quorum-lost/overlapping_cuts.txt";
}
