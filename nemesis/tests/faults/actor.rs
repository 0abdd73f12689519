//! Tests of the nemesis in simulated time. The tests check when the nemesis injects and heals faults, what it records,
//! and in which state it leaves the cluster.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use evidence::history::{FaultPhase, NodeId, Outcome, Source};
use nemesis::actor::{self, FaultRecord, NemesisError, NemesisStop, TimeSource, WaitEnd};
use nemesis::faults::Params;
use nemesis::schedule::trigger::Trigger;
use nemesis::schedule::{Schedule, Step};
use nemesis::target::Target;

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

/// Parses steps in the format `at duration fault target`. Both times are in milliseconds.
fn schedule(steps: &[&str]) -> Schedule {
    let steps = steps.iter().map(|line| {
        let words = line.split(' ').collect::<Vec<_>>();
        let [at, duration, fault, target] = words[..] else { panic!("four words: {line}") };
        let target = target.parse::<Target>().expect("a target");
        Step {
            at_ms: at.parse().expect("a number"),
            duration_ms: duration.parse().expect("a number"),
            fault: fault.to_owned(),
            params: Params::default(),
            trigger: target.needs_leader().then_some(Trigger::LEADER_KNOWN),
            target,
            until: None,
        }
    });
    steps.collect::<Vec<_>>().into()
}

struct RunResult {
    result: Result<Vec<String>, NemesisError>,
    /// One line for each record: `2000 inject kill n1 installed`.
    lines: Vec<String>,
    records: Vec<FaultRecord>,
}

fn run(cluster: &mut TestCluster, steps: &[&str], stop_at_ms: u64) -> RunResult {
    run_schedule(cluster, &schedule(steps), stop_at_ms, Duration::MAX)
}

/// Runs the steps with a time limit.
fn run_within(cluster: &mut TestCluster, steps: &[&str], limit_ms: u64) -> RunResult {
    run_schedule(cluster, &schedule(steps), NEVER, Duration::from_millis(limit_ms))
}

/// Runs a schedule in the JSON format of a plan. The steps of the schedule may contain conditions.
fn run_plan(cluster: &mut TestCluster, json: &str) -> RunResult {
    run_schedule(cluster, &serde_json::from_str(json).expect("a schedule"), NEVER, Duration::MAX)
}

fn run_schedule(
    cluster: &mut TestCluster,
    schedule: &Schedule,
    stop_at_ms: u64,
    time_limit: Duration,
) -> RunResult {
    let pace = SimulatedPace {
        now: Mutex::new(Duration::from_secs(77)),
        stop_at: Duration::from_millis(77_000 + stop_at_ms),
    };
    let (mut lines, mut records) = (Vec::new(), Vec::new());
    let result = actor::run(&pace, schedule, time_limit, None, cluster, 7, &mut |record| {
        let at = pace.now().as_millis() - 77_000;
        let phase = match record.phase {
            FaultPhase::Inject => "inject",
            FaultPhase::Heal => "heal",
        };
        let nodes = record.nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join("+");
        let outcome = format!("{:?}", record.receipt.outcome).to_lowercase();
        lines.push(format!("{at} {phase} {} {nodes} {outcome}", record.fault));
        records.push(record);
    });
    RunResult { result, lines, records }
}

const NEVER: u64 = u64::MAX / 2_000_000;

#[test]
fn a_schedule_runs_on_time_and_ends_with_a_heal() {
    let mut cluster = TestCluster::new(3);
    let steps = ["2000 3000 kill leader", "7000 3000 partition n2", "12000 4000 pause n3"];
    let ran = run(&mut cluster, &steps, NEVER);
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
    let ran = run(&mut cluster, &["1000 5000 partition n1", "2000 1000 partition n2"], NEVER);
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
    let steps = ["1000 9000 pause n1", "2000 9000 partition n2", "20000 1000 kill n3"];
    let ran = run(&mut cluster, &steps, 4000);
    ran.result.expect("no error");
    assert_eq!(ran.lines[2], "10000 inject kill  skipped");
    assert_eq!(ran.records[2].receipt.evidence[1].seen, "the run ended before this step was due");
    let healed =
        ran.lines[3..].iter().map(|line| line.split_once(' ').expect("a time").1).collect::<Vec<_>>();
    assert_eq!(
        healed,
        ["heal partition n2 installed", "heal pause n1 installed", "heal heal n1+n2+n3 installed"]
    );
    assert_eq!((cluster.states().as_str(), cluster.cuts().as_str()), ("n1 up, n2 up, n3 up", ""));
}

