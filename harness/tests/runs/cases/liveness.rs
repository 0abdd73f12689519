//! Outages that a heal or an exception once hid, and faults or clients that were not what they seemed.

use serde_json::Value as Json;
use test_runner::{Needs, require};

use super::Checkout;

fn time(event: &Json, field: &str) -> u64 {
    event[field].as_u64().expect("a time")
}

/// Returns the injections and heals of one fault in the latest run.
fn records(checkout: &Checkout, fault: &str) -> Vec<Json> {
    checkout.events("fault").into_iter().filter(|event| event["fault"] == fault).collect()
}

#[track_caller]
fn assert_outage(checkout: &Checkout) {
    let finding = checkout.finding("availability");
    assert_eq!(finding["anomalies"][0]["kind"], "no-service-by-a-connected-majority", "{finding}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_leader_that_is_never_replaced_stays_cut_off_until_availability_fails() {
    require(Needs::Steps);
    let checkout = Checkout::new("no-failover");
    let test = "test --seed 1 --system no-failover.toml --mode stepped --nodes 3 --rate 50 --scenario ./kill-then-cut.toml";
    checkout.run(1, test);
    assert_outage(&checkout);
    let partition = records(&checkout, "partition");
    assert!(time(&partition[1], "began") - time(&partition[0], "time") > 3_600_000_000, "{partition:?}");
}

/// Without CheckQuorum, the heartbeats of a deaf leader prevent every election.
#[apply(case)]
fn random_faults_and_fixed_waits_last_until_the_failover_too() {
    let checkout = Checkout::without_python("deaf-leader");
    checkout.write("deaf.toml", "[deaf]\nsteps = \"partition-deaf leader\\nwait 2.1\"");
    for faults in ["--faults partition-deaf:leader", "--scenario ./deaf.toml"] {
        let test = format!("--nodes 3 --rate 20 --time-limit 8 {faults}");
        checkout.simulate(0, &test);
        assert!(checkout.finding("availability")["checked"]["failovers"].as_u64() > Some(0));
        checkout.simulate(1, &format!("{test} --bug no-check-quorum"));
        assert_outage(&checkout);
    }
}

#[apply(case)]
fn a_slight_delay_excuses_no_outage() {
    let checkout = Checkout::without_python("outage-under-delay");
    let test = "--rate 30 --scenario outage-under-delay.toml";
    checkout.simulate(0, test);
    checkout.simulate(1, &format!("{test} --check-quorum off"));
    assert_outage(&checkout);
    assert_eq!(records(&checkout, "delay")[0]["effect"]["packet_delay_ms"], 10);
}

#[apply(case)]
fn a_leader_that_reaches_only_a_learner_must_step_down() {
    let checkout = Checkout::without_python("leader-with-learner");
    let test = "--system black-box --nodes 4 --rate 10 \
                --scenario ./leader-stays-with-a-learner.toml";
    checkout.simulate(0, test);
    assert!(checkout.finding("check-quorum")["opportunities"].as_u64() > Some(0));
    checkout.simulate(1, &format!("{test} --bug no-check-quorum"));
    assert_eq!(checkout.finding("check-quorum")["anomalies"][0]["kind"], "leader-without-a-quorum");
}

#[apply(case)]
fn a_learner_must_catch_up() {
    let checkout = Checkout::without_python("learner-stays");
    let test = "--system black-box --nodes 3 --rate 10 \
                --snapshot-entries 2 --scenario ./learner-stays.toml";
    checkout.simulate(0, test);
    checkout.simulate(1, &format!("{test} --bug no-snapshot-for-laggard"));
    let finding = checkout.finding("replication");
    assert!(finding["summary"].to_string().contains("the learner"), "{finding}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_run_begins_when_its_clients_are_ready() {
    let checkout = Checkout::new("slow-client");
    checkout
        .run(0, "test --seed 1 --system slow-client.toml --nodes 1 --faults none --time-limit 2 --rate 20");
    // The program needs 3 s to start.
    let began = time(&checkout.events("phase")[0], "time");
    assert!(time(&checkout.events("ok")[0], "time") - began < 3_000_000_000);
}

#[apply(case)]
#[ignore = "second tier"]
fn a_removal_waits_for_the_heal_of_the_previous_one() {
    let checkout = Checkout::new("slow-return");
    checkout.edit("slow-return.toml", r#""5""#, r#""2""#);
    let removal = "remove-member follower\\nuntil injected\\nheal\\n";
    checkout.write("twice.toml", &format!("[twice]\nsteps = \"{removal}{removal}\""));
    checkout.run(0, "test --seed 1 --system slow-return.toml --nodes 3 --speed 1 --scenario ./twice.toml");
    let records = records(&checkout, "remove-member");
    assert_eq!(
        Vec::from_iter(records.iter().map(|record| &record["phase"])),
        ["inject", "heal", "inject", "heal"]
    );
    assert!(records.iter().all(|record| record["receipt"]["outcome"] == "installed"), "{records:?}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_disk_fault_counts_only_if_the_data_is_on_that_disk() {
    require(Needs::Disks);
    let checkout = Checkout::new("data-in-cwd");
    let steps = "wait 0.3\\nuntil 30 answers\\npower-loss all\\nuntil injected";
    checkout.write("power.toml", &format!("[power]\nnodes = [1]\nsteps = \"{steps}\""));
    let test = "test --seed 1 --nodes 1 --speed 1 --rate 50 --scenario ./power.toml --system";
    checkout.run(1, &format!("{test} data-in-cwd.toml"));
    checkout.write("elsewhere.toml", &(checkout.read("data-in-cwd.toml") + "node.directory = '{files}'"));
    let text = checkout.run(2, &format!("{test} elsewhere.toml"));
    assert!(text.contains("n1 stores nothing in {data}"), "{text}");
    assert_eq!(records(&checkout, "power-loss")[0]["receipt"]["outcome"], "indeterminate");
    checkout.run(1, &format!("{test} data-in-data.toml"));
    assert_eq!(records(&checkout, "power-loss")[0]["receipt"]["outcome"], "installed");
}
