//! Runs each test in its own process. Several tests run in parallel.
//!
//! Only a process with a single thread can enter a sandbox, and libtest starts threads. Separate processes also isolate
//! the tests. A test cannot leave anything behind that makes another test fail, and the runner kills a test that hangs.
//!
//! The runner accepts the most important options of libtest and prints its results in a similar format.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nemesis::capability::Capabilities;
use nemesis::faults::Needs;
use nemesis::net::{Request, Sandbox, enter};
use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::support::{again, tun};

/// The time limit of a test. Some tests can fail only by exceeding this limit, because a program in the test waits for
/// an hour if the tested code does not work.
const LIMIT: Duration = Duration::from_secs(180);

/// The role of the process that runs a single test.
pub(crate) const ROLE: &str = "test";

#[derive(Clone, Copy)]
pub(crate) struct Test {
    pub(crate) path: &'static str,
    /// The capabilities that the machine must have.
    pub(crate) needs: Needs,
    pub(crate) body: Body,
}

/// Where and how often a test runs.
#[derive(Clone, Copy)]
pub(crate) enum Body {
    /// On the host.
    OnHost(fn()),
    /// In its own sandbox.
    InSandbox(fn(&Sandbox)),
    /// Once for each of these values, each time in its own sandbox.
    Each(&'static [&'static str], fn(&Sandbox, &str)),
}

/// Defines the list of tests of a module.
macro_rules! tests {
    ($list:ident = $needs:ident, Each($parts:ident): $($test:ident),+ $(,)?) => {
        $crate::runner::tests!(@ $list $needs $($test $crate::runner::Body::Each($parts, $test)),+);
    };
    ($list:ident = $needs:ident, $place:ident: $($test:ident),+ $(,)?) => {
        $crate::runner::tests!(@ $list $needs $($test $crate::runner::Body::$place($test)),+);
    };
    (@ $list:ident $needs:ident $($test:ident $body:expr),+) => {
        pub(crate) const $list: &[$crate::runner::Test] = &[$($crate::runner::Test {
            path: concat!(module_path!(), "::", stringify!($test)),
            needs: nemesis::faults::Needs::$needs,
            body: $body,
        }),+];
    };
}
pub(crate) use tests;

/// A single run of a test in its own process.
struct Run {
    /// The module path and the function name in the format of libtest. For [`Body::Each`], the name ends with the
    /// value.
    name: String,
    needs: Needs,
}

fn runs(tests: &[Test]) -> impl Iterator<Item = (Run, Body, &'static str)> {
    tests.iter().flat_map(|test| {
        let (_, name) = test.path.split_once("::").expect("a path begins with the crate");
        let parts = if let Body::Each(parts, _) = test.body { parts } else { &[""] };
        parts.iter().map(move |part| {
            let name = if part.is_empty() { name.to_owned() } else { format!("{name}::{part}") };
            (Run { name, needs: test.needs }, test.body, *part)
        })
    })
}

struct Options {
    filters: Vec<String>,
    skipped: Vec<String>,
    is_exact: bool,
    is_list: bool,
    captures: bool,
    in_parallel: usize,
}

