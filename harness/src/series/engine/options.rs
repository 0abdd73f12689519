//! The options that control how a series is executed and stored. The options of its runs are in the suite.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::series::journal::Shard;
use crate::series::suite::NIGHTLY;

/// How a series runs, and where it writes.
pub(crate) struct SeriesOptions {
    pub shard: Shard,
    pub budget: Option<Duration>,
    /// The time limit for shrinking one failure. `None`: it is derived from the budget.
    pub shrink_budget: Option<Duration>,
    /// The number of parallel runs. `None`: as many as the CPUs and the memory allow, according to the
    /// calibration.
    pub jobs: Option<u32>,
    /// Whether every case gets all its runs, even after its suite entry has shown the expected violation or
    /// difference.
    pub is_exhaustive: bool,
    pub keeps_runs: bool,
    pub allows_programs: bool,
    pub results: PathBuf,
    pub nightly: NightlyOptions,
}

/// The location of the nightly state.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct NightlyOptions {
    /// Directory in which nights keep their failures [default: RESULTS/nightly/history]
    #[arg(long = "history", value_name = "DIR")]
    pub state_directory: Option<PathBuf>,
}

impl NightlyOptions {
    pub(crate) fn directory(&self, results: &Path) -> PathBuf {
        self.state_directory.clone().unwrap_or_else(|| results.join(NIGHTLY.0).join("history"))
    }
}
