//! Series of runs: what an entry of a suite expects, when a series starts over, and that it is green only if
//! it has tested something.

use std::fs;
use std::process::Stdio;

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, column, finish, harness_path, run_command, wait_for};

pub(crate) const NIGHT: &str = "nightly --night 2026-12-05 --runs 3 --jobs 1 --shrink-budget 0";
/// The options of a short, valid run.
pub(crate) const PASSING: &str = "mode = 'stepped', scenario = './short-kill.toml', \
    election-timeout = '300ms', workload = 'set', rate = 20";
/// Every leader has voted for itself, so these runs fail with every seed.
pub(crate) const FAILING: &str = "mode = 'stepped', scenario = './short-kill.toml', \
    election-timeout = '300ms', workload = 'set', rate = 20, bug = 'forget-vote'";

#[apply(case)]
fn a_series_with_other_entries_or_scenarios_starts_over() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let night = "nightly --night 2026-12-05 --runs 1 --jobs 1";
    checkout.write_suite(PASSING);
    checkout.run(0, night);
    checkout.edit("nightly.toml", "rate = 20", "rate = 21");
    assert_contains(&checkout.run(0, night), &["the entries changed, so the series starts over"]);
    assert!(checkout.path("results/nightly/replaced/2026-12-05-1of1/summary.md").exists());
    checkout.edit("short-kill.toml", "kill n1", "pause n1");
    assert_contains(&checkout.run(0, night), &["scenario changed, so the series starts over"]);
}

#[apply(case)]
fn an_entry_without_a_run_is_not_green() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write("nightly.toml", &format!("[[entries]]\nname = 'short'\nruns = 1\nrun = {{ {PASSING} }}\n[[entries]]\nname = 'long'\nrun = {{ faults = 'kill', time-limit = '10h' }}"));
    let summary = checkout.json(2, "nightly --jobs 1 --budget 20s");
    assert_eq!(column(&summary["cases"], "outcome"), ["as-expected", "untested"]);
    checkout.write_suite("faults = 'kill'");
    let text = run_command(2, checkout.command("nightly --runs 1").env("HARNESS_TUN", "missing/tun"));
    assert_contains(&text, &["failed to open the TUN device"]);
}

#[apply(case)]
fn a_mistake_in_the_file_ends_the_night_at_once() {
    let checkout = Checkout::new();
    checkout.write_suite("faults = 'kil'");
    assert_contains(&checkout.run(254, NIGHT), &["entry a: "]);
    assert!(!checkout.path("results").exists());
}

#[apply(case)]
fn agreements_false_alarms_and_misses_are_distinguished() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let entries = [
        ("calm", PASSING, "expect = 'valid'"),
        ("alarm", FAILING, "expect = 'valid'"),
        ("found", FAILING, "expect.violations = ['durable-votes']"),
        ("other-fault", FAILING, "expect = { violations = ['durable-votes'], faults = ['partition'] }"),
        ("missed", PASSING, "expect = 'invalid'"),
    ];
    let entries = entries
        .map(|(name, run, expect)| format!("[[entries]]\nname = '{name}'\nrun = {{ {run} }}\n{expect}\n"));
    checkout.write("mine.toml", &format!("defaults = {{ seed = 1, runs = 1 }}\n{}", entries.concat()));
    let summary = checkout.json(1, "suite mine.toml");
    assert_eq!(
        column(&summary["cases"], "outcome"),
        ["as-expected", "violated", "as-expected", "violated", "missed"]
    );
    assert_contains(&checkout.run(0, "suite mine.toml calm found"), &["self-test passed"]);
    assert_contains(&checkout.run(2, "suite mine.toml missed"), &["did not show in 1 run"]);
}

#[apply(case)]
fn a_reproduced_bug_is_not_attributed_to_the_control() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.write("flaws", "lose-data");
    checkout.write(
        "mine.toml",
        "[[entries]]\nname = 'a'\nrun = { scenario = './one-kill.toml', mode = 'stepped', rate = 10 }\n\
        vary = ['system=./store.toml']\ncontrols = ['system=raft-kv']\nexpect = 'invalid'",
    );
    let text = checkout.run(0, "suite mine.toml --runs 1 --allow-programs");
    let headline = text.lines().rfind(|line| line.contains("VALID")).unwrap_or_default();
    assert!(headline.contains("reproduced") && !headline.contains("raft-kv"), "{text}");
}

#[apply(case)]
fn the_self_test_of_a_green_night_is_not_a_failure_to_explain() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_suite(PASSING);
    checkout.append("nightly.toml", &format!("[[entries]]\nname = 'self-test'\nrun = {{ {FAILING} }}"));
    assert_contains(&checkout.run(0, "nightly --runs 1 --jobs 1"), &["self-test passed"]);
    assert_contains(&checkout.run(254, "explain"), &["has no failure"]);
}

#[apply(case)]
fn a_run_continues_past_an_allowed_violation_and_prints_every_kind() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let text = checkout.run(1, "suite two-flaws-suite.toml --allow-programs");
    assert!(text.contains("node crashed (panic: the second flaw)"), "{text}");
    let example =
        text.lines().find_map(|line| line.trim().strip_prefix("replay   harness replay ")).expect(&text);
    let failures = checkout.symptoms(example);
    for checker in ["linearizable", "crashes"] {
        assert!(failures.iter().flatten().any(|symptom| symptom["checker"] == checker), "{failures:?}");
    }
}

#[apply(case)]
fn a_series_names_the_promises_that_no_run_checked() {
    require(Needs::Steps);
    let summary = Checkout::with_python().json(0, "test --mode stepped --system correct.toml --nodes 1 --faults none --time-limit 1 --rate 50 --runs 2 --jobs 2",
    );
    let not_checked = summary["cases"][0]["not_checked"].to_string();
    assert!(not_checked.contains("one leader per term") && !not_checked.contains("panics"), "{summary}");
}

#[apply(case)]
fn a_series_survives_a_rebuild_of_the_harness() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    fs::copy(harness_path(), checkout.path("harness")).expect("a temporary file");
    let mut command = checkout.program(
        "./harness",
        "test --runs 2 --jobs 1 --mode stepped --scenario one-kill.toml --workload set --rate 10",
    );
    let series = command.stdout(Stdio::piped()).spawn().expect("the copy starts");
    wait_for("the first run", || !checkout.find("results", "history.jsonl").is_empty());
    checkout.remove("harness");
    checkout.write("harness", "another build");
    assert_contains(&finish(0, series), &["no failure in 2 runs"]);
}
