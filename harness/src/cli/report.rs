//! `harness report`: writes reports, merges the shards of a series, or saves a failure. Starts no nodes.

use std::path::PathBuf;
use std::process::ExitCode;

use checkers::plain::one_line;
use history_import::CheckOptions;

use crate::error::{Error, Result};
use crate::report::files::write_page;
use crate::report::{index, labelled};
use crate::reproduce::record::Status;
use crate::reproduce::saved;
use crate::results::record::{Record, locate};
use crate::results::recorded::HistorySource;
use crate::results::run_dir::RunDir;
use crate::series::{self, HistoryOptions, JOURNAL};

#[derive(clap::Args)]
pub(super) struct ReportArgs {
    /// Runs or histories, such as results/latest; or the shards of one series, such as results/nightly/2026-12-22-*of8; or a results
    /// directory, for an index of its runs [default: results; with --save, the latest run]
    #[arg(value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// Save the failed run under this name in RESULTS/saved; with --accept or --close, as one small file to commit
    #[arg(long, value_name = "NAME")]
    save: Option<String>,
    /// Accept the failure: nightly series pass although it occurs, until it is fixed or becomes much more frequent
    #[arg(long, value_name = "REASON", requires = "save")]
    accept: Option<String>,
    /// Close the failure: nightly series still replay it, and fail only if it occurs again
    #[arg(long, value_name = "REASON", requires = "save", conflicts_with = "accept")]
    close: Option<String>,
    /// Directory for merged series and saved failures [default: results]
    #[arg(long, value_name = "DIR", value_parser = super::directory)]
    results: Option<PathBuf>,
    #[command(flatten)]
    history_options: HistoryOptions,
    /// Print the result of merged shards as one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ReportArgs) -> Result<ExitCode> {
    let results = &args.results.clone().unwrap_or_else(|| "results".into());
    let mut directories = args.directories.clone();
    if directories.is_empty() {
        directories.push(if args.save.is_some() { results.join("latest") } else { results.clone() });
    }
    let is_series = directories.iter().any(|path| path.join(JOURNAL).exists());
    if is_series && args.save.is_none() {
        let merged = series::write_report(&directories, None, results, &args.history_options)?;
        return super::series::print(&merged, args.json);
    }
    // A pattern that matches nothing stays as it is. That is no mistake in the command, but a night that has not taken place.
    if let Some(pattern) =
        directories.iter().find(|path| !path.exists() && path.to_string_lossy().contains('*'))
    {
        return Err(Error::harness(format!("no shard was found: nothing matches {}", pattern.display()))
            .help("all shards have failed before their first run, or have not uploaded their results; read their logs"));
    }
    let unused = [
        ("--history", args.history_options.history.is_some()),
        ("--json", args.json),
        ("--results", args.results.is_some() && args.save.is_none()),
    ];
    super::refuse_unused("here, because no directory is a shard with a journal", &unused)?;
    let decision =
        Some(Status::Accepted).zip(args.accept.as_ref()).or(Some(Status::Closed).zip(args.close.as_ref()));
    match (&directories[..], &args.save, decision) {
        ([failure], Some(name), Some((status, reason))) => {
            let (file, record) = saved::decide(failure, results, name, status, reason)?;
            let mut text = format!("  saved    {}; commit this file\n", super::path_argument(&file));
            if let Some(decision) = record.decision.filter(|_| status == Status::Accepted) {
                let lines = decision.symptoms.into_iter().chain([record.failure.cause()]);
                text += &labelled("covers", 9, &Vec::from_iter(lines.map(|line| one_line(&line).into())));
                if record.failure.untested_fault_count() > 0 {
                    let warning = "its cause is not fully tested, so this may hide a second bug with the same violation, \
                                   and a run with other faults may report the same bug as new";
                    text += &labelled("warning", 9, &[warning.to_owned()]);
                }
            }
            super::print(&text)?;
        }
        ([run], Some(name), None) => {
            let saved = super::path_argument(&saved::save(&RunDir::open(locate(run))?, results, name)?);
            super::print(&format!("  saved    {saved}\n  check    {} check {saved}\n", super::program()))?;
        }
        (paths, None, _) => paths
            .iter()
            .try_for_each(|path| super::print(&format!("{}\n", super::short_path(&write(path)?))))?,
        _ => return Err(Error::usage("--save takes one directory")),
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the page of a run or a history, or the index of a results directory, and returns its path.
fn write(path: &std::path::Path) -> Result<PathBuf> {
    if path.is_dir() && RunDir::open(path).is_err() && HistorySource::find(path).is_none() {
        if series::is_named_as_shard(path) {
            return Err(Error::harness(format!(
                "{} contains no journal: this shard has not started",
                path.display()
            )));
        }
        return index::write(path);
    }
    write_page(&Record::open(path, &CheckOptions::default())?)
}
