//! The two questions at the end of a scenario: whether each node has rejoined, and whether the replicas
//! agree. Both are hard to answer on the ordinary store, whose followers refuse clients.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::support::{
    Checkout, add_switches, assert_contains, has_done_harm, require_exactness, with_described_ordinary,
    with_ordinary,
};

const TEST: &str =
    "test --system kv.toml --mode stepped --nodes 3 --election-timeout 500ms --keep-files --seed 1";

/// Returns this effect of each step of the latest run that has it.
fn effects(checkout: &Checkout, name: &str) -> Vec<Json> {
    let all = checkout.events("step").into_iter().map(|event| event["step"]["effect"][name].clone());
    all.filter(|effect| !effect.is_null()).collect()
}

#[apply(case)]
fn the_tour_shows_that_each_node_has_rejoined_and_reads_each_replica() {
    let checkout = with_ordinary("correct");
    let text = checkout.run(0, TEST);
    assert_contains(&text, &["a returning node deposes no leader (", "after the faults (3 nodes)"]);
    assert_contains(&text, &["leader-returns:", "was killed", "was paused", "led in turn, and every key"]);
    assert_contains(&text, &["suite raft --system kv.toml"]);
    assert!(!has_done_harm(&checkout));

    // One follows each of the six parts, and each of the three turns of the ending.
    assert_eq!(effects(&checkout, "needed_all").len(), 9);
    assert!(checkout.events("step").iter().all(|event| event["step"]["outcome"] == "done"));
    let read: Vec<_> = effects(&checkout, "read_back").iter().map(Json::to_string).collect();
    let [_before_the_kill, turns @ .., last] = &read[..] else { panic!("{read:?}") };
    assert_eq!((turns.iter().collect::<BTreeSet<_>>().len(), &turns[0]), (3, last), "{read:?}");
}

/// Bugs that keep a returned node out until the next election, each with the form of the description.
const STUCK: [&str; 3] =
    ["gives-up-after-silence three-patterns", "gives-up-after-refusal three-patterns", "uncounted full"];

#[apply(case)]
#[each(STUCK)]
fn a_later_election_does_not_hide_a_node_that_is_stuck(case: &str) {
    require_exactness();
    let (bug, form) = case.split_once(' ').expect("two words");
    let checkout = with_described_ordinary(bug, form);
    let text = checkout.output(&format!("{TEST} --recovery-limit 3s --rate 10"));
    assert!(has_done_harm(&checkout));
    assert_eq!(checkout.finding("recovery")["doubts"][0]["reason"], "contrary-evidence", "{text}");
    assert_contains(&text, &["may not have rejoined"]);
}

#[apply(case)]
fn a_node_may_reconnect_with_a_back_off_of_many_election_timeouts() {
    require_exactness();
    let checkout = with_ordinary("channel");
    checkout.write_steps(3, "wait 2; kill follower; wait 2; heal; until rejoined");
    checkout.run(0, &format!("{} --scenario ./steps.toml", TEST.replace("500ms", "150ms")));
    let wait = checkout.events("step").pop().expect("the script waits");
    let [began, ended] = ["began", "time"].map(|field| wait[field].as_u64().expect("a time"));
    assert!(ended - began > 450_000_000, "{wait}");
    assert_eq!(checkout.finding("coverage")["checked"]["leader changes"], 0);
}

#[apply(case)]
fn at_a_low_rate_the_test_for_a_rejoin_causes_no_election() {
    require_exactness();
    let checkout = with_ordinary("correct");
    add_switches(&checkout);
    checkout.write_steps(3, "kill follower; wait 1; heal; until rejoined; assert term_rise <= 0");
    checkout.run(0, &format!("{TEST} --scenario ./steps.toml --rate 1 --pre-vote off --check-quorum off"));
    assert_eq!(checkout.finding("recovery")["checked"]["rejoined nodes"], 3);
}

