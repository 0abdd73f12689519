//! The interface through which the nemesis observes and changes a cluster. The interface is the same for all
//! systems under test.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use evidence::Topology;
use evidence::history::NodeId;
use evidence::timeline::CounterValues;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use sandbox::disk::FaultyDisk;
use sandbox::net::{Link, LinkCounters, Network, Rule, TcpStacks};
use sandbox::os::ListPids;
use sandbox::time::probe::ProbeProcess;
use sandbox::time::{Clock, ClockChange};

mod active;
mod maintenance;
mod steps;

pub use active::{ActiveFault, Flip, Paused, Slowed};
pub(crate) use active::{SkewedClock, Storm};
pub use maintenance::{Compacted, Maintenance, VersionChange};
pub use steps::{Arrival, Request, StepControl, StepFaults};

/// Starts, stops and lists the OS processes of the nodes.
pub trait Processes {
    /// The pid of the node's main process; `None` while the node is down.
    fn pid(&self, node: NodeId) -> Option<Pid>;
    /// The pids of all processes of the node, beginning with the main process. The list includes all
    /// descendants of the main process, even if their parents have ended. The list is empty while the node is
    /// down. Process faults affect all processes in this list.
    ///
    /// # Errors
    ///
    /// The processes cannot be listed.
    fn pids(&self, node: NodeId) -> Result<Vec<Pid>, ClusterError> {
        Ok(self.pid(node).into_iter().collect())
    }
    /// Returns a function that lists the pids as [`pids`](Self::pids) does. Another thread can call the
    /// returned function repeatedly. The list is empty while the node is paused, so that this thread does not
    /// resume the node.
    ///
    /// # Errors
    ///
    /// As for [`pids`](Self::pids).
    fn list_pids(&self, node: NodeId) -> Result<ListPids, ClusterError> {
        let pids = self.pids(node)?;
        Ok(Box::new(move || Ok(pids.clone())))
    }
    /// Sends SIGKILL to all processes of the node, and waits until they have ended. Returns how the main
    /// process ended, as reported by `waitid`: for instance `signal 9 (SIGKILL)`. If the node has ended by
    /// itself, even just before the signal, the error is [`ClusterError::Down`].
    fn kill(&mut self, node: NodeId) -> Result<String, ClusterError>;
    /// Sends SIGTERM to all processes of the node. Their end is then no unexpected exit, unless they crash.
    fn terminate(&mut self, node: NodeId) -> Result<(), ClusterError> {
        Err(ClusterError::Refused { action: "terminate", node, reason: "it can only be killed".to_owned() })
    }
    /// How a node has ended after SIGTERM, as reported by `waitid`; `None` while one of its processes runs.
    fn terminated(&mut self, _node: NodeId) -> Option<String> {
        None
    }
    /// Starts a node that is down. Returns the pid of the new process as soon as the process exists.
    fn start(&mut self, node: NodeId) -> Result<Pid, ClusterError>;
    /// Sends SIGSTOP to all processes of the node. The signal may miss a process that the node starts at the
    /// same time, but a second call stops this process.
    fn pause(&mut self, node: NodeId) -> Result<(), ClusterError>;
    /// Sends SIGCONT to all processes of the node. Until this call, even if the node is down at that time,
    /// each new process of a paused node is stopped too.
    fn resume(&mut self, node: NodeId) -> Result<(), ClusterError>;
    /// Sends SIGKILL, SIGSTOP or SIGCONT to one named process of a node and to its children, and returns
    /// their pids. After SIGKILL, the rest of the node keeps running, and SIGCONT starts the process again.
    fn control(&mut self, node: NodeId, name: &str, _signal: Signal) -> Result<Vec<Pid>, ClusterError> {
        Err(ClusterError::Refused { action: "signal", node, reason: format!("it has no process `{name}`") })
    }

    /// Deletes what the machine of a node that is down has in memory, such as its temporary directories.
    fn clear_memory(&mut self, _node: NodeId) {}

    /// Keeps a copy of the data of a node, and returns its size.
    fn copy_data(&mut self, node: NodeId) -> Result<u64, ClusterError> {
        let reason = "the location of its data is not known".to_owned();
        Err(ClusterError::Refused { action: "copy", node, reason })
    }

    /// Replaces the data of a node that is down by that copy. Returns whether they differed.
    fn restore_data(&mut self, _node: NodeId) -> Result<bool, ClusterError> {
        Ok(false)
    }

    /// Deletes the data of a node that is down.
    fn wipe(&mut self, node: NodeId) -> Result<(), ClusterError> {
        let reason = "the location of its data is not known".to_owned();
        Err(ClusterError::Refused { action: "wipe", node, reason })
    }
}

