//! Options that the commands that run clusters have in common.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use nemesis::clock::stepped;
use nemesis::faults::Needs;
use nemesis::net::{self, Request, Sandbox};

use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::print_progress;
use crate::results::run_dir::{Purpose, RunDir};

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Locations {
    /// Directory for results
    #[arg(long, default_value = "results", value_name = "DIR", value_parser = super::directory)]
    pub(super) results: PathBuf,
}

impl Locations {
    /// Enters the sandbox and creates the run directory, which also gets the log of the harness. If a stepped run turns out to be
    /// impossible, even much later, this function returns a second time, with a plan for real time.
    pub(super) fn enter(
        &self,
        plan: &mut Admitted<Plan>,
        purpose: Purpose,
        host_listeners: Vec<SocketAddr>,
    ) -> Result<(Sandbox, RunDir)> {
        let request = Request { tun: crate::spec::faults::tun(), host_listeners: host_listeners.clone() };
        let refused = |error: net::SandboxError| Error::harness(&error).help(error.help());
        let enter_sandbox = net::prepare(&request).map_err(refused)?;
        // The stepper must know the directory. Otherwise, a sandbox that fails should leave none.
        let early = plan.stepped.then(|| RunDir::create(&self.results, plan, purpose)).transpose()?;
        if let Some(run) = early.clone()
            && let Err(reason) =
                stepped::enter(plan.nodes.into(), plan.seed, plan.schedule.needs(Needs::Disks))
        {
            run.remove()?;
            *plan = plan.admit(plan.without_steps(&reason.to_string())?)?;
            print_progress(&format!("cannot step, because {reason}; starting again in real time"));
            return self.enter(plan, purpose, host_listeners);
        }
        let sandbox = enter_sandbox().map_err(refused)?;
        let run = early.map_or_else(|| RunDir::create(&self.results, plan, purpose), Ok)?;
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
