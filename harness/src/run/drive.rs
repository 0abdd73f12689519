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

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use checkers::history::{Completion, NodeId, Op, Phase};
use checkers::{Consistency, overload};
use nemesis::schedule::Schedule;
use nemesis::{actor, mutant};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::error::{Error, Result};
use crate::os::stop::Stop;
use crate::plan::Plan;
use crate::report::Progress;
use crate::run::cluster::Cluster;
use crate::run::overload::Monitor;
use crate::run::recorder::Recorder;
use crate::spec::OPERATION_TIMEOUT_MS;
use crate::workload::{self, ClientSlot, Generator, has_written};

/// Delay of a client after a failed operation. If a node is down, operations fail at once. Without the delay, the
/// clients of this node would then retry in a busy loop.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time between two operations that check whether a node has recovered.
pub(crate) const PROBE_PERIOD: Duration = Duration::from_millis(50);
/// Maximum number of attempts for a final read.
const FINAL_READ_ATTEMPTS: u32 = 5;
/// Maximum duration of the reads after a violation has ended the run.
const READ_AGAIN_LIMIT: Duration = Duration::from_secs(5);
const PROGRESS_PERIOD: Duration = Duration::from_millis(250);

/// Runs the clients and the nemesis through all phases of a run. Returns the number of packets that the nodes sent to
/// each other until the last fault was healed. When this function returns, all faults are healed, even after an error.
pub(crate) async fn drive(
    plan: &Plan,
    cluster: &Cluster,
    recorder: &Arc<Recorder>,
    progress: &Progress,
    stop: &Stop,
) -> Result<u64> {
    let generator = workload::of_system(&plan.workload, cluster.system())?;
    let clients = Clients::start(plan, cluster, recorder, &generator);
    let shown = show_progress(plan, cluster, recorder, progress);

    recorder.phase(Phase::Drive);
    let monitor = Monitor::start(Arc::clone(recorder))?;
    let sent_before = packets_sent(cluster);
    let nemesis_done = nemesis(plan, cluster, recorder, progress, stop);
    let healed = tokio::select! {
        healed = nemesis_done => healed,
        () = shown => unreachable!("`show_progress` never returns"),
    };
    healed?;
    let packets = packets_sent(cluster) - sent_before;
    if stop.requested() {
        clients.finish().await;
        read_again(plan, cluster, recorder, &generator).await;
        return Ok(packets);
    }

    let healed = if plan.schedule.steps.is_empty() { "" } else { "all faults are healed; " };
    progress.phase("recover", &format!("{healed}waiting until every node serves"));
    recorder.phase(Phase::Recovery);
    probe_all_nodes(plan, cluster, recorder, &generator, stop).await;
    clients.finish().await;
    if stop.requested() {
        read_again(plan, cluster, recorder, &generator).await;
        return Ok(packets);
    }

    // Until the bound has passed, a read may miss the last writes, so their loss would not show.
    if let Consistency::StaleWithinMs(bound_ms) = plan.expectations.consistency {
        let _ = stop
            .sleep(Duration::from_millis(bound_ms.min(plan.time_limit_ms.max(plan.recovery_limit_ms))))
            .await;
    }
    progress.phase("read", "reading every key through every node");
    recorder.phase(Phase::FinalReads);
    let unresponsive = final_reads(plan, cluster, recorder, &generator, stop).await;
    for node in &unresponsive {
        let limit_ms = plan.recovery_limit_ms;
        progress.phase(
            "warning",
            &format!(
                "{node} has not answered a read for {limit_ms} ms; its remaining final reads are skipped"
            ),
        );
    }
    drop(monitor);
    // Record the `End` phase only if no final read is missing. If the history has no `End` phase, the checkers consider
    // the run incomplete.
    if unresponsive.is_empty() && !stop.requested() {
        recorder.phase(Phase::End);
    }
    Ok(packets)
}

