//! Options that the commands that run clusters have in common.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nemesis::faults::Needs;
use sandbox::net::{self, Request, Sandbox};
use sandbox::time::stepper;
use systems::error::{Error, Result};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;

use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::print_labelled;
use crate::reproduce::named::Named;
use crate::reproduce::shrunk::{self, Choice};
use crate::results::locate::{failure_name, find_failure, ignore_in_git};
use crate::results::run_dir::{Purpose, RunDir};

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Locations {
    /// Directory for results
    #[arg(long, default_value = "results", value_name = "DIR", value_parser = super::directory)]
    pub(super) results: PathBuf,
}

impl Locations {
    /// Returns the record that the user has named, or else that of the last test or series, and says which
    /// one it is.
    pub(super) fn or_latest(&self, named: Option<&PathBuf>) -> Result<PathBuf> {
        let latest = self.results.join("latest");
        let path = named.unwrap_or(&latest);
        let example = failure_name(path).and_then(|name| find_failure(&self.results, name));
        super::opened(example.as_ref().unwrap_or(path))
    }

    /// Opens a failure with the best scenario that `shrink` has found for it, and says which one that is.
    pub(super) fn open_shrunk(&self, path: &Path) -> Result<Named> {
        let mut named = Named::open(path)?;
        let text = match shrunk::adopt(&mut named, path, &self.results)? {
            Choice::Own => return Ok(named),
            Choice::Shrunk(directory) => format!("as shrunk in {}", super::short_path(&directory)),
            Choice::NothingConfirmed => "as recorded, because no run of `shrink` has failed yet".to_owned(),
            Choice::LessReliable(directory) => format!(
                "as recorded, because the one in {} is not known to fail about as often; `shrink` continues",
                super::short_path(&directory)
            ),
        };
        print_labelled("scenario", &text);
        Ok(named)
    }

    /// Returns the directory for results, which Git ignores from now on.
    pub(super) fn prepared(&self) -> &Path {
        ignore_in_git(&self.results);
        &self.results
    }

    /// Enters the sandbox and creates the run directory, which also gets the log of the harness. A stepped
    /// run has a parent process, in which `afterwards` turns its exit status into that of the command.
    pub(super) fn enter(
        &self,
        plan: &Admitted<Plan>,
        purpose: Purpose,
        host_listeners: Vec<SocketAddr>,
        afterwards: &dyn Fn(i32) -> i32,
    ) -> Result<(Sandbox, RunDir)> {
        let request = Request { tun: crate::spec::faults::tun(), host_listeners };
        let refused = |error: net::SandboxError| Error::harness(&error).help(error.help());
        let enter_sandbox = net::prepare(&request).map_err(refused)?;

        if plan.stepped {
            crate::run::preload_programs(plan);
            // This process becomes the stepper, and never returns from the call. The run directory does not
            // exist yet, so the stepper logs to stderr. The run continues in a child, which gets its own
            // subscriber below.
            tracing::subscriber::with_default(logger(std::io::stderr), || {
                stepper::enter(
                    plan.node_ids().len(),
                    plan.seed,
                    plan.date,
                    plan.has_faulty_disks(),
                    afterwards,
                )
            })
            .map_err(|error| {
                let lacks_files = error.raw_os_error() == Some(nix::libc::EMFILE);
                let help = if lacks_files { "raise `ulimit -n`" } else { "use --mode real-time" };
                Error::harness(format!("failed to step the run: {error}")).help(help)
            })?;
        }
        if plan.schedule.needs(Needs::Threads) {
            stepper::allow_thread_pauses();
        }

        let sandbox = enter_sandbox().map_err(refused)?;
        if plan.stepped && sandbox.kind().has_namespaces() {
            stepper::control_sockets()
                .map_err(|error| Error::harness(format!("failed to step the sockets of the run: {error}")))?;
        } else if plan.stepped {
            // Behind the relay, the host chooses the ports and the pids, so no order can make the run exact.
            stepper::end_fixed_order();
        }

        let run = RunDir::create(&self.results, plan, purpose)?;
        let file = File::create(run.log()).map_err(|error| Error::io("create", &run.log(), &error))?;
        logger(Arc::new(file)).init();
        Ok((sandbox, run))
    }
}

/// Returns a logger for what `RUST_LOG` selects, such as `debug` or `harness::search=trace`; by default
/// `info`.
pub(super) fn logger<W>(writer: W) -> impl tracing::Subscriber + Send + Sync
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let chosen = std::env::var("RUST_LOG").ok().and_then(|text| text.parse::<Targets>().ok());
    let mut filter = chosen.unwrap_or_default();
    if filter.default_level().is_none() {
        filter = filter.with_default(tracing::Level::INFO);
    }
    // The logger would report a closed standard error on standard error, and panic.
    let format = tracing_subscriber::fmt().with_ansi(false).log_internal_errors(false);
    format.with_max_level(tracing::Level::TRACE).with_writer(writer).finish().with(filter)
}
