//! Runs each injection and each heal as a task that can wait without blocking the schedule.
//!
//! The [parent module](super) defines the terms. The *schedule* is the sequence of faults and waits of a run.
//! A *receipt* is the outcome of an injection or a heal, with its evidence.
//!
//! A fault is a plain function that may wait, for instance for a commit, an answer or a sync. Each fault runs
//! on its own thread, but never at the same time as another fault or the schedule. The threads pass a single
//! reference to the cluster to each other. A thread without this reference is blocked. In this example, a
//! fault requests a membership change, waits, and ends when it sees that the cluster has applied the change:
//!
//! ```text
//! schedule   start ─┐          ┌ other instructions run    ┐          ┌ record the receipt
//! fault             └ request ─┘ waits                     └ applied ─┘
//! ```
//!
//! So no other fault changes the cluster between two waits of a fault, and faults need no locks. Events occur
//! in the same order as in a single-threaded program, even in tests with virtual time. When a fault waits, it
//! returns the reference to the cluster and a list of its changes so far. If another fault is healed
//! meanwhile, that heal gets the list as part of `others`, and leaves these changes in place.
//!
//! A task is resumed with the flag `may_continue`. If it is false, `wait` returns false from then on without
//! waiting, and the task must end. That aborts an injection whose heal is due, and a heal in a run that has
//! been abandoned.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Scope;
use std::time::Duration;

use evidence::Topology;
use evidence::history::{FaultEffect, NodeId};
use evidence::timeline::CounterValues;

use super::injector::{self, Changes, Injector, Task, TaskState};
use super::time_source::TimeSource;
use crate::Rng;
use crate::cluster::{
    ActiveFault, Clients, Clocks, Cluster, Disks, Failpoints, Links, Maintenance, Membership, Processes,
    ReadBack, StepControl, StepFaults,
};
use crate::faults::{Fault, FaultError, InjectionParams, heal};

/// The exclusive reference to the cluster. At any time, either the schedule or one fault has this reference.
type ClusterRef<'e> = &'e mut (dyn Cluster + Send + 'e);

type Ended = injector::Ended<ActiveFault>;

/// Starts and resumes tasks. The runner has the reference to the cluster as long as no task runs.
pub(crate) struct TaskRunner<'s, 'e> {
    scope: &'s Scope<'s, 'e>,
    time_source: &'e (dyn TimeSource + Sync),
    cluster: Option<ClusterRef<'e>>,
}

/// The channels to the thread of a task that waits.
pub(crate) struct TaskThread<'e> {
    /// Passes the cluster to the task, with `may_continue`.
    resume: Sender<(ClusterRef<'e>, bool)>,
    returned: Receiver<Returned<'e>>,
}

/// The message with which a task returns the reference to the cluster.
type Returned<'e> = (ClusterRef<'e>, Suspension);

/// Why a task returns the cluster. One that waits states when to resume it, and its changes so far.
enum Suspension {
    Waiting { until: Duration, active: Box<ActiveFault> },
    Ended(Box<Ended>),
}

const RETURNED: &str = "a fault returns the cluster, unless it panics";

impl<'s, 'e> TaskRunner<'s, 'e> {
    pub(crate) fn new(
        scope: &'s Scope<'s, 'e>,
        time_source: &'e (dyn TimeSource + Sync),
        cluster: ClusterRef<'e>,
    ) -> Self {
        Self { scope, time_source, cluster: Some(cluster) }
    }

    /// The cluster, for use by the schedule itself.
    fn cluster(&mut self) -> &mut (dyn Cluster + Send + 'e) {
        self.cluster.as_deref_mut().expect(RETURNED)
    }

