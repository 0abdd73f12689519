//! Every run is a fixed experiment: its plan does not depend on the series around it, and comparisons vary only what they name.

use std::collections::BTreeMap;
use std::path::Path;

use harness::plan::Plan;
use rand::{RngExt, SeedableRng};
use serde_json::Value as Json;
use test_runner::{Needs, require};

use super::Checkout;
use crate::common::object;

/// The plans of all runs below a directory, without trials and copies.
pub(super) fn plans(directory: &Path) -> Vec<Plan> {
    if let Ok(plan) = Plan::read(&directory.join("plan.json")) {
        return vec![plan];
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_left_out =
        |path: &Path| ["latest", "calibration", "examples"].iter().any(|name| path.ends_with(name));
    entries.filter(|path| !is_left_out(path)).flat_map(|path| plans(&path)).collect()
}

fn summary(checkout: &Checkout, arguments: &str) -> Json {
    object(&checkout.command(arguments).arg("--json").output().expect("the harness starts"))
}

#[apply(case)]
#[ignore = "second tier"]
fn a_seed_and_its_visits_have_one_plan_after_any_other_seeds_and_with_any_jobs_and_shards() {
    let checkout = Checkout::without_python("fixed-plans");
    checkout.write("short.toml", "[short]\nnodes = [3]\nsteps = '{kill|pause|partition} follower'");
    let run = "{ system = 'black-box', scenario = './short.toml', rate = 10 }";
    checkout.write("suite.toml", &format!("entries = [{{ name = 'a', search = 'guided', run = {run} }}]"));
    let rng = &mut rand_pcg::Pcg64Mcg::seed_from_u64(1);
    // Seed 7 uses real time, and the others are stepped where that is possible.
    for first in 5..=7 {
        let shards = 8 - first;
        for shard in 1..=shards {
            let jobs = ["", "--jobs 1", "--jobs 3"][rng.random_range(0..3)];
            let runs = 9 - first;
            summary(
                &checkout,
                &format!(
                    "suite suite.toml --keep-files --seed {first} --runs {runs} --shard {shard}/{shards} {jobs}"
                ),
            );
        }
    }
    let all = plans(&checkout.path("results"));
    assert_eq!(all.len(), 4 + 3 + 2);
    let mut by_seed = BTreeMap::new();
    for plan in all {
        assert!(plan.calibration.speed_max.is_some() && plan.date > 0);
        let plan = Plan { date: 0, ..plan };
        // A trial on a busy machine is not stored, so the next command may get another calibration, which is an input.
        let inputs = (plan.seed, format!("{:?} {:?}", plan.calibration, plan.search));
        assert_eq!(*by_seed.entry(inputs).or_insert(plan.clone()), plan);
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn sides_with_different_timeouts_get_one_speed_and_rate() {
    let checkout = Checkout::without_python("one-speed");
    let sides = "--a election-timeout=500ms --b election-timeout=2s";
    summary(
        &checkout,
        &format!("compare --system black-box --nodes 3 {sides} --scenario all --time-limit 3 --runs 1"),
    );
    let all = plans(&checkout.path("results"));
    assert!(
        all.len() >= 2 && all.iter().all(|plan| (plan.speed(), plan.rate) == (all[0].speed(), all[0].rate))
    );
}

#[apply(case)]
fn sides_in_different_modes_are_refused() {
    let command = "compare --a mode=stepped --b mode=real-time --faults kill --jobs 1";
    assert!(Checkout::without_python("one-mode").run(254, command).contains("one mode and one speed"));
}

#[apply(case)]
fn a_crash_in_a_trial_is_reported_and_its_record_is_kept() {
    let checkout = Checkout::without_python("crash-in-trial");
    let node = "node.command = ['sh', '-c', 'kill -SEGV $$']";
    checkout
        .write("mine.toml", &format!("name = 'mine'\nabout = 'crashes'\nclient.http-kv.port = 8000\n{node}"));
    for _ in 0..2 {
        assert!(checkout.run(1, "test --system mine.toml").contains("calibrating"));
        assert!(!checkout.events("death").is_empty());
    }
}

#[apply(case)]
fn a_rule_of_pre_vote_is_held_or_broken() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("pre-vote-rule");
    for (bug, state) in [("", "held"), ("--bug skip-pre-vote", "broken")] {
        let summary =
            summary(&checkout, &format!("suite pre-vote isolated-node --mode stepped --runs 1 {bug}"));
        assert_eq!(summary["cases"][0]["rules"][0]["state"], state, "{summary}");
    }
}

#[apply(case)]
fn rules_that_need_a_missing_switch_or_action_do_not_apply_and_cost_no_run() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("pre-vote-always");
    let description = r#"name = "always-pre-vote"
about = "a correct raft-kv in which PreVote cannot be switched off"
library = "etcd-raft"
settings = { election_ms = 1000, pre_vote = true, check_quorum = true }
client.etcd-v3.port = 2379
node.member = "{id}={address}:2380"
node.command = ["harness", "raft-kv", "--id={id}", "--peers={members}", "--listen-client={address}:2379", "--data-dir={data}", "--seed={seed}"]
"#;
    checkout.write("mine.toml", description);
    let entries = "benefit stickiness transfer isolated-node";
    let summary =
        summary(&checkout, &format!("suite pre-vote {entries} --system mine.toml --mode stepped --jobs 1"));
    assert_eq!(summary["status"], 0, "{summary}");
    for case in summary["cases"].as_array().expect("a list") {
        let (runs, state) = if case["name"] == "isolated-node" { (1, "held") } else { (0, "does-not-apply") };
        assert_eq!(case["runs"], runs, "{case}");
        assert!(
            case["rules"].as_array().expect("a list").iter().all(|rule| rule["state"] == state),
            "{case}"
        );
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_node_that_never_rejoins_or_never_times_out_again_breaks_a_rule() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("pre-vote-liveness");
    for (entry, bug) in
        [("higher-term", "ignore-older-leader"), ("returned-node", "no-timeout-after-pre-vote")]
    {
        for (option, state) in [(String::new(), "held"), (format!("--bug {bug}"), "broken")] {
            let summary = summary(
                &checkout,
                &format!("suite pre-vote {entry} --system black-box --mode stepped --jobs 1 {option}"),
            );
            assert_eq!(summary["cases"][0]["rules"][0]["state"], state, "{summary}");
        }
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn all_rules_are_decided_before_a_failure_is_shrunk() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("pre-vote-shrinks-last");
    // The first entry fails.
    let options = "--bug candidate-skips-pre-vote --mode stepped --jobs 1 --shrink-budget 5s";
    let output = checkout.command(&format!("suite pre-vote split-vote asked-leader {options}")).output();
    let progress = String::from_utf8(output.expect("the harness starts").stderr).expect("text");
    let position = |text| progress.find(text).unwrap_or_else(|| panic!("{text}: {progress}"));
    assert!(position("asked-leader, seed 1") < position("shrink"), "{progress}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_rule_whose_events_the_log_lacks_is_not_checked() {
    let checkout = Checkout::without_python("pre-vote-blind");
    let patterns = r"leader.term = 'became \S+ at term ([1-9]\d*)'
leader.leader = 'became leader'
leader.follower = 'became follower'";
    checkout.write(
        "mine.toml",
        include_str!("../../../../cluster-under-test/systems/bundled/black-box/black-box.toml"),
    );
    checkout.edit("mine.toml", "library = \"etcd-raft\"", patterns);
    checkout.edit("mine.toml", "name = \"black-box\"", "name = 'mine'");
    let summary = summary(&checkout, "suite pre-vote former-leader --system mine.toml --runs 1");
    assert!(summary["cases"][0]["rules"][0]["state"] == "not-checked" && summary["status"] == 2, "{summary}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_stepped_run_asks_an_old_leader_before_it_steps_down() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("rival-leaders");
    checkout.write("cut.toml", "[cut]\nnodes = [3]\nsteps = \"wait 1\\npartition leader\\nuntil successor\"");
    let summary = summary(&checkout, "test --scenario cut.toml --mode stepped --bug stale-read --runs 4");
    let counters = &summary["cases"][0]["covered"]["counters"];
    assert!(counters["deposed_reads"].as_u64() >= Some(2) && summary["status"] == 1, "{counters}");
}
