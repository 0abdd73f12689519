//! The running cluster: the OS processes of the nodes, their links, clocks and disks, and the current leader.
//!
//! This module implements the traits through which the nemesis controls a cluster. The harness kills and
//! reaps the nodes on every exit path. If the harness itself is killed, the sandbox ends them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use evidence::timeline::CounterValues;
use evidence::trace::SecondResponse;
use nemesis::cluster::{
    Clients, Clocks, Disks, Failpoints, Links, Maintenance, Membership, Processes, StepControl,
};
use nemesis::faults::Needs;
use parking_lot::{Mutex, MutexGuard};
use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use sandbox::disk::{Disk, FaultyDisk};
use sandbox::machine::{Machine, PrivateDirectory};
use sandbox::net::{Link, Network};
use sandbox::time::NodeClock;
use systems::error::{Error, Result};
use systems::image::Container;
use systems::{Client, ClientOptions, NodeSpec, System};

use crate::os::forward::{ConnectionLimits, forward};
use crate::plan::consent::Admitted;
use crate::plan::{Plan, RandomStream};
use crate::results::run_dir::RunDir;
use crate::run::observer::{NodeLogs, ObservedFiles, Observer};
use crate::run::step_controller::StepController;
use clients::PausedClients;
use errors::Errors;
use machine::RunningNode;
use members::MemberChanges;

mod audit;
mod clients;
mod crash_report;
mod environment;
mod errors;
mod exits;
mod failpoints;
mod goroutines;
mod machine;
mod maintenance;
mod members;
mod processes;
mod queries;
mod shortages;
mod spins;
mod stacks;
mod states;
mod steps;

pub(crate) use errors::ERROR_PERIOD;
pub(crate) use exits::{SUPERVISION_PERIOD, UnexpectedExit};
pub(super) use spins::SpinWatch;
pub(super) use stacks::Intrusion;

/// A handle to the cluster of one run. Clones refer to the same cluster.
#[derive(Clone)]
pub struct RunningCluster {
    shared: Arc<ClusterParts>,
}

struct ClusterParts {
    system: &'static System,
    plan: Plan,
    run: RunDir,
    specs: BTreeMap<NodeId, NodeSpec>,
    network: Network,
    /// The clocks that the nemesis can skew, one per node. If the plan contains no clock faults, this map is
    /// empty and the nodes use the system clock.
    clocks: BTreeMap<NodeId, NodeClock>,
    /// The simulated host of each node, which has its host name and temporary directories, and lasts until a
    /// power loss. This field is declared before `disks` so that it is dropped first, because a host keeps
    /// its disk mounted.
    hosts: Mutex<BTreeMap<NodeId, Machine>>,
    private: Vec<PrivateDirectory>,
    /// The images of the nodes, which stay mounted as long as these values exist.
    _containers: Vec<Container>,
    /// The disks on which the nemesis can inject faults, one per node. If the plan contains no disk faults,
    /// this map is empty. The disks are unmounted after the processes of the nodes have ended.
    disks: BTreeMap<NodeId, Arc<Disk>>,
    observer: Arc<Observer>,
    /// Only a stepped run has one.
    step_controller: Option<StepController>,
    /// The nodes that are up.
    machines: Mutex<BTreeMap<NodeId, RunningNode>>,
    errors: BTreeMap<NodeId, Mutex<Errors>>,
    /// No other lock is taken while this one is held.
    nodes: Mutex<NodeStates>,
    changes: Arc<MemberChanges>,
    paused_clients: PausedClients,
    /// Gets a notification just before a fault hits.
    fault_is_near: tokio::sync::Notify,
    /// How many passes over all keys the nemesis has asked for that are not finished.
    read_backs: tokio::sync::watch::Sender<usize>,
    /// The error with which the tracer of a node has given up.
    tracer_failure: tokio::sync::watch::Sender<Option<String>>,
}

