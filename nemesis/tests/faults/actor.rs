//! Tests of the nemesis in simulated time. The tests check when the nemesis injects and heals faults, what it
//! records, and in which state it leaves the cluster.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use evidence::history::script::{FailureCause, ScriptEvent, Step};
use evidence::history::{FaultAction, NodeId, Outcome, Source};
use nemesis::actor::{self, Execution, FaultRecord, NemesisError, NemesisWaker, Record, TimeSource, WaitEnd};
use nemesis::script::Schedule;
use serde_json::json;

use crate::cluster::{Flaw, TestCluster};
use crate::common::eventually;

/// Simulated time, which advances only while the nemesis waits.
struct SimulatedPace {
    now: Mutex<Duration>,
    stop_at: Duration,
}

impl TimeSource for SimulatedPace {
    fn now(&self) -> Duration {
        *self.now.lock().expect("no test panics here")
    }

    fn wait_until(&self, due: Duration) -> WaitEnd {
        self.sleep_until(due);
        if due < self.stop_at { WaitEnd::Due } else { WaitEnd::Stopped }
    }

    fn sleep_until(&self, due: Duration) {
        let mut now = self.now.lock().expect("no test panics here");
        *now = due.max(*now);
    }
}

/// Parses scripts with `|` between them, and `;` between their lines.
fn schedule(text: &str) -> Schedule {
    let roles = json!({"a": "n2", "b": "one", "c": "one"});
    let script =
        |steps: &str| json!({"name": "test", "roles": roles, "steps": steps.split("; ").collect::<Vec<_>>()});
    serde_json::from_value(text.split(" | ").map(script).collect()).expect("a schedule")
}

fn execution(schedule: &Schedule) -> Execution<'_> {
    Execution {
        schedule,
        seed: 7,
        heartbeat_ms: 100,
        timers: nemesis::Timers::usual(1000),
        recovery_ms: 20_000,
        deadline_ms: Some(100_000),
        clients: 5,
        shows_leader: false,
        shows_timeouts: false,
        failover: None,
        step_down_ms: None,
    }
}

struct RunResult {
    result: Result<(), NemesisError>,
    /// One line for each record: `2000 inject kill n1 installed`.
    lines: Vec<String>,
    records: Vec<FaultRecord>,
    /// Each line of the scripts, with the time that it has taken.
    steps: Vec<(Step, Duration)>,
}

impl RunResult {
    /// What a source has added to the receipt of a record.
    fn seen(&self, record: usize, source: Source) -> &str {
        let evidence = &self.records[record].receipt.evidence;
        &evidence.iter().find(|item| item.source == source).unwrap_or_else(|| panic!("{evidence:?}")).seen
    }
}

fn run(cluster: &mut TestCluster, steps: &str, stop_at_ms: u64) -> RunResult {
    let pace = SimulatedPace {
        now: Mutex::new(Duration::from_secs(77)),
        stop_at: Duration::from_millis(77_000 + stop_at_ms),
    };
    let mut lines = Vec::new();
    let mut records = Vec::new();
    let mut ended = Vec::new();
    let result = actor::run(cluster, &pace, execution(&schedule(steps)), &mut |record| {
        let record = match record {
            Record::Fault(record) => *record,
            Record::Script(ScriptEvent::Step(step), took) => return ended.push((*step, took)),
            Record::Script(..) => return,
        };
        let at = pace.now().as_millis() - 77_000;
        let action = match record.action {
            FaultAction::Inject => "inject",
            FaultAction::Heal => "heal",
        };
        let nodes = record.nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join("+");
        let outcome = format!("{:?}", record.receipt.outcome).to_lowercase();
        lines.push(format!("{at} {action} {} {nodes} {outcome}", record.fault));
        records.push(record);
    });
    RunResult { result, lines, records, steps: ended }
}

const NEVER: u64 = u64::MAX / 2_000_000;

#[test]
fn a_schedule_runs_on_time_and_ends_with_a_heal() {
    let mut cluster = TestCluster::new(3);
    let steps = "wait 2s; kill leader; wait 3s; heal 1; wait 2s; partition n2; wait 3s; heal 2; wait 2s; pause n3; wait 4s";
    let ran = run(&mut cluster, steps, NEVER);
    ran.result.expect("no error");
    assert_eq!(
        ran.lines,
        [
            "2000 inject kill n1 installed",
            "5000 heal kill n1 installed",
            "7000 inject partition n2 installed",
            "10000 heal partition n2 installed",
            "12000 inject pause n3 installed",
            "16000 heal pause n3 installed",
            "16000 heal heal n1+n2+n3 installed",
        ]
    );
    assert_eq!(ran.records[0].receipt.evidence[0].label(), "target leader");
    assert_eq!(ran.records[0].receipt.evidence[0].seen, "n1");
    assert_eq!((cluster.states().as_str(), cluster.cuts().as_str()), ("n1 up, n2 up, n3 up", ""));
}

