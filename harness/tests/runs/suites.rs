//! The built-in suites test what they claim: raft-kv reaches the situation of each test, and a planted bug
//! fails that test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use nemesis::faults::Needs;
use serde::Deserialize;
use test_runner::require;

use crate::support::{Checkout, assert_contains, repository, require_exactness, run_command};

const SUITES: [&str; 2] = ["raft", "pre-vote"];

/// The table of one suite in `staged.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Listed {
    passed: BTreeSet<String>,
    /// The reason for each test.
    #[serde(default)]
    not_staged: BTreeMap<String, String>,
    #[serde(default)]
    skipped: BTreeMap<String, String>,
}

fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).expect(path)
}

/// Returns the state that `staged.toml` lists for each test of a suite.
fn listed_states(suite: &str) -> BTreeMap<String, String> {
    let mut suites: BTreeMap<String, Listed> =
        toml::from_str(&read("harness/tests/staged.toml")).expect("staged.toml");
    let listed = suites.remove(suite).expect("each suite has a table");

    let mut states = BTreeMap::new();
    for test in listed.passed {
        states.insert(test, "passed".to_owned());
    }
    for (state, tests) in [("not-staged", listed.not_staged), ("skipped", listed.skipped)] {
        for (test, reason) in tests {
            assert!(!reason.trim().is_empty(), "staged.toml must say why {test} is {state}");
            assert!(!states.contains_key(&test), "staged.toml lists {test} twice");
            states.insert(test, state.to_owned());
        }
    }
    states
}

/// Returns the state of each test in the latest series. A further rule of a file gets its position.
fn reported_states(checkout: &Checkout, results: &str) -> BTreeMap<String, String> {
    let summary = checkout.read_json(&format!("{results}/latest/summary.json"));
    let mut states = BTreeMap::new();
    for case in summary["cases"].as_array().expect("a list") {
        let name = case["name"].as_str().expect("a name");
        for (position, test) in case["tests"].as_array().expect("a list").iter().enumerate() {
            let name = if position == 0 { name.to_owned() } else { format!("{name}, rule {}", position + 1) };
            states.insert(name, test["state"].as_str().expect("a state").to_owned());
        }
    }
    states
}

#[apply(case)]
#[each(SUITES)]
fn raft_kv_passes_the_listed_tests(suite: &str) {
    require_exactness();
    require(Needs::Disks);
    let checkout = Checkout::new();
    let text = checkout.run(0, &format!("suite {suite}"));

    let mut listed = listed_states(suite);
    let reported = reported_states(&checkout, "results");
    for (pattern, state) in listed.extract_if(.., |name, _| name.ends_with('*')).collect::<Vec<_>>() {
        let named = reported.keys().filter(|test| test.starts_with(pattern.trim_end_matches('*')));
        listed.extend(named.map(|test| (test.clone(), state.clone())));
    }
    let tests: BTreeSet<&String> = listed.keys().chain(reported.keys()).collect();
    let mut differences = Vec::new();
    for test in tests {
        let [expected, found] = [&listed, &reported].map(|states| states.get(test).map_or("absent", |it| it));
        if expected != found {
            differences.push(format!("{test} is {found}, but {expected} in harness/tests/staged.toml"));
        }
    }
    assert!(differences.is_empty(), "{text}\n{}", differences.join("\n"));

    if suite == "raft" {
        let headline = text.lines().find(|line| line.starts_with("  VALID")).expect("it has a verdict");
        let (_, counts) = headline.split_once("; ").expect("it counts the tests");
        assert_contains(&read("README.md"), &[&format!("; {counts}\n")]);
    }
}

/// An entry of `planted.toml`.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Planted {
    InTinykv {
        bug: String,
        design: String,
    },
    InRaftKv {
        bug: String,
    },
    Nowhere {
        #[serde(rename = "no-bug")]
        reason: String,
    },
}

/// Returns the entries of `planted.toml` by the names of their tests, such as `raft/one-vote`.
fn planted() -> BTreeMap<String, Planted> {
    let suites: BTreeMap<String, BTreeMap<String, Planted>> =
        toml::from_str(&read("harness/tests/planted.toml")).expect("planted.toml");
    let mut entries = BTreeMap::new();
    for (suite, tests) in suites {
        entries.extend(tests.into_iter().map(|(test, planted)| (format!("{suite}/{test}"), planted)));
    }
    entries
}

fn tests_with_a_bug() -> Vec<String> {
    let mut entries = planted();
    entries.retain(|_, planted| !matches!(planted, Planted::Nowhere { .. }));
    entries.into_keys().collect()
}

#[apply(case)]
fn each_file_has_a_planted_bug_or_a_reason() {
    let entries = planted();
    for suite in SUITES {
        for file in fs::read_dir(repository().join("harness/suites").join(suite)).expect("a folder") {
            let path = file.expect("a file").path();
            let test = format!("{suite}/{}", path.file_stem().expect("a name").display());
            let is_listed = entries.keys().any(|name| *name == test || name.starts_with(&format!("{test}/")));
            assert!(is_listed || path.ends_with("suite.toml"), "add {test} to harness/tests/planted.toml");
        }
    }
    for (test, planted) in entries {
        assert!(!matches!(planted, Planted::Nowhere { reason } if reason.trim().is_empty()), "{test}");
    }
}

#[apply(case)]
#[each(tests_with_a_bug())]
fn a_planted_bug_fails(name: &str) {
    require_exactness();
    require(Needs::Disks);
    let (suite, test) = name.split_once('/').expect("a suite and a test");
    let checkout = Checkout::with_python();

    let results = match &planted()[name] {
        Planted::InTinykv { bug, design } => {
            let mut cell = checkout.program("python3", "");
            cell.arg(repository().join(".ci/nightly/designs.py"));
            run_command(0, cell.args([bug, "--design", design, "--test", test, "--results", "cells"]));
            format!("cells/{design}/{bug}/results")
        }
        Planted::InRaftKv { bug } => {
            let options = format!("--system black-box --bug {bug} --jobs 1 --shrink-budget 0");
            checkout.run(1, &format!("suite {suite} {test} {options}"));
            "results".to_owned()
        }
        Planted::Nowhere { .. } => unreachable!("it has no bug"),
    };

    // A bug that only the calibration meets says nothing about the test.
    let states = reported_states(&checkout, &results);
    assert!(states.values().any(|state| state == "failed"), "{states:?}");
}