#[test]
fn a_step_waits_for_a_leader_and_delays_later_steps() {
    let mut cluster = TestCluster::new(2);
    // The nemesis asks for the leader once when the schedule begins, and then every 20 ms while a step waits.
    cluster.leader_after_polls.set(Some((11, NodeId(2))));
    let ran = run(&mut cluster, &["1000 2000 pause leader", "4000 2000 pause n1"], NEVER);
    assert_eq!(
        ran.lines[..4],
        [
            "1200 inject pause n2 installed",
            "3200 heal pause n2 installed",
            "4200 inject pause n1 installed",
            "6200 heal pause n1 installed",
        ]
    );
}

#[test]
fn without_a_leader_the_step_is_skipped_with_the_reason() {
    let mut cluster = TestCluster::new(2);
    cluster.leader.set(None);
    let ran = run(&mut cluster, &["1000 2000 pause leader", "2000 2000 pause n1"], NEVER);
    assert_eq!(ran.lines[..2], ["4000 inject pause  skipped", "5000 inject pause n1 installed"]);
    assert_eq!(ran.records[0].receipt.evidence[1].seen, "did not hold within 3000 ms: a leader is known");
}

#[test]
fn a_step_lasts_until_its_condition_holds_and_delays_later_steps() {
    let mut cluster = TestCluster::new(2);
    // Each of the two nodes acknowledges one operation per poll, so the condition holds at the tenth poll. The nemesis
    // polls every 20 ms, beginning at the end of the duration of the step.
    let ran = run_plan(
        &mut cluster,
        r#"{"steps":[
            {"at_ms":1000,"duration_ms":500,"fault":"pause","target":"n1",
             "until":{"when":{"acknowledged":{"operations":20}},"within_ms":5000}},
            {"at_ms":2000,"duration_ms":100,"fault":"kill","target":"step-1",
             "trigger":{"when":{"all":[{"healed":1},{"serves":"step-1"}]},"within_ms":1000}}]}"#,
    );
    ran.result.expect("no error");
    assert_eq!(
        ran.lines[..4],
        [
            "1000 inject pause n1 installed",
            "1680 heal pause n1 installed",
            // This step begins 500 ms after the end of the first step, as planned.
            "2180 inject kill n1 installed",
            "2280 heal kill n1 installed",
        ]
    );
    let seen = |record: usize, nth: usize| ran.records[record].receipt.evidence[nth].seen.as_str();
    assert_eq!(seen(1, 0), "20 operations acknowledged since the step began, after 180 ms");
    assert_eq!(seen(2, 1), "step 1 is healed and step-1 serves clients, after 0 ms");
}

#[test]
fn a_condition_that_never_holds_ends_at_its_limit() {
    let mut cluster = TestCluster::new(2);
    let ran = run_plan(
        &mut cluster,
        r#"{"steps":[
            {"at_ms":1000,"duration_ms":500,"fault":"pause","target":"n1",
             "until":{"when":{"leader-elected":{"times":1}},"within_ms":300}},
            {"at_ms":1200,"duration_ms":100,"fault":"partition","target":"n2"},
            {"at_ms":2000,"duration_ms":100,"fault":"kill","target":"n1",
             "trigger":{"when":{"traced":{"event":"snapshot","times":1}},"within_ms":200,"otherwise":"go-on"}},
            {"at_ms":2200,"duration_ms":100,"fault":"kill","target":"n2",
             "trigger":{"when":{"traced":{"event":"snapshot","times":1}},"within_ms":200}}]}"#,
    );
    assert_eq!(
        ran.lines[..7],
        [
            "1000 inject pause n1 installed",
            "1200 inject partition n2 installed",
            "1300 heal partition n2 installed",
            "1800 heal pause n1 installed",
            "2500 inject kill n1 installed",
            "2600 heal kill n1 installed",
            "2900 inject kill  skipped",
        ]
    );
    let until = &ran.records[3].receipt.evidence[0];
    assert_eq!(until.seen, "did not hold within 300 ms: 1 leader elected since the step began");
}

