//! `harness up`: runs a cluster without faults until Ctrl-C.
//!
//! The nodes are in network namespaces that a shell cannot reach. So each node gets a listener on the host,
//! by default on the loopback address. The listeners are opened before the sandbox is entered. Their
//! connections are forwarded to the nodes.

use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;

use evidence::text::plain;
use systems::error::{Error, Result};

use super::locations::Locations;
use crate::os::stop::StopRequest;
use crate::plan::consent::Admitted;
use crate::plan::{Planner, machine};
use crate::results::run_dir::Purpose;
use crate::run::boot::boot;
use crate::run::cluster::RunningCluster;
use crate::spec::{ClusterSpec, RunSpec};
use crate::{run, workload};

/// Interval between checks for a new leader and for crashed nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(clap::Args)]
pub(super) struct UpArgs {
    #[command(flatten)]
    cluster: ClusterSpec,
    #[command(flatten)]
    locations: Locations,
    /// Address and port for clients of node n1; each following node has the next port
    #[arg(long, default_value = "127.0.0.1:12379", value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Seed of the random election timeouts [default: a new one for each run]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
}

impl UpArgs {
    fn endpoints(&self, nodes: u16) -> Result<Vec<SocketAddr>> {
        let IpAddr::V4(address) = self.listen.ip() else {
            return Err(Error::usage(format!("--listen {}: use an IPv4 address", self.listen)));
        };
        let listen = self.listen;
        let endpoints = (listen.port()..=u16::MAX).take(nodes.into()).map(|port| (address, port).into());
        Some(endpoints.collect::<Vec<_>>())
            .filter(|endpoints| endpoints.len() == usize::from(nodes))
            .ok_or_else(|| {
                Error::usage(format!("--listen {listen}: there are not enough ports for {nodes} nodes"))
            })
    }
}

pub(super) fn run(args: &UpArgs) -> Result<ExitCode> {
    let (system, _) = args.cluster.system()?;
    let spec = RunSpec {
        cluster: args.cluster.clone(),
        faults: Some("none".to_owned()),
        // The clients that check whether nodes are ready need a workload that the system supports.
        workload: workload::known_to(system).next().map(|workload| workload.name.to_owned()),
        ..RunSpec::default()
    };
    let plan = Planner::faultless(&Admitted::spec(spec, true)?)?
        .plan(args.seed.unwrap_or_else(super::fresh_seed))?;
    system.client.port().ok_or_else(|| {
        Error::usage(format!("{}: the client port of its nodes is not known", plan.system))
            .help("add `port` to the table [client.lines] of its description")
    })?;
    let plan = Admitted::plan(plan, true)?;
    machine::check(&plan)?;
    let endpoints = args.endpoints(plan.servers())?;
    args.locations.prepared();
    let (sandbox, directory) = args.locations.enter(&plan, Purpose::Up, endpoints, &|status| status)?;

    let runtime = crate::os::runtime()?;
    let stop = StopRequest::on_signals(&runtime)?;
    runtime.block_on(async {
        let network = run::network(&plan, &sandbox, None)?;
        let cluster = RunningCluster::new(&plan, &directory, network)?;
        boot(&plan, &cluster, &stop).await?;
        for (node, address) in cluster.publish(&sandbox.host_listeners)? {
            super::print(&format!("  {node}       {address}\n"))?;
        }
        for (number, command) in system.examples(args.listen, plan.program.as_ref()).iter().enumerate() {
            let heading = if number == 0 { "try" } else { "" };
            super::print(&format!("  {heading:<9}{command}\n"))?;
        }
        let logs = super::short_path(directory.path());
        super::print(&format!("  logs     {logs}\n  stop     Ctrl-C\n"))?;

        let mut last_leader = cluster.observer.leader();
        while stop.sleep(POLL_INTERVAL).await {
            for exit in cluster.supervisor.unexpected_exits() {
                let log = exit.log.iter().map(|line| format!("           {}\n", plain::one_line(line)));
                let log = log.collect::<String>();
                super::print(&format!("  died     {}: {}\n{log}", exit.node, exit.status))?;
            }
            let leader = cluster.observer.leader();
            if let Some((node, term)) = leader
                && leader != last_leader
            {
                let term = if plan.system().has_terms() { format!(" in term {term}") } else { String::new() };
                super::print(&format!("  leader   {node}{term}\n"))?;
                last_leader = leader;
            }
        }
        cluster.nodes.stop_all();
        directory.free_space(&plan);
        Ok(ExitCode::SUCCESS)
    })
}