#[test]
fn overlapping_faults_heal_independently() {
    let mut cluster = TestCluster::new(3);
    let ran =
        run(&mut cluster, "wait 1s; partition n1; wait 1s; partition n2; wait 1s; heal 2; wait 3s", NEVER);
    assert_eq!(
        ran.lines,
        [
            "1000 inject partition n1 installed",
            "2000 inject partition n2 installed",
            "3000 heal partition n2 installed",
            "6000 heal partition n1 installed",
            "6000 heal heal n1+n2+n3 installed",
        ]
    );
    let stays = |record: &FaultRecord| record.receipt.evidence.iter().any(|e| e.seen.contains("stays cut"));
    assert!(stays(&ran.records[2]) && !stays(&ran.records[3]));
}

#[test]
fn stopping_heals_active_faults_and_skips_the_remaining_steps() {
    let mut cluster = TestCluster::new(3);
    let steps = "wait 1s; pause n1; wait 1s; partition n2; wait 8s; heal 1; wait 1s; heal 2; wait 9s; kill n3; wait 1s";
    let ran = run(&mut cluster, steps, 4000);
    ran.result.expect("no error");
    assert_eq!(ran.lines[2], "10000 inject kill  skipped");
    assert_eq!(
        ran.records[2].receipt.evidence[1].seen,
        "the run ended before this line of the scenario was due"
    );
    let healed =
        ran.lines[3..].iter().map(|line| line.split_once(' ').expect("a time").1).collect::<Vec<_>>();
    assert_eq!(
        healed,
        ["heal partition n2 installed", "heal pause n1 installed", "heal heal n1+n2+n3 installed"]
    );
    assert_eq!((cluster.states().as_str(), cluster.cuts().as_str()), ("n1 up, n2 up, n3 up", ""));
}

#[test]
fn a_fault_on_a_node_that_is_down_is_retried_until_it_is_up() {
    let mut cluster = TestCluster::new(2);
    let ran = run(
        &mut cluster,
        "wait 1s; kill n1; wait 1s; pause n1; wait 1s; heal 1; wait 1s; heal 2; wait 2s; kill n2; wait 1s",
        NEVER,
    );
    assert_eq!(
        ran.lines[..6],
        [
            "1000 inject kill n1 installed",
            "3000 heal kill n1 installed",
            "3020 inject pause n1 installed",
            "4000 heal pause n1 installed",
            "6000 inject kill n2 installed",
            "7000 heal kill n2 installed",
        ]
    );
    let late = ran.records[2].receipt.evidence.last().expect("it records the reason for the delay");
    assert_eq!(
        (late.label().as_str(), late.seen.as_str()),
        ("nemesis", "retried for 1020 ms: n1 already down")
    );
}

#[test]
fn a_fault_whose_node_stays_down_is_skipped_with_the_reason() {
    let mut cluster = TestCluster::new(2);
    let ran = run(
        &mut cluster,
        "wait 1s; kill n1; wait 1s; pause n1; wait 1s; heal 2; wait 1s; pause n2; wait 1s; heal 3; wait 5s",
        NEVER,
    );
    assert_eq!(ran.lines[1..3], ["3000 inject pause n1 skipped", "4000 inject pause n2 installed"]);
    assert!(ran.records[1].receipt.evidence.iter().any(|evidence| evidence.seen == "already down"));
}

#[test]
fn a_fault_without_effect_is_recorded_as_indeterminate_and_healed() {
    let mut cluster = TestCluster::new(3).with(Flaw::CutIgnored);
    let ran = run(&mut cluster, "wait 1s; partition n1; wait 2s", NEVER);
    ran.result.expect("a fault without effect is not an error of harness");
    assert_eq!(ran.lines[0], "1000 inject partition n1 indeterminate");
    assert_eq!(cluster.cuts(), "");
}

#[test]
fn a_node_that_dies_first_makes_the_fault_indeterminate_and_is_started_again() {
    let mut cluster = TestCluster::new(2).with(Flaw::KillTooLate);
    let ran = run(&mut cluster, "wait 1s; kill n1; wait 2s; heal 1; wait 2s; kill n2; wait 2s", NEVER);
    ran.result.expect("this is not an error of harness");
    assert_eq!(
        ran.lines[..3],
        ["1000 inject kill n1 indeterminate", "1000 heal kill n1 installed", "5000 inject kill n2 installed"]
    );
    assert_eq!(ran.records[0].receipt.evidence[1].seen, "n1 is not running");
}

