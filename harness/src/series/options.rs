//! The options of a series that do not change its runs.

use super::history::{self, Night};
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
    /// The number of runs at the same time. `None`: as many as fit on the processors.
    pub jobs: Option<u32>,
    /// Whether every case gets all its runs, even if its entry is decided.
    pub is_exhaustive: bool,
    pub keeps_runs: bool,
    pub allows_programs: bool,
    pub results: PathBuf,
    pub judging: Judging,
}

/// Which failures determine the exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FailOn {
    /// Failures that earlier nights did not have
    New,
    /// All failures
    Any,
}

/// How the failures of a night are compared with earlier nights.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Judging {
    /// Directory with one small file per night, which shows whether a failure is new [default: RESULTS/SUITE/history]
    #[arg(long, value_name = "DIR")]
    pub history: Option<PathBuf>,
    /// Failures that determine the exit status of a night [default: new]
    #[arg(long, value_name = "new|any", hide_possible_values = true)]
    pub fail_on: Option<FailOn>,
}

impl Judging {
    /// Refuses the options that need earlier nights, unless the series `is_night`. `case` describes any other series.
    pub(crate) fn check(&self, case: &str, is_night: bool) -> Result<()> {
        let options =
            [("--history", self.history.is_some()), ("--fail-on new", self.fail_on == Some(FailOn::New))];
        crate::spec::refuse_unused(case, if is_night { &[] } else { &options })
    }

    pub(super) fn history(&self, results: &Path, suite: &str) -> PathBuf {
        self.history.clone().unwrap_or_else(|| results.join(suite).join("history"))
    }

    /// The nights before this one, oldest first. A series that is no night has none.
    pub(super) fn earlier(&self, results: &Path, suite: &str, night: Option<&str>) -> Result<Vec<Night>> {
        night.map_or(Ok(Vec::new()), |night| history::read(&self.history(results, suite), night))
    }
}
