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
