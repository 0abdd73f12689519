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

/// `mine.toml` is raft-kv, whose node ends its Raft after its removal, and then runs the shell command
/// `then`. Its next start begins with `on_restart`.
fn with_removed_node(then: &str, on_restart: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let script = format!(
        "removed=$1; shift
        if [ -e $removed ]; then {on_restart}; rm $removed; fi
        harness raft-kv \"$@\" &
        until [ -e $removed ]; do sleep 0.5; done
        kill $!; {then}"
    );
    checkout.write("node.sh", &script);

    let start = "exec sh {here}/node.sh {shared}/{id}";
    checkout.write("mine.toml", &checkout.edited("slow-return.toml", "exec harness raft-kv", start));
    let request = r#"{ request = "POST /v3/cluster/member/remove", body = '{"ID":"{target_id}"}' }"#;
    let with_notice = format!("[{request}, {{ command = ['touch', '{{shared}}/{{target_id}}'] }}]");
    checkout.edit("mine.toml", request, &with_notice);
    checkout.write_steps(
        3,
        "wait 1; remove-member follower; until injected; wait 4; heal; until healed within 60",
    );
    checkout
}

#[apply(case)]
#[each(["exit 0", "sleep 9999"])]
fn a_removed_node_may_exit_or_stop(then: &str) {
    let checkout = with_removed_node(then, "true");
    checkout.run(0, &format!("{QUICK} --system mine.toml"));
    checkout.proven_effects();
}

#[apply(case)]
fn a_removed_node_must_be_able_to_start_again() {
    let checkout = with_removed_node("exit 0", "echo 'panic: not in the configuration' >&2; exit 2");
    checkout.run(1, &format!("{QUICK} --system mine.toml"));
    checkout.assert_verdicts("invalid", &["crashes"]);
}

#[apply(case)]
fn the_panic_of_a_removed_node_is_a_crash() {
    let checkout = with_removed_node("echo 'panic: removed all voters' >&2; exit 2", "true");
    checkout.run(1, &format!("{QUICK} --system mine.toml"));
    checkout.assert_verdicts("invalid", &["crashes"]);
}
