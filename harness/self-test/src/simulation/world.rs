//! The simulated cluster with its clients, the main loop, and the stages of a run.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use evidence::Evidence;
use evidence::history::{
    Event, Header, History, MILLISECOND, NodeId, Op, ProcessId, RunStage, Time, write_line,
};
use evidence::timeline::{Timeline, TimelineEvent};
use evidence::trace::{Digest, Members, Progress, ReportedSettings, Role, Trace, TraceEvent};
use harness::plan::{Plan, RandomStream};
use harness::workload::{self, ClientSlot, Generator};
use nemesis::actor::{self, Record};
use raft_kv::api::Status;
use raft_kv::node::{RaftKvSettings, Tuning};
use raft_kv::raft::Raft;
use raft_kv::transport::PeerAddresses;
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use systems::error::{Error, Result};
use systems::{NodeSpec, Observe, Reads};

use super::agenda::{Due, EventQueue, NEVER, SECOND};
use super::clients::{ClientAccess, Job, Replied, SimClient};
use super::faults::Active;
use super::injector::Simulated;
use super::machine::SimMachine;
use super::network::{CLUSTER, SimNetwork};
use super::steps::LastWrite;
use super::tracer::SimTracer;
use super::{Environment, SimulatedRun, Simulation};
use harness::plan::execution;
use harness::plan::validate;

/// The clients that share the reads of all keys. A single client would fall behind a workload that keeps
/// adding keys.
const READERS: usize = 8;

/// The interval at which the end of a stage is checked.
const STAGE_POLL: Time = 50 * MILLISECOND;

/// The interval between the requests for the status of the black box.
const STATUS_PERIOD: Time = SECOND;

pub(super) struct World {
    pub(super) shared: SimContext,
    pub(super) machines: Vec<SimMachine>,
    pub(super) clients: Vec<SimClient>,
    /// The time of the next requests for the status of the nodes, which only the black box gets.
    status_due: Time,
    /// Every injection so far; `None` after its heal.
    pub(super) faults: Vec<Option<Active>>,
    pub(super) last_write: Option<LastWrite>,
    /// What the last request of a script writes.
    pub(super) requested_write: Option<evidence::history::script::ScriptedWrite>,
}

/// What all machines and clients use.
pub(super) struct SimContext {
    pub(super) agenda: EventQueue,
    pub(super) network: SimNetwork,
    environment: Environment,
    /// Whether step commands deliver the messages of some link.
    pub(super) is_scripted: bool,
    pub(super) generator: Box<dyn Generator>,
    /// The random choices of the machines.
    pub(super) rng: Pcg64Mcg,
    /// The seeds of the clients.
    pub(super) operations: Pcg64Mcg,
    /// For each machine: whether it has replied, and whether clients can use it.
    pub(super) replied: Vec<Arc<Replied>>,
    pub(super) access: Vec<ClientAccess>,
    pub(super) timeline: Timeline,
    history: Vec<Event>,
    processes: u32,
}

impl SimContext {
    /// The present speed of the machines. As in a stepped run, the steps of a script take no time.
    pub(super) fn environment(&self) -> Environment {
        if self.is_scripted {
            Environment { sync_us: 0, step_us: 0, ..self.environment }
        } else {
            self.environment
        }
    }

    pub(super) fn record(&mut self, event: impl FnOnce(Time) -> Event) {
        let event = event(self.agenda.stamp());
        if let Event::Fault { time, .. } = event {
            self.timeline.follow(time, TimelineEvent::Incident(&event));
        }
        self.history.push(event);
    }

    pub(super) fn new_process(&mut self) -> ProcessId {
        self.processes += 1;
        ProcessId(self.processes - 1)
    }
}

/// The position of a node in lists of nodes.
pub(super) fn index(node: NodeId) -> usize {
    usize::from(node.0) - 1
}

