//! `harness report`: writes reports, merges the shards of a series, or saves a failure. Starts no nodes.

use std::path::PathBuf;
use std::process::ExitCode;

use crate::error::{Error, Result};
use crate::report::files::judge_and_report;
use crate::report::index;
use crate::reproduce::saved;
use crate::results::run_dir::RunDir;
use crate::series::{self, JOURNAL, Judging};

#[derive(clap::Args)]
pub(super) struct ReportArgs {
    /// Runs, such as results/latest; or the shards of one series, such as results/nightly/2026-12-22-*of8; or a results
    /// directory, for an index of its runs
    #[arg(default_value = "results", value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// Save the failed run under this name in RESULTS/saved, so that later versions check it again
    #[arg(long, value_name = "NAME")]
    save: Option<String>,
    /// Directory for merged series and saved failures [default: results]
    #[arg(long, value_name = "DIR", value_parser = super::directory)]
    results: Option<PathBuf>,
    #[command(flatten)]
    judging: Judging,
    /// Print the result of merged shards as one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ReportArgs) -> Result<ExitCode> {
    let results = &args.results.clone().unwrap_or_else(|| "results".into());
    let is_series = args.directories.iter().any(|path| path.join(JOURNAL).exists());
    if is_series && args.save.is_none() {
        let merged = series::write_report(&args.directories, None, results, &args.judging)?;
        return super::series::print(&merged, args.json);
    }
    let Judging { history, fail_on } = &args.judging;
    let unused = [
        ("--history", history.is_some()),
        ("--fail-on", fail_on.is_some()),
        ("--json", args.json),
        ("--results", args.results.is_some() && args.save.is_none()),
    ];
    super::refuse_unused("here, because no directory is a shard with a journal", &unused)?;
    match (&args.directories[..], &args.save) {
        ([run], Some(name)) => {
            let saved = super::path_argument(&saved::save(&RunDir::open(run)?, results, name)?);
            super::print(&format!("  saved    {saved}\n  check    {} check {saved}\n", super::program()))?;
        }
        (paths, None) => paths
            .iter()
            .try_for_each(|path| super::print(&format!("{}\n", super::short_path(&write(path)?))))?,
        _ => return Err(Error::usage("--save takes one directory")),
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the report of a run, or the index of a results directory, and returns its path.
fn write(path: &std::path::Path) -> Result<PathBuf> {
    if path.is_dir() && RunDir::open(path).is_err() {
        if series::is_named_as_shard(path) {
            return Err(Error::harness(format!(
                "{} contains no journal: this shard has not started",
                path.display()
            )));
        }
        return index::write(path);
    }
    let run = RunDir::open(path)?;
    // A report that cannot be written is an error here, because it was requested.
    judge_and_report(&run, true)?.unwritten.into_iter().next().map_or(Ok(run.report()), Err)
}
