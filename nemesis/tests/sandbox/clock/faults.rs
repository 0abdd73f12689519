//! Tests of the clock faults. Each fault must take effect and heal, and a fault without effect must be
//! detected.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use evidence::history::{FaultEffect, NodeId, Outcome};
use nemesis::cluster::{Clocks, Cluster, ClusterError, Links, Processes};
use nemesis::faults::{self, FAULTS, FaultError, Needs};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use sandbox::os::proc::{self, Stat};
use sandbox::time::probe::ProbeProcess;
use sandbox::time::{Child, Clock, ClockChange, ClockLevel, NodeClock};
use test_runner::{again, tests};

use super::waiter;
use crate::common::{assert_outcome, eventually, healed, in_parallel, inject, injected};

tests!(
    Clocks, OnHost:
    every_clock_fault_takes_effect_and_heals,
    receipts_contain_the_readings,
    an_inert_hook_is_indeterminate,
    a_skew_that_does_nothing_is_indeterminate,
    a_heal_that_does_nothing_is_indeterminate,
    a_fault_that_ended_early_is_detected,
    a_skew_is_installed_although_the_node_stops_because_of_it,
    only_the_targets_are_skewed,
    a_clock_skewed_by_another_fault_is_not_changed,
    a_restart_does_not_heal_clock_faults,
    pause_and_clock_faults_can_overlap,
    the_final_heal_restores_every_clock,
    without_clocks_the_fault_is_refused,
    the_loss_of_the_harness_ends_its_traced_processes,
);

/// What goes wrong in a [`TestCluster`], although it reports success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    HookInert,
    SkewIgnored,
    HealIgnored,
    StopsOnSkew,
}

struct TestCluster {
    flaw: Flaw,
    /// How the program of each node waits, see [`waiter`].
    way: &'static str,
    clocks: BTreeMap<NodeId, NodeClock>,
    children: BTreeMap<NodeId, Child>,
}

/// With this way to wait, a node exits when its standard input is closed.
const READS_INPUT: &str = "read";

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

impl TestCluster {
    fn new(flaw: Flaw) -> Self {
        Self::running(flaw, READS_INPUT)
    }

    fn running(flaw: Flaw, way: &'static str) -> Self {
        let clocks =
            [N1, N2].map(|node| (node, NodeClock::new(ClockLevel::Waits).expect("a memfd can be made")));
        let mut cluster = Self { flaw, way, clocks: BTreeMap::from(clocks), children: BTreeMap::new() };
        for node in [N1, N2] {
            cluster.start(node).expect("it starts");
        }
        cluster
    }

    #[track_caller]
    fn assert_not_skewed(&self, node: NodeId) {
        let mut probe = ProbeProcess::start(&self.clocks[&node]).expect("the program can be hooked");
        let (least, most) = probe.read(Clock::Realtime).expect("it is running").offset_ns();
        assert!((least..=most).contains(&0), "{least} to {most}");
        let first = probe.read(Clock::Monotonic).expect("it is running");
        std::thread::sleep(Duration::from_millis(30));
        let (least, most) = first.rate_percent(probe.read(Clock::Monotonic).expect("it is running"));
        assert!(least <= 100.001 && most >= 99.999, "{least} to {most} %");
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        for child in self.children.values_mut() {
            child.kill().expect("it is our child");
            child.wait().expect("it is our child");
        }
    }
}

impl Cluster for TestCluster {
    fn nodes(&self) -> Vec<NodeId> {
        vec![N1, N2]
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }

    fn processes(&mut self) -> &mut dyn Processes {
        self
    }

    fn links(&mut self) -> Option<&mut dyn Links> {
        None
    }

    fn clocks(&mut self) -> Option<&mut dyn Clocks> {
        if self.clocks.is_empty() { None } else { Some(self) }
    }
}

impl Processes for TestCluster {
    fn pid(&self, node: NodeId) -> Option<Pid> {
        self.children.get(&node).map(Child::pid)
    }

    fn kill(&mut self, node: NodeId) -> Result<String, ClusterError> {
        let mut child = self.children.remove(&node).ok_or(ClusterError::Down(node))?;
        child.kill().expect("it is our child");
        assert_eq!(child.wait().expect("it is our child").signal(), Some(9));
        Ok("signal 9 (SIGKILL)".to_owned())
    }