/// The number of packets that the nodes have sent to each other since boot, as counted by the network switch of the
/// sandbox.
fn packets_sent(cluster: &Cluster) -> u64 {
    let nodes = cluster.node_ids();
    let links = nodes.iter().flat_map(|&from| nodes.iter().map(move |&to| (from, to)));
    links.filter(|(from, to)| from != to).map(|(from, to)| cluster.network().counters(from, to).seen).sum()
}

/// Runs the nemesis in its own thread until the time limit or a request to stop. The nemesis then heals all faults.
async fn nemesis(
    plan: &Plan,
    cluster: &Cluster,
    recorder: &Arc<Recorder>,
    progress: &Progress,
    stop: &Stop,
) -> Result<()> {
    let end = Arc::new(actor::Stop::default());
    let began = Instant::now();
    let time_limit = Duration::from_millis(plan.time_limit_ms);
    let nemesis_limit = plan.nemesis_limit();
    let mut thread = tokio::task::spawn_blocking({
        let (schedule, mut cluster) = (plan.schedule.clone(), cluster.clone());
        let schedule = if mutant::is("nemesis-does-nothing") { Schedule::default() } else { schedule };
        let (recorder, end, seed) = (Arc::clone(recorder), Arc::clone(&end), plan.streams.targets);
        move || {
            actor::run(
                &schedule,
                nemesis_limit,
                &mut cluster,
                seed,
                &end,
                &mut |record: actor::FaultRecord| {
                    tracing::info!(fault = record.fault, phase = ?record.phase, nodes = ?record.nodes, outcome = ?record.receipt.outcome, "nemesis");
                    recorder.fault(&record);
                },
            )
        }
    });
    let joined = tokio::select! {
        joined = &mut thread => {
            // The last fault may end before the time limit. The clients continue until the time limit.
            if matches!(joined, Ok(Ok(_))) {
                let _ = stop.sleep((began + time_limit).saturating_duration_since(Instant::now())).await;
            }
            joined
        }
        () = stop.wait() => {
            end.request();
            thread.await
        }
    };
    let cut_short = joined
        .map_err(|error| Error::harness(format!("the nemesis panicked: {error}")))?
        .map_err(|error| Error::harness(error).help("the events recorded so far are in the run directory"))?;
    for step in cut_short {
        progress.phase("warning", &format!("the time limit of {} s: {step}", nemesis_limit.as_secs_f64()));
    }
    Ok(())
}

/// The client processes of the drive and recovery phases.
struct Clients {
    end: Stop,
    tasks: JoinSet<()>,
}

impl Clients {
    fn start(
        plan: &Plan,
        cluster: &Cluster,
        recorder: &Arc<Recorder>,
        generator: &Arc<dyn Generator>,
    ) -> Self {
        let end = Stop::default();
        let mut tasks = JoinSet::new();
        let nodes = cluster.node_ids();
        let mut seeds = Pcg64Mcg::seed_from_u64(plan.streams.operations);
        for number in 0..plan.concurrency {
            let node = nodes[number as usize % nodes.len()];
            let slot = ClientSlot::of(number, nodes.len());
            let mut process = Process::new(plan, cluster, recorder, node);
            let (generator, end) = (Arc::clone(generator), end.clone());
            let mut rng = Pcg64Mcg::seed_from_u64(seeds.random());
            // `plan.rate` is the total rate of all processes. Random start times prevent the processes from sending at
            // the same moments.
            let period = Duration::from_secs_f64(f64::from(plan.concurrency) / f64::from(plan.rate));
            tasks.spawn(async move {
                let mut due = Instant::now() + period.mul_f64(rng.random());
                // `wait_until_due` returns at once when the clients must end, because at a low rate, the next operation
                // may be due much later.
                while process.wait_until_due(due, &end).await || generator.holds(slot).is_some() {
                    let op = generator.next(slot, &mut rng);
                    let completion = process.perform(&op).await;
                    generator.completed(slot, &op, &completion);
                    if !matches!(completion, Completion::Ok(_)) {
                        sleep(RETRY_DELAY).await;
                    }
                    // After a late operation, skip the operations that were due in the meantime, because they would
                    // cause a burst of operations after each fault.
                    due = (due + period.mul_f64(rng.random_range(0.5..1.5))).max(Instant::now());
                    if let Some(time) = generator.holds(slot) {
                        due = Instant::now() + time;
                    }
                    due += generator.silence(slot);
                }
            });
        }
        Self { end, tasks }
    }

