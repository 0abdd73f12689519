//! The command line, with one file per subcommand. Exit status as in Jepsen: 0 valid, 1 invalid, 2 unknown, 254 usage error,
//! 255 other error.

use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ::systems::error::{Error, Result};
use ::systems::shell::quoted;
use anstream::{AutoStream, ColorChoice};
use checkers::{Verdict, plain};
use clap::{Parser, Subcommand};
use nemesis::net::SandboxError;

use crate::judge::Judgement;
use crate::left_out::LeftOut;
use crate::plan::Plan;
use crate::report::NextSteps;
use crate::run_dir::RunDir;
use crate::spec::RunConfig;

mod bugs;
mod check;
mod clean;
mod compare;
mod conformance;
mod doctor;
mod elections;
mod explain;
mod finds;
mod generate;
mod hunt;
mod list;
mod nightly;
mod place;
mod replay;
mod replication;
mod report;
mod save;
mod serve;
mod shrink;
mod simulate;
mod systems;
mod test;
mod up;

/// Runs a Raft cluster as OS processes, injects faults while clients send requests, and checks the recorded history.
#[derive(Parser)]
#[command(name = "harness", version, max_term_width = 100, after_help = EXIT_STATUS)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const EXIT_STATUS: &str = "Exit status: 0 valid, 1 invalid, 2 unknown, 254 usage error, 255 other error.";

#[derive(Subcommand)]
enum Command {
    /// Run a cluster, inject faults, and check the recorded history
    Test(Box<test::Args>),
    /// Run a cluster without faults until Ctrl-C, for example to send requests with curl
    Up(Box<up::Args>),
    /// Run two configurations with the same seeds and report the differences
    Compare(Box<compare::Args>),
    /// Compare how systems elect a leader after a crash, a partition, or a needless election
    Elections(elections::Args),
    /// Measure how many acknowledged writes each mode of replication loses, and how long it does not serve
    Replication(replication::Args),
    /// Run systems with documented behaviour and report where the verdict differs from the documentation
    Conformance(conformance::Args),
    /// Reproduce the known bugs of released software, on affected and on fixed versions
    Finds(finds::Args),
    /// Simulate raft-kv in virtual time with many seeds; starts no nodes
    ///
    /// With --faults or --scenario, a seed has the same plan as in `harness test`. Otherwise, each seed draws many
    /// overlapping faults, and also the size, settings, workload and rate that you do not set, in place of their defaults.
    Simulate(Box<simulate::Args>),
    /// Test the harness itself: search for each planted bug of raft-kv, and for false alarms
    Bugs(bugs::Args),
    /// Check recorded runs or history files again; starts no nodes
    Check(check::Args),
    /// Write the HTML report of a recorded run, or the index of a results directory
    Report(report::Args),
    /// Show all runs of a results directory in a browser
    Serve(serve::Args),
    /// Delete old runs
    Clean(clean::Args),
    /// Search a system for bugs for a given time, with the faults that have exposed bugs before
    Hunt(hunt::Args),
    /// Run a test matrix for a given time, and report which failures are new
    Nightly(nightly::Nightly),
    /// Combine the parts of a night that ran on several machines
    Merge(nightly::Merge),
    /// Write an example of a test matrix for `harness nightly`
    Init(nightly::Init),
    /// Repeat a recorded run, with its faults triggered by the same events, and report how often it fails
    Replay(replay::Args),
    /// Find the smallest plan that still fails
    Shrink(shrink::Args),
    /// Save a failed run in results/saved, so that the tests of later versions check it again
    Save(save::Args),
    /// Explain an invalid run: its cause, the evidence, and what happened before
    Explain(explain::Args),
    /// List faults, checkers, situations, systems, workloads, scenarios and bugs
    List(list::Args),
    /// List the available versions of systems, or download them
    Systems(systems::Args),
    /// Check which faults this machine supports, and show how to enable the others
    Doctor(doctor::Args),
    /// Print the completions for a shell
    Completions(generate::Completions),
    /// Print the manual page
    Man(generate::Man),
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    // Nodes of raft-kv and bully run in this executable too.
    let mut args = std::env::args_os().skip(1).peekable();
    match args.peek().and_then(|first| first.to_str()) {
        Some("raft-kv") => return raft_kv::cli::main_from(args),
        Some("bully") => return raft_kv::bully::cli::main_from(args),
        Some(_) | None => (),
    }
    // The probe that reads the clocks of a node is also in this executable.
    if std::env::args_os().nth(1).is_some_and(|first| first == nemesis::clock::probe::ARGUMENT) {
        return nemesis::clock::probe::main();
    }
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are not errors, and go to standard output.
            let status = if error.use_stderr() { 254 } else { 0 };
            let _ = error.print();
            return ExitCode::from(status);
        }
    };
    // The panic handler has already printed the message. A panic is an internal error, never a verdict.
    let outcome = catch_unwind(|| run(&cli.command)).unwrap_or_else(|_| {
        Err(Error::harness("harness panicked; this is a bug in harness, please report it"))
    });
    outcome.unwrap_or_else(|error| {
        print_error(&error);
        ExitCode::from(error.exit_status())
    })
}

