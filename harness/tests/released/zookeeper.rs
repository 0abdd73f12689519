//! Unmodified ZooKeeper, with the Java of this machine.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use nix::sys::signal::Signal;

use crate::support::{Checkout, assert_contains, finish, send};

/// The recovery limit is high, because Java starts slowly.
const TEST: &str = "test --system zookeeper --nodes 3 --seed 1 --recovery-limit 90";

#[apply(case)]
fn zookeeper_survives_the_loss_of_its_leader() {
    let checkout = Checkout::new().with_downloads();
    // The time limit allows only one kill: version 3.8.0 loses acknowledged writes if a second kill occurs
    // while a follower is being synchronized.
    let report = checkout.json(0, &format!("{TEST} --faults kill:leader --time-limit 5 --rate 50"));
    checkout.assert_verdicts("valid", &["linearizable", "election-safety"]);
    assert!(report["leader_changes"].as_u64() >= Some(1), "{report}");
}

/// The workload makes some elected clients stop sending heartbeats, so their sessions expire without any
/// fault.
#[apply(case)]
fn client_elections_are_valid_although_a_deposed_client_may_still_believe_it_leads() {
    let checkout = Checkout::new().with_downloads();
    checkout.run(0, &format!("{TEST} --workload election --faults none --time-limit 12"));
    assert!(checkout.events("ok").iter().any(|event| event["reply"] == "deposed"));
}

#[apply(case)]
fn nodes_of_harness_up_answer_the_zookeeper_protocol() {
    let checkout = Checkout::new().with_downloads();
    // Use a loopback address that no other process uses, so that all ports of this address are free.
    let pid = std::process::id();
    let listen = format!("127.{}.{}.{}:12379", 1 + pid / 62500 % 250, 1 + pid / 250 % 250, 1 + pid % 250);
    let mut up = checkout.start(&format!("up --system zookeeper --nodes 2 --listen {listen}"));
    let mut lines = BufReader::new(up.stdout.take().expect("it is piped")).lines();
    let stdout =
        lines.by_ref().map(|line| line.expect("it is text")).take_while(|line| !line.contains("Ctrl-C"));
    let stdout = stdout.collect::<Vec<_>>().join("\n");
    assert!(stdout.contains(&format!("n1       {listen}")) && stdout.contains("echo srvr"), "{stdout}");
    let mut node = TcpStream::connect(&listen).expect("the port of n1 is open");
    node.write_all(b"srvr").expect("it listens");
    let mut answer = String::new();
    // The node closes the connection after its response.
    node.read_to_string(&mut answer).expect("it answers");
    assert!(answer.contains("Mode: "), "{answer}");
    send(Signal::SIGINT, &up);
    finish(0, up);
}

#[apply(case)]
fn another_file_is_not_taken_for_zookeeper() {
    assert_contains(
        &Checkout::new().with_downloads().run(254, "test --system zookeeper --binary toy.py"),
        &["is not zookeeper"],
    );
}
