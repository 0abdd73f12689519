//! The interface between the schedule and the environment in which faults take effect.
//!
//! The [actor](crate::actor) decides when a fault begins and ends, and on which nodes. An [`Injector`]
//! applies the fault: to real processes, or to a simulated cluster. So a plan has the same meaning in both
//! environments.

use std::collections::BTreeSet;
use std::time::Duration;

use evidence::Topology;
use evidence::history::{FaultEffect, NodeId, Receipt};
use evidence::timeline::CounterValues;

use crate::Rng;
use crate::cluster::ReadBack;
use crate::faults::{Fault, FaultError, InjectionParams};

/// Injects and heals faults. A method that starts or resumes a task returns as soon as the task waits or has
/// ended.
pub trait Injector: Sized {
    /// The changes of one injection.
    type Changes: Changes;
    /// The state of a suspended task.
    type Suspended;

    /// All nodes, in ascending order.
    fn nodes(&mut self) -> Vec<NodeId>;

    /// The jobs of these nodes.
    fn topology(&mut self) -> Topology {
        Topology::alike(&self.nodes())
    }
    /// The leader of the highest known term; `None` if this leader is down or not known.
    fn leader(&mut self) -> Option<NodeId>;
    /// Whether the node has no running process.
    fn is_down(&mut self, node: NodeId) -> bool;
    /// The counters of the run so far.
    fn counts(&mut self) -> CounterValues;
    /// The control over the messages and clocks of a stepped run; `None` in other runs.
    fn steps(&mut self) -> Option<&dyn crate::cluster::StepControl> {
        None
    }
    /// Examines the nodes after they have recovered from a script:
    /// [`Cluster::between_scripts`](crate::cluster::Cluster::between_scripts).
    fn between_scripts(&mut self) {}
    /// See [`Cluster::note_waiting_task`](crate::cluster::Cluster::note_waiting_task).
    fn note_waiting_task(&mut self, _is_waiting: bool) {}
    /// See [`Cluster::send_write`](crate::cluster::Cluster::send_write).
    fn send_write(&mut self) {}
    /// See [`Cluster::write_to_leader`](crate::cluster::Cluster::write_to_leader).
    fn write_to_leader(&mut self);
    /// See [`Cluster::read_at`](crate::cluster::Cluster::read_at).
    fn read_at(&mut self, _node: NodeId) {}
    /// See [`Cluster::start_read_back`](crate::cluster::Cluster::start_read_back).
    fn start_read_back(&mut self);
    /// The state of the last read-back.
    fn read_back(&mut self) -> ReadBack;
    /// Whether a node has exited by itself and stays down. See
    /// [`Cluster::has_lost_a_node`](crate::cluster::Cluster::has_lost_a_node).
    fn has_lost_a_node(&mut self) -> bool {
        false
    }
    /// See [`Cluster::uncounted_time`](crate::cluster::Cluster::uncounted_time).
    fn uncounted_time(&mut self) -> Duration {
        Duration::ZERO
    }
    /// Whether a node may be in a busy loop. See [`Cluster::may_spin`](crate::cluster::Cluster::may_spin).
    fn may_spin(&mut self, _node: NodeId) -> bool {
        false
    }

    /// Starts an injection.
    fn inject(&mut self, fault: &'static Fault, injection: InjectionParams<'_>, rng: Rng) -> TaskState<Self>;
    /// Repeats the action of a periodic fault.
    ///
    /// # Errors
    ///
    /// The cluster refused the action.
    fn repeat_fault(&mut self, fault: &Fault, changes: &mut Self::Changes) -> Result<(), FaultError>;
    /// Starts to undo those `changes` that none of the `others` has also made.
    fn heal(&mut self, changes: Self::Changes, others: &[&Self::Changes]) -> TaskState<Self>;
    /// Starts the final heal, which repairs all remaining effects and adds the `removed` members again.
    fn heal_everything(&mut self, removed: BTreeSet<NodeId>) -> TaskState<Self>;
    /// Resumes a task. If `may_continue` is false, the task must end without another wait.
    fn resume(&mut self, task: Self::Suspended, may_continue: bool) -> TaskState<Self>;
}

/// The changes that one injection has made to a cluster.
pub trait Changes: Default {
    /// Whether there is nothing to heal.
    fn is_empty(&self) -> bool;
    /// The effect on the cluster, as recorded in the history.
    fn effect(&self) -> FaultEffect;
    /// The time at which the fault began to act; `None` if this was the start of the injection.
    fn began(&self) -> Option<Duration>;
    /// Whether the fault's change of members is open, and a node reports a joint configuration.
    fn is_joint(&self) -> bool {
        false
    }
}

/// The result of an injection or a heal, and the changes of the fault that are still in force.
pub type Ended<C> = (Result<Receipt, FaultError>, C);

/// The state of an injection or a heal.
pub enum TaskState<I: Injector> {
    /// The task waits. The changes that the task has made so far stay in force.
    Waiting(Task<I>, Box<I::Changes>),
    /// The task has ended.
    Ended(Box<Ended<I::Changes>>),
}

/// An injection or a heal that waits.
pub struct Task<I: Injector> {
    /// When to resume the task.
    pub wakes_at: Duration,
    /// The argument for [`Injector::resume`].
    pub suspended: I::Suspended,
}
