//! A test that was not carried out must not pass: a wait without its event, a replay without its checker, or
//! a suite without a rule that held.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, add_switches, assert_contains, column, require_exactness, with_ordinary};

const TEST: &str = "test --mode stepped --nodes 3 --election-timeout 300ms --rate 20 --seed 1";

/// Steps whose last wait ends without its event.
const EXPIRING_WAITS: [(&str, &str); 4] = [
    ("read-back", "partition-clients all; until read-back within 12"),
    ("served", "partition n1; partition n2; until served"),
    ("stepped-down", "partition follower; until stepped-down"),
    ("injected", "kill n1; kill n1; heal 2; until injected"),
];

#[apply(case)]
#[each(EXPIRING_WAITS.map(|(condition, _)| condition))]
fn a_wait_without_its_event_makes_the_run_unknown(condition: &str) {
    require(Needs::Steps);
    let (_, steps) = EXPIRING_WAITS.iter().find(|(known, _)| *known == condition).expect(condition);
    let checkout = Checkout::new();
    checkout.write_steps(3, &format!("wait 3; {steps}"));
    let text = checkout.run(2, &format!("{TEST} --scenario ./steps.toml --recovery-limit 2s"));
    assert_contains(
        &text.split_whitespace().collect::<Vec<_>>().join(" "),
        &[&format!("the step `until {condition}"), "timed out"],
    );
}

#[apply(case)]
fn a_wait_that_nothing_could_end_is_refused() {
    let checkout = with_ordinary("correct");
    checkout.write_steps(3, "until caught-up");
    let text = checkout.run(254, "test --system kv.toml --scenario ./steps.toml");
    assert_contains(&text, &["`until caught-up` cannot succeed", "`actions.status`"]);
}

#[apply(case)]
fn a_commit_that_nothing_shows_is_not_assumed() {
    let checkout = with_ordinary("correct");
    checkout.write_steps(
        3,
        "wait 2; partition-clients all; wait 1; hold all; deliver all until commit; heal; wait 2",
    );
    let text = checkout.run(2, &format!("{TEST} --system kv.toml --scenario ./steps.toml"));
    assert_contains(&text, &["until commit"]);
}

#[apply(case)]
fn the_name_of_a_scenario_does_not_end_its_counters() {
    let checkout = Checkout::new();
    let steps = "wait 1\npartition follower\nwait 8\nheal\nwait 5\nassert term_rise <= 0";
    checkout.write("steps.toml", &format!("[each-node-leads]\nsteps = '''\n{steps}'''"));
    checkout.simulate(1, "--scenario ./steps.toml --pre-vote off --rate 10");
    checkout.assert_verdicts("invalid", &["bounds"]);
}

#[apply(case)]
fn without_pre_vote_the_election_that_ends_a_stall_does_not_excuse_it() {
    require_exactness();
    let checkout = with_ordinary("stalls");
    add_switches(&checkout);
    checkout.write_steps(3, "wait 1; kill leader; until served");
    checkout.run(1, &format!("{TEST} --system kv.toml --scenario ./steps.toml --pre-vote off"));
    checkout.assert_verdicts("invalid", &["availability"]);
}

/// A checkout in which a follower of `kv.toml` raises its term behind a partition.
fn with_pre_vote_bug() -> Checkout {
    require_exactness();
    let checkout = with_ordinary("skips-pre-vote");
    add_switches(&checkout);
    checkout.write_steps(3, "wait 1; partition follower; wait 4; heal; wait 4");
    checkout
}

#[apply(case)]
fn a_replay_without_the_checker_of_its_failure_is_inconclusive() {
    let checkout = with_pre_vote_bug();
    checkout.run(1, &format!("{TEST} --system kv.toml --scenario ./steps.toml"));
    let history = checkout.read("results/latest/history.jsonl");
    checkout.write("bug.jsonl", &history);
    let replay = "replay bug.jsonl --system kv.toml --runs 2";
    assert_contains(&checkout.run(125, &format!("{replay} --pre-vote off")), &["returning-node did not run"]);
    checkout.edit("kv.toml", r"term = 'in term (\d+)'", "terms = 'none'");
    assert_contains(&checkout.run(125, replay), &["returning-node did not run"]);
}

#[apply(case)]
fn a_regression_scenario_without_its_checker_keeps_the_night_from_passing() {
    let checkout = with_pre_vote_bug();
    checkout.write_suite(
        "system = './kv.toml', scenario = './steps.toml', mode = 'stepped', election-timeout = '300ms', rate = 20",
    );
    let night = "nightly --runs 1 --shrink-budget 0 --allow-programs --night";
    let red = checkout.json(1, &format!("{night} 2027-01-01"));
    for name in column(&red["failures"], "name") {
        checkout.run(0, &format!("close {} wrongly", name.as_str().expect("a name")));
    }
    checkout.edit("kv.toml", r"term = 'in term (\d+)'", "terms = 'none'");
    let text = checkout.run(2, &format!("{night} 2027-01-02"));
    assert_contains(&text, &["has tested nothing", "returning-node"]);
}

const SPLIT_VOTE: &str = "suite pre-vote split-vote --system kv.toml --mode stepped --jobs 1 --shrink-budget 0 \
                          --vary election-timeout=300ms,recovery-limit=2s";

#[apply(case)]
fn a_test_that_cannot_pass_can_still_fail() {
    require_exactness();
    let summary = with_ordinary("stuck-candidate").json(1, SPLIT_VOTE);
    assert_eq!(column(&summary["cases"][0]["tests"], "state")[..2], ["failed"; 2]);
}

#[apply(case)]
fn a_suite_in_which_no_test_has_passed_is_unknown() {
    require_exactness();
    assert_contains(&with_ordinary("correct").run(2, SPLIT_VOTE), &["2 tests skipped"]);
    // A remote call expires before its candidate campaigns again.
    let late_vote = "suite raft late-vote --system kv.toml --jobs 1";
    assert_contains(
        &with_ordinary("calls").run(2, late_vote),
        &["1 test not staged", "had closed the connection"],
    );
}

#[apply(case)]
fn a_split_vote_is_staged_although_requests_expire() {
    require_exactness();
    with_ordinary("stuck-candidate-with-deadline").run(1, SPLIT_VOTE);
}