/// Runs all stages of a plan. If `with_files` is true, the recording also contains the text of the files.
pub(super) fn run(
    &Simulation { ref plan, environment }: &Simulation,
    with_files: bool,
) -> Result<SimulatedRun> {
    validate::check_system(plan)?;
    let mut world = World::new(plan, environment)?;
    let nodes = world.nodes();
    let limit = plan.recovery_limit_ms * MILLISECOND + STAGE_POLL;
    world.machines.iter_mut().for_each(|machine| machine.start(&mut world.shared));
    let knows_leader = |machine: &SimMachine| machine.raft().is_some_and(|raft| raft.leader().is_some());
    world.run_while(limit, |world| !world.machines.iter().all(knows_leader));

    world.stage(RunStage::Drive);
    for (number, &node) in (0..plan.concurrency).zip(nodes.iter().cycle()) {
        world.add_client(plan, node, Job::Work(ClientSlot::new(number, nodes.len())));
    }
    let end = world.shared.agenda.now + plan.time_limit_ms * MILLISECOND;
    let mut world = inject_faults(plan, world)?;
    world.run_until(end);

    world.stage(RunStage::Recovery);
    for &node in &nodes {
        world.add_client(plan, node, Job::Probe(ClientSlot::probe(plan.concurrency, node)));
    }
    world.run_while(limit, |world| world.is_busy(plan.concurrency as usize));
    for client in &mut world.clients {
        if let Job::Work(slot) | Job::Probe(slot) = client.job {
            client.job = Job::Finish(slot);
        }
    }
    let is_busy = |world: &World| world.is_busy(0);
    world.run_while(limit, is_busy);

    world.stage(RunStage::FinalReads);
    // With traces, one node per key is enough, because they show whether all nodes have the same state.
    let reads = world.shared.generator.final_reads();
    let shares = if plan.described.is_some() { 1 } else { nodes.len() };
    for &node in &nodes {
        let own = reads.iter().skip(index(node) % shares).step_by(shares);
        world.add_readers(plan, node, &own.cloned().collect::<Vec<_>>());
    }
    // The number of keys grows with the length of the run.
    world.run_while(limit + plan.time_limit_ms * MILLISECOND, is_busy);
    if plan.described.is_some() {
        world.inspect(limit);
    }
    if !is_busy(&world) {
        world.stage(RunStage::End);
    }
    Ok(world.recording(plan, with_files))
}

/// Lets the nemesis of real runs execute the schedule. The cluster runs while the nemesis waits.
fn inject_faults(plan: &Plan, world: World) -> Result<World> {
    let world = RefCell::new(world);
    let simulated = Simulated { world: &world, plan };
    let execution = execution::of(plan, Duration::from_nanos(world.borrow().shared.agenda.now));
    let mut record = |record: Record| {
        let shared = &mut world.borrow_mut().shared;
        match record {
            Record::Fault(_) => shared.record(|time| record.into_event(time, Duration::ZERO)),
            // A timestamp takes time, and a step must not move the events after it.
            Record::Script(..) => shared.history.push(record.into_event(shared.agenda.now, Duration::ZERO)),
        }
    };
    actor::run_with(simulated, &simulated, execution, &mut record).map_err(Error::usage)?;
    Ok(world.into_inner())
}

impl World {
    fn new(plan: &Plan, environment: Environment) -> Result<Self> {
        let members =
            plan.node_ids().into_iter().map(|node| (node, [10, 77, 0, node.0 as u8].into())).collect();
        let first = NodeSpec::new(NodeId(1), members, ".".as_ref());
        let machine = |node| {
            let reader = match plan.system().file.observe(&NodeSpec { id: NodeId(node), ..first.clone() }) {
                Observe::Log { translator, .. } => Some(translator),
                Observe::Trace(_) => None,
            };
            SimMachine::new(settings(plan, node), SimTracer::new(NodeId(node), reader))
        };
        Ok(Self {
            shared: SimContext {
                agenda: EventQueue::default(),
                network: SimNetwork::new(
                    plan,
                    environment,
                    harness::plan::raft_kv_rules(plan.settings.bug.as_deref())?,
                ),
                environment,
                is_scripted: false,
                generator: plan.start_generator(workload::find(&plan.workload)?)?,
                rng: Pcg64Mcg::seed_from_u64(plan.seed_of(RandomStream::Nodes)),
                operations: Pcg64Mcg::seed_from_u64(plan.seed_of(RandomStream::Operations)),
                history: Vec::with_capacity(512),
                processes: 0,
                replied: (0..plan.nodes).map(|_| Arc::default()).collect(),
                access: vec![ClientAccess::Open; plan.nodes.into()],
                timeline: Timeline::new(&plan.topology()),
            },
            machines: (1..=plan.nodes).map(machine).collect(),
            clients: Vec::new(),
            status_due: if plan.described.is_some() { 0 } else { NEVER },
            faults: Vec::new(),
            last_write: None,
            requested_write: None,
        })
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.machines.iter().map(|machine| machine.devices.tracer.node).collect()
    }

