//! `harness shrink`: finds the smallest plan that still fails.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use super::locations::Locations;
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::report::files::judge_run;
use crate::report::print_progress;
use crate::reproduce::local::{Replacements, localize};
use crate::reproduce::shrink::{Effort, options, shrink, simulated};
use crate::results::run_dir::RunDir;
use crate::run::child::Runner;
use crate::simulation;
use crate::spec::Span;

#[derive(clap::Args)]
pub(super) struct ShrinkArgs {
    /// Directory of the failed run, such as results/latest
    #[arg(value_name = "RUN")]
    run: PathBuf,
    /// Maximum number of runs per candidate; the smallest plan gets twice as many at the end [default: 6]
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
    if plan.simulation.is_some() {
        return simulated(&failed, &plan, args);
    }
    let (plan, local) = localize(&plan, &args.run, &args.replacements, args.allow_programs)?;
    plan.check_machine(&args.locations.tun)?;
    super::print_wrapped(&local.to_text())?;
    plan.commands().iter().for_each(|command| print_progress(command));
    let name =
        failed.path().file_name().ok_or_else(|| Error::usage("the root directory is not a run directory"))?;
    let directory = args.locations.results.join("shrink").join(name);
    let runner = Runner::new(directory.join("runs"), &args.locations.tun, args.jobs);
    let tries = args.runs.unwrap_or(6);
    let effort = Effort { tries, confirmations: 2 * tries, budget: args.budget.into() };
    let shrunk = shrink(&failed, &plan, &directory, &runner, effort)?;
    super::print_wrapped(&(shrunk.to_text() + &plan.left_out.to_text()))?;
    let mut text = String::new();
    let file = |name| super::path_argument(&directory.join(name));
    let mut suggest = |label, command| text += &format!("  {label:<13}{} {command}\n", super::program());
    suggest("run scenario", format!("test --scenario {} {}", file("scenario.toml"), options(shrunk.plan())));
    suggest("run plan", format!("test --plan {}", file("plan.json")));
    if let Some(run) = shrunk.run() {
        suggest("explain", format!("explain {}", super::path_argument(run.path())));
    }
    super::print(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Finds a smaller simulated run, and saves it as a run directory.
fn simulated(failed: &RunDir, plan: &Plan, args: &ShrinkArgs) -> Result<ExitCode> {
    let options = [
        ("--system or --binary", args.replacements != Replacements::default()),
        ("--runs", args.runs.is_some()),
        ("--jobs", args.jobs.is_some()),
    ];
    super::refuse_unused("for a simulated run", &options)?;
    let Some(diagnosis) = judge_run(failed)?.diagnosis else {
        return Err(Error::usage("this run is not invalid, so there is nothing to shrink"));
    };
    let deadline = Instant::now() + Duration::from(args.budget);
    let smallest = simulated::shrink(plan, &diagnosis.checker, deadline);
    let end = if Instant::now() < deadline {
        "no smaller plan fails"
    } else {
        "reached the time limit; shrink the result to continue"
    };
    let run = simulation::save_in(&args.locations.results.join("shrink"), &smallest)?;
    let (program, run) = (super::program(), super::path_argument(run.path()));
    let (smallest, left_out) = (smallest.summary(), plan.left_out.to_text());
    super::print_wrapped(&format!("  smallest {smallest}\n  search   {end}\n{left_out}"))?;
    super::print(&format!("  explain  {program} explain {run}\n"))?;
    Ok(ExitCode::SUCCESS)
}