#[test]
fn a_plan_with_an_impossible_condition_is_refused_before_any_fault() {
    let refused = |step: &str| {
        let json = format!(
            r#"{{"steps":[{{"at_ms":0,"duration_ms":1,"fault":"kill","target":"n1"}},
                {{"at_ms":9,"duration_ms":1,"fault":"pause",{step}}}]}}"#
        );
        let ran = run_plan(&mut TestCluster::new(1), &json);
        assert!(ran.records.is_empty());
        ran.result.expect_err("refused").to_string()
    };
    assert_eq!(
        refused(r#""target":"step-2""#),
        "the step of pause at 9 ms: target `step-2` does not refer to an earlier step"
    );
    let waits = r#""target":"n1","trigger":{"when":{"in-force":2},"within_ms":1}"#;
    assert!(refused(waits).contains("refers to step 2, which has not begun by then"));
}

#[test]
fn other_faults_heal_on_time_while_a_fault_waits_for_a_leader() {
    let mut cluster = TestCluster::new(3);
    cluster.leader.set(None);
    let ran = run(&mut cluster, &["1000 1500 pause n3", "2000 2000 kill leader"], NEVER);
    assert_eq!(ran.lines[1..3], ["2500 heal pause n3 installed", "5000 inject kill  skipped"]);
}

#[test]
fn a_fault_on_a_node_that_is_down_is_retried_until_it_is_up() {
    let mut cluster = TestCluster::new(2);
    let ran = run(&mut cluster, &["1000 2000 kill n1", "2000 2000 pause n1", "6000 1000 kill n2"], NEVER);
    assert_eq!(
        ran.lines[..6],
        [
            "1000 inject kill n1 installed",
            "3000 heal kill n1 installed",
            "3000 inject pause n1 installed",
            "5000 heal pause n1 installed",
            "7000 inject kill n2 installed",
            "8000 heal kill n2 installed",
        ]
    );
    let late = ran.records[2].receipt.evidence.last().expect("it records the reason for the delay");
    assert_eq!(
        (late.label().as_str(), late.seen.as_str()),
        ("nemesis", "retried for 1000 ms: n1 already down")
    );
}

#[test]
fn a_fault_whose_node_stays_down_is_skipped_with_the_reason() {
    let mut cluster = TestCluster::new(2);
    let ran = run(&mut cluster, &["1000 9000 kill n1", "2000 1000 pause n1", "4000 1000 pause n2"], NEVER);
    assert_eq!(ran.lines[1..3], ["3000 inject pause n1 skipped", "5000 inject pause n2 installed"]);
    assert!(ran.records[1].receipt.evidence.iter().any(|evidence| evidence.seen == "already down"));
}

#[test]
fn a_fault_without_effect_is_recorded_as_indeterminate_and_healed() {
    let mut cluster = TestCluster::new(3).with(Flaw::CutIgnored);
    let ran = run(&mut cluster, &["1000 2000 partition n1"], NEVER);
    ran.result.expect("a fault without effect is not an error of harness");
    assert_eq!(ran.lines[0], "1000 inject partition n1 indeterminate");
    assert_eq!(cluster.cuts(), "");
}

