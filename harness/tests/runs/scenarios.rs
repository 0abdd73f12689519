//! Tests a scenario that does not reach its required situations, on real processes.

use std::fs;

use checkers::Verdict;
use harness::simulation::{SimPlanner, simulate, sweep};
use harness::spec::RunSpec;
use harness::spec::scenario::{self, SCENARIOS};

use crate::common::{Scratch, harness, object, shown};

#[apply(case)]
fn a_scenario_that_misses_its_situations_is_unknown() {
    let scratch = Scratch::new("nothing");
    let file = scratch.path().join("calm.toml");
    let text = r#"
        about = "a link is slow for a short time, and a node is expected to campaign because of it"
        must = "A node campaigns."
        may = ""
        must_not = ""
        nodes = 3
        time_limit_s = 4
        situations = ["campaign-against-working-leader", { reach = "leader-stepped-down", when = ["no-check-quorum"] }]
        [[bounds]]
        measure = "leader_changes"
        at_least = 1
        because = "the file says so"
        [[steps]]
        at_ms = 500
        duration_ms = 1000
        fault = "delay"
        target = "follower"
        params = { delay_ms = 10, jitter_ms = 0 }
        trigger = { when = "leader-known", within_ms = 3000 }
    "#;
    fs::write(&file, text).expect("it is ours");
    let file = file.to_str().expect("a temporary path is text");
    let args = ["test", "--seed", "3", "--json", "--scenario", file];
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(2), "{}", shown(&output));
    let findings = object(&output)["findings"].to_string();
    assert!(findings.contains("situation campaign-against-working-leader was not reached"), "{findings}");
    assert!(
        !findings.contains("leader-stepped-down"),
        "this situation is required only for other settings: {findings}"
    );
    assert!(
        findings.contains("leader_changes was 0, but at least 1 was expected: the file says so"),
        "{findings}"
    );
}

/// The options of the run that must fail, the options of its control run, and the checker that must report the failure.
fn failure(name: &str) -> (RunSpec, RunSpec, String) {
    let fails =
        scenario::find(name).expect(name).fails.unwrap_or_else(|| panic!("{name} has no field `fails`"));
    let control = RunSpec::from_words(&format!("--scenario {name} {}", fails.given)).expect(name);
    (RunSpec::from_words(&fails.with).expect(name).over(&control), control, fails.checker)
}

/// Whether the options select raft-kv, which can be simulated.
fn is_simulated(spec: &RunSpec) -> bool {
    spec.cluster.system.is_none()
}

#[apply(case)]
fn every_scenario_fails_on_its_bug_and_not_without_it() {
    let problems = sweep(0..SCENARIOS.len() as u64, |number| {
        let name = SCENARIOS[number as usize].0;
        let (broken, control, checker) = failure(name);
        if !is_simulated(&broken) {
            return None;
        }
        let violated = |run: &RunSpec, seed| {
            let planner = SimPlanner::new(run);
            let findings = planner.and_then(|planner| simulate(&planner.plan(seed)?)).expect(name).judge();
            let violations = findings.into_iter().filter(|finding| finding.verdict() == Verdict::Invalid);
            violations.map(|finding| finding.checker).collect::<Vec<_>>()
        };
        let Some(seed) = (1..=20).find(|seed| violated(&broken, *seed).contains(&checker)) else {
            return Some(format!("{name}: {checker} found no violation"));
        };
        violated(&control, seed)
            .first()
            .map(|checker| format!("{name}, seed {seed}: {checker} fails the control run"))
    });
    assert_eq!(problems.into_values().flatten().collect::<Vec<_>>(), Vec::<String>::new());
}

#[apply(case)]
#[ignore = "downloads systems; runs every night"]
fn every_scenario_for_another_system_fails_on_it() {
    let scratch = Scratch::new("scenarios-fail");
    for name in SCENARIOS.iter().map(|built_in| built_in.0).filter(|name| !is_simulated(&failure(name).0)) {
        let (broken, control, checker) = failure(name);
        let run = |spec: &RunSpec, seed: u64| {
            let options: toml::Table = spec.to_toml().parse().expect("it is TOML");
            let options = options.into_iter().map(|(name, value)| match value {
                toml::Value::Boolean(_) => format!("--{name}"),
                toml::Value::String(text) => format!("--{name}={text}"),
                toml::Value::Table(_) => {
                    format!("--{name}={}", spec.cluster.param.as_ref().expect("only parameters are a table"))
                }
                number => format!("--{name}={number}"),
            });
            let mut command =
                harness(scratch.path(), &["test", "--keep-going", "--json", "--seed", &seed.to_string()]);
            object(&command.args(options).output().expect("the harness starts"))
        };
        let fails = |seed: &u64| {
            let findings = run(&broken, *seed)["findings"].take();
            let mut findings = findings.as_array().expect("a list").iter();
            findings.any(|finding| finding["checker"] == checker && finding["verdict"] == "invalid")
        };
        let seed = (1..=10).find(fails).unwrap_or_else(|| panic!("{name}: {checker} found no violation"));
        assert_ne!(run(&control, seed)["verdict"], "invalid", "the control run of {name}");
    }
}

#[apply(case)]
fn a_misspelled_name_in_a_scenario_is_refused() {
    let scratch = Scratch::new("misspelled");
    let file = scratch.path().join("misspelled.toml");
    for (name, right, wrong, message) in [
        ("snapshot-to-laggard", "event = \"snapshot\"", "event = \"snapshots\"", "the events are boot, term"),
        ("crash-while-voting", "after-append-sync", "after-sync", "has no failpoint `after-sync`"),
        ("chain-of-three", "at_most", "at_mots", "at_mots"),
        ("chain-of-three", "when = [\"no-pre-vote\"]", "if = [\"no-pre-vote\"]", "`if`"),
        ("half-split", "at_least = 3500", "", "neither at_most nor at_least"),
    ] {
        let text = scenario::find(name).expect(name).to_toml();
        fs::write(&file, text.replace(right, wrong)).expect("it is ours");
        let output = harness(scratch.path(), &["test"])
            .arg("--scenario")
            .arg(&file)
            .output()
            .expect("the harness starts");
        assert!(output.status.code() == Some(254) && shown(&output).contains(message), "{}", shown(&output));
    }
}

#[apply(case)]
fn a_scenario_whose_situations_the_system_cannot_show_is_not_valid() {
    let scratch = Scratch::new("unseen");
    let file = scratch.path().join("unseen.toml");
    let text = "about = ''\nmust = ''\nmay = ''\nmust_not = ''\nnodes = 3\ntime_limit_s = 1\nrate = 20\n\
                situations = ['tail-truncated']\nsteps = []";
    fs::write(&file, text).expect("it is ours");
    let mut command = harness(scratch.path(), &["test", "--system", "bully", "--seed", "1", "--json"]);
    let output = command.arg("--scenario").arg(&file).output().expect("the harness starts");
    let findings = object(&output)["findings"].to_string();
    assert!(!output.status.success() && findings.contains("tail-truncated cannot be detected"), "{findings}");
}
