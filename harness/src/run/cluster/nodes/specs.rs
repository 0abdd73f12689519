//! What is fixed about the nodes for a whole run: their IDs, jobs, addresses and files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::Arc;

use evidence::Topology;
use evidence::history::NodeId;
use evidence::trace::{TraceEvent, TraceLine};
use nemesis::faults::Needs;
use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use sandbox::net::Network;
use systems::error::{Error, Result};
use systems::{Client, ClientOptions, NodeSpec, System};

use crate::os::clock::monotonic_ns;
use crate::plan::{Plan, RandomStream};
use crate::results::run_dir::RunDir;
use crate::run::cluster::faults::disks::NodeDisks;

/// The specifications with which the nodes are first started.
pub struct NodeSpecs {
    system: &'static System,
    topology: Topology,
    specs: BTreeMap<NodeId, NodeSpec>,
}

impl NodeSpecs {
    /// Gives each node its addresses, its files, its program and its seed.
    pub(crate) fn new(
        plan: &Plan,
        run: &RunDir,
        members: &[(NodeId, Ipv4Addr)],
        network: &Network,
        disks: &NodeDisks,
    ) -> Result<Self> {
        let system = plan.system();
        let mut seeds = Pcg64Mcg::seed_from_u64(plan.seed_of(RandomStream::Nodes));
        // Nodes read a failpoint file only if a fault of the plan needs failpoints.
        let has_failpoints = plan.schedule.needs(Needs::Failpoints);
        let shared = Arc::default();
        let topology = plan.topology();

        let mut specs = BTreeMap::new();
        for &(id, _) in members {
            let usual =
                NodeSpec { topology: topology.clone(), ..NodeSpec::new(id, members.to_vec(), &run.node(id)) };
            let spec = NodeSpec {
                listen_address: network.publish(id, &system.of_node(&usual).node.ports),
                data_dir: disks.get(id).map_or_else(|| run.data(id), |disk| disk.data()),
                failpoints: has_failpoints.then(|| run.node(id).join("failpoints")),
                program: system.program_of(&usual, plan.program.as_ref())?,
                seed: seeds.next_u64(),
                settings: plan.settings.clone(),
                run: Arc::clone(&shared),
                ..usual
            };
            specs.insert(id, spec);
        }

        Ok(Self { system, topology, specs })
    }

    /// The IDs of all nodes, in ascending order.
    pub fn ids(&self) -> Vec<NodeId> {
        self.specs.keys().copied().collect()
    }

    /// The nodes from which the leader comes.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.topology.members()
    }

    /// The nodes that get clients.
    pub(crate) fn servers(&self) -> Vec<NodeId> {
        self.topology.servers()
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    /// The specification with which the node was first started.
    pub fn for_node(&self, node: NodeId) -> &NodeSpec {
        &self.specs[&node]
    }

    /// The specifications of all nodes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &NodeSpec> {
        self.specs.values()
    }

    /// The system under test.
    pub fn system(&self) -> &'static System {
        self.system
    }

    /// The system as the group of this node has it.
    pub(crate) fn system_of(&self, node: NodeId) -> &'static System {
        self.system.of_node(self.for_node(node))
    }

    /// Creates a client of this node.
    pub(crate) fn client(&self, node: NodeId, options: ClientOptions) -> Box<dyn Client> {
        self.system_of(node).client(self.for_node(node), options)
    }

    /// Adds events that the harness has found out to the trace file of a node.
    pub(crate) fn append_to_trace(
        &self,
        node: NodeId,
        events: impl IntoIterator<Item = TraceEvent>,
    ) -> Result<()> {
        let line = |event| TraceLine { at_ns: monotonic_ns(), event }.to_json(node);
        let lines = events.into_iter().map(line).collect::<String>();
        if lines.is_empty() {
            return Ok(());
        }
        let trace = &self.specs[&node].trace;
        // Append all lines at once, because the node may write to the same file at the same time.
        let file = File::options().append(true).create(true).open(trace);
        file.and_then(|mut file| file.write_all(lines.as_bytes()))
            .map_err(|error| Error::io("write", trace, &error))
    }
}
