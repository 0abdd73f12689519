//! Network faults on one port, and on the links of the clients.

use std::fs;

use serde_json::{Value as Json, json};
use test_runner::{Needs, require};

use super::Checkout;

const TEST: &str = "test --seed 1 --nodes 3 --rate 20";

/// Returns a checkout that also has the files of this bundled system.
pub(super) fn with_system(name: &str, system: &str) -> Checkout {
    require(Needs::Packets);
    let checkout = Checkout::new(name);
    let bundled = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster-under-test/systems/bundled");
    for file in fs::read_dir(format!("{bundled}/{system}")).expect(system) {
        let file = file.expect("an entry");
        if file.path().is_file() {
            fs::copy(file.path(), checkout.0.path().join(file.file_name())).expect("a temporary file");
        }
    }
    checkout
}

/// Runs a scenario with these steps, and returns the effects of its faults. All of them must have a proof.
#[track_caller]
pub(super) fn effects(checkout: &Checkout, status: i32, options: &str, steps: &[&str]) -> Vec<Json> {
    checkout.write("links.toml", &format!("[links]\nsteps = {:?}", steps.join("\n")));
    checkout.run(status, &format!("{TEST} --scenario ./links.toml {options}"));
    let mut effects = Vec::new();
    for record in checkout.events("fault") {
        assert_eq!(record["receipt"]["outcome"], "installed", "{record}");
        if record["phase"] == "inject" {
            effects.push(record["effect"].clone());
        }
    }
    effects
}

#[apply(case)]
fn a_fault_on_the_port_of_the_peers_is_judged_like_one_on_their_links() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("port");
    checkout.run(
        0,
        &format!(
            "{TEST} --mode stepped --time-limit 8 --faults partition:leader:port=2380,delay:leader:port=2380"
        ),
    );
    assert!(checkout.events("fault").iter().all(|record| record["receipt"]["outcome"] == "installed"));
    assert_eq!(checkout.finding("availability")["checked"]["failovers"], 1);
}

#[apply(case)]
#[ignore = "second tier"]
fn a_port_that_the_links_do_not_use_proves_nothing() {
    let checkout = Checkout::without_python("unused-port");
    let text = checkout.run(2, &format!("{TEST} --time-limit 4 --faults partition:leader:port=2379"));
    assert!(text.contains("no data on port 2379"), "{text}");
}

/// Each heal leaves another fault on the same links in force.
pub(super) const OVERLAPPING: &[&str] = &[
    "wait 1",
    "reset-connections:port=2380 n1",
    "heal",
    "slow = delay:port=2380 n1",
    "port = partition-refuse:port=2380 n1",
    "whole = partition n1",
    "heal port",
    "wait 1",
    "heal whole",
    "delay n1",
    "heal slow",
    "partition:port=2379 n2->clients",
    "wait 2",
];

#[apply(case)]
#[ignore = "second tier"]
fn faults_on_a_port_and_on_its_whole_link_overlap() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("overlapping-ports");
    for mode in ["--mode stepped", "--mode real-time"] {
        effects(&checkout, 0, mode, OVERLAPPING);
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_cut_of_one_of_two_ports_leaves_the_other_open() {
    let checkout = with_system("two-ports", "quorum");
    // Each node also sends datagrams to n1, from a port that it has bound.
    let gossip = "import socket, time\ns = socket.socket(type=socket.SOCK_DGRAM)\ns.bind(('', 7946))\n\
              while True: s.sendto(b'alive', ('n1', 7946)); time.sleep(0.1)";
    checkout.write(
        "gossip.toml",
        &format!(
            "{}\n[processes.gossip]\ncommand = ['python3', '-c', {gossip:?}]",
            checkout.read("quorum.toml")
        ),
    );
    let steps = ["wait 2", "partition:port=7946 all<->all", "until 60 answers", "wait 4"];
    let effects = effects(&checkout, 0, "--system gossip.toml --mode real-time --speed 1", &steps);
    assert!(effects[0]["cut"].is_null() && effects[0]["impaired_links"].is_array(), "{effects:?}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_bad_link_to_the_clients_is_no_outage() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("client-links");
    let steps = [
        "wait 1",
        "reset-connections n1<->clients",
        "heal",
        "partition n1->clients",
        "delay:delay_ms=9000 clients->n2+n3",
        "wait 14",
        "heal",
        "wait 3",
    ];
    let effects = effects(&checkout, 0, "--mode stepped", &steps);
    assert_eq!(effects[..2], [json!({"impaired_clients": ["n1"]}), json!({"unreachable": ["n1"]})]);
    assert!(!checkout.events("info").is_empty());
}

#[apply(case)]
#[ignore = "second tier"]
fn neither_a_port_nor_a_link_to_the_clients_excuses_a_leader_without_a_quorum() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("no-excuse");
    let steps = ["wait 2", "delay:delay_ms=200 all<->clients", "partition:port=2380 leader", "wait 8"];
    effects(&checkout, 0, "--mode stepped", &steps);
    effects(&checkout, 1, "--mode stepped --bug no-check-quorum", &steps);
    assert_eq!(checkout.finding("check-quorum")["anomalies"][0]["kind"], "leader-without-a-quorum");
}
