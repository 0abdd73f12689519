//! Network faults on one port, on the links of the clients, and on top of each other.

use nemesis::faults::Needs;
use serde_json::json;
use test_runner::{require, require_program};

use crate::support::{Checkout, QUICK, assert_contains, with_bundled};

const TEST: &str = "test --seed 1 --rate 20 --workload set --scenario ./steps.toml";

/// Each heal leaves another fault on the same links in force.
pub(crate) const OVERLAPPING: &str = "wait 1; reset-connections:port=2380 n1; heal; \
    slow = delay:port=2380 n1; port = partition-refuse:port=2380 n1; whole = partition n1; heal port; wait 1; heal whole; \
    delay n1; heal slow; partition:port=2379 n2->clients; wait 2";

/// Performs a stepped run of correct raft-kv, which must be valid and prove each fault.
#[track_caller]
fn survives(steps: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, steps);
    checkout.run(0, QUICK);
    checkout.proven_effects();
    checkout
}

#[apply(case)]
fn a_fault_on_the_port_of_the_peers_is_judged_like_one_on_their_links() {
    let checkout = survives("wait 1; partition:port=2380 leader; wait 3");
    assert_eq!(checkout.finding("availability")["checked"]["failovers"], 1);
}

#[apply(case)]
fn neither_a_port_nor_a_link_to_the_clients_excuses_a_leader_without_a_quorum() {
    let checkout = survives("wait 2; delay:delay_ms=60 all<->clients; partition:port=2380 leader; wait 8");
    checkout.run(1, &format!("{QUICK} --bug no-check-quorum"));
    assert_eq!(checkout.violations("check-quorum"), ["leader-without-a-quorum"]);
}

#[apply(case)]
fn a_port_that_the_links_do_not_use_proves_nothing() {
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition:port=2379 n1; wait 1");
    assert_contains(&checkout.run(2, TEST), &["no data on port 2379"]);
}

#[apply(case)]
fn faults_on_a_port_and_on_its_whole_link_overlap() {
    survives(OVERLAPPING);
}

#[apply(case)]
fn faults_on_a_port_and_on_its_whole_link_overlap_in_real_time() {
    let checkout = Checkout::new();
    checkout.write_steps(3, OVERLAPPING);
    checkout.run(0, &format!("{TEST} --mode real-time"));
    checkout.proven_effects();
}

#[apply(case)]
fn a_cut_of_one_of_two_ports_leaves_the_other_open() {
    require(Needs::Packets);
    require_program("python3");
    let checkout = with_bundled("quorum");
    // Each node also sends datagrams to n1, from a port that it has bound.
    let gossip = "import socket, time\ns = socket.socket(type=socket.SOCK_DGRAM)\ns.bind(('', 7946))\n\
              while True: s.sendto(b'alive', ('n1', 7946)); time.sleep(0.1)";
    checkout.append("mine.toml", &format!("[processes.gossip]\ncommand = ['python3', '-c', {gossip:?}]"));
    checkout.write_steps(3, "wait 2; partition:port=7946 all<->all; until 20 answers; wait 4");
    checkout.run(0, &format!("{TEST} --system mine.toml --mode real-time"));
    let effects = checkout.proven_effects();
    assert!(effects[0]["cut"].is_null() && effects[0]["impaired_links"].is_array(), "{effects:?}");
}

#[apply(case)]
fn a_bad_link_to_the_clients_is_no_outage() {
    let checkout = survives(
        "wait 1; reset-connections n1<->clients; heal; \
         partition n1->clients; delay:delay_ms=9000 clients->n2+n3; wait 8s; heal; wait 3",
    );
    let effects = checkout.proven_effects();
    assert_eq!(effects[..2], [json!({"impaired_clients": ["n1"]}), json!({"unreachable": ["n1"]})]);
    assert!(!checkout.events("info").is_empty());
}

#[apply(case)]
fn a_delay_on_a_cut_link_is_proven_when_the_cut_is_healed() {
    survives("partition n3; delay:delay_ms=30 n3; heal 1; wait 4");
}

#[apply(case)]
fn what_a_leader_has_sent_before_its_power_loss_does_not_wait_for_its_restart() {
    require(Needs::Disks);
    let checkout = survives(
        "delay:delay_ms=100:jitter_ms=0:direction=out leader; wait 1; power-loss leader; wait 3; heal; wait 1",
    );
    let loss = &checkout.events_of("power-loss")[0];
    let header = &checkout.read_json_lines("results/latest/history.jsonl")[0];
    let lost_at = header["origin_ns"].as_u64().expect("a time") + loss["time"].as_u64().expect("a time");
    let is_soon_after = |at| (lost_at + 1_000_000..lost_at + 200_000_000).contains(&at);
    let mut deliveries = checkout.read_json_lines("results/latest/steps.jsonl");
    deliveries.retain(|step| step["from"] == loss["nodes"][0]);
    assert!(deliveries.iter().any(|step| step["at_ns"].as_u64().is_some_and(is_soon_after)));
}
