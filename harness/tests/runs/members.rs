//! Changes of the members and transfers of the leadership, through the actions of a description.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, QUICK, assert_contains, column, with_bundled};

#[apply(case)]
fn the_actions_of_a_description_work_under_other_faults() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let steps = "partition @away; remove-member:stay=learner follower; until injected; wait 1; heal 2; \
        until 4 member_changes within 10; wait 1; transfer-leadership:expect=abandoned leader->@away; wait 1; heal 3; wait 2";
    checkout.write_steps(5, steps);
    checkout.append("steps.toml", "roles.away = 'follower'");
    checkout.run(0, QUICK);
    checkout.proven_effects();
    let promotion = &checkout.events_of("remove-member")[1];
    let healed_at = checkout.events_of("partition")[1]["time"].as_u64().expect("a time");
    assert!(promotion["time"].as_u64().expect("a time") < healed_at);
    assert_contains(&promotion.to_string(), &["n1 n2 n3 n4 n5"]);
    assert_contains(&checkout.events_of("transfer-leadership")[0].to_string(), &["expect=abandoned"]);
}

#[apply(case)]
fn a_removal_waits_for_the_heal_of_the_previous_one() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, &"remove-member follower; until injected; heal; ".repeat(2));
    checkout.run(0, &format!("{QUICK} --system slow-return.toml"));
    checkout.proven_effects();
    assert_eq!(
        column(&checkout.events_of("remove-member").into(), "action"),
        ["inject", "heal", "inject", "heal"]
    );
}

#[apply(case)]
fn a_scenario_with_a_learner_is_refused_for_a_system_without_learners() {
    let checkout = with_bundled("black-box");
    checkout.edit("mine.toml", "\npromote =", "\n#");
    checkout.write_steps(4, "remove-member:stay=learner follower; until injected");
    let text = checkout.run(254, "test --system mine.toml --scenario steps.toml");
    assert_contains(&text, &["cannot promote a learner"]);
}
