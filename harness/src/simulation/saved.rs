//! Saves a simulated run as a run directory, and simulates a saved run again.

use std::path::Path;

use super::simulate_with_files;
use crate::error::Result;
use crate::plan::Plan;
use crate::report::files::judge_run;
use crate::results::run_dir::{RunDir, dated_directory, stored};

/// Simulates a plan, writes its files into `directory`, and judges them.
///
/// # Errors
///
/// Fails if the plan cannot be simulated, or if a file cannot be written.
pub fn save(directory: &Path, plan: &Plan) -> Result<RunDir> {
    for (name, text) in simulate_with_files(plan)?.files {
        crate::os::write(&directory.join(name), &text)?;
    }
    plan.write(&directory.join("plan.json"))?;
    let run = RunDir::open(directory)?;
    judge_run(&run).map(|_| run)
}

/// Like [`save`], into a new directory in `parent`.
///
/// # Errors
///
/// As for [`save`].
pub fn save_in(parent: &Path, plan: &Plan) -> Result<RunDir> {
    save(&dated_directory(parent, plan.seed)?, plan)
}

/// Simulates a saved run again. Returns whether the new history and the new traces are identical to the saved files.
///
/// # Errors
///
/// Fails if the saved files cannot be read.
pub fn is_same(run: &RunDir, plan: &Plan) -> Result<bool> {
    simulate_with_files(plan)?.files.iter().try_fold(true, |is_same, (name, text)| {
        Ok(is_same && crate::results::evidence::read(&stored(run.path().join(name)))? == *text)
    })
}
