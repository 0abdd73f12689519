//! A test cluster for faults: each node is a small process, and the links between the nodes are in memory.
//! With a [`Flaw`], the cluster ignores or changes a request, so that tests can check whether the faults
//! detect the flaw.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{env, io, thread};

use evidence::history::NodeId;
use evidence::timeline::CounterValues;
use nemesis::cluster::{
    ActiveFault, Answer, Clients, Cluster, ClusterError, Disks, Failpoints, Links, Maintenance, Membership,
    Processes, Replacement, Suffrage,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sandbox::disk::FaultyDisk;
use sandbox::net::{Endpoint, Link, LinkCounters, Rule};
use sandbox::os::proc;

use crate::common::eventually;
use crate::disks::TestDisk;
use crate::maintenance::OTHER_PROGRAM;

/// The request that a [`TestCluster`] deliberately ignores or handles incorrectly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    None,
    KillIgnored,
    StartIgnored,
    PauseIgnored,
    ResumeIgnored,
    KillRefused,
    KillTooLate,
    /// The switch stores the rule that cuts a link but still forwards packets.
    CutIgnored,
    /// Like `CutIgnored`, but only for packets from a node to a node with a higher number.
    CutLeaksUpwards,
    /// While links are probed, the switch delivers a packet that n3 itself sent to n2.
    CutLeaksWhileProbed,
    /// The switch stores the rule that opens a link but continues to block packets.
    OpenIgnored,
    /// No datagram ever arrives.
    NetworkDead,
    /// No failpoint is ever reached.
    FailpointsNotReached,
    /// A node never reaches an armed failpoint if no other failpoint is armed.
    SingleFailpointNotReached,
    /// The membership never changes.
    MembersFixed,
    /// Only the leader reports the removal of a member. The leader is partitioned, so it cannot replicate the
    /// removal.
    RemovalNotCommitted,
    /// Removed nodes are partitioned and continue to report that all nodes are members.
    RemovedNodesUnaware,
    /// The lists of members never show a joint configuration.
    JointHidden,
    /// The first leader never answers a request to remove a member. Another node becomes leader a little
    /// later.
    LeaderDoesNotRespond,
    /// The first node that is chosen for a leadership transfer refuses to become leader.
    SuccessorRefuses,
    /// A leadership transfer does not change the leader.
    TransferIgnored,
    /// A leadership transfer reports a timeout, but the chosen node becomes leader.
    TransferTimesOut,
    /// Paused clients continue to send packets.
    ClientsNotPaused,
    /// Compactions, changes of version and deletions of data are confirmed, but have no effect.
    MaintenanceIgnored,
    /// Compactions, changes of version and backups are refused.
    MaintenanceRefused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    Idle,
    Busy,
    /// This test program, which has a second thread.
    Threaded,
}

impl Program {
    /// Each program ends by itself after some time, because a killed test cannot end its nodes.
    fn command(self) -> Command {
        let shell = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            command
        };
        let mut command = match self {
            Self::Idle => shell("exec sleep 60"),
            Self::Busy => shell("ulimit -t 20; while :; do :; done"),
            Self::Threaded => {
                // The node runs the calling test again, up to this line. It has two threads, because the test
                // framework runs a test in a second thread, which has the test's name.
                if env::var_os(IS_A_NODE).is_some() {
                    thread::sleep(Duration::from_secs(60));
                    std::process::exit(0);
                }
                let mut command = Command::new(env::current_exe().expect("a test knows its binary"));
                command
                    .args(["--exact", thread::current().name().expect("a test has a name")])
                    .env(IS_A_NODE, "1");
                command
            }
        };
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }
}

const IS_A_NODE: &str = "NEMESIS_TEST_IS_A_NODE";

