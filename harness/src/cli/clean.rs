//! `harness clean`: deletes old runs.

use std::path::PathBuf;
use std::process::ExitCode;

use evidence::text::count;
use systems::error::Result;

use crate::report::index;

#[derive(clap::Args)]
pub(super) struct CleanArgs {
    /// Number of runs to keep: the newest ones
    #[arg(long, value_name = "N")]
    keep: usize,
    /// Results directory
    #[arg(long, default_value = "results", value_name = "DIR")]
    results: PathBuf,
    /// Only list the runs that would be deleted
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &CleanArgs) -> Result<ExitCode> {
    let deleted = index::clean(&args.results, args.keep, args.dry_run)?;
    let mut text = String::new();
    for entry in &deleted {
        text.push_str(&format!("  {}\n", super::short_path(&entry.path)));
    }
    let runs = count(deleted.len(), "run");
    let what = if args.dry_run { "would be deleted" } else { "deleted" };
    text.push_str(&format!(
        "  {runs} {what}; copies from `report --save` and runs without a verdict are kept\n"
    ));
    super::print(&text)?;
    Ok(ExitCode::SUCCESS)
}
