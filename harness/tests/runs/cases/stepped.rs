//! Stepped runs of programs behind a description: their time, their moves and their replays.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value as Json;
use test_runner::{Needs, require};

use super::Checkout;
use super::clocks::with_script;

const BLACK_BOX: &str = "test --system black-box --seed 2";
pub(super) const ALONE: &str =
    "test --system mine.toml --mode stepped --seed 1 --nodes 1 --faults none --time-limit 3";

/// Returns a checkout whose `mine.toml` is a scenario for three nodes.
fn with_steps(name: &str, steps: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::without_python(name);
    checkout.write("mine.toml", &format!("[mine]\nnodes = [3]\nsteps = {:?}", steps.replace("; ", "\n")));
    checkout
}

fn steps(checkout: &Checkout) -> Vec<Json> {
    checkout
        .read("results/latest/steps.jsonl")
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect()
}

#[apply(case)]
fn the_chosen_nodes_win_by_a_delivery_from_their_voters() {
    let checkout = with_steps(
        "elect",
        "hold all; deliver all; elect n3 by n1; deliver all; elect n2 by n3; deliver all; elect n1 by n2; heal; wait 2",
    );
    checkout.run(0, &format!("{BLACK_BOX} --scenario mine.toml"));
    let wins = steps(&checkout).into_iter().filter(|step| step["log"].to_string().contains("became leader"));
    let wins: Vec<_> = wins.skip(1).map(|step| [step["node"].clone(), step["from"].clone()]).collect();
    assert_eq!(wins, [["n3", "n1"], ["n2", "n3"], ["n1", "n2"]]);
    let page = checkout.read("results/latest/report.html");
    assert!(page.contains("<code>elect n1 by n2</code>") && page.contains("n1 is leader in term"));
}

/// Requires that a scenario passes correct nodes, and fails those with the bug.
#[track_caller]
fn finds_only(bug: &str, scenario: &str, parameter: &str) {
    require(Needs::Steps);
    let checkout = Checkout::without_python(scenario);
    let test = format!("{BLACK_BOX} --mode stepped --param {parameter} --scenario {scenario}");
    checkout.run(0, &test);
    checkout.run(1, &format!("{test} --bug {bug}"));
}

#[apply(case)]
#[ignore = "second tier"]
fn figure_8_finds_its_bug() {
    finds_only("commit-old-term", "figure-8", "append_entries_max=2");
}

#[apply(case)]
#[ignore = "second tier"]
fn answer_outlives_its_term_finds_its_bug() {
    finds_only("accept-old-ack", "answer-outlives-its-term", "retry_writes=on");
}

#[apply(case)]
#[ignore = "second tier"]
fn snapshot_before_a_lost_change_finds_its_bug() {
    finds_only("snapshot-with-latest-members", "snapshot-before-a-lost-change", "retry_writes=off");
}

#[apply(case)]
#[ignore = "second tier"]
fn rival_changes_finds_its_bug() {
    finds_only("change-before-commit", "rival-changes", "retry_writes=off");
}

#[apply(case)]
#[ignore = "second tier"]
fn rounds_with_a_learner_finds_its_bug() {
    finds_only("learner-votes", "rounds-with-a-learner", "retry_writes=off");
}

#[apply(case)]
#[ignore = "second tier"]
fn message_outlives_its_connection_finds_its_bug() {
    finds_only("truncate-always", "message-outlives-its-connection", "retry_writes=off");
}

#[apply(case)]
#[ignore = "second tier"]
fn minority_removes_the_others_finds_its_bug() {
    finds_only("two-changes-at-once", "minority-removes-the-others", "retry_writes=off");
}

#[apply(case)]
#[ignore = "second tier"]
fn former_member_takes_a_side_finds_its_bug() {
    finds_only("removed-leader-counts-itself", "former-member-takes-a-side", "retry_writes=off");
}

