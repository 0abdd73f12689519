//! Drives a booted cluster. First, clients send requests while the nemesis injects faults. Then the nemesis heals all
//! faults, the nodes recover, and clients read the final state.
//!
//! ```text
//!          Drive                      Recovery            FinalReads     End
//! clients  |--------------------------|-------------------|
//! nemesis  |-inject-heal--…--heal all-|
//! probes                              |- one per node ----|
//! readers                                                 |- each node --|
//! ```
//!
//! A process is a client task that executes one operation at a time. If the outcome of an operation is unknown
//! (`info`), a new process replaces the old one at the same node. The old process must not send more operations,
//! because its last operation may still take effect.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::monotonic_ns;
use checkers::final_reads_lack_writes;
use checkers::history::{Completion, NodeId, Op, OpKind, Reply, RunStage};
use checkers::timeline::TimelineEvent;
use nemesis::clock::stepped;
use nemesis::cluster::{Processes, Request};
use nemesis::net::Link;
use nemesis::script::Schedule;
use nemesis::{actor, mutant};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::{Action, ClientOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Error, Result};
use crate::os::periodic::Periodic;
use crate::os::stop::StopRequest;
use crate::plan::{OPERATION_TIMEOUT_MS, Plan, RandomStream};
use crate::results::evidence::read_plan_and_history;
use crate::results::run_dir::RunDir;
use crate::run::cluster::RunningCluster;
use crate::run::event::{self, DriveState, Stage};
use crate::run::kinds::{AnsweredKinds, SinceHeal};
use crate::run::overload;
use crate::run::recorder::Recorder;
use crate::workload::{ClientSlot, Generator, TimeoutPolicy, has_written};

/// Delay of a client after a failed operation. If a node is down, operations fail at once. Without the delay, the
/// clients of this node would then retry in a busy loop.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time between two operations that check whether a node has recovered.
pub const PROBE_PERIOD: Duration = Duration::from_millis(50);
/// After its write, a probe sends at most this number of operations in search of a kind that no client has
/// sent since the heal. A workload may never generate that kind again.
const PROBE_DRAWS_MAX: usize = 20;
/// Maximum number of attempts for a final read.
const FINAL_READ_ATTEMPTS: u32 = 5;
/// Minimum time between two rounds of final reads.
const SETTLING_PERIOD_MIN: Duration = Duration::from_millis(500);
/// Maximum duration of the reads after a violation has ended the run.
const READ_AGAIN_LIMIT: Duration = Duration::from_secs(5);
/// An outage counts as long after this many election timeouts, which are enough for a normal election.
const OUTAGE_TIMEOUTS: usize = 4;
/// The limit of operations that are generated in search of a write. A workload may have no writes at all.
const DRAWS_MAX: usize = 1000;
/// In a stepped run, the clients send about this number of requests in the same instant. They then overlap, which they would hardly
/// do otherwise, and share the cost of their messages.
const VOLLEY_REQUESTS: u32 = 4;
/// However low the rate, an election timeout has at least this number of instants for volleys.
const VOLLEYS_PER_ELECTION_MIN: u64 = 5;
/// The position of the main workload.
const MAIN: usize = 0;
/// The clients that each further workload has at a node: two that write, one of them patiently, and one that only reads or watches.
const FURTHER_CLIENTS_PER_NODE: u32 = 3;
/// The time between two requests of such a client. It varies by half, so most leases of 2 s are renewed in time.
const FURTHER_PERIOD: Duration = Duration::from_millis(1300);
const PROGRESS_PERIOD: Duration = Duration::from_millis(250);

/// What all stages and client tasks of a run share.
pub(super) struct Driver {
    /// The plan in real time.
    pub(super) plan: Plan,
    /// The expected length of the drive stage.
    pub(super) duration: Duration,
    pub(super) run: RunDir,
    pub(super) cluster: RunningCluster,
    pub(super) recorder: Arc<Recorder>,
    /// One for each workload.
    pub(super) generators: Vec<Mutex<Box<dyn Generator>>>,
    pub(super) stop: StopRequest,
    /// The key of the write that was acknowledged last.
    pub(super) last_acknowledged: Mutex<Option<String>>,
    pub(super) kinds: Mutex<AnsweredKinds>,
}

/// For each node, a client process that is free for an extra request (see `Driver::send`).
type IdleProcesses = Arc<Mutex<BTreeMap<NodeId, ClientProcess>>>;

