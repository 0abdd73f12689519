//! `harness report`: writes reports, merges the shards of a series, or saves a failed run. Starts no nodes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use import::CheckOptions;
use systems::error::{Error, Result};

use crate::report::files::write_page;
use crate::report::{index, live};
use crate::reproduce::saved;
use crate::results::argument::Record;
use crate::results::history_source::HistorySource;
use crate::results::locate::{JOURNAL, ignore_in_git, is_series};
use crate::results::run_dir::RunDir;
use crate::series::{self, NightlyOptions};

#[derive(clap::Args)]
pub(super) struct ReportArgs {
    /// Runs or histories, such as results/latest; or the shards of one series, such as
    /// results/nightly/2026-12-22-*of8; or a results directory, for an index of its runs [default: results;
    /// with --save, the last test or series]
    #[arg(value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// Save a compressed copy of the failed run under this name in RESULTS/saved
    #[arg(long, value_name = "NAME")]
    save: Option<String>,
    /// Directory for merged series and saved runs [default: results]
    #[arg(long, value_name = "DIR", value_parser = super::directory)]
    results: Option<PathBuf>,
    #[command(flatten)]
    nightly: NightlyOptions,
    /// Print the result of merged shards as one JSON object
    #[arg(long)]
    json: bool,
    /// Also print every case, test and gap of merged shards
    #[arg(long)]
    verbose: bool,
}

pub(super) fn run(args: &ReportArgs) -> Result<ExitCode> {
    let results = &args.results.clone().unwrap_or_else(|| "results".into());
    let mut directories = args.directories.clone();
    if directories.is_empty() {
        directories.push(if args.save.is_some() { results.join("latest") } else { results.clone() });
    }

    let has_journal = directories.iter().any(|path| path.join(JOURNAL).exists());
    if has_journal && args.save.is_none() {
        ignore_in_git(results);
        let merge = || series::write_report(&directories, None, results, &args.nightly);
        let merged = live::while_busy("report", &directories[0], merge)?;
        return super::series::print(&merged, args.json, args.verbose);
    }

    // A pattern that matches nothing stays as it is. That is not a usage error, but a night that has not
    // taken place.
    if let Some(pattern) =
        directories.iter().find(|path| !path.exists() && path.to_string_lossy().contains('*'))
    {
        return Err(Error::harness(format!("no shard was found: nothing matches {}", pattern.display()))
            .help("all shards have failed before their first run, or have not uploaded their results; read their logs"));
    }

    let unused = [
        ("--history", args.nightly.state_directory.is_some()),
        ("--json", args.json),
        ("--verbose", args.verbose),
        ("--results", args.results.is_some() && args.save.is_none()),
    ];
    super::refuse_unused("here, because no directory is a shard with a journal", &unused)?;

    match (&directories[..], &args.save) {
        ([run], Some(name)) => {
            let run = RunDir::open(&super::opened(run)?)?;
            let saved = super::path_argument(&saved::save(&run, results, name)?);
            super::print(&format!("  saved    {saved}\n  check    {} check {saved}\n", super::program()))?;
        }
        (paths, None) => {
            for path in paths {
                let page = live::while_busy("report", path, || write(path))?;
                super::print(&format!("{}\n", super::short_path(&page)))?;
            }
        }
        _ => return Err(Error::usage("--save takes one directory")),
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the page of a run or a history, or the index of a results directory, and returns its path.
fn write(path: &Path) -> Result<PathBuf> {
    if path.is_dir() && RunDir::open(path).is_err() && HistorySource::find(path).is_none() {
        if series::is_named_as_shard(path) {
            return Err(Error::harness(format!(
                "{} contains no journal: this shard has not started",
                path.display()
            )));
        }
        // Merged shards have no journal from which their page could be written again.
        if is_series(path) {
            return Ok(path.join("index.html"));
        }
        return index::write(path);
    }
    write_page(&Record::open(path, &CheckOptions::default())?)
}