    /// The leader of the highest term that had a leader; `None` if this node no longer leads.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let newest = self.machines.iter().max_by_key(|machine| machine.devices.tracer.led)?;
        (newest.raft()?.role() == Role::Leader).then_some(newest.devices.tracer.node)
    }

    /// Whether a client from this position on has work left.
    pub(super) fn is_busy(&self, first: usize) -> bool {
        !self.clients[first..].iter().all(|client| client.is_done(&self.shared))
    }

    /// Adds clients that read every key through the leader.
    pub(super) fn read_back(&mut self, plan: &Plan) {
        let mut reads = self.shared.generator.final_reads();
        reads.retain(Op::is_read_only);
        self.add_readers(plan, self.leader().unwrap_or(NodeId(1)), &reads);
    }

    /// Whether a client of the last read-back has work left.
    pub(super) fn is_reading_back(&self) -> bool {
        let readers = self.clients.iter().rev().filter(|client| matches!(client.job, Job::Read(_)));
        readers.take(READERS).any(|client| !client.is_done(&self.shared))
    }

    /// Divides these reads among several clients of a node.
    fn add_readers(&mut self, plan: &Plan, node: NodeId, reads: &[Op]) {
        for reader in 0..READERS {
            let own = reads.iter().skip(reader).step_by(READERS);
            self.add_client(plan, node, Job::Read(own.cloned().collect()));
        }
    }

    /// Adds a client that sends one write to the leader. Other workloads than registers wait for their own.
    pub(super) fn write_to_leader(&mut self, plan: &Plan) {
        if let Some(leader) = self.leader()
            && let Some(write) = self.shared.generator.write_once()
        {
            self.add_client(plan, leader, Job::Once(Some(write)));
        }
    }

    pub(super) fn add_client(&mut self, plan: &Plan, node: NodeId, job: Job) {
        self.clients.push(SimClient::new(self.clients.len() as u32, node, job, plan, &mut self.shared));
    }

    fn stage(&mut self, stage: RunStage) {
        // After a message storm, the faults are healed, but the run does not reach its final reads.
        if !self.shared.network.is_flooded || matches!(stage, RunStage::Drive | RunStage::Recovery) {
            self.shared.record(|time| Event::Stage { time, stage });
        }
    }

    fn run_while(&mut self, limit: Time, goes_on: impl Fn(&Self) -> bool) {
        let end = self.shared.agenda.now + limit;
        while self.shared.agenda.now < end && !self.shared.network.is_flooded && goes_on(self) {
            self.run_until(self.shared.agenda.now + STAGE_POLL);
        }
    }

    /// Handles all events up to this time. After a message storm, time stands still.
    pub(super) fn run_until(&mut self, end: Time) {
        while self.status_due <= end {
            self.handle_until(self.status_due);
            self.status_due += STATUS_PERIOD;
            self.report(|status| {
                TraceEvent::Progress(Progress {
                    commit: Some(status.commit_index),
                    applied: Some(status.applied_index),
                    last: None,
                })
            });
        }
        self.handle_until(end);
    }

    /// Adds an event about its status to the trace of each node that answers.
    fn report(&mut self, event: fn(Status) -> TraceEvent) {
        for machine in &mut self.machines {
            if let Some(status) = machine.status() {
                machine.devices.tracer.push(self.shared.agenda.stamp(), event(status));
                machine.devices.tracer.flush();
            }
        }
    }

    /// Waits for the nodes of the black box that are behind, and asks all for their states and their members.
    fn inspect(&mut self, limit: Time) {
        let applied = |world: &Self, node: usize| world.machines[node].raft().map(Raft::applied_index);
        self.run_while(limit, |world| {
            (0..world.machines.len()).any(|node| applied(world, node) != applied(world, 0))
        });
        self.run_until(self.status_due);
        self.report(|status| TraceEvent::State { index: status.applied_index, state: Digest(status.hash) });
        self.report(|Status { members, .. }| {
            let [voters, learners] = [members.voters(), members.learners()]
                .map(|ids| ids.into_iter().map(|id| NodeId(id as u16)).collect());
            TraceEvent::Configuration(
                ReportedSettings { members: Members { voters, learners }, settings: [].into() }.into(),
            )
        });
    }

    fn handle_until(&mut self, end: Time) {
        (0..self.machines.len()).for_each(|machine| self.pass_replies(machine));
        while !self.shared.network.is_flooded
            && let Some((at, due)) = self.shared.agenda.next(end)
        {
            if let Some(machine) = self.handle(at, due) {
                self.pass_replies(machine);
            }
        }
    }

    /// Handles an event, unless an earlier alarm has replaced it. Returns the index of the affected machine.
    fn handle(&mut self, at: Time, due: Due) -> Option<usize> {
        let Self { shared, machines, clients, .. } = self;
        let ring = |alarm: &mut Time| (*alarm == at).then(|| *alarm = NEVER);
        let machine = match due {
            Due::Machine(machine) => {
                ring(&mut machines[machine as usize].alarm).map(|()| machine as usize)?
            }
            Due::Frame(frame) => {
                let mut receiver = None;
                shared.network.deliver(frame, shared.agenda.now, |envelope| {
                    machines[*receiver.insert(envelope.to as usize - 1)].receive(envelope);
                });
                receiver?
            }
            Due::Client(client) => {
                let client = &mut clients[client as usize];
                ring(&mut client.alarm)?;
                client.run(&mut machines[index(client.node)], shared);
                return Some(index(client.node));
            }
        };
        machines[machine].run(shared);
        machines[machine].devices.tracer.report(&mut shared.timeline);
        Some(machine)
    }

    fn pass_replies(&mut self, machine: usize) {
        while self.shared.replied[machine].take() {
            for client in
                self.clients.iter_mut().filter(|client| index(client.node) == machine && client.is_waiting())
            {
                client.run(&mut self.machines[machine], &mut self.shared);
            }
        }
    }

    fn recording(self, plan: &Plan, with_files: bool) -> SimulatedRun {
        let SimContext { history, network, .. } = self.shared;
        let header = Header {
            origin_ns: 0,
            system: plan.system_label(),
            workload: plan.workload.clone(),
            seed: plan.seed,
        };
        let mut files = Vec::new();
        let mut traces = Vec::new();
        if with_files {
            let lines = std::iter::once(header.to_line_with(plan)).chain(history.iter().map(write_line));
            files.push(("history.jsonl".to_owned(), lines.map(|line| line + "\n").collect()));
        }
        for SimTracer { node, lines, .. } in self.machines.into_iter().map(|machine| machine.devices.tracer) {
            let name = format!("nodes/{node}/trace.jsonl");
            if with_files {
                files.push((name.clone(), lines.iter().map(|line| line.to_json(node)).collect()));
            }
            traces.push(Trace::new(&name, node, lines));
        }
        let history = History::new(header, history).expect("the simulation records well-formed histories");
        let evidence =
            Evidence { history, traces, expectations: plan.expectations.clone(), checker_output: None };
        SimulatedRun { evidence, files, messages: network.messages }
    }
}

