//! Detects a node that begins to spin.
//!
//! No observer can tell an endless loop from a long computation, so a limit decides. A node *spins* if it neither sleeps nor
//! answers a client for the recovery limit, while no fault is in force. The limit must also have passed in the processor time of
//! the node. So a slow machine cannot cause a spin, and the load that a spin causes cannot excuse it.
//!
//! A kill would end a spin before that limit. So the nemesis does not take a node down during a [`LONG_COMPUTATION`].
//!
//! Some servers poll by design. They show that from their boot on: in real time, they are not watched, and they cannot be stepped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use checkers::history::{Event, NodeId, Time};
use nemesis::clock::FREE_COMPUTING;
use nemesis::cluster::Processes;
use nemesis::os::proc;
use parking_lot::Mutex;

use super::RunningCluster;
use crate::error::Result;
use crate::os::periodic::Periodic;
use crate::os::stop::StopRequest;
use crate::run::recorder::Recorder;

/// The time between two looks at the nodes during a run.
const PERIOD: Duration = Duration::from_millis(250);
/// The same before and after the clients, when the run waits for the result.
const SHORT_PERIOD: Duration = Duration::from_millis(10);
/// A node that is busy at this number of looks after the boot may poll by design.
const FIRST_LOOKS: usize = 20;
/// After this processor time without a pause, a node may spin. A lower limit would also put off the kills that are meant to
/// interrupt a boot or a snapshot.
pub(super) const LONG_COMPUTATION: Duration = Duration::from_secs(1);

/// Watches the nodes of a run, and ends the run if one spins.
pub(in crate::run) struct SpinWatch {
    watcher: Arc<Mutex<Watcher>>,
    thread: Periodic,
}

struct Watcher {
    cluster: RunningCluster,
    recorder: Arc<Recorder>,
    nodes: BTreeMap<NodeId, Watched>,
    spinning: Vec<NodeId>,
}

#[derive(Default)]
struct Watched {
    answers: u64,
    /// The processor time at the last look, if the node was busy and silent.
    cpu: Option<Duration>,
    /// The time and the processor time of the first look since which the node has been busy and silent, without a fault.
    busy_since: Option<(Time, Duration)>,
}

impl SpinWatch {
    /// Call this after the boot and before the clients start, when a usual server has nothing to do.
    pub(in crate::run) fn start(cluster: &RunningCluster, recorder: &Arc<Recorder>) -> Result<Self> {
        let mut nodes = BTreeMap::new();
        // One busy node speaks for all, because only the leader may poll.
        if cluster.do_all_sleep() {
            nodes.extend(cluster.node_ids().into_iter().map(|node| (node, Watched::default())));
        }
        let watcher =
            Watcher { cluster: cluster.clone(), recorder: Arc::clone(recorder), nodes, spinning: Vec::new() };
        let watcher = Arc::new(Mutex::new(watcher));
        let shared = Arc::clone(&watcher);
        Ok(Self {
            watcher,
            thread: Periodic::start("spin watch", PERIOD, Box::new(move |_| shared.lock().look(false)))?,
        })
    }

    /// Waits until each node has slept once more, because one thread can spin while others serve. Returns the nodes that spin.
    pub(in crate::run) async fn finish(self, stop: &StopRequest) -> Vec<NodeId> {
        drop(self.thread);
        let mut watcher = Arc::into_inner(self.watcher).expect("the thread has ended").into_inner();
        // A node whose processes come and go may neither sleep nor add up processor time.
        let limit = Duration::from_millis(watcher.cluster.shared.plan.recovery_limit_ms).max(FREE_COMPUTING);
        let deadline = Instant::now() + limit * checkers::overload::SLOWDOWN;
        loop {
            let is_last = stop.requested() || Instant::now() > deadline;
            watcher.look(is_last);
            watcher.nodes.retain(|_, watched| watched.busy_since.is_some());
            if watcher.nodes.is_empty() || is_last {
                return watcher.spinning;
            }
            stop.sleep(SHORT_PERIOD).await;
        }
    }
}

