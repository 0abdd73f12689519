//! `harness report`: writes reports, merges the shards of a series, or saves a failure. Starts no nodes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use history_import::CheckOptions;

use crate::error::{Error, Result};
use crate::failures::{self, Occurrence, Saved};
use crate::report::files::write_page;
use crate::report::{index, labelled};
use crate::reproduce::named::{Named, no_failure};
use crate::reproduce::saved;
use crate::results::locate::JOURNAL;
use crate::results::record::Record;
use crate::results::recorded::HistorySource;
use crate::results::run_dir::RunDir;
use crate::series::{self, NightlyOptions};

#[derive(clap::Args)]
pub(super) struct ReportArgs {
    /// Runs or histories, such as results/latest; or the shards of one series, such as results/nightly/2026-12-22-*of8; or a results
    /// directory, for an index of its runs [default: results; with --save, the last test or series]
    #[arg(value_name = "DIR")]
    directories: Vec<PathBuf>,
    /// Save the failed run under this name in RESULTS/saved; with --accept or --close, as one small file to commit
    #[arg(long, value_name = "NAME")]
    save: Option<String>,
    /// Accept the failure: write a rule, so that nights pass although it occurs
    #[arg(long, value_name = "REASON", requires = "save")]
    accept: Option<String>,
    /// Allow a rule that neither a message nor a fault limits
    #[arg(long, requires = "accept")]
    whole_kind: bool,
    /// Close the failure: write a regression scenario, which runs every night
    #[arg(long, value_name = "REASON", requires = "save", conflicts_with = "accept")]
    close: Option<String>,
    /// Directory for merged series and saved failures [default: results]
    #[arg(long, value_name = "DIR", value_parser = super::directory)]
    results: Option<PathBuf>,
    #[command(flatten)]
    nightly: NightlyOptions,
    /// Print the result of merged shards as one JSON object
    #[arg(long)]
    json: bool,
    /// Also print every case, rule and gap of merged shards
    #[arg(long)]
    verbose: bool,
}

pub(super) fn run(args: &ReportArgs) -> Result<ExitCode> {
    let results = &args.results.clone().unwrap_or_else(|| "results".into());
    let mut directories = args.directories.clone();
    if directories.is_empty() {
        directories.push(if args.save.is_some() { results.join("latest") } else { results.clone() });
    }
    let is_series = directories.iter().any(|path| path.join(JOURNAL).exists());
    if is_series && args.save.is_none() {
        let merged = series::write_report(&directories, None, results, &args.nightly)?;
        return super::series::print(&merged, args.json, args.verbose);
    }
    // A pattern that matches nothing stays as it is. That is no mistake in the command, but a night that has not taken place.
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
    match (&directories[..], &args.save, args.accept.as_ref().or(args.close.as_ref())) {
        (paths, Some(name), Some(reason)) if paths.len() == 1 || args.accept.is_some() => {
            if reason.trim().is_empty() {
                return Err(
                    Error::usage("the reason is missing").help("say why, as in --accept 'issue 1234'")
                );
            }
            let mut file = PathBuf::from(name);
            if !failures::is_toml(&file) {
                saved::check_name(name)?;
                file = results.join(failures::DIRECTORY).join(format!("{name}.toml"));
            }
            for path in paths {
                let path = &super::opened(path)?;
                let named = Named::open(path)?;
                let occurrence = named.occurrence().ok_or_else(|| no_failure(path))?;
                let details = match args.accept {
                    Some(_) => accept(&file, occurrence, reason, args.whole_kind)?,
                    None => close(&file, occurrence, reason)?,
                };
                super::print(&format!(
                    "  saved    {}; commit this file\n{details}",
                    super::path_argument(&file)
                ))?;
            }
        }
        ([run], Some(name), None) => {
            let run = RunDir::open(&super::opened(run)?)?;
            let saved = super::path_argument(&saved::save(&run, results, name)?);
            super::print(&format!("  saved    {saved}\n  check    {} check {saved}\n", super::program()))?;
        }
        (paths, None, _) => paths
            .iter()
            .try_for_each(|path| super::print(&format!("{}\n", super::short_path(&write(path)?))))?,
        _ => return Err(Error::usage("--save takes one directory")),
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the rules for a failure, and returns the lines for the terminal.
fn accept(file: &Path, occurrence: &Occurrence, reason: &str, allows_whole_kind: bool) -> Result<String> {
    let rules = failures::accept(file, occurrence, reason, allows_whole_kind)?;
    let mut text = labelled("rule", 9, &Vec::from_iter(rules.lines().map(str::to_owned)));
    let names_faults = occurrence.violations.iter().any(|violation| !violation.is_named_by_message);
    if names_faults && !occurrence.is_shrunk() {
        text += "  warning  shrinking has not finished, so the same bug may occur without some of these faults, and fail a night;\n           \
                 remove those that it does not need, or accept the result of `harness shrink`\n";
    }
    Ok(text)
}

/// Writes the regression scenario of a failure, and returns the lines for the terminal.
fn close(file: &Path, occurrence: &Occurrence, reason: &str) -> Result<String> {
    let regression = failures::close(file, occurrence, reason)?;
    let closed = regression
        .violations
        .iter()
        .map(|symptom| format!("{symptom}, up to the night of {}", occurrence.night));
    let mut warnings = Vec::new();
    if occurrence.reproduction.rate.is_none() {
        warnings.push(
            "it was never measured how often this scenario fails, so it may miss a regression".to_owned(),
        );
    }
    // The user may have chosen a directory with other TOML files, which no night reads.
    for (name, rule) in Saved::read(&Path::new(".").join(file).with_file_name("")).unwrap_or_default().rules {
        if occurrence
            .violations
            .iter()
            .any(|own| rule.mismatches(occurrence, own, &occurrence.night).is_empty())
        {
            warnings.push(format!(
                "a rule in {name} still accepts this failure; delete it, or it will hide a regression"
            ));
        }
    }
    Ok(labelled("closes", 9, &Vec::from_iter(closed)) + &labelled("warning", 9, &warnings))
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
        return index::write(path);
    }
    write_page(&Record::open(path, &CheckOptions::default())?)
}