#[test]
fn an_error_ends_the_schedule_after_a_final_heal() {
    let mut cluster = TestCluster::new(2).with(Flaw::KillRefused);
    let ran = run(
        &mut cluster,
        "wait 0.5s; partition n1; wait 0.5s; kill n1; wait 2s; heal 2; wait 2s; pause n2; wait 2s; heal 3; wait 2.5s",
        NEVER,
    );
    let error = ran.result.expect_err("EPERM");
    assert!(error.to_string().starts_with("failed to inject kill: failed to kill n1: "), "{error}");
    assert_eq!(ran.lines[1], "1000 inject kill n1 indeterminate");
    assert_eq!(ran.lines.last().expect("a final heal"), "1000 heal heal n1+n2 installed");
    assert_eq!((cluster.states().as_str(), cluster.cuts().as_str()), ("n1 up, n2 up", ""));
}

#[test]
fn without_a_switch_process_faults_work_and_partitions_are_errors() {
    let mut cluster = TestCluster::new(2);
    cluster.has_switch = false;
    let ran = run(&mut cluster, "pause n1; wait 1s; heal 1; wait 1s; partition n1; wait 1s", NEVER);
    assert!(ran.result.expect_err("no switch").to_string().contains("run `harness doctor`"));
    assert_eq!(ran.lines[0], "8 inject pause n1 installed");
}

#[test]
fn a_stop_request_ends_a_long_wait_at_once() {
    let stop = Arc::new(NemesisWaker::default());
    let nemesis = thread::spawn({
        let stop = Arc::clone(&stop);
        move || {
            let mut cluster = TestCluster::new(1);
            let mut records = Vec::new();
            let steps = schedule("wait 3600s; kill n1; wait 1s");
            let result =
                actor::run(&mut cluster, &actor::RealTime::new(&stop), execution(&steps), &mut |record| {
                    if let Record::Fault(record) = record {
                        records.push(record);
                    }
                });
            (result, records)
        }
    });
    stop.stop();
    eventually("the end of a wait for an hour", || nemesis.is_finished());
    let (result, records) = nemesis.join().expect("the nemesis does not panic");
    result.expect("no error");
    assert_eq!(records.len(), 2, "the skipped step and the final heal");
    assert_eq!(records[0].receipt.outcome, Outcome::Skipped);
}

#[test]
fn other_steps_begin_and_end_at_their_time_while_a_removal_is_pending() {
    let mut cluster = TestCluster::new(5).with(Flaw::MembersFixed);
    let steps = "wait 1s; partition n1; wait 0.5s; remove-member n3; wait 0.5s; kill n2; wait 1s; heal 3; wait 1s; heal 1; wait 1s; pause n4; wait 0.5s; heal 4; wait 1s";
    let ran = run(&mut cluster, steps, NEVER);
    ran.result.expect("no error");
    assert_eq!(
        ran.lines[..8],
        [
            "1000 inject partition n1 installed",
            "2000 inject kill n2 installed",
            "3000 heal kill n2 installed",
            "4000 heal partition n1 installed",
            "5000 inject pause n4 installed",
            "5500 heal pause n4 installed",
            // The duration of the fault `remove-member` is over. So the fault stops waiting for the removal,
            // and the nemesis heals the fault.
            "6500 inject remove-member n3 indeterminate",
            "6500 heal remove-member n3 installed",
        ]
    );
    let began = Duration::from_millis(5000);
    assert_eq!(ran.records[6].took, began, "the request was sent at 1500 ms");
}

#[test]
fn the_cluster_knows_while_an_injection_or_a_heal_lacks_its_record() {
    let mut cluster = TestCluster::new(5);
    cluster.catches_up_after = 40;
    run(&mut cluster, "remove-member n3; wait 1s; heal 1; wait 5s", NEVER);
    cluster.waiting_tasks.dedup();
    assert_eq!(cluster.waiting_tasks, [true, false, true, false]);
}

#[test]
fn a_slow_heal_delays_no_other_step() {
    let mut cluster = TestCluster::new(5);
    cluster.catches_up_after = 40;
    let steps = "wait 1s; remove-member n3; wait 1s; heal 1; wait 0.5s; pause n4; wait 0.1s; remove-member n3; wait 0.4s; heal 2; wait 1.6s";
    let ran = run(&mut cluster, steps, NEVER);
    assert_eq!(
        ran.lines[1..6],
        [
            "2500 inject pause n4 installed",
            "3000 heal pause n4 installed",
            "4100 heal remove-member n3 installed",
            // The second removal waits for the heal of the first removal. Otherwise this heal would undo the
            // second removal.
            "4150 inject remove-member n3 installed",
            "4700 heal remove-member n3 installed",
        ]
    );
}