/// Makes nodes crash at failpoints, which are named places in the code of the system. Only some systems have
/// failpoints.
pub trait Failpoints {
    /// The names of the failpoints that a working node reaches repeatedly.
    fn points(&self) -> Vec<&'static str>;
    /// Makes the node crash when it reaches one of these failpoints for the `nth` time, counted from now.
    /// Each failpoint is counted separately.
    fn arm(&mut self, node: NodeId, points: &[&str], nth: u64) -> Result<(), ClusterError>;
    /// Disarms all failpoints of the node.
    fn disarm(&mut self, node: NodeId) -> Result<(), ClusterError>;
    /// How the node ended at an armed failpoint, as reported by `waitid`; `None` if the node has not crashed
    /// at a failpoint.
    fn ended(&mut self, node: NodeId) -> Option<String>;
}

/// Changes the membership and the leader of the cluster through the API of the system, as an operator would.
///
/// Each method begins one request and returns immediately, and the answer arrives later. A request is sent to
/// the system only after all earlier changes have been answered. So each answer takes all earlier changes
/// into account. When a change is requested from a new leader, requests no longer wait for unanswered changes
/// of the former leader.
pub trait Membership {
    /// Asks the node `asked` for its current configuration: all members and whether they can vote. The
    /// reported configuration may be uncommitted.
    fn members(&mut self, asked: NodeId) -> Answer<BTreeMap<NodeId, Suffrage>>;
    /// Adds the node: as a learner, if the system has learners.
    fn add(&mut self, node: NodeId) -> Answer<()>;

    /// Starts a node that was added again with an empty disk, if its system requires this and it has not
    /// happened yet. `members` are the current members of the cluster.
    fn rejoin(&mut self, _node: NodeId, _members: &BTreeSet<NodeId>) -> Result<(), ClusterError> {
        Ok(())
    }

    /// Ends the return of a node that the others list as a voter again. Returns `false` while that node does
    /// not know it, so that [`rejoin`](Self::rejoin) may still have to restart it.
    fn complete_return(&mut self, _node: NodeId) -> bool {
        true
    }

    /// Whether a removed node can become a member again without a request of the harness.
    fn readmits_by_itself(&self) -> bool {
        false
    }

    /// Promotes a learner to a voter.
    fn promote(&mut self, node: NodeId) -> Answer<()>;

    /// Removes the node from the cluster. The process of the removed node continues to run, unless the system
    /// stops it. A request that `overtakes` does not wait for the answers to earlier changes.
    fn remove(&mut self, node: NodeId, overtakes: bool) -> Answer<()>;

    /// Replaces voters in one request. No other request waits for its answer, because the members must be
    /// readable while the change is open.
    fn replace(&mut self, replacement: &Replacement) -> Answer<()>;

    /// Whether [`members`](Self::members) is known to list the leaving voters of a joint configuration.
    fn shows_joint(&self) -> bool;

    /// Repeats the last request that has asked for the removal of this node, which may be a replacement.
    fn repeat_removal(&mut self, node: NodeId) -> Answer<()> {
        self.remove(node, false)
    }

    /// Requests that the leader transfers its leadership to this node. The answer is `Ok` only if the former
    /// leader confirms that this node is its successor.
    fn transfer(&mut self, to: NodeId) -> Answer<()>;
}

/// A handle to the answer to a request. The answer may not have arrived yet.
#[derive(Debug)]
pub struct Answer<T>(Receiver<Result<T, ClusterError>>);

impl<T: Send + 'static> Answer<T> {
    /// Creates an answer that is already available.
    pub fn known(answer: Result<T, ClusterError>) -> Self {
        let (sender, answered) = channel();
        sender.send(answer).expect("the receiver still exists");
        Self(answered)
    }

    /// Runs `request` on a new thread. The answer is the value that `request` returns.
    pub fn from_request(request: impl FnOnce() -> Result<T, ClusterError> + Send + 'static) -> Self {
        let (sender, answered) = channel();
        // The result of `send` is ignored, because sending fails only if the fault no longer waits for the
        // answer.
        thread::spawn(move || drop(sender.send(request())));
        Self(answered)
    }

    /// Returns the answer if it has arrived. An answer can be taken only once.
    pub(crate) fn take(&mut self) -> Option<Result<T, ClusterError>> {
        match self.0.try_recv() {
            Ok(answer) => Some(answer),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => panic!("a request panicked, or its answer was already taken"),
        }
    }
}

/// Whether a member can vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suffrage {
    /// The member votes and counts toward quorums.
    Voter,
    /// The member replicates the log, but does not vote.
    Learner,
    /// The member votes only in the old half of a joint configuration.
    Leaving,
}

