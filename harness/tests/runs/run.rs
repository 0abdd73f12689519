//! Tests complete runs on real processes: valid runs, and runs that are interrupted.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::common::{Scratch, harness, object, shown, wait_for};

/// Starts a run with a time limit of five minutes.
fn start_long_run(results: &Path) -> Child {
    harness(results, &["test", "--faults", "none", "--time-limit", "300", "--nodes", "3", "--json"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the harness starts")
}

/// Waits until the latest run has acknowledged more than 20 operations. Returns the directory of this run.
fn wait_until_driving(results: &Path) -> PathBuf {
    let history = results.join("latest/history.jsonl");
    wait_for("an acknowledged operation", || {
        fs::read_to_string(&history).is_ok_and(|text| text.matches("\"type\":\"ok\"").count() > 20)
    });
    results.join("latest").canonicalize().expect("the link points at the run")
}

/// Returns the pid and the command line of each process whose command line contains this path. For a results directory,
/// these are the processes of the harness and of the nodes.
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

fn wait_with_output(mut child: Child) -> Output {
    let mut output =
        Output { status: child.wait().expect("it is our child"), stdout: Vec::new(), stderr: Vec::new() };
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    stdout.map(|mut pipe| pipe.read_to_end(&mut output.stdout)).transpose().expect("readable");
    stderr.map(|mut pipe| pipe.read_to_end(&mut output.stderr)).transpose().expect("readable");
    output
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().cast_signed()), signal).expect("our child is there");
}

