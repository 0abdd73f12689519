//! Nodes that return with their names at new addresses.

use super::Checkout;
use super::links::{effects, with_system};

/// Moves n2 and n3 of a store that resolves a name for each connection. n1 needs one of them for a quorum.
#[track_caller]
fn move_two_replicas(checkout: &Checkout, status: i32, options: &str) {
    checkout.edit("quorum.toml", "[node]", "[node]\nmember = '{node}'");
    let options = format!("--system ./quorum.toml --mode real-time --speed 1 {options}");
    effects(
        checkout,
        status,
        &options,
        &["until 20 answers", "new-address:ttl_ms=0 n2+n3", "heal", "optional until 20 answers"],
    );
}

#[apply(case)]
fn the_old_address_of_a_node_is_dead_and_its_name_leads_to_the_new_one() {
    let checkout = with_system("new-address", "quorum");
    move_two_replicas(&checkout, 0, "");
    let faults = checkout.events("fault");
    let evidence = faults[0]["receipt"]["evidence"].as_array().expect("a list");
    for (subject, seen) in [("n1→10.77.0.2", "did not arrive"), ("n1→10.77.1.2", "arrived")] {
        assert!(evidence.iter().any(|one| one["subject"] == subject && one["seen"] == seen), "{evidence:?}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_server_that_resolves_its_peers_only_once_does_not_recover() {
    let checkout = with_system("resolves-once", "quorum");
    checkout.edit(
        "quorum.py",
        "\nW, R =",
        "\nMEMBERS = [rpc.socket.gethostbyname(name) for name in MEMBERS]\nW, R =",
    );
    move_two_replicas(&checkout, 1, "--recovery-limit 8");
    let finding = checkout.finding("recovery");
    assert!(finding["summary"].to_string().contains("n1 served 0"), "{finding}");
    // An ordinary restart does not show this bug.
    checkout.edit("links.toml", "new-address:ttl_ms=0", "kill");
    checkout
        .run(0, "test --seed 1 --nodes 3 --rate 20 --system ./quorum.toml --speed 1 --scenario ./links.toml");
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn etcd_with_host_names_survives_new_addresses() {
    crate::common::fetch("etcd");
    let checkout = with_system("etcd-names", "etcd");
    checkout.edit(
        "etcd.toml",
        r#"advertise-peer-urls", "http://{address}"#,
        r#"advertise-peer-urls", "http://{node}"#,
    );
    checkout.edit("etcd.toml", "{node}=http://{address}", "{node}=http://{node}");
    let mut steps = Vec::new();
    for fault in ["new-address leader", "new-address followers", "new-address all"] {
        steps.extend(["wait 1", fault, "heal", "until healed", "until caught-up within 30"]);
    }
    effects(&checkout, 0, "--system ./etcd.toml --mode real-time --speed 1", &steps);
}