/// How the stages of a run have ended.
pub(super) struct DriveOutcome {
    /// The number of packets that the nodes sent to each other until the last fault was healed.
    pub(super) packets: u64,
    /// Whether all nodes served again after the last heal.
    pub(super) has_recovered: bool,
    /// Whether some node did not recover, catch up or answer its final reads.
    pub(super) is_stuck: bool,
}

impl Driver {
    /// Runs the clients and the nemesis through all stages of a run. When this function returns, all faults are healed,
    /// even after an error.
    pub(super) async fn drive(self: Arc<Self>) -> Result<DriveOutcome> {
        let Self { plan, recorder, stop, .. } = &*self;
        let end_of_clients = StopRequest::default();
        let workers = self.ready(self.workers()).await;

        recorder.stage(RunStage::Drive);
        let mut clients = self.start_clients(workers, &end_of_clients);
        let pacing = plan.stepped.then(|| self.pace_outages()).transpose()?;
        let outages = self.cluster.watch_outages()?;
        let sent_before = self.packets_sent();
        tokio::select! {
            biased;
            healed = self.nemesis() => healed?,
            () = self.send_on_request(&mut clients) => unreachable!("`send_on_request` never returns"),
            () = self.show_progress() => unreachable!("`show_progress` never returns"),
        }
        let packets = self.packets_sent() - sent_before;
        let mut has_recovered = true;
        if !stop.requested() {
            event::enter(Stage::Recovering { had_faults: plan.schedule.injections().next().is_some() });
            let probes = self.ready(self.probes()).await;
            recorder.stage(RunStage::Recovery);
            self.kinds.lock().heal();
            has_recovered = self.probe_all_nodes(probes).await;
        }
        end_of_clients.request();
        clients.join_all().await;
        drop(outages);
        if let Some(error) = self.generators[MAIN].lock().error() {
            return Err(error.clone());
        }
        if stop.requested() {
            self.read_again().await;
            return Ok(DriveOutcome { packets, has_recovered: false, is_stuck: false });
        }

        self.wait_for_statuses(has_recovered).await;
        event::enter(Stage::Reading);
        recorder.stage(RunStage::FinalReads);
        let began = Instant::now();
        let (mut unresponsive, have_caught_up) = tokio::join!(self.final_reads(), self.wait_for_laggards());
        drop(pacing);
        if unresponsive.is_empty() {
            unresponsive = self.read_until_settled(began).await;
        }
        let limit_ms = plan.recovery_limit_ms;
        for node in &unresponsive {
            event::warn(format!(
                "{node} has not answered a read for {limit_ms} ms; its remaining final reads are skipped"
            ));
        }
        // Record the `End` stage only if no final read is missing. If the history has no `End` stage, the checkers consider
        // the run incomplete.
        if unresponsive.is_empty() && !stop.requested() {
            recorder.stage(RunStage::End);
        }
        let is_stuck = !has_recovered || !have_caught_up || !unresponsive.is_empty();
        Ok(DriveOutcome { packets, has_recovered, is_stuck })
    }

    /// Limits stepped time to the pace of real time during a long outage. A node may be waiting for a clock that the stepper
    /// does not control, such as `/proc/uptime` or a TCP timer of the kernel. If stepped time raced ahead, a correct
    /// node would appear stuck.
    fn pace_outages(self: &Arc<Self>) -> Result<Periodic> {
        let driver = Arc::clone(self);
        let mut samples = VecDeque::new();
        let mut paced_ms = 0;
        let servers = self.cluster.server_ids();
        let voters = self.plan.topology().voters();
        let examine = move |is_last: bool| {
            let observer = driver.cluster.observer();
            let counts = observer.counts();
            let mut progress = vec![(None, counts.last_write_request)];
            let mut running = driver.cluster.node_ids();
            running.retain(|&node| driver.cluster.pid(node).is_some());
            // Without a fault, each node that has a client must answer too. Nodes that are down are ignored: no timer can
            // revive them.
            if driver.recorder.in_force().is_empty() {
                let asked = servers
                    .iter()
                    .take(driver.plan.concurrency as usize)
                    .filter(|node| running.contains(node));
                progress.extend(asked.map(|&node| (Some(node), counts.get("answers", Some(node)))));
            }
            let has_majority = observer.has_majority()
                && 2 * voters.iter().filter(|node| running.contains(node)).count() > voters.len();
            if is_last || !has_majority || driver.cluster.is_comparing_states() {
                samples.clear();
            }
            // There is one sample per election timeout. An outage is any counter that has not changed over the whole window.
            let earlier: Vec<_> =
                if samples.len() < OUTAGE_TIMEOUTS { None } else { samples.pop_front() }.unwrap_or_default();
            let is_outage = earlier.iter().any(|then| progress.contains(then));
            paced_ms = if is_outage { paced_ms + driver.plan.settings.election_ms } else { 0 };
            // After the recovery limit, stop waiting: a timer that is longer would also be too late in a run in real time.
            stepped::limit_to_real_time(is_outage && paced_ms <= driver.plan.recovery_limit_ms);
            samples.push_back(progress);
        };
        Periodic::start("monitor", Duration::from_millis(self.plan.settings.election_ms), Box::new(examine))
    }

