//! Tests skewed clocks with programs in several languages. The output lists the languages that this machine
//! cannot build or run.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nemesis::faults::Needs;
use sandbox::time::{Clock, ClockChange, ClockLevel, NodeClock, makes_idle_calls_of_go};
use test_runner::{apply, case, ignore, require, require_program, tests};

tests!(Clocks, OnHost: c_dynamic, c_static, rust_static, python);

fn c_dynamic() {
    compiled("c_dynamic", "clocks.c", "cc", &["-o"]);
}

fn c_static() {
    compiled("c_static", "clocks.c", "cc", &["-static", "-o"]);
}

fn rust_static() {
    compiled("rust_static", "clocks.rs", "rustc", &["-Ctarget-feature=+crt-static", "-o"]);
}

/// On a fresh machine, Go first compiles its standard library.
#[apply(case)]
fn go_static() {
    require(Needs::Clocks);
    compiled("go_static", "clocks.go", "go", &["build", "-o"]);
}

#[apply(case)]
fn an_idle_go_program_makes_the_expected_calls() {
    require(Needs::Clocks);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut program = Command::new(build("go_static", "clocks.go", "go", &["build", "-o"], directory.path()));
    let has_calls = makes_idle_calls_of_go(program.stdout(Stdio::null()), Duration::from_secs(30));
    assert!(has_calls.expect("the program can be traced"));
}

#[apply(case)]
fn jvm() {
    require(Needs::Clocks);
    interpreted("java", &["-Xint", "-XX:TieredStopAtLevel=1"], "Clocks.java");
}

fn python() {
    interpreted("python3", &[], "clocks.py");
}

/// The rate of the monotonic clock. At this rate, the hour that each program waits takes 0.36 s.
const SPEED_PERCENT: i64 = 1_000_000;
const HOUR_NS: i64 = 3_600_000_000_000;

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/sandbox/clock/programs").join(name)
}

fn compiled(test: &str, name: &str, compiler: &str, arguments: &[&str]) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    run(Command::new(build(test, name, compiler, arguments, directory.path())));
}

/// Compiles a program in this directory, and returns its path.
fn build(test: &str, name: &str, compiler: &str, arguments: &[&str], directory: &Path) -> PathBuf {
    // The emulated machine of `.ci/arm` has no compilers.
    if let Some(prebuilt) = std::env::var_os("HARNESS_TESTS_PROGRAMS") {
        return Path::new(&prebuilt).join(test);
    }
    let program = directory.join("clocks");
    let mut command = Command::new(compiler);
    command.args(arguments).arg(&program).arg(source(name)).env("CGO_ENABLED", "0");
    match command.stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => program,
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stderr);
            ignore(&format!(
                "{compiler} {}: {}",
                arguments.join(" "),
                text.lines().next().unwrap_or_default()
            ))
        }
        Err(error) => ignore(&format!("{compiler}: {error}")),
    }
}

fn interpreted(interpreter: &str, arguments: &[&str], name: &str) {
    require_program(interpreter);
    let mut command = Command::new(interpreter);
    command.args(arguments).arg(source(name));
    run(command);
}

/// Runs a program whose realtime clock is an hour ahead and whose monotonic clock runs at 10,000 times the
/// normal rate.
fn run(mut command: Command) {
    let clock = NodeClock::new(ClockLevel::Waits).expect("a memfd can be made");
    clock.skew(Clock::Realtime, ClockChange::Step { offset_ns: HOUR_NS }).expect("the clock can be skewed");
    clock
        .skew(Clock::Monotonic, ClockChange::Rate { percent: SPEED_PERCENT })
        .expect("the clock can be skewed");
    let after = Clock::Realtime.now_ns().expect("a clock");
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = clock.spawn(command).expect("the program can be hooked");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let reading: i64 = lines.next().expect("a line").expect("text").parse().expect("a number");
    let before = Clock::Realtime.now_ns().expect("a clock");
    assert_eq!(lines.next().expect("a line").expect("text"), "done");
    assert!(child.wait().expect("it is our child").success());
    // The lower bound allows 1 ms less, because a program that reads milliseconds rounds down.
    assert!(
        reading >= after + HOUR_NS - 1_000_000 && reading <= before + HOUR_NS,
        "{reading} from {after} to {before}"
    );
}