    /// Asks all client processes to end, and waits until they have ended.
    async fn finish(mut self) {
        self.end.request();
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("a client does not panic");
        }
    }
}

/// A logical client that is connected to one node.
struct Process {
    id: checkers::history::ProcessId,
    node: NodeId,
    client: Box<dyn systems::Client>,
    cluster: Cluster,
    recorder: Arc<Recorder>,
}

impl Process {
    fn new(plan: &Plan, cluster: &Cluster, recorder: &Arc<Recorder>, node: NodeId) -> Self {
        let client = cluster.system().client(cluster.spec(node), plan.client_options());
        let (cluster, recorder) = (cluster.clone(), Arc::clone(recorder));
        Self { id: recorder.new_process(), node, client, cluster, recorder }
    }

    /// Waits until the next operation is due, or until the client must send an operation immediately, for example
    /// because the client lost a lease. Returns `false` if the clients have been asked to end.
    async fn wait_until_due(&mut self, due: Instant, end: &Stop) -> bool {
        let waited = async {
            tokio::select! {
                goes_on = end.sleep(due.saturating_duration_since(Instant::now())) => goes_on,
                () = self.client.idle() => !end.requested(),
            }
        };
        self.cluster.as_client(self.node, waited).await
    }

    async fn perform(&mut self, op: &Op) -> Completion {
        let operation = async {
            let ledger = self.recorder.ledger();
            ledger.invoke(self.id, self.node, op, || self.recorder.invoke(self.id, self.node, op));
            let completion = self.client.invoke(op).await;
            ledger.complete(self.id, &completion, || self.recorder.complete(self.id, &completion));
            completion
        };
        let completion = self.cluster.as_client(self.node, operation).await;
        self.cluster.keep_second_responses(self.node, self.client.take_second_responses());
        match completion {
            Completion::Ok(_) => {
                self.cluster.observer().acknowledged(self.node, has_written(op, &completion));
            }
            Completion::Info { .. } => self.id = self.recorder.new_process(),
            Completion::Fail { .. } => (),
        }
        completion
    }
}

/// Sends operations to each node until the node has completed a write, or until the recovery limit has passed.
async fn probe_all_nodes(
    plan: &Plan,
    cluster: &Cluster,
    recorder: &Arc<Recorder>,
    generator: &Arc<dyn Generator>,
    stop: &Stop,
) {
    // A request that was lost during the heal must not use up the recovery limit, and a short timeout must not make a
    // slow node look unavailable.
    let longest_ms = (plan.recovery_limit_ms / 4).max(OPERATION_TIMEOUT_MS);
    let plan = &Plan {
        operation_timeout_ms: plan.operation_timeout_ms.clamp(OPERATION_TIMEOUT_MS, longest_ms),
        ..plan.clone()
    };
    let mut probes = JoinSet::new();
    for node in cluster.node_ids() {
        let mut process = Process::new(plan, cluster, recorder, node);
        let generator = Arc::clone(generator);
        let mut rng = Pcg64Mcg::seed_from_u64(plan.streams.operations ^ u64::from(node.0));
        let slot = ClientSlot::probe(plan.concurrency, node);
        probes.spawn(async move {
            let mut written = false;
            // The loop ends when a write has succeeded, which shows that the node can commit. If the client then holds
            // a lock, the loop continues until the client has released the lock.
            loop {
                let op = generator.next(slot, &mut rng);
                let completion = process.perform(&op).await;
                generator.completed(slot, &op, &completion);
                if matches!(completion, Completion::Ok(_)) {
                    written |= has_written(&op, &completion);
                    if written && generator.holds(slot).is_none() {
                        return;
                    }
                }
                sleep(PROBE_PERIOD).await;
            }
        });
    }
    // Wait no longer than the recovery limit, which an overload extends. The checker decides from the history whether every
    // node recovered within the limit.
    let (began, overloaded) = (Instant::now(), recorder.overloaded());
    let waited_ms = || {
        overload::counted(began.elapsed().as_nanos() as u64, recorder.overloaded() - overloaded) / 1_000_000
    };
    tokio::select! {
        () = async { while probes.join_next().await.is_some() {} } => (),
        () = async { while waited_ms() < plan.recovery_limit_ms && stop.sleep(PROBE_PERIOD).await {} } => (),
    }
    // If a probe is aborted here, its last operation has no completion in the history, so the outcome of this operation
    // is unknown.
    probes.shutdown().await;
}

