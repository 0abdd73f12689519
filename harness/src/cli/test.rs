//! `harness test`: runs one plan and prints the verdict.

use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use checkers::Consistency;
use checkers::finding::count;
use nemesis::net::{self, Request};
use systems::error::{Error, Result};
use systems::{Reads, Settings};
use tracing_subscriber::EnvFilter;

use super::place::Place;
use crate::consent;
use crate::plan::{Plan, plan};
use crate::report::{self, JudgedRun, Progress};
use crate::run::{self, Options};
use crate::run_dir::{Purpose, RunDir};
use crate::spec::RunSpec;
use crate::stop::Stop;

/// Heading of options in `--help`.
const EXECUTION: &str = "Execution and output";

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    pub(super) spec: RunSpec,
    /// Number from which all random choices come; the same seed gives the same plan [default: a new one for each run]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// Run this plan, from a run directory or edited by hand, instead of one that options describe
    #[arg(long, value_name = "PLAN.json", help_heading = EXECUTION)]
    pub(super) plan: Option<PathBuf>,
    /// Allow this plan to start programs that you have not run before
    #[arg(long, requires = "plan", help_heading = EXECUTION)]
    allow_programs: bool,
    /// Continue until the time limit when a violation has been found
    #[arg(long, help_heading = EXECUTION)]
    keep_going: bool,
    /// Keep the captured packets of valid runs too
    #[arg(long, help_heading = EXECUTION)]
    pub(super) pcap: bool,
    /// Print the complete specification of the run as TOML and exit
    #[arg(long, conflicts_with = "plan", help_heading = EXECUTION)]
    pub(super) print_spec: bool,
    /// Also print the result of every checker, and the situations that the run reached
    #[arg(long, help_heading = EXECUTION)]
    pub(super) verbose: bool,
    /// Print the result as one JSON object on standard output
    #[arg(long, help_heading = EXECUTION)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) place: Place,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    // The plan is drawn before the sandbox is created, so that usage errors are reported first.
    let mut plan = match &args.plan {
        Some(path) => {
            let options = args.spec.to_options();
            super::refuse_unused(
                "with --plan",
                &[(&options, !options.is_empty()), ("--seed", args.seed.is_some())],
            )?;
            let mut plan = Plan::read(path)?;
            if plan.simulation.is_some() {
                return Err(Error::usage(format!("{}: this is the plan of a simulated run", path.display()))
                    .help("use `harness replay` with its run directory; add --real for real processes"));
            }
            consent::admit(&mut plan, args.allow_programs)?;
            plan.check_system()?;
            if plan.schedule.needs(nemesis::faults::Needs::Disks) {
                nemesis::disk::self_test().map_err(|error| Error::harness(&error).help(error.help()))?;
            }
            // The settings may have been edited, so derive the expectations that depend on them again.
            plan.in_environment(None)
        }
        None => {
            let config = args.spec.resolve(&args.place.tun)?;
            if let Some(spec) = config.spec.as_ref().filter(|_| args.print_spec) {
                return super::print(&spec.to_toml()).map(|()| ExitCode::SUCCESS);
            }
            let plan = plan(&config, args.seed.unwrap_or_else(super::fresh_seed))?;
            consent::remember(&plan);
            plan
        }
    };
    // The program file may have changed since the plan was drawn.
    let mut rebuilt = false;
    for program in plan.program.iter_mut().chain(&mut plan.other_program) {
        match plan.described {
            // For a user's own system, a changed program file is allowed: the run shows whether the new build still fails.
            Some(_) => rebuilt |= program.renew()?,
            None => program.verify()?,
        }
    }
    let request = Request { tun: args.place.tun.clone(), ..Request::default() };
    let sandbox = net::enter(&request).map_err(|error| super::sandbox_error(&error))?;

    let results = &args.place.results;
    let directory = RunDir::create(results, &plan, Purpose::Test)?;
    log_to(&directory)?;
    let progress = Progress::new();
    if let Err(error) = directory.make_latest(results) {
        progress.phase("warning", &error.message);
    }
    progress.phase("plan", &describe(&plan));
    if let Some(other) = &plan.other_program {
        progress.phase("versions", &format!("change-version restarts nodes as {}", other.version));
    }
    if args.plan.is_some() {
        plan.commands().iter().for_each(|command| progress.phase("program", command));
    }
    if rebuilt {
        progress.phase("warning", "the program file has changed since this plan was drawn");
    }
    if args.spec.swarm {
        progress.phase("swarm", &describe_settings(&plan));
    }
    progress.phase("sandbox", &sandbox.privileges().to_string());
    for warning in &sandbox.warnings {
        progress.phase("warning", warning);
    }
    let runtime = super::runtime()?;
    let judgement = runtime.block_on(async {
        let stop = Stop::default();
        stop.on_signals().map_err(|error| Error::harness(format!("failed to watch for signals: {error}")))?;
        let options = Options { keep_pcap: args.pcap, keep_going: args.keep_going };
        run::run(&plan, &directory, &sandbox, options, &progress, &stop).await
    });
    directory.free_space(&plan);
    let judgement = judgement?;

    let text = if args.json {
        let path = super::short_path(directory.path());
        format!("{}\n", report::object(&judgement, Some(&JudgedRun { path: &path, plan: &plan })))
    } else {
        report::outcome(&judgement, &super::next_steps(&judgement, &directory, &plan), args.verbose)
    };
    super::conclude(judgement.verdict, super::print(&text))
}

fn describe(plan: &Plan) -> String {
    let bug = plan.settings.bug.as_ref().map(|bug| format!(" · bug {bug}")).unwrap_or_default();
    let reads = match plan.settings.reads {
        Reads::ReadIndex => "",
        Reads::Lease => " · lease reads",
        Reads::Serializable => " · serializable reads",
    };
    let consistency = match plan.expectations.consistency {
        Consistency::Linearizable => String::new(),
        Consistency::Sequential => " · consistency sequential".to_owned(),
        Consistency::AtLeastOnce => " · consistency at-least-once".to_owned(),
        Consistency::Exclusive => " · consistency exclusive".to_owned(),
        Consistency::StaleWithinMs(bound_ms) => format!(" · consistency stale-ms={bound_ms}"),
    };
    format!(
        "{} × {} · {}{reads}{consistency} · {} processes · {} s · {} · seed {}{bug}",
        plan.nodes,
        plan.system_label(),
        plan.workload,
        plan.concurrency,
        plan.time_limit_ms / 1000,
        count(plan.schedule.steps.len(), "fault"),
        plan.seed,
    )
}

/// The settings that `--swarm` varies.
fn describe_settings(plan: &Plan) -> String {
    let Settings { pre_vote, check_quorum, heartbeat_ms, election_ms, snapshot_entries, .. } = &plan.settings;
    let on = |on: Option<bool>| on.map_or("unknown", |on| if on { "on" } else { "off" });
    let mut faults = plan.expectations.faults.iter().map(|fault| fault.name.as_str()).collect::<Vec<_>>();
    faults.sort_unstable();
    format!(
        "{} · PreVote {} · CheckQuorum {} · heartbeat {heartbeat_ms} ms · election {election_ms} ms · snapshots every {snapshot_entries} · {} ops/s",
        faults.join(" "),
        on(*pre_vote),
        on(*check_quorum),
        plan.rate,
    )
}

/// Writes the log of harness to the run directory. The terminal shows only progress.
pub(super) fn log_to(run: &RunDir) -> Result<()> {
    let file = File::create(run.log()).map_err(|error| Error::io("create", &run.log(), &error))?;
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(Arc::new(file)).init();
    Ok(())
}
