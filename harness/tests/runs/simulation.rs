//! Tests the simulation and the kill matrix. Runs of correct Raft must be valid, and planted bugs must be found.
//! `harness test --mode simulated` runs any number of seeds, and the nightly run uses thousands.

use std::collections::BTreeSet;

use checkers::timeline::COUNTERS;
use checkers::{Finding, Verdict};
use harness::plan::{Plan, Planner};
use harness::report::files::judge_run;
use harness::results::evidence::read_evidence;
use harness::results::run_dir::RunDir;
use harness::simulation::{is_same, save_in, simulate, sweep};
use nemesis::faults::FAULTS;
use nemesis::script::{Injection, Step};
use raft_kv::bugs::BUGS;

use crate::common::{Scratch, harness, object, shown};

fn plan(options: &str, seed: u64) -> Plan {
    Planner::from_words(&format!("--mode simulated {options}"))
        .and_then(|planner| planner.plan(seed))
        .expect(options)
}

/// Returns the findings that are not valid.
fn findings(plan: &Plan) -> Vec<Finding> {
    let findings = simulate(plan).expect("the plan is valid").judge();
    findings.into_iter().filter(|finding| finding.verdict() != Verdict::Valid).collect()
}

/// Valid runs are meaningful only if they reach difficult states.
#[apply(case)]
fn correct_raft_is_valid_and_covers_every_counter_of_events() {
    let reached = sweep(0..500, |seed| {
        let recording = simulate(&plan("", seed)).expect("the plan is valid");
        let finding = recording.judge().into_iter().find(|finding| finding.verdict() != Verdict::Valid);
        assert_eq!(finding, None, "seed {seed}");
        checkers::counters(&recording.evidence)
    });
    for counter in
        COUNTERS.iter().filter(|counter| counter.is_live() && !["syncs", "packets"].contains(&counter.name))
    {
        assert!(
            reached.values().any(|counters| counters[counter.name] > 0),
            "{} was never covered",
            counter.name
        );
    }
}

/// The checker `coverage` fails if the fault was not installed or not healed.
#[apply(case)]
fn every_fault_can_be_simulated() {
    for fault in FAULTS.iter().filter(|fault| fault.is_simulated()) {
        let findings = findings(&plan(&format!("--faults {} --time-limit 12 --rate 40", fault.name), 1));
        let is_expected =
            |finding: &Finding| fault.opt_in_reason.is_some() && !finding.summary.contains("installed");
        assert!(findings.iter().all(is_expected), "{}: {findings:?}", fault.name);
    }
}

