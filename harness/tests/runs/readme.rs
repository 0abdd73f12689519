//! What the README promises: its commands on raft-kv as they are written. The stories of its cases are also
//! read from simulated runs, which can be checked in more detail. [`super::suites`] runs `suite raft`.

use std::process::Stdio;

use nemesis::faults::Needs;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use test_runner::require;

use crate::support::{Checkout, assert_contains, finish, repository, require_exactness, wait_for};

/// Requires these parts in this order.
#[track_caller]
fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else {
            panic!("`{part}` is missing or out of order:\n{text}")
        };
        rest = after;
    }
}

const RECORD: &str = "results/stale-read.jsonl";

const LEADER_RETURNS: [&str; 4] =
    ["the leader n", "was cut off from the other nodes", "won term", "was reconnected in term"];

const WITHOUT_PRE_VOTE: [&str; 4] = ["campaigned", "was reconnected", "deposed n", "won term"];

const WITH_PRE_VOTE: [&str; 3] = ["asked for PreVotes", "was reconnected in term 1", "was still the leader"];

const TWO_LEADERS: &str =
    "--bug half-quorum --nodes 3 --faults partition-no-majority --time-limit 4 --recovery-limit 3s";

#[apply(case)]
fn the_story_of_the_tour_is_complete_and_names_its_parts() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let text = checkout.run(0, "test --mode stepped --seed 1 --rate 20 --election-timeout 300ms");
    let parts: [&[&str]; 7] = [
        &["follower-restarts:", "was killed", "was restarted"],
        &["leader-returns:", "was cut off", "won term"],
        &["follower-returns:", "asked for PreVotes", "was reconnected", "was still the leader"],
        &["leader-restarts:", "was killed", "was restarted"],
        &["pause:", "was paused"],
        &["clock-skew:", "ran at 1500 %"],
        &["VALID"],
    ];
    assert_in_order(&text, &parts.concat());
    let explained = checkout.run(0, "explain");
    let (_, happened) = explained.split_once("What happened\n").expect("it has that section");
    assert_in_order(&text, &happened.lines().take_while(|line| !line.is_empty()).collect::<Vec<_>>());
}

#[apply(case)]
fn a_valid_run_shows_how_the_old_leader_returned() {
    let checkout = Checkout::new();
    assert_in_order(&checkout.simulate(0, "--scenario returning-leader --rate 50"), &LEADER_RETURNS);
    let explained = checkout.run(0, "explain results/latest");
    assert_in_order(
        &explained,
        &["No violation was found", "What happened", "he leader n", "won term", "dropped its log entries"],
    );
    assert!(!explained.contains("shrink"), "{explained}");
}

#[apply(case)]
fn a_run_shows_what_pre_vote_did_to_a_returning_follower() {
    let checkout = Checkout::new();
    let scenario = "--rate 10 --scenario follower-returns --pre-vote";
    assert_in_order(&checkout.simulate(0, &format!("{scenario} off")), &WITHOUT_PRE_VOTE);
    assert_in_order(&checkout.simulate(0, &format!("{scenario} on")), &WITH_PRE_VOTE);
}

#[apply(case)]
fn a_story_gives_the_rate_of_a_slow_clock() {
    let checkout = Checkout::new();
    let text = checkout.simulate(1, "--scenario ./slow-leader-clock.toml --reads lease");
    assert_in_order(&text, &["the clock of the leader n", "ran at 10 %", "won term", "INVALID  stale read"]);
    assert_in_order(&checkout.run(1, "explain results/latest"), &["ran at 10 %"]);
}

#[apply(case)]
fn the_worst_harm_is_the_headline_and_the_first_broken_rule_follows() {
    let checkout = Checkout::new();
    let text = checkout.simulate(1, TWO_LEADERS);
    let headline = text.lines().find(|line| line.starts_with("  INVALID")).unwrap_or_default();
    assert!(headline.contains("two leaders in one term"), "{text}");
    assert!(headline.contains("lost write") || headline.contains("committed entry"), "{text}");
    assert_in_order(
        &text,
        &["already led the same term", headline, "origin   probably: leader without a majority"],
    );
    let explained = checkout.run(1, "explain results/latest");
    let symptom = explained.lines().find_map(|line| line.strip_prefix("Symptom: ")).unwrap_or_default();
    assert!(!symptom.is_empty() && headline.contains(symptom), "{explained}");
}

fn readme() -> String {
    std::fs::read_to_string(repository().join("README.md")).expect("the README")
}