    /// The number of packets that the nodes have sent to each other since boot, as counted by the network switch of the
    /// sandbox.
    fn packets_sent(&self) -> u64 {
        let (nodes, network) = (self.cluster.node_ids(), self.cluster.network());
        let links = nodes.iter().flat_map(|&from| nodes.iter().map(move |&to| (from, to)));
        links
            .filter(|(from, to)| from != to)
            .map(|(from, to)| network.counters(Link::new(from, to)).seen)
            .sum()
    }

    /// Runs the nemesis in its own thread until its schedule has ended, or a request to stop. The nemesis then heals all faults.
    async fn nemesis(self: &Arc<Self>) -> Result<()> {
        let end = self.cluster.observer().nemesis_waker();
        let time_limit = Instant::now() + Duration::from_millis(self.plan.time_limit_ms);
        let driver = Arc::clone(self);
        let ended = Arc::clone(&end);
        let span = tracing::Span::current();
        let mut thread = tokio::task::spawn_blocking(move || {
            let Self { plan, cluster, recorder, .. } = &*driver;
            let _entered = span.enter();
            let mut execution = plan.execution(Duration::from_nanos(recorder.now()));
            let nothing = Schedule::default();
            if mutant::is("nemesis-does-nothing") {
                execution.schedule = &nothing;
            }
            let mut record = |record: actor::FaultRecord| {
                recorder.fault(&record);
                cluster.observer().follow(TimelineEvent::Incident(&record.into_event(monotonic_ns())));
            };
            let pace = actor::RealTime::new(&ended);
            actor::run(&mut cluster.clone(), &pace, execution, &mut record)
        });
        let joined = tokio::select! {
            joined = &mut thread => {
                // The last fault may end before the time limit. The clients continue until the time limit.
                if matches!(joined, Ok(Ok(()))) {
                    self.stop.sleep(time_limit.saturating_duration_since(Instant::now())).await;
                }
                joined
            }
            () = self.stop.wait() => {
                if self.recorder.is_abandoned() { end.abandon() } else { end.stop() }
                thread.await
            }
        };
        joined.map_err(|error| Error::harness(format!("the nemesis panicked: {error}")))?.map_err(|error| {
            Error::harness(error).help("the events recorded so far are in the run directory")
        })
    }

    /// Waits until the clients of these processes have started, or the run is stopped.
    async fn ready(&self, processes: Vec<ClientProcess>) -> Vec<ClientProcess> {
        let mut starts = JoinSet::new();
        for mut process in processes {
            starts.spawn(async move {
                process.client.ready().await;
                process
            });
        }
        let mut ready = tokio::select! {
            ready = starts.join_all() => ready,
            () = self.stop.wait() => Vec::new(),
        };
        // The order determines the seed of each process.
        ready.sort_by_key(|process| process.id);
        ready
    }

    /// Lets the processes work until `end` is requested.
    fn start_clients(&self, workers: Vec<ClientProcess>, end: &StopRequest) -> JoinSet<()> {
        let mut seeds = Pcg64Mcg::seed_from_u64(self.plan.seed_of(RandomStream::Operations));
        // `plan.rate` is the total rate of all processes.
        let period = Duration::from_secs_f64(f64::from(self.plan.concurrency) / f64::from(self.plan.rate));
        let mut tasks = JoinSet::new();
        for process in workers {
            let period = if process.workload == MAIN { period } else { FURTHER_PERIOD };
            tasks.spawn(process.work(period, Pcg64Mcg::seed_from_u64(seeds.random()), end.clone()));
        }
        tasks
    }

    /// Postpones a request to the next [volley](VOLLEY_REQUESTS). In a stepped run, all clients `began` at the same time.
    fn in_volley(&self, began: Instant, due: Instant) -> Instant {
        let plan = &self.plan;
        // A client has one request at a time, so larger volleys would lower the rate.
        let requests = VOLLEY_REQUESTS.min(plan.concurrency / 2);
        let period_ms =
            u64::from(1000 * requests / plan.rate).min(plan.settings.election_ms / VOLLEYS_PER_ELECTION_MIN);
        if !plan.stepped || period_ms == 0 {
            return due;
        }
        began + Duration::from_millis(((due - began).as_millis() as u64).next_multiple_of(period_ms))
    }

