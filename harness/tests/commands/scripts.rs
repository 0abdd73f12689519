//! What the lines of a scenario do, and how they decide the verdict. The nemesis of real runs executes them
//! in the simulation.

use serde_json::json;

use crate::support::{Checkout, assert_contains};

#[apply(case)]
fn a_missed_expectation_is_unknown_and_a_broken_assertion_is_invalid() {
    let checkout = Checkout::new();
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
        checkout.write_steps(3, &format!("kill leader; until successor; wait 3; {line}"));
        let output = checkout.simulate(status, "--rate 10 --scenario steps.toml");
        assert!(output.contains(message), "{output}");
    }
}

#[apply(case)]
fn a_scenario_whose_expectations_the_system_cannot_show_is_not_valid() {
    let checkout = Checkout::new();
    checkout.write("steps.toml", "[mine]\nsteps = '''wait 1\nexpect appends'''");
    checkout.simulate(2, "--system black-box --rate 10 --scenario steps.toml");
    assert!(checkout.finding("bounds")["summary"].to_string().contains("appends"));
}

#[apply(case)]
fn a_sweep_crashes_at_successive_operations_and_then_needs_the_crashed_node() {
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 0.3; crash-point leader; optional until injected within 1; bare-majority");
    checkout.append("steps.toml", "repeat = 4");
    checkout.simulate(0, "--scenario steps.toml --rate 50 --concurrency 10 --operation-timeout 2s");
    let events = checkout.events("fault").into_iter();
    let injected: Vec<_> = events
        .filter(|event| event["action"] == "inject" && event["receipt"]["outcome"] == "installed")
        .collect();
    assert_eq!(injected.len(), 8, "{injected:?}");
    for (pair, nth) in injected.chunks(2).zip(2..) {
        assert!(pair[0].to_string().contains(&format!("nth={nth}")), "{}", pair[0]);
        assert!(pair[1]["fault"] == "partition" && pair[1]["nodes"] != pair[0]["nodes"], "{pair:?}");
    }
    let waits = checkout.events("step").into_iter().filter(|event| {
        event["step"]["text"].as_str().is_some_and(|text| text.starts_with("optional until served"))
    });
    assert_eq!(waits.filter(|event| event["step"]["outcome"] == "done").count(), 4);
}

#[apply(case)]
fn the_rest_are_the_nodes_without_a_role_even_after_a_heal() {
    let checkout = Checkout::new();
    checkout.simulate(0, "--scenario rest.toml --rate 20");
    let injected = checkout.events("fault").into_iter().filter(|event| event["action"] == "inject");
    let mut nodes: Vec<_> = injected.map(|event| event["nodes"].to_string()).collect();
    nodes.sort();
    assert_eq!(nodes, [r#"["n1"]"#, r#"["n2"]"#, r#"["n3"]"#]);
}

#[apply(case)]
fn a_wait_may_expire_only_if_it_is_optional() {
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition follower; until leader within 2");
    checkout.simulate(2, "--rate 10 --scenario steps.toml");
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "not-exercised");
    checkout.edit("steps.toml", "until", "optional until");
    checkout.simulate(0, "--rate 10 --scenario steps.toml");
    assert_eq!(checkout.finding("coverage")["exceptions"]["optional-step"], 1);
}

#[apply(case)]
fn a_scenario_with_a_skipped_step_has_missed_its_aim() {
    let checkout = Checkout::new();
    // A node that is down cannot be killed again.
    checkout.write_steps(3, "wait 1; kill n3; wait 1; kill n3");
    checkout.simulate(2, "--rate 20 --scenario steps.toml");
    let doubt = &checkout.finding("coverage")["doubts"][0];
    assert!(doubt["reason"] == "not-exercised" && doubt.to_string().contains("needed 2"), "{doubt}");
}

#[apply(case)]
fn a_run_is_unknown_unless_its_history_proves_each_injection_and_each_heal() {
    const HISTORY: &str = "results/latest/history.jsonl";
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 1; kill n3; heal");
    checkout.simulate(0, "--rate 20 --scenario steps.toml");
    let history = checkout.read(HISTORY);
    let kills: Vec<_> =
        history.split_inclusive('\n').filter(|line| line.contains(r#""fault":"kill""#)).collect();
    let [injection, heal] = kills[..] else { panic!("{kills:?}") };

    checkout.edit(HISTORY, injection, &injection.replace("installed", "indeterminate"));
    assert_contains(&checkout.run(2, "check"), &["fault kill took effect 0 times"]);
    checkout.write(HISTORY, &history.replace(heal, ""));
    assert_contains(&checkout.run(2, "check"), &["was never healed"]);
}

#[apply(case)]
fn a_failed_probe_is_noise_unless_its_node_has_filled_the_disk_and_excuses_no_lost_write() {
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition leader; until successor; wait 1; heal");
    for (bug, sources, status, reason) in [
        ("", &["clock-probe"][..], 2, "failed-probe"),
        ("", &["filled-disk", "disk-probe"], 2, "unproven-heal"),
        ("", &["waitid"], 2, "unproven-heal"),
        ("--bug ack-before-commit", &["link-probe"], 1, "failed-probe"),
    ] {
        checkout.simulate(i32::from(status == 1), &format!("--rate 20 --scenario steps.toml {bug}"));
        let mut lines = checkout.read_json_lines("results/latest/history.jsonl");
        let heal = lines.iter_mut().find(|event| event["action"] == "heal").expect("it has a heal");
        let evidence: Vec<_> =
            sources.iter().map(|source| json!({ "source": source, "seen": "no" })).collect();
        heal["receipt"] = json!({ "outcome": "indeterminate", "evidence": evidence });
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        checkout.write("results/latest/history.jsonl", &text);

        checkout.run(status, "check results/latest");
        assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], reason);
    }
}

#[apply(case)]
fn a_heal_that_fails_excuses_no_earlier_outage() {
    let checkout = Checkout::new();
    checkout.write_steps(4, "remove-member follower; until injected; wait 1; kill leader; wait 15; heal");
    checkout.simulate(0, "--rate 20 --scenario steps.toml");

    // No write succeeds after the kill, and then the removed node does not return.
    let mut lines = checkout.read_json_lines("results/latest/history.jsonl");
    let time_of = |fault: &str, action: &str| {
        let event = lines.iter().find(|event| event["fault"] == fault && event["action"] == action);
        event.and_then(|event| event["time"].as_u64()).expect("the run has this event")
    };
    let outage = time_of("kill", "inject")..time_of("kill", "heal");
    for event in &mut lines {
        if event["type"] == "ok" && event["time"].as_u64().is_some_and(|time| outage.contains(&time)) {
            *event = json!({ "time": event["time"], "type": "fail", "process": event["process"], "reason": "lost" });
        } else if event["fault"] == "remove-member" && event["action"] == "heal" {
            event["receipt"] = json!({ "outcome": "indeterminate", "evidence": [] });
        }
    }
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    checkout.write("results/latest/history.jsonl", &text);
    checkout.run(1, "check results/latest");
    checkout.assert_verdicts("invalid", &["availability"]);
}