/// The arguments of the README's commands, except for those on the reader's own store.
fn commands() -> Vec<String> {
    let mut commands = Vec::new();
    for line in readme().lines().filter(|line| !line.contains("mykv") && !line.contains("nightly")) {
        if let Some(command) = line.strip_prefix("$ harness ").or(line.strip_prefix("$ cargo run -- ")) {
            commands.push(command.split(" #").next().unwrap_or_default().trim().to_owned());
        }
    }
    commands
}

/// Runs the command of the README that has this place in [`STARTS`].
#[track_caller]
fn run_as_written(checkout: &Checkout, status: i32, start: &str) -> String {
    let position = STARTS.iter().position(|known| *known == start).expect("the README has this command");
    checkout.run(status, &commands()[position])
}

/// How the commands begin, in their order.
const STARTS: [&str; 9] = [
    "test",
    "test --bug",
    "suite raft",
    "test --scenario",
    "compare",
    "check",
    "explain",
    "replay",
    "shrink",
];

#[apply(case)]
fn each_command_of_the_readme_has_a_test() {
    let commands = commands();
    assert_eq!(commands.len(), STARTS.len(), "{commands:?}");
    assert!(commands.iter().zip(STARTS).all(|(command, start)| command.starts_with(start)), "{commands:?}");
}

#[apply(case)]
#[each(["tour", "old-leader", "pre-vote", "stale-read"])]
fn in_real_time_a_command_shows_its_case(case: &str) {
    let checkout = Checkout::new();
    let (status, start, parts): (_, _, &[&str]) = match case {
        "tour" => {
            (0, "test", &["VALID    one leader per term", "linearizable", "PreVote", "service resumes"])
        }
        "old-leader" => (0, "test --scenario", &LEADER_RETURNS),
        "pre-vote" => (0, "compare", &["PreVote off:", "leader deposed. On: none"]),
        // If CheckQuorum is faster than each election, the violation is only a read without a quorum.
        _ => (1, "test --bug", &["was cut off", "INVALID", "read"]),
    };
    assert_in_order(&run_as_written(&checkout, status, start), parts);
}

/// Root has recorded it, and `.ci/unprivileged` repeats this test as an ordinary user.
#[apply(case)]
fn the_recorded_failure_is_checked_explained_and_replayed() {
    require(Needs::Steps);
    let checkout = Checkout::new().with_file(RECORD);
    assert_contains(&run_as_written(&checkout, 1, "check"), &["stale read"]);
    assert_in_order(&run_as_written(&checkout, 1, "explain"), &["stale read", "was cut off", "won term"]);
    assert_contains(&run_as_written(&checkout, 1, "replay"), &["the failure has recurred"]);
}

#[apply(case)]
fn the_recorded_failure_shrinks_to_one_partition() {
    require_exactness();
    let text = run_as_written(&Checkout::new().with_file(RECORD), 0, "shrink");
    assert_in_order(&text, &["needs a partition", "partition leader"]);
}

#[apply(case)]
fn a_slow_clock_breaks_a_lease_and_half_a_quorum_elects_two_leaders() {
    require(Needs::Clocks);
    let checkout = Checkout::new();
    let text = checkout.run(1, "test --scenario slow-leader-is-cut-off --reads lease");
    assert_in_order(&text, &["the clock of the leader n", "ran at", "INVALID  stale read"]);
    let text = checkout.run(1, &format!("test {TWO_LEADERS} --keep-going"));
    assert_in_order(&text, &["already led the same term", "INVALID", "two leaders in one term", "origin"]);
}

#[apply(case)]
fn the_history_of_the_readme_s_failure_shrinks_to_one_partition_despite_ctrl_c() {
    use std::os::unix::process::CommandExt;

    let reporter = Checkout::new();
    reporter.run(1, "test --bug stale-read --faults partition:leader --seed 149948");
    let maintainer = Checkout::new();
    maintainer.write("history.jsonl", &reporter.read("results/latest/history.jsonl"));

    // A terminal sends Ctrl-C to the whole process group, and so to the runs in progress.
    let mut shrink = maintainer.command("shrink history.jsonl");
    let shrink =
        shrink.process_group(0).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
    wait_for("a candidate that has failed", || {
        let states = maintainer.find("results/shrink", "shrink.json");
        states.iter().any(|state| maintainer.read_json(state)["accepted"][0].is_object())
    });
    killpg(Pid::from_raw(shrink.id().cast_signed()), Signal::SIGINT).expect("it is our child");
    assert_in_order(
        &finish(0, shrink),
        &["smallest", "partition leader", "interrupted; the same command continues"],
    );

    let text = maintainer.run(0, "shrink history.jsonl");
    assert_in_order(
        &text,
        &["needs a partition", "partition leader", "no further simplification", "continuing after"],
    );
    assert!(!text.contains("  also "), "{text}");
}