    /// Sends the extra requests that a step command, a fault or an election calls for, until the caller drops this future.
    ///
    /// Two windows for stale reads are too short for the ordinary clients to hit:
    ///
    /// - A new leader may not yet know the last commit (Raft paper, §8). So it is asked at once for the last acknowledged key.
    /// - A deposed leader can serve a stale read only until it steps down. So its successor gets a write, and the old leader is
    ///   then asked for the same key.
    ///
    /// A script with step commands sends such requests itself, with `write` and `read`.
    async fn send_on_request(self: &Arc<Self>, clients: &mut JoinSet<()>) {
        let mut rng = Pcg64Mcg::seed_from_u64(!self.plan.seed_of(RandomStream::Operations));
        let idle = IdleProcesses::default();
        let mut written = None;
        let is_plain = self.plan.main_workload().is_plain();
        let asks_leaders = is_plain && !self.plan.schedule.needs(nemesis::faults::Needs::Steps);
        let next_request = async || match self.cluster.step_controller() {
            Some(step_controller) => step_controller.next_request().await,
            None => std::future::pending().await,
        };
        loop {
            let (node, request, old_leader) = tokio::select! {
                biased;
                (node, request) = next_request() => (node, request, None),
                () = self.cluster.next_fault(), if is_plain => {
                    // A follower that forwards a request can lose or repeat it in other ways than a leader.
                    let any = self.cluster.server_ids()[usize::from(rng.random_range(0..self.plan.servers()))];
                    let leader = self.cluster.observer().leader().filter(|_| rng.random());
                    (leader.map_or(any, |(node, _)| node), Request::Write, None)
                }
                (new, old) = self.cluster.observer().next_leader(), if asks_leaders => {
                    let key = self.last_acknowledged.lock().clone();
                    if let Some(read) = key.and_then(|key| self.read_of(Some(&key))).filter(Op::is_read) {
                        let (driver, idle) = (Arc::clone(self), Arc::clone(&idle));
                        clients.spawn(async move { _ = driver.send(new, &read, &idle).await });
                    }
                    if old.is_none() {
                        continue;
                    }
                    (new, Request::Write, old)
                }
            };
            let op = match request {
                Request::Write => {
                    let slot = ClientSlot::probe(self.plan.concurrency, node);
                    let is_write = |op: &Op| has_written(op, &Completion::Ok(Reply::Write));
                    let write = std::iter::repeat_with(|| self.next_op(MAIN, slot, &mut rng))
                        .take(DRAWS_MAX)
                        .find(is_write);
                    written = write.as_ref().and_then(Op::key).map(str::to_owned);
                    write
                }
                Request::Read => self.read_of(written.as_deref()),
            };
            let Some(op) = op else { continue };
            let (driver, idle) = (Arc::clone(self), Arc::clone(&idle));
            clients.spawn(async move {
                if driver.send(node, &op, &idle).await
                    && let Some((old, read)) =
                        old_leader.zip(op.key().and_then(|key| driver.read_of(Some(key))))
                {
                    driver.send(old, &read, &idle).await;
                }
            });
        }
    }

    /// Sends one operation, and returns whether it has succeeded. Idle processes are reused, because a new one may have to
    /// start a client program.
    async fn send(self: &Arc<Self>, node: NodeId, op: &Op, idle: &IdleProcesses) -> bool {
        // A leader without clients of its own gets the request through a server.
        let servers = self.cluster.server_ids();
        let node = if servers.contains(&node) { node } else { servers[usize::from(node.0) % servers.len()] };
        let slot = ClientSlot::probe(self.plan.concurrency, node);
        let process = idle.lock().remove(&node);
        let mut process =
            process.unwrap_or_else(|| self.process(MAIN, node, slot, self.plan.operation_timeout_ms));
        let is_ok = matches!(process.perform(op).await, Completion::Ok(_));
        idle.lock().insert(node, process);
        is_ok
    }

    /// The operation that reads this key; without a key, the one that reads the newest key.
    fn read_of(&self, key: Option<&str>) -> Option<Op> {
        self.generators[MAIN]
            .lock()
            .final_reads()
            .into_iter()
            .rfind(|read| key.is_none() || read.key() == key)
    }

