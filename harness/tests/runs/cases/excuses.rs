//! A fault excuses only what it can cause, and a run that has not done what its scenario says is not valid.

use test_runner::{Needs, require};

use super::Checkout;

/// Returns a checkout whose `mine.toml` is a scenario for three nodes.
fn with_scenario(name: &str, steps: &str) -> Checkout {
    let checkout = Checkout::without_python(name);
    checkout.write("mine.toml", &format!("[mine]\nnodes = [3]\nsteps = {:?}", steps.replace("; ", "\n")));
    checkout
}

const STEPPED: &str = "test --system black-box --seed 2 --mode stepped --rate 10 --scenario mine.toml";

#[apply(case)]
fn a_healed_hold_does_not_excuse_a_leader_without_a_quorum() {
    require(Needs::Steps);
    let checkout =
        with_scenario("after-hold", "hold n1->n2; heal; wait 2; partition leader; wait 6; heal; wait 1");
    checkout.run(1, &format!("{STEPPED} --bug no-check-quorum"));
    assert_eq!(checkout.finding("check-quorum")["verdict"], "invalid");
}

#[apply(case)]
fn a_small_step_of_the_time_of_day_does_not_excuse_a_long_outage() {
    let checkout = Checkout::without_python("outage-under-clock-step");
    checkout.simulate(1, "--rate 30 --scenario outage-under-clock-step.toml --check-quorum off");
    assert_eq!(checkout.finding("availability")["verdict"], "invalid");
    checkout.simulate(0, "--rate 30 --scenario outage-under-clock-step.toml");
}

#[apply(case)]
fn a_wait_may_expire_only_if_it_is_optional() {
    let checkout = with_scenario("expired", "partition follower; until leader within 2");
    checkout.simulate(2, "--rate 30 --scenario mine.toml");
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "not-exercised");
    checkout.edit("mine.toml", "until", "optional until");
    checkout.simulate(0, "--rate 30 --scenario mine.toml");
    assert_eq!(checkout.finding("coverage")["exceptions"]["optional-step"], 1);
}

#[apply(case)]
fn an_empty_scenario_and_an_optional_wait_are_errors() {
    for (steps, message) in
        [("; # nothing", "`steps` of the scenario is empty"), ("optional wait 1", "`until`")]
    {
        let text = with_scenario("empty", steps).run(254, "test --scenario mine.toml");
        assert!(text.contains(message), "{text}");
    }
}

#[apply(case)]
fn a_write_is_a_failover_only_after_the_loss_of_the_leader() {
    for (target, failovers) in [("follower", 0), ("leader", 1)] {
        let checkout = with_scenario("served", &format!("partition {target}; until served; heal; wait 2"));
        checkout.simulate(0, "--rate 30 --scenario mine.toml");
        assert_eq!(checkout.finding("availability")["checked"]["failovers"].as_u64().unwrap_or(0), failovers);
    }
}

#[apply(case)]
fn an_election_that_the_chosen_node_loses_is_unknown() {
    require(Needs::Steps);
    let steps = "hold all; deliver all; elect n1; deliver all; write 3 at n1; deliver n1<->n3; elect n2 by n3; heal; wait 4";
    let text = with_scenario("wrong-winner", steps).run(2, STEPPED);
    assert!(text.contains("`elect n2 by n3`"), "{text}");
}

#[apply(case)]
#[ignore = "second tier"]
fn each_move_draws_its_nodes_anew() {
    require(Needs::Steps);
    let checkout = with_scenario(
        "elect-one",
        &format!("hold all; {}heal; wait 2", "deliver all; elect one; ".repeat(6)),
    );
    checkout.run(0, STEPPED);
    let wins = |node| {
        checkout.read(&format!("results/latest/nodes/{node}/stderr.log")).matches("became leader").count()
    };
    assert!(["n1", "n2", "n3"].map(wins).iter().all(|&wins| wins < 6));
}

#[apply(case)]
fn repeated_errors_of_a_healthy_cluster_must_be_declared() {
    require(Needs::Steps);
    let script = "import itertools\ncalls = itertools.count(1)\ntoy.refuses = lambda: next(calls) % 5 == 0";
    for (fields, status) in [("", 2), ("expected_errors = '^421 '", 0)] {
        let checkout = super::own_systems::with_toy("undeclared", fields, script);
        let text = checkout.run(status, "test --system mine.toml --mode stepped --seed 1 --nodes 1 --faults none --time-limit 2 --rate 30");
        assert_eq!(text.contains("expected_errors"), status == 2, "{text}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_delay_on_a_cut_link_is_proven_when_the_cut_is_healed() {
    require(Needs::Steps);
    let checkout = with_scenario("delay-behind-a-cut", "partition n3; delay:delay_ms=100 n3; heal 1; wait 4");
    checkout.run(0, STEPPED);
    assert!(checkout.events("fault").iter().all(|fault| fault["receipt"]["outcome"] == "installed"));
}

#[apply(case)]
fn what_a_leader_has_sent_before_its_power_loss_does_not_wait_for_its_restart() {
    require(Needs::Steps);
    require(Needs::Disks);
    let steps = "delay:delay_ms=300:jitter_ms=0:direction=out leader; wait 1; power-loss leader; wait 3; heal; wait 3";
    let checkout = with_scenario("power-in-flight", steps);
    checkout.run(0, STEPPED);
    let faults = checkout.events("fault");
    let loss = faults.iter().find(|event| event["fault"] == "power-loss").expect("it is recorded");
    let history = checkout.read("results/latest/history.jsonl");
    let parse = |line| serde_json::from_str::<serde_json::Value>(line).expect("JSON");
    let origin = parse(history.lines().next().expect("a header"))["origin_ns"].as_u64().expect("a time");
    let lost_at = origin + loss["time"].as_u64().expect("a time");
    let is_soon_after = |at| (lost_at + 1_000_000..lost_at + 400_000_000).contains(&at);
    let record = checkout.read("results/latest/steps.jsonl");
    let mut deliveries = record.lines().map(parse).filter(|step| step["from"] == loss["nodes"][0]);
    assert!(deliveries.any(|step| step["at_ns"].as_u64().is_some_and(is_soon_after)));
}
