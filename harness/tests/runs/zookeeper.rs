//! Tests unmodified ZooKeeper on real processes, with the Java of this machine. The tests download ZooKeeper if it is
//! not in the cache, so they run only with `cargo test --workspace --test runs -- --ignored`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::common::{Scratch, fetch, harness, object, shown};

const SYSTEM: &str = "zookeeper";

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn zookeeper_survives_the_death_of_its_leader() {
    fetch(SYSTEM);
    let scratch = Scratch::new("zookeeper");
    let args = ["test", "--system", SYSTEM, "--nodes", "3", "--faults", "kill:leader"];
    // The recovery limit is high, because Java starts slowly on a busy machine. The time limit allows only one kill:
    // version 3.8.0 loses acknowledged writes if a second kill occurs while a follower is being synchronized.
    let rest = ["--time-limit", "5", "--rate", "50", "--recovery-limit", "90", "--seed", "1", "--json"];
    let output = harness(scratch.path(), &[&args[..], &rest].concat()).output().expect("the harness starts");
    let object = object(&output);
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let judged = object["findings"].as_array().expect("a list");
    let is_valid = |name: &str| judged.iter().any(|f| f["checker"] == name && f["verdict"] == "valid");
    for name in ["linearizable", "election-safety"] {
        assert!(is_valid(name), "{name}: {object}");
    }
    assert!(object["leader_changes"].as_u64() >= Some(1), "{object}");
}

/// Starts ZooKeeper with the description file of the example, which also selects the client protocol. The workload
/// makes some elected clients stop sending heartbeats, so their sessions expire without any fault.
#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn client_elections_are_valid_although_a_deposed_client_may_still_believe_it_leads() {
    let scratch = Scratch::new("zookeeper-election");
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../cluster-under-test/systems/bundled/zookeeper/zookeeper.toml");
    let args = ["test", "--nodes", "3", "--workload", "election", "--faults", "none", "--time-limit", "12"];
    let rest = ["--recovery-limit", "90", "--seed", "1", "--json", "--system", file.to_str().expect("ours")];
    let output = harness(scratch.path(), &[&args[..], &rest].concat()).output().expect("the harness starts");
    let object = object(&output);
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let run =
        harness::results::run_dir::RunDir::open(&scratch.path().join("latest")).expect("the run exists");
    let (evidence, _) = harness::results::evidence::read_evidence(&run).expect("it was judged");
    let deposed = Some(checkers::history::Completion::Ok(checkers::history::Reply::Deposed));
    assert!(
        evidence.history.operations().iter().any(|operation| operation.completion == deposed),
        "{object}"
    );
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn nodes_of_harness_up_answer_the_zookeeper_protocol() {
    fetch(SYSTEM);
    let scratch = Scratch::new("zookeeper-up");
    // Use a loopback address that no other process uses, so that all ports of this address are free.
    let pid = std::process::id();
    let listen = format!("127.{}.{}.{}:12379", 1 + pid / 62500 % 250, 1 + pid / 250 % 250, 1 + pid % 250);
    let args = ["up", "--system", SYSTEM, "--nodes", "2", "--listen", &listen];
    let mut up = harness(scratch.path(), &args).stdout(Stdio::piped()).spawn().expect("the harness starts");
    let mut lines = BufReader::new(up.stdout.take().expect("it is piped")).lines();
    let stdout =
        lines.by_ref().map(|line| line.expect("it is text")).take_while(|line| !line.contains("Ctrl-C"));
    let stdout = stdout.collect::<Vec<_>>().join("\n");
    assert!(stdout.contains(&format!("n1       {listen}")) && stdout.contains("echo srvr"), "{stdout}");
    let mut node = TcpStream::connect(&listen).expect("the port of n1 is open");
    node.write_all(b"srvr").expect("it listens");
    let mut answer = String::new();
    // The node closes the connection after its response.
    node.read_to_string(&mut answer).expect("it answers");
    assert!(answer.contains("Mode: "), "{answer}");
    kill(Pid::from_raw(up.id().try_into().expect("a pid")), Signal::SIGINT).expect("it is ours");
    assert!(up.wait().expect("it is ours").success());
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn options_that_zookeeper_does_not_support_are_rejected_before_any_process_starts() {
    fetch(SYSTEM);
    let scratch = Scratch::new("zookeeper-refused");
    let rejection = |args: &[&str]| {
        let args = [&["test", "--system", SYSTEM], args].concat();
        let output = harness(scratch.path(), &args).output().expect("the harness starts");
        assert_eq!(output.status.code(), Some(254), "{}", shown(&output));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(rejection(&["--pre-vote", "off"]).contains("--pre-vote: "));
    assert!(rejection(&["--election-timeout", "1050ms"]).contains("a multiple of --heartbeat"));
    assert!(rejection(&["--workload", "guarded-txn"]).contains("compare ranges"));
    assert!(rejection(&["--workload", "unguarded-append"]).contains("guards every update"));
    // The logs of ZooKeeper do not mention candidates, so refused PreVotes cannot be detected.
    assert!(rejection(&["--binary", "Cargo.toml"]).contains("is not zookeeper"));
}