pub(crate) struct TestCluster {
    pub(crate) leader: Cell<Option<NodeId>>,
    /// The number of calls of `leader` that return no leader, and the node that becomes leader after these
    /// calls.
    pub(crate) leader_after_polls: Cell<Option<(u32, NodeId)>>,
    /// The number of calls of `signals` so far. Each node acknowledges one operation per call.
    pub(crate) answers: Cell<u64>,
    pub(crate) flaw: Flaw,
    /// The total time for which faults would have waited for probes that did not arrive. The tests do not
    /// really wait.
    pub(crate) waited: Cell<Duration>,
    /// The simulated time, which advances only while a fault waits.
    now: Duration,
    pub(crate) has_switch: bool,
    /// Whether the system has failpoints and supports membership changes.
    pub(crate) has_system: bool,
    pub(crate) members: BTreeMap<NodeId, Suffrage>,
    /// The node whose removal is only in the log of the leader.
    uncommitted: Option<NodeId>,
    /// The node that refuses to become leader.
    pub(crate) refuses: Option<NodeId>,
    /// The number of promotion requests that are refused because the added node has not caught up.
    pub(crate) catches_up_after: u32,
    /// The number of calls of `ended` that do not yet report the unexpected exit of a node at its failpoint.
    pub(crate) reaches_point_after: u32,
    /// The nodes that died at a failpoint, with their exit status.
    at_point: BTreeMap<NodeId, String>,
    /// Nodes whose clients are paused.
    pub(crate) paused_clients: BTreeSet<NodeId>,
    pub(crate) only_reads: bool,
    /// Nodes whose data was deleted.
    pub(crate) wiped: Vec<NodeId>,
    /// Each report on whether an injection or a heal is waiting.
    pub(crate) waiting_tasks: Vec<bool>,
    /// The nodes that start with the path of the other version in their environment.
    pub(crate) upgraded: BTreeSet<NodeId>,
    size: u16,
    program: Program,
    children: BTreeMap<NodeId, Child>,
    disks: BTreeMap<NodeId, Arc<TestDisk>>,
    rules: BTreeMap<Link, Rule>,
    /// Whether the switch really blocks each link. With a flaw, the real state of a link may differ from
    /// `rules`.
    blocked: BTreeMap<Link, bool>,
    counters: RefCell<BTreeMap<Link, LinkCounters>>,
}

impl TestCluster {
    pub(crate) fn new(size: u16) -> Self {
        Self::running(size, Program::Idle)
    }

    pub(crate) fn running(size: u16, program: Program) -> Self {
        let mut cluster = Self {
            leader: Cell::new(Some(NodeId(1))),
            leader_after_polls: Cell::new(None),
            answers: Cell::new(0),
            flaw: Flaw::None,
            waited: Cell::default(),
            now: Duration::ZERO,
            has_switch: true,
            has_system: true,
            members: (1..=size).map(|node| (NodeId(node), Suffrage::Voter)).collect(),
            uncommitted: None,
            refuses: None,
            catches_up_after: 0,
            reaches_point_after: 0,
            at_point: BTreeMap::new(),
            paused_clients: BTreeSet::new(),
            only_reads: false,
            wiped: Vec::new(),
            waiting_tasks: Vec::new(),
            upgraded: BTreeSet::new(),
            size,
            program,
            children: BTreeMap::new(),
            disks: BTreeMap::new(),
            rules: BTreeMap::new(),
            blocked: BTreeMap::new(),
            counters: RefCell::default(),
        };
        for node in cluster.nodes() {
            cluster.start(node).expect("a shell can be started");
        }
        cluster
    }

    pub(crate) fn with(mut self, flaw: Flaw) -> Self {
        self.flaw = flaw;
        self
    }

    /// Gives each node a [`TestDisk`].
    pub(crate) fn with_disks(mut self) -> Self {
        self.disks = self.nodes().into_iter().map(|node| (node, Arc::default())).collect();
        self
    }

    /// The states of the nodes according to the kernel: `n1 up, n2 down, n3 paused`.
    pub(crate) fn states(&self) -> String {
        let state = |node: NodeId| {
            let stat = self.pid(node).and_then(|pid| proc::stat(pid).expect("/proc is readable"));
            match stat {
                None => "down",
                Some(stat) if stat.state == 'T' => "paused",
                Some(_) => "up",
            }
        };
        let states = self.nodes().into_iter().map(|node| format!("{node} {}", state(node)));
        states.collect::<Vec<_>>().join(", ")
    }

    /// The links whose rule is not the default.
    pub(crate) fn changed_links(&self) -> impl Iterator<Item = Link> {
        self.rules.iter().filter(|(_, rule)| **rule != Rule::default()).map(|(&link, _)| link)
    }

