//! Tests scenarios, `--speed` and the search without a trace. The assertions read plans, histories and summaries.

use std::fs;
use std::path::Path;

use checkers::timeline::COUNTERS;
use harness::results::evidence::read_evidence;
use harness::results::run_dir::RunDir;

use serde_json::Value as Json;
use test_runner::{Needs, require};

use crate::common::{Scratch, harness, object, shown};

#[track_caller]
fn run(results: &Path, words: &str, status: i32) -> Json {
    let words = Vec::from_iter(words.split_whitespace().chain(["--json"]));
    let output = harness(results, &words).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(status), "{}", shown(&output));
    object(&output)
}

#[apply(case)]
fn a_fault_on_the_leader_waits_for_its_successor_on_fast_clocks() {
    require(Needs::Clocks);
    let scratch = Scratch::new("scenarios-real");
    let file = scratch.path().join("cut.toml");
    fs::write(&file, "[cut]\nsteps = \"partition leader\\nuntil successor within 200\"")
        .expect("the file is ours");
    let words = "test --system black-box --nodes 3 --speed 3 --seed 1 --scenario";
    let results = scratch.path().join("results");
    let output = harness(&results, &Vec::from_iter(words.split(' ').chain(file.to_str())))
        .output()
        .expect("the harness starts");
    // So short a run may have too few operations.
    assert!(matches!(output.status.code(), Some(0 | 2)), "{}", shown(&output));
    let recorded = RunDir::open(&results.join("latest")).expect("the run is recorded");
    let plan = recorded.read_plan().expect("it has a plan");
    assert_eq!((plan.speed(), plan.schedule.to_string()), (3, "cut".to_owned()));

    let history = fs::read_to_string(recorded.history()).expect("it has a history");
    assert!(history.contains("successor, after"), "{}", shown(&output));
    let evidence = read_evidence(&recorded).expect("it can be read").0;
    assert!(checkers::counters(&evidence)["leader_changes"] >= 1);
}

#[apply(case)]
#[ignore = "a long sweep; runs every night"]
fn sweep_of_the_search_finds_bugs_in_voting_from_the_log_alone() {
    let scratch = Scratch::new("scenarios-search");
    let bugs = [
        ("forget-vote", false),
        ("unchecked-vote-term", false),
        ("double-count-votes", false),
        ("pre-vote-despite-leader", false),
        ("no-leader-stickiness", false),
        ("stale-read", true),
    ];
    let names = bugs.map(|(name, _)| name).join(" ");
    let summary =
        run(scratch.path(), &format!("suite bugs {names} --black-box --mode simulated --jobs 1"), 0);
    for (name, is_seen_by_clients) in bugs {
        let mut cases = summary["cases"].as_array().expect("cases").iter();
        let case = cases.find(|case| case["name"] == name).expect(name);
        assert!(case["hits"].as_u64() > Some(0), "{case}");
        assert_eq!(case["client_hits"].as_u64() > Some(0), is_seen_by_clients, "{case}");
    }
}

#[apply(case)]
#[ignore = "a long sweep; runs every night"]
fn sweep_of_all_scenarios_causes_no_alarm() {
    let scratch = Scratch::new("scenarios-correct");
    let summary =
        run(scratch.path(), "test --system black-box --mode simulated --seed 1 --runs 60 --jobs 1", 0);
    let covered = &summary["cases"][0]["covered"];
    for (name, runs) in covered["scenarios"].as_object().expect("scenarios") {
        assert!(runs.as_u64() > Some(0), "{name}: {covered}");
    }
    for counter in COUNTERS.iter().filter(|counter| counter.is_aim) {
        assert!(covered["counters"][counter.name].as_u64() > Some(0), "{}: {covered}", counter.name);
    }
}

#[apply(case)]
fn a_scenario_with_a_learner_is_refused_for_a_system_without_learners() {
    let scratch = Scratch::new("scenarios-learner");
    let file = scratch.path().join("mine.toml");
    let lines = include_str!("../../../examples/black-box/black-box.toml").lines();
    let kept = Vec::from_iter(lines.filter(|line| !line.starts_with("promote =")));
    fs::write(&file, kept.join("\n").replace("\"black-box\"", "\"mine\"")).expect("the file is ours");
    let system = file.to_str().expect("UTF-8");
    let words = ["test", "--system", system, "--nodes=4", "--scenario=leader-keeps-a-learner"];
    let text = shown(&harness(scratch.path(), &words).output().expect("the harness starts"));
    assert!(text.contains("cannot promote a learner"), "{text}");
}

