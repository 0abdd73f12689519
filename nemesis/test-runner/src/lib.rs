//! Runs each test in its own process. Several tests run in parallel.
//!
//! Only a process with a single thread can enter a sandbox, and libtest starts threads. Separate processes
//! also isolate the tests. A test cannot leave anything behind that makes another test fail, and the runner
//! kills a test that hangs.
//!
//! Unlike libtest, this runner can also report a test as ignored when it finds out that the machine lacks
//! something. Its last lines then say what was missing, and how many tests were ignored as a result.
//!
//! The command line and the output are those of libtest-mimic, so `cargo test` and nextest work as usual.
//! `.ci/tiers.toml` says which tests run when.
//!
//! A test program sets `harness = false` in its `Cargo.toml`, and calls [`main`]:
//!
//! ```no_run
//! use std::process::ExitCode;
//!
//! use test_runner::{apply, case};
//!
//! #[apply(case)]
//! fn a_test_may_change_the_state_of_its_process() {
//!     std::env::set_current_dir("/").expect("the root directory exists");
//! }
//!
//! fn main() -> ExitCode {
//!     // The argument is for tests that start this program in another role, for example as a node.
//!     test_runner::main(|_role, _arguments| ExitCode::FAILURE)
//! }
//! ```

mod tiers;
mod turns;

use std::collections::BTreeMap;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::{LazyLock, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use libtest_mimic::{Arguments, Completion, Failed, Trial};
use nemesis::capability::Capabilities;
use sandbox::net::{Request, Sandbox, enter};
use sandbox::time::probe;
// `Cargo.toml` says why this crate depends on them.
use {goldenscript as _, proptest as _};

#[doc(hidden)]
pub use inventory;
pub use macro_rules_attribute::apply;
#[doc(hidden)]
pub use nemesis::faults::Needs;

use crate::tiers::Selection;

/// If the first argument has this prefix, the rest of the argument is the role in which the program runs. No
/// test name contains the prefix.
const ROLE: &str = "role=";
/// The role of the process that runs a single test.
const TEST_ROLE: &str = "test";
/// The exit status of a test that cannot run, as in Automake.
const IGNORED: i32 = 77;
/// This variable lists capabilities, such as `packets disks`, whose absence makes a test fail.
const REQUIRED: &str = "HARNESS_TESTS_REQUIRE";

/// A test, as [`case!`] and [`tests!`] define it.
pub struct Test {
    /// The module path and the name of the function.
    pub path: &'static str,
    /// The capability that the machine must have.
    pub needs: Needs,
    /// The function.
    pub body: Body,
}
inventory::collect!(Test);

/// Where and how often a test runs.
#[derive(Clone, Copy)]
pub enum Body {
    /// On the host.
    OnHost(fn()),
    /// In its own sandbox.
    InSandbox(fn(&Sandbox)),
    /// Once for each of these values, each time in its own sandbox.
    Each(&'static [&'static str], fn(&Sandbox, &str)),
    /// Once for each value that the first function returns, on the host.
    EachOnHost(fn() -> Vec<String>, fn(&str)),
}