fn settings(plan: &Plan, node: u16) -> RaftKvSettings {
    let ids = 1..=u64::from(plan.nodes);
    let settings = &plan.settings;
    let parameters = &settings.parameters;
    let peers = ids.clone().map(|id| (id, SocketAddr::from(([10, 77, 0, id as u8], 2380)))).collect();
    RaftKvSettings {
        membership: PeerAddresses { id: node.into(), peers, founders: ids.collect(), cluster: CLUSTER },
        joins: false,
        logs: plan.described.is_some(),
        pre_vote: settings.has_pre_vote(),
        check_quorum: settings.has_check_quorum(),
        lease_margin: (settings.reads == Reads::Lease)
            .then(|| parameters.get("lease_margin").unwrap_or(90.0) / 100.0),
        heartbeat_ms: settings.heartbeat_ms as u32,
        election_ms: settings.election_ms as u32,
        snapshot_entries: settings.snapshot_entries,
        seed: 0,
        bug: settings.bug.as_deref().and_then(raft_kv::bugs::find),
        tuning: Tuning {
            segment_bytes: parameters.get("segment_bytes"),
            snapshot_chunk_bytes: parameters.get("snapshot_chunk_bytes"),
            append_entries_max: parameters.get("append_entries_max"),
            pipeline_max: parameters.get("pipeline_max"),
            request_timeout_ms: parameters.get("request_timeout_ms"),
            retry_writes: parameters.get::<String>("retry_writes").is_some_and(|value| value == "on"),
        },
    }
}
