//! The working directory of a test: its files, the commands that run in it, and the records that they leave.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use harness::plan::{Plan, plan_file};
use harness::results::locate::make_latest;
use self_test::Simulator;
use serde_json::Value as Json;
use tempfile::TempDir;

use super::{column, copy, harness_path, printed, repository, run_command, wait_for};

/// A temporary copy of `tests/fixtures/`, in which commands run with `harness` on the `PATH`. It is kept if
/// the test fails.
pub(crate) struct Checkout {
    directory: TempDir,
    environment: Vec<(&'static str, OsString)>,
}

impl Drop for Checkout {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!("the files of this test are in {}", self.root().display());
        }
    }
}

/// Lets all tests share one part of the cache: the hashes of programs, which cannot change a result.
/// Otherwise each test would hash the harness again, which takes over a second on some CPUs.
fn share_hashes(cache: &Path, shared: &Path) {
    if fs::create_dir_all(shared).is_ok() {
        fs::create_dir(cache)
            .and_then(|()| symlink(shared, cache.join("hashes")))
            .expect("our own directory");
    }
}

/// The directory and its files.
impl Checkout {
    pub(crate) fn new() -> Self {
        let directory = TempDir::with_prefix("harness-test-").expect("a temporary directory");
        copy(&repository().join("harness/tests/fixtures"), directory.path());
        let harness = harness_path();
        let programs = Path::new(&harness).parent().expect("a directory");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        // With the user's cache, a test would depend on the consent and the calibrations of earlier ones.
        let cache = directory.path().join("cache");
        share_hashes(&cache, &programs.join("test-hashes"));
        Self { directory, environment: vec![("PATH", path.into()), ("HARNESS_CACHE", cache.into())] }
    }

    /// For a test that starts Python scripts. It is ignored on a machine without Python.
    pub(crate) fn with_python() -> Self {
        test_runner::require_program("python3");
        Self::new()
    }

    /// Sets a variable for all commands.
    pub(crate) fn env(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.environment.push((name, value.into()));
        self
    }

    /// Lets the commands use the user's cache, so that a released system is downloaded only once.
    pub(crate) fn with_downloads(mut self) -> Self {
        self.environment.retain(|(name, _)| *name != "HARNESS_CACHE");
        self
    }

    /// Adds a file of the repository, under the same path.
    pub(crate) fn with_file(self, path: &str) -> Self {
        self.write(path, &fs::read_to_string(repository().join(path)).expect(path));
        self
    }

    pub(crate) fn root(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root().join(name)
    }

    #[track_caller]
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    #[track_caller]
    pub(crate) fn read_json(&self, name: &str) -> Json {
        serde_json::from_str(&self.read(name)).expect(name)
    }

    #[track_caller]
    pub(crate) fn read_json_lines(&self, name: &str) -> Vec<Json> {
        self.read(name).lines().map(|line| serde_json::from_str(line).expect(name)).collect()
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a directory")).expect(name);
        fs::write(path, text).expect(name);
    }

