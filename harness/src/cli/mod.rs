//! The command line, with one file per subcommand. Exit status as in Jepsen: 0 valid, 1 invalid, 2 unknown,
//! 254 usage error, 255 other error.

use std::io::{self, Write};
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anstream::{AutoStream, ColorChoice};
use checkers::Verdict;
use clap::{CommandFactory, Parser, Subcommand};
use evidence::text::plain;
use systems::error::{Error, Result};
use systems::shell::quoted;

use crate::exit::Exit;
use crate::os::short_path;
use crate::os::wrap;
use crate::plan::Plan;
use crate::report::{NextSteps, live};
use crate::results::judgement::Judgement;
use crate::results::locate::locate;
use crate::spec::refuse_unused;
use evidence::Observable;

mod check;
mod child;
mod clean;
mod compare;
#[cfg(test)]
mod docs;
mod doctor;
mod explain;
mod generate;
mod hints;
mod list;
mod locations;
mod replay;
mod report;
mod series;
mod settle;
mod shrink;
mod single_run;
mod stepped_boot;
mod suite;
mod test;
mod up;

pub use list::Page;

/// Runs a Raft cluster as OS processes, injects faults while clients send requests, and checks the recorded
/// history.
///
/// Begin with `harness test`, which tests a built-in store. `harness init` writes a description for your own.
/// Then `harness doctor` tries it, `harness suite raft` tests Raft's hard cases, and `harness nightly`
/// searches for further bugs. `harness list docs` shows the manual.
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
    #[command(after_help = "Example: harness test --bug stale-read --faults partition:leader")]
    Test(Box<test::TestArgs>),
    /// Run two configurations with the same seeds and report the differences
    #[command(
        after_help = "Example: harness compare --a pre-vote=off --b pre-vote=on --scenario follower-returns"
    )]
    Compare(Box<compare::CompareArgs>),
    /// Test the rules of Raft (`raft`) or of PreVote (`pre-vote`), or run a folder of tests or a suite file
    #[command(after_help = "Example: harness suite raft --system ./mykv.toml")]
    Suite(Box<suite::SuiteArgs>),
    /// Test a system with new seeds, and fail until a commit accepts or closes each failure
    #[command(after_help = "Example: harness nightly --budget 4h --allow-programs")]
    Nightly(Box<suite::NightlyArgs>),
    /// Mark a failure as known, so that nights pass although it occurs
    #[command(after_help = "Example: harness accept lost-write-3fa2c1 'issue 1234'")]
    Accept(settle::AcceptArgs),
    /// Mark a failure as fixed, and write a regression scenario that every night replays
    #[command(after_help = "Example: harness close lost-write-3fa2c1 'fixed in 4f2a9c1'")]
    Close(settle::SettleArgs),
    /// Test whether a failure recurs, or repeat any recorded run
    #[command(after_help = "Example: harness replay history.jsonl")]
    Replay(Box<replay::ReplayArgs>),
    /// Find the smallest scenario that still fails, and the faults that it needs
    #[command(after_help = "Example: harness shrink history.jsonl")]
    Shrink(shrink::ShrinkArgs),
    /// Describe what happened in a run, and the evidence of its violations
    #[command(after_help = "Example: harness explain history.jsonl")]
    Explain(explain::ExplainArgs),
    /// Check recorded runs or history files again; starts no nodes
    #[command(after_help = "Example: harness check history.edn")]
    Check(check::Args),
    /// Write the reports of runs, merge the shards of a series, or save a failed run
    #[command(after_help = "Example: harness report history.jsonl")]
    Report(report::ReportArgs),
    /// Run a cluster without faults until Ctrl-C, for example to send requests with curl
    #[command(after_help = "Example: harness up --nodes 3")]
    Up(Box<up::UpArgs>),
    /// Write a commented description of your system, and a suite for it
    #[command(after_help = "Example: harness init --system ./mykv.toml")]
    Init(suite::Init),
    /// List faults, checkers, systems, versions, workloads, scenarios, suites and more, or print the manual
    #[command(after_help = "Example: harness list faults")]
    List(list::ListArgs),
    /// Check what this machine or a description supports, or download systems
    #[command(after_help = "Example: harness doctor --system ./mykv.toml")]
    Doctor(doctor::DoctorArgs),
    /// Delete old runs
    #[command(after_help = "Example: harness clean --keep 10")]
    Clean(clean::CleanArgs),
    /// Print the completions for a shell
    #[command(hide = true)]
    Completions(generate::Completions),
    /// Print the manual page
    #[command(hide = true)]
    Man(generate::Man),
    /// Perform one run for another harness
    #[command(hide = true)]
    Child(child::ChildArgs),
}

