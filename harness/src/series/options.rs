//! The options of a series that do not change its runs.

use super::history::History;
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
    /// The longest time for shrinking one failure. `None`: it follows from the budget.
    pub shrink_budget: Option<Duration>,
    /// The number of runs at the same time. `None`: as many as fit on the processors.
    pub jobs: Option<u32>,
    /// Whether every case gets all its runs, even if its entry is decided.
    pub is_exhaustive: bool,
    pub keeps_runs: bool,
    pub allows_programs: bool,
    pub results: PathBuf,
    pub judging: Judging,
}

/// Where a night finds the earlier ones.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Judging {
    /// Directory in which nights keep their failures [default: RESULTS/SUITE/history]
    #[arg(long, value_name = "DIR")]
    pub history: Option<PathBuf>,
}

impl Judging {
    /// Refuses a history, unless the series `is_night`. `case` describes any other series.
    pub(crate) fn check(&self, case: &str, is_night: bool) -> Result<()> {
        crate::spec::refuse_unused(case, &[("--history", self.history.is_some() && !is_night)])
    }

    pub(super) fn history(&self, results: &Path, suite: &str) -> Result<History> {
        History::read(&self.history.clone().unwrap_or_else(|| results.join(suite).join("history")))
    }
}
