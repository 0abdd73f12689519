//! What the test programs share: a directory in which they run `harness` as a user would, small systems, and
//! assertions.

#![allow(dead_code, unused_imports, reason = "each test program uses a part of this module")]

mod checkout;
pub(crate) mod container;
pub(crate) mod frozen;
pub(crate) mod recorded_run;
mod systems;
mod workloads;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Output};
use std::time::{Duration, Instant};

use nemesis::faults::Needs;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sandbox::time::stepper::check_exactness;
use serde_json::Value as Json;
use test_runner::require;

pub(crate) use self::checkout::Checkout;
pub(crate) use self::systems::{
    QUICK, STEPPED_ALONE, add_switches, has_done_harm, with_bundled, with_described_ordinary, with_journal,
    with_ordinary, with_script, with_store, with_subclass, with_toy, with_toy_on_disk,
};
pub(crate) use self::workloads::assert_workloads;

/// These scenarios need two versions of a system, which raft-kv does not have. `released/redis.rs`
/// shows that they can fail.
pub(crate) const WITH_TWO_VERSIONS: [&str; 2] = ["rolling-upgrade", "rolling-downgrade"];

/// Runs a test program in another role than that of a test.
pub(crate) fn run_role(role: &str, arguments: &[String]) -> ExitCode {
    match role {
        // `.ci/unprivileged` starts the tests through this role.
        "container" => container::exec(arguments),
        _ => panic!("there is no role {role}"),
    }
}

/// Ends the current test as ignored, unless stepped runs repeat exactly on this machine.
pub(crate) fn require_exactness() {
    require(Needs::Steps);
    if let Err(missing) = check_exactness() {
        let required = std::env::var("HARNESS_TESTS_REQUIRE").unwrap_or_default();
        assert!(!required.contains("exact"), "exact runs are required, but {missing}");
        test_runner::ignore(&format!("needs exact runs: {missing}"));
    }
}

/// The program under test. Cargo's variables are first read at run time, so that the tests also work in a
/// copy.
pub(crate) fn harness_path() -> String {
    std::env::var("CARGO_BIN_EXE_harness").unwrap_or_else(|_| env!("CARGO_BIN_EXE_harness").to_owned())
}

/// The root of the repository.
pub(crate) fn repository() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&package).join("..")
}

/// Runs a command, requires this exit status, and returns what it has printed.
#[track_caller]
pub(crate) fn run_command(status: i32, command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert_eq!(output.status.code(), Some(status), "{:?}\n{}", command.get_args(), printed(&output));
    printed(&output)
}

/// Waits for a process from [`Checkout::start`], requires this exit status, and returns what it has printed.
#[track_caller]
pub(crate) fn finish(status: i32, child: Child) -> String {
    let output = child.wait_with_output().expect("it is our child");
    assert_eq!(output.status.code(), Some(status), "{}", printed(&output));
    printed(&output)
}

/// The standard output, followed by the standard error.
pub(crate) fn printed(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Sends a signal to a process, but not to its children.
pub(crate) fn send(signal: Signal, child: &Child) {
    kill(Pid::from_raw(child.id().cast_signed()), signal).expect("it is our child");
}

/// Requires these parts, in any order.
#[track_caller]
pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing from:\n{text}");
    }
}

/// One field of each object in a list.
pub(crate) fn column(list: &Json, field: &str) -> Vec<Json> {
    list.as_array().into_iter().flatten().map(|object| object[field].clone()).collect()
}

/// Waits until the condition holds. The deadline only ends a test that hangs.
#[track_caller]
pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out while waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Copies a directory with its subdirectories.
pub(crate) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a temporary directory");
    for entry in fs::read_dir(from).expect("it can be read") {
        let entry = entry.expect("it can be read");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("a temporary file");
        }
    }
}
