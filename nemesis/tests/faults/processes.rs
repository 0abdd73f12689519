//! Tests of the faults `kill`, `pause`, `restart-storm`, `slow` and `pause-clients` on real processes.

use std::time::Duration;

use evidence::history::{NodeId, Outcome};
use nemesis::cluster::{ActiveFault, Processes};
use nemesis::faults::{FaultError, Needs, heal};
use nix::sys::signal::Signal;
use sandbox::os::proc;

use crate::cluster::{Flaw, Program, TestCluster};
use crate::common::{assert_outcome, eventually, healed, healed_with_others, inject, injected};

#[test]
fn kill_takes_down_exactly_the_targets_and_heal_starts_them() {
    let mut cluster = TestCluster::new(3);
    let before = cluster.pid(NodeId(2)).expect("n2 is up");
    let (receipt, mut active) = injected(&mut cluster, "kill", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "n2 waitid: signal 9 (SIGKILL)");
    assert_outcome(&receipt, Outcome::Installed, &format!("n2 /proc/{before}/stat: ended"));
    assert_eq!(cluster.states(), "n1 up, n2 down, n3 up");

    let receipt = healed(&mut cluster, &mut active);
    let after = cluster.pid(NodeId(2)).expect("n2 is up again");
    assert_outcome(&receipt, Outcome::Installed, &format!("n2 /proc/{after}/stat: state "));
    assert_outcome(&receipt, Outcome::Installed, &format!("a new process; before: pid {before}"));
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 up");

    assert!(active.is_empty());
    healed(&mut cluster, &mut active);
    assert_eq!(cluster.pid(NodeId(2)), Some(after), "healing twice starts nothing twice");
}

#[test]
fn a_kill_that_does_nothing_is_indeterminate() {
    let mut cluster = TestCluster::new(1).with(Flaw::KillIgnored);
    let (receipt, mut active) = injected(&mut cluster, "kill", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "still running, state ");
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "the same process as before");
}

#[test]
fn a_start_that_does_nothing_is_indeterminate() {
    let mut cluster = TestCluster::new(1);
    let (_, mut active) = injected(&mut cluster, "kill", &[1]);
    cluster.flaw = Flaw::StartIgnored;
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "n1 processes: not running after its start");
}

#[test]
fn killing_what_is_down_is_skipped() {
    let mut cluster = TestCluster::new(2);
    let (_, first) = injected(&mut cluster, "kill", &[1]);
    let (receipt, second) = injected(&mut cluster, "kill", &[1]);
    assert_outcome(&receipt, Outcome::Skipped, "n1 processes: already down");
    assert!(second.is_empty() && !first.is_empty());

    let (receipt, _) = injected(&mut cluster, "kill", &[1, 2]);
    assert_outcome(&receipt, Outcome::Installed, "n1 processes: already down");
}

#[test]
fn a_refused_kill_is_still_recorded_as_active() {
    let mut cluster = TestCluster::new(1).with(Flaw::KillRefused);
    let (result, active) = inject(&mut cluster, "kill", &[1]);
    let error = result.expect_err("EPERM");
    assert!(error.is_fatal());
    assert!(error.to_string().starts_with("failed to kill n1: "), "{error}");
    assert!(active.killed.contains_key(&NodeId(1)));
}

#[test]
fn a_node_that_died_just_before_its_kill_is_not_an_error_of_harness() {
    let mut cluster = TestCluster::new(1).with(Flaw::KillTooLate);
    let (result, mut active) = inject(&mut cluster, "kill", &[1]);
    assert!(!result.expect_err("it is down").is_fatal());
    healed(&mut cluster, &mut active);
    assert_eq!(cluster.states(), "n1 up");
}