/// What has happened to the nodes so far.
#[derive(Default)]
struct NodeStates {
    /// Unexpected exits that were detected but not yet returned by [`RunningCluster::unexpected_exits`].
    unreported: Vec<UnexpectedExit>,
    /// Unexpected exits during the boot, which the history does not contain yet.
    boot_exits: Vec<UnexpectedExit>,
    /// The nodes that will be restarted as by a service manager, each with the time of its restart.
    restarts: BTreeMap<NodeId, Instant>,
    /// The nodes that have ended by themselves, and that no service manager restarts.
    exited: BTreeSet<NodeId>,
    /// In a run in real time, the CPU time that each node has used since it was last seen to sleep or to
    /// answer a client.
    computed: BTreeMap<NodeId, Duration>,
    processor_time_of_killed: Duration,
    shortages: shortages::Shortages,
    /// Why the system cannot be stepped, until the history contains it.
    obstacle_to_stepping: Option<String>,
    /// The nodes that have ended after SIGTERM, each with its exit status.
    terminated: BTreeMap<NodeId, String>,
    /// The nodes with armed failpoints.
    armed: BTreeSet<NodeId>,
    /// The nodes that exited at a failpoint, each with its exit status.
    at_failpoint: BTreeMap<NodeId, String>,
    /// The nodes whose disk was wiped, each with the members that it finds in its configuration at its next
    /// start.
    wiped: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The nodes that were removed from the cluster and have not been started as a new member yet.
    removed: BTreeSet<NodeId>,
    /// The removed nodes whose addition was requested.
    added: BTreeSet<NodeId>,
    /// The nodes whose data was deleted after their last start.
    emptied: BTreeSet<NodeId>,
    /// The nodes that run the other program of the plan.
    changed: BTreeSet<NodeId>,
    /// Whether different states were recorded between two scripts.
    have_diverged: bool,
    /// Whether the clients wait for a comparison of the states.
    are_being_compared: bool,
    /// The further responses that clients have received to a request that was already answered, by node.
    second_responses: Vec<(NodeId, SecondResponse)>,
}

impl RunningCluster {
    /// Creates the cluster of a plan on this network, without starting the nodes.
    pub fn new(plan: &Admitted<Plan>, run: &RunDir, network: Network) -> Result<Self> {
        let system = plan.system();
        let nodes = plan.node_ids();
        let members = nodes.iter().map(|&node| (node, network.address(node))).collect::<Vec<_>>();
        if network.kind().has_namespaces()
            && let Err(error) = sandbox::machine::publish_names(&members, &run.hosts())
        {
            tracing::warn!(%error, "failed to replace /etc/hosts in the sandbox; the names of the nodes do not resolve");
        }
        let disks = environment::disks(plan, run)?;
        let specs = Self::node_specs(plan, run, &members, &network, &disks)?;
        let containers = environment::containers(plan, &specs)?;
        let observer = Self::start_observer(plan, run, &specs, &disks)?;
        let step_controller = if plan.stepped {
            let election_timeout = Duration::from_millis(plan.settings.election_ms);
            Some(StepController::start(run, &nodes, election_timeout, &network, &observer, &disks)?)
        } else {
            None
        };
        let clocks = environment::clocks(plan, &nodes)?;
        let errors = specs
            .values()
            .map(|spec| (spec.id, Mutex::new(Errors::new(spec, system.of_node(spec)))))
            .collect();
        Ok(Self {
            shared: Arc::new(ClusterParts {
                system,
                plan: Plan::clone(plan),
                run: run.clone(),
                specs,
                network,
                clocks,
                hosts: Mutex::default(),
                private: environment::private_directories(plan, run),
                _containers: containers,
                disks,
                observer,
                step_controller,
                machines: Mutex::default(),
                errors,
                nodes: Mutex::default(),
                changes: Arc::default(),
                paused_clients: PausedClients::default(),
                fault_is_near: tokio::sync::Notify::new(),
                read_backs: tokio::sync::watch::Sender::new(0),
                tracer_failure: tokio::sync::watch::Sender::new(None),
            }),
        })
    }

