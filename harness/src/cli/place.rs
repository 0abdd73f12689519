//! Options that the commands that run clusters have in common.

use std::num::NonZeroUsize;
use std::path::PathBuf;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Place {
    /// Directory for results; each run creates a subdirectory
    #[arg(long, default_value = "results", value_name = "DIR", value_parser = super::directory)]
    pub(super) results: PathBuf,
    /// TUN device, if the default one cannot be opened
    #[arg(long, default_value = "/dev/net/tun", value_name = "PATH")]
    pub(super) tun: PathBuf,
}

// The options of commands that measure a series of runs.
#[derive(clap::Args)]
pub(super) struct Series {
    /// First seed
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(super) seed: u64,
    /// Number of runs at the same time; with more than one, the runs slow each other down
    #[arg(long, default_value = "1", value_name = "N", value_parser = super::jobs)]
    pub(super) jobs: NonZeroUsize,
    #[command(flatten)]
    pub(super) place: Place,
    /// Print the result as one JSON object on standard output
    #[arg(long)]
    pub(super) json: bool,
}
