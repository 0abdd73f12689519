//! The simulated cluster with its clients, the main loop, and the phases of a run.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use checkers::history::{Event, Header, NodeId, Phase, ProcessId, Time, write_line};
use checkers::{Evidence, History, Trace};
use nemesis::actor::{self, FaultRecord};
use nemesis::schedule::trigger::Condition;
use raft_kv::node::RaftKvSettings;
use raft_kv::raft::Role;
use raft_kv::transport::PeerAddresses;
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use systems::Reads;

use super::agenda::{Agenda, Due, MILLISECOND, NEVER};
use super::clients::{Job, Replied, SimClient};
use super::faults::Active;
use super::injector::Simulated;
use super::machine::SimMachine;
use super::network::{CLUSTER, SimNetwork};
use super::tracer::SimTracer;
use super::{Environment, SimulatedRun};
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::workload::{self, ClientSlot, Generator};

/// The interval at which the end of a phase is checked.
const PHASE_POLL: Time = 50 * MILLISECOND;

pub(super) struct World {
    pub(super) shared: SimContext,
    pub(super) machines: Vec<SimMachine>,
    pub(super) clients: Vec<SimClient>,
    /// One flag for each machine.
    replied: Vec<Arc<Replied>>,
    /// Every injection so far; `None` after its heal.
    pub(super) faults: Vec<Option<Active>>,
}

/// What all machines and clients use.
pub(super) struct SimContext {
    pub(super) agenda: Agenda,
    pub(super) network: SimNetwork,
    pub(super) environment: Environment,
    pub(super) generator: Box<dyn Generator>,
    /// The random choices of the machines.
    pub(super) rng: Pcg64Mcg,
    /// The seeds of the clients.
    pub(super) operations: Pcg64Mcg,
    history: Vec<Event>,
    processes: u32,
}

