//! `harness shrink`: finds the smallest scenario that still fails.

use std::path::PathBuf;
use std::process::ExitCode;

use super::locations::Locations;
use crate::error::{Error, Result};
use crate::report::print_progress;
use crate::reproduce::local::{Replacements, localize};
use crate::reproduce::shrink::{Effort, shrink};
use crate::results::run_dir::RunDir;
use crate::run::child::Runner;
use crate::spec::Span;

#[derive(clap::Args)]
pub(super) struct ShrinkArgs {
    /// Directory of the failed run, such as results/latest
    #[arg(value_name = "RUN")]
    run: PathBuf,
    /// Maximum number of runs per candidate; the smallest plan gets twice as many at the end [default: 6; 3 if stepped]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: Option<u32>,
    /// Number of runs at the same time [default: number of cores]
    #[arg(long, value_name = "N", value_parser = super::jobs())]
    jobs: Option<u32>,
    /// Time for the search; the same command continues it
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
    let failed = RunDir::open(&args.run)?;
    let plan = failed.read_plan()?;
    let (plan, local) = localize(&plan, &args.run, &args.replacements, args.allow_programs)?;
    plan.check_machine()?;
    super::print_wrapped(&local.to_text())?;
    plan.commands().iter().for_each(|command| print_progress(command));
    let name =
        failed.path().file_name().ok_or_else(|| Error::usage("the root directory is not a run directory"))?;
    let directory = args.locations.results.join("shrink").join(name);
    let runner = Runner::new(directory.join("runs"), args.jobs);
    let tries = args.runs.unwrap_or(if plan.stepped { 3 } else { 6 });
    let effort = Effort { tries, confirmations: 2 * tries, budget: args.budget.into() };
    let shrunk = shrink(&failed, &plan, &directory, &runner, effort)?;
    let program = super::program();
    let file = super::path_argument(&directory.join(crate::reproduce::shrink::FILE));
    super::print(&format!(
        "{}  run          {program} test --scenario {file} {}\n",
        shrunk.text, shrunk.options
    ))?;
    if let Some(run) = shrunk.run {
        super::print(&format!("  explain      {program} explain {}\n", super::path_argument(run.path())))?;
    }
    Ok(ExitCode::SUCCESS)
}