impl Options {
    fn parse(arguments: &[String]) -> Self {
        // Tests spend most of their time waiting, so the default is more tests than CPU cores. `RUST_TEST_THREADS` is
        // ignored, because this variable is intended for test programs that use libtest.
        let default = 4 * thread::available_parallelism().map_or(1, usize::from);
        let mut options = Self {
            filters: Vec::new(),
            skipped: Vec::new(),
            is_exact: false,
            is_list: false,
            captures: true,
            in_parallel: default,
        };
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let (option, value) = argument.split_once('=').unwrap_or((argument, ""));
            let mut value =
                || if value.is_empty() { arguments.next().cloned() } else { Some(value.to_owned()) };
            match option {
                "--exact" => options.is_exact = true,
                "--list" => options.is_list = true,
                "--nocapture" | "--no-capture" => options.captures = false,
                "--skip" => options.skipped.extend(value()),
                "--test-threads" => {
                    options.in_parallel = value().and_then(|text| text.parse().ok()).unwrap_or(default);
                }
                // Ignore the other options of libtest.
                other if other.starts_with('-') => {}
                _ => options.filters.push(argument.clone()),
            }
        }
        options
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
pub(crate) fn run(tests: &[Test], arguments: &[String]) -> ExitCode {
    let options = Options::parse(arguments);
    let all = runs(tests).map(|(run, ..)| run).collect::<Vec<_>>();
    let chosen = all.iter().filter(|run| options.selects(&run.name)).collect::<Vec<_>>();
    if options.is_list {
        chosen.iter().for_each(|run| println!("{}: test", run.name));
        return ExitCode::SUCCESS;
    }
    println!("\nrunning {} tests", chosen.len());
    let began = Instant::now();
    // The probe forks, so it must run before this process starts any thread.
    let machine =
        (!chosen.is_empty()).then(|| Capabilities::probe(&tun()).expect("the harness has no defect"));
    let lack = |run: &Run| machine.as_ref().and_then(|machine| machine.missing(run.needs));
    // In CI, a missing capability is an error. Otherwise ignored tests would go unnoticed.
    let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true");

    let (next, failed, ignored) = (AtomicUsize::new(0), Mutex::new(Vec::new()), AtomicUsize::new(0));
    let work = || {
        while let Some(run) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
            let name = &run.name;
            let began = Instant::now();
            let outcome = match lack(run) {
                Some(lack) if is_ci => Err(format!("{lack}; {}\n", lack.help)),
                Some(lack) => {
                    println!("test {name} ... ignored, {lack}; {}", lack.help);
                    ignored.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
                None => run_in_process(name, options.captures),
            };
            let result = if outcome.is_ok() { "ok" } else { "FAILED" };
            // If a test passed, show only those lines of its output that report skipped parts.
            let output = outcome.as_ref().map_or("", String::as_str);
            let skipped = output.lines().filter(|line| line.starts_with("skipped: "));
            let skipped = skipped.map(|line| format!("\n    {line}")).collect::<String>();
            println!("test {name} ... {result} ({:.2?}){skipped}", began.elapsed());
            if let Err(output) = outcome {
                failed.lock().expect("no thread panics").push((name, output));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..options.in_parallel {
            scope.spawn(work);
        }
    });

    let (failed, ignored) = (failed.into_inner().expect("no thread panics"), ignored.into_inner());
    for (name, output) in &failed {
        println!("\n---- {name} ----\n{output}");
    }
    if !failed.is_empty() {
        println!("\nfailures:");
        failed.iter().for_each(|(name, _)| println!("    {name}"));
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

/// Runs a test in its own process. Returns the output of the test: as `Ok` if the test passed, otherwise as `Err`.
fn run_in_process(name: &str, captures: bool) -> Result<String, String> {
    // Do not use a pipe for the output: a process that the test leaves behind would keep the pipe open.
    let output =
        memfd_create(c"output", MFdFlags::MFD_CLOEXEC).map(File::from).expect("a memfd can be created");
    let end = || -> io::Result<Option<ExitStatus>> {
        let mut command = again(ROLE);
        command.arg(name).stdin(Stdio::null());
        if captures {
            command.stdout(output.try_clone()?).stderr(output.try_clone()?);
        }
        let mut child = command.spawn()?;
        let deadline = Instant::now() + LIMIT;
        loop {
            match child.try_wait()? {
                Some(status) => return Ok(Some(status)),
                None if Instant::now() < deadline => thread::sleep(Duration::from_millis(2)),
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
        Some(status) if status.success() => Ok(text),
        Some(status) => Err(format!("{text}{status}")),
        None => Err(format!("{text}killed: it did not end within {LIMIT:?}")),
    }
}

/// Runs a test in this process. If the test panics, this process exits with a failure status.
pub(crate) fn run_in_this_process(tests: &[Test], name: &str) -> ExitCode {
    let inside = || {
        let request = Request { tun: tun(), host_listeners: Vec::new() };
        enter(&request).unwrap_or_else(|error| panic!("{error}; {}", error.help()))
    };
    let (_, body, part) = runs(tests).find(|(run, ..)| run.name == name).expect("the runner knows its tests");
    match body {
        Body::OnHost(body) => body(),
        Body::InSandbox(body) => body(&inside()),
        Body::Each(_, body) => body(&inside(), part),
    }
    ExitCode::SUCCESS
}
