//! Nodes that return with their names at new addresses.

use nemesis::faults::Needs;
use test_runner::{require, require_program};

use crate::support::{Checkout, with_bundled};

const TEST: &str = "test --system ./mine.toml --seed 1 --rate 20 --mode real-time --scenario ./steps.toml";

/// Returns a store that resolves a name for each connection, and a scenario that moves n2 and n3. n1 needs
/// one of them for a quorum.
fn with_moving_replicas() -> Checkout {
    require(Needs::Packets);
    require_program("python3");
    let checkout = with_bundled("quorum");
    checkout.edit("mine.toml", "[node]", "[node]\nmember = '{node}'");
    checkout.write_steps(3, "until 20 answers; new-address:ttl_ms=0 n2+n3; heal; optional until 20 answers");
    checkout
}

#[apply(case)]
fn the_old_address_of_a_node_is_dead_and_its_name_leads_to_the_new_one() {
    let checkout = with_moving_replicas();
    checkout.run(0, TEST);
    checkout.proven_effects();
    let faults = checkout.events("fault");
    let evidence = faults[0]["receipt"]["evidence"].as_array().expect("a list");
    for (subject, seen) in [("n1→10.77.0.2", "did not arrive"), ("n1→10.77.1.2", "arrived")] {
        assert!(evidence.iter().any(|one| one["subject"] == subject && one["seen"] == seen), "{evidence:?}");
    }
}

#[apply(case)]
fn a_server_that_resolves_its_peers_only_once_does_not_recover() {
    let checkout = with_moving_replicas();
    checkout.edit(
        "quorum.py",
        "\nW, R =",
        "\nMEMBERS = [rpc.socket.gethostbyname(name) for name in MEMBERS]\nW, R =",
    );
    checkout.run(1, &format!("{TEST} --recovery-limit 8"));
    let finding = checkout.finding("recovery");
    assert!(finding["summary"].to_string().contains("n1 served 0"), "{finding}");
    // An ordinary restart does not show this bug.
    checkout.edit("steps.toml", "new-address:ttl_ms=0", "kill");
    checkout.run(0, TEST);
}
