//! Clusters under clock faults and with `--speed`.

use serde_json::Value as Json;
use test_runner::{Needs, require};

use crate::support::{Checkout, QUICK, assert_contains, with_toy};

#[apply(case)]
fn correct_raft_is_valid_under_clock_faults() {
    require(Needs::Clocks);
    let checkout = Checkout::new();
    let faults =
        ["clock-step:clock=both", "clock-rate:clock=both", "clock-freeze:clock=both", "clock-strobe"];
    let steps = faults.map(|fault| format!("{fault} one; until injected; wait 1; heal; until healed"));
    checkout.write_steps(3, &steps.join("; "));
    checkout.run(0, "test --seed 5 --rate 20 --workload set --scenario ./steps.toml");
    assert_eq!(checkout.proven_effects().len(), faults.len());
}

#[apply(case)]
fn election_timeouts_follow_the_clock_of_the_node() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    // A follower campaigns one to two election timeouts after the last heartbeat, by its own clock.
    for (rate_percent, expected_ms) in [(300, 30..220), (40, 680..1550)] {
        let skew = format!("clock-rate:clock=monotonic:rate_percent={rate_percent} followers");
        checkout.write_steps(3, &format!("{skew}; wait 2; kill leader; until successor within 20"));
        checkout.run(0, QUICK);
        let delay_ms = first_campaign_ms(&checkout);
        assert!(expected_ms.contains(&delay_ms), "{delay_ms} ms at {rate_percent} %");
    }
}

/// The time from the kill in the latest run until a node campaigned.
fn first_campaign_ms(checkout: &Checkout) -> u64 {
    let time = |field: &Json| field.as_u64().expect("a time");
    let header = &checkout.read_json_lines("results/latest/history.jsonl")[0];
    let killed_at = time(&header["origin_ns"]) + time(&checkout.events_of("kill")[0]["time"]);
    let mut delays_ns = Vec::new();
    for trace in checkout.find("results/latest", "trace.jsonl") {
        for event in checkout.read_json_lines(&trace) {
            if event["role"].as_str().is_some_and(|role| role.contains("candidate")) {
                delays_ns.extend(time(&event["at"]).checked_sub(killed_at));
            }
        }
    }
    delays_ns.iter().min().expect("a campaign") / 1_000_000
}

#[apply(case)]
fn clocks_become_fast_only_after_the_boot() {
    require(Needs::Clocks);
    // `times` shows the real time, and load can only make a sleep longer.
    let script = "began = os.times().elapsed\ntime.sleep(0.5)\nassert os.times().elapsed - began > 0.4
threading.Timer(30, lambda: open(sys.argv[1] + '/later', 'w')).start()";
    let checkout = with_toy("", script);
    checkout.run(0, "test --system mine.toml --nodes 1 --faults none --speed 20 --time-limit 60 --rate 50");
    assert!(checkout.path("results/latest/nodes/shared/later").exists());
}

#[apply(case)]
fn a_fault_on_the_leader_waits_for_its_successor_on_fast_clocks() {
    require(Needs::Clocks);
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition leader; until successor within 200; until 20 answers within 200");
    let report = checkout.json(
        0,
        "test --system black-box --speed 3 --seed 1 --workload set --rate 30 --scenario ./steps.toml",
    );
    assert!(report["leader_changes"].as_u64() >= Some(1), "{report}");
    assert_contains(&checkout.read("results/latest/history.jsonl"), &["successor, after"]);
    assert_eq!(checkout.plans("results")[0].speed(), 3);
}

/// A node with fast clocks ends a lease early by the clock of the history, for example, which would look like a violation.
#[apply(case)]
fn fast_clocks_never_loosen_a_limit_in_real_time() {
    require(Needs::Clocks);
    let checkout = Checkout::new();
    for (options, error) in [
        ("--consistency stale-ms=100", "real time"),
        ("--unavailable-max 2s", "real time"),
        ("--system black-box --workload lease", "renew leases in real time"),
        ("--system black-box --workload leased-lock", "renew leases in real time"),
    ] {
        assert_contains(&checkout.run(254, &format!("test --speed 2 {options}")), &[error]);
    }
}
