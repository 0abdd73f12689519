//! The suite `raft`, and the step commands that it relies on, mostly on a store that logs only terms and
//! roles. `.ci/nightly/designs` tries each test on more designs of Raft.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{
    Checkout, add_switches, assert_contains, require_exactness, with_described_ordinary, with_ordinary,
};

/// The mode is given, because a calibration would cost more than the run of a test.
const SUITE: &str =
    "suite raft --system kv.toml --mode stepped --election-timeout 500ms --jobs 1 --shrink-budget 0";

/// A text of `kv.py`, and a replacement with which a node does not save its vote.
const UNSAVED_VOTE: (&str, &str) = ("self.storage.save_term(self.term, peer)", "self.storage.vote = peer");

#[apply(case)]
fn three_nodes_find_a_forgotten_vote_and_name_the_tests_that_need_more() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let (old, new) = UNSAVED_VOTE;
    checkout.edit("kv.py", old, new);

    let larger =
        ["mixed-votes", "minority", "half", "late-answer", "leads-again", "adopted-term", "late-snapshot"];
    let text =
        checkout.run(1, &format!("{SUITE} own-durable-vote-with-pre-vote {} --nodes 3", larger.join(" ")));
    assert_contains(&text, &["two leaders in one term", "7 skipped"]);
    assert_contains(&text, &larger);
}

#[apply(case)]
fn a_failed_test_comes_with_its_steps_and_says_if_it_needs_the_strict_disk() {
    require_exactness();
    require(Needs::Disks);
    let checkout = with_ordinary("correct");
    checkout.edit("kv.py", "os.fsync(parent)", "pass");
    let text = checkout.run(1, &format!("{SUITE} durable-entries"));
    assert_contains(&text, &["aims at “committed entries are on disk", "harness explain"]);
    assert_contains(&text, &["were delivered until a commit", "ext4 would have kept it"]);
}

#[apply(case)]
#[each(["calls", "handshake", "time-of-day"])]
fn two_candidates_meet_in_one_term_with_any_transport_and_any_clock(variant: &str) {
    require_exactness();
    let summary = with_ordinary(variant).json(0, &format!("{SUITE} own-vote"));
    assert_eq!(summary["cases"][0]["tests"][0]["state"], "passed");
}

#[apply(case)]
#[each(["waits-for-commit", "fails-before-commit"])]
fn a_test_does_not_pass_if_the_leader_has_refused_the_writes_that_it_is_about(variant: &str) {
    require_exactness();
    let checkout = with_ordinary(variant);
    checkout.write_steps(3, "hold all; deliver all; elect n1; deliver all; elect n2 by n3; write 3 at n2");
    let text = checkout.run(2, "test --system kv.toml --scenario ./steps.toml --rate 5 --seed 1");
    assert_contains(&text, &["n2 refused every write at once"]);
    // This scenario lets the new leader hear from a follower first.
    assert_eq!(checkout.json(0, &format!("{SUITE} late-append"))["cases"][0]["tests"][0]["state"], "passed");
}

/// A voter that refuses for another reason, or whose answer is dropped, would hide that it has forgotten its
/// vote.
#[apply(case)]
#[each(["wary-at-start", "channel", "calls"])]
fn the_habits_of_a_store_do_not_hide_a_forgotten_vote(variant: &str) {
    require_exactness();
    require(Needs::Disks);
    let checkout = with_ordinary(variant);
    let (old, new) = UNSAVED_VOTE;
    checkout.edit("kv.py", old, new);

    let text = checkout.run(1, &format!("{SUITE} durable-vote durable-vote-with-pre-vote"));
    assert_contains(&text, &["two leaders in one term"]);
}