    /// The next operation that the clients of the system support. Only a compare-and-set can be unsupported, because a
    /// plan with any other unsupported operation is refused.
    fn next_op(&self, workload: usize, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        loop {
            let mut generator = self.generators[workload].lock();
            let op = generator.next(slot, rng);
            if generator.error().is_some() {
                self.stop.request();
            }
            if self.cluster.system().supports(op.kind()) {
                return op;
            }
        }
    }

    /// A kind of operation of this workload that the run must exercise, but that no node has answered yet. A
    /// short run can lack one by chance, and would then be unknown.
    fn missing_kind(&self, workload: usize) -> Option<OpKind> {
        let mut kinds = self.plan.workloads()[workload].operation_kinds.iter().copied();
        kinds.find(|&kind| {
            self.plan.expectations.operation_kinds.contains(&kind) && !self.kinds.lock().contains(kind)
        })
    }

    /// The processes of the drive and recovery stages.
    fn workers(self: &Arc<Self>) -> Vec<ClientProcess> {
        let plan = &self.plan;
        let nodes = self.cluster.server_ids();
        let mut workers = Vec::new();
        for (number, &node) in (0..plan.concurrency).zip(nodes.iter().cycle()) {
            let policy = TimeoutPolicy::of(number, nodes.len());
            let short_ms = plan.short_timeout_ms.filter(|_| policy != TimeoutPolicy::Waits);
            let mut process = self.process(
                MAIN,
                node,
                ClientSlot::of(number, nodes.len()),
                short_ms.unwrap_or(plan.operation_timeout_ms),
            );
            process.leaves_after_ms = short_ms.filter(|_| policy == TimeoutPolicy::Leaves);
            workers.push(process);
        }
        for workload in MAIN + 1..self.generators.len() {
            for (number, &node) in (0..self.clients_of(workload)).zip(nodes.iter().cycle()) {
                // Some of their operations take several requests, or wait for a lock, so the short timeout is not as short.
                let timeout_ms = match plan.short_timeout_ms {
                    Some(short_ms) if TimeoutPolicy::of(number, nodes.len()) != TimeoutPolicy::Waits => {
                        plan.operation_timeout_ms.min(3 * short_ms)
                    }
                    _ => plan.operation_timeout_ms,
                };
                workers.push(self.process(workload, node, ClientSlot::of(number, nodes.len()), timeout_ms));
            }
        }
        workers
    }

    fn clients_of(&self, workload: usize) -> u32 {
        if workload == MAIN {
            self.plan.concurrency
        } else {
            FURTHER_CLIENTS_PER_NODE * u32::from(self.plan.servers())
        }
    }

    fn process(
        self: &Arc<Self>,
        workload: usize,
        node: NodeId,
        slot: ClientSlot,
        timeout_ms: u64,
    ) -> ClientProcess {
        let options = ClientOptions {
            timeout: Duration::from_millis(timeout_ms),
            ..self.plan.client_options_for(self.plan.workloads()[workload])
        };
        let client = self.cluster.client(node, options);
        ClientProcess {
            id: self.recorder.new_process(workload),
            workload,
            node,
            slot,
            client,
            leaves_after_ms: None,
            driver: Arc::clone(self),
        }
    }

    /// One new process for each workload and node.
    fn processes(self: &Arc<Self>, timeout_ms: u64) -> Vec<ClientProcess> {
        let mut processes = Vec::new();
        for workload in 0..self.generators.len() {
            for node in self.cluster.server_ids() {
                processes.push(self.process(
                    workload,
                    node,
                    ClientSlot::probe(self.clients_of(workload), node),
                    timeout_ms,
                ));
            }
        }
        processes
    }

    /// The processes that check whether each node has recovered.
    fn probes(self: &Arc<Self>) -> Vec<ClientProcess> {
        // A request that was lost during the heal must not use up the recovery limit, and a short timeout must not make a
        // slow node look unavailable.
        let longest_ms = (self.plan.recovery_limit_ms / 4).max(OPERATION_TIMEOUT_MS);
        self.processes(self.plan.operation_timeout_ms.clamp(OPERATION_TIMEOUT_MS, longest_ms))
    }

    /// Returns a function that says whether the recovery limit has passed since this call. An overload extends the limit.
    fn recovery_timer(&self) -> impl Fn() -> bool {
        let began = Instant::now();
        move || overload::elapsed(began) >= Duration::from_millis(self.plan.recovery_limit_ms)
    }