#[apply(case)]
fn every_node_must_reach_the_last_write() {
    let checkout = with_steps("last-write", "partition follower; wait 1; heal");
    checkout.run(0, &format!("{BLACK_BOX} --scenario mine.toml --mode stepped"));
    let trace = checkout.read("results/latest/nodes/n1/trace.jsonl");
    let applied = |line| serde_json::from_str::<Json>(line).expect("JSON")["applied"].as_u64();
    let last = trace.lines().filter_map(applied).max().expect("a status");
    assert_eq!(checkout.finding("replication")["summary"], format!("3 nodes reached index {last}"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_node_crashes_at_its_next_sync() {
    require(Needs::Disks);
    let checkout = with_steps(
        "crash-at-sync",
        "hold all; elect n1; deliver all; disk-crash:operation=fsync:nth=1:unsynced=lost n2; write 1 at n1; deliver n1+n2; until injected; heal; wait 3",
    );
    checkout.run(0, &format!("{BLACK_BOX} --scenario mine.toml"));
    assert!(checkout.events("fault").iter().any(|event| event["effect"]["lost_unsynced"][0] == "n2"));
    assert!(steps(&checkout).iter().any(|step| step["cause"] == "crash" && step["node"] == "n2"));
    // A status request may wait on the same link, and so be the first step of the command.
    let from_move = steps(&checkout).into_iter().skip_while(|step| step["line"] != "write 1 at n1");
    let mut of_move = from_move.take_while(|step| step["line"] != "deliver n1+n2");
    assert!(of_move.any(|step| step["node"] == "n1" && step["syncs"] == 1));
}

#[apply(case)]
#[ignore = "second tier"]
fn the_clocks_of_a_system_with_leases_advance_together() {
    let checkout = with_steps("leases", "hold all; advance 2 at n1; heal; wait 3");
    for (reads, has_passed) in [("read-index", false), ("lease", true)] {
        checkout.run(0, &format!("{BLACK_BOX} --scenario mine.toml --reads {reads}"));
        let times: Vec<_> =
            checkout.events("fault").iter().filter_map(|event| event["time"].as_u64()).collect();
        assert_eq!(times[1] - times[0] > 2_000_000_000, has_passed, "{times:?}");
    }
    let text = checkout
        .run(1, &format!("{BLACK_BOX} --mode stepped --reads lease --scenario slow-leader-is-cut-off"));
    assert!(text.contains("relies on a limited drift of its clocks"), "{text}");
}

#[apply(case)]
#[ignore = "second tier"]
fn one_late_timer_is_a_violation_in_stepped_time() {
    let checkout = with_steps("late-timer", "wait 2; partition leader; wait 6; heal; wait 1");
    let test = format!("{BLACK_BOX} --scenario mine.toml --mode stepped --rate 10");
    checkout.run(0, &test);
    assert!(checkout.finding("stable-leader")["checked"]["campaigns"].as_u64() > Some(0));
    checkout.run(1, &format!("{test} --bug no-check-quorum"));
    assert_eq!(checkout.finding("check-quorum")["anomalies"][0]["kind"], "leader-without-a-quorum");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_replay_names_the_first_other_step_and_can_stand_still() {
    let checkout = with_steps("replay", "hold all; elect n2; heal; wait 2");
    checkout.run(0, &format!("{BLACK_BOX} --scenario mine.toml"));
    let step = steps(&checkout).len() / 2;
    let mut replay = checkout
        .command(&format!("replay results/latest --until {step}"))
        .stderr(Stdio::piped())
        .spawn()
        .expect("the harness starts");
    let mut lines = BufReader::new(replay.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains(&format!("after step {step};"))));
    let address = lines.find_map(|line| Some(line.split_once("http://")?.1.to_owned())).expect("an address");
    let mut node = std::net::TcpStream::connect(address).expect("the node listens");
    node.write_all(b"POST /v3/maintenance/status HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}").expect("it reads");
    let mut status = String::new();
    node.read_to_string(&mut status).expect("it answers");
    assert!(status.contains("raftIndex"), "{status}");
    kill(Pid::from_raw(replay.id().cast_signed()), Signal::SIGINT).expect("it is our child");
    assert!(replay.wait().expect("it is our child").success());

    let record = checkout.read("results/latest/steps.jsonl");
    checkout.write("results/latest/steps.jsonl", &record.replacen("\"start\"", "\"crash\"", 1));
    let text = checkout.run(0, "replay results/latest");
    assert!(text.contains("step 1 differed: n1 starts"), "{text}");
}

#[apply(case)]
fn computing_takes_no_time_and_random_bytes_come_from_the_seed() {
    require(Needs::Steps);
    let script = "
import socket
began = time.monotonic()
sum(range(1000000))
listener = socket.create_server(('127.0.0.1', 0))
ends = [socket.create_connection(listener.getsockname()), listener.accept()[0]]
for turn in range(50):
    for _ in 1, 2: ends[turn % 2].send(b'x')
    ends[1 - turn % 2].recv(2, socket.MSG_WAITALL)
select.select([], [], [], 0.25)
print(round(time.monotonic() - began, 2), os.urandom(8), open('/dev/urandom', 'rb').read(8))";
    let checkout = with_script("stepped-time", script);
    let outputs = [1, 2].map(|_| {
        let _ = std::fs::remove_file(checkout.path("done"));
        checkout.run(0, ALONE);
        checkout.read("results/latest/nodes/n1/stdout.log")
    });
    assert!(outputs[0].starts_with("0.25 "), "{outputs:?}");
    assert_eq!(outputs[0], outputs[1]);
}

#[apply(case)]
#[ignore = "second tier"]
fn moves_end_at_a_paused_leader_and_leave_the_proof_of_a_clock_fault_alone() {
    let checkout = with_steps(
        "odd-moves",
        "clock-step:clock=monotonic:offset_ms=100 n2; hold all; elect n2; pause leader; optional deliver all until commit; heal; wait 4",
    );
    let text = checkout.run(0, &format!("{BLACK_BOX} --scenario mine.toml"));
    assert!(text.contains("optional fault or wait that did not happen"), "{text}");
}

#[apply(case)]
fn a_move_needs_a_hold_and_a_stepped_run() {
    let checkout = with_steps("no-hold", "hold all; heal; elect n1");
    assert!(checkout.run(254, "test --scenario mine.toml").contains("`elect n1`: no `hold` is in force"));
    assert!(checkout.run(254, "test --scenario figure-8 --mode real-time").contains("needs a stepped run"));
    assert!(checkout.run(254, "test --faults loss --mode stepped").contains("timers of TCP"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_scripted_read_reaches_a_deposed_leader_behind_a_stalled_connection() {
    let checkout = with_steps(
        "read-at",
        "hold all; elect n1; deliver all; elect n2 by n3; hold:connections=busy n2->n1; write 3 at n2; deliver n2+n3; deliver n2->n1; read at n1; heal; wait 3",
    );
    let test = format!("{BLACK_BOX} --scenario mine.toml --rate 5");
    checkout.run(0, &test);
    assert!(checkout.run(1, &format!("{test} --bug stale-read")).contains("n1 answered a read"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_crash_of_several_nodes_begins_when_the_first_of_them_stands_still() {
    require(Needs::Disks);
    let checkout = with_steps(
        "first-to-freeze",
        "hold all; elect n1; heal; partition n3; wait 1; disk-crash:operation=fsync:nth=1 n1+n3; until injected; heal; wait 3",
    );
    checkout.run(0, &format!("{BLACK_BOX} --scenario mine.toml"));
    let faults = checkout.events("fault");
    let crash = faults.iter().find(|event| event["fault"] == "disk-crash").expect("it is recorded");
    let [began, ended] = ["began", "time"].map(|field| crash[field].as_u64().expect("a time"));
    assert!(ended - began > 2_000_000_000, "{crash}");
}