#[test]
fn a_node_that_dies_first_makes_the_fault_indeterminate_and_is_started_again() {
    let mut cluster = TestCluster::new(2).with(Flaw::KillTooLate);
    let ran = run(&mut cluster, &["1000 2000 kill n1", "5000 2000 kill n2"], NEVER);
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
    let ran = run(&mut cluster, &["500 9000 partition n1", "1000 2000 kill n1", "5000 2000 pause n2"], NEVER);
    let error = ran.result.expect_err("EPERM");
    assert!(error.to_string().starts_with("failed to inject kill: failed to kill n1: "), "{error}");
    assert_eq!(ran.lines[1], "1000 inject kill n1 indeterminate");
    assert_eq!(ran.lines.last().expect("a final heal"), "1000 heal heal n1+n2 installed");
    assert_eq!((cluster.states().as_str(), cluster.cuts().as_str()), ("n1 up, n2 up", ""));
}

#[test]
fn an_unknown_fault_is_refused_before_any_injection() {
    let mut cluster = TestCluster::new(1);
    let ran = run(&mut cluster, &["0 1000 kill n1", "2000 1000 pauze n1"], NEVER);
    let error = ran.result.expect_err("no such fault");
    assert_eq!(
        error.to_string(),
        "there is no fault `pauze`, did you mean `pause`? (`harness list faults` shows all)"
    );
    assert!(ran.records.is_empty());
}

#[test]
fn without_a_switch_process_faults_work_and_partitions_are_errors() {
    let mut cluster = TestCluster::new(2);
    cluster.has_switch = false;
    let ran = run(&mut cluster, &["0 1000 pause n1", "2000 1000 partition n1"], NEVER);
    assert!(ran.result.expect_err("no switch").to_string().contains("run `harness doctor`"));
    assert_eq!(ran.lines[0], "0 inject pause n1 installed");
}

#[test]
fn the_same_seed_targets_the_same_nodes_if_other_steps_are_omitted() {
    let hit = |steps: &[&str]| {
        let ran = run(&mut TestCluster::new(5), steps, NEVER);
        let last = ran.records.iter().rfind(|record| record.phase == FaultPhase::Inject);
        last.expect("a fault was injected").nodes.clone()
    };
    let both = hit(&["1000 1000 pause minority", "3000 1000 pause minority"]);
    assert_eq!(both, hit(&["3000 1000 pause minority"]));
}

#[test]
fn a_stop_request_ends_a_long_wait_at_once() {
    let stop = Arc::new(NemesisStop::default());
    let nemesis = thread::spawn({
        let stop = Arc::clone(&stop);
        move || {
            let mut cluster = TestCluster::new(1);
            let mut records = Vec::new();
            let steps = schedule(&["3600000 1000 kill n1"]);
            let result = actor::run(
                &actor::RealTime::new(&stop),
                &steps,
                Duration::MAX,
                None,
                &mut cluster,
                7,
                &mut |record| records.push(record),
            );
            (result, records)
        }
    });
    stop.request();
    eventually("the end of a wait for an hour", || nemesis.is_finished());
    let (result, records) = nemesis.join().expect("the nemesis does not panic");
    result.expect("no error");
    assert_eq!(records.len(), 2, "the skipped step and the final heal");
    assert_eq!(records[0].receipt.outcome, Outcome::Skipped);
}

#[test]
fn other_steps_begin_and_end_at_their_time_while_a_removal_is_pending() {
    let mut cluster = TestCluster::new(5).with(Flaw::MembersFixed);
    let steps =
        ["1000 3000 partition n1", "1500 5000 remove-member n3", "2000 1000 kill n2", "5000 500 pause n4"];
    let ran = run(&mut cluster, &steps, NEVER);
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
            // The duration of the step `remove-member` is over. So the fault stops waiting for the removal, and the
            // nemesis heals the fault.
            "6500 inject remove-member n3 indeterminate",
            "6500 heal remove-member n3 installed",
        ]
    );
    let began = Duration::from_millis(5000);
    assert_eq!(ran.records[6].took, began, "the request was sent at 1500 ms");
}

