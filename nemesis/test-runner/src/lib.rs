//! Runs each test in its own process. Several tests run in parallel.
//!
//! Only a process with a single thread can enter a sandbox, and libtest starts threads. Separate processes also isolate
//! the tests. A test cannot leave anything behind that makes another test fail, and the runner kills a test that hangs.
//!
//! Unlike libtest, this runner can also report a test as ignored when it finds out that the machine lacks something.
//!
//! The runner accepts the most important options of libtest and prints its results in a similar format.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nemesis::capability::Capabilities;
use nemesis::clock::probe;
pub use nemesis::faults::Needs;
use nemesis::net::{Request, Sandbox, enter};
use nix::sys::memfd::{MFdFlags, memfd_create};

#[doc(hidden)]
pub use inventory;
pub use macro_rules_attribute::apply;

/// If the first argument has this prefix, the rest of the argument is the role in which the program runs. No test name
/// contains the prefix.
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
    /// Why the test runs only with `--ignored`; empty for other tests.
    pub ignored: &'static str,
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
}

/// `#[apply(case)]` takes the place of `#[test]`. `#[ignore = "reason"]` may follow.
#[macro_export]
macro_rules! case {
    ($(#[doc = $doc:expr])* $(#[ignore = $reason:literal])? fn $test:ident() $body:block) => {
        fn $test() $body
        $crate::tests!(@ $test, Processes, concat!($($reason)?), OnHost($test));
    };
}

/// Declares functions as tests that need the same capability and run in the same place.
#[macro_export]
macro_rules! tests {
    ($needs:ident, Each($parts:ident): $($test:ident),+ $(,)?) => {
        $($crate::tests!(@ $test, $needs, "", Each($parts, $test));)+
    };
    ($needs:ident, $place:ident: $($test:ident),+ $(,)?) => {
        $($crate::tests!(@ $test, $needs, "", $place($test));)+
    };
    (@ $test:ident, $needs:ident, $ignored:expr, $($body:tt)+) => {
        $crate::inventory::submit!($crate::Test {
            path: concat!(module_path!(), "::", stringify!($test)),
            needs: $crate::Needs::$needs,
            ignored: $ignored,
            body: $crate::Body::$($body)+,
        });
    };
}

/// Ends the current test as ignored.
pub fn ignore(reason: &str) -> ! {
    println!("\n{reason}");
    std::process::exit(IGNORED)
}

/// Ends the current test as ignored, unless the machine has this capability.
pub fn require(needs: Needs) {
    if let Ok(reason) = std::env::var(lack_variable(needs)) {
        let is_required = std::env::var(REQUIRED).is_ok_and(|required| required.contains(&needs.to_string()));
        assert!(!is_required, "{REQUIRED} has {needs}, but: {reason}");
        ignore(&format!("needs faults on {needs}: {reason}"));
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

/// The runner probes the machine once. This variable passes to its tests the reason why a capability is missing.
fn lack_variable(needs: Needs) -> String {
    format!("HARNESS_TESTS_LACK_{needs}")
}

/// Returns the command that starts this program in a role. The caller adds the arguments of the role.
pub fn again(role: &str) -> Command {
    // Do not use `/proc/self/exe`: if `/proc` belongs to the outer PID namespace, this link refers to another process.
    let mut command = Command::new(std::env::current_exe().expect("a test knows its binary"));
    command.arg(format!("{ROLE}{role}"));
    command
}

/// The TUN device for the sandboxes of the tests.
pub fn tun() -> PathBuf {
    std::env::var_os("HARNESS_TUN").map_or_else(|| Request::default().tun, PathBuf::from)
}

/// The `main` function of a test program. Each test has this time `limit`. `run_role` performs the roles of [`again`].
pub fn main(limit: Duration, run_role: fn(&str, &[String]) -> ExitCode) -> ExitCode {
    let arguments = std::env::args().skip(1).collect::<Vec<_>>();
    let first = arguments.first().map_or("", String::as_str);
    match first.strip_prefix(ROLE) {
        Some(TEST_ROLE) => run_in_this_process(&arguments[1]),
        Some(role) => run_role(role, &arguments[1..]),
        None if first == probe::ARGUMENT => probe::main(),
        None => run(&Options::parse(&arguments), limit),
    }
}

/// A single run of a test in its own process.
struct Run {
    /// The module path and the function name in the format of libtest. For [`Body::Each`], the name ends with the
    /// value.
    name: String,
    test: &'static Test,
}

fn runs() -> impl Iterator<Item = (Run, Body, &'static str)> {
    inventory::iter::<Test>().flat_map(|test| {
        let (_, name) = test.path.split_once("::").expect("a path begins with the crate");
        let parts = if let Body::Each(parts, _) = test.body { parts } else { &[""] };
        parts.iter().map(move |part| {
            let name = if part.is_empty() { name.to_owned() } else { format!("{name}::{part}") };
            (Run { name, test }, test.body, *part)
        })
    })
}

struct Options {
    filters: Vec<String>,
    skipped: Vec<String>,
    is_exact: bool,
    is_list: bool,
    runs_ignored: bool,
    runs_others: bool,
    captures: bool,
    threads: Option<usize>,
}

impl Options {
    fn parse(arguments: &[String]) -> Self {
        let mut options = Self {
            filters: Vec::new(),
            skipped: Vec::new(),
            is_exact: false,
            is_list: false,
            runs_ignored: false,
            runs_others: true,
            captures: true,
            threads: None,
        };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let (option, value) = argument.split_once('=').unwrap_or((argument, ""));
            let mut value =
                || if value.is_empty() { arguments.next().cloned() } else { Some(value.to_owned()) };
            match option {
                "--exact" => options.is_exact = true,
                "--include-ignored" => options.runs_ignored = true,
                "--ignored" => (options.runs_ignored, options.runs_others) = (true, false),
                "--list" => options.is_list = true,
                "--nocapture" | "--no-capture" => options.captures = false,
                "--skip" => options.skipped.extend(value()),
                "--test-threads" => options.threads = value().and_then(|text| text.parse().ok()),
                // Ignore the other options of libtest.
                other if other.starts_with('-') => {}
                _ => options.filters.push(argument.clone()),
            }
        }
        options
    }

    /// Tests spend most of their time waiting, so there are more at once than processors. The ignored ones run clusters of
    /// heavy systems, which need two processors each. `RUST_TEST_THREADS` is meant for the programs that use libtest.
    fn in_parallel(&self) -> usize {
        let processors = thread::available_parallelism().map_or(1, usize::from).min(4);
        self.threads.unwrap_or(if self.runs_ignored { processors.div_ceil(2) } else { 3 * processors })
    }

    fn selects(&self, name: &str) -> bool {
        let is_named = |filter: &String| match self.is_exact {
            true => name == filter,
            false => name.contains(filter.as_str()),
        };
        (self.filters.is_empty() || self.filters.iter().any(is_named)) && !self.skipped.iter().any(is_named)
    }
}

/// Runs the tests that the command line selects.
fn run(options: &Options, limit: Duration) -> ExitCode {
    let mut all = runs().map(|(run, ..)| run).collect::<Vec<_>>();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    let chosen = all
        .iter()
        .filter(|run| options.selects(&run.name) && (options.runs_others || !run.test.ignored.is_empty()))
        .collect::<Vec<_>>();
    if options.is_list {
        chosen.iter().for_each(|run| println!("{}: test", run.name));
        return ExitCode::SUCCESS;
    }
    println!("\nrunning {} tests", chosen.len());
    let began = Instant::now();
    // The probe forks, so it must run before this process starts any thread.
    let machine =
        (!chosen.is_empty()).then(|| Capabilities::probe(&tun()).expect("the harness has no defect"));
    let lacks = machine
        .iter()
        .flat_map(Capabilities::all)
        .filter_map(|(needs, found)| Some((lack_variable(needs), found.as_ref().err()?.to_string())));
    let lacks = Vec::from_iter(lacks);

    let (next, failed, ignored) = (AtomicUsize::new(0), Mutex::new(Vec::new()), AtomicUsize::new(0));
    let work = || {
        while let Some(run) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
            let name = &run.name;
            let began = Instant::now();
            let outcome = if run.test.ignored.is_empty() || options.runs_ignored {
                run_in_process(again(TEST_ROLE).arg(name).envs(lacks.clone()), options.captures, limit)
            } else {
                Outcome::Ignored(run.test.ignored.to_owned())
            };
            match outcome {
                Outcome::Passed => println!("test {name} ... ok ({:.2?})", began.elapsed()),
                Outcome::Ignored(reason) => {
                    println!("test {name} ... ignored, {reason}");
                    ignored.fetch_add(1, Ordering::Relaxed);
                }
                Outcome::Failed(output) => {
                    println!("test {name} ... FAILED ({:.2?})\n{output}", began.elapsed());
                    failed.lock().expect("no thread panics").push(name);
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..options.in_parallel() {
            scope.spawn(work);
        }
    });

    let (failed, ignored) = (failed.into_inner().expect("no thread panics"), ignored.into_inner());

    if !failed.is_empty() {
        println!("\nfailures:");
        failed.iter().for_each(|name| println!("    {name}"));
    }
    println!(
        "\ntest result: {}. {} passed; {} failed; {ignored} ignored; 0 measured; {} filtered out; finished in {:.2?}\n",
        if failed.is_empty() { "ok" } else { "FAILED" },
        chosen.len() - failed.len() - ignored,
        failed.len(),
        all.len() - chosen.len(),
        began.elapsed()
    );
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(101) }
}

enum Outcome {
    Passed,
    /// With the reason.
    Ignored(String),
    /// With the output of the test.
    Failed(String),
}

fn run_in_process(command: &mut Command, captures: bool, limit: Duration) -> Outcome {
    // Do not use a pipe for the output: a process that the test leaves behind would keep the pipe open.
    let output =
        memfd_create(c"output", MFdFlags::MFD_CLOEXEC).map(File::from).expect("a memfd can be created");
    let mut end = || -> io::Result<Option<ExitStatus>> {
        command.stdin(Stdio::null());
        if captures {
            command.stdout(output.try_clone()?).stderr(output.try_clone()?);
        }
        let mut child = command.spawn()?;
        let deadline = Instant::now() + limit;
        loop {
            match child.try_wait()? {
                Some(status) => return Ok(Some(status)),
                None if Instant::now() < deadline => thread::sleep(Duration::from_millis(10)),
                None => {
                    child.kill()?;
                    return child.wait().map(|_| None);
                }
            }
        }
    };
    let end = end().expect("this program can be started again");
    let mut text = vec![0; output.metadata().map_or(0, |data| data.len() as usize)];
    output.read_exact_at(&mut text, 0).expect("it is in memory");
    let text = String::from_utf8_lossy(&text).into_owned();
    match end {
        Some(status) if status.success() => Outcome::Passed,
        Some(status) if status.code() == Some(IGNORED) => {
            Outcome::Ignored(text.lines().last().unwrap_or_default().to_owned())
        }
        Some(status) => Outcome::Failed(format!("{text}{status}")),
        None => Outcome::Failed(format!("{text}killed: it did not end within {limit:?}")),
    }
}

/// Runs a test in this process. If the test panics, this process exits with a failure status.
fn run_in_this_process(name: &str) -> ExitCode {
    let inside = || {
        let request = Request { tun: tun(), host_listeners: Vec::new() };
        enter(&request).unwrap_or_else(|error| panic!("{error}; {}", error.help()))
    };
    let (run, body, part) = runs().find(|(run, ..)| run.name == name).expect("the runner knows its tests");
    require(run.test.needs);
    match body {
        Body::OnHost(body) => body(),
        Body::InSandbox(body) => body(&inside()),
        Body::Each(_, body) => body(&inside(), part),
    }
    ExitCode::SUCCESS
}
