//! Options that the commands that run clusters have in common.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use nemesis::net::{self, Request, Sandbox};

use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::results::run_dir::{Purpose, RunDir};

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Locations {
    /// Directory for results
    #[arg(long, default_value = "results", value_name = "DIR", value_parser = super::directory)]
    pub(super) results: PathBuf,
}

impl Locations {
    /// Enters the sandbox and creates the run directory, which also gets the log of the harness.
    pub(super) fn enter(
        &self,
        plan: &Plan,
        purpose: Purpose,
        host_listeners: Vec<SocketAddr>,
    ) -> Result<(Sandbox, RunDir)> {
        plan.check_machine()?;
        let sandbox = net::enter(&Request { tun: crate::spec::faults::tun(), host_listeners })
            .map_err(|error| Error::harness(&error).help(error.help()))?;
        let run = RunDir::create(&self.results, plan, purpose)?;
        let file = File::create(run.log()).map_err(|error| Error::io("create", &run.log(), &error))?;
        let level = std::env::var("RUST_LOG").ok().and_then(|level| level.parse().ok());
        tracing_subscriber::fmt()
            .with_max_level(level.unwrap_or(tracing::Level::INFO))
            .with_ansi(false)
            .with_writer(Arc::new(file))
            .init();
        Ok((sandbox, run))
    }
}