    /// Starts an injection or a heal. Returns as soon as this task waits or has ended.
    fn start(&mut self, work: impl FnOnce(&mut dyn Cluster) -> Ended + Send + 's) -> TaskState<Self>
    where
        'e: 's,
    {
        let (resume, resumed) = channel();
        let (return_to, returned) = channel();
        let time_source = self.time_source;
        let span = tracing::Span::current();
        self.scope.spawn(move || {
            let _entered = span.enter();
            let (cluster, may_continue) = resumed.recv().expect("`start` resumes the new task at once");
            let mut borrowed =
                BorrowedCluster { cluster: Some(cluster), time_source, may_continue, resumed, return_to };
            let ended = Box::new(work(&mut borrowed));
            borrowed.return_cluster(Suspension::Ended(ended));
        });
        self.resume(TaskThread { resume, returned }, true)
    }
}

impl<'e> Injector for TaskRunner<'_, 'e> {
    type Changes = ActiveFault;
    type Suspended = TaskThread<'e>;

    fn nodes(&mut self) -> Vec<NodeId> {
        self.cluster().nodes()
    }

    fn topology(&mut self) -> Topology {
        self.cluster().topology()
    }

    fn leader(&mut self) -> Option<NodeId> {
        self.cluster().leader()
    }

    fn is_down(&mut self, node: NodeId) -> bool {
        self.cluster().processes().pid(node).is_none()
    }

    /// The control over the messages and clocks of a stepped run; `None` in other runs.
    fn steps(&mut self) -> Option<&dyn StepControl> {
        Some(self.cluster().steps()?)
    }

    fn counts(&mut self) -> CounterValues {
        self.cluster().counts()
    }

    fn uncounted_time(&mut self) -> Duration {
        self.cluster().uncounted_time()
    }

    /// Whether a node has exited without a fault and stays down, so that a wait for its service cannot
    /// succeed.
    fn has_lost_a_node(&mut self) -> bool {
        self.cluster().has_lost_a_node()
    }

    /// Whether the node has used the CPU without a pause for so long that it may be in a busy loop, which a
    /// kill would hide.
    fn may_spin(&mut self, node: NodeId) -> bool {
        self.cluster().may_spin(node)
    }

    /// Lets the cluster compare the states of its nodes after one script of the schedule, before the next can
    /// repair the damage.
    fn between_scripts(&mut self) {
        self.cluster().between_scripts();
    }

    fn note_waiting_task(&mut self, is_waiting: bool) {
        self.cluster().note_waiting_task(is_waiting);
    }

    fn write_to_leader(&mut self) {
        self.cluster().write_to_leader();
    }

    fn read_at(&mut self, node: NodeId) {
        self.cluster().read_at(node);
    }

    fn start_read_back(&mut self) {
        self.cluster().start_read_back();
    }

    fn read_back(&mut self) -> ReadBack {
        self.cluster().read_back()
    }

    fn send_write(&mut self) {
        self.cluster().send_write();
    }

    fn inject(
        &mut self,
        fault: &'static Fault,
        injection: InjectionParams<'_>,
        mut rng: Rng,
    ) -> TaskState<Self> {
        let targets = injection.targets.to_vec();
        let params = injection.params.clone();
        let links = injection.links.cloned();
        self.start(move |cluster| {
            let injection = InjectionParams { targets: &targets, links: links.as_ref(), params: &params };
            let mut active = ActiveFault::default();
            (fault.inject(cluster, &injection, &mut rng, &mut active), active)
        })
    }

    /// Performs the next action of a periodic fault. This runs on the thread of the schedule, and not as a
    /// task.
    fn repeat_fault(&mut self, fault: &Fault, active: &mut ActiveFault) -> Result<(), FaultError> {
        fault.repeat_fault(self.cluster(), active)
    }

    fn heal(&mut self, mut active: ActiveFault, others: &[&ActiveFault]) -> TaskState<Self> {
        let others = ActiveFault::union(others.iter().copied());
        self.start(move |cluster| (heal::changes(cluster, &mut active, &others), active))
    }

    /// Starts the final heal. It also adds the `removed` nodes, which faults have taken out of the
    /// membership, again.
    fn heal_everything(&mut self, removed: BTreeSet<NodeId>) -> TaskState<Self> {
        self.start(move |cluster| (heal::everything(cluster, &removed), ActiveFault::default()))
    }

