//! `harness replication`: measures how many acknowledged writes each mode of replication loses under each fault.

use std::process::ExitCode;

use checkers::Verdict;
use serde_json::json;
use systems::error::Result;
use systems::names;

use super::place::Series;
use crate::child::Runner;
use crate::left_out::LeftOut;
use crate::plan::plan;
use crate::replication::{self, SCENARIOS, table};
use crate::spec::RunSpec;

/// The version of the JSON output format.
const FORMAT: u32 = 1;

#[derive(clap::Args)]
pub(super) struct Args {
    /// Run only these modes (`--list` shows all)
    #[arg(value_name = "MODE")]
    modes: Vec<String>,
    /// Run only this scenario
    #[arg(long, value_name = "NAME", value_parser = SCENARIOS)]
    scenario: Option<String>,
    /// List the modes with their options of `harness test`, and exit
    #[arg(long)]
    list: bool,
    /// Number of runs of each mode in each scenario
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1000))]
    runs: u64,
    #[command(flatten)]
    series: Series,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let mut modes = replication::modes();
    if let Some(name) = args.modes.iter().find(|name| modes.iter().all(|mode| mode.name != **name)) {
        let known = modes.iter().map(|mode| mode.name.as_str());
        return Err(names::unknown("mode", name, known, "harness replication --list"));
    }
    modes.retain(|mode| args.modes.is_empty() || args.modes.contains(&mode.name));
    if args.list {
        let lines = modes.iter().map(|mode| format!("  {}\n    {}\n", mode.name, mode.spec().to_options()));
        return super::print(&lines.collect::<String>()).map(|()| ExitCode::SUCCESS);
    }
    // All plans are drawn first, because the probe of this machine needs a process with one thread.
    let mut plans = Vec::new();
    for scenario in args.scenario.as_deref().map_or(SCENARIOS.to_vec(), |only| vec![only]) {
        for mode in &modes {
            let spec = RunSpec { scenario: Some(scenario.to_owned()), ..mode.spec() };
            let config = spec.resolve(&args.series.place.tun)?;
            for seed in super::seeds(args.series.seed, args.runs)? {
                plans.push((mode, plan(&config, seed)?));
            }
        }
    }
    let mut left_out = LeftOut::default();
    plans.iter().for_each(|(mode, plan)| left_out.add_part(&mode.name, [plan]));
    let results = args.series.place.results.join("replication");
    let runner = Runner { results, tun: args.series.place.tun.clone(), keep_going: true };
    let mut runs = Vec::new();
    let ended = replication::run(plans, args.series.jobs, &runner, &mut runs);
    let verdict =
        replication::verdict(&runs).max(if ended.is_ok() { Verdict::Valid } else { Verdict::Unknown });
    let object = json!({"format": FORMAT, "verdict": verdict, "runs": runs});
    let printed = super::print_report(args.series.json, object, &table::text(&modes, &runs), &left_out);
    super::conclude(verdict, ended.and(printed))
}