fn run(command: &Command) -> Result<ExitCode> {
    match command {
        Command::Test(args) => test::run(args),
        Command::Up(args) => up::run(args),
        Command::Compare(args) => compare::run(args),
        Command::Elections(args) => elections::run(args),
        Command::Replication(args) => replication::run(args),
        Command::Conformance(args) => conformance::run(args),
        Command::Finds(args) => finds::run(args),
        Command::Bugs(args) => bugs::run(args),
        Command::Simulate(args) => simulate::run(args),
        Command::Check(args) => check::run(args),
        Command::Hunt(args) => hunt::run(args),
        Command::Nightly(args) => nightly::run(args),
        Command::Merge(args) => nightly::merge(args),
        Command::Init(args) => nightly::init(args),
        Command::Replay(args) => replay::run(args),
        Command::Report(args) => report::run(args),
        Command::Serve(args) => serve::run(args),
        Command::Clean(args) => clean::run(args),
        Command::Shrink(args) => shrink::run(args),
        Command::Save(args) => save::run(args),
        Command::Explain(args) => explain::run(args),
        Command::List(args) => list::run(args),
        Command::Systems(args) => systems::run(args),
        Command::Doctor(args) => doctor::run(args),
        Command::Completions(args) => generate::completions(args),
        Command::Man(args) => generate::man(args),
    }
}

/// Prints an error on standard error. Ignores a failure to print, because the exit status reports the error too.
fn print_error(error: &Error) {
    let _ = writeln!(io::stderr(), "{error}");
}