/// Reads every key through every node. Returns the nodes that stopped responding. The remaining reads of these nodes
/// are skipped: a read without a response lasts until its timeout, so the remaining reads together could take hours.
async fn final_reads(
    plan: &Plan,
    cluster: &Cluster,
    recorder: &Arc<Recorder>,
    generator: &Arc<dyn Generator>,
    stop: &Stop,
) -> Vec<NodeId> {
    let mut readers = JoinSet::new();
    let response_timeout = Duration::from_millis(plan.recovery_limit_ms);
    let reads = generator.final_reads();
    for node in cluster.node_ids() {
        let mut process = Process::new(plan, cluster, recorder, node);
        let (reads, stop) = (reads.clone(), stop.clone());
        let (generator, slot) = (Arc::clone(generator), ClientSlot::probe(plan.concurrency, node));
        readers.spawn(async move {
            let mut answered = Instant::now();
            for (number, read) in reads.into_iter().enumerate() {
                // The first read shows whether the node answers reads at all, so it gets the whole recovery limit.
                for _ in 0..if number == 0 { u32::MAX } else { FINAL_READ_ATTEMPTS } {
                    if stop.requested() {
                        return None;
                    }
                    let completion = process.perform(&read).await;
                    generator.completed(slot, &read, &completion);
                    if matches!(completion, Completion::Ok(_)) {
                        answered = Instant::now();
                        break;
                    }
                    if answered.elapsed() > response_timeout {
                        return Some(process.node);
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
            let deadline = Instant::now() + response_timeout;
            while let Some(read) = generator.pending_read()
                && Instant::now() < deadline
                && stop.sleep(PROBE_PERIOD).await
            {
                generator.completed(slot, &read, &process.perform(&read).await);
            }
            None
        });
    }
    let ended = readers.join_all().await;
    ended.into_iter().flatten().collect()
}

/// If a violation has ended the run, reads the affected key once more through every node, now without faults. These
/// reads show whether the newer value still exists: a stale read is less serious than a lost write.
async fn read_again(
    plan: &Plan,
    cluster: &Cluster,
    recorder: &Arc<Recorder>,
    generator: &Arc<dyn Generator>,
) {
    let Some(violation) = recorder.violation() else { return };
    recorder.phase(Phase::FinalReads);
    let mut readers = JoinSet::new();
    for node in cluster.node_ids() {
        let mut process = Process::new(plan, cluster, recorder, node);
        let reads = generator.final_reads();
        let read = reads.into_iter().find(|read| read.key() == Some(violation.key.as_str()));
        let Some(read) = read else { return };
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

/// Updates the progress line until the caller drops this future.
async fn show_progress(plan: &Plan, cluster: &Cluster, recorder: &Recorder, progress: &Progress) {
    let mut tick = interval(PROGRESS_PERIOD);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let began = Instant::now();
    loop {
        tick.tick().await;
        progress.drive(&crate::report::DriveState {
            elapsed: began.elapsed(),
            time_limit: Duration::from_millis(plan.time_limit_ms).max(began.elapsed()),
            ok: recorder.counts().ok.load(Ordering::Relaxed),
            leader: cluster.observer().leader(),
            leader_changes: cluster.observer().leader_changes(),
            in_force: recorder.in_force(),
            roles: cluster.node_ids().into_iter().map(|node| (node, cluster.observer().role(node))).collect(),
        });
    }
}