#[apply(case)]
fn the_tour_reads_a_damaged_replica_and_a_healthy_one_after_it() {
    require_exactness();
    let checkout = with_ordinary("applies-tail");
    checkout.run(1, TEST);
    assert!(has_done_harm(&checkout));
    checkout.assert_verdicts("invalid", &["linearizable"]);
}

#[apply(case)]
fn a_slow_store_is_read_completely() {
    require_exactness();
    let checkout = with_ordinary("unhurried");
    checkout.write_steps(3, "wait 8; until read-back");
    checkout.run(0, &format!("{TEST} --scenario ./steps.toml --workload fresh-register --rate 100"));
    assert!(matches!(&effects(&checkout, "read_back")[..], [only] if only[1] == true));
}

#[apply(case)]
fn a_replica_that_cannot_be_read_is_named() {
    let checkout = with_ordinary("correct");
    checkout.write_steps(3, "wait 2; partition-clients all; optional until read-back within 1");
    let text = checkout.run(0, &format!("{TEST} --scenario ./steps.toml"));
    assert_contains(&text, &["Not checked: \"each replica has the right state\""]);
}

#[apply(case)]
fn a_scripted_write_has_a_key_of_its_own() {
    let checkout = with_ordinary("correct");
    checkout.write_steps(3, "wait 1; hold all; write 3 at leader; heal; wait 2");
    checkout.run(0, &format!("{TEST} --scenario ./steps.toml --rate 4"));
    let mut keys: Vec<_> =
        checkout.events("invoke").into_iter().filter(|invoke| invoke["f"] == "write").collect();
    keys.retain(|write| write["key"].as_str().is_some_and(|key| key.starts_with("ro")));
    assert!(keys.len() >= 3, "{keys:?}");
}

#[apply(case)]
fn a_takeover_is_unknown_unless_the_log_shows_transfers() {
    require_exactness();
    let options = format!("{TEST} --scenario returning-leader");
    let text = with_ordinary("priority").run(2, &options);
    assert_contains(&text, &["`leader.transfer`"]);
    with_described_ordinary("priority", "full").run(0, &options);
}

#[apply(case)]
fn a_run_ends_after_the_boot_if_no_log_shows_a_leader() {
    let buffered = with_ordinary("buffered");
    assert_contains(&buffered.run(2, TEST), &["logs are empty", "buffered"]);
    assert_eq!(buffered.events("fault").len() + buffered.events("invoke").len(), 0);

    let mistyped = with_ordinary("correct");
    mistyped.edit("kv.toml", "'became leader'", "'became the leader'");
    assert_contains(&mistyped.run(2, TEST), &["nothing shows a leader", "`leader.leader`"]);
}

#[apply(case)]
#[each(["append", "txn", "writes"])]
fn the_old_leader_returns_with_a_workload_that_reads_first_or_never(workload: &str) {
    test_runner::require(nemesis::faults::Needs::Steps);
    let options = "--scenario returning-leader --mode stepped --nodes 3 --election-timeout 500ms --rate 10";
    Checkout::new().run(0, &format!("test {options} --workload {workload} --seed 1"));
}

/// The correct variants, each with a form of description that shows enough of it.
const CORRECT: [&str; 9] = [
    "calls three-patterns",
    "handshake three-patterns",
    "correct three-patterns",
    "backoff three-patterns",
    "channel three-patterns",
    "deadline five-patterns",
    "time-of-day five-patterns",
    "unhurried three-patterns",
    "priority full",
];

#[apply(case)]
#[each(CORRECT)]
fn a_correct_variant_passes(case: &str) {
    require_exactness();
    let (variant, form) = case.split_once(' ').expect("two words");
    let checkout = with_described_ordinary(variant, form);
    add_switches(&checkout);
    for scenario in ["", "--scenario returning-leader"] {
        for options in ["--nodes 3 --pre-vote off --rate 2", "--nodes 5 --pre-vote on --rate 30"] {
            checkout.run(0, &format!("test --system kv.toml --mode stepped --seed 1 {scenario} {options}"));
        }
    }
}
