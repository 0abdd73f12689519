//! Tests nodes that consist of several processes. A fault must affect all processes of its target node.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, with_store};

/// The first process of n1 starts the server in the background and exits. On n2, a shell forks the server one
/// second after the start. On n3, a supervisor restarts the server whenever the server ends.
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

/// Injects these faults one after the other, each into all three nodes. The run must be valid and prove each.
fn survives(faults: &[&str]) -> Checkout {
    let checkout = Checkout::new();
    checkout.write("wrapped.toml", SYSTEM);
    let mut text = String::new();
    for (nth, fault) in faults.iter().enumerate() {
        text += &format!(
            "[fault-{nth}]\nnodes = [3]\nsteps = '''wait 0.5s\n{fault} all\nuntil injected\nwait 0.7s'''\n"
        );
    }
    checkout.write("faults.toml", &text);
    checkout.run(0, "test --seed 1 --rate 30 --workload set --system wrapped.toml --scenario faults.toml");
    assert_eq!(checkout.proven_effects().len(), faults.len());
    checkout
}

#[apply(case)]
fn all_processes_of_a_node_are_killed_or_paused() {
    require(Needs::Disks);
    let faults = ["pause", "kill", "slow:percent=25", "power-loss:mode=ext4"];
    let checkout = survives(&faults);
    let history = checkout.read_json_lines("results/latest/history.jsonl");
    for fault in ["pause", "kill", "power-loss"] {
        let [injection, heal] = &checkout.events_of(fault)[..] else { panic!("{fault} is healed") };
        // A response that was in flight may be recorded at any later time, so only new requests count.
        let mut is_new = std::collections::BTreeMap::new();
        let mut served = 0;
        for event in history.iter().filter(|event| event["time"].as_u64() < heal["began"].as_u64()) {
            let process = event["process"].as_u64();
            if event["type"] == "invoke" {
                is_new.insert(process, event["time"].as_u64() > injection["time"].as_u64());
            }
            served += u32::from(event["type"] == "ok" && is_new[&process]);
        }
        assert_eq!(served, 0, "operations were served during {fault}");
    }
}

#[apply(case)]
fn clock_faults_affect_all_processes_of_a_node() {
    require(Needs::Clocks);
    survives(&["clock-step:clock=realtime:offset_ms=3600000", "clock-rate:clock=monotonic:rate_percent=150"]);
}

#[apply(case)]
fn a_stop_sends_sigterm_to_all_processes() {
    require(Needs::Steps);
    let checkout = with_store(1, r#"os.system("(trap 'echo terminated; exit' TERM; sleep 600 & wait) &")"#);
    checkout.write_steps(1, "wait 1; stop n1; until injected");
    checkout.run(0, "test --system store.toml --mode stepped --seed 1 --rate 20 --scenario ./steps.toml");
    assert_contains(&checkout.read("results/latest/nodes/n1/stdout.log"), &["terminated"]);
    assert_contains(&checkout.events_of("stop")[0].to_string(), &["ms after SIGTERM"]);
    assert!(checkout.events("unexpected-exit").is_empty());
}

#[apply(case)]
fn a_pause_outlasts_a_restart_and_also_ends_while_its_node_is_down() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    // If n1 stayed paused after the heals, the run would be invalid.
    checkout.write_steps(
        3,
        "pause n1; restart n1; until answer by n1 within 6; kill n1; heal 1; until healed; heal",
    );
    let text =
        checkout.run(2, "test --system black-box --scenario ./steps.toml --mode stepped --rate 5 --seed 1");
    assert_contains(&text, &["`until answer by n1 within 6`", "timed out"]);
}
