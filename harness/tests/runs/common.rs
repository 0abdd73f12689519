//! Helpers for tests that run the harness program.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::Value as Json;

/// Returns a `harness` command that writes its results to the directory `results`.
pub(crate) fn harness(results: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_harness"));
    command.args(args).arg("--results").arg(results);
    command
}

/// A temporary directory that is removed at the end of the test. If the test fails, the directory is kept.
pub(crate) struct Scratch(tempfile::TempDir);

impl Scratch {
    pub(crate) fn new(name: &str) -> Self {
        Self(tempfile::TempDir::with_prefix(format!("harness-test-{name}-")).expect("a temporary directory"))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.0.disable_cleanup(std::thread::panicking());
    }
}

/// Downloads a version of a system, unless this version is in the cache.
pub(crate) fn fetch(system: &str) {
    let fetched = Command::new(env!("CARGO_BIN_EXE_harness"))
        .args(["doctor", "--fetch", system])
        .output()
        .expect("the harness starts");
    assert!(fetched.status.success(), "{system} cannot be fetched: {}", shown(&fetched));
}

/// Formats the exit status, standard output and standard error for the message of a failed assertion.
pub(crate) fn shown(output: &Output) -> String {
    format!(
        "{}\n--- stdout\n{}\n--- stderr\n{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Parses the JSON object on standard output.
pub(crate) fn object(output: &Output) -> Json {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {}", shown(output)))
}

/// Waits until the condition holds. Panics after 60 s, which is enough even on a busy machine.
pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out while waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Writes the plain history beside the compressed one of a saved failure, so that a test can change it.
pub(crate) fn decompress_history(run: &Path) {
    let file = std::fs::File::open(run.join("history.jsonl.gz")).expect("a saved failure");
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(file)).expect("compressed text");
    std::fs::write(run.join("history.jsonl"), text).expect("the copy is ours");
}

/// Copies a directory with its subdirectories.
pub(crate) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a temporary directory");
    for entry in std::fs::read_dir(from).expect("it can be read") {
        let entry = entry.expect("it can be read");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("a temporary file");
        }
    }
}