    /// The changed links as text: `n1→n2 n2→n1`.
    pub(crate) fn cuts(&self) -> String {
        self.changed_links().map(|link| link.to_string()).collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn test_disk(&self, node: NodeId) -> &TestDisk {
        &self.disks[&node]
    }

    /// Sends a packet over a link, and returns whether the packet arrives.
    pub(crate) fn traffic(&self, link: Link) -> bool {
        let is_blocked = match self.flaw {
            Flaw::CutIgnored => false,
            Flaw::CutLeaksUpwards if link.from < link.to => false,
            Flaw::NetworkDead => true,
            _ => self.blocked.get(&link).copied().unwrap_or(false),
        };
        let mut counters = self.counters.borrow_mut();
        let counted = counters.entry(link).or_default();
        counted.seen += 1;
        if is_blocked {
            counted.blocked += 1;
        } else {
            counted.delivered += 1;
        }
        !is_blocked
    }

    pub(crate) fn signal(&self, node: NodeId, signal: Signal) {
        kill(self.pid(node).expect("the node is up"), signal).expect("the signal is sent");
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        for child in self.children.values_mut() {
            child.kill().expect("a child that was not reaped can be signalled");
            child.wait().expect("it is our child");
        }
    }
}

impl Cluster for TestCluster {
    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.size).map(NodeId).collect()
    }

    fn leader(&self) -> Option<NodeId> {
        if let Some((polls, leader)) = self.leader_after_polls.get() {
            self.leader_after_polls.set(polls.checked_sub(1).map(|left| (left, leader)));
            self.leader.set((polls == 0).then_some(leader));
        }
        self.leader.get()
    }

    fn note_waiting_task(&mut self, is_waiting: bool) {
        self.waiting_tasks.push(is_waiting);
    }

    fn processes(&mut self) -> &mut dyn Processes {
        self
    }

    fn links(&mut self) -> Option<&mut dyn Links> {
        self.has_switch.then_some(self as &mut dyn Links)
    }

    fn failpoints(&mut self) -> Option<&mut dyn Failpoints> {
        self.has_system.then_some(self as &mut dyn Failpoints)
    }

    fn membership(&mut self) -> Option<&mut dyn Membership> {
        self.has_system.then_some(self as &mut dyn Membership)
    }

    fn maintenance(&mut self) -> Option<&mut dyn Maintenance> {
        self.has_system.then_some(self as &mut dyn Maintenance)
    }

    fn clients(&mut self) -> Option<&mut dyn Clients> {
        Some(self)
    }

    fn disks(&mut self) -> Option<&mut dyn Disks> {
        if self.disks.is_empty() { None } else { Some(self) }
    }

    /// Each node answers one operation per call.
    fn counts(&self) -> CounterValues {
        self.answers.set(self.answers.get() + 1);
        let mut counts = CounterValues::default();
        for node in self.nodes() {
            counts.add("answers", node, self.answers.get());
        }
        counts
    }

    fn now(&self) -> Duration {
        self.now
    }

    fn wait(&mut self, time: Duration, _hold: &ActiveFault) -> bool {
        self.now += time;
        true
    }
}

impl Processes for TestCluster {
    fn pid(&self, node: NodeId) -> Option<Pid> {
        self.children.get(&node).map(|child| Pid::from_raw(child.id().try_into().expect("pids fit")))
    }

    fn kill(&mut self, node: NodeId) -> Result<String, ClusterError> {
        match self.flaw {
            Flaw::KillIgnored => return Ok("signal 9 (SIGKILL)".to_owned()),
            Flaw::KillRefused => {
                let source = io::Error::from_raw_os_error(1);
                return Err(ClusterError::Os { action: "kill", node, source });
            }
            Flaw::KillTooLate => {
                self.flaw = Flaw::None;
                self.kill(node)?;
                return Err(ClusterError::Down(node));
            }
            _ => (),
        }
        let mut child = self.children.remove(&node).ok_or(ClusterError::Down(node))?;
        child.kill().expect("a child that was not reaped can be signalled");
        let status = child.wait().expect("it is our child");
        assert_eq!(status.signal(), Some(9));
        Ok("signal 9 (SIGKILL)".to_owned())
    }

