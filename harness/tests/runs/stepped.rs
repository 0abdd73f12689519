//! Stepped runs of programs behind a description: their time and their moves.

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, with_bundled};

const BLACK_BOX: &str = "test --system black-box --seed 2";
const TEST: &str = "test --system black-box --seed 2 --rate 20 --workload set --scenario steps.toml \
    --election-timeout 300ms --heartbeat 60ms";

/// Returns a checkout with a scenario for three nodes.
fn with_moves(steps: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, steps);
    checkout
}

/// The steps of the latest run.
fn steps(checkout: &Checkout) -> Vec<Json> {
    checkout.read_json_lines("results/latest/steps.jsonl")
}

#[apply(case)]
fn the_chosen_nodes_win_by_a_delivery_from_their_voters() {
    let checkout = with_moves(
        "hold all; deliver all; elect n3 by n1; deliver all; elect n2 by n3; deliver all; elect n1 by n2; heal; wait 2",
    );
    checkout.run(0, TEST);
    let wins = steps(&checkout).into_iter().filter(|step| step["log"].to_string().contains("became leader"));
    let wins: Vec<_> = wins.skip(1).map(|step| [step["node"].clone(), step["from"].clone()]).collect();
    assert_eq!(wins, [["n3", "n1"], ["n2", "n3"], ["n1", "n2"]]);
    let page = checkout.read("results/latest/report.html");
    assert!(page.contains("<code>elect n1 by n2</code>") && page.contains("n1 is leader in term"));
}

#[apply(case)]
fn a_node_crashes_at_its_next_sync() {
    require(Needs::Disks);
    let checkout = with_moves(
        "hold all; elect n1; deliver all; disk-crash:operation=fsync:nth=1:unsynced=lost n2; write 1 at n1; deliver n1+n2; until injected; heal; wait 3",
    );
    checkout.run(0, TEST);
    assert!(checkout.events("fault").iter().any(|event| event["effect"]["lost_unsynced"][0] == "n2"));
    assert!(steps(&checkout).iter().any(|step| step["cause"] == "crash" && step["node"] == "n2"));
    // A status request may wait on the same link, and so be the first step of the command.
    let from_move = steps(&checkout).into_iter().skip_while(|step| step["line"] != "write 1 at n1");
    let mut of_move = from_move.take_while(|step| step["line"] != "deliver n1+n2");
    assert!(of_move.any(|step| step["node"] == "n1" && step["syncs"] == 1));
}

#[apply(case)]
fn the_clocks_of_a_system_that_rules_out_drift_advance_together() {
    require(Needs::Steps);
    let checkout = with_bundled("black-box");
    checkout.write_steps(3, "hold all; advance 2 at n1; heal; wait 3");
    checkout.append("mine.toml", "[opt_in_faults]\nclock-rate = 'its lease is long'");
    for (system, has_passed) in [("black-box", false), ("mine.toml", true)] {
        checkout.run(0, &TEST.replace("black-box", system));
        let times: Vec<_> =
            checkout.events("fault").iter().filter_map(|event| event["time"].as_u64()).collect();
        assert_eq!(times[1] - times[0] > 600_000_000, has_passed, "{times:?}");
    }
    let text = checkout
        .run(1, &format!("{BLACK_BOX} --mode stepped --reads lease --scenario slow-leader-is-cut-off"));
    assert!(text.contains("assumes a bound on clock drift"), "{text}");
}

#[apply(case)]
fn moves_end_at_a_paused_leader_and_leave_the_proof_of_a_clock_fault_alone() {
    let checkout = with_moves(
        "clock-step:clock=monotonic:offset_ms=100 n2; hold all; advance 0.1 at n2; pause leader; optional deliver all until commit; heal; wait 4",
    );
    let text = checkout.run(0, TEST);
    assert!(text.contains("optional fault or wait that did not happen"), "{text}");
}

#[apply(case)]
fn a_move_needs_a_hold_and_a_stepped_run() {
    let checkout = with_moves("hold all; heal; elect n1");
    assert!(checkout.run(254, "test --scenario steps.toml").contains("`elect n1`: no `hold` is in force"));
    assert!(
        checkout
            .run(254, "test --scenario raft/own-term-commit --mode real-time")
            .contains("needs a stepped run")
    );
    assert!(checkout.run(254, "test --faults loss --mode stepped").contains("TCP's timers"));
}

#[apply(case)]
fn a_scripted_read_reaches_a_deposed_leader_behind_a_stalled_connection() {
    let checkout = with_moves(
        "hold all; elect n1; deliver all; elect n2 by n3; hold:connections=busy n2->n1; write 3 at n2; deliver n2+n3; optional deliver n2->n1; read at n1; heal; wait 3",
    );
    let test = format!("{BLACK_BOX} --scenario steps.toml --rate 5");
    checkout.run(0, &test);
    assert!(checkout.run(1, &format!("{test} --bug stale-read")).contains("n1 answered a read"));
}

#[apply(case)]
fn a_crash_of_several_nodes_begins_when_the_first_of_them_stands_still() {
    require(Needs::Disks);
    let checkout = with_moves(
        "hold all; elect n1; heal; partition n3; wait 1; disk-crash:operation=fsync:nth=1 n1+n3; until injected within 10s; heal; wait 3",
    );
    checkout.run(0, TEST);
    let faults = checkout.events("fault");
    let crash = faults.iter().find(|event| event["fault"] == "disk-crash").expect("it is recorded");
    let [began, ended] = ["began", "time"].map(|field| crash[field].as_u64().expect("a time"));
    assert!(ended - began > 2_000_000_000, "{crash}");
}

#[apply(case)]
fn an_election_that_the_chosen_node_loses_is_unknown() {
    require(Needs::Steps);
    let steps = "hold all; deliver all; elect n1; deliver all; write 3 at n1; deliver n1<->n3; elect n2 by n3; heal; wait 4";
    let text = with_moves(steps).run(2, TEST);
    assert!(text.contains("`elect n2 by n3`"), "{text}");
}

#[apply(case)]
fn each_move_draws_its_nodes_again() {
    let checkout = with_moves(&format!("hold all; {}heal; wait 2", "deliver all; elect one; ".repeat(6)));
    checkout.run(0, TEST);
    let wins = |node| {
        checkout.read(&format!("results/latest/nodes/{node}/stderr.log")).matches("became leader").count()
    };
    assert!(["n1", "n2", "n3"].map(wins).iter().all(|&wins| wins < 6));
}