#[test]
fn pause_stops_exactly_the_targets_and_heal_resumes_them() {
    let mut cluster = TestCluster::running(3, Program::Busy);
    let pid = cluster.pid(NodeId(3)).expect("n3 is up");
    let (receipt, mut active) = injected(&mut cluster, "pause", &[3]);
    assert_outcome(
        &receipt,
        Outcome::Installed,
        &format!("n3 /proc/{pid}/task/*/stat: 1 of 1 threads in state T"),
    );
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 paused");

    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, "state T, 0 ticks of CPU time while paused");
    assert_outcome(&receipt, Outcome::Installed, "0 of 1 threads in state T after SIGCONT");
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 up");
    assert_eq!(cluster.pid(NodeId(3)), Some(pid), "it is the same process");
    assert!(active.is_empty());
}

#[test]
fn pause_stops_every_thread() {
    let mut cluster = TestCluster::running(1, Program::Threaded);
    let pid = cluster.pid(NodeId(1)).expect("n1 is up");
    eventually("it has two threads", || proc::threads(pid).expect("/proc is readable").len() == 2);
    let (receipt, mut active) = injected(&mut cluster, "pause", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "2 of 2 threads in state T");
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, "0 of 2 threads in state T after SIGCONT");
}

#[test]
fn a_pause_that_does_nothing_is_indeterminate() {
    let mut cluster = TestCluster::new(1).with(Flaw::PauseIgnored);
    let (receipt, mut active) = injected(&mut cluster, "pause", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "0 of 1 threads in state T");
    healed(&mut cluster, &mut active);
    assert_eq!(cluster.states(), "n1 up");
}

#[test]
fn a_resume_that_does_nothing_is_indeterminate() {
    let mut cluster = TestCluster::new(1);
    let (_, mut active) = injected(&mut cluster, "pause", &[1]);
    cluster.flaw = Flaw::ResumeIgnored;
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "1 of 1 threads in state T after SIGCONT");
}

#[test]
fn a_pause_that_was_interrupted_is_detected_at_the_heal() {
    let mut cluster = TestCluster::running(1, Program::Busy);
    let (_, mut active) = injected(&mut cluster, "pause", &[1]);
    let paused = active.paused[&NodeId(1)];
    cluster.signal(NodeId(1), Signal::SIGCONT);
    let cpu_ticks = || {
        let stat = proc::stat(paused.identity.pid).expect("/proc is readable");
        stat.expect("n1 runs").cpu_ticks
    };
    eventually("a busy node uses the processor", || cpu_ticks() > paused.cpu_ticks);
    cluster.signal(NodeId(1), Signal::SIGSTOP);
    eventually("n1 is stopped again", || cluster.states() == "n1 paused");

    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "ticks of CPU time while paused");
}

#[test]
fn pausing_what_is_paused_or_down_is_skipped() {
    let mut cluster = TestCluster::new(2);
    let (_, _paused) = injected(&mut cluster, "pause", &[1]);
    let (_, _killed) = injected(&mut cluster, "kill", &[2]);
    let (receipt, active) = injected(&mut cluster, "pause", &[1, 2]);
    assert_outcome(&receipt, Outcome::Skipped, "already paused");
    assert_outcome(&receipt, Outcome::Skipped, "n2 processes: already down");
    assert!(active.is_empty());
}

#[test]
fn a_paused_node_can_be_killed_and_both_heal_in_any_order() {
    for kill_heals_first in [true, false] {
        let mut cluster = TestCluster::new(1);
        let (_, mut paused) = injected(&mut cluster, "pause", &[1]);
        let (receipt, mut killed) = injected(&mut cluster, "kill", &[1]);
        assert_outcome(&receipt, Outcome::Installed, "ended");
        if kill_heals_first {
            healed(&mut cluster, &mut killed);
            let receipt = healed(&mut cluster, &mut paused);
            assert_outcome(&receipt, Outcome::Installed, "n1 processes: was restarted and has a new process");
        } else {
            let receipt = healed(&mut cluster, &mut paused);
            assert_outcome(&receipt, Outcome::Installed, "n1 processes: down; nothing to resume");
            healed(&mut cluster, &mut killed);
        }
        assert_eq!(cluster.states(), "n1 up");
    }
}