    fn start(&mut self, node: NodeId) -> Result<Pid, ClusterError> {
        if self.children.contains_key(&node) {
            return Err(ClusterError::Up(node));
        }
        let mut command = waiter::command(self.way);
        command.stdout(Stdio::null()).stdin(Stdio::piped());
        let child = match (self.flaw, self.clocks.get(&node)) {
            (Flaw::HookInert, _) | (_, None) => Child::plain(&mut command),
            (_, Some(clock)) => clock.spawn(command),
        };
        let child = child.expect("it starts");
        let pid = child.pid();
        self.children.insert(node, child);
        Ok(pid)
    }

    fn pause(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.children[&node].signal(Signal::SIGSTOP).expect("it is our child");
        Ok(())
    }

    fn resume(&mut self, node: NodeId) -> Result<(), ClusterError> {
        self.children[&node].signal(Signal::SIGCONT).expect("it is our child");
        Ok(())
    }
}

impl Clocks for TestCluster {
    fn skew(&mut self, node: NodeId, clock: Clock, change: ClockChange) -> Result<(), ClusterError> {
        if self.flaw != Flaw::SkewIgnored {
            self.clocks[&node].skew(clock, change).expect("the clock can be skewed");
        }
        if self.flaw == Flaw::StopsOnSkew {
            self.kill(node)?;
        }
        Ok(())
    }

    fn restore(&mut self, node: NodeId, clock: Clock) -> Result<(), ClusterError> {
        if self.flaw != Flaw::HealIgnored {
            self.clocks[&node].restore(clock).expect("healed");
        }
        Ok(())
    }

    fn is_skewed(&self, node: NodeId, clock: Clock) -> bool {
        self.clocks[&node].is_skewed(clock)
    }

    fn probe(&self, node: NodeId) -> Result<ProbeProcess, ClusterError> {
        let probe = match self.flaw {
            // Run the probe with another `NodeClock`, which is not skewed.
            Flaw::HookInert => {
                NodeClock::new(ClockLevel::Reads).and_then(|clock| ProbeProcess::start(&clock))
            }
            _ => ProbeProcess::start(&self.clocks[&node]),
        };
        Ok(probe.expect("it starts"))
    }

    fn unreached_timers(&self, node: NodeId) -> Result<Vec<String>, ClusterError> {
        Ok(self.clocks[&node].unreached_by_faults(&[self.children[&node].pid()]).into_iter().collect())
    }

    fn is_hooked(&self, node: NodeId) -> Result<bool, ClusterError> {
        Ok(self.clocks[&node].is_mapped_by(self.children[&node].pid()).expect("readable"))
    }
}

/// Every clock fault, for every clock that it can skew, with small and large values of its parameters.
const ALL: &[&str] = &[
    "clock-step:clock=realtime:offset_ms=-86400000",
    "clock-step:clock=both:offset_ms=500",
    "clock-rate:clock=realtime:rate_percent=50",
    "clock-rate:clock=monotonic:rate_percent=1500",
    "clock-rate:clock=both:rate_percent=10",
    "clock-rate:clock=monotonic:rate_percent=110",
    "clock-freeze:clock=both",
    "clock-strobe:offset_ms=200:period_ms=10",
    "clock-strobe:offset_ms=-5000:period_ms=100",
];

fn every_clock_fault_takes_effect_and_heals() {
    for fault in FAULTS.iter().filter(|fault| fault.needs == Needs::Clocks) {
        assert!(ALL.iter().any(|text| text.split(':').next() == Some(fault.name)), "{} is tried", fault.name);
    }
    let mut cluster = TestCluster::new(Flaw::None);
    for text in ALL {
        let (receipt, mut active) = injected(&mut cluster, text, &[1]);
        assert_outcome(&receipt, Outcome::Installed, "maps the control page");
        let mut effect = active.effect();
        assert_eq!(effect.clock_step_ms.take().is_some(), text.starts_with("clock-step"), "{text}");
        let changes_rate = text.starts_with("clock-rate") || text.starts_with("clock-freeze");
        assert_eq!(effect.clock_rate_percent.take().is_some(), changes_rate, "{text}");
        let only_time_of_day = text.starts_with("clock-strobe") || text.contains("clock=realtime");
        assert_eq!(
            effect,
            FaultEffect { only_time_of_day, skewed: [N1].into(), ..FaultEffect::default() },
            "{text}"
        );
        let receipt = healed(&mut cluster, &mut active);
        assert_outcome(&receipt, Outcome::Installed, "after the heal");
        assert!(active.is_empty());
        cluster.assert_not_skewed(N1);
        healed(&mut cluster, &mut active);
    }
}

