//! `harness replay --until` stops where it was asked to, and leaves the nodes to a debugger.

use std::fs;

use crate::support::frozen::Frozen;
use crate::support::{Checkout, QUICK, assert_contains, require_exactness, wait_for, with_journal};

/// Requires what a debugger needs: all threads of the node are stopped, and none is traced.
fn assert_released(frozen: &Frozen, node: &str) {
    for thread in fs::read_dir(format!("/proc/{}/task", frozen.pid(node))).expect("the node is alive") {
        let path = thread.expect("a thread").path().join("status");
        let status = || fs::read_to_string(&path).expect("the thread is alive");
        assert_contains(&status(), &["TracerPid:\t0\n"]);
        wait_for("a stopped thread", || status().contains("T (stopped)"));
    }
}

#[apply(case)]
fn a_replay_stops_after_a_step_or_a_millisecond_and_releases_even_a_paused_node() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 1; pause n2; wait 1; kill n3; wait 1; heal; wait 2");
    checkout.run(0, QUICK);

    let frozen = Frozen::start(checkout.command("replay --until 40"));
    assert_contains(&frozen.screen, &["after step 40\n", "the same run as the record"]);
    let steps = checkout.read_json_lines("results/replay/latest/steps.jsonl");
    assert_eq!(steps.last().expect("a step")["number"], 40);
    frozen.end();

    // The event of that very millisecond has happened.
    let killed_ms = checkout.events_of("kill")[0]["time"].as_u64().expect("a time") / 1_000_000;
    let frozen = Frozen::start(checkout.command(&format!("replay --until {killed_ms}ms")));
    assert_contains(&frozen.screen, &["the same run as the record"]);
    assert_eq!(frozen.words("n3")[0], "down");
    assert_released(&frozen, "n1");
    assert_released(&frozen, "n2");
    assert!(checkout.path(frozen.words("n1")[3]).join("stderr.log").exists());
    let program = format!("/proc/{}/exe", frozen.pid("n1"));
    frozen.end();
    wait_for("the end of the node", || fs::read_link(&program).is_err());

    assert_contains(&checkout.run(254, "replay --until violation"), &["no violation"]);
    assert_contains(&checkout.run(254, "replay --until 99s"), &["and ends at"]);
}

#[apply(case)]
fn a_lone_history_stops_before_a_crash_while_the_node_is_alive() {
    require_exactness();
    let checkout = with_journal("kill n1; heal; wait 3");
    checkout.write("build", "crash-at-a-loss");
    checkout.run(1, "test --system ./journal.toml --scenario ./steps.toml --seed 1 --recovery-limit 1");
    let noticed_s = checkout.events("unexpected-exit")[0]["time"].as_f64().expect("a time") / 1e9;
    checkout.write("bug.jsonl", &checkout.read("results/latest/history.jsonl"));

    let frozen = Frozen::start(checkout.command("replay bug.jsonl --until violation"));
    let frozen_s: f64 = frozen.words("frozen")[1].parse().expect("a time");
    assert!((noticed_s - 0.11..noticed_s).contains(&frozen_s), "{}", frozen.screen);
    assert_released(&frozen, "n1");
    frozen.end();
}