/// A change of several voters at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The voters that leave.
    pub leaving: BTreeSet<NodeId>,
    /// The learners that become voters.
    pub arriving: BTreeSet<NodeId>,
    /// All voters after the change.
    pub voters: BTreeSet<NodeId>,
}

/// Pauses the clients that are connected to a node.
pub trait Clients {
    /// Pauses the clients of this node.
    fn pause(&mut self, node: NodeId);
    /// Resumes the clients of this node at the point where they were paused.
    fn resume(&mut self, node: NodeId);
    /// Makes all clients leave out their updates, or send them again.
    fn set_only_reads(&mut self, only_reads: bool);
}

/// Changes and measures the links between nodes, and the links between nodes and the harness. Each direction
/// is a separate link. All clients run in the harness.
pub trait Links {
    /// Replaces the rule that specifies how the switch treats the packets on this link.
    fn set(&mut self, link: Link, rule: Rule);
    /// The rule that was last set for the link.
    fn rule(&self, link: Link) -> Rule;
    /// The rule that applies to the packets of the link. For one port, it includes the rule of the whole
    /// link.
    fn in_force(&self, link: Link) -> Rule {
        if link.port.is_some() { self.rule(link.on(None)).and(self.rule(link)) } else { self.rule(link) }
    }
    /// The ports that a link may name.
    fn ports(&self) -> Vec<u16> {
        self.network().map(Network::ports).unwrap_or_default()
    }
    /// Returns the switch counters of the link, counted from the start of the run.
    fn counters(&self, link: Link) -> LinkCounters;
    /// Sends a small datagram over the link and waits for its arrival. Returns `Ok(false)` if the datagram
    /// does not arrive within `wait`. The sockets belong to the harness, so the result does not depend on the
    /// processes of the nodes.
    fn probe(&self, link: Link, wait: Duration) -> Result<bool, ClusterError>;
    /// Like [`probe`](Self::probe), but sends `count` datagrams over each of these links at once. Returns for
    /// each link whether one of them has arrived.
    fn burst(&self, links: &[Link], count: u32, wait: Duration) -> Result<Vec<bool>, ClusterError>;
    /// The network of the sandbox, if the links belong to one.
    fn network(&self) -> Option<&Network> {
        None
    }
    /// Gives a node that is down a new address, to which its name then resolves.
    fn change_address(&self, _node: NodeId) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
    /// The TCP implementations of the nodes, if their parameters can be changed.
    fn tcp(&self) -> Option<&dyn TcpStacks> {
        None
    }
}

/// Skews and restores the clocks of individual nodes, and reads them with probes.
pub trait Clocks {
    /// Skews a clock of the node. The change affects the running processes of the node immediately, and also
    /// every process that the node starts later.
    fn skew(&mut self, node: NodeId, clock: Clock, change: ClockChange) -> Result<(), ClusterError>;
    /// Restores a clock of the node. The clock MONOTONIC must never go backward, so it continues at the
    /// correct rate from its current value.
    fn restore(&mut self, node: NodeId, clock: Clock) -> Result<(), ClusterError>;
    /// Whether the clock is currently skewed.
    fn is_skewed(&self, node: NodeId, clock: Clock) -> bool;
    /// Starts a clock probe: a process of the harness that has the same clocks as the node.
    fn probe(&self, node: NodeId) -> Result<ProbeProcess, ClusterError>;
    /// Whether the kernel reports that every process of the node has mapped the page that controls the
    /// clocks.
    fn is_hooked(&self, node: NodeId) -> Result<bool, ClusterError>;
    /// Describes the timers of the node that do not follow a skew of MONOTONIC.
    fn unreached_timers(&self, node: NodeId) -> Result<Vec<String>, ClusterError>;
}

/// The disks that contain the nodes' data directories and can inject faults.
pub trait Disks {
    /// The disk that contains the node's data directory.
    fn disk(&self, node: NodeId) -> Arc<dyn FaultyDisk>;

    /// Whether the run has disk faults, although no node has changed its data except during a boot.
    fn are_faults_in_vain(&self) -> bool {
        false
    }
}

/// The parts of a cluster that faults can change. If the cluster does not provide the part that a fault
/// needs, the harness refuses the fault before the run.
pub trait Cluster {
    /// All nodes, in ascending order.
    fn nodes(&self) -> Vec<NodeId>;

    /// The jobs of these nodes.
    fn topology(&self) -> Topology {
        Topology::alike(&self.nodes())
    }

