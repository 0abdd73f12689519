//! Inputs that once got a wrong verdict, run as a user would. The files are in `tests/cases/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use self_test::Simulator;
use serde_json::Value as Json;

use crate::common::{Scratch, shown};

mod addresses;
mod calibration;
mod clocks;
mod crashes;
mod damage;
mod early_ends;
mod excuses;
mod failures;
mod fallback;
mod groups;
mod histories;
mod like_linux;
mod links;
mod liveness;
mod logs;
mod mission;
mod nights;
mod own_systems;
mod own_workloads;
mod pages;
mod plans;
mod records;
mod scripts;
mod search;
mod stepped;

/// A copy of the files in `tests/cases/`, in which commands run with `harness` on the `PATH`.
struct Checkout(Scratch);

impl Checkout {
    fn new(name: &str) -> Self {
        test_runner::require_program("python3");
        Self::without_python(name)
    }

    fn without_python(name: &str) -> Self {
        let scratch = Scratch::new(&format!("case-{name}"));
        for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases")).expect("the cases") {
            let file = file.expect("an entry");
            fs::copy(file.path(), scratch.path().join(file.file_name())).expect("a temporary file");
        }
        Self(scratch)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a temporary file");
    }

    /// Returns `harness` with these arguments, which spaces separate.
    fn command(&self, arguments: &str) -> Command {
        let program = Path::new(env!("CARGO_BIN_EXE_harness"));
        let directory = program.parent().expect("a directory").display();
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(self.0.path());
        command.env("PATH", format!("{directory}:{}", std::env::var("PATH").unwrap_or_default()));
        command
    }

    /// Runs `harness`, requires this exit status, and returns the standard output followed by the standard error.
    #[track_caller]
    fn run(&self, status: i32, arguments: &str) -> String {
        let output: Output = self.command(arguments).output().expect("the harness starts");
        assert_eq!(output.status.code(), Some(status), "harness {arguments}: {}", shown(&output));
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Records a simulated run as the latest one, and requires this exit status of `harness check`. It needs nothing from the machine.
    #[track_caller]
    fn simulate(&self, status: i32, options: &str) -> String {
        // Each test has its own process.
        std::env::set_current_dir(self.0.path()).expect("it exists");
        let results = self.path("results");
        let simulation =
            Simulator::from_words(options).and_then(|simulator| simulator.draw(1)).expect(options);
        simulation.save_in(&results).and_then(|run| run.make_latest(&results)).expect(options);
        self.run(status, "check results/latest --verbose")
    }

    /// Replaces a text in a file. A text that the file lacks would leave the test with another input than it claims.
    #[track_caller]
    fn edit(&self, name: &str, from: &str, to: &str) {
        self.write(name, &self.edited(name, from, to));
    }

    /// Like [`edit`](Self::edit), but returns the result.
    #[track_caller]
    fn edited(&self, name: &str, from: &str, to: &str) -> String {
        let text = self.read(name);
        assert!(text.contains(from), "{name} does not contain `{from}`");
        text.replace(from, to)
    }

    /// Returns the events of one type in the history of the latest run.
    fn events(&self, kind: &str) -> Vec<Json> {
        let history = self.read("results/latest/history.jsonl");
        let events = history.lines().map(|line| serde_json::from_str::<Json>(line).expect("JSON"));
        events.filter(|event| event["type"] == kind).collect()
    }

    /// Returns the symptoms of each failure of a run.
    fn symptoms(&self, run: &str) -> Vec<Vec<Json>> {
        let output = self.command(&format!("check {run} --json")).output().expect("the harness starts");
        let mut report: Json = serde_json::from_slice(&output.stdout).expect("JSON");
        serde_json::from_value(report["failures"].take()).expect("lists")
    }

    /// Returns the finding of a checker in the latest run; null if the checker had no opportunity.
    fn finding(&self, checker: &str) -> Json {
        let file: Json = serde_json::from_str(&self.read("results/latest/findings.json")).expect("JSON");
        let mut findings = file["findings"].as_array().expect("a list").iter();
        findings.find(|finding| finding["checker"] == checker).cloned().unwrap_or_default()
    }
}