/// Without PreVote, nothing shows that a voter still believes in its leader, and so refuses every candidate.
#[apply(case)]
fn a_voter_that_keeps_its_leader_until_it_times_out_does_not_hide_that_half_of_the_votes_win() {
    require_exactness();
    let checkout = with_ordinary("correct");
    add_switches(&checkout);
    checkout.edit("kv.py", "self.leader_heard_at = float(\"-inf\")", "self.term_with_leader = None");
    checkout.edit("kv.py", "self.leader_heard_at = monotonic()", "self.term_with_leader = self.term");
    checkout.edit(
        "kv.py",
        "monotonic() - self.leader_heard_at < self.timeout",
        "self.term_with_leader == self.term",
    );
    checkout.edit("kv.py", "2 * (len(peers) + 1) >", "2 * (len(peers) + 1) >=");
    let summary = checkout.json(1, &format!("{SUITE} half --pre-vote off"));
    assert_eq!(summary["cases"][0]["tests"][0]["state"], "failed");
}

/// Without PreVote, each timeout begins a term, and a node in another term refuses even if it has forgotten
/// its vote. That happens with some of these seeds.
#[apply(case)]
#[each(["durable-vote", "own-durable-vote"])]
fn a_timeout_by_chance_does_not_hide_a_forgotten_vote(entry: &str) {
    require_exactness();
    let checkout = with_ordinary("correct");
    add_switches(&checkout);
    let (old, new) = UNSAVED_VOTE;
    checkout.edit("kv.py", old, new);
    let mut states = Vec::new();
    for seed in 1..=8 {
        checkout.output(&format!("{SUITE} {entry} --pre-vote off --seed {seed} --runs 1"));
        states
            .push(checkout.read_json("results/latest/summary.json")["cases"][0]["tests"][0]["state"].clone());
    }
    assert!(states.contains(&"failed".into()) && !states.contains(&"passed".into()), "{states:?}");
}

#[apply(case)]
fn a_failed_step_says_what_it_saw() {
    require(Needs::Steps);
    let checkout = with_ordinary("correct");
    let failure = |steps: &str| {
        checkout.write_steps(3, &format!("hold all; deliver all; elect n1; deliver all; {steps}"));
        checkout.run(2, "test --system kv.toml --scenario ./steps.toml --rate 5 --seed 1");
        checkout.finding("coverage")["summary"].to_string()
    };
    let outdated = failure("write 1 at n1; deliver n1<->n3 until commit; elect n2 by n3");
    assert_contains(&outdated, &["the step `elect n2 by n3` in line 9 failed", "n3 timed out, and won"]);
    assert_contains(&failure("deliver n2->n3"), &["n2 sent n3 nothing"]);
    let overtaken = failure("same-term all; elect n2 by n3; same-term n1");
    assert_contains(&overtaken, &["the step `same-term n1` in line 9 failed", "n2 led term"]);
}

/// In one piece, the suite would make its shard of the tier `slow` far longer than the others.
#[apply(case)]
#[each(["1/6", "2/6", "3/6", "4/6", "5/6", "6/6"])]
fn the_correct_store_passes(shard: &str) {
    require_exactness();
    with_ordinary("correct").run(0, &format!("{SUITE} --shard {shard}"));
}

/// The old leader drops its entries and answers their clients in one step.
#[apply(case)]
fn a_story_has_the_cause_before_the_effect_and_names_pre_vote_if_it_was_off() {
    require_exactness();
    let checkout = with_ordinary("ack-by-index");
    add_switches(&checkout);
    let truncation =
        "if index < len(self.log): print(f'truncating at {index}', flush=True)\n        self.log[index:] =";
    checkout.edit("kv.py", "self.log[index:] =", truncation);
    checkout.append("kv.toml", r"truncation = 'truncating at (\d+)'");
    let series = "test --system kv.toml --scenario leader-cut-off --nodes 3 --mode stepped --seed 1 --rate 40 \
        --operation-timeout 8s --election-timeout 500ms --pre-vote off --runs 1";
    assert_contains(&checkout.run(1, series), &["with PreVote off", "pre-vote=off"]);
    let text = checkout.run(1, "explain");
    assert_contains(&text, &["pre-vote=off"]);
    let story = text.split_once("What happened").expect("a story").1;
    let dropped = story.find("dropped its log entries").expect("a truncation");
    let (_, old_leader) = story[..dropped].trim_end().rsplit_once(' ').expect("a node");
    assert!(story.find(&format!("proof: {old_leader} acknowledged")) > Some(dropped), "{text}");
}