    /// Sends operations to each node until the node serves again, or until the recovery limit has passed. The
    /// checker `recovery` then decides. Returns whether all nodes have done so.
    async fn probe_all_nodes(&self, processes: Vec<ClientProcess>) -> bool {
        let mut probes = processes.into_iter().map(ClientProcess::probe).collect::<JoinSet<_>>();
        let is_late = self.recovery_timer();
        tokio::select! {
            () = async { while probes.join_next().await.is_some() {} } => (),
            () = async { while !is_late() && self.stop.sleep(PROBE_PERIOD).await {} } => (),
        }
        let have_all_written = probes.is_empty() && self.cluster.exited().is_empty();
        // If a probe is aborted here, its last operation has no completion in the history, so the outcome of this operation
        // is unknown.
        probes.shutdown().await;
        have_all_written
    }

    /// Waits for a fresh status of every node, from which `wait_for_laggards` takes the index that all must reach. An older
    /// status may lack the last writes, so a node that cannot get them would pass. Unless the cluster `has_recovered`, some
    /// nodes may never answer, and any one status is enough.
    async fn wait_for_statuses(&self, has_recovered: bool) {
        if self.cluster.system().action(Action::Status).is_none() {
            return;
        }
        let (observer, nodes, is_late) =
            (self.cluster.observer(), self.cluster.member_ids(), self.recovery_timer());
        let began = Instant::now().into_std();
        let have_reported = || {
            let mut reports = nodes.iter().map(|&node| observer.reached(node));
            if has_recovered {
                reports.all(|report| report.is_some_and(|(_, at)| at > began))
            } else {
                reports.any(|report| report.is_some())
            }
        };
        let can_report = || nodes.iter().any(|node| !self.cluster.exited().contains(node));
        while !have_reported() && can_report() && !is_late() && self.stop.sleep(PROBE_PERIOD).await {}
    }

    /// Waits until every node reports the highest index that any node has reported so far, or until the recovery limit has
    /// passed. The checker `replication` then decides. Returns whether all nodes have done so.
    async fn wait_for_laggards(&self) -> bool {
        if self.cluster.system().action(Action::Status).is_none() {
            return true;
        }
        let (observer, nodes) = (self.cluster.observer(), self.cluster.member_ids());
        let began = Instant::now().into_std();
        let target = nodes.iter().filter_map(|&node| Some(observer.reached(node)?.0)).max().unwrap_or(0);
        let has_reached =
            |&node: &NodeId| observer.reached(node).is_some_and(|(index, at)| index >= target && at > began);
        let is_late = self.recovery_timer();
        let is_awaited = |node| !has_reached(node) && !self.cluster.exited().contains(node);
        while nodes.iter().any(is_awaited) && !is_late() && self.stop.sleep(PROBE_PERIOD).await {}
        nodes.iter().all(has_reached)
    }

    /// Reads every key through every node. Returns the nodes that stopped responding.
    async fn final_reads(self: &Arc<Self>) -> BTreeSet<NodeId> {
        let reads = Vec::from_iter(self.generators.iter().map(|generator| generator.lock().final_reads()));
        let processes = self.processes(self.plan.operation_timeout_ms).into_iter();
        let readers = processes
            .map(|process| {
                let reads = reads[process.workload].clone();
                process.read_all(reads)
            })
            .collect::<JoinSet<_>>();
        readers.join_all().await.into_iter().flatten().collect()
    }

    /// Repeats the final reads, which `began` at this time, while they lack writes and may still be stale.
    /// Otherwise a lost write would pass as a stale read. Returns the nodes that stopped responding.
    async fn read_until_settled(self: &Arc<Self>, began: Instant) -> BTreeSet<NodeId> {
        // The history has its own clock, by which the last round must not begin a moment too early.
        let limit = Duration::from_millis(self.plan.expectations.settling_ms().saturating_add(1));
        // A history that cannot be read is reported when the run is judged.
        let lack_writes = || {
            read_plan_and_history(&self.run).is_ok_and(|(_, history, _)| final_reads_lack_writes(&history))
        };
        let mut waited = Duration::ZERO;
        while waited < limit && lack_writes() {
            // Each round reads all keys, so the rounds become rarer.
            let rest = limit.saturating_sub(overload::elapsed(began));
            if !self.stop.sleep(began.elapsed().min(rest).max(SETTLING_PERIOD_MIN)).await {
                break;
            }
            waited = overload::elapsed(began);
            let unresponsive = self.final_reads().await;
            if !unresponsive.is_empty() {
                return unresponsive;
            }
        }
        BTreeSet::new()
    }

