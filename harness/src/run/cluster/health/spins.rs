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

use crate::os::periodic::Periodic;
use crate::os::stop::StopRequest;
use crate::plan::Plan;
use crate::run::cluster::faults::clocks::NodeClocks;
use crate::run::cluster::nodes::processes::Nodes;
use crate::run::history_writer::Recorder;
use crate::run::observer::Observer;

/// The time between two samples of the nodes during a run.
const PERIOD: Duration = Duration::from_millis(250);
/// The time between two samples before the clients start and after they end, when the run is waiting for the
/// result.
const SHORT_PERIOD: Duration = Duration::from_millis(10);
/// A node that is busy in this many consecutive samples after the boot is assumed to poll by design.
const FIRST_SAMPLES: usize = 20;
/// After this much CPU time without sleeping, a node may be spinning. A lower limit would also delay the
/// kills that are meant to interrupt a restart or a snapshot.
const LONG_COMPUTATION: Duration = Duration::from_secs(1);

/// Watches the nodes of a run, and ends the run if one spins.
pub(crate) struct SpinWatch {
    detector: Arc<Mutex<SpinDetector>>,
    thread: Periodic,
}

struct SpinDetector {
    meter: Arc<CpuMeter>,
    observer: Arc<Observer>,
    recovery_limit: Duration,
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
    pub(crate) fn start(
        plan: &Plan,
        meter: &Arc<CpuMeter>,
        observer: &Arc<Observer>,
        recorder: &Arc<Recorder>,
    ) -> Result<Self> {
        let mut nodes = BTreeMap::new();
        // If any node polls, watch none: the polling may belong to the role of the leader, which any node can
        // get.
        if meter.do_all_sleep(plan.node_ids()) {
            nodes.extend(plan.node_ids().into_iter().map(|node| (node, Watched::default())));
        }

        let detector = SpinDetector {
            meter: Arc::clone(meter),
            observer: Arc::clone(observer),
            recovery_limit: Duration::from_millis(plan.recovery_limit_ms),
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
    pub(crate) async fn finish(self, stop: &StopRequest) -> Vec<NodeId> {
        drop(self.thread);
        let mut detector = Arc::into_inner(self.detector).expect("the thread has ended").into_inner();
        // The wait needs a deadline: a node that keeps starting short-lived processes neither sleeps nor
        // accumulates CPU time.
        let limit = detector.recovery_limit.max(FREE_COMPUTING);
        let deadline = Instant::now() + limit * evidence::overload::SLOWDOWN;

        // The nodes have just answered the final reads, which must not count as a sleep.
        detector.sample(false);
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
        let limit = self.recovery_limit;
        let counts = self.observer.counts();
        let has_fault = !self.recorder.in_force().is_empty();

        for (&node, watched) in &mut self.nodes {
            let answers = counts.get("answers", Some(node));
            let is_silent = std::mem::replace(&mut watched.answers, answers) == answers;
            let cpu = if is_silent { self.meter.cpu_if_busy(node) } else { None };
            self.meter.note_sample(node, watched.cpu, cpu);
            watched.cpu = cpu;

            if has_fault {
                watched.busy_since = None;
                continue;
            }
            let Some(cpu) = cpu else {
                watched.busy_since = None;
                continue;
            };

            let now = self.recorder.now();
            let (began, cpu_before) = *watched.busy_since.get_or_insert((now, self.meter.baseline(cpu)));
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

/// Measures for how long each node has computed without a pause.
pub(crate) struct CpuMeter(CpuSource);

enum CpuSource {
    /// The stepper sees every sleep, and counts CPU time from the last one.
    Stepper(Arc<NodeClocks>),
    /// In real time, there are only samples of `/proc`, which counts CPU time from the start of a process.
    Samples {
        nodes: Nodes,
        /// The CPU time that each node has used since it was last seen to sleep. The samples can miss all
        /// sleeps of a node under load, so an answer to a client counts as one.
        computed: Mutex<BTreeMap<NodeId, Duration>>,
    },
}

impl CpuMeter {
    pub(crate) fn new(nodes: &Nodes, clocks: &Arc<NodeClocks>, is_stepped: bool) -> Self {
        if is_stepped {
            Self(CpuSource::Stepper(Arc::clone(clocks)))
        } else {
            Self(CpuSource::Samples { nodes: nodes.clone(), computed: Mutex::default() })
        }
    }

    pub(crate) fn may_spin(&self, node: NodeId) -> bool {
        let computed = match &self.0 {
            CpuSource::Stepper(clocks) => clocks.for_node(node).busy(),
            CpuSource::Samples { computed, .. } => computed.lock().get(&node).copied().unwrap_or_default(),
        };
        computed >= LONG_COMPUTATION
    }

    /// Returns the CPU time of a node; `None` if all its threads sleep.
    fn cpu_if_busy(&self, node: NodeId) -> Option<Duration> {
        match &self.0 {
            CpuSource::Stepper(clocks) => Some(clocks.for_node(node).busy()).filter(|time| !time.is_zero()),
            CpuSource::Samples { nodes, .. } => {
                let pids = nodes.pids(node).ok()?;
                let mut threads = pids.iter().flat_map(|&pid| proc::threads(pid).unwrap_or_default());
                // A thread that waits for its tracer is in the middle of a system call.
                threads.find(|thread| matches!(thread.state, 'R' | 't'))?;
                Some(pids.iter().filter_map(|&pid| Some(proc::stat(pid).ok()??.cpu())).sum())
            }
        }
    }

    /// The part of a node's first busy sample that may precede its last sleep.
    fn baseline(&self, cpu: Duration) -> Duration {
        match self.0 {
            CpuSource::Stepper(_) => Duration::ZERO,
            CpuSource::Samples { .. } => cpu,
        }
    }

    /// Adds the CPU time between two consecutive samples, or starts again from zero if the node has paused.
    fn note_sample(&self, node: NodeId, before: Option<Duration>, now: Option<Duration>) {
        let CpuSource::Samples { computed, .. } = &self.0 else { return };
        // A traced node also looks busy while it is paused, but then its CPU time does not rise.
        if let Some((before, now)) = before.zip(now)
            && now > before
        {
            *computed.lock().entry(node).or_default() += now - before;
        } else {
            computed.lock().remove(&node);
        }
    }

    fn do_all_sleep(&self, nodes: Vec<NodeId>) -> bool {
        let mut busy = nodes;
        for _ in 0..FIRST_SAMPLES {
            busy.retain(|&node| self.cpu_if_busy(node).is_some());
            if busy.is_empty() {
                return true;
            }
            std::thread::sleep(SHORT_PERIOD);
        }
        false
    }
}
