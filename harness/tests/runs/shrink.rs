//! Tests `harness replay` and `harness shrink` on real processes. A failure is replayed and shrunk. The search is
//! interrupted and resumed, and the resulting scenario must fail as well.

use std::fs;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::common::{Scratch, harness, object, shown, wait_for};

/// This bug makes the state machines of the nodes differ. Every run finds this bug, even on a busy machine.
const BUG: &str = "clock-in-apply";

/// The run fails soon after its start, and the shrunk plan ends soon after the failure. The kill of the leader is
/// injected before the failure, so the search has a fault that it can remove.
const EARLY_KILL: &str = r#"
[kill]
about = "the leader is killed at once"
nodes = [3]
steps = """
wait 0.2s
kill leader
wait 0.5s
heal
wait 3.3s
"""
"#;

#[apply(case)]
#[ignore = "second tier"]
fn a_failure_is_replayed_in_parallel_and_an_interrupted_shrink_is_resumed() {
    let scratch = Scratch::new("shrink");
    let early_kill = scratch.path().join("early-kill.toml");
    fs::write(&early_kill, EARLY_KILL).expect("a temporary file can be written");
    let early_kill = early_kill.to_str().expect("a path of plain text");
    let args = ["test", "--bug", BUG, "--scenario", early_kill, "--keep-going", "--json"];
    let failed = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(failed.status.code(), Some(1), "{}", shown(&failed));
    let run = object(&failed)["run"].as_str().expect("a path").to_owned();

    let args = ["replay", &run, "--runs", "2", "--jobs", "2", "--json"];
    let replayed = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(replayed.status.code(), Some(1), "{}", shown(&replayed));
    let output = object(&replayed);
    assert_eq!(output["reproduced"], 2, "{output}");
    let directories = output["runs"].as_array().expect("a list").iter().map(|run| run["run"].to_string());
    assert_eq!(
        directories.collect::<std::collections::BTreeSet<_>>().len(),
        2,
        "each run has its own directory: {output}"
    );

    // Interrupt the search as soon as a candidate has been judged.
    let shrink = ["shrink", &run, "--jobs", "2"];
    let mut first = harness(scratch.path(), &shrink).stderr(Stdio::null()).spawn().expect("it starts");
    let place = || Some(fs::read_dir(scratch.path().join("shrink")).ok()?.next()?.ok()?.path());
    let judged_candidates = || {
        let text = fs::read_to_string(place()?.join("shrink.json")).ok()?;
        let search =
            serde_json::from_str::<serde_json::Value>(&text).expect("the file is replaced atomically");
        Some(search["accepted"].as_array().expect("a list").len())
    };
    wait_for("a candidate that was judged", || judged_candidates().is_some_and(|candidates| candidates > 0));
    kill(Pid::from_raw(first.id().cast_signed()), Signal::SIGKILL).expect("it is our child");
    first.wait().expect("it is our child");

    let second = [&shrink[..], &["--budget", "0"]].concat();
    let second = harness(scratch.path(), &second).output().expect("the harness starts");
    assert_eq!(second.status.code(), Some(0), "{}", shown(&second));
    let output = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(output.contains("continuing after "), "{output}");
    assert!(!output.contains("failed in"), "no run fits into the budget: {output}");
    let text = String::from_utf8_lossy(&second.stdout).into_owned();
    assert!(text.contains("reached the time limit"), "{text}");

    let file = place().expect("it exists").join("scenario.toml").display().to_string();
    let options = fs::read_to_string(&file).expect("it was written");
    let options = options.lines().next().and_then(|line| line.split_once("scenario.toml "));
    let (_, options) = options.expect("the first line contains the command");
    let args = ["test", "--scenario", &file, "--json"].into_iter().chain(options.split(' '));
    let failed_again =
        harness(scratch.path(), &args.collect::<Vec<_>>()).output().expect("the harness starts");
    assert_eq!(failed_again.status.code(), Some(1), "{}", shown(&failed_again));
}