#[test]
fn a_slow_heal_delays_no_other_step() {
    let mut cluster = TestCluster::new(5);
    cluster.catches_up_after = 40;
    let steps = ["1000 1000 remove-member n3", "2500 500 pause n4", "2600 2000 remove-member n3"];
    let ran = run(&mut cluster, &steps, NEVER);
    assert_eq!(
        ran.lines[1..6],
        [
            "2500 inject pause n4 installed",
            "3000 heal pause n4 installed",
            "4100 heal remove-member n3 installed",
            // The second removal waits for the heal of the first removal. Otherwise this heal would undo the second
            // removal.
            "4150 inject remove-member n3 installed",
            "6200 heal remove-member n3 installed",
        ]
    );
}

#[test]
fn a_removal_waits_for_the_slow_heal_of_the_previous_one() {
    let mut cluster = TestCluster::new(3);
    cluster.catches_up_after = 40;
    let steps = ["1000 500 remove-member n1", "1600 500 remove-member n2", "2200 500 remove-member n3"];
    let ran = run(&mut cluster, &steps, NEVER);
    assert_eq!(
        ran.lines[..5],
        [
            "1050 inject remove-member n1 installed",
            "3600 heal remove-member n1 installed",
            "3650 inject remove-member n2 installed",
            "4200 heal remove-member n2 installed",
            "4250 inject remove-member n3 installed"
        ]
    );
}

#[test]
fn a_fault_is_recorded_with_the_time_at_which_it_took_effect() {
    let mut cluster = TestCluster::new(2);
    // The fault checks every 5 ms whether the node has died at its failpoint.
    cluster.reaches_point_after = 140;
    let ran = run(&mut cluster, &["1000 3000 crash-at n2"], NEVER);
    assert_eq!(ran.lines[0], "1700 inject crash-at n2 installed");
    assert_eq!(ran.records[0].took, Duration::ZERO, "the node has just died");
    assert_eq!(ran.lines[1], "4000 heal crash-at n2 installed");
}

/// If the partition did not wait for the crash at the failpoint, the partition could prevent the crash. A partitioned
/// node writes nothing, so it may never reach its failpoint.
#[test]
fn a_step_with_the_targets_of_another_step_waits_for_its_injection() {
    let mut cluster = TestCluster::new(2);
    cluster.reaches_point_after = 140;
    let ran = run(&mut cluster, &["1000 3000 crash-at n2", "1100 1000 partition step-1"], NEVER);
    assert_eq!(ran.lines[..2], ["1700 inject crash-at n2 installed", "1700 inject partition n2 installed"]);
}

#[test]
fn at_the_time_limit_everything_is_healed_and_shortened_steps_are_reported() {
    let mut cluster = TestCluster::new(3);
    let ran = run_within(&mut cluster, &["1000 25000 pause n1", "9000 1000 kill n2"], 5000);
    assert_eq!(
        ran.lines,
        [
            "1000 inject pause n1 installed",
            "5000 inject kill  skipped",
            "5000 heal pause n1 installed",
            "5000 heal heal n1+n2+n3 installed",
        ]
    );
    let cut_short = ran.result.expect("no error");
    assert_eq!(cut_short, ["step 2 (kill) did not begin", "step 1 (pause) was healed 21.0 s before its end"]);
    assert_eq!(ran.records[2].receipt.evidence[0].seen, "healed at the time limit, 21.0 s before its end");
    assert_eq!(cluster.states(), "n1 up, n2 up, n3 up");
}