/// Runs the command line of this process. `book` has the pages that `harness list docs` prints.
pub fn main(book: &[Page]) -> ExitCode {
    // Nodes of raft-kv and bully run in this executable too.
    let mut args = std::env::args_os().skip(1).peekable();
    match args.peek().and_then(|first| first.to_str()) {
        Some("raft-kv") => return raft_kv::cli::main_from(args),
        Some("bully") => return raft_kv::bully::cli::main_from(args),
        // The probe that reads the clocks of a node is also in this executable.
        Some(sandbox::time::probe::ARGUMENT) => return sandbox::time::probe::main(),
        Some(systems::image::enter::ARGUMENT) => return systems::image::enter::main(args.skip(1)),
        Some(_) | None => (),
    }

    crate::os::allow_more_files();
    sandbox::os::memory::watch();

    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) if error.kind() == clap::error::ErrorKind::DisplayVersion => {
            return print(&version()).map_or(Exit::Error, |()| Exit::Success).into();
        }
        Err(mut error) => {
            hints::correct(&mut error, Cli::command());
            let _ = error.print();
            return Exit::from(&error).into();
        }
    };

    crate::run::event::listen(live::show);
    // The panic handler has already printed the message. A panic is an internal error, never a verdict.
    let outcome = catch_unwind(|| run(&cli.command, book)).unwrap_or_else(|_| {
        Err(Error::harness("harness panicked; this is a bug in harness, please report it"))
    });
    outcome.unwrap_or_else(|error| {
        live::clear();
        print_error(&error);
        Exit::from(&error).into()
    })
}

fn run(command: &Command, book: &[Page]) -> Result<ExitCode> {
    sandbox::net::become_ordinary_process()
        .map_err(|error| Error::harness(format!("failed to fork: {error}")))?;
    crate::os::protect_new_files();

    match command {
        Command::Test(args) => test::run(args),
        Command::Up(args) => up::run(args),
        Command::Compare(args) => compare::run(args),
        Command::Check(args) => check::run(args),
        Command::Suite(args) => suite::run(args),
        Command::Nightly(args) => suite::nightly(args),
        Command::Accept(args) => settle::accept(args),
        Command::Close(args) => settle::close(args),
        Command::Init(args) => suite::init(args),
        Command::Replay(args) => replay::run(args),
        Command::Report(args) => report::run(args),
        Command::Clean(args) => clean::run(args),
        Command::Shrink(args) => shrink::run(args),
        Command::Explain(args) => explain::run(args),
        Command::List(args) => list::run(args, book),
        Command::Doctor(args) => doctor::run(args),
        Command::Completions(args) => generate::completions(args),
        Command::Man(args) => generate::man(args),
        Command::Child(args) => child::run(args),
    }
}

fn print_error(error: &Error) {
    systems::terminal::eprint(&wrap::for_stream(&format!("{error}\n"), io::stderr()));
}

