//! `harness nightly`, `harness merge` and `harness init`: a test matrix for every night, with a report of what is new.

use std::fs::OpenOptions;
use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use systems::error::{Error, Result};

use crate::limits;
use crate::nightly::{self, BUILT_IN, FailOn, Finished, Options, Shard};
use crate::run_dir::date;

/// The file that is used if none is named.
const FILE: &str = "nightly.toml";

#[derive(clap::Args)]
pub(super) struct Nightly {
    /// File that lists the entries; `harness init` writes an example [default: nightly.toml, or built-in entries]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Time for the whole night, for example 90m or 2h
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = duration)]
    budget: Duration,
    /// Number of runs of each entry, instead of as many as fit into the budget
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    runs: Option<u64>,
    /// Part of the night for this machine, for example 2/8; `harness merge` combines the parts
    #[arg(long, default_value = "1/1", value_name = "I/N", value_parser = shard)]
    shard: Shard,
    /// Number of runs at the same time [default: measured with the first run]
    #[arg(long, value_name = "N", value_parser = super::jobs)]
    jobs: Option<NonZeroUsize>,
    /// Date of the night; the seeds depend on it [default: today, UTC]
    #[arg(long, value_name = "DATE")]
    night: Option<String>,
    /// Keep the directories of all runs on real processes, and not only one example of each failure
    #[arg(long)]
    keep_runs: bool,
    #[command(flatten)]
    place: Place,
    /// TUN device, if the default one cannot be opened
    #[arg(long, default_value = "/dev/net/tun", value_name = "PATH")]
    tun: PathBuf,
}

#[derive(clap::Args)]
pub(super) struct Merge {
    /// Directories of the shards, such as results/nightly/2026-12-22-1of8
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    #[command(flatten)]
    place: Place,
}

#[derive(clap::Args)]
pub(super) struct Init {
    /// File to write; it must not exist
    #[arg(default_value = FILE, value_name = "FILE")]
    file: PathBuf,
}

#[derive(clap::Args)]
struct Place {
    /// Directory for results; each night creates a subdirectory of `nightly` in it
    #[arg(long, default_value = "results", value_name = "DIR")]
    results: PathBuf,
    /// Directory with one small file per night, which shows whether a failure is new [default: nightly/history
    /// in the results directory]
    #[arg(long, value_name = "DIR")]
    history: Option<PathBuf>,
    /// Failures that determine the exit status
    #[arg(long, default_value = "new", value_name = "new|any", hide_possible_values = true)]
    fail_on: FailOn,
}

impl Place {
    fn history(&self) -> PathBuf {
        self.history.clone().unwrap_or_else(|| self.results.join("nightly/history"))
    }
}

pub(super) fn run(args: &Nightly) -> Result<ExitCode> {
    let default = Path::new(FILE);
    let file = args.file.as_deref().or_else(|| default.exists().then_some(default));
    let night = args.night.clone().unwrap_or_else(|| date(SystemTime::now()));
    let options = Options {
        matrix: nightly::read(file)?,
        shard: args.shard,
        budget: args.budget,
        runs: args.runs,
        jobs: args.jobs.map(NonZeroUsize::get),
        keeps_runs: args.keep_runs,
        directory: args.place.results.join("nightly").join(format!("{night}-{}", args.shard.label())),
        night,
        history: args.place.history(),
        tun: args.tun.clone(),
    };
    report(&nightly::run(&options, args.place.fail_on)?)
}

pub(super) fn merge(args: &Merge) -> Result<ExitCode> {
    let Place { results, fail_on, .. } = &args.place;
    report(&nightly::merge(&args.directories, results, &args.place.history(), *fail_on)?)
}

fn report(finished: &Finished) -> Result<ExitCode> {
    let report = super::short_path(&finished.directory.join("index.html"));
    let size = finished.size.div_ceil(1024);
    super::print(&format!("{}\n  report   {report} ({size} KB with all examples)\n", finished.summary))?;
    Ok(ExitCode::from(finished.status))
}

pub(super) fn init(args: &Init) -> Result<ExitCode> {
    let written = OpenOptions::new().write(true).create_new(true).open(&args.file);
    written.and_then(|mut file| file.write_all(BUILT_IN.as_bytes())).map_err(|error| {
        Error::usage(format!("cannot write {}: {error}", args.file.display()))
            .help("choose a file that does not exist")
    })?;
    let file = super::short_path(&args.file);
    super::print(&format!("  {file} was written; `harness nightly {file}` runs it\n"))?;
    Ok(ExitCode::SUCCESS)
}

/// Parses `90m`, `2h` or `600s`.
pub(super) fn duration(text: &str) -> std::result::Result<Duration, &'static str> {
    const EXPECTED: &str = "write a whole number with a unit, such as 90m or 2h";
    match limits::seconds(text) {
        None => Err(EXPECTED),
        Some(seconds @ 60..=604_800) => Ok(Duration::from_secs(seconds)),
        Some(_) => Err("choose a time between one minute and one week"),
    }
}

/// Parses `2/8`.
fn shard(text: &str) -> std::result::Result<Shard, &'static str> {
    Shard::parse(text, "/").ok_or("write the number of the part and the number of parts, such as 2/8")
}