    /// If a violation has ended the run, reads the affected key once more through every node, now without faults. These
    /// reads show whether the newer value still exists: a stale read is less serious than a lost write.
    async fn read_again(self: &Arc<Self>) {
        let Some(key) = self.recorder.violation() else { return };
        self.recorder.stage(RunStage::FinalReads);
        let reads = self.generators[MAIN].lock().final_reads();
        let Some(read) = reads.into_iter().find(|read| read.key() == Some(&key)) else { return };
        let mut readers = JoinSet::new();
        for mut process in self.processes(self.plan.operation_timeout_ms) {
            if process.workload != MAIN {
                continue;
            }
            let read = read.clone();
            readers.spawn(async move {
                while !matches!(process.perform(&read).await, Completion::Ok(_)) {
                    sleep(RETRY_DELAY).await;
                }
            });
        }
        // A node that does not answer in time must not delay the report.
        let _ = timeout(READ_AGAIN_LIMIT, async { while readers.join_next().await.is_some() {} }).await;
        readers.shutdown().await;
    }

    /// Emits the state of the run until the caller drops this future.
    async fn show_progress(&self) {
        let (began, observer) = (Instant::now(), self.cluster.observer());
        loop {
            event::enter(Stage::Driving(DriveState {
                elapsed: began.elapsed(),
                time_limit: self.duration.max(began.elapsed()),
                ok: self.recorder.ok_operations(),
                leader: super::boot::leader(&self.cluster),
                has_terms: self.cluster.system().has_terms(),
                leader_changes: observer.counts().get("leader_changes", None),
                in_force: self.recorder.in_force(),
                roles: self
                    .cluster
                    .member_ids()
                    .into_iter()
                    .map(|node| (node, observer.role(node)))
                    .collect(),
            }));
            sleep(PROGRESS_PERIOD * if self.plan.stepped { 8 } else { 1 }).await;
        }
    }
}

/// A logical client that is connected to one node.
struct ClientProcess {
    id: checkers::history::ProcessId,
    /// The position of its workload in the plan.
    workload: usize,
    node: NodeId,
    slot: ClientSlot,
    client: Box<dyn systems::Client>,
    /// The timeout of a client that moves to the next node after a failure.
    leaves_after_ms: Option<u64>,
    driver: Arc<Driver>,
}

impl ClientProcess {
    /// Sends about one operation per `period`, until `end` is requested and the process holds no lock.
    async fn work(mut self, period: Duration, mut rng: Pcg64Mcg, end: StopRequest) {
        // Random start times prevent the processes from sending at the same moments.
        let began = Instant::now();
        let mut due = began + period.mul_f64(rng.random());
        // The client programs for the nodes that this process has left. They are kept, since restarting one costs more than its
        // requests.
        let mut left = BTreeMap::new();
        // `wait_until_due` returns at once when the clients must end, because at a low rate, the next operation
        // may be due much later.
        while self.wait_until_due(self.driver.in_volley(began, due), &end).await || self.holds().is_some() {
            if self.driver.cluster.is_comparing_states() && self.holds().is_none() {
                due += period;
                continue;
            }
            let op = self.driver.next_op(self.workload, self.slot, &mut rng);
            if !matches!(self.perform(&op).await, Completion::Ok(_)) {
                sleep(RETRY_DELAY).await;
                if let leaves_after_ms @ Some(timeout_ms) = self.leaves_after_ms {
                    let servers = self.driver.cluster.server_ids();
                    let next = *servers.iter().find(|&&node| node > self.node).unwrap_or(&servers[0]);
                    let mut moved = Self {
                        leaves_after_ms,
                        ..self.driver.process(self.workload, next, self.slot, timeout_ms)
                    };
                    if self.driver.cluster.system().client.is_program() {
                        left.insert(self.node, self.client);
                        moved.client = left.remove(&next).unwrap_or(moved.client);
                    }
                    self = moved;
                }
            }
            // After a late operation, skip the operations that were due in the meantime, because they would
            // cause a burst of operations after each fault.
            due = (due + period.mul_f64(rng.random_range(0.5..1.5))).max(Instant::now());

            due = self.holds().map_or(due, |time| Instant::now() + time);
            due += self.driver.generators[self.workload].lock().silence(self.slot);
        }
    }