impl SimContext {
    pub(super) fn record(&mut self, event: impl FnOnce(Time) -> Event) {
        self.history.push(event(self.agenda.stamp()));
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

/// Runs all phases of a plan. If `with_files` is true, the recording also contains the text of the files.
pub(super) fn run(plan: &Plan, with_files: bool) -> Result<SimulatedRun> {
    let mut world = World::new(plan)?;
    let (nodes, limit) = (world.nodes(), plan.recovery_limit_ms * MILLISECOND + PHASE_POLL);
    world.machines.iter_mut().for_each(|machine| machine.start(&mut world.shared));
    let knows_leader = |machine: &SimMachine| machine.raft().is_some_and(|raft| raft.leader().is_some());
    world.run_while(limit, |world| !world.machines.iter().all(knows_leader));

    world.phase(Phase::Drive);
    for (number, &node) in (0..plan.concurrency).zip(nodes.iter().cycle()) {
        world.add_client(plan, node, Job::Work(ClientSlot::of(number, nodes.len())));
    }
    let end = world.shared.agenda.now + plan.time_limit_ms * MILLISECOND;
    let mut world = inject_faults(plan, world)?;
    world.run_until(end);

    world.phase(Phase::Recovery);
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

    world.phase(Phase::FinalReads);
    // One node per key is enough, because the traces show whether all nodes have the same state.
    let reads = world.shared.generator.final_reads();
    for &node in &nodes {
        world.add_client(
            plan,
            node,
            Job::Read(reads.iter().skip(index(node)).step_by(nodes.len()).cloned().collect()),
        );
    }
    // The number of keys grows with the length of the run.
    world.run_while(limit + plan.time_limit_ms * MILLISECOND, is_busy);
    if !is_busy(&world) {
        world.phase(Phase::End);
    }
    Ok(world.recording(plan, with_files))
}

/// Lets the nemesis of real runs execute the schedule. The cluster runs while the nemesis waits.
fn inject_faults(plan: &Plan, world: World) -> Result<World> {
    let world = RefCell::new(world);
    let (simulated, limit) = (Simulated(&world), Duration::from_millis(plan.time_limit_ms));
    let mut record = |record: FaultRecord| world.borrow_mut().shared.record(|time| record.into_event(time));
    actor::run_with(simulated, &simulated, &plan.schedule, limit, plan.streams.targets, &mut record)
        .map_err(Error::usage)?;
    Ok(world.into_inner())
}

impl World {
    fn new(plan: &Plan) -> Result<Self> {
        let environment = plan.simulation.expect("only a simulated plan is simulated");
        let mut counted = Vec::new();
        for step in &plan.schedule.steps {
            let conditions = step
                .trigger
                .iter()
                .map(|trigger| &trigger.when)
                .chain(step.until.iter().map(|until| &until.when));
            conditions.for_each(|condition| traced_events(condition, &mut counted));
        }
        let machine = |node| SimMachine::new(settings(plan, node), SimTracer::new(NodeId(node), &counted));
        Ok(Self {
            shared: SimContext {
                agenda: Agenda::default(),
                network: SimNetwork::new(plan, environment, systems::rules(plan.settings.bug.as_deref())?),
                environment,
                generator: (workload::find(&plan.workload)?.generator)(),
                rng: Pcg64Mcg::seed_from_u64(plan.streams.nodes),
                operations: Pcg64Mcg::seed_from_u64(plan.streams.operations),
                history: Vec::with_capacity(512),
                processes: 0,
            },
            machines: (1..=plan.nodes).map(machine).collect(),
            clients: Vec::new(),
            replied: (0..plan.nodes).map(|_| Arc::default()).collect(),
            faults: Vec::new(),
        })
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.machines.iter().map(|machine| machine.devices.tracer.node).collect()
    }

    /// The leader of the highest term that had a leader; `None` if this node no longer leads.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let newest = self.machines.iter().max_by_key(|machine| machine.devices.tracer.led.last())?;
        (newest.raft()?.role() == Role::Leader).then_some(newest.devices.tracer.node)
    }

    /// Whether a client from this position on has work left.
    fn is_busy(&self, first: usize) -> bool {
        !self.clients[first..].iter().all(|client| client.is_done(&self.shared))
    }

    fn add_client(&mut self, plan: &Plan, node: NodeId, job: Job) {
        let replied = Arc::clone(&self.replied[index(node)]).into();
        self.clients.push(SimClient::new(
            self.clients.len() as u32,
            node,
            job,
            plan,
            replied,
            &mut self.shared,
        ));
    }

    fn phase(&mut self, phase: Phase) {
        // After a message storm, the faults are healed, but the run does not reach its final reads.
        if !self.shared.network.is_flooded || matches!(phase, Phase::Drive | Phase::Recovery) {
            self.shared.record(|time| Event::Phase { time, phase });
        }
    }

    fn run_while(&mut self, limit: Time, goes_on: impl Fn(&Self) -> bool) {
        let end = self.shared.agenda.now + limit;
        while self.shared.agenda.now < end && !self.shared.network.is_flooded && goes_on(self) {
            self.run_until(self.shared.agenda.now + PHASE_POLL);
        }
    }

    /// Handles all events up to this time. After a message storm, time stands still.
    pub(super) fn run_until(&mut self, end: Time) {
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
        Some(machine)
    }

    fn pass_replies(&mut self, machine: usize) {
        while self.replied[machine].take() {
            for client in
                self.clients.iter_mut().filter(|client| index(client.node) == machine && client.is_waiting())
            {
                client.run(&mut self.machines[machine], &mut self.shared);
            }
        }
    }

    fn recording(self, plan: &Plan, with_files: bool) -> SimulatedRun {
        let SimContext { history, agenda, network, .. } = self.shared;
        let header = Header {
            origin_ns: 0,
            system: plan.system_label(),
            workload: plan.workload.clone(),
            seed: plan.seed,
        };
        let (mut files, mut traces) = (Vec::new(), Vec::new());
        if with_files {
            let lines = std::iter::once(header.to_line()).chain(history.iter().map(write_line));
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
        let evidence = Evidence { history, traces, expectations: plan.expectations.clone() };
        SimulatedRun {
            evidence,
            files,
            duration: Duration::from_nanos(agenda.now),
            messages: network.messages,
        }
    }
}

fn traced_events<'a>(condition: &'a Condition, events: &mut Vec<&'a str>) {
    if let Condition::All(all) = condition {
        all.iter().for_each(|condition| traced_events(condition, events));
    } else if let Condition::Traced { event, .. } = condition {
        events.push(event);
    }
}

fn settings(plan: &Plan, node: u16) -> RaftKvSettings {
    let (ids, settings) = (1..=u64::from(plan.nodes), &plan.settings);
    let peers = ids.clone().map(|id| (id, SocketAddr::from(([10, 77, 0, id as u8], 2380)))).collect();
    RaftKvSettings {
        membership: PeerAddresses { id: node.into(), peers, founders: ids.collect(), cluster: CLUSTER },
        joins: false,
        pre_vote: settings.has_pre_vote(),
        check_quorum: settings.has_check_quorum(),
        lease_margin: (settings.reads == Reads::Lease).then(|| systems::RaftKv::lease_margin(settings)),
        heartbeat_ms: settings.heartbeat_ms as u32,
        election_ms: settings.election_ms as u32,
        snapshot_entries: settings.snapshot_entries,
        seed: 0,
        bug: settings.bug.as_deref().and_then(raft_kv::bugs::find),
        tuning: systems::RaftKv::tuning(settings),
    }
}
