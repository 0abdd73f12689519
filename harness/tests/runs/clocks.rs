//! Clusters under clock faults.

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, QUICK, assert_contains, with_ordinary};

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

#[apply(case)]
fn an_election_timer_on_the_time_of_day_is_a_violation_unless_it_is_declared() {
    let checkout = with_ordinary("wall-clock");
    let test = "test --system kv.toml --nodes 3 --scenario time-steps-back --mode stepped --rate 5 --seed 1 \
        --unavailable-max 3s --election-timeout 500ms";
    assert_contains(&checkout.run(1, test), &["the time of day has stepped back"]);
    checkout.append("kv.toml", "[exceptions]\ntime-of-day = 'its election timer uses time.time()'");
    checkout.run(0, test);
    assert_eq!(checkout.events_of("clock-step")[0]["effect"]["only_time_of_day"], true);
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