    /// Sends operations until a write has succeeded, which shows that the node can commit, and until the node
    /// has answered each kind of operation that worked before. If the client then holds a lock, it
    /// continues until it has released the lock.
    async fn probe(mut self) {
        let mut rng = Pcg64Mcg::seed_from_u64(
            self.driver.plan.seed_of(RandomStream::Operations) ^ u64::from(self.node.0),
        );
        let (driver, endpoint) = (Arc::clone(&self.driver), (self.workload, self.node));
        let find = |state| driver.kinds.lock().find(endpoint, state);
        let mut written = false;
        let mut draws = 0;
        loop {
            let failing = find(SinceHeal::NotAnswered);
            let untried = find(SinceHeal::NotSent).or_else(|| driver.missing_kind(self.workload));
            let wanted = failing.or(untried.filter(|_| draws < PROBE_DRAWS_MAX));
            if written && wanted.is_none() && self.holds().is_none() {
                return;
            }
            draws += usize::from(written);
            let wanted = wanted.filter(|_| written);
            let op = wanted.and_then(|kind| driver.generators[self.workload].lock().next_of(kind, &mut rng));
            let op = op.unwrap_or_else(|| driver.next_op(self.workload, self.slot, &mut rng));
            let completion = self.perform(&op).await;
            written |= has_written(&op, &completion);
            if driver.cluster.exited().contains(&self.node) {
                return;
            }
            if !written || !matches!(completion, Completion::Ok(_)) || draws > PROBE_DRAWS_MAX {
                sleep(PROBE_PERIOD).await;
            }
        }
    }

    /// Performs the final reads. Returns the node if it stops responding. Its remaining reads are then skipped: a read
    /// without a response lasts until its timeout, so the remaining reads together could take hours.
    async fn read_all(mut self, reads: Vec<Op>) -> Option<NodeId> {
        self.client.ready().await;
        let driver = Arc::clone(&self.driver);
        let mut is_late = driver.recovery_timer();
        let limit = Duration::from_millis(driver.plan.recovery_limit_ms);
        for (number, read) in reads.iter().enumerate() {
            // The first read shows whether the node answers reads at all, so it gets the whole recovery limit.
            for _ in 0..if number == 0 { u32::MAX } else { FINAL_READ_ATTEMPTS } {
                if driver.stop.requested() {
                    return None;
                }
                if matches!(self.perform(read).await, Completion::Ok(_)) {
                    is_late = driver.recovery_timer();
                    break;
                }
                if driver.cluster.exited().contains(&self.node) {
                    return None;
                }
                if is_late() {
                    return Some(self.node);
                }
                sleep(RETRY_DELAY).await;
            }
        }
        let generator = &driver.generators[self.workload];
        let (deadline, pending_read) = (Instant::now() + limit, || generator.lock().pending_read());
        while let Some(read) = pending_read()
            && Instant::now() < deadline
            && driver.stop.sleep(PROBE_PERIOD).await
        {
            self.perform(&read).await;
        }
        None
    }

    fn holds(&self) -> Option<Duration> {
        self.driver.generators[self.workload].lock().holds(self.slot)
    }

    /// Waits until the next operation is due, or until the client must send an operation immediately, for example
    /// because the client lost a lease. Returns `false` if the clients have been asked to end.
    async fn wait_until_due(&mut self, due: Instant, end: &StopRequest) -> bool {
        let waited = async {
            tokio::select! {
                goes_on = end.sleep(due.saturating_duration_since(Instant::now())) => goes_on,
                () = self.client.idle() => !end.requested(),
            }
        };
        self.driver.cluster.as_client(self.node, waited).await
    }

    async fn perform(&mut self, op: &Op) -> Completion {
        let Driver { cluster, recorder, generators, kinds, .. } = &*self.driver;
        self.client.ready().await;
        // Only the main workload shows service. The renewal of a lease, for example, needs no commit.
        let requested_at =
            (self.workload == MAIN).then(|| cluster.observer().follow(TimelineEvent::Request(self.node, op)));
        let operation = async {
            recorder.ledger.invoke(self.id, self.node, op, || recorder.invoke(self.id, self.node, op));
            let completion = self.client.invoke(op).await;
            recorder.ledger.complete(self.id, &completion, || recorder.complete(self.id, &completion));
            completion
        };
        kinds.lock().invoke((self.workload, self.node), op);
        let completion = cluster.as_client(self.node, operation).await;
        kinds.lock().complete((self.workload, self.node), op, &completion);
        cluster.keep_second_responses(self.node, self.client.take_second_responses());
        generators[self.workload].lock().completed(self.slot, op, &completion);
        match (&completion, requested_at) {
            (Completion::Ok(_), Some(requested_at)) => {
                let write = has_written(op, &completion).then_some((op, requested_at));
                if write.is_some() {
                    *self.driver.last_acknowledged.lock() = op.key().map(str::to_owned);
                }
                cluster.observer().follow(TimelineEvent::Answer { node: self.node, write });
            }
            (Completion::Info { .. }, _) => self.id = recorder.new_process(self.workload),
            _ => (),
        }
        completion
    }
}