    /// Gives each node its addresses, its files, its program and its seed.
    fn node_specs(
        plan: &Plan,
        run: &RunDir,
        members: &[(NodeId, Ipv4Addr)],
        network: &Network,
        disks: &BTreeMap<NodeId, Arc<Disk>>,
    ) -> Result<BTreeMap<NodeId, NodeSpec>> {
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
                data_dir: disks.get(&id).map_or_else(|| run.data(id), |disk| disk.data()),
                failpoints: has_failpoints.then(|| run.node(id).join("failpoints")),
                program: system.program_of(&usual, plan.program.as_ref())?,
                seed: seeds.next_u64(),
                settings: plan.settings.clone(),
                run: Arc::clone(&shared),
                ..usual
            };
            specs.insert(id, spec);
        }
        Ok(specs)
    }

    /// Starts to follow the traces and logs of the nodes, and to poll what their descriptions ask for.
    fn start_observer(
        plan: &Plan,
        run: &RunDir,
        specs: &BTreeMap<NodeId, NodeSpec>,
        disks: &BTreeMap<NodeId, Arc<Disk>>,
    ) -> Result<Arc<Observer>> {
        let system = plan.system();
        let mut files = Vec::new();
        for spec in specs.values() {
            let system = system.of_node(spec);
            let further = environment::log_files(system, spec, disks.get(&spec.id))?;
            files.push(ObservedFiles {
                node: spec.id,
                observe: system.file.observe(spec),
                trace: spec.trace.clone(),
                logs: NodeLogs::new(run, spec, system, further),
            });
        }
        let observer = Arc::new(Observer::start(files, &plan.topology())?);
        for spec in specs.values() {
            let Some(file) = system.of_node(spec).recorded() else { continue };
            for (period, ask) in file.polls() {
                let spec = spec.clone();
                observer.poll(spec.id, period, Box::new(move || ask(file, &spec)))?;
            }
        }
        Ok(observer)
    }

    /// Starts a node for the first time.
    pub fn start_first(&self, node: NodeId) -> Result<()> {
        self.clone().start(node).map(|_| ()).map_err(|error| {
            Error::harness(error)
                .help("the node's files are in the run directory; `harness doctor` checks the machine")
        })
    }

    /// The IDs of all nodes, in ascending order.
    pub fn node_ids(&self) -> Vec<NodeId> {
        self.shared.specs.keys().copied().collect()
    }

    /// The nodes from which the leader comes.
    pub(crate) fn member_ids(&self) -> Vec<NodeId> {
        self.shared.plan.topology().members()
    }

    /// The nodes that get clients.
    pub(crate) fn server_ids(&self) -> Vec<NodeId> {
        self.shared.plan.topology().servers()
    }

    /// The system as the group of this node has it.
    pub(crate) fn system_of(&self, node: NodeId) -> &'static System {
        self.shared.system.of_node(self.spec(node))
    }

    /// Creates a client of this node.
    pub(crate) fn client(&self, node: NodeId, options: ClientOptions) -> Box<dyn Client> {
        self.system_of(node).client(self.spec(node), options)
    }

    /// The specification with which the node was first started.
    pub fn spec(&self, node: NodeId) -> &NodeSpec {
        &self.shared.specs[&node]
    }

    /// The specifications of all nodes.
    pub(crate) fn specs(&self) -> impl Iterator<Item = &NodeSpec> {
        self.shared.specs.values()
    }

    /// The system under test.
    pub fn system(&self) -> &'static System {
        self.shared.system
    }

    /// The observer, which derives the current leader from the traces.
    pub(crate) fn observer(&self) -> &Observer {
        &self.shared.observer
    }

    pub(super) fn step_controller(&self) -> Option<&StepController> {
        self.shared.step_controller.as_ref()
    }

    /// Forwards the connections of these listeners on the host to the nodes, if their port is known. Returns
    /// the addresses.
    pub(crate) fn publish(&self, listeners: &[std::net::TcpListener]) -> Result<Vec<(NodeId, String)>> {
        let client = &self.system().client;
        let Some(port) = client.port() else { return Ok(Vec::new()) };
        let limits = ConnectionLimits::for_each_of(listeners.len());
        let publish = |(spec, listener): (&NodeSpec, &std::net::TcpListener)| {
            listener.set_nonblocking(true)?;
            tokio::spawn(forward(
                tokio::net::TcpListener::from_std(listener.try_clone()?)?,
                (spec.address, port).into(),
                limits,
            ));
            Ok((spec.id, format!("{}{}", client.scheme(), listener.local_addr()?)))
        };
        self.server_ids()
            .into_iter()
            .map(|node| self.spec(node))
            .zip(listeners)
            .map(publish)
            .collect::<std::io::Result<_>>()
            .map_err(|error| Error::harness(format!("failed to listen for clients: {error}")))
    }

    /// Waits until a fault is about to hit.
    pub(super) async fn next_fault(&self) {
        self.shared.fault_is_near.notified().await;
    }

    /// Waits until the tracer of a node fails. The node then hangs through no fault of its own.
    pub(super) async fn tracer_failure(&self) -> Error {
        let mut failure = self.shared.tracer_failure.subscribe();
        let message = failure.wait_for(Option::is_some).await.expect("the cluster owns the sender").clone();
        Error::harness(message.unwrap_or_default())
    }

    /// Waits until the nemesis wants every key to be read.
    pub(super) async fn next_read_back(&self) {
        let mut wanted = self.shared.read_backs.subscribe();
        wanted.wait_for(|&passes| passes > 0).await.expect("the cluster owns the sender");
    }

    /// Tells the nemesis that every key has been read.
    pub(super) fn finish_read_back(&self) {
        self.shared.read_backs.send_modify(|passes| *passes -= 1);
    }

    /// The network that connects the nodes.
    pub(crate) fn network(&self) -> &Network {
        &self.shared.network
    }

    /// Kills and reaps every node that is up.
    pub fn stop_all(&self) {
        for (node, mut machine) in std::mem::take(&mut *self.shared.machines.lock()) {
            // Ignore errors: the kernel kills all remaining processes when the sandbox ends.
            let _ = machine.end();
            self.shared.observer.down(node);
        }
    }

    fn states(&self) -> MutexGuard<'_, NodeStates> {
        self.shared.nodes.lock()
    }
}

