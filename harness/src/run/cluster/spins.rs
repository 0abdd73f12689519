//! Detects a node that is stuck in a busy loop.
//!
//! No observer can tell an endless loop from a long computation, so a limit decides. A node *spins* if it
//! neither sleeps nor answers a client for the recovery limit, while no fault is in force. The node must also
//! have used that much CPU time. So a slow machine cannot make a node appear to spin, and the load that a
//! spin causes cannot excuse it.
//!
//! A kill would end a spin before that limit, and hide it. So the nemesis does not take down a node that has
//! been busy for [`LONG_COMPUTATION`].
//!
//! Some servers busy-poll by design, and are never idle even after the boot. Their nodes are not watched in
//! real time, and cannot be stepped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evidence::history::{Event, NodeId, Time};
use nemesis::cluster::Processes;
use parking_lot::Mutex;
use sandbox::os::proc;
use sandbox::time::FREE_COMPUTING;
use systems::error::Result;

use super::RunningCluster;
use crate::os::periodic::Periodic;
use crate::os::stop::StopRequest;
use crate::run::history_writer::Recorder;

/// The time between two samples of the nodes during a run.
const PERIOD: Duration = Duration::from_millis(250);
/// The time between two samples before the clients start and after they end, when the run is waiting for the
/// result.
const SHORT_PERIOD: Duration = Duration::from_millis(10);
/// A node that is busy in this many consecutive samples after the boot is assumed to poll by design.
const FIRST_SAMPLES: usize = 20;
/// After this much CPU time without sleeping, a node may be spinning. A lower limit would also delay the
/// kills that are meant to interrupt a restart or a snapshot.
pub(super) const LONG_COMPUTATION: Duration = Duration::from_secs(1);

/// Watches the nodes of a run, and ends the run if one spins.
pub(in crate::run) struct SpinWatch {
    detector: Arc<Mutex<SpinDetector>>,
    thread: Periodic,
}

struct SpinDetector {
    cluster: RunningCluster,
    recorder: Arc<Recorder>,
    nodes: BTreeMap<NodeId, Watched>,
    spinning: Vec<NodeId>,
}

#[derive(Default)]
struct Watched {
    answers: u64,
    /// The CPU time at the last sample, if the node was then busy and had answered no client since the sample
    /// before.
    cpu: Option<Duration>,
    /// The time and the CPU time of the sample since which the node has been busy without answering, while no
    /// fault was in force.
    busy_since: Option<(Time, Duration)>,
}

impl SpinWatch {
    /// Call this after the boot and before the clients start, when a usual server has nothing to do.
    pub(in crate::run) fn start(cluster: &RunningCluster, recorder: &Arc<Recorder>) -> Result<Self> {
        let mut nodes = BTreeMap::new();
        // If any node polls, watch none: the polling may belong to the role of the leader, which any node can
        // get.
        if cluster.do_all_sleep() {
            nodes.extend(cluster.node_ids().into_iter().map(|node| (node, Watched::default())));
        }
        let detector = SpinDetector {
            cluster: cluster.clone(),
            recorder: Arc::clone(recorder),
            nodes,
            spinning: Vec::new(),
        };
        let detector = Arc::new(Mutex::new(detector));
        let shared = Arc::clone(&detector);
        Ok(Self {
            detector,
            thread: Periodic::start("spin watch", PERIOD, Box::new(move |_| shared.lock().sample(false)))?,
        })
    }

    /// Waits until each node has slept once more, because one thread can spin while others serve. Returns the
    /// nodes that spin.
    pub(in crate::run) async fn finish(self, stop: &StopRequest) -> Vec<NodeId> {
        drop(self.thread);
        let mut detector = Arc::into_inner(self.detector).expect("the thread has ended").into_inner();
        // The wait needs a deadline: a node that keeps starting short-lived processes neither sleeps nor
        // accumulates CPU time.
        let limit = Duration::from_millis(detector.cluster.shared.plan.recovery_limit_ms).max(FREE_COMPUTING);
        let deadline = Instant::now() + limit * evidence::overload::SLOWDOWN;
        loop {
            let is_last = stop.requested() || Instant::now() > deadline;
            detector.sample(is_last);
            detector.nodes.retain(|_, watched| watched.busy_since.is_some());
            if detector.nodes.is_empty() || is_last {
                return detector.spinning;
            }
            stop.sleep(SHORT_PERIOD).await;
        }
    }
}

impl SpinDetector {
    /// Samples all nodes, and records those that spin. With `is_last`, a long computation is recorded even
    /// before it reaches the limit.
    fn sample(&mut self, is_last: bool) {
        let plan = &self.cluster.shared.plan;
        let limit = Duration::from_millis(plan.recovery_limit_ms);
        let counts = self.cluster.observer().counts();
        let has_fault = !self.recorder.in_force().is_empty();
        for (&node, watched) in &mut self.nodes {
            let answers = counts.get("answers", Some(node));
            let is_silent = std::mem::replace(&mut watched.answers, answers) == answers;
            let cpu = is_silent.then(|| self.cluster.cpu_if_busy(node)).flatten();
            match (std::mem::replace(&mut watched.cpu, cpu), cpu) {
                // A traced node also looks busy while it is paused, but then its CPU time does not rise.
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
            // The stepper counts CPU time from the node's last sleep, and `/proc` from its start.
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
    /// Returns the CPU time of a node; `None` if all its threads sleep.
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

    /// The CPU time that a node has used since it last slept. The stepper sees every sleep. In real time, the
    /// samples can miss all sleeps of a node under load, so an answer to a client counts as one.
    pub(super) fn computed_without_pause(&self, node: NodeId) -> Duration {
        if self.shared.plan.stepped {
            return self.clock(node).busy();
        }
        self.states().computed.get(&node).copied().unwrap_or_default()
    }

    fn do_all_sleep(&self) -> bool {
        let mut busy = self.node_ids();
        for _ in 0..FIRST_SAMPLES {
            busy.retain(|&node| self.cpu_if_busy(node).is_some());
            if busy.is_empty() {
                return true;
            }
            std::thread::sleep(SHORT_PERIOD);
        }
        false
    }

    /// Whether the boot has shown so far that the system cannot be stepped. The supervisor records the
    /// reason.
    pub(in crate::run) fn cannot_be_stepped(&self) -> bool {
        for (&node, clock) in &self.shared.clocks {
            // This also reads the notices of the stepper.
            drop(self.errors(node, false));
            if clock.busy() >= FREE_COMPUTING {
                let reason =
                    format!("{node} has not slept for {FREE_COMPUTING:?} of CPU time during its boot");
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
