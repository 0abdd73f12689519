//! The store of `examples/ordinary`, which logs little and whose followers refuse clients.
//!
//! Its planted bugs record their harm where the harness does not look. So these tests can require that no
//! harmful run is valid, instead of hoping that a bug has acted.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::{RunStage, is_write};
use serde_json::Value as Json;

use crate::support::recorded_run::RecordedRun;
use crate::support::{has_done_harm, require_exactness, with_described_ordinary, with_ordinary};

const TEST: &str = "test --system kv.toml --mode stepped --nodes 3 --election-timeout 500ms --keep-files";
const TOUR: &str = "";
const RETURNS: &str = "--scenario returning-leader";

/// Each bug, with the options that provoke it, and a checker that must report it.
const BUGS: [(&str, &str, &str); 19] = [
    ("ack-by-index", RETURNS, "lost-writes"),
    ("early-ack", TOUR, "linearizable"),
    ("local-read", TOUR, "linearizable"),
    ("leader-grants", "--scenario pre-vote/asked-leader", "bounds"),
    ("applies-tail", RETURNS, "linearizable"),
    ("ack-on-step-down", RETURNS, "lost-writes"),
    ("keeps-own-entries", RETURNS, "lost-writes"),
    ("read-after-step-down", RETURNS, "linearizable"),
    ("old-leader-skips-pre-vote", RETURNS, "returning-node"),
    ("no-check-quorum", RETURNS, "check-quorum"),
    (
        "never-truncates",
        "--scenario returning-leader --unavailable-max 3s --recovery-limit 3s",
        "availability",
    ),
    ("early-read", TOUR, "linearizable"),
    ("forgets-term", TOUR, "monotone"),
    ("skips-pre-vote", TOUR, "returning-node"),
    ("pre-vote-raises-term", TOUR, "returning-node"),
    ("grants-despite-leader", "--scenario isolated-follower-returns", "bounds"),
    ("never-rejoins", "--scenario pre-vote/higher-term --rate 10 --recovery-limit 3s", "bounds"),
    ("stalls", "--scenario leader-cut-off --rate 4 --unavailable-max 3s", "availability"),
    ("stuck-candidate", "--scenario pre-vote/split-vote --rate 5 --recovery-limit 2s", "availability"),
];
/// The gate tries this many of them.
const IN_THE_GATE: usize = 4;

#[apply(case)]
#[each(BUGS[..IN_THE_GATE].iter().map(|(bug, ..)| *bug))]
fn the_harm_of_a_bug_is_reported(bug: &str) {
    assert_harm_is_reported(bug);
}

#[apply(case)]
#[each(BUGS[IN_THE_GATE..].iter().map(|(bug, ..)| *bug))]
fn the_harm_of_a_further_bug_is_reported(bug: &str) {
    assert_harm_is_reported(bug);
}

fn assert_harm_is_reported(bug: &str) {
    require_exactness();
    let (_, options, checker) = BUGS.iter().find(|(known, ..)| *known == bug).expect(bug);
    let checkout = with_ordinary(bug);
    // Whether a seed provokes the bug can depend on the version of Python. The first one that does decides.
    for seed in 1..=10 {
        checkout.output(&format!("{TEST} {options} --seed {seed}"));
        if has_done_harm(&checkout) {
            return checkout.assert_verdicts("invalid", &[checker]);
        }
    }
    panic!("the bug has never done harm");
}

#[apply(case)]
fn a_client_waits_for_a_leader_however_long_it_is_cut_off() {
    let checkout = with_ordinary("ack-by-index");
    checkout.write_steps(3, "wait 1; partition leader; wait 12; heal; wait 2");
    checkout.run(1, &format!("{TEST} --seed 1 --rate 10 --scenario ./steps.toml"));
    checkout.assert_verdicts("invalid", &["lost-writes"]);
}

#[apply(case)]
fn a_slowed_node_stays_paused() {
    let checkout = with_ordinary("correct");
    checkout.write_steps(3, "wait 1; slow:percent=90 n2; wait 1; pause n2; wait 3; heal; wait 1");
    checkout.run(0, &format!("{TEST} --seed 1 --rate 20 --scenario ./steps.toml"));
    let heals = checkout.events("fault").into_iter().filter(|event| event["action"] == "heal");
    assert_eq!(heals.filter(|heal| heal.to_string().contains("0 ticks of CPU time while paused")).count(), 1);
}

#[apply(case)]
fn the_store_survives_a_failed_sync_and_a_power_loss() {
    let checkout = with_ordinary("correct");
    let failed_sync = "fsync-error:nth=1:pages=clean:path=*:times=0 n1; wait 4; heal; until recovered";
    checkout.write_steps(3, &format!("wait 1; {failed_sync}; wait 1; power-loss:mode=ext4 n1; wait 1"));
    checkout.run(0, &format!("{TEST} --seed 1 --rate 40 --scenario ./steps.toml"));
}

