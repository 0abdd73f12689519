//! `harness clean`: deletes old runs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use evidence::text::count;
use systems::error::Result;

use crate::os::untrusted;
use crate::report::index::{self, IndexedRun};
use crate::results::locate::{folders, has_only_own_files};
use crate::results::run_dir::{RunDir, has_dated_name};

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
    let mut disposable = index::entries(&args.results)?;
    disposable.retain(is_disposable);
    let deleted = disposable.split_off(args.keep.min(disposable.len()));

    let mut text = String::new();
    for entry in &deleted {
        if !args.dry_run {
            RunDir::open(&entry.path)?.remove()?;
        }
        text.push_str(&format!("  {}\n", super::short_path(&entry.path)));
    }
    let runs = count(deleted.len(), "run");
    let what = if args.dry_run { "would be deleted" } else { "deleted" };
    text.push_str(&format!(
        "  {runs} {what}; runs without a verdict, and those that you have saved, moved or changed, are kept\n"
    ));
    super::print(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Whether a run has ended, and is still where and as the harness has left it.
fn is_disposable(entry: &IndexedRun) -> bool {
    let run = RunDir::at(&entry.path);
    let folder = entry.path.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    let is_in_place = folder.starts_with(&format!("{}-", entry.system)) && has_dated_name(&entry.path);

    // The harness completes the history after it has written these files. Users edit a plan to try a
    // variation, and put notes beside the logs.
    let nodes = entry.path.join("nodes");
    let mut files = vec![run.plan()];
    for directory in folders(nodes.clone()).chain([nodes]) {
        files.extend(
            untrusted::list(&directory).unwrap_or_default().into_iter().filter(|path| path.is_file()),
        );
    }
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    let is_edited = files.iter().any(|file| modified(file) > modified(&run.history()));

    entry.verdict.is_some() && is_in_place && !run.is_saved() && !is_edited && has_only_own_files(&entry.path)
}
