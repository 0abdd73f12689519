//! `harness elections`: compares how systems elect a leader after a crash, a partition, or a needless election.

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use systems::error::{Error, Result};

use super::place::Series;
use crate::child::Runner;
use crate::elections::{Case, DEFAULT_SCENARIOS, DEFAULT_SYSTEMS, elections};
use crate::left_out::{Kind, LeftOut};
use crate::plan::{Plan, plan};
use crate::scenario;
use crate::spec::{self, ClusterSpec, RunSpec};

/// Client requests per second in each run. The rate is high enough for a scenario to detect that a leader serves
/// requests, and low enough that most packets between nodes belong to elections and heartbeats.
const RATE: u32 = 100;

#[derive(clap::Args)]
pub(super) struct Args {
    /// Systems, each followed by options of `test`, for example `raft-kv,pre-vote=off etcd@3.4.23` [default: raft-kv and etcd
    /// without and with PreVote, zookeeper, redis and bully, if this machine can run them]
    #[arg(value_name = "SYSTEM[,OPTION=VALUE…]", value_parser = spec::list)]
    systems: Vec<String>,
    /// Scenarios to run (`harness list scenarios`)
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAME,…",
        default_values = DEFAULT_SCENARIOS,
        value_parser = NonEmptyStringValueParser::new()
    )]
    scenarios: Vec<String>,
    /// Number of runs of each system in each scenario
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1000))]
    runs: u64,
    #[command(flatten)]
    series: Series,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    super::seeds(args.series.seed, args.runs)?;
    let scenarios = args.scenarios.iter().map(|name| Ok((name, scenario::find(name)?.about)));
    let scenarios = scenarios.collect::<Result<Vec<_>>>()?;
    // A defect of the probe must end the command, and not only the systems that need it.
    crate::faults::machine(&args.series.place.tun)?;
    let mut left_out = LeftOut::default();
    let systems =
        if args.systems.is_empty() { default_systems(args, &mut left_out) } else { args.systems.clone() };
    if systems.is_empty() {
        return Err(Error::usage("no system can run these scenarios").help(left_out.lines().join("\n")));
    }
    let mut cases = Vec::new();
    for (name, about) in scenarios {
        for system in &systems {
            let (scenario, about, plans) = (name.clone(), about.clone(), plans(name, system, args)?);
            plans.iter().for_each(|plan| left_out.extend(&plan.left_out));
            cases.push(Case { scenario, about, system: system.clone(), plans });
        }
    }
    let runner = Runner {
        results: args.series.place.results.clone(),
        tun: args.series.place.tun.clone(),
        keep_going: true,
    };
    let mut elections = elections(cases, left_out, args.series.jobs, runner)?;
    let files =
        [("picture", &elections.picture), ("figures", &elections.figures), ("table", &elections.markdown)];
    let files = files.map(|(heading, path)| format!("  {heading:<9}{}\n", super::short_path(path)));
    let text = elections.to_text() + &files.concat();
    super::print_report(args.series.json, elections.to_json(), &text, &elections.left_out)?;
    elections.error.take().map_or(Ok(ExitCode::SUCCESS), Err)
}

/// The default systems that this machine can run. The others are added to `left_out`.
fn default_systems(args: &Args, left_out: &mut LeftOut) -> Vec<String> {
    let mut systems = Vec::new();
    for &system in DEFAULT_SYSTEMS {
        match args.scenarios.iter().try_for_each(|name| plans(name, system, args).map(drop)) {
            Ok(()) => systems.push(system.to_owned()),
            Err(error) => left_out.add(Kind::System, system, error.message),
        }
    }
    systems
}

/// Returns one plan per seed, without the situations and bounds that the scenario requires, because these apply only to
/// Raft.
fn plans(scenario: &str, system: &str, args: &Args) -> Result<Vec<Plan>> {
    let (name, settings) = system.split_once(',').unwrap_or((system, ""));
    let cluster = ClusterSpec { system: Some(name.to_owned()), ..ClusterSpec::default() };
    let base =
        RunSpec { cluster, scenario: Some(scenario.to_owned()), rate: Some(RATE), ..RunSpec::default() };
    let spec = RunSpec::from_settings(settings).map_err(|error| {
        Error::usage(format!("`{system}`: {}", error.message))
            .help("write options of `harness test` after the system, for example raft-kv,pre-vote=off")
    })?;
    let config = spec.over(&base).resolve(&args.series.place.tun)?;
    let plans = super::seeds(args.series.seed, args.runs)?.map(|seed| {
        let mut plan = plan(&config, seed)?;
        let reason = "the requirements of a scenario apply only to Raft";
        plan.expectations
            .situations
            .drain(..)
            .for_each(|name| plan.left_out.add(Kind::Situation, &name, reason));
        plan.expectations
            .bounds
            .drain(..)
            .for_each(|bound| plan.left_out.add(Kind::Bound, &bound.measure, reason));
        Ok(plan)
    });
    plans.collect()
}