#[apply(case)]
fn ramps_and_links_are_simulated_and_tcp_parameters_are_refused() {
    let elections = |ramp_ms| {
        let delay = format!("delay:followers->leader:delay_ms=2500:jitter_ms=0:ramp_ms={ramp_ms}");
        let mut plan = plan(&format!("--faults {delay} --nodes 3 --time-limit 12 --rate 10"), 1);
        plan.schedule.0.truncate(1);
        plan.schedule.0[0].steps.push(Step::Wait(5000));
        let files = harness::simulation::simulate_with_files(&plan).expect("a valid plan").files;
        files.iter().map(|(_, text)| text.matches(r#""role":"leader""#).count()).sum::<usize>()
    };
    assert!(elections(0) > elections(3000), "only a sudden delay makes the leader step down");
    for options in ["--faults slow-tcp", "--tcp congestion=reno"] {
        assert!(
            Planner::from_words(&format!("--mode simulated {options}"))
                .and_then(|planner| planner.plan(1))
                .is_err_and(|error| error.message.contains("cannot be simulated"))
        );
    }
}

/// A follower used to start again with each new snapshot of its leader.
#[apply(case)]
fn a_follower_catches_up_although_snapshots_are_faster_than_their_transfer() {
    let options = "--faults kill:follower --workload set --rate 50 --time-limit 10 --snapshot-entries 2 --param snapshot_chunk_bytes=8";
    assert_eq!(
        findings(
            &plan(options, 1)
                .in_environment(Some(harness::plan::Environment { latency_us: 3000, ..Default::default() }))
        ),
        []
    );
}

#[apply(case)]
fn packets_that_arrive_long_after_the_heal_of_a_delay_cause_no_alarm() {
    let is_long = |injection: &Injection| injection.params.to_string().contains("delay_ms=5000");
    let plans = (0..).map(|seed| plan("", seed)).filter(|plan| plan.schedule.injections().any(is_long));
    plans.take(3).for_each(|plan| assert_eq!(findings(&plan), []));
}

/// Lease reads are correct only if clock drift is bounded. Reads that contact a majority (ReadIndex) are correct with
/// any clock drift.
#[apply(case)]
fn only_lease_reads_are_stale_with_skewed_clocks() {
    let checkers = |reads: &str| {
        let options = format!("--reads {reads} --scenario slow-leader-is-cut-off --rate 50");
        let findings = sweep(0..10, |seed| findings(&plan(&options, seed)));
        findings.into_values().flatten().map(|finding| finding.checker).collect::<BTreeSet<_>>()
    };
    assert_eq!(checkers("lease"), ["linearizable".to_owned()].into());
    assert_eq!(checkers("read-index"), [].into());
}

#[apply(case)]
fn events_and_files_give_the_same_findings_and_a_plan_always_gives_the_same_files() {
    let scratch = Scratch::new("simulated-files");
    for (seed, bug) in (0..).zip(&*BUGS) {
        let plan = plan(&format!("--bug {}", bug.name), seed);
        let (recording, run) =
            (simulate(&plan).expect("valid"), save_in(scratch.path(), &plan).expect("writable"));
        let (read, _) = read_evidence(&run).expect("well-formed");
        assert!(read.traces == recording.evidence.traces, "{}", bug.name);
        assert_eq!(judge_run(&run).expect("well-formed").findings, recording.judge(), "{}", bug.name);
        assert!(is_same(&run, &run.read_plan().expect("saved")).expect("readable"), "{}", bug.name);
        assert!(!is_same(&run, &plan.interleaving(1)).expect("readable"), "{}", bug.name);
    }
}

#[apply(case)]
fn a_failure_shrinks_to_a_file_that_fails_again_and_passes_without_the_bug() {
    let failing =
        (1..100).map(|seed| plan("--bug forget-vote", seed)).find(|plan| !findings(plan).is_empty());
    let failing = failing.expect("most seeds restart a node");
    let scratch = Scratch::new("simulated-shrink");
    let run = save_in(scratch.path(), &failing).expect("writable");
    let output = harness(scratch.path(), &["shrink"]).arg(run.path()).output().expect("the harness starts");
    let place = scratch.path().join("shrink").join(run.path().file_name().expect("a name"));
    let text =
        std::fs::read_to_string(place.join("scenario.toml")).unwrap_or_else(|_| panic!("{}", shown(&output)));
    let command = text.lines().next().and_then(|line| line.strip_prefix("# harness ")).expect("a command");
    for (command, is_invalid) in
        [(command.to_owned(), true), (command.replace("--bug forget-vote", ""), false)]
    {
        let words = Vec::from_iter(command.split_whitespace());
        let output =
            harness(scratch.path(), &words).current_dir(&place).output().expect("the harness starts");
        assert_eq!(output.status.code(), Some(is_invalid.into()), "{text}{}", shown(&output));
    }
    let smallest =
        RunDir::open(&scratch.path().join("latest")).and_then(|run| run.read_plan()).expect("a plan");
    assert_eq!(smallest.schedule.injections().count(), 1, "{text}");
}

#[apply(case)]
fn an_option_without_effect_is_refused_or_named() {
    let scratch = Scratch::new("unused-options");
    let options = "--bug forget-vote --faults kill:all --nodes 3 --time-limit 5 --rate 30";
    let run = save_in(scratch.path(), &plan(options, 1)).expect("writable").path().display().to_string();
    let call = |args: &[&str]| harness(scratch.path(), args).output().expect("the harness starts");
    assert_eq!(object(&call(&["replay", &run, "--json"]))["verdict"], "invalid");
    let refused: [&[&str]; 7] = [
        &["replay", &run, "--runs", "5"],
        &["shrink", &run, "--runs", "5"],
        &["test", "--plan", "plan.json", "--nodes", "3"],
        &["test", "--jobs", "3"],
        &["test", "--mode=simulated", "--speed", "2"],
        &["test", "--param", "lease_margin=50"],
        &["suite", "finds", "--night", "2026-12-05"],
    ];
    for output in refused.map(call) {
        assert!(
            output.status.code() == Some(254) && shown(&output).contains("has no effect"),
            "{}",
            shown(&output)
        );
    }
    assert!(
        plan("--faults partitions --nodes 3", 1).left_out.to_text().contains("needs a cluster of at least")
    );
}

#[apply(case)]
fn a_message_storm_ends_the_run_without_a_valid_verdict() {
    let plan = plan("--bug retry-without-backing-up --faults kill:follower", 1);
    let instant = harness::plan::Environment { latency_us: 0, step_us: 0, ..Default::default() };
    let findings = findings(&plan.in_environment(Some(instant)));
    assert_eq!(checkers::verdict(&findings), Verdict::Unknown);
}

#[apply(case)]
#[ignore = "a long sweep; runs every night"]
fn sweep_of_the_kill_matrix_finds_every_bug_without_a_false_alarm() {
    let scratch = Scratch::new("kill-matrix");
    let args = ["suite", "bugs", "exposing", "--mode=simulated", "--json"];
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    let summary = object(&output);
    let cases = summary["cases"].as_array().expect("a list");
    let others = cases
        .iter()
        .filter(|case| case["outcome"] != "as-expected")
        .map(|case| (&case["name"], &case["outcome"]));
    assert_eq!((others.collect::<Vec<_>>(), output.status.code()), (Vec::new(), Some(0)));
    assert_eq!(cases.len(), 2 * BUGS.len(), "each bug has its control");
}

#[apply(case)]
fn a_failure_recurs_in_the_other_environment() {
    let scratch = Scratch::new("other-environment");
    let plan = plan("--bug forget-vote --faults kill:all --nodes 3 --time-limit 5 --rate 30", 1);
    let mut run = save_in(scratch.path(), &plan).expect("writable").path().display().to_string();
    for environment in ["--mode=real-time", "--mode=simulated"] {
        let output = harness(scratch.path(), &["replay", environment, "--json", &run])
            .output()
            .expect("the harness starts");
        assert_eq!(object(&output)["reproduced"], 1, "{}", shown(&output));
        run = object(&output)["runs"][0]["run"].as_str().expect("a path").to_owned();
    }
}
