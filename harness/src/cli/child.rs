//! The hidden command that performs one run in a child process. [`crate::run::child`] is the parent's side.
//!
//! The plan arrives on standard input. The parent has admitted it, found its programs, and checked that this
//! machine can run it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use systems::error::Result;

use super::locations::Locations;
use super::single_run::{SingleRun, with_current_programs, with_derived_expectations};
use crate::plan::consent::Admitted;
use crate::plan::plan_file;
use crate::run::event::{self, RunEvent};
use crate::run::{RunOptions, Until, child};

/// The fields of [`child::Runner`] that concern one run.
#[derive(clap::Args)]
pub(super) struct ChildArgs {
    #[command(flatten)]
    locations: Locations,
    #[arg(long)]
    keep_going: bool,
    #[arg(long, value_parser = |json: &str| serde_json::from_str::<Until>(json))]
    until: Option<Until>,
    #[arg(long)]
    keep_files: bool,
    #[arg(long)]
    watches_programs: bool,
}

pub(super) fn run(args: &ChildArgs) -> Result<ExitCode> {
    event::listen(child::tell_parent);
    let ended = perform(args);
    event::emit(RunEvent::Ended(ended.clone()));
    ended.map(|_| ExitCode::SUCCESS)
}

/// Returns the directory of the run, from which the parent reads the findings.
fn perform(args: &ChildArgs) -> Result<PathBuf> {
    let received = Admitted::plan(plan_file::read(Path::new("/dev/stdin"))?, true)?;
    let mut plan = with_derived_expectations(&received)?;
    if !args.watches_programs {
        plan = with_current_programs(&plan)?;
    }
    let run = SingleRun::enter(&plan, &args.locations)?;
    let options = RunOptions { keep_going: args.keep_going, until: args.until.as_ref(), freeze: None };
    run.perform(options, args.keep_files)?;
    Ok(super::short_path(run.directory.path()).into())
}
