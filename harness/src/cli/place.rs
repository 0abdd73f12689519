//! Options that the commands that run clusters have in common.

use std::path::PathBuf;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Place {
    /// Directory for results
    #[arg(long, default_value = "results", value_name = "DIR", value_parser = super::directory)]
    pub(super) results: PathBuf,
    /// TUN device, if the default one cannot be opened
    #[arg(long, default_value = "/dev/net/tun", value_name = "PATH")]
    pub(super) tun: PathBuf,
}