impl Drop for ClusterParts {
    fn drop(&mut self) {
        self.machines.get_mut().values_mut().for_each(|machine| drop(machine.end()));
    }
}

impl nemesis::cluster::Cluster for RunningCluster {
    fn nodes(&self) -> Vec<NodeId> {
        self.node_ids()
    }

    fn topology(&self) -> evidence::Topology {
        self.shared.plan.topology()
    }

    fn leader(&self) -> Option<NodeId> {
        let (leader, _) = self.shared.observer.leader()?;
        self.pid(leader).map(|_| leader)
    }

    fn uncounted_time(&self) -> Duration {
        crate::run::overload::uncounted()
    }

    fn has_lost_a_node(&self) -> bool {
        !self.exited().is_empty()
    }

    fn may_spin(&self, node: NodeId) -> bool {
        self.computed_without_pause(node) >= spins::LONG_COMPUTATION
    }

    fn read_back(&mut self) {
        self.shared.read_backs.send_modify(|passes| *passes += 1);
    }

    fn is_reading_back(&self) -> bool {
        *self.shared.read_backs.borrow() > 0
    }

    fn send_write(&mut self) {
        self.shared.fault_is_near.notify_one();
    }

    fn between_scripts(&mut self) {
        self.record_different_states();
    }

    fn processes(&mut self) -> &mut dyn Processes {
        self
    }

    fn links(&mut self) -> Option<&mut dyn Links> {
        Some(self)
    }

    fn clocks(&mut self) -> Option<&mut dyn Clocks> {
        if self.shared.clocks.is_empty() { None } else { Some(self) }
    }

    fn disks(&mut self) -> Option<&mut dyn Disks> {
        (!self.shared.disks.is_empty()).then_some(self as &mut dyn Disks)
    }

    fn failpoints(&mut self) -> Option<&mut dyn Failpoints> {
        self.shared.system.failpoints.is_some().then_some(self as &mut dyn Failpoints)
    }

    fn membership(&mut self) -> Option<&mut dyn Membership> {
        Some(self)
    }

    fn maintenance(&mut self) -> Option<&mut dyn Maintenance> {
        Some(self)
    }

    fn clients(&mut self) -> Option<&mut dyn Clients> {
        Some(self)
    }

    fn steps(&self) -> Option<&dyn StepControl> {
        self.step_controller().and(Some(self))
    }

    fn counts(&self) -> CounterValues {
        let mut counts = self.shared.observer.counts();
        for &node in self.shared.specs.keys() {
            for &other in self.shared.specs.keys().filter(|&&other| other != node) {
                counts.add("packets", node, self.network().counters(Link::new(node, other)).seen);
            }
            counts.add("syncs", node, self.shared.disks.get(&node).map_or(0, |disk| disk.counts().syncs));
        }
        counts
    }
}