fn receipts_contain_the_readings() {
    let mut cluster = TestCluster::new(Flaw::None);
    let rate = "clock-rate:clock=monotonic:rate_percent=1500";
    let (receipt, mut active) = injected(&mut cluster, rate, &[1]);
    assert_outcome(&receipt, Outcome::Installed, "n1 probe monotonic: runs at 1");
    assert_outcome(&receipt, Outcome::Installed, "n1 probe monotonic, a wait: 900.0ms took ");
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, "n1 probe monotonic: ran at 1");

    let (receipt, _) = injected(&mut cluster, "clock-freeze:clock=both", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "n2 probe realtime: runs at 0.0 to 0.0 %");
    assert_outcome(&receipt, Outcome::Installed, "monotonic, a wait: 15ms had not ended after 150ms");
}

fn a_skew_is_installed_although_the_node_stops_because_of_it() {
    let mut cluster = TestCluster::new(Flaw::StopsOnSkew);
    let (receipt, _) = injected(&mut cluster, "clock-step:clock=realtime:offset_ms=5000", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "moved by");
}

fn an_inert_hook_is_indeterminate() {
    in_parallel(ALL, |text| {
        let (receipt, _) = injected(&mut TestCluster::new(Flaw::HookInert), text, &[1]);
        assert_outcome(&receipt, Outcome::Indeterminate, "not every process maps the control page");
    });
}

fn a_skew_that_does_nothing_is_indeterminate() {
    in_parallel(ALL, |text| {
        let (receipt, _) = injected(&mut TestCluster::new(Flaw::SkewIgnored), text, &[1]);
        assert_outcome(&receipt, Outcome::Indeterminate, "maps the control page");
    });
}

fn a_heal_that_does_nothing_is_indeterminate() {
    in_parallel(ALL, |text| {
        let mut cluster = TestCluster::new(Flaw::None);
        let (_, mut active) = injected(&mut cluster, text, &[1]);
        cluster.flaw = Flaw::HealIgnored;
        assert_outcome(&healed(&mut cluster, &mut active), Outcome::Indeterminate, "after the heal");
    });
}

fn a_fault_that_ended_early_is_detected() {
    in_parallel(ALL, |text| {
        let mut cluster = TestCluster::new(Flaw::None);
        let (_, mut active) = injected(&mut cluster, text, &[1]);
        for clock in Clock::ALL {
            cluster.clocks[&N1].restore(clock).expect("healed");
        }
        assert_outcome(&healed(&mut cluster, &mut active), Outcome::Indeterminate, "until the heal");
    });
}

fn only_the_targets_are_skewed() {
    let mut cluster = TestCluster::new(Flaw::None);
    let (_, _hold) = injected(&mut cluster, "clock-freeze:clock=both", &[1]);
    cluster.assert_not_skewed(N2);
}

fn a_clock_skewed_by_another_fault_is_not_changed() {
    let mut cluster = TestCluster::new(Flaw::None);
    let (_, mut first) = injected(&mut cluster, "clock-rate:clock=realtime:rate_percent=50", &[1]);
    let (receipt, second) = injected(&mut cluster, "clock-step:clock=both:offset_ms=500", &[1]);
    assert_outcome(&receipt, Outcome::Skipped, "its realtime clock is already skewed by another fault");
    assert!(second.is_empty());
    assert_outcome(&healed(&mut cluster, &mut first), Outcome::Installed, "ran at ");
    cluster.assert_not_skewed(N1);
}

