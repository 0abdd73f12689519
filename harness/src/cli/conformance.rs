//! `harness conformance`: runs systems with documented behaviour and compares the verdicts with the documentation.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use systems::error::{Error, Result};
use systems::{file, names};

use super::place::Place;
use crate::child::Runner;
use crate::conformance::{self, Published, Row, Task};
use crate::plan::{Plan, plan};

#[derive(clap::Args)]
pub(super) struct Args {
    /// Run only these rows (`--list` shows all)
    #[arg(value_name = "ROW", value_parser = NonEmptyStringValueParser::new())]
    rows: Vec<String>,
    /// Run only rows of this system, or of this version of it
    #[arg(long, value_name = "NAME[@VERSION]", value_parser = NonEmptyStringValueParser::new())]
    system: Option<String>,
    /// List the rows and exit
    #[arg(long)]
    list: bool,
    /// Print the complete specification of each row as TOML and exit
    #[arg(long)]
    print_spec: bool,
    /// File with your own rows, instead of the built-in ones
    #[arg(long, value_name = "FILE.toml")]
    expectations: Option<PathBuf>,
    /// Allow the rows of this file to start programs that they specify
    #[arg(long, requires = "expectations")]
    allow_programs: bool,
    /// First seed of each row
    #[arg(long, default_value_t = 1, value_name = "N")]
    seed: u64,
    /// Number of rows that run at the same time; with more than one, the runs slow each other down
    #[arg(long, default_value = "1", value_name = "N", value_parser = super::jobs)]
    jobs: NonZeroUsize,
    /// Update the table in README.md in the directory for results
    #[arg(long)]
    write: bool,
    #[command(flatten)]
    place: Place,
    /// Print the result as one JSON object on standard output
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let known = match &args.expectations {
        Some(path) => read(path)?,
        None => conformance::built_in(),
    };
    let chosen = choose(&known, args)?;
    if args.list {
        let lines = chosen.iter().map(|row| {
            let (options, expect, because) = (row.run.to_options(), &row.expect, &row.because);
            format!("  {}\n    {options}\n    {expect}: {because}\n", row.name)
        });
        super::print(&lines.collect::<String>())?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.expectations.is_some() && !args.allow_programs {
        chosen.iter().try_for_each(refuse_programs)?;
    }
    chosen.iter().try_for_each(|row| super::seeds(args.seed, row.seeds).map(drop))?;
    if args.print_spec {
        let printed = chosen.iter().map(|row| {
            let config = row.run.resolve(&args.place.tun)?;
            Ok(super::specification(&row.name, &config))
        });
        return super::print(&printed.collect::<Result<Vec<_>>>()?.join("\n")).map(|()| ExitCode::SUCCESS);
    }
    let published = args.write.then(|| Published::open(&args.place.results.join("README.md"))).transpose()?;
    // A defect of the probe must end the command, and not only the rows that need it.
    crate::faults::machine(&args.place.tun)?;
    let tasks = chosen.into_iter().map(|row| Task { plans: plans(&row, args), row }).collect();
    let runner = Runner {
        results: args.place.results.join("conformance"),
        tun: args.place.tun.clone(),
        keep_going: false,
    };
    let conformance = conformance::run(tasks, args.jobs, &runner);
    let printed = super::print_report(
        args.json,
        conformance.to_json(),
        &conformance.to_text(),
        &conformance.left_out(),
    );
    let written = published.map_or(Ok(()), |published| published.write(&conformance, &known));
    super::conclude(conformance.verdict, printed.and(written))
}

/// Refuses rows that specify a program, because the file may come from another person. This check must come before the
/// options are resolved, because resolving them starts the program to get its version.
fn refuse_programs(row: &Row) -> Result<()> {
    let system = row.run.cluster.system.as_deref().unwrap_or_default();
    // A version can follow the name of a description file.
    if !system.contains(".toml") && row.run.cluster.binary.is_none() {
        return Ok(());
    }
    Err(Error::usage(format!("row {} starts a program that the file specifies", row.name))
        .help(format!("{}\nif you trust it, repeat the command with --allow-programs", row.run.to_options())))
}

fn read(path: &Path) -> Result<Vec<Row>> {
    let file_name = path.display().to_string();
    conformance::read(&file::read(path)?, &file_name)
}

fn choose(known: &[Row], args: &Args) -> Result<Vec<Row>> {
    for name in &args.rows {
        if !known.iter().any(|row| row.name == *name) {
            let names = known.iter().map(|row| row.name.as_str());
            return Err(names::unknown("row", name, names, "harness conformance --list"));
        }
    }
    let of_system = |row: &&Row| {
        args.system.as_ref().is_none_or(|system| {
            let of_row = row.run.cluster.system.as_deref().unwrap_or_default();
            of_row == system || of_row.split('@').next() == Some(system)
        })
    };
    let is_named = |row: &&Row| args.rows.is_empty() || args.rows.contains(&row.name);
    let chosen = known.iter().filter(is_named).filter(of_system).cloned().collect::<Vec<_>>();
    if chosen.is_empty() {
        return Err(Error::usage("no row matches").help("`harness conformance --list` shows all rows"));
    }
    Ok(chosen)
}

/// Returns one plan per seed.
fn plans(row: &Row, args: &Args) -> Result<Vec<Plan>> {
    let config = row.run.resolve(&args.place.tun)?;
    super::seeds(args.seed, row.seeds)?.map(|seed| plan(&config, seed)).collect()
}
