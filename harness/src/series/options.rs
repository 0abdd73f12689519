//! The options that control how a series is executed and stored. The options of its runs are in the suite.

use super::nightly_state::NightlyState;
use crate::error::Result;
use crate::series::Shard;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How a series runs, and where it writes.
pub(crate) struct SeriesOptions {
    /// The date from which the seeds come, for entries that have no seed.
    pub night: String,
    pub shard: Shard,
    pub budget: Option<Duration>,
    /// The time limit for shrinking one failure. `None`: it is derived from the budget.
    pub shrink_budget: Option<Duration>,
    /// The number of parallel runs. `None`: as many as the CPUs and the memory allow, according to the calibration.
    pub jobs: Option<u32>,
    /// Whether every case gets all its runs, even after its suite entry has shown the expected violation or difference.
    pub is_exhaustive: bool,
    pub keeps_runs: bool,
    pub allows_programs: bool,
    pub results: PathBuf,
    pub nightly: NightlyOptions,
}

/// The location of the [`NightlyState`].
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct NightlyOptions {
    /// Directory in which nightly series keep their failures [default: RESULTS/SUITE/history]
    #[arg(long = "history", value_name = "DIR")]
    pub state_directory: Option<PathBuf>,
}

impl NightlyOptions {
    /// Rejects `--history` unless the series `is_night`. `case` says in the error message which kind of series it is instead.
    pub(crate) fn check(&self, case: &str, is_night: bool) -> Result<()> {
        crate::spec::refuse_unused(case, &[("--history", self.state_directory.is_some() && !is_night)])
    }

    /// Reads what earlier nights have left.
    pub(super) fn read_state(&self, results: &Path, suite: &str, tonight: &str) -> NightlyState {
        NightlyState::read(&self.directory(results, suite), tonight)
    }

    pub(super) fn directory(&self, results: &Path, suite: &str) -> PathBuf {
        self.state_directory.clone().unwrap_or_else(|| results.join(suite).join("history"))
    }
}
