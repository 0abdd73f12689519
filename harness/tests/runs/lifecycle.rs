//! The processes of a run: who may start them, how they are reached, and that none outlives a signal.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Checkout, assert_contains, finish, harness_path, run_command, send, wait_for};

/// Starts a run of five minutes, and waits until it has acknowledged more than 20 operations.
fn start_long_run(checkout: &Checkout) -> Child {
    // With the absolute path, `processes_of` also finds the processes of the harness.
    let results = checkout.path("results");
    let child = checkout
        .start(&format!("test --faults none --time-limit 300 --nodes 3 --results {}", results.display()));
    wait_for("20 acknowledged operations", || {
        let history = fs::read_to_string(results.join("latest/history.jsonl")).unwrap_or_default();
        history.matches(r#""type":"ok""#).count() > 20
    });
    child
}

/// Returns the pid and the command line of each process whose command line contains this path. For a results
/// directory, these are the processes of the harness and of the nodes.
fn processes_of(path: &Path) -> Vec<(i32, String)> {
    let needle = path.display().to_string();
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc").expect("/proc is there").flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else {
            continue;
        };
        let Ok(line) = fs::read(entry.path().join("cmdline")) else { continue };
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if line.contains(&needle) && pid != std::process::id().cast_signed() {
            found.push((pid, line));
        }
    }
    found
}

#[apply(case)]
fn after_sigkill_no_process_remains_and_the_history_is_readable() {
    let checkout = Checkout::new();
    let mut child = start_long_run(&checkout);
    assert!(processes_of(checkout.root()).len() >= 5, "three nodes, and the harness without its guardian");
    child.kill().and_then(|()| child.wait()).expect("it is our child");
    wait_for("the end of every process", || processes_of(checkout.root()).is_empty());
    checkout.run(2, "check");
}

#[apply(case)]
fn ctrl_c_ends_the_run_cleanly_and_the_recorded_events_are_judged() {
    let checkout = Checkout::new();
    let child = start_long_run(&checkout);
    send(Signal::SIGINT, &child);
    finish(2, child);
    checkout.assert_verdicts("valid", &["linearizable"]);
    checkout.assert_verdicts("unknown", &["coverage"]);
    assert!(processes_of(checkout.root()).is_empty());
}

#[apply(case)]
fn a_node_that_crashes_is_reported_with_its_signal() {
    let checkout = Checkout::new();
    let child = start_long_run(&checkout);
    let data = checkout.path("results/latest/nodes/n2/data").canonicalize().expect("it exists");
    let [(pid, _)] = processes_of(&data)[..] else { panic!("one process is n2") };
    kill(Pid::from_raw(pid), Signal::SIGABRT).expect("n2 is there");
    checkout.wait_for_text("results/latest/history.jsonl", r#""type":"unexpected-exit""#);
    send(Signal::SIGINT, &child);
    assert_contains(&finish(1, child), &["n2 died", "SIGABRT"]);
}

/// Sends an HTTP request as `curl` does. Returns the body of the response.
fn post(address: &str, path: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the port is open");
    let length = body.len();
    write!(stream, "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
        .expect("the request is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("a response");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    answer.split_once("\r\n\r\n").expect("a head and a body").1.to_owned()
}

#[apply(case)]
fn nodes_of_harness_up_are_reachable_from_outside_the_sandbox() {
    let checkout = Checkout::new();
    // Find three consecutive free ports below the range from which the kernel assigns ports automatically.
    let base = (20_000..30_000)
        .step_by(17)
        .find(|&port| (port..port + 3).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()))
        .expect("some ports are free");
    let listen = format!("127.0.0.1:{base}");
    let up = format!("up --nodes 3 --listen {listen}");
    let mut child = checkout.start(&up);
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let ready = lines.map_while(Result::ok).find(|line| line.contains("Ctrl-C"));
    assert!(ready.is_some(), "the cluster came up");

    post(&listen, "/v3/kv/put", r#"{"key":"aGk=","value":"dGhlcmU="}"#);
    let other = format!("127.0.0.1:{}", base + 2);
    let range = post(&other, "/v3/kv/range", r#"{"key":"aGk="}"#);
    assert!(range.contains("dGhlcmU="), "{range}");
    let status = post(&listen, "/v3/maintenance/status", "{}");
    assert!(status.contains("\"leader\":") && status.contains("\"raftTerm\":"), "{status}");

    assert_contains(&checkout.run(255, &up), &[&listen]);

    send(Signal::SIGINT, &child);
    assert_eq!(child.wait().expect("it is ours").code(), Some(0));
    assert!(processes_of(checkout.root()).is_empty());
}

#[apply(case)]
fn an_unprivileged_user_with_a_tun_device_can_run_a_test() {
    use std::os::unix::fs::{PermissionsExt, chown};
    use std::os::unix::process::CommandExt;

    use nix::sys::stat::{Mode, SFlag, makedev, mknod};

    const NOBODY: u32 = 65_534;
    if !nix::unistd::geteuid().is_root() {
        test_runner::ignore("the other tests already run as an unprivileged user");
    }
    // The user `nobody` needs a program that it may execute, a TUN device that it may open, and a directory
    // for the results.
    let checkout = Checkout::new();
    let binary = checkout.path("harness");
    let tun = checkout.path("tun");
    let results = checkout.path("results");
    fs::copy(harness_path(), &binary).expect("a copy");
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).expect("it is ours");
    fs::create_dir(&results).expect("a directory for results");
    chown(&results, Some(NOBODY), Some(NOBODY)).expect("root may change the owner");
    if let Err(error) = mknod(&tun, SFlag::S_IFCHR, Mode::from_bits_truncate(0o666), makedev(10, 200)) {
        test_runner::ignore(&format!("root may not create a device here: {error}"));
    }
    fs::set_permissions(&tun, fs::Permissions::from_mode(0o666)).expect("it is ours");
    let as_nobody = |arguments: &[&str]| {
        let mut command = Command::new(&binary);
        command.args(arguments).env("HARNESS_TUN", &tun).current_dir("/").uid(NOBODY).gid(NOBODY);
        command
    };
    let doctor = as_nobody(&["doctor"]).output().expect("the harness starts");
    if !doctor.status.success() {
        test_runner::ignore("unprivileged users cannot create namespaces on this machine");
    }
    let args = ["test", "--nodes=3", "--faults=kill,partition", "--time-limit=10", "--rate=50", "--json"];
    run_command(0, as_nobody(&args).arg("--results").arg(&results));
}