    fn resume(&mut self, task: TaskThread<'e>, may_continue: bool) -> TaskState<Self> {
        let cluster = self.cluster.take().expect(RETURNED);
        // Sending fails only if the fault has panicked, and then the next line panics as well.
        let _ = task.resume.send((cluster, may_continue));
        let (cluster, reason) = task.returned.recv().expect(RETURNED);
        self.cluster = Some(cluster);
        match reason {
            Suspension::Waiting { until, active } => {
                TaskState::Waiting(Task { wakes_at: until, suspended: task }, active)
            }
            Suspension::Ended(ended) => TaskState::Ended(ended),
        }
    }
}

impl Changes for ActiveFault {
    fn is_empty(&self) -> bool {
        ActiveFault::is_empty(self)
    }

    fn effect(&self) -> FaultEffect {
        ActiveFault::effect(self)
    }

    /// When the fault began to act, if it first had to prepare or to wait. Its record then begins at this
    /// time.
    fn began(&self) -> Option<Duration> {
        self.acts_from
    }

    fn is_joint(&self) -> bool {
        self.is_joint.load(Ordering::Relaxed)
    }
}

/// The cluster that a running fault uses. When the fault calls `wait`, the schedule gets the cluster back
/// until the wait is over.
struct BorrowedCluster<'e> {
    cluster: Option<ClusterRef<'e>>,
    time_source: &'e (dyn TimeSource + Sync),
    may_continue: bool,
    resumed: Receiver<(ClusterRef<'e>, bool)>,
    return_to: Sender<Returned<'e>>,
}

const RUNNING: &str = "a fault has the cluster except while it waits";

impl<'e> BorrowedCluster<'e> {
    fn return_cluster(&mut self, reason: Suspension) {
        let cluster = self.cluster.take().expect(RUNNING);
        assert!(self.return_to.send((cluster, reason)).is_ok(), "the schedule has panicked");
    }

    fn get(&self) -> &(dyn Cluster + Send + 'e) {
        self.cluster.as_deref().expect(RUNNING)
    }

    fn get_mut(&mut self) -> &mut (dyn Cluster + Send + 'e) {
        self.cluster.as_deref_mut().expect(RUNNING)
    }
}

impl Cluster for BorrowedCluster<'_> {
    fn nodes(&self) -> Vec<NodeId> {
        self.get().nodes()
    }

    fn topology(&self) -> Topology {
        self.get().topology()
    }

    fn leader(&self) -> Option<NodeId> {
        self.get().leader()
    }

    fn processes(&mut self) -> &mut dyn Processes {
        self.get_mut().processes()
    }

    fn links(&mut self) -> Option<&mut dyn Links> {
        self.get_mut().links()
    }

    fn clocks(&mut self) -> Option<&mut dyn Clocks> {
        self.get_mut().clocks()
    }

    fn disks(&mut self) -> Option<&mut dyn Disks> {
        self.get_mut().disks()
    }

    fn failpoints(&mut self) -> Option<&mut dyn Failpoints> {
        self.get_mut().failpoints()
    }

    fn membership(&mut self) -> Option<&mut dyn Membership> {
        self.get_mut().membership()
    }

    /// The operator commands of the system, such as a compaction.
    fn maintenance(&mut self) -> Option<&mut dyn Maintenance> {
        self.get_mut().maintenance()
    }

    fn clients(&mut self) -> Option<&mut dyn Clients> {
        self.get_mut().clients()
    }

    fn steps(&self) -> Option<&dyn StepFaults> {
        self.get().steps()
    }

    fn counts(&self) -> CounterValues {
        self.get().counts()
    }

    fn now(&self) -> Duration {
        self.time_source.now()
    }

    fn wait(&mut self, time: Duration, active: &ActiveFault) -> bool {
        if self.may_continue {
            let until = self.time_source.now() + time;
            self.return_cluster(Suspension::Waiting { until, active: Box::new(active.clone()) });
            let (cluster, may_continue) = self.resumed.recv().expect("the schedule ends after its last task");
            self.cluster = Some(cluster);
            self.may_continue = may_continue;
        }
        self.may_continue
    }
}