    /// The messages and clocks of a stepped run.
    fn steps(&self) -> Option<&dyn StepFaults> {
        None
    }
    /// The leader of the highest known term; `None` if this leader is down or not known.
    fn leader(&self) -> Option<NodeId>;
    /// The processes of the nodes.
    fn processes(&mut self) -> &mut dyn Processes;
    /// The links, if the sandbox has a switch.
    fn links(&mut self) -> Option<&mut dyn Links>;
    /// The clocks, if the nodes were started with the hooks for skewing clocks.
    fn clocks(&mut self) -> Option<&mut dyn Clocks> {
        None
    }
    /// The disks, if they can inject faults.
    fn disks(&mut self) -> Option<&mut dyn Disks> {
        None
    }
    /// The failpoints, if the system has them.
    fn failpoints(&mut self) -> Option<&mut dyn Failpoints> {
        None
    }
    /// The membership and the leadership, if the system has an API to change them.
    fn membership(&mut self) -> Option<&mut dyn Membership> {
        None
    }
    /// The procedures of an operator, if the cluster has any.
    fn maintenance(&mut self) -> Option<&mut dyn Maintenance> {
        None
    }
    /// The clients, if they can be paused.
    fn clients(&mut self) -> Option<&mut dyn Clients> {
        None
    }
    /// The counters of the run so far. This method must be fast, because the nemesis calls it every few
    /// milliseconds while an instruction waits for a condition.
    fn counts(&self) -> CounterValues {
        CounterValues::default()
    }
    /// Examines the nodes when they have recovered from one script, before the next one can repair its
    /// damage.
    fn between_scripts(&mut self) {}
    /// Tells the cluster whether an injection or a heal is waiting. It may have changed the cluster already,
    /// but gets its record only when it ends.
    fn note_waiting_task(&mut self, _is_waiting: bool) {}
    /// Makes a client send a write now, because a fault is about to hit. Does not wait for it.
    fn send_write(&mut self) {}
    /// Makes a client send a write to the leader now, because a script waits for one. Does not wait for it.
    fn write_to_leader(&mut self) {}
    /// Makes a client send a read to this node now, because a script waits for its answer. Does not wait.
    fn read_at(&mut self, _node: NodeId) {}
    /// Makes clients read every key through the leader. Does not wait for them.
    fn start_read_back(&mut self) {}
    /// The state of the last read-back.
    fn read_back(&self) -> ReadBack {
        ReadBack::Failed
    }
    /// The time so far that does not count towards limits, because the machine was overloaded.
    fn uncounted_time(&self) -> Duration {
        Duration::ZERO
    }
    /// Whether a node has ended by itself and stays down, so that a wait for the service of all nodes would
    /// time out.
    fn has_lost_a_node(&self) -> bool {
        false
    }
    /// Whether a node has computed without a pause for so long that it may be in an endless loop.
    fn may_spin(&self, _node: NodeId) -> bool {
        false
    }
    /// The current time, for the measurement of time limits. In tests, this time advances only in
    /// [`Cluster::wait`].
    fn now(&self) -> Duration {
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        ORIGIN.elapsed()
    }
    /// Waits for this time. Other faults may begin and end during the wait. `active` contains the changes
    /// that the calling fault has made so far, and that other faults must not undo. Returns false if the
    /// calling fault must end without another wait, because its duration is over or the run has ended.
    #[must_use]
    fn wait(&mut self, time: Duration, _active: &ActiveFault) -> bool {
        thread::sleep(time);
        true
    }
}

/// Why an operation on the cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The node is not running.
    #[error("{0} is not running")]
    Down(NodeId),
    /// The node is already running.
    #[error("{0} is already running")]
    Up(NodeId),
    /// A link could not be probed.
    #[error("failed to send datagrams over {link}: {source}")]
    Link {
        /// The link.
        link: Link,
        /// The error.
        source: std::io::Error,
    },
    /// The system under test refused the action, or did not answer.
    #[error("failed to {action} {node}: {reason}")]
    Refused {
        /// The requested action: `remove`, `add`, ….
        action: &'static str,
        /// The node that the action should change.
        node: NodeId,
        /// The answer of the system, or a note that it did not answer.
        reason: String,
    },
    /// The fault was due to be healed while a request was pending.
    #[error("no answer before the fault was due to end")]
    Unanswered,
    /// The operating system refused the action.
    #[error("failed to {action} {node}: {source}")]
    Os {
        /// The action: `kill`, `start`, ….
        action: &'static str,
        /// The node.
        node: NodeId,
        /// The error.
        source: std::io::Error,
    },
}

/// How far clients have come in reading every key through the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadBack {
    /// Some reads have no answer yet.
    Running,
    /// Every key has been read.
    Complete,
    /// A read has kept failing, or the workload has nothing to read.
    Failed,
}