impl Watcher {
    /// At the last look, a long computation is recorded although its limit has not passed.
    fn look(&mut self, is_last: bool) {
        let plan = &self.cluster.shared.plan;
        let limit = Duration::from_millis(plan.recovery_limit_ms);
        let counts = self.cluster.observer().counts();
        let has_fault = !self.recorder.in_force().is_empty();
        for (&node, watched) in &mut self.nodes {
            let answers = counts.get("answers", Some(node));
            let is_silent = std::mem::replace(&mut watched.answers, answers) == answers;
            let cpu = is_silent.then(|| self.cluster.cpu_if_busy(node)).flatten();
            match (std::mem::replace(&mut watched.cpu, cpu), cpu) {
                // A traced node also looks busy while it is paused, but its processor time stands still.
                (Some(before), Some(now)) if now > before => {
                    *self.cluster.states().computed.entry(node).or_default() += now - before;
                }
                _ => drop(self.cluster.states().computed.remove(&node)),
            }
            let Some(cpu) = cpu.filter(|_| !has_fault) else {
                watched.busy_since = None;
                continue;
            };
            let now = self.recorder.now();
            // The stepper counts from the last pause of the node, and `/proc` from its start.
            let (began, cpu_before) =
                *watched.busy_since.get_or_insert((now, if plan.stepped { Duration::ZERO } else { cpu }));
            let Some(cpu) = cpu.checked_sub(cpu_before) else {
                // A busy process has ended.
                watched.busy_since = None;
                continue;
            };
            let is_late = Duration::from_nanos(now - began) >= limit && cpu >= limit.max(FREE_COMPUTING);
            if (is_late || is_last && cpu >= FREE_COMPUTING) && !self.spinning.contains(&node) {
                self.spinning.push(node);
                self.recorder.record_and_stop(|time| Event::Spin {
                    time,
                    node,
                    began,
                    cpu_ms: cpu.as_millis() as u64,
                });
            }
        }
    }
}

impl RunningCluster {
    /// Returns the processor time of a node; `None` if all its threads sleep.
    fn cpu_if_busy(&self, node: NodeId) -> Option<Duration> {
        if self.shared.plan.stepped {
            return Some(self.clock(node).busy()).filter(|time| !time.is_zero());
        }
        let pids = self.pids(node).ok()?;
        let mut threads = pids.iter().flat_map(|&pid| proc::threads(pid).unwrap_or_default());
        // A thread that waits for its tracer is in the middle of a system call.
        threads.find(|thread| matches!(thread.state, 'R' | 't'))?;
        Some(pids.iter().filter_map(|&pid| Some(proc::stat(pid).ok()??.cpu())).sum())
    }

    /// The processor time that a node has used since its last pause. The stepper sees every pause. In real time, the looks
    /// can miss all pauses of a node that has many requests, so an answer counts as one.
    pub(super) fn computed_without_pause(&self, node: NodeId) -> Duration {
        if self.shared.plan.stepped {
            return self.clock(node).busy();
        }
        self.states().computed.get(&node).copied().unwrap_or_default()
    }

    fn do_all_sleep(&self) -> bool {
        let mut busy = self.node_ids();
        for _ in 0..FIRST_LOOKS {
            busy.retain(|&node| self.cpu_if_busy(node).is_some());
            if busy.is_empty() {
                return true;
            }
            std::thread::sleep(SHORT_PERIOD);
        }
        false
    }

    /// Whether the boot has shown so far that the system cannot be stepped. The supervisor records the reason.
    pub(in crate::run) fn cannot_be_stepped(&self) -> bool {
        for (&node, clock) in &self.shared.clocks {
            // This also reads the notices of the stepper.
            drop(self.errors(node, false));
            if clock.busy() >= FREE_COMPUTING {
                let reason =
                    format!("{node} has not slept for {FREE_COMPUTING:?} of processor time during its boot");
                self.states().obstacle_to_stepping = Some(reason);
            }
        }
        self.states().obstacle_to_stepping.is_some()
    }

    /// Waits until the system [cannot be stepped](Self::cannot_be_stepped).
    pub(in crate::run) async fn await_obstacle_to_stepping(&self) {
        while !self.cannot_be_stepped() {
            tokio::time::sleep(PERIOD).await;
        }
    }
}