/// `#[apply(case)]` takes the place of `#[test]`.
///
/// A function with a parameter also has `#[each(values)]`, and becomes one test for each of these strings.
/// Unlike the rounds of a loop, such tests run in parallel, fail separately, and can be selected by name.
#[macro_export]
macro_rules! case {
    ($(#[doc = $doc:expr])* fn $test:ident() $body:block) => {
        fn $test() $body
        $crate::tests!(@ $test, Processes, OnHost($test));
    };
    ($(#[doc = $doc:expr])* #[each($values:expr)] fn $test:ident($value:ident: &str) $body:block) => {
        fn $test($value: &str) $body
        $crate::tests!(
            @ $test, Processes, EachOnHost(|| $values.into_iter().map(String::from).collect(), $test)
        );
    };
}

/// Declares functions as tests that need the same capability and run in the same place.
#[macro_export]
macro_rules! tests {
    ($needs:ident, Each($parts:ident): $($test:ident),+ $(,)?) => {
        $($crate::tests!(@ $test, $needs, Each($parts, $test));)+
    };
    ($needs:ident, $place:ident: $($test:ident),+ $(,)?) => {
        $($crate::tests!(@ $test, $needs, $place($test));)+
    };
    (@ $test:ident, $needs:ident, $($body:tt)+) => {
        $crate::inventory::submit!($crate::Test {
            path: concat!(module_path!(), "::", stringify!($test)),
            needs: $crate::Needs::$needs,
            body: $crate::Body::$($body)+,
        });
    };
}

/// Ends the current test as ignored.
pub fn ignore(reason: &str) -> ! {
    println!("\n{reason}");
    std::process::exit(IGNORED)
}

/// Ends the current test as ignored, unless the machine has this capability. A test that needs stepping then
/// waits until a CPU is free.
pub fn require(needs: Needs) {
    if let Ok(reason) = std::env::var(lack_variable(needs)) {
        let is_required = std::env::var(REQUIRED).is_ok_and(|required| required.contains(&needs.to_string()));
        assert!(!is_required, "{REQUIRED} has {needs}, but: {reason}");
        ignore(&format!("needs faults on {needs}: {reason}"));
    }
    if matches!(needs, Needs::Steps | Needs::Threads) {
        turns::wait_for_cpu();
    }
}

/// Whether the machine has this capability.
pub fn has(needs: Needs) -> bool {
    std::env::var_os(lack_variable(needs)).is_none()
}

/// Ends the current test as ignored, unless this program is installed.
pub fn require_program(name: &str) {
    if !Command::new(name).arg("--version").output().is_ok_and(|output| output.status.success()) {
        ignore(&format!("this machine has no {name}"));
    }
}

/// The runner probes the machine once. This variable passes to its tests the reason why a capability is
/// missing.
fn lack_variable(needs: Needs) -> String {
    format!("HARNESS_TESTS_LACK_{needs}")
}

/// Returns the command that starts this program in a role. The caller adds the arguments of the role.
pub fn again(role: &str) -> Command {
    // Do not use `/proc/self/exe`: if `/proc` belongs to the outer PID namespace, this link refers to another
    // process.
    let mut command = Command::new(std::env::current_exe().expect("a test knows its binary"));
    command.arg(format!("{ROLE}{role}"));
    command
}

/// The TUN device for the sandboxes of the tests.
pub fn tun() -> PathBuf {
    std::env::var_os("HARNESS_TUN").map_or_else(|| Request::default().tun, PathBuf::from)
}

/// The `main` function of a test program. `run_role` performs the roles of [`again`].
pub fn main(run_role: fn(&str, &[String]) -> ExitCode) -> ExitCode {
    let arguments = std::env::args().skip(1).collect::<Vec<_>>();
    let first = arguments.first().map_or("", String::as_str);
    match first.strip_prefix(ROLE) {
        Some(TEST_ROLE) => run_in_this_process(&arguments[1]),
        Some(role) => run_role(role, &arguments[1..]),
        None if first == probe::ARGUMENT => probe::main(),
        None => run(Arguments::from_args()).unwrap_or_else(|message| {
            eprintln!("error: {message}");
            ExitCode::FAILURE
        }),
    }
}

/// Returns each test with its path, which begins with the program. A test with values occurs once for each of
/// them.
fn instances() -> Vec<(String, &'static Test, String)> {
    let mut instances = Vec::new();
    for test in inventory::iter::<Test>() {
        let path = test.path;
        let values = match test.body {
            Body::OnHost(_) | Body::InSandbox(_) => {
                instances.push((path.to_owned(), test, String::new()));
                continue;
            }
            Body::Each(values, _) => values.iter().map(ToString::to_string).collect(),
            Body::EachOnHost(values, _) => values(),
        };
        assert!(!values.is_empty(), "{path} has no values, so it would never run");
        for value in values {
            instances.push((format!("{path}::{value}"), test, value));
        }
    }
    instances
}

/// The environment variables of each test. They name the missing capabilities of the machine.
static ENVIRONMENT: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let mut variables = Vec::new();
    for (needs, found) in Capabilities::probe(&tun()).expect("the harness has no defect").all() {
        if let Err(reason) = found {
            variables.push((lack_variable(needs), reason.to_string()));
        }
    }
    if let Some(path) = path_without_python_shim() {
        variables.push(("PATH".to_owned(), path));
    }
    variables
});

/// For each reason, the number of tests that have called [`ignore`] with it.
static NOT_RUN: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