    /// Writes an executable shell script.
    pub(crate) fn write_script(&self, name: &str, text: &str) {
        self.write(name, &format!("#!/bin/sh\n{text}\n"));
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).expect(name);
    }

    /// Writes the scenario `steps.toml` for this number of nodes. Semicolons separate the steps.
    pub(crate) fn write_steps(&self, nodes: u16, steps: &str) {
        let steps = steps.replace("; ", "\n");
        self.write("steps.toml", &format!("[mine]\nnodes = [{nodes}]\nsteps = '''{steps}'''"));
    }

    /// Writes the suite `nightly.toml`, whose only entry has these options in TOML.
    pub(crate) fn write_suite(&self, options: &str) {
        self.write("nightly.toml", &format!("[[entries]]\nname = 'a'\nrun = {{ {options} }}\n"));
    }

    /// Writes the test `mine/NAME`, with these `fields`. Semicolons separate its `steps`.
    pub(crate) fn write_test(&self, name: &str, fields: &str, steps: &str) {
        let steps = steps.replace("; ", "\n");
        self.write(&format!("mine/{name}.toml"), &format!("{fields}\nsteps = '''\n{steps}\n'''\n"));
    }

    /// Adds lines to the end of a file.
    pub(crate) fn append(&self, name: &str, lines: &str) {
        self.write(name, &format!("{}\n{lines}\n", self.read(name)));
    }

    /// Replaces a text in a file. A text that the file lacks would leave the test with another input than it
    /// claims.
    #[track_caller]
    pub(crate) fn edit(&self, name: &str, from: &str, to: &str) {
        self.write(name, &self.edited(name, from, to));
    }

    /// Like [`edit`](Self::edit), but returns the result.
    #[track_caller]
    pub(crate) fn edited(&self, name: &str, from: &str, to: &str) -> String {
        let text = self.read(name);
        assert!(text.contains(from), "{name} does not contain `{from}`");
        text.replace(from, to)
    }

    #[track_caller]
    pub(crate) fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).expect(name);
    }

    /// Copies a run of `tests/records/` to this directory, with a plain history that a test can change.
    pub(crate) fn copy_record(&self, record: &str, to: &str) {
        copy(&repository().join("harness/tests/records").join(record), &self.path(to));
        let file = fs::File::open(self.path(to).join("history.jsonl.gz")).expect(record);
        let text = std::io::read_to_string(flate2::read::GzDecoder::new(file)).expect(record);
        self.write(&format!("{to}/history.jsonl"), &text);
    }

    /// Waits until a running command has written this text to a file.
    #[track_caller]
    pub(crate) fn wait_for_text(&self, name: &str, text: &str) {
        wait_for(&format!("`{text}` in {name}"), || {
            fs::read_to_string(self.path(name)).is_ok_and(|written| written.contains(text))
        });
    }

    /// The sorted paths of the files with this name below a directory. Calibration runs are left out.
    pub(crate) fn find(&self, directory: &str, name: &str) -> Vec<String> {
        let mut found = Vec::new();
        for entry in fs::read_dir(self.path(directory)).into_iter().flatten().flatten() {
            let path = format!("{directory}/{}", entry.file_name().display());
            if entry.file_name() == name {
                found.push(path);
            } else if entry.file_name() != "calibration" && !entry.path().is_symlink() {
                found.extend(self.find(&path, name));
            }
        }
        found.sort();
        found
    }
}

/// Commands. Spaces separate their arguments.
impl Checkout {
    /// Returns the command for any program.
    pub(crate) fn program(&self, program: &str, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(self.root());
        command.envs(self.environment.clone()).env_remove("GITHUB_STEP_SUMMARY");
        command
    }

    /// Returns the command for `harness`.
    pub(crate) fn command(&self, arguments: &str) -> Command {
        // Shrinking ends by the clock, so its result would depend on the load of the machine.
        let is_of_tests = ["suite raft", "suite pre-vote", "suite ./mine", "suite mine"]
            .iter()
            .any(|it| arguments.starts_with(it));
        let more =
            if is_of_tests && !arguments.contains("--shrink-budget") { " --shrink-budget 0" } else { "" };
        let arguments = &format!("{arguments}{more}");
        self.program(&harness_path(), arguments)
    }

    /// Runs `harness`, requires this exit status, and returns what it has printed.
    #[track_caller]
    pub(crate) fn run(&self, status: i32, arguments: &str) -> String {
        run_command(status, &mut self.command(arguments))
    }

    /// Like [`run`](Self::run), where the exit status does not matter.
    pub(crate) fn output(&self, arguments: &str) -> String {
        printed(&self.command(arguments).output().expect("the harness starts"))
    }

