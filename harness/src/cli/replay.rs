//! `harness replay`: repeats a recorded run, once or many times.

use std::path::PathBuf;
use std::process::ExitCode;

use super::locations::Locations;
use crate::error::{Error, Result};
use crate::plan::{Environment, Plan};
use crate::report::{files::judge_run, print_progress};
use crate::reproduce::local::{Replacements, localize};
use crate::reproduce::replay::replay;
use crate::results::run_dir::RunDir;
use crate::run::child::Runner;
use crate::simulation;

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
    #[arg(long, value_name = "N", conflicts_with = "simulated")]
    speed: Option<u32>,
    /// Run the plan of a simulated run on real processes
    #[arg(long)]
    real: bool,
    /// Run the plan of a real run of raft-kv in the simulation; each repetition has other election timeouts and latencies
    #[arg(long, conflicts_with_all = ["real", "jobs", "keep_going", "system", "binary"])]
    simulated: bool,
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
    if plan.simulation.is_some() && !args.real {
        return simulated(&recorded, &plan, args);
    }
    let unused = [("--real", args.real && plan.simulation.is_none())];
    super::refuse_unused("for a run on real processes", &unused)?;
    plan = plan.in_environment(args.simulated.then(Environment::default));
    if args.simulated {
        plan.check_system()?;
    }
    if let Some(speed) = args.speed {
        plan = plan.at_speed(speed);
        plan.check(&args.run)?;
    }
    let (plan, local) = localize(&plan, &args.run, &args.replacements, args.allow_programs)?;
    plan.check_machine()?;
    plan.commands().iter().for_each(|command| print_progress(command));
    let mut replayed = replay(&recorded, &plan, &runner, args.runs.unwrap_or(1), args.as_planned)?;
    let mut object = replayed.to_json();
    object["ran"] = serde_json::json!(local);
    let text = local.to_text() + &replayed.to_text();
    let printed = super::print_report(args.json, object, &text, &replayed.plan.left_out);
    super::conclude(replayed.verdict(), replayed.error.take().map_or(printed, Err))
}

/// Simulates a recorded run again and checks that it has the same events.
fn simulated(recorded: &RunDir, plan: &Plan, args: &ReplayArgs) -> Result<ExitCode> {
    let options = [
        ("--system or --binary", args.replacements != Replacements::default()),
        ("--runs", args.runs.is_some()),
        ("--jobs", args.jobs.is_some()),
        ("--as-planned", args.as_planned),
        ("--speed", args.speed.is_some()),
        ("--keep-going", args.keep_going),
    ];
    super::refuse_unused("without --real, because a simulated run repeats exactly", &options)?;
    if !simulation::is_same(recorded, plan)? {
        let message = "the simulation differs from the saved run, because this version of harness simulates differently";
        return Err(Error::harness(message).help("use the version that saved the run; plan.json contains it"));
    }
    let verdict = judge_run(recorded)?.verdict;
    let object = serde_json::json!({ "format": 1, "verdict": verdict, "reproduced": 1 });
    let text = format!("  the simulated run is identical, byte for byte; it is {verdict}\n");
    super::conclude(verdict, super::print_report(args.json, object, &text, &plan.left_out))
}
