//! A stepped machine gives a program what Linux gives it, and no more.

use std::process::Command;
use std::time::UNIX_EPOCH;

use serde_json::Value as Json;
use test_runner::{Needs, require};

use super::Checkout;
use super::clocks::with_script;
use super::stepped::ALONE;

const ELECTION: &str = "test --system election.toml --mode stepped --seed 1 --nodes 3 --rate 20";

fn with_disk_fault(name: &str, fault: &str) -> Checkout {
    require(Needs::Steps);
    require(Needs::Disks);
    let checkout = Checkout::new(name);
    checkout.write("mine.toml", &format!("[mine]\nsteps = \"wait 1\\n{fault}\\nwait 3\\nheal\\nwait 2\""));
    checkout
}

#[apply(case)]
fn probes_see_the_same_natively_and_stepped_on_any_date() {
    require(Needs::Steps);
    let checkout = with_script("probes", "print(int(time.time()))\nimport probes");
    let native = Command::new("python3").arg("probes.py").current_dir(checkout.path("")).output();
    let native = String::from_utf8(native.expect("Python starts").stdout).expect("text");
    assert!(native.contains("True") && !native.contains("False"), "{native}");

    let today = UNIX_EPOCH.elapsed().expect("it is later").as_secs();
    checkout.run(0, ALONE);
    let mut plan: Json = serde_json::from_str(&checkout.read("results/latest/plan.json")).expect("JSON");
    // A certificate that was issued just before the run is valid in it.
    assert!(plan["date"].as_u64() >= Some(today));
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log"), format!("{}\n{native}", plan["date"]));

    plan["date"] = 1_000_000_000.into();
    checkout.write("plan.json", &plan.to_string());
    checkout.run(0, "test --plan plan.json --allow-programs");
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log"), format!("1000000000\n{native}"));
}

#[apply(case)]
fn nodes_that_seed_their_timeouts_from_the_clock_elect_a_leader() {
    require(Needs::Steps);
    Checkout::new("clock-seed")
        .run(0, &format!("{ELECTION} --scenario leader-cut-off --param variant=clock-seed"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_crash_with_a_dirty_shared_mapping_does_not_freeze_the_run() {
    let checkout = with_disk_fault("mapped", "disk-crash:operation=fsync:nth=1:unsynced=lost n1");
    let began = std::time::Instant::now();
    checkout.run(0, &format!("{ELECTION} --scenario mine.toml --param variant=mapped"));
    // Only real time shows the freeze. It would last a minute, and the run takes about three seconds.
    assert!(began.elapsed().as_secs() < 60);
}

#[apply(case)]
#[ignore = "second tier"]
fn only_a_description_can_have_an_unsynced_id_saved() {
    let checkout = with_disk_fault("unsynced-id", "power-loss all");
    let test = format!("{ELECTION} --scenario mine.toml --param variant=unsynced-id");
    checkout.run(1, &test);
    assert_eq!(checkout.events("death")[0]["cause"], "the file id is damaged");
    let [failure] = &checkout.symptoms("results/latest")[..] else {
        panic!("the outage follows from the deaths")
    };
    assert!(failure[0]["story"][0].to_string().contains("mentions: data/id"), "{failure:?}");
    // The first process has logged its roles into the same file.
    assert!(!checkout.events("death")[0]["log"].to_string().contains("became"));

    checkout.edit("election.toml", "node.command", "node.sync_after_boot = true\nnode.command");
    checkout.run(0, &test);
    assert!(checkout.events("fault")[0]["receipt"].to_string().contains("sync_after_boot"));
}

#[apply(case)]
#[ignore = "second tier"]
fn what_the_harness_has_written_survives_a_power_loss() {
    let checkout = with_disk_fault("own-files", "power-loss:mode=strict all");
    checkout.edit("election.toml", "node.command", "node.initial_files.'a/b/c/key' = 'secret'\nnode.command");
    checkout.run(0, &format!("{ELECTION} --scenario mine.toml"));
    assert_eq!(checkout.events("fault")[0]["effect"]["lost_unsynced"], Json::Null);
}