/// Prints on standard output. Ignores a closed pipe: a reader such as `head` must not change the exit status.
fn print(text: &str) -> Result<()> {
    let mut text = plain::without_ci_commands(&plain::lines(text));
    if AutoStream::choice(&io::stdout()) != ColorChoice::Never {
        text = coloured(&text);
    }
    match io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Error::harness(format!("failed to write to standard output: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prints sentences, which wrap at the width of the terminal. JSON, files and commands must not wrap.
fn print_wrapped(text: &str) -> Result<()> {
    print(&wrap::for_stream(text, io::stdout()))
}

/// Many builds have the same version number, so this adds the revision, and the digest by which journals and
/// stepped runs tell builds apart.
fn version() -> String {
    let revision = option_env!("HARNESS_REVISION").map(|revision| format!("revision {revision}, "));
    let digest =
        systems::program::sha256(Path::new("/proc/self/exe")).unwrap_or_else(|_| "unknown".to_owned());
    format!("harness {} ({}build {digest:.8})\n", env!("CARGO_PKG_VERSION"), revision.unwrap_or_default())
}

/// What the user can do after the verdict.
fn next_steps(judgement: &Judgement, record: &Path, plan: &Plan) -> NextSteps {
    NextSteps {
        program: program(),
        run: Some(shortest_argument(record)),
        report: judgement.has_report.then(|| short_path(&record.join("report.html"))),
        bug: plan.settings.bug.clone(),
        left_out: plan.left_out.clone(),
        toured_system: toured_system(plan),
        is_interrupted: crate::os::stop::was_signalled(),
    }
}

/// Names a run for the next command: by the link `latest` if that leads to it, which is also the default.
fn shortest_argument(record: &Path) -> String {
    let is_link_to_it = |link: &PathBuf| {
        link.canonicalize().is_ok_and(|real| record.canonicalize().is_ok_and(|target| target == real))
    };
    if is_link_to_it(&crate::results::argument::LATEST.into()) {
        return String::new();
    }
    let latest = record.ancestors().nth(2).map(|results| results.join("latest")).filter(is_link_to_it);
    path_argument(latest.as_deref().unwrap_or(record))
}

/// Returns `--system` with the user's value if the plan is the tour of a described store with Raft's terms.
fn toured_system(plan: &Plan) -> Option<String> {
    let spec = plan.spec.as_ref()?;
    let is_tour = plan.scenario.is_none() && plan.search.is_empty() && spec.faults.is_none();
    let is_raft =
        plan.description_path().is_some() && plan.expectations.shown.contains(Observable::DurableTerm);
    let system = spec.cluster.system.as_ref().filter(|_| is_tour && is_raft)?;
    Some(format!("--system {}", quoted(system.clone())))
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

/// Returns the exit status of a command that has a verdict. If there was also an error, such as output that
/// could not be written, an invalid verdict takes precedence over the error. The error takes precedence over
/// any other verdict.
fn conclude(verdict: Verdict, result: Result<()>) -> Result<ExitCode> {
    match result {
        Err(error) if verdict == Verdict::Invalid => print_error(&error),
        result => result?,
    }
    Ok(Exit::from(verdict).into())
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

/// Returns the record that a path stands for, and says on standard error which one that is.
fn opened(path: &Path) -> Result<PathBuf> {
    let path = locate(path)?;
    if let Ok(real) = path.canonicalize() {
        live::print_labelled("record", &short_path(&real));
    }
    Ok(path)
}

/// Parses the path of a directory.
fn directory(text: &str) -> std::result::Result<PathBuf, String> {
    if text.is_empty() { Err("the path is empty".to_owned()) } else { Ok(text.into()) }
}

/// Parses the number of runs at the same time. With more clusters, the nodes would be too slow for their
/// election timeouts on any machine.
fn jobs() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=64)
}

/// Hides all but the common options from `-h`, so that it fits on one screen.
fn short_help(argument: clap::Arg) -> clap::Arg {
    let common = [
        "system",
        "nodes",
        "param",
        "pre_vote",
        "bug",
        "faults",
        "scenario",
        "workload",
        "time_limit",
        "mode",
        "seed",
        "runs",
        "budget",
        "results",
        "json",
        "a",
        "b",
    ];
    let is_common = common.contains(&argument.get_id().as_str());
    argument.hide_short_help(!is_common)
}

/// A new seed, for runs without `--seed`. The run prints and records it.
fn fresh_seed() -> u64 {
    // The seed has at most six digits, so that it is easy to type. It may be predictable.
    crate::os::clock::monotonic_ns() / 1000 % 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn each_command_has_an_example_that_it_accepts() {
        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let example = command.get_after_help().expect("each command has an example").to_string();
            let line = example.strip_prefix("Example: ").expect(&example);
            let (words, quoted) =
                line.split_once(" '").map_or((line, None), |(words, rest)| (words, Some(rest)));
            let parsed = Cli::command().try_get_matches_from(words.split(' ').chain(quoted)).expect(line);
            assert_eq!(parsed.subcommand_name(), Some(command.get_name()));
        }
    }
}