fn a_restart_does_not_heal_clock_faults() {
    let mut cluster = TestCluster::new(Flaw::None);
    let rate = "clock-rate:clock=both:rate_percent=200";
    let (_, mut clock) = injected(&mut cluster, rate, &[1]);
    let (_, mut kill) = injected(&mut cluster, "kill", &[1]);
    assert_outcome(&healed(&mut cluster, &mut kill), Outcome::Installed, "before: pid ");
    assert!(Clocks::is_hooked(&cluster, N1).expect("readable"), "the new process is hooked as well");
    assert_outcome(&healed(&mut cluster, &mut clock), Outcome::Installed, "until the heal");
    cluster.assert_not_skewed(N1);
}

fn pause_and_clock_faults_can_overlap() {
    let mut cluster = TestCluster::new(Flaw::None);
    for _ in 0..5 {
        let (receipt, mut pause) = injected(&mut cluster, "pause", &[1]);
        assert_outcome(&receipt, Outcome::Installed, "threads in state T");
        let rate = "clock-rate:clock=monotonic:rate_percent=200";
        let (receipt, mut clock) = injected(&mut cluster, rate, &[1]);
        assert_outcome(&receipt, Outcome::Installed, "maps the control page");
        assert_outcome(&healed(&mut cluster, &mut clock), Outcome::Installed, "after the heal");
        let receipt = healed(&mut cluster, &mut pause);
        assert_outcome(&receipt, Outcome::Installed, "0 ticks of CPU time while paused");
    }
}

fn the_final_heal_restores_every_clock() {
    let mut cluster = TestCluster::new(Flaw::None);
    // Heal without the state of the active faults, because a crash of the nemesis would lose this state.
    let (_, _lost) = injected(&mut cluster, "clock-strobe", &[1]);
    let (_, _lost) = injected(&mut cluster, "clock-freeze:clock=both", &[2]);
    let receipt = faults::heal::everything(&mut cluster, &[].into()).expect("the cluster does not refuse");
    assert_outcome(&receipt, Outcome::Installed, "n2 probe monotonic: runs at ");
    cluster.assert_not_skewed(N1);
    cluster.assert_not_skewed(N2);
}

fn without_clocks_the_fault_is_refused() {
    let mut cluster = TestCluster {
        flaw: Flaw::None,
        way: READS_INPUT,
        clocks: BTreeMap::new(),
        children: BTreeMap::new(),
    };
    cluster.start(N1).expect("it starts");
    for fault in FAULTS.iter().filter(|fault| fault.needs == Needs::Clocks) {
        let (refused, _) = inject(&mut cluster, fault.name, &[1]);
        assert!(matches!(refused, Err(FaultError::Unsupported(Needs::Clocks))), "{refused:?}");
    }
}

/// The role of a harness process that the test kills.
pub(crate) const KILLED_HARNESS: &str = "killed-harness";

pub(crate) fn killed_harness() -> ExitCode {
    // These nodes do not exit when their standard input is closed, so only the kernel can end them.
    let cluster = TestCluster::running(Flaw::None, "sleep");
    for child in cluster.children.values() {
        println!("{}", child.pid());
    }
    println!("up");
    std::io::stdout().flush().expect("the test reads the output");
    std::thread::sleep(Duration::from_secs(60));
    ExitCode::SUCCESS
}

fn the_loss_of_the_harness_ends_its_traced_processes() {
    let mut harness = again(KILLED_HARNESS).stdout(Stdio::piped()).spawn().expect("it starts");
    let lines = BufReader::new(harness.stdout.take().expect("a pipe")).lines();
    let lines = lines.map(|line| line.expect("text")).take_while(|line| line != "up");
    let pids = lines.map(|line| Pid::from_raw(line.parse().expect("a pid"))).collect::<Vec<_>>();
    assert_eq!(pids.len(), 2);
    let lives = |&pid: &Pid| proc::stat(pid).expect("readable").is_some_and(Stat::is_alive);
    assert!(pids.iter().all(lives));
    harness.kill().expect("it is our child");
    harness.wait().expect("it is our child");
    eventually("the kernel kills them", || !pids.iter().any(lives));
}