/// Prints on standard output. Ignores a closed pipe: a reader such as `head` must not change the exit status.
fn print(text: &str) -> Result<()> {
    let mut text = plain::lines(text);
    if AutoStream::choice(&io::stdout()) != ColorChoice::Never {
        text = coloured(&text).into();
    }
    match io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Error::harness(format!("failed to write to standard output: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prints the report of a series of runs, as JSON or as text, with what the runs have left out.
fn print_report(is_json: bool, mut object: serde_json::Value, text: &str, left_out: &LeftOut) -> Result<()> {
    object["left_out"] = serde_json::json!(left_out);
    print(&if is_json { format!("{object}\n") } else { format!("{text}{}", left_out.to_text()) })
}

/// Refuses the first of these options that is set, because it has no effect in this `case`.
fn refuse_unused(case: &str, options: &[(&str, bool)]) -> Result<()> {
    match options.iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) => Err(Error::usage(format!("{name} has no effect {case}")).help("remove it")),
        None => Ok(()),
    }
}

/// What the user can do after the verdict.
fn next_steps(judgement: &Judgement, run: &RunDir, plan: &Plan) -> NextSteps {
    NextSteps {
        program: program(),
        run: Some(path_argument(run.path())),
        report: judgement.has_report.then(|| short_path(&run.report())),
        bug: plan.settings.bug.clone(),
        left_out: plan.left_out.clone(),
    }
}

/// Colours the verdicts at the beginning of a line.
fn coloured(text: &str) -> String {
    let colours = [("INVALID", 31), ("UNKNOWN", 33), ("VALID", 32)];
    let line = |line: &str| {
        let rest = line.strip_prefix("  ").unwrap_or_default();
        let is_shown = |verdict: &str| rest.strip_prefix(verdict).is_some_and(|rest| rest.starts_with(' '));
        match colours.iter().find(|(verdict, _)| is_shown(verdict)) {
            Some((verdict, colour)) => {
                line.replacen(verdict, &format!("\u{1b}[1;{colour}m{verdict}\u{1b}[0m"), 1)
            }
            None => line.to_owned(),
        }
    };
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Returns the exit status of a command that has a verdict. If there was also an error, such as output that could not
/// be written, an invalid verdict takes precedence over the error. The error takes precedence over any other verdict.
fn conclude(verdict: Verdict, result: Result<()>) -> Result<ExitCode> {
    match result {
        Err(error) if verdict == Verdict::Invalid => print_error(&error),
        result => result?,
    }
    Ok(exit_code(verdict))
}

/// The exit status of a verdict.
fn exit_code(verdict: Verdict) -> ExitCode {
    ExitCode::from(match verdict {
        Verdict::Valid => 0,
        Verdict::Invalid => 1,
        Verdict::Unknown => 2,
    })
}

/// The error for a sandbox that could not be created.
fn sandbox_error(error: &SandboxError) -> Error {
    Error::harness(error).help(error.help())
}

/// The name by which the user started this program, quoted for a shell.
fn program() -> String {
    std::env::args_os().next().map_or_else(|| "harness".to_owned(), quoted)
}

/// The path as a command-line argument, quoted for a shell.
fn path_argument(path: &Path) -> String {
    let path = short_path(path);
    quoted(if path.starts_with('-') { format!("./{path}") } else { path })
}

/// Returns the path relative to the working directory if the path is inside this directory. Otherwise, returns the path
/// unchanged.
fn short_path(path: &Path) -> String {
    let relative =
        std::env::current_dir().ok().and_then(|dir| path.strip_prefix(dir).ok().map(ToOwned::to_owned));
    let path = relative.as_deref().unwrap_or(path);
    if path.as_os_str().is_empty() { ".".to_owned() } else { path.display().to_string() }
}

/// The complete specification of a run as TOML, after a comment with `name`.
fn specification(name: &str, config: &RunConfig) -> String {
    let spec = config.spec.as_ref().map(|spec| spec.to_toml()).unwrap_or_default();
    format!("# {name}\n{spec}")
}

/// The runtime for clients. Call this only inside the sandbox, because a process with several threads cannot enter a
/// sandbox.
fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| Error::harness(format!("failed to start the runtime: {error}")))
}

/// Parses the path of a directory.
fn directory(text: &str) -> std::result::Result<PathBuf, String> {
    if text.is_empty() { Err("the path is empty".to_owned()) } else { Ok(text.into()) }
}

/// Parses the maximum number of runs that are in progress at the same time.
fn jobs(text: &str) -> std::result::Result<NonZeroUsize, String> {
    let jobs = text.parse().ok().filter(|jobs: &NonZeroUsize| jobs.get() <= JOBS_MAX);
    jobs.ok_or_else(|| format!("choose 1 to {JOBS_MAX}"))
}

/// Maximum value of `--jobs`. Each run has its own cluster. With more clusters at the same time, the nodes would be too
/// slow for their election timeouts on any machine.
const JOBS_MAX: usize = 64;

/// The seeds from `first` to `first + count - 1`.
fn seeds(first: u64, count: u64) -> Result<Range<u64>> {
    let end = first.checked_add(count);
    end.map(|end| first..end).ok_or_else(|| {
        Error::usage(format!("--seed {first}: {count} seeds from this one exceed the largest number"))
            .help("choose a smaller seed")
    })
}

/// A new seed, for runs without `--seed`. The run prints and records it.
fn fresh_seed() -> u64 {
    // The seed has at most six digits, so that it is easy to type. It may be predictable.
    crate::clock::monotonic_ns() / 1000 % 1_000_000
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }
}