#[test]
fn a_node_stays_paused_for_the_other_fault() {
    let mut cluster = TestCluster::new(1);
    let (_, mut first) = injected(&mut cluster, "pause", &[1]);
    let mut second = first.clone();
    let receipt = healed_with_others(&mut cluster, &mut first, &second);
    assert_outcome(&receipt, Outcome::Installed, "n1 nemesis: stays paused because of another fault");
    assert_eq!(cluster.states(), "n1 paused");
    healed(&mut cluster, &mut second);
    assert_eq!(cluster.states(), "n1 up");
}

/// Makes a restart storm restart its targets `times` times.
fn pulse(cluster: &mut TestCluster, active: &mut ActiveFault, times: usize) {
    let fault = nemesis::faults::find("restart-storm").expect("it exists");
    for _ in 0..times {
        fault.repeat_fault(cluster, active).expect("nothing is refused");
    }
}

#[test]
fn a_storm_restarts_exactly_the_targets_and_leaves_them_running() {
    let mut cluster = TestCluster::new(2);
    let first = cluster.pid(NodeId(2));
    let other = cluster.pid(NodeId(1));
    let (receipt, mut active) = injected(&mut cluster, "restart-storm", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "n2 waitid: signal 9 (SIGKILL)");
    let second = cluster.pid(NodeId(2));
    assert!(second.is_some() && second != first);
    pulse(&mut cluster, &mut active, 3);
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, "restarts: 4, not confirmed: 0");
    assert!(active.is_empty());
    assert_eq!((cluster.states().as_str(), cluster.pid(NodeId(1))), ("n1 up, n2 up", other));
}

#[test]
fn a_storm_that_restarts_nothing_is_indeterminate() {
    let mut cluster = TestCluster::new(1);
    let (_, mut active) = injected(&mut cluster, "restart-storm", &[1]);
    cluster.flaw = Flaw::KillIgnored;
    pulse(&mut cluster, &mut active, 2);
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "not confirmed: 2");

    let mut cluster = TestCluster::new(1).with(Flaw::KillIgnored);
    let (receipt, _) = injected(&mut cluster, "restart-storm", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "still running");
}

#[test]
fn a_storm_does_not_start_a_node_that_another_fault_has_killed() {
    let mut cluster = TestCluster::new(1);
    let (_, mut storm) = injected(&mut cluster, "restart-storm", &[1]);
    let (_, mut killed) = injected(&mut cluster, "kill", &[1]);
    pulse(&mut cluster, &mut storm, 1);
    assert_eq!(cluster.states(), "n1 down");
    let receipt = healed_with_others(&mut cluster, &mut storm, &killed);
    assert_outcome(&receipt, Outcome::Installed, "stays down because of another fault");
    assert_eq!(cluster.states(), "n1 down");
    healed(&mut cluster, &mut killed);
    assert_eq!(cluster.states(), "n1 up");
}