#[apply(case)]
fn an_earlier_scenario_does_not_make_the_cluster_too_small_for_a_later_one() {
    let scratch = Scratch::new("scenarios-sizes");
    let words = ["test", "--mode=simulated", "--scenario=all-crash,leader-keeps-a-minority"];
    let text = shown(&harness(scratch.path(), &words).output().expect("the harness starts"));
    assert!(text.contains("leader-keeps-a-minority needs 5 nodes"), "{text}");
}

#[apply(case)]
fn fast_clocks_never_loosen_a_limit_in_real_time() {
    require(Needs::Clocks);
    let scratch = Scratch::new("scenarios-speed");
    for option in ["--consistency=stale-ms=100", "--unavailable-max=2s"] {
        let words = ["test", "--speed=3", option];
        let output = harness(scratch.path(), &words).output().expect("the harness starts");
        assert!(
            output.status.code() == Some(254) && shown(&output).contains("real time"),
            "{}",
            shown(&output)
        );
    }
}

#[apply(case)]
fn a_wait_that_expires_is_named_in_the_result() {
    let scratch = Scratch::new("scenarios-expired");
    let file = scratch.path().join("vain.toml");
    fs::write(&file, "[vain]\nsteps = \"partition follower\\nuntil leader within 2\"")
        .expect("the file is ours");
    let run =
        run(scratch.path(), &format!("test --mode simulated --seed 1 --scenario {}", file.display()), 0);
    assert!(run["findings"].to_string().contains("expired, such as until"), "{run}");
}

#[apply(case)]
fn a_search_runs_everything_once_before_anything_twice_and_names_the_rest() {
    let scratch = Scratch::new("search-breadth");
    let summary =
        run(scratch.path(), "test --system black-box --mode simulated --nodes 3 --runs 4 --jobs 1", 0);
    let mut runs = summary["cases"][0]["covered"]["scenarios"].as_object().expect("scenarios").clone();
    for ending in ["each-node-leads", "final-crash"] {
        assert_eq!(runs.remove(ending), Some(4.into()), "{runs:?}");
    }
    assert!(runs.values().all(|times| times.as_u64() <= Some(1)), "{runs:?}");
    assert_eq!(runs["follower-loses-leader"], 0);
}

#[apply(case)]
fn a_sweep_crashes_at_successive_operations_and_then_needs_the_crashed_node() {
    let scratch = Scratch::new("search-sweep");
    run(scratch.path(), "test --mode simulated --seed 1 --scenario crash-while-appending", 0);
    let history = fs::read_to_string(scratch.path().join("latest/history.jsonl")).expect("it has a history");
    let events = history.lines().map(|line| serde_json::from_str::<Json>(line).expect(line));
    let injected = Vec::from_iter(
        events.filter(|event| event["phase"] == "inject" && event["receipt"]["outcome"] == "installed"),
    );
    assert_eq!(injected.len(), 8, "{injected:?}");
    for (pair, nth) in injected.chunks(2).zip(2..) {
        assert!(pair[0].to_string().contains(&format!("nth={nth}")), "{}", pair[0]);
        assert!(pair[1]["fault"] == "partition" && pair[1]["nodes"] != pair[0]["nodes"], "{pair:?}");
    }
    assert_eq!(history.matches("a write succeeded").count(), 4);
}

#[apply(case)]
#[ignore = "it needs a boot within its budget; runs every night"]
fn sweep_that_ends_during_a_long_outage_names_the_stuck_run() {
    let scratch = Scratch::new("search-stuck");
    let [scenario, suite] = ["stuck.toml", "suite.toml"].map(|name| scratch.path().join(name));
    fs::write(&scenario, "[stuck]\nsteps = \"kill all\\nwait 600\"").expect("the file is ours");
    for (failover_s, is_stuck) in [(8, true), (60, false)] {
        let options = format!(
            "scenario = '{}', nodes = 3, recovery-limit = 8, unavailable-max = '{failover_s}s'",
            scenario.display()
        );
        fs::write(&suite, format!("[[entries]]\nname = 'a'\nbudget = '20s'\nrun = {{ {options} }}"))
            .expect("the file is ours");
        let command = format!("suite {} --jobs 1", suite.display());
        let summary = run(&scratch.path().join("results"), &command, if is_stuck { 255 } else { 2 });
        assert_eq!(summary.to_string().contains("had served nothing"), is_stuck, "{summary}");
    }
}