    /// The nodes ignore SIGTERM, so they are killed at the deadline.
    fn terminate(&mut self, _: NodeId) -> Result<(), ClusterError> {
        Ok(())
    }

    fn start(&mut self, node: NodeId) -> Result<Pid, ClusterError> {
        if self.flaw == Flaw::StartIgnored {
            return Ok(Pid::this());
        }
        if self.children.contains_key(&node) {
            return Err(ClusterError::Up(node));
        }
        let version = self.upgraded.contains(&node).then_some(("PROGRAM", OTHER_PROGRAM));
        let child = self.program.command().envs(version).spawn().expect("a shell can be started");
        // Faults wait in simulated time, but `/proc` shows the environment only when the program is loaded.
        let shows = |file, text| {
            std::fs::read(format!("/proc/{}/{file}", child.id()))
                .is_ok_and(|all| String::from_utf8_lossy(&all).contains(text))
        };
        eventually("the node has started", || {
            version.is_none() || shows("comm", "sleep") && shows("environ", OTHER_PROGRAM)
        });
        self.children.insert(node, child);
        Ok(self.pid(node).expect("it was just started"))
    }

    fn pause(&mut self, node: NodeId) -> Result<(), ClusterError> {
        if self.flaw != Flaw::PauseIgnored {
            self.signal(node, Signal::SIGSTOP);
        }
        Ok(())
    }

    fn resume(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.pid(node).ok_or(ClusterError::Down(node))?;
        if self.flaw != Flaw::ResumeIgnored {
            self.signal(node, Signal::SIGCONT);
        }
        Ok(())
    }

    fn wipe(&mut self, node: NodeId) -> Result<(), ClusterError> {
        assert!(self.pid(node).is_none(), "{node} is running while its data is deleted");
        self.wiped.push(node);
        Ok(())
    }
}

impl Failpoints for TestCluster {
    fn points(&self) -> Vec<&'static str> {
        vec!["before-sync", "after-sync", "before-reply"]
    }

    /// Without a flaw, the node reaches the failpoint at once and exits.
    fn arm(&mut self, node: NodeId, points: &[&str], _nth: u64) -> Result<(), ClusterError> {
        let is_missed = match self.flaw {
            Flaw::FailpointsNotReached => true,
            Flaw::SingleFailpointNotReached => points.len() == 1,
            _ => false,
        };
        if !is_missed {
            self.signal(node, Signal::SIGTERM);
            let mut child = self.children.remove(&node).expect("it was just signalled");
            let status = child.wait().expect("it is our child");
            self.at_point.insert(node, status.to_string());
        }
        Ok(())
    }

    fn disarm(&mut self, _node: NodeId) -> Result<(), ClusterError> {
        Ok(())
    }

    fn ended(&mut self, node: NodeId) -> Option<String> {
        if self.reaches_point_after > 0 {
            self.reaches_point_after -= 1;
            return None;
        }
        self.at_point.remove(&node)
    }
}

impl Membership for TestCluster {
    fn members(&mut self, asked: NodeId) -> Answer<BTreeMap<NodeId, Suffrage>> {
        if self.pid(asked).is_none() {
            return Answer::known(Err(ClusterError::Down(asked)));
        }
        let mut members = self.members.clone();
        if let Some(removed) = self.uncommitted
            && Some(asked) == self.leader.get()
        {
            members.remove(&removed);
        }
        if !members.contains_key(&asked) {
            // A removed node reports at most its own removal, not the removal of other nodes.
            let is_unaware = self.flaw == Flaw::RemovedNodesUnaware;
            let others = self.nodes().into_iter().filter(|&node| node != asked || is_unaware);
            members = others.map(|node| (node, Suffrage::Voter)).collect();
        }
        Answer::known(Ok(members))
    }

    fn add(&mut self, node: NodeId) -> Answer<()> {
        if self.flaw != Flaw::MembersFixed {
            self.members.insert(node, Suffrage::Learner);
        }
        Answer::known(Ok(()))
    }