#[apply(case)]
fn figure_8_passes_only_if_the_old_entries_have_travelled_alone() {
    require_exactness();
    let checkout = Checkout::new();
    let suite = "suite raft own-term-commit --jobs 1 --shrink-budget 0";
    checkout.run(1, &format!("{suite} --bug commit-old-term"));
    let text = checkout.run(2, &format!("{suite} --bug commit-old-term --param append_entries_max=2000"));
    assert_contains(&text, &["1 test not staged", "unstaged"]);
}

#[apply(case)]
fn without_their_pattern_the_tests_of_snapshots_are_skipped_in_one_line() {
    let tests = "snapshot-conflict durable-snapshot interrupted-snapshot late-snapshot";
    let text = with_ordinary("correct").run(2, &format!("{SUITE} {tests}"));
    assert_contains(&text, &["in 0 runs", "4 tests skipped"]);
    assert_eq!(text.matches("{snapshot_entries} and `leader.snapshot_installed`").count(), 1, "{text}");
}

#[apply(case)]
fn a_power_loss_that_only_brings_back_a_file_with_the_same_content_is_injected() {
    require(Needs::Disks);
    // The store copies its journal at each start. Without this sync, the old copy returns.
    let checkout = with_ordinary("correct");
    checkout.edit("kv.py", "os.fsync(parent)", "pass");
    let restart = "kill n2; until injected; heal 2; until healed; wait 0.05";
    checkout.write_steps(
        3,
        &format!("until served; hold all; deliver all; sync at all; {restart}; power-loss:mode=strict n2; until injected"),
    );
    checkout.run(0, "test --system kv.toml --scenario ./steps.toml --rate 1 --seed 1");
    let receipt = &checkout.events_of("power-loss")[0]["receipt"];
    assert_contains(&receipt.to_string(), &["unsynced rename undone", "none changed"]);
    assert_eq!(receipt["outcome"], "installed");
}

#[apply(case)]
fn followers_may_refuse_the_writes_of_random_rounds() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.write_steps(3, "hold all; deliver all; elect n1; deliver all; optional write 1 at n2; rounds 4");
    checkout.run(0, "test --system kv.toml --scenario ./steps.toml --rate 5 --seed 1");
    assert_contains(
        &checkout.read("results/latest/history.jsonl"),
        &[r#""cause":"not-forwarded","node":"n2""#],
    );
}

#[apply(case)]
fn short_advances_fire_no_timer() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let advances = "advance 1ms at n2; ".repeat(30);
    checkout.write_steps(
        3,
        &format!(
            "hold all; deliver all; elect n1; deliver all; {advances}heal; until served; assert timeouts <= 0"
        ),
    );
    checkout.run(0, "test --scenario ./steps.toml --rate 5 --seed 1 --pre-vote off");
}

#[apply(case)]
fn a_status_that_hangs_costs_one_timeout_per_command() {
    require_exactness();
    let checkout = with_described_ordinary("correct", "status");
    checkout.write_steps(
        3,
        "hold all; deliver all; elect n1; deliver all; pause n3; until injected; elect n2 by n3",
    );
    let text = checkout.run(2, "test --system kv.toml --scenario ./steps.toml --rate 1 --seed 1");
    assert_contains(&text, &["status of n3 hung"]);
    let end = checkout.events("stage").pop().expect("the run has stages");
    assert!(end["time"].as_u64().expect("a time") < 20_000_000_000, "{end}");
}
