//! Tests nodes that consist of several processes. A fault must affect all processes of its target node.

use std::path::Path;

use serde_json::Value as Json;
use test_runner::{Needs, require};

use crate::common::{Scratch, harness, shown};

/// The first process of n1 starts the server in the background and exits. On n2, a shell forks the server one second
/// after the start. On n3, a supervisor restarts the server whenever the server ends.
const SYSTEM: &str = r#"
name = "wrapped"
about = "raft-kv, started in three ways so that the server is not the process that the harness starts"

[node]
command = ["sh", "-c", '''
serve() {
    exec harness raft-kv --id {id} --peers {members} --listen-client {address}:2379 --data-dir {data} \
        --election-ms {election_ms} --seed {seed}
}
case {id} in
    1) serve & exit 0 ;;
    2) (sleep 1; serve) & wait ;;
    3) while :; do (serve); sleep 0.1; done ;;
esac
''']
member = "{id}={address}:2380"

[client.etcd-v3]
port = 2379
"#;

/// Runs a scenario with these faults, one after the other, each on all three nodes. Returns the history.
fn run(name: &str, faults: &[&str]) -> Vec<Json> {
    let scratch = Scratch::new(name);
    let (system, scenario) = (scratch.path().join("wrapped.toml"), scratch.path().join("faults.toml"));
    std::fs::write(&system, SYSTEM).expect("a temporary file");
    let mut text = String::new();
    for (nth, fault) in faults.iter().enumerate() {
        text += &format!(
            "[fault-{nth}]\nnodes = [3]\nsteps = '''wait 0.5s\n{fault} all\nuntil injected\nwait 0.7s'''\n"
        );
    }
    std::fs::write(&scenario, text).expect("a temporary file");
    let path = |path: &Path| path.to_str().expect("a plain path").to_owned();
    let args =
        ["test", "--seed", "1", "--rate", "100", "--system", &path(&system), "--scenario", &path(&scenario)];
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let history = std::fs::read_to_string(scratch.path().join("latest/history.jsonl")).expect("it has one");
    history.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

/// The start and end times of all injections and heals of a fault.
fn times(history: &[Json], fault: &str) -> Vec<(u64, u64)> {
    let events = history.iter().filter(|event| event["fault"] == fault);
    let events = events.inspect(|event| assert_eq!(event["receipt"]["outcome"], "installed", "{event}"));
    let time = |event: &Json, field| event[field].as_u64().expect("fault events have these times");
    events.map(|event| (time(event, "began"), time(event, "time"))).collect()
}

#[apply(case)]
fn all_processes_of_a_node_are_killed_or_paused() {
    require(Needs::Disks);
    let faults = ["pause", "kill", "slow:percent=25", "power-loss:mode=ext4"];
    let history = run("processes", &faults);
    assert_eq!(times(&history, "slow").len(), 2);
    for fault in ["pause", "kill", "power-loss"] {
        let [(_, injected), (healed, _)] = times(&history, fault)[..] else { panic!("{fault} is healed") };
        // A response that was in flight may be recorded at any later time, so only new requests count.
        let mut is_new = std::collections::BTreeMap::new();
        let mut served = 0;
        for event in history.iter().filter(|event| event["time"].as_u64() < Some(healed)) {
            let process = event["process"].as_u64();
            if event["type"] == "invoke" {
                is_new.insert(process, event["time"].as_u64() > Some(injected));
            }
            served += u32::from(event["type"] == "ok" && is_new[&process]);
        }
        assert_eq!(served, 0, "operations were served during {fault}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn clock_faults_affect_all_processes_of_a_node() {
    require(Needs::Clocks);
    let faults =
        ["clock-step:clock=realtime:offset_ms=3600000", "clock-rate:clock=monotonic:rate_percent=150"];
    let history = run("processes-clock", &faults);
    for fault in ["clock-step", "clock-rate"] {
        assert_eq!(times(&history, fault).len(), 2);
    }
}
