//! What the lines of a scenario do, and how they decide the verdict. The nemesis of real runs executes them in the simulation.

use super::Checkout;

#[apply(case)]
fn a_missed_expectation_is_unknown_and_a_broken_assertion_is_invalid() {
    let checkout = Checkout::without_python("expectations");
    for (line, status, message) in [
        ("expect leader_change", 0, "leader_changes"),
        ("expect quorum_losses because the file says so", 2, "the file says so"),
        ("expect quorum_losses if pre-vote=off", 0, ""),
        ("assert leader_changes <= 0 if pre-vote=on", 1, "leader_changes was 1"),
        ("partition n1->n1", 2, "the same node"),
        ("pause all # The old leader is down.", 0, ""),
        ("kill n1\npause n1", 2, "pause took effect 0 times"),
        ("assert leader_changes >= 2", 1, "leader_changes was 1"),
    ] {
        let text = format!("[mine]\nsteps = '''kill leader\nuntil successor\nwait 3\n{line}'''");
        checkout.write("mine.toml", &text);
        let output = checkout.simulate(status, "--rate 30 --scenario mine.toml");
        assert!(output.contains(message), "{output}");
    }
}

#[apply(case)]
fn a_scenario_whose_expectations_the_system_cannot_show_is_not_valid() {
    let checkout = Checkout::without_python("unseen");
    checkout.write("mine.toml", "[mine]\nsteps = '''wait 1\nexpect appends'''");
    checkout.simulate(2, "--system black-box --rate 30 --scenario mine.toml");
    assert!(checkout.finding("bounds")["summary"].to_string().contains("appends"));
}

#[apply(case)]
fn a_sweep_crashes_at_successive_operations_and_then_needs_the_crashed_node() {
    let checkout = Checkout::without_python("crash-points");
    checkout.simulate(0, "--scenario crash-while-appending --rate 50");
    let history = checkout.read("results/latest/history.jsonl");
    let events = checkout.events("fault").into_iter();
    let injected = Vec::from_iter(
        events.filter(|event| event["phase"] == "inject" && event["receipt"]["outcome"] == "installed"),
    );
    assert_eq!(injected.len(), 8, "{injected:?}");
    for (pair, nth) in injected.chunks(2).zip(2..) {
        assert!(pair[0].to_string().contains(&format!("nth={nth}")), "{}", pair[0]);
        assert!(pair[1]["fault"] == "partition" && pair[1]["nodes"] != pair[0]["nodes"], "{pair:?}");
    }
    assert_eq!(history.matches("a write succeeded").count(), 4);
}

#[apply(case)]
fn the_rest_are_the_nodes_without_a_role_even_after_a_heal() {
    let checkout = Checkout::without_python("rest");
    checkout.simulate(0, "--scenario rest.toml --rate 20");
    let injected = checkout.events("fault").into_iter().filter(|event| event["phase"] == "inject");
    let mut nodes = Vec::from_iter(injected.map(|event| event["nodes"].to_string()));
    nodes.sort();
    assert_eq!(nodes, [r#"["n1"]"#, r#"["n2"]"#, r#"["n3"]"#]);
}
