//! `harness bugs`: tests the harness itself with the planted bugs of raft-kv.

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use raft_kv::bugs::BUGS;
use systems::error::Result;
use systems::{names, program};

use super::place::Place;
use crate::bugs::real::{self, Cells, Effort};
use crate::bugs::report::Report;
use crate::bugs::{Matrix, Mode, simulated};
use crate::child::{default_jobs, print_progress};
use crate::index;
use crate::self_check::test_checkers;

#[derive(clap::Args)]
pub(super) struct Args {
    /// Planted bugs (`harness list bugs`) [default: all]
    #[arg(value_name = "BUG")]
    names: Vec<String>,
    /// Run the bugs in the simulation [default: in the simulation and on real processes]
    #[arg(long)]
    simulate: bool,
    /// Run the bugs on real processes; the same command continues an unfinished search
    #[arg(long)]
    real: bool,
    /// Time limit of the search, such as 90m or 2h
    #[arg(long, default_value = "2h", value_name = "TIME", value_parser = super::nightly::duration)]
    budget: Duration,
    /// Maximum number of simulated runs of a bug, under its exposing faults and again under all faults [default: 1000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    seeds: Option<u32>,
    /// Maximum number of real runs of a bug under its exposing faults; under all faults, it gets a fifth as many [default: 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    runs: Option<u32>,
    /// Offset of the seeds of all bugs; another value starts a new search
    #[arg(long, default_value_t = 1, value_name = "N")]
    seed: u32,
    /// Number of real runs at the same time [default: 3 per core]
    #[arg(long, value_name = "N", value_parser = super::jobs)]
    jobs: Option<NonZeroUsize>,
    #[command(flatten)]
    place: Place,
    /// Print the result as one JSON object on standard output
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let (deadline, Place { results, tun }) = (Instant::now() + args.budget, &args.place);
    for name in &args.names {
        names::find("bug", name, BUGS.iter().copied(), |bug| bug.name)?;
    }
    match (args.simulate, args.real) {
        (true, false) => super::refuse_unused(
            "in the simulation",
            &[("--runs", args.runs.is_some()), ("--jobs", args.jobs.is_some())],
        )?,
        (false, true) => super::refuse_unused("on real processes", &[("--seeds", args.seeds.is_some())])?,
        (true, true) | (false, false) => (),
    }
    let mut bugs = BUGS.to_vec();
    bugs.retain(|bug| args.names.is_empty() || args.names.iter().any(|name| name == bug.name));
    let cells = (args.real || !args.simulate).then(|| Cells::new(&bugs, tun)).transpose()?;
    test_checkers()?;
    let origin = (program::sha256(Path::new("/proc/self/exe"))?, u64::from(args.seed));
    // The results of another build say nothing about this one.
    let saved = |mode| -> Result<Matrix> {
        let saved = Matrix::read(results, mode)?.filter(|matrix| matrix.origin == origin);
        Ok(saved.unwrap_or_else(|| Matrix { origin: origin.clone(), ..Matrix::default() }))
    };
    let mut report = Report { bugs: &bugs, matrices: Vec::new() };
    if args.simulate || !args.real {
        let mut matrix = saved(Mode::Simulated)?;
        simulated::fill(&mut matrix, &bugs, args.seeds.unwrap_or(1000).into(), deadline)?;
        report.matrices.push((Mode::Simulated, matrix));
    }
    if let Some(cells) = cells {
        let jobs = args.jobs.or(NonZeroUsize::new(3 * default_jobs() as usize)).unwrap_or(NonZeroUsize::MIN);
        let mut matrix = saved(Mode::Real)?;
        if !real::fill(
            &mut matrix,
            &cells,
            results,
            tun,
            &Effort { runs_max: args.runs.unwrap_or(5).into(), jobs, deadline },
        )? {
            print_progress("the search is not finished; run the same command again to continue it");
        }
        report.matrices.push((Mode::Real, matrix));
    }
    let written = report.matrices.iter().try_for_each(|(mode, matrix)| matrix.write(results, *mode));
    match written
        .and_then(|()| report.publish(&results.join("README.md")))
        .and_then(|()| index::write(results))
    {
        Ok(index) => print_progress(&format!("heat map: {}", super::short_path(&index))),
        Err(error) => print_progress(&format!("warning  {}", error.message)),
    }
    let text = report.to_text(&super::program());
    super::conclude(
        report.verdict(),
        super::print_report(args.json, report.to_json(), &text, &report.left_out()),
    )
}
