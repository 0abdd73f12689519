//! Tests scenarios, `--speed` and the search without a trace. The assertions read plans, histories and summaries.

use std::fs;
use std::path::Path;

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
    assert!(evidence.expectations.recovery_limit_ms < plan.recovery_limit_ms, "the checkers get real times");
}

#[apply(case)]
fn a_scenario_with_a_learner_is_refused_for_a_system_without_learners() {
    let scratch = Scratch::new("scenarios-learner");
    let file = scratch.path().join("mine.toml");
    let lines = include_str!("../../../cluster-under-test/systems/bundled/black-box/black-box.toml").lines();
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
    let words = ["test", "--scenario=all-crash,minority-keeps-asking"];
    let text = shown(&harness(scratch.path(), &words).output().expect("the harness starts"));
    assert!(text.contains("minority-keeps-asking needs 5 nodes"), "{text}");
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
#[ignore = "it needs a boot within its budget; runs every night"]
fn a_run_that_the_budget_cuts_short_counts_for_what_it_has_shown() {
    require(Needs::Steps);
    let scratch = Scratch::new("search-cut-short");
    let scenario = scratch.path().join("long.toml");
    fs::write(&scenario, "[long]\nsteps = \"partition leader\\nwait 60000\"").expect("the file is ours");
    for (bug, status, cut_short) in [("", 2, 1), ("--bug no-check-quorum", 1, 0)] {
        let command = format!(
            "test --scenario {} --nodes 3 --mode stepped --budget 20s --jobs 1 {bug}",
            scenario.display()
        );
        let summary = run(&scratch.path().join("results"), &command, status);
        let case = &summary["cases"][0];
        assert!(case["cut_short"] == cut_short && case["runs"] == 1 - cut_short, "{case}");
        assert_eq!(summary["failures"][0].is_null(), bug.is_empty(), "{summary}");
    }
}