#[test]
fn a_fault_is_recorded_with_the_time_at_which_it_took_effect() {
    let mut cluster = TestCluster::new(2);
    // The fault checks every 5 ms whether the node has died at its failpoint.
    cluster.reaches_point_after = 140;
    let ran = run(&mut cluster, "wait 1s; crash-at n2; wait 3s", NEVER);
    assert_eq!(ran.lines[0], "1700 inject crash-at n2 installed");
    assert_eq!(ran.records[0].took, Duration::ZERO, "the node has just died");
    assert_eq!(ran.lines[1], "4000 heal crash-at n2 installed");
}

#[test]
fn a_target_waits_for_a_leader_and_delays_later_steps() {
    let mut cluster = TestCluster::new(2);
    cluster.leader_after_polls.set(Some((10, NodeId(2))));
    let ran = run(&mut cluster, "pause leader; wait 2s; pause n1", NEVER);
    assert_eq!(ran.lines[..2], ["208 inject pause n2 installed", "2208 inject pause n1 installed"]);
}

#[test]
fn without_a_leader_the_fault_is_skipped_with_the_reason() {
    let mut cluster = TestCluster::new(2);
    cluster.leader.set(None);
    let ran = run(&mut cluster, "pause leader; wait 1s; heal; pause n1", NEVER);
    assert_eq!(ran.lines[..2], ["5008 inject pause  skipped", "5008 inject pause n1 installed"]);
    assert_eq!(ran.seen(0, Source::Nemesis), "no leader is known");
}

#[test]
fn a_wait_for_a_counter_ends_when_it_has_risen_or_at_its_limit() {
    let steps = "pause n1; until 20 answers within 5s; heal; until 20 answers by n2 within 5s; kill n1; until leader within 300ms";
    let ran = run(&mut TestCluster::new(2), steps, NEVER);
    assert_eq!(
        ran.lines[1..4],
        ["188 heal pause n1 installed", "568 inject kill n1 installed", "868 heal kill n1 installed"]
    );
    let ends = ran.steps.iter().map(|(step, took)| (step.failure().map(|it| it.cause), took.as_millis()));
    let timed_out = Some(FailureCause::TimedOut);
    assert_eq!(
        ends.collect::<Vec<_>>(),
        [(None, 0), (None, 180), (None, 0), (None, 380), (None, 0), (timed_out, 300)]
    );
}

#[test]
fn a_script_waits_for_a_slow_injection_only_if_it_says_so() {
    for (wait, expected) in [
        ("wait 100ms", "108 inject partition n2 installed"),
        ("until injected within 3s", "708 inject partition n2 installed"),
    ] {
        let mut cluster = TestCluster::new(2);
        cluster.reaches_point_after = 140;
        let ran = run(&mut cluster, &format!("crash-at @a; {wait}; partition @a; wait 1s"), NEVER);
        assert!(ran.lines.contains(&expected.to_owned()), "{:?}", ran.lines);
    }
}

#[test]
fn roles_keep_their_nodes_and_only_the_named_links_are_cut() {
    let records = run(&mut TestCluster::new(3), "partition @a->@b; heal; partition @b<->@c", NEVER).records;
    let cut =
        |nth: usize| records[nth].effect.cut.iter().map(|(from, to)| (from.0, to.0)).collect::<Vec<_>>();
    assert!(cut(0) == [(2, 1)] || cut(0) == [(2, 3)], "{:?}", cut(0));
    assert_eq!(cut(2), [(1, 3), (3, 1)]);
}

#[test]
fn a_script_begins_when_the_slow_heal_of_the_previous_one_has_ended() {
    let mut cluster = TestCluster::new(3);
    cluster.catches_up_after = 40;
    let ran = run(&mut cluster, "remove-member n1; wait 500ms | kill n2", NEVER);
    assert_eq!(ran.lines[1..3], ["2608 heal remove-member n1 installed", "2616 inject kill n2 installed"]);
}

#[test]
fn no_script_begins_after_the_deadline() {
    let ran = run(&mut TestCluster::new(3), "pause n1; wait 101s | kill n2", NEVER);
    assert_eq!(ran.lines[1..3], ["101008 heal pause n1 installed", "101008 inject kill  skipped"]);
}
