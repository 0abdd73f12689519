//! Tests the notation of scenarios, and that each built-in one can fail.

use std::collections::BTreeSet;

use checkers::Verdict;
use harness::os::pool::sweep;
use harness::spec::RunSpec;
use harness::spec::scenario;
use harness::spec::test_file::{TestFile, Wanted, built_in_names};
use nemesis::faults::Needs;
use self_test::Simulator;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::recorded_run::RecordedRun;
use crate::support::{
    Checkout, WITH_TWO_VERSIONS, assert_contains, printed, require_exactness, with_ordinary,
};

/// For each scenario that runs only by name: the options of a control run, the extra options with which it
/// fails, and the checker that must report this. The kill matrix covers the scenarios of the search.
#[rustfmt::skip]
const FAILURES: &[(&str, &str, &str, &str)] = &[
    // Unlike a real run, the simulation sends no read at the right moment, so the old leader must stay.
    ("returning-leader", "--check-quorum off", "--bug stale-read", "linearizable"),
    ("paused-leader-returns", "", "--bug stale-read", "linearizable"),
    ("killed-leader-returns", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("isolated-follower-returns", "", "--bug pre-vote-despite-leader", "bounds"),
    ("follower-returns", "", "--bug skip-pre-vote", "pre-vote"),
    ("chain-of-three", "", "--bug skip-pre-vote", "bounds"),
    ("pre-vote/check-quorum", "", "--bug no-check-quorum", "availability"),
    ("pre-vote/minority", "--rate 10", "--bug pre-vote-resets-timer", "availability"),
    ("impatient-follower", "", "--bug pre-vote-despite-leader", "bounds"),
    ("half-split", "", "--bug half-quorum", "durable-commit"),
    ("leader-cut-off-for-10s", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("first-node-killed", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("first-node-cut-off", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("lagging-node-survives", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("all-lose-power", "--workload set", "--bug no-fsync", "linearizable"),
    ("rolling-restart", "--rate 2000 --concurrency 60", "--bug stop-means-failure", "linearizable"),
    ("elections-on-slow-links", "", "--bug double-count-votes", "elections"),
    ("changes-during-election", "", "--bug two-changes-at-once", "membership"),
    ("leader-leads-again", "", "--bug accept-old-ack", "durable-commit"),
    ("transfers-on-slow-links", "", "--bug transfer-to-laggard", "elections"),
    ("damaged-first-segment", "--param segment_bytes=500", "--bug restart-empty", "durable-votes"),
    ("learner-during-elections", "", "--bug learner-counts", "durable-commit"),
    ("deposed-leader-restarts", "", "--bug clear-vote-on-step-down", "durable-votes"),
    ("change-at-isolated-leader", "", "--bug members-not-rolled-back", "membership"),
];

/// Scenarios that need a stepped run: a parameter of raft-kv, the bug, and the checker that must report it
/// without a trace.
#[rustfmt::skip]
const STEPPED_FAILURES: &[(&str, &str, &str, &str)] = &[
    ("raft/late-answer", "retry_writes=off", "accept-old-ack", "linearizable"),
    ("snapshot-before-a-lost-change", "retry_writes=off", "snapshot-with-latest-members", "same-configuration"),
    ("rival-changes", "retry_writes=off", "change-before-commit", "same-states"),
    ("rounds-with-a-learner", "retry_writes=off", "learner-votes", "elections"),
    ("raft/repeated-append", "retry_writes=off", "truncate-always", "linearizable"),
    ("minority-removes-the-others", "retry_writes=off", "two-changes-at-once", "leader-completeness"),
];

/// The scenarios of those entries of a suite that expect a violation.
fn failing_scenarios(suite: &str) -> Vec<String> {
    let suite: Json = toml::from_str(suite).expect("TOML");
    let mut names = Vec::new();
    for entry in suite["entries"].as_array().expect("a list") {
        let can_fail = entry["expect"]["violations"].is_array() || entry["expect"] == "invalid";
        if can_fail && let Some(list) = entry["run"]["scenario"].as_str() {
            names.extend(list.split(',').map(str::to_owned));
        }
    }
    names
}

/// The scenarios of the built-in tests whose names begin like this.
fn scenarios_of_tests(start: &str) -> Vec<String> {
    let tests = built_in_names().filter(|name| name.starts_with(start));
    let tests = tests.filter_map(|name| TestFile::built_in(name, Wanted::Sample)).flatten();
    tests.map(|test| test.scenario().to_owned()).collect()
}

#[apply(case)]
fn every_named_scenario_is_in_the_search_or_has_a_known_failure() {
    let space: Json = toml::from_str(include_str!("../../suites/scenarios/search.toml")).expect("TOML");
    let mut known: Vec<String> = serde_json::from_value(space["scenarios"].clone()).expect("names");
    known.extend(scenarios_of_tests(""));
    known.extend(failing_scenarios(include_str!("../../suites/conformance.toml")));
    known.extend(FAILURES.iter().map(|(name, ..)| name.to_string()));
    known.extend(STEPPED_FAILURES.iter().map(|(name, ..)| name.to_string()));
    known.extend(WITH_TWO_VERSIONS.map(str::to_owned));
    // `timers_and_leases.rs` shows its failure, which needs no bug.
    known.push("outdated-node-campaigns-first".to_owned());
    for bug in &*raft_kv::bugs::BUGS {
        known.extend(bug.exposed_by.split([' ', ',']).map(str::to_owned));
    }
    let mut unknown = BTreeSet::new();
    for scenario in scenario::all() {
        if !known.contains(&scenario.name) {
            unknown.insert(scenario.name.as_str());
        }
    }
    assert!(unknown.is_empty(), "add {unknown:?} to FAILURES");
}

/// The fixed part of the next sweep that the gate takes. All of these apply to the ordinary store.
const IN_THE_GATE: [&str; 3] = ["rounds", "follower-returns", "all-crash"];

/// The other built-in scenarios, except those of `suite raft`, which that store passes in `raft_rules.rs`.
fn further_scenarios() -> Vec<String> {
    let in_suite = scenarios_of_tests("raft/");
    let names = scenario::all().map(|scenario| scenario.name.clone());
    names.filter(|name| !in_suite.contains(name) && !IN_THE_GATE.contains(&name.as_str())).collect()
}

const ON_ORDINARY: &str = "test --system kv.toml --mode stepped --seed 1 --election-timeout 500ms --scenario";

#[apply(case)]
#[each(IN_THE_GATE)]
fn a_scenario_is_valid_on_a_store_whose_followers_refuse_clients(name: &str) {
    require_exactness();
    with_ordinary("correct").run(0, &format!("{ON_ORDINARY} {name}"));
}

/// These need a line in the log that this store lacks, or a file of raft-kv. So their runs are unknown.
const NEED_MORE_EVIDENCE: [&str; 4] =
    ["pre-vote/split-vote", "damaged-first-segment", "snapshot-arrives-twice", "pre-vote/recent-leader"];

#[apply(case)]
#[each(further_scenarios())]
fn a_further_scenario_is_valid_on_that_store_if_it_applies(name: &str) {
    require_exactness();
    let checkout = with_ordinary("correct");
    if NEED_MORE_EVIDENCE.contains(&name) {
        checkout.run(2, &format!("{ON_ORDINARY} {name}"));
        return;
    }
    let output = checkout.command(&format!("{ON_ORDINARY} {name}")).output().expect("the harness starts");
    let is_refused =
        matches!(output.status.code(), Some(254 | 255)) && !checkout.path("results/latest").exists();
    assert!(output.status.success() || is_refused, "{}", printed(&output));
}

#[apply(case)]
#[each(STEPPED_FAILURES.iter().map(|(name, ..)| *name))]
fn every_scenario_with_moves_fails_on_its_bug_and_not_without_it(name: &str) {
    require(Needs::Steps);
    let (_, parameter, bug, checker) = STEPPED_FAILURES.iter().find(|row| row.0 == name).expect(name);
    // Random rounds reach their bug with about every third seed.
    let seeds = if name.starts_with("rounds") { 1..=12 } else { 2..=2 };
    let checkout = Checkout::new();
    for seed in seeds {
        let test = format!(
            "test --system black-box --seed {seed} --mode stepped --param {parameter} --scenario {name}"
        );
        checkout.output(&format!("{test} --bug {bug}"));
        if checkout.finding(checker)["verdict"] == "invalid" {
            checkout.run(0, &test);
            return;
        }
    }
    panic!("{checker} has not noticed {bug}");
}

/// Any faults would find many of these bugs with some seed. A scenario that is written for a bug must find it
/// regularly.
#[apply(case)]
fn every_scenario_fails_on_its_bug_with_half_of_the_seeds_and_never_without_it() {
    const SEEDS: u64 = 10;
    let mut problems = Vec::new();
    for &(name, given, with, checker) in FAILURES {
        let control = RunSpec::from_words(&format!("--scenario {name} {given}")).expect(name);
        let broken = RunSpec::from_words(with).expect(name).over(&control);
        let violations = |spec: &RunSpec| {
            let simulator = Simulator::new(spec).expect(name);
            let findings = sweep(1..1 + SEEDS, |seed| {
                simulator.draw(seed).and_then(|drawn| drawn.run()).expect(name).judge()
            });
            findings.into_values().flatten().filter(|finding| finding.verdict() == Verdict::Invalid)
        };
        let hits = violations(&broken).filter(|finding| finding.checker == checker).count() as u64;
        if 2 * hits < SEEDS {
            problems.push(format!("{name}: {checker} fails with only {hits} of {SEEDS} seeds"));
        }
        problems.extend(
            violations(&control).map(|finding| format!("{name} fails without a bug: {}", finding.summary)),
        );
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

/// Without CheckQuorum, the old leader leads until it hears of its successor. So the bug goes unnoticed only
/// if the read is not sent, or the script overtakes it.
#[apply(case)]
#[each(["heal", "kill", "transaction", "pause"])]
fn the_old_leader_gets_to_answer_a_read(case: &str) {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let ending = if case == "kill" { "kill all" } else { "heal" };
    checkout.write_steps(3, &format!("wait 1.5; partition leader; until successor; {ending}"));
    let options = match case {
        "pause" => "--scenario paused-leader-returns --nodes 3 --seed 2",
        "transaction" => "--scenario ./steps.toml --workload txn --seed 1",
        _ => "--scenario ./steps.toml --seed 2",
    };
    let test = "test --system black-box --bug stale-read --check-quorum off --rate 10 --mode stepped";
    checkout.run(1, &format!("{test} {options}"));
    checkout
        .assert_verdicts("invalid", &[if case == "transaction" { "transactions" } else { "linearizable" }]);
}

#[apply(case)]
fn a_read_back_covers_the_lists_of_transactions() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 3; partition follower; until read-back; wait 0.01");
    checkout.run(0, "test --scenario ./steps.toml --workload txn --rate 10 --mode stepped --seed 1");
    let record = RecordedRun::read(&checkout.path("results/latest"));
    let partition = &record.injections()[0];
    let mut written = BTreeSet::new();
    let mut read = BTreeSet::new();
    for operation in record.0.history.operations() {
        let Some(returned) = operation.returned() else { continue };
        if returned < partition.began {
            written.extend(operation.op.written_key());
        } else if returned < partition.period.end && operation.op.is_read_only() {
            read.extend(operation.op.keys());
        }
    }
    assert!(written.len() > 2 && written.is_subset(&read), "{written:?} {read:?}");
}

#[apply(case)]
fn a_mistake_is_refused_with_its_file_line_and_column() {
    let checkout = Checkout::new();
    for (line, message) in [
        ("kil leader", "1: there is no fault `kil`, did you mean `kill`?"),
        ("{kill|pauze} leader", "7: there is no fault `pauze`"),
        ("kill leadr", "6: "),
        ("kill", "5: expected a target"),
        ("kill n1->n2", "6: "),
        ("{kill leader|kill @x}", "1: there is no role `x`"),
        ("loss:percent=0..500 one", "6: percent"),
        ("heal 2", "1: no fault number 2"),
        ("heal cut", "6: no earlier fault has the label `cut`"),
        ("rest = wait 1", "1: only a fault can have a label"),
        ("cut = kill leadr", "12: "),
        ("wait 3..1", "6: expected a number"),
        ("until sucessor", "7: there is no counter `sucessor`, did you mean `successors`?"),
        ("until outage_ms", "7: expected a counter of events"),
        ("assert votes < 3", "14: expected `>= N`"),
        ("wait {1|2", "6: expected choices"),
    ] {
        let output = refusal(&checkout, &format!("[mine]\nsteps = '''\npause one\n{line}\n'''"));
        assert!(output.contains(&format!("mine.toml:4:{message}")), "{output}");
    }
}

/// Runs the scenario file with this text, requires a usage error, and returns the output.
#[track_caller]
fn refusal(checkout: &Checkout, text: &str) -> String {
    checkout.write("mine.toml", text);
    checkout.run(254, "test --seed 1 --scenario mine.toml")
}

#[apply(case)]
fn an_empty_scenario_and_an_optional_wait_are_errors() {
    let checkout = Checkout::new();
    assert_contains(&refusal(&checkout, "[a]\nsteps = '# nothing'"), &["`steps` of the scenario is empty"]);
    assert_contains(&refusal(&checkout, "[a]\nsteps = 'optional wait 1'"), &["`until`"]);
}

#[apply(case)]
fn an_earlier_scenario_does_not_make_the_cluster_too_small_for_a_later_one() {
    let text = Checkout::new().run(254, "test --scenario all-crash,minority-keeps-asking");
    assert_contains(&text, &["minority-keeps-asking needs 5 nodes"]);
}