#[apply(case)]
fn correct_raft_is_valid_under_faults_and_check_finds_the_same_again() {
    let scratch = Scratch::new("valid");
    let args = ["test", "--seed", "7", "--time-limit", "16", "--rate", "100", "--json"];
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let object = object(&output);
    assert_eq!(object["verdict"], "valid");
    for fault in object["faults"].as_array().expect("a list") {
        assert!(fault["installed"].as_u64() >= Some(1), "{fault}");
    }
    assert!(object["leader_changes"].as_u64() >= Some(1), "{object}");

    let run = scratch.path().join("latest");
    let first = fs::read(run.join("findings.json")).expect("the run was judged");
    let checked_again =
        Command::new(env!("CARGO_BIN_EXE_harness")).arg("check").arg(&run).output().expect("it starts");
    assert_eq!(checked_again.status.code(), Some(0), "{}", shown(&checked_again));
    assert_eq!(first, fs::read(run.join("findings.json")).expect("it is still there"));

    // The verdict is unknown if the history does not prove that a fault was injected, or that it was healed.
    let history = run.join("history.jsonl");
    let text = fs::read_to_string(&history).expect("it was recorded");
    let is_kill = |line: &&str, phase: &str| {
        line.contains(r#""fault":"kill""#) && line.contains(&format!(r#""phase":"{phase}""#))
    };
    let not_injected = text.lines().map(|line| {
        let line = if is_kill(&line, "inject") {
            line.replace("installed", "indeterminate")
        } else {
            line.to_owned()
        };
        line + "\n"
    });
    let not_injected = not_injected.collect::<String>();
    let not_healed = text.lines().filter(|line| !is_kill(line, "heal")).map(|line| line.to_owned() + "\n");
    let not_healed = not_healed.collect::<String>();
    for (modified, expected) in
        [(not_injected, "fault kill took effect 0 times"), (not_healed, "was never healed")]
    {
        fs::write(&history, modified).expect("it is ours");
        let judged =
            Command::new(env!("CARGO_BIN_EXE_harness")).arg("check").arg(&run).output().expect("it starts");
        assert_eq!(judged.status.code(), Some(2), "{}", shown(&judged));
        assert!(String::from_utf8_lossy(&judged.stdout).contains(expected), "{}", shown(&judged));
    }
}

#[apply(case)]
fn after_sigkill_no_process_remains_and_the_history_is_readable() {
    let scratch = Scratch::new("sigkill");
    let mut child = start_long_run(scratch.path());
    let run = wait_until_driving(scratch.path());
    assert!(processes_of(scratch.path()).len() >= 5, "three nodes, and the harness without its guardian");
    child.kill().expect("it is ours");
    child.wait().expect("it is ours");
    let killed = Instant::now();
    wait_for("the end of every process", || processes_of(scratch.path()).is_empty());
    assert!(killed.elapsed() < Duration::from_secs(10), "the kernel kills them at once, without a timeout");

    let check =
        Command::new(env!("CARGO_BIN_EXE_harness")).arg("check").arg(&run).output().expect("it starts");
    assert_eq!(check.status.code(), Some(2), "an interrupted run is unknown: {}", shown(&check));
}

#[apply(case)]
fn ctrl_c_ends_the_run_cleanly_and_the_recorded_events_are_judged() {
    let scratch = Scratch::new("ctrl-c");
    let child = start_long_run(scratch.path());
    wait_until_driving(scratch.path());
    signal(&child, Signal::SIGINT);
    let output = wait_with_output(child);
    assert_eq!(output.status.code(), Some(2), "{}", shown(&output));
    let object = object(&output);
    let finding = |checker: &str| {
        let findings = object["findings"].as_array().expect("a list");
        findings.iter().find(|finding| finding["checker"] == checker).expect("this checker applies").clone()
    };
    assert_eq!(finding("linearizable")["verdict"], "valid");
    assert_eq!(finding("coverage")["verdict"], "unknown");
    assert!(processes_of(scratch.path()).is_empty());
}

#[apply(case)]
fn a_node_that_crashes_is_reported_with_its_last_log_lines() {
    let scratch = Scratch::new("death");
    let child = start_long_run(scratch.path());
    let run = wait_until_driving(scratch.path());
    let data = run.join("nodes/n2/data").display().to_string();
    let nodes = processes_of(scratch.path()).into_iter().filter(|(_, line)| line.contains(&data));
    let pids = nodes.map(|(pid, _)| pid).collect::<Vec<_>>();
    assert_eq!(pids.len(), 1, "one process is n2");
    kill(Pid::from_raw(pids[0]), Signal::SIGABRT).expect("n2 is there");
    wait_for("the record of its death", || {
        fs::read_to_string(run.join("history.jsonl")).is_ok_and(|text| text.contains("\"type\":\"death\""))
    });
    signal(&child, Signal::SIGINT);
    let output = wait_with_output(child);
    assert_eq!(output.status.code(), Some(1), "{}", shown(&output));
    let text = object(&output).to_string();
    assert!(text.contains("n2 died") && text.contains("SIGABRT"), "{text}");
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
    let scratch = Scratch::new("up");
    // Find three consecutive free ports below the range from which the kernel assigns ports automatically.
    let base = (20_000..30_000)
        .step_by(17)
        .find(|&port| (port..port + 3).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()))
        .expect("some ports are free");
    let listen = format!("127.0.0.1:{base}");
    let mut child = harness(scratch.path(), &["up", "--nodes", "3", "--listen", &listen])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the harness starts");
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let ready = lines.map_while(Result::ok).find(|line| line.contains("Ctrl-C"));
    assert!(ready.is_some(), "the cluster came up");

    post(&listen, "/v3/kv/put", r#"{"key":"aGk=","value":"dGhlcmU="}"#);
    let other = format!("127.0.0.1:{}", base + 2);
    let range = post(&other, "/v3/kv/range", r#"{"key":"aGk="}"#);
    assert!(range.contains("dGhlcmU="), "{range}");
    let status = post(&listen, "/v3/maintenance/status", "{}");
    assert!(status.contains("\"leader\":") && status.contains("\"raftTerm\":"), "{status}");

    let second =
        harness(scratch.path(), &["up", "--nodes", "3", "--listen", &listen]).output().expect("it starts");
    assert_eq!(second.status.code(), Some(255), "{}", shown(&second));
    assert!(String::from_utf8_lossy(&second.stderr).contains(&listen), "{}", shown(&second));

    signal(&child, Signal::SIGINT);
    assert_eq!(child.wait().expect("it is ours").code(), Some(0));
    assert!(processes_of(scratch.path()).is_empty());
}

#[apply(case)]
#[ignore = "second tier"]
fn an_unprivileged_user_with_a_tun_device_can_run_a_test() {
    use std::os::unix::fs::{PermissionsExt, chown};
    use std::os::unix::process::CommandExt;

    use nix::sys::stat::{Mode, SFlag, makedev, mknod};

    const NOBODY: u32 = 65_534;
    if !nix::unistd::geteuid().is_root() {
        test_runner::ignore("the other tests already run as an unprivileged user");
    }
    // The user `nobody` needs a program that it may execute, a TUN device that it may open, and a directory for the
    // results.
    let scratch = Scratch::new("user");
    let (binary, tun, results) =
        (scratch.path().join("harness"), scratch.path().join("tun"), scratch.path().join("results"));
    fs::copy(env!("CARGO_BIN_EXE_harness"), &binary).expect("a copy");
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
    let output = as_nobody(&args).arg("--results").arg(&results).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    assert_eq!(object(&output)["verdict"], "valid");
}