    /// Like [`run`](Self::run), with `--json`.
    #[track_caller]
    pub(crate) fn json(&self, status: i32, arguments: &str) -> Json {
        let output = self.command(arguments).arg("--json").output().expect("the harness starts");
        assert_eq!(output.status.code(), Some(status), "harness {arguments}\n{}", printed(&output));
        serde_json::from_slice(&output.stdout).expect(arguments)
    }

    /// Starts `harness` with pipes for its input and output.
    pub(crate) fn start(&self, arguments: &str) -> Child {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("the harness starts")
    }

    /// Records a simulated run as the latest one, and requires this exit status of `harness check`. It needs
    /// nothing from the machine.
    #[track_caller]
    pub(crate) fn simulate(&self, status: i32, options: &str) -> String {
        // Each test has its own process.
        std::env::set_current_dir(self.root()).expect("it exists");
        let results = self.path("results");
        let simulation =
            Simulator::from_words(options).and_then(|simulator| simulator.draw(1)).expect(options);
        simulation.save_in(&results).and_then(|run| make_latest(&results, run.path())).expect(options);
        self.run(status, "check results/latest --verbose")
    }
}

/// What runs have recorded.
impl Checkout {
    /// The events of one type in the history of the latest run.
    pub(crate) fn events(&self, kind: &str) -> Vec<Json> {
        let mut events = self.read_json_lines("results/latest/history.jsonl");
        events.retain(|event| event["type"] == kind);
        events
    }

    /// The injections and heals of one fault in the latest run.
    pub(crate) fn events_of(&self, fault: &str) -> Vec<Json> {
        let mut events = self.events("fault");
        events.retain(|event| event["fault"] == fault);
        events
    }

    /// Requires that the latest run has proved each injection and each heal, and returns the effects of the
    /// injections.
    #[track_caller]
    pub(crate) fn proven_effects(&self) -> Vec<Json> {
        let mut effects = Vec::new();
        for event in self.events("fault") {
            assert_eq!(event["receipt"]["outcome"], "installed", "{event}");
            if event["action"] == "inject" {
                effects.push(event["effect"].clone());
            }
        }
        effects
    }

    /// The finding of a checker in the latest run; null if the checker had no opportunity.
    pub(crate) fn finding(&self, checker: &str) -> Json {
        let file = self.read_json("results/latest/findings.json");
        let mut findings = file["findings"].as_array().expect("a list").iter();
        findings.find(|finding| finding["checker"] == checker).cloned().unwrap_or_default()
    }

    /// The kinds of the violations that a checker has found in the latest run.
    pub(crate) fn violations(&self, checker: &str) -> Vec<Json> {
        column(&self.finding(checker)["violations"], "kind")
    }

    /// Requires this verdict of each of these checkers in the latest run.
    #[track_caller]
    pub(crate) fn assert_verdicts(&self, verdict: &str, checkers: &[&str]) {
        for checker in checkers {
            let finding = self.finding(checker);
            assert_eq!(finding["verdict"], verdict, "{checker}: {finding}");
        }
    }

    /// The symptoms of each failure of an invalid run.
    pub(crate) fn symptoms(&self, run: &str) -> Vec<Vec<Json>> {
        let mut report = self.json(1, &format!("check {run}"));
        serde_json::from_value(report["failures"].take()).expect("lists")
    }

    /// The plans of all runs below a directory, without the copies that a series keeps as examples.
    pub(crate) fn plans(&self, directory: &str) -> Vec<Plan> {
        let mut files = self.find(directory, "plan.json");
        files.retain(|file| !file.contains("/examples/"));
        files.iter().map(|file| plan_file::read(&self.path(file)).expect(file)).collect()
    }

    /// The finished runs in the journals of all series.
    pub(crate) fn finished_runs(&self) -> Vec<Json> {
        let mut runs = Vec::new();
        for journal in self.find("results", "journal.jsonl") {
            for line in self.read(&journal).lines() {
                // The last line may be incomplete.
                let line: Json = serde_json::from_str(line).unwrap_or_default();
                runs.extend(line.get("run").cloned());
            }
        }
        runs
    }
}