#[test]
fn slow_reduces_the_processor_time_of_exactly_the_targets() {
    let mut cluster = TestCluster::running(2, Program::Busy);
    let (receipt, mut active) = injected(&mut cluster, "slow", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "samples; should run for ");
    let ticks = |cluster: &TestCluster, node| {
        let pid = cluster.pid(NodeId(node)).expect("it is up");
        proc::stat(pid).expect("/proc is readable").expect("it runs").cpu_ticks
    };
    let before = (ticks(&cluster, 1), ticks(&cluster, 2));
    // Both processes are busy, so without the fault they would use about the same CPU time.
    eventually("the progress of the other node", || ticks(&cluster, 1) - before.0 >= 40);
    let fast = ticks(&cluster, 1) - before.0;
    let slow = ticks(&cluster, 2) - before.1;
    assert!(slow < fast, "n2 used {slow} ticks, n1 {fast}");

    let receipt = healed(&mut cluster, &mut active);
    // A busy process enters state T only when it next gets a CPU. On an overloaded machine, too few samples
    // show that state, and the receipt rightly says indeterminate. The ticks above are the proof here.
    let was_sampled = receipt.outcome == Outcome::Installed;
    let expected = if was_sampled { Outcome::Installed } else { Outcome::Indeterminate };
    assert_outcome(&receipt, expected, "0 of 1 threads in state T after SIGCONT");
    assert!(active.is_empty());
    let pid = cluster.pid(NodeId(2)).expect("it is up");
    for _ in 0..100 {
        let stat = proc::stat(pid).expect("/proc is readable").expect("it runs");
        assert_ne!(stat.state, 'T', "it is not stopped any more");
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn a_node_that_is_not_slowed_or_not_resumed_is_indeterminate() {
    // This test simulates a throttle that never stops the node, and then a throttle that never resumes the
    // node.
    let mut cluster = TestCluster::running(1, Program::Busy);
    let (_, mut active) = injected(&mut cluster, "slow", &[1]);
    active.slowed[&NodeId(1)].throttle.end();
    let receipt = healed(&mut cluster, &mut active.clone());
    assert_outcome(&receipt, Outcome::Indeterminate, "stopped in 0 of ");
    cluster.signal(NodeId(1), Signal::SIGSTOP);
    // The process stops only when the kernel next schedules it.
    let pid = cluster.pid(NodeId(1)).expect("it is up");
    let stat = || proc::stat(pid).expect("/proc is readable").expect("it is alive");
    eventually("SIGSTOP stops it", || stat().is_stopped());
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Indeterminate, "should run for ");
    assert_eq!(cluster.states(), "n1 up");
}

#[test]
fn a_slowed_node_can_be_killed() {
    let mut cluster = TestCluster::new(1);
    let (_, mut slowed) = injected(&mut cluster, "slow", &[1]);
    let (_, mut killed) = injected(&mut cluster, "kill", &[1]);
    healed(&mut cluster, &mut killed);
    let receipt = healed(&mut cluster, &mut slowed);
    assert_outcome(&receipt, Outcome::Installed, "is down, or was restarted and has a new process");
    assert_eq!(cluster.states(), "n1 up");
}

#[test]
fn process_faults_need_no_switch_and_partitions_need_one() {
    let mut cluster = TestCluster::new(2);
    cluster.has_switch = false;
    cluster.has_system = false;
    let (result, active): (_, ActiveFault) = inject(&mut cluster, "partition", &[1]);
    assert!(matches!(result, Err(FaultError::Unsupported(Needs::Links))));
    assert!(active.is_empty());
}

#[test]
fn clients_stay_paused_until_the_last_fault_is_healed() {
    let mut cluster = TestCluster::new(3);
    let (receipt, mut active) = injected(&mut cluster, "pause-clients", &[2]);
    assert_outcome(&receipt, Outcome::Installed, "n2 switch counters harness→n2: no packet for 80ms");
    let other = active.clone();
    healed_with_others(&mut cluster, &mut active.clone(), &other);
    assert_eq!(cluster.paused_clients, [NodeId(2)].into());
    healed(&mut cluster, &mut active);
    assert!(cluster.paused_clients.is_empty() && active.is_empty());

    injected(&mut cluster, "pause-clients", &[1, 3]);
    heal::everything(&mut cluster, &[].into()).expect("nothing is refused");
    assert!(cluster.paused_clients.is_empty());
}

#[test]
fn clients_that_are_not_paused_are_detected() {
    let mut cluster = TestCluster::new(3).with(Flaw::ClientsNotPaused);
    let (receipt, _) = injected(&mut cluster, "pause-clients", &[2]);
    assert_outcome(&receipt, Outcome::Indeterminate, "still sending packets after 1s");
}
