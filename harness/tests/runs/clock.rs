//! Tests clock faults on real clusters. Runs of correct Raft must remain valid, and a node with a fast clock must
//! campaign early.

use std::path::Path;

use serde_json::Value as Json;
use test_runner::{Needs, require};

use crate::common::{Scratch, harness, object, shown};

#[apply(case)]
#[ignore = "second tier"]
fn correct_raft_is_valid_under_clock_faults() {
    require(Needs::Clocks);
    let scratch = Scratch::new("clock");
    let faults = "clock-step:clock=both,clock-rate:clock=both,clock-freeze:clock=both,clock-strobe";
    // Each fault is due in the first half, because the last fault of a run is skipped if earlier ones were late.
    let mut args = vec!["test", "--seed", "5", "--nodes", "3", "--time-limit", "32", "--faults", faults];
    args.extend(["--rate", "100", "--json"]);
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let object = object(&output);
    for fault in object["faults"].as_array().expect("a list") {
        assert!(fault["installed"].as_u64() >= Some(1), "{fault}");
    }
}

/// If the clock of a follower runs fifteen times too fast, the election timeout of one second expires between two
/// heartbeats. Without PreVote, the follower then starts an election. The operation rate is low, because replicated
/// entries reset the timeout too.
#[apply(case)]
#[ignore = "second tier"]
fn followers_with_fast_clocks_campaign_against_a_working_leader() {
    require(Needs::Steps);
    let scratch = Scratch::new("campaign");
    let faults = "clock-rate:followers:clock=monotonic:rate_percent=1500";
    let mut args = vec!["test", "--seed", "3", "--nodes", "3", "--time-limit", "8", "--faults", faults];
    args.extend(["--pre-vote", "off", "--heartbeat", "300ms", "--rate", "2", "--mode=stepped", "--json"]);
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_ne!(output.status.code(), Some(1), "{}", shown(&output));
    let object = object(&output);

    assert!(object["leader_changes"].as_u64() >= Some(1), "{}", shown(&output));
}

const ELECTION_MS: u64 = 2000;

/// The leader is killed three times. The clocks of the followers are first correct, then fifteen times too fast, and
/// then ten times too slow.
const SKEWED_CLOCKS_SCENARIO: &str = r#"
[kill]
about = "the leader is killed while the followers' clocks are correct, fast and slow"
nodes = [3]
steps = """
wait 1s
kill leader
wait 2s
until leader within 20s
heal
wait 2s
clock-rate:clock=monotonic:rate_percent=1500 followers
wait 2s
kill leader
wait 2s
until leader within 20s
heal 3
wait 2s
heal
wait 2s
clock-rate:clock=monotonic:rate_percent=10 followers
wait 2s
kill leader
wait 12s
heal 5
wait 2s
heal
wait 1s
"""
"#;

/// With a fast clock, a follower campaigns before the minimum election timeout has passed. With a slow
/// clock, a follower campaigns later than with a correct clock.
#[apply(case)]
#[ignore = "second tier"]
fn election_timeouts_follow_the_clock_of_the_node() {
    require(Needs::Steps);
    let scratch = Scratch::new("patience");
    let scenario = scratch.path().join("killed.toml");
    std::fs::write(&scenario, SKEWED_CLOCKS_SCENARIO).expect("a temporary file");
    let scenario = scenario.to_str().expect("a plain path");
    let election_ms = format!("{ELECTION_MS}ms");
    let mut args = vec!["test", "--seed", "1", "--scenario", scenario, "--election-timeout", &election_ms];
    args.extend(["--heartbeat", "50ms", "--rate", "5", "--mode=stepped", "--json"]);
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));

    let delays_ms = campaign_delays_ms(&scratch.path().join("latest"));
    println!("time from the leader's death to the first campaign, in ms: {delays_ms:?}");
    let [Some(right), Some(fast), slow] = delays_ms[..] else { panic!("{delays_ms:?}") };
    let least_ms = ELECTION_MS * 9 / 10;
    assert!(
        least_ms < right,
        "the timeout begins at the last heartbeat, shortly before the kill: {delays_ms:?}"
    );

    assert!(slow.is_none_or(|slow| slow > right), "{delays_ms:?}");
    assert!(fast <= ELECTION_MS / 4, "{delays_ms:?}");
}

/// Returns the time from each kill of the leader until another node campaigned, in milliseconds. `None` means that no
/// node campaigned before the killed node was restarted.
fn campaign_delays_ms(run: &Path) -> Vec<Option<u64>> {
    let lines = |path: &Path| {
        let text = std::fs::read_to_string(path).expect("the file is in the run directory");
        text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect::<Vec<Json>>()
    };
    let history = lines(&run.join("history.jsonl"));
    let origin_ns = history[0]["origin_ns"].as_u64().expect("the history has a header");
    let time_ns = |event: &Json| origin_ns + event["time"].as_u64().expect("events have a time");
    let campaigns = (1..=3).flat_map(|node| lines(&run.join(format!("nodes/n{node}/trace.jsonl"))));
    let campaigns = campaigns
        .filter(|event| event["role"].as_str().is_some_and(|role| role.contains("candidate")))
        .map(|event| event["at"].as_u64().expect("trace events have a time"))
        .collect::<Vec<_>>();
    let kills = history.iter().filter(|event| event["fault"] == "kill");
    let kills = kills.map(|event| (event["phase"].as_str().expect("a phase").to_owned(), time_ns(event)));
    let kills = kills.collect::<Vec<_>>();
    let delays_ms = kills.chunks(2).map(|pair| {
        let [(_, killed), (_, started)] = pair else { panic!("a kill is healed: {kills:?}") };
        let first = campaigns.iter().filter(|at| (killed..started).contains(at)).min();
        first.map(|at| (at - killed) / 1_000_000)
    });
    delays_ms.collect()
}