    fn promote(&mut self, node: NodeId) -> Answer<()> {
        assert!(self.members.contains_key(&node), "{node} was added before");
        if self.pid(node).is_none() || self.catches_up_after > 0 {
            self.catches_up_after = self.catches_up_after.saturating_sub(1);
            let reason = "it has not caught up".to_owned();
            return Answer::known(Err(ClusterError::Refused { action: "promote", node, reason }));
        }
        self.members.insert(node, Suffrage::Voter);
        Answer::known(Ok(()))
    }

    fn remove(&mut self, node: NodeId, _overtakes: bool) -> Answer<()> {
        match self.flaw {
            Flaw::LeaderDoesNotRespond if self.leader.get() == Some(NodeId(1)) => {
                self.leader_after_polls.set(Some((5, NodeId(2))));
                return Answer::from_request(|| {
                    loop {
                        std::thread::park();
                    }
                });
            }
            Flaw::MembersFixed => (),
            Flaw::RemovalNotCommitted => self.uncommitted = Some(node),
            _ => drop(self.members.remove(&node)),
        }
        Answer::known(Ok(()))
    }

    fn replace(&mut self, replacement: &Replacement) -> Answer<()> {
        assert!(replacement.arriving.iter().all(|node| self.members[node] == Suffrage::Learner));
        self.members.extend(replacement.arriving.iter().map(|&node| (node, Suffrage::Voter)));
        self.members.retain(|node, _| !replacement.leaving.contains(node));
        Answer::known(Ok(()))
    }

    fn shows_joint(&self) -> bool {
        self.flaw != Flaw::JointHidden
    }

    fn transfer(&mut self, to: NodeId) -> Answer<()> {
        if self.flaw == Flaw::SuccessorRefuses && *self.refuses.get_or_insert(to) == to {
            let reason = "it is no member".to_owned();
            return Answer::known(Err(ClusterError::Refused {
                action: "transfer leadership to",
                node: to,
                reason,
            }));
        }
        if self.flaw != Flaw::TransferIgnored {
            self.leader.set(Some(to));
        }
        if self.flaw == Flaw::TransferTimesOut {
            let reason = "leader transfer took too long".to_owned();
            return Answer::known(Err(ClusterError::Refused {
                action: "transfer leadership to",
                node: to,
                reason,
            }));
        }
        Answer::known(Ok(()))
    }
}

impl Disks for TestCluster {
    fn disk(&self, node: NodeId) -> Arc<dyn FaultyDisk> {
        Arc::clone(&self.disks[&node]) as Arc<dyn FaultyDisk>
    }
}

impl Clients for TestCluster {
    fn pause(&mut self, node: NodeId) {
        self.paused_clients.insert(node);
    }

    fn resume(&mut self, node: NodeId) {
        self.paused_clients.remove(&node);
    }

    fn set_only_reads(&mut self, only_reads: bool) {
        self.only_reads = only_reads;
    }
}

impl Links for TestCluster {
    fn set(&mut self, link: Link, rule: Rule) {
        self.rules.insert(link, rule);
        if rule.block || self.flaw != Flaw::OpenIgnored {
            self.blocked.insert(link, rule.block);
        }
    }

    fn rule(&self, link: Link) -> Rule {
        self.rules.get(&link).copied().unwrap_or_default()
    }

    fn counters(&self, link: Link) -> LinkCounters {
        if self.flaw == Flaw::ClientsNotPaused && link.from == Endpoint::Harness {
            self.traffic(link);
        }
        self.counters.borrow().get(&link).copied().unwrap_or_default()
    }

    fn probe(&self, link: Link, wait: Duration) -> Result<bool, ClusterError> {
        let arrived = self.traffic(link);
        if !arrived {
            self.waited.set(self.waited.get() + wait);
        }
        Ok(arrived)
    }

    /// The in-memory links use only the field `block` of a rule.
    fn burst(&self, links: &[Link], count: u32, _wait: Duration) -> Result<Vec<bool>, ClusterError> {
        if self.flaw == Flaw::CutLeaksWhileProbed {
            let leak = Link::new(NodeId(3), NodeId(2));
            self.counters.borrow_mut().entry(leak).or_default().delivered += 1;
        }
        Ok(links.iter().map(|&link| (0..count).filter(|_| self.traffic(link)).count() > 0).collect())
    }
}