#[test]
fn triggers_and_end_conditions_stop_at_the_time_limit() {
    let waits = r#"{"steps":[
        {"at_ms":1000,"duration_ms":500,"fault":"pause","target":"n1",
         "until":{"when":{"leader-elected":{"times":1}},"within_ms":90000}},
        {"at_ms":2000,"duration_ms":100,"fault":"kill","target":"n2",
         "trigger":{"when":{"leader-elected":{"times":1}},"within_ms":90000}}]}"#;
    let schedule = serde_json::from_str(waits).expect("a schedule");
    let ran = run_schedule(&mut TestCluster::new(3), &schedule, NEVER, Duration::from_secs(6));
    assert_eq!(ran.lines[1..3], ["6000 inject kill  skipped", "6000 heal pause n1 installed"]);
    assert_eq!(ran.result.expect("no error").len(), 2);
}

#[test]
fn late_steps_are_shortened_to_fit_into_the_time_limit() {
    let mut cluster = TestCluster::new(2);
    // The nemesis asks for the leader once when the schedule begins, and then every 20 ms while a step waits.
    cluster.leader_after_polls.set(Some((71, NodeId(2))));
    let ran = run_within(&mut cluster, &["1000 2000 pause leader", "4000 2000 pause n1"], 6500);
    assert_eq!(
        ran.lines[..4],
        [
            "2400 inject pause n2 installed",
            // The schedule ends 500 ms before the time limit, so each step may end up to 500 ms late.
            "3500 heal pause n2 installed",
            "4500 inject pause n1 installed",
            "6500 heal pause n1 installed",
        ]
    );
    assert!(ran.result.expect("no error").is_empty(), "nothing was cut short");
}

#[test]
fn roles_keep_their_nodes_and_only_the_named_links_are_cut() {
    let plan = r#"{"roles": {"a": "n2", "b": "one", "c": "one"}, "steps": [
        {"at_ms": 0, "duration_ms": 10, "fault": "partition", "target": "@a->@b"},
        {"at_ms": 20, "duration_ms": 10, "fault": "partition", "target": "@b<->@c"}]}"#;
    let records = run_plan(&mut TestCluster::new(3), plan).records;
    let cut =
        |nth: usize| records[nth].effect.cut.iter().map(|(from, to)| (from.0, to.0)).collect::<Vec<_>>();
    assert!(cut(0) == [(2, 1)] || cut(0) == [(2, 3)], "{:?}", cut(0));
    assert_eq!(cut(2), [(1, 3), (3, 1)]);
    for (valid, invalid, message) in [
        ("@c", "@d", "there is no role `d`"),
        ("n2", "@b", "roles.a: `@b` cannot define a role"),
        ("@a", "step-2", "does not refer to an earlier step"),
        ("partition", "kill", "names links"),
    ] {
        let schedule: Schedule = serde_json::from_str(&plan.replace(valid, invalid)).expect("a schedule");
        let error = schedule.check(3).expect_err(invalid).to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn a_step_can_target_the_nodes_of_a_delay_during_its_ramp() {
    let plan = r#"{"steps": [
        {"at_ms": 0, "duration_ms": 900, "fault": "delay", "target": "n2", "params": {"ramp_ms": 500}},
        {"at_ms": 100, "duration_ms": 50, "fault": "partition", "target": "step-1"}]}"#;
    assert_eq!(run_plan(&mut TestCluster::new(3), plan).lines[0], "100 inject partition n2 installed");
}

/// The checkers read the last item. If it were the wait, a link that stays cut would not excuse an outage.
#[test]
fn an_expired_wait_does_not_hide_the_reason_for_an_outcome() {
    let plan = r#"{"waits": [{"at_ms": 50, "when": "old-leader-asked", "within_ms": 10}], "steps": [
        {"at_ms": 0, "duration_ms": 90000, "fault": "kill", "target": "n2"},
        {"at_ms": 100, "duration_ms": 50, "fault": "pause", "target": "n2"}]}"#;
    let receipt = run_plan(&mut TestCluster::new(3), plan).records.remove(1).receipt;
    let sources = Vec::from_iter(receipt.evidence.iter().map(|seen| seen.source));
    assert_eq!(receipt.outcome, Outcome::Skipped);
    assert!(sources.contains(&Source::Expired) && sources.last() != Some(&Source::Expired), "{sources:?}");
}
