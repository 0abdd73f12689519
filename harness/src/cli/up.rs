//! `harness up`: runs a cluster without faults until Ctrl-C.
//!
//! The nodes are in network namespaces that a shell cannot reach. So each node gets a listener on the host, by default
//! on the loopback address. The listeners are opened before the sandbox is entered. Their connections are forwarded to
//! the nodes.

use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;

use checkers::plain;
use nemesis::net::{self, Request};
use tokio::net::TcpListener;

use super::place::Place;
use crate::error::Error;
use crate::error::Result;
use crate::os::forward::forward;
use crate::os::forward::ConnectionLimits;
use crate::os::stop::Stop;
use crate::plan::consent::Admitted;
use crate::plan::plan;
use crate::report::Progress;
use crate::results::run_dir::{Purpose, RunDir};
use crate::run;
use crate::run::boot::boot;
use crate::spec::{ClusterSpec, RunConfig, RunSpec};
use crate::workload;

/// Interval between checks for a new leader and for crashed nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    cluster: ClusterSpec,
    #[command(flatten)]
    place: Place,
    /// Address and port for clients of node n1; each following node has the next port
    #[arg(long, default_value = "127.0.0.1:12379", value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Seed of the random election timeouts [default: a new one for each run]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
}

impl Args {
    fn endpoints(&self) -> Result<Vec<SocketAddr>> {
        let IpAddr::V4(address) = self.listen.ip() else {
            return Err(Error::usage(format!("--listen {}: use an IPv4 address", self.listen)));
        };
        (0..self.cluster.nodes())
            .map(|offset| {
                let port = self.listen.port().checked_add(offset).ok_or_else(|| {
                    Error::usage(format!(
                        "--listen {}: there are not enough ports for {} nodes",
                        self.listen,
                        self.cluster.nodes()
                    ))
                })?;
                Ok((address, port).into())
            })
            .collect()
    }
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let (system, _) = args.cluster.system()?;
    let program =
        Admitted::spec(RunSpec { cluster: args.cluster.clone(), ..RunSpec::default() }, true)?.program()?;
    let idle = RunConfig::idle(system.name(), args.cluster.nodes(), args.cluster.settings(system));
    // The clients that check whether nodes are ready need a workload that the system supports.
    let workload =
        workload::known_to(system).next().map_or(idle.workload.clone(), |workload| workload.name.to_owned());
    let plan = plan(
        &RunConfig { program, described: system.facts().described.cloned(), workload, ..idle },
        args.seed.unwrap_or_else(super::fresh_seed),
    )?;
    let client_endpoint = system.facts().client_endpoint.ok_or_else(|| {
        Error::usage(format!("{}: the port for clients of its nodes is not known", plan.system))
            .help("add `port` to the table [client.lines] of its description")
    })?;
    let plan = Admitted::plan(plan, true)?;
    let request = Request { tun: args.place.tun.clone(), host_listeners: args.endpoints()? };
    let mut sandbox = net::enter(&request).map_err(|error| super::sandbox_error(&error))?;
    let listeners = std::mem::take(&mut sandbox.host_listeners);

    let directory = RunDir::create(&args.place.results, &plan, Purpose::Up)?;
    super::test::log_to(&directory)?;
    let runtime = crate::os::runtime()?;
    let stop = Stop::on_signals(&runtime)?;
    runtime.block_on(async {
        let progress = Progress::new("drive", 0);
        let network = run::network(&plan, &directory, &sandbox, None)?;
        let cluster = boot(&plan, &directory, network, &progress, &stop).await?;
        let limits = ConnectionLimits::for_each_of(listeners.len());
        for (node, (listener, &address)) in
            cluster.node_ids().into_iter().zip(listeners.into_iter().zip(&request.host_listeners))
        {
            let listener =
                listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener)).map_err(
                    |error| Error::harness(format!("failed to listen on {address} for {node}: {error}")),
                )?;
            tokio::spawn(forward(
                listener,
                (cluster.spec(node).address, client_endpoint.port()).into(),
                limits,
            ));
            super::print(&format!("  {node}       {}\n", client_endpoint.written(address)))?;
        }
        for (number, command) in system.examples(args.listen, plan.program.as_ref()).iter().enumerate() {
            let heading = if number == 0 { "try" } else { "" };
            super::print(&format!("  {heading:<9}{command}\n"))?;
        }
        let logs = super::short_path(directory.path());
        super::print(&format!("  logs     {logs}\n  stop     Ctrl-C\n"))?;

        let mut last_leader = cluster.observer().leader();
        while stop.sleep(POLL_INTERVAL).await {
            for death in cluster.deaths() {
                let log = death.log.iter().map(|line| format!("           {}\n", plain::one_line(line)));
                let log = log.collect::<String>();
                super::print(&format!("  died     {}: {}\n{log}", death.node, death.status))?;
            }
            let leader = cluster.observer().leader();
            if let Some((node, term)) = leader
                && leader != last_leader
            {
                super::print(&format!("  leader   {node} in term {term}\n"))?;
                last_leader = leader;
            }
        }
        cluster.stop_all();
        directory.free_space(&plan);
        Ok(ExitCode::SUCCESS)
    })
}
