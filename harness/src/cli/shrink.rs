//! `harness shrink`: finds the smallest scenario that still fails.

use std::path::PathBuf;
use std::process::ExitCode;

use super::locations::Locations;
use crate::error::Result;
use crate::report::{labelled, print_progress};
use crate::reproduce::local::{Replacements, build_of, localize};
use crate::reproduce::record::{self, FailureRecord};
use crate::reproduce::shrink::{self, ShrinkOptions};
use crate::spec::Span;

#[derive(clap::Args)]
pub(super) struct ShrinkArgs {
    /// Directory of the failed run, such as results/latest, or the file of a failure
    #[arg(value_name = "RUN")]
    run: PathBuf,
    /// Number of runs at the same time [default: number of cores]
    #[arg(long, value_name = "N", value_parser = super::jobs())]
    jobs: Option<u32>,
    /// Time for shrinking; the same command continues it
    #[arg(long, default_value = "10m", value_name = "TIME")]
    budget: Span,
    #[command(flatten)]
    replacements: Replacements,
    /// Allow this plan to start programs that you have not run before
    #[arg(long)]
    allow_programs: bool,
    #[command(flatten)]
    locations: Locations,
}

pub(super) fn run(args: &ShrinkArgs) -> Result<ExitCode> {
    let mut record = FailureRecord::first_of(&args.run)?;
    let failure = &record.failure;
    let (plan, local) = localize(&failure.plan.read()?, &args.run, &args.replacements, args.allow_programs)?;
    super::print_wrapped(&local.to_text())?;
    plan.check_machine()?;
    plan.commands().iter().for_each(|command| print_progress(command));
    // What an earlier search has learned holds only for its build.
    let directory = args.locations.results.join(format!("shrink/{}-{:.6}", failure.name, build_of(&plan)));
    print_progress(&format!("shrinking {}", failure.signature));
    let shrinking = ShrinkOptions {
        failure,
        plan: &plan,
        directory: &directory,
        jobs: args.jobs,
        budget: args.budget.into(),
        known: &[],
        on_other: &|ran| {
            super::print(&format!("  another failure is in {}\n", super::short_path(ran.run.path())))
        },
    };
    let Some(smallest) = shrinking.run()? else {
        super::print(
            "  UNKNOWN  the failure did not recur within the budget; `harness replay` tests whether it is fixed\n",
        )?;
        return Ok(ExitCode::from(2));
    };
    record.failure = smallest.failure;
    let scenario = record.failure.shrunk.clone().unwrap_or_default().scenario;
    crate::os::write(&directory.join(shrink::FILE), &scenario)?;
    record.write(&directory.join(record::FILE))?;
    let command = |name, path| format!("{} {name} {}", super::program(), super::path_argument(path));
    let file = directory.join(shrink::FILE);
    let sections = [
        ("failure", vec![record.failure.signature.to_string(), record.failure.cause()]),
        ("smallest", scenario.lines().skip(1).map(str::to_owned).collect()),
        ("fails", vec![format!("in {} runs with new randomness", record.failure.rate)]),
        ("search", vec![smallest.end]),
        ("run", vec![format!("{} {}", command("test --scenario", &file), smallest.options)]),
        ("explain", vec![command("explain", &smallest.run)]),
        ("fixed?", vec![command("replay", &directory)]),
    ];
    let text: String = sections.iter().map(|(label, lines)| labelled(label, 9, lines)).collect();
    super::print(&checkers::plain::lines(&text)).map(|()| ExitCode::SUCCESS)
}