#[apply(case)]
fn the_store_survives_a_write_with_a_hole() {
    let checkout = with_ordinary("correct");
    let torn = "torn-write:mode=ext4:nth=1:survive_percent=50:unit=sector n1";
    checkout.write_steps(3, &format!("partition-refuse n1; wait 1.6; {torn}; heal 1; until injected"));
    checkout.append("steps.toml", "repeat = 4");
    checkout.run(0, &format!("{TEST} --seed 1 --rate 50 --scenario ./steps.toml"));
}

#[apply(case)]
fn a_read_back_gets_every_written_key_from_the_leader() {
    let checkout = with_ordinary("correct");
    checkout.write_steps(3, "wait 3; partition follower; until read-back; wait 0.1");
    checkout.run(0, &format!("{TEST} --seed 1 --workload fresh-register --scenario ./steps.toml"));
    let record = RecordedRun::read(&checkout.path("results/latest"));
    let partition = &record.injections()[0];
    let mut written = BTreeSet::new();
    let mut read = BTreeSet::new();
    for operation in record.0.history.operations() {
        if is_write(operation) && operation.invoked_at < partition.began {
            written.insert(operation.op.key());
        } else if operation.op.is_read()
            && operation.returned().is_some_and(|at| (partition.began..partition.period.end).contains(&at))
        {
            read.insert(operation.op.key());
        }
    }
    assert!(written.len() > 5 && written.is_subset(&read), "{written:?} {read:?}");
    // Nothing has needed the followers since.
    assert_eq!(checkout.finding("recovery")["opportunities"], 1);
}

#[apply(case)]
fn the_final_reads_ask_every_follower_for_every_key() {
    let checkout = with_ordinary("follower-denies-old-key");
    checkout.write_steps(3, "wait 3");
    checkout.run(1, &format!("{TEST} --seed 1 --workload fresh-register --scenario ./steps.toml"));
    checkout.assert_verdicts("invalid", &["linearizable"]);

    let history = RecordedRun::read(&checkout.path("results/latest")).0.history;
    let began = history.stage_start(RunStage::FinalReads).expect("final reads");
    let answering: BTreeSet<_> = history
        .operations()
        .iter()
        .filter(|read| read.invoked_at >= began && read.reason().is_none() && read.node == read.first_node)
        .map(|read| read.first_node)
        .collect();
    assert_eq!(answering.len(), 3, "each node has answered a read itself");
}

const SUITE: &str = "suite pre-vote --system kv.toml --mode stepped --jobs 1 --shrink-budget 0";
/// The ways to describe the store, from the least evidence to the most.
const FORMS: [&str; 4] = ["status", "three-patterns", "four-patterns", "five-patterns"];

/// `pre_vote.rs` runs the suite with three patterns, on a store that costs less.
#[apply(case)]
#[each(["status", "five-patterns"])]
fn the_correct_store_passes_the_suite(form: &str) {
    with_described_ordinary("correct", form).run(0, SUITE);
}

/// The bugs that break a rule of the suite, each with the entry of that rule.
const RULE_BREAKERS: [(&str, &str); 8] = [
    ("skips-pre-vote", "isolated-node"),
    ("pre-vote-raises-term", "isolated-node"),
    ("grants-despite-leader", "isolated-node"),
    ("leader-grants", "asked-leader"),
    ("never-rejoins", "higher-term"),
    ("no-check-quorum", "check-quorum"),
    ("read-after-step-down", "leader-returns"),
    ("old-leader-skips-pre-vote", "successor-stays"),
];

#[apply(case)]
#[each(RULE_BREAKERS.map(|(bug, _)| bug))]
fn a_rule_that_a_bug_breaks_holds_in_no_form_of_description(bug: &str) {
    let (_, entry) = RULE_BREAKERS.iter().find(|(known, _)| *known == bug).expect(bug);
    let mut states = BTreeMap::<String, Vec<Json>>::new();
    for form in FORMS {
        // A node that the bug makes campaign can block its status, and the test is then not staged.
        let checkout = with_described_ordinary(bug, form);
        let text = checkout.output(&format!("{SUITE} {entry}"));
        let summary = checkout.read_json("results/latest/summary.json");
        assert_ne!(summary["verdict"], "valid", "{text}");
        for rule in summary["cases"][0]["tests"].as_array().expect("a list") {
            states.entry(rule["rule"].to_string()).or_default().push(rule["state"].clone());
        }
    }
    states.retain(|_, states| states.contains(&"failed".into()));
    assert!(!states.is_empty() && states.values().flatten().all(|state| state != "passed"), "{states:?}");
}