/// Returns a `PATH` on which the real `python3` comes first, if there is one.
///
/// Many nodes are Python scripts, and a shim such as pyenv's costs several times the start of the
/// interpreter.
fn path_without_python_shim() -> Option<String> {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    let interpreter = String::from_utf8(output.stdout).ok()?;
    let directory = Path::new(interpreter.trim()).parent()?;
    let path = std::env::var("PATH").ok()?;
    let first = std::env::split_paths(&path).find(|entry| entry.join("python3").exists())?;
    Some(if first == directory { path } else { format!("{}:{path}", directory.display()) })
}

/// Runs the tests that the tiers and the command line select.
fn run(mut arguments: Arguments) -> Result<ExitCode, String> {
    let mut paths: Vec<String> = instances().into_iter().map(|(path, ..)| path).collect();
    paths.sort();
    let (program, _) = paths[0].split_once("::").expect("a path begins with the program");
    tiers::check_entries(program, &paths)?;

    let selected = Selection::from_environment(arguments.filter.is_some())?.apply(&paths)?;
    let left_out = paths.len() - selected.len();
    let shows_output = arguments.nocapture;
    let mut trials = Vec::new();
    let mut cpus_per_test = None;
    for (path, tier) in selected {
        let name = &path[program.len() + "::".len()..];
        let path = path.clone();
        let trial = Trial::ignorable_test(name, move || run_in_child(&path, shows_output, tier.limit()));
        if !arguments.is_filtered_out(&trial) {
            cpus_per_test = cpus_per_test.max(tier.cpus_per_test);
            trials.push(trial);
        }
    }

    // libtest reads this variable, but libtest-mimic does not.
    let configured = std::env::var("RUST_TEST_THREADS").ok().and_then(|threads| threads.parse().ok());
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    let fitting = cpus_per_test.map(|needed| cpus.div_ceil(needed));
    arguments.test_threads = arguments.test_threads.or(fitting).or(configured);

    if !arguments.list && !trials.is_empty() {
        // The probe forks, so it must run before this process starts any thread.
        LazyLock::force(&ENVIRONMENT);
    }
    let conclusion = libtest_mimic::run(&arguments, trials);

    if !arguments.list && left_out > 0 && arguments.filter.is_none() {
        eprintln!("note: {left_out} tests of this program are in other tiers or shards; see .ci/tiers.toml");
    }
    for (reason, count) in &*NOT_RUN.lock().expect("counting cannot panic") {
        let tests = if *count == 1 { "test" } else { "tests" };
        eprintln!("warning: {count} {tests} did not run: {reason}");
    }
    Ok(conclusion.exit_code())
}

/// Runs a test in a new process, and kills it after the time `limit`.
fn run_in_child(path: &str, shows_output: bool, limit: Duration) -> Result<Completion, Failed> {
    // Do not use a pipe for the output: a process that the test leaves behind would keep the pipe open.
    let mut output = tempfile::tempfile()?;
    let mut command = again(TEST_ROLE);
    command.arg(path).envs(ENVIRONMENT.clone()).stdin(Stdio::null());
    if !shows_output {
        command.stdout(output.try_clone()?).stderr(output.try_clone()?);
    }
    let mut child = command.spawn()?;
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() > limit {
            child.kill()?;
        }
        thread::sleep(Duration::from_millis(10));
    }
    let status = child.wait()?;
    let mut bytes = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    match status.code() {
        Some(0) => Ok(Completion::Completed),
        Some(IGNORED) => {
            let reason = text.lines().last().unwrap_or("see the output above").to_owned();
            *NOT_RUN.lock().expect("counting cannot panic").entry(reason.clone()).or_default() += 1;
            Ok(Completion::Ignored { reason: Some(reason) })
        }
        _ => Err(format!("{text}{status}, after {:.0?} of at most {limit:?}", began.elapsed()).into()),
    }
}

/// Runs a test in this process. If the test panics, this process exits with a failure status.
fn run_in_this_process(path: &str) -> ExitCode {
    let inside = || {
        let request = Request { tun: tun(), host_listeners: Vec::new() };
        enter(&request).unwrap_or_else(|error| panic!("{error}; {}", error.help()))
    };
    let (_, test, value) =
        instances().into_iter().find(|(known, ..)| known == path).expect("the runner knows its tests");
    require(test.needs);
    match test.body {
        Body::OnHost(body) => body(),
        Body::InSandbox(body) => body(&inside()),
        Body::Each(_, body) => body(&inside(), &value),
        Body::EachOnHost(_, body) => body(&value),
    }
    ExitCode::SUCCESS
}
