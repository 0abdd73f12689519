//! `harness replay`: repeats a recorded run, once or many times.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use super::locations::Locations;
use crate::error::{Error, Result};
use crate::os::stop::StopRequest;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::{ProgressView, print_progress};
use crate::reproduce::local::{Replacements, localize};
use crate::reproduce::replay::replay;
use crate::results::run_dir::{Purpose, RunDir};
use crate::results::steps;
use crate::run::RunOptions;
use crate::run::child::Runner;
use crate::spec::Mode;

#[derive(clap::Args)]
pub(super) struct ReplayArgs {
    /// Run directory, such as results/latest or results/saved/stale-read
    #[arg(value_name = "RUN")]
    run: PathBuf,
    /// Number of runs [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    runs: Option<u32>,
    /// Number of runs at the same time [default: number of cores]
    #[arg(long, value_name = "N", value_parser = super::jobs())]
    jobs: Option<u32>,
    /// Run the plan unchanged, instead of aiming at the recorded roles and repeating the scenario that failed
    #[arg(long)]
    as_planned: bool,
    /// Run the clocks of all nodes N times faster [default: as recorded; a failure is also replayed once at speed 1]
    #[arg(long, value_name = "N")]
    speed: Option<u32>,
    /// Run the plan in this mode [default: as recorded]
    #[arg(long)]
    mode: Option<Mode>,
    /// Stop the time of a stepped run after this step, and leave the cluster standing until Ctrl-C
    #[arg(long, value_name = "STEP", conflicts_with_all = ["runs", "jobs", "speed", "mode", "json", "keep_going"])]
    until: Option<usize>,
    /// Continue until the time limit when a violation has been found
    #[arg(long)]
    keep_going: bool,
    #[command(flatten)]
    replacements: Replacements,
    /// Allow this plan to start programs that you have not run before
    #[arg(long)]
    allow_programs: bool,
    #[command(flatten)]
    locations: Locations,
    /// Print the result as one JSON object on standard output
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ReplayArgs) -> Result<ExitCode> {
    let recorded = RunDir::open(&args.run)?;
    let runner = Runner::new(args.locations.results.join("replay"), args.jobs);
    let runner = Runner { keep_going: args.keep_going, ..runner };
    let mut plan = recorded.read_plan()?;
    let mode = args.mode.unwrap_or(plan.mode());
    super::refuse_unused(
        "unless the run was stepped",
        &[("--until", args.until.is_some() && !plan.stepped)],
    )?;
    super::refuse_unused(
        "except in real time",
        &[("--speed", args.speed.is_some() && mode != Mode::RealTime)],
    )?;
    if mode != plan.mode() {
        plan = plan.in_mode(mode);
        plan.check_system()?;
    }
    if let Some(speed) = args.speed {
        plan = plan.at_speed(speed);
        plan.check(&args.run)?;
    }
    let (plan, local) = localize(&plan, &args.run, &args.replacements, args.allow_programs)?;
    plan.check_machine()?;
    plan.commands().iter().for_each(|command| print_progress(command));
    if let Some(step) = args.until {
        return stand(&recorded, &plan, step, &args.locations);
    }
    let mut replayed = replay(&recorded, &plan, &runner, args.runs.unwrap_or(1), args.as_planned)?;
    let mut object = replayed.to_json();
    object["ran"] = serde_json::json!(local);
    let text = local.to_text() + &replayed.to_text();
    let printed = super::print_report(args.json, object, &text, &replayed.plan.left_out);
    super::conclude(replayed.verdict(), replayed.error.take().map_or(printed, Err))
}

/// Repeats a stepped run in this process, up to a step.
fn stand(recorded: &RunDir, plan: &Admitted<Plan>, step: usize, locations: &Locations) -> Result<ExitCode> {
    let steps = steps::read(recorded)?;
    let Some(until) = steps.get(..step).filter(|_| step > 0) else {
        return Err(Error::usage(format!("--until {step}: the run has the steps 1 to {}", steps.len())));
    };
    let listeners = vec![SocketAddr::from(([127, 0, 0, 1], 0)); plan.nodes.into()];
    let (sandbox, run) =
        Locations { results: locations.results.join("replay") }.enter(plan, Purpose::Test, listeners)?;
    let runtime = crate::os::runtime()?;
    let stop = StopRequest::on_signals(&runtime)?;
    let options =
        RunOptions { keep_pcap: true, keep_going: true, always_reports: true, until_step: Some(until) };
    runtime.block_on(crate::run::run(
        plan,
        &run,
        &sandbox,
        options,
        &ProgressView::new("drive", 0),
        &stop,
    ))?;
    if !stop.requested() {
        return Err(Error::harness(format!("the replay has ended before step {step}"))
            .help("`harness replay` shows where it differs"));
    }
    Ok(ExitCode::SUCCESS)
}
