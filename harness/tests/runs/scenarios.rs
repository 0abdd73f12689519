//! Tests the notation of scenarios, their expectations, and that each built-in one can fail.

use std::fs;

use checkers::Verdict;
use harness::plan::Planner;
use harness::simulation::{simulate, sweep};
use harness::spec::RunSpec;

use crate::common::{Scratch, harness, object, shown};

/// For each scenario that runs only by name: the options of a control run, the further options with which it fails, and the
/// checker that must report this. The kill matrix covers the scenarios of the search.
#[rustfmt::skip]
const FAILURES: &[(&str, &str, &str, &str)] = &[
    ("tour", "", "--bug stale-read", "linearizable"),
    ("returning-leader", "", "--bug stale-read", "linearizable"),
    ("paused-leader-returns", "", "--bug stale-read", "linearizable"),
    ("killed-leader-returns", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("isolated-follower-returns", "", "--bug pre-vote-despite-leader", "bounds"),
    ("chain-of-three", "", "--bug skip-pre-vote", "bounds"),
    ("connected-quorum-behind-old-leader", "", "--bug no-check-quorum", "availability"),
    ("impatient-follower", "", "--bug pre-vote-despite-leader", "bounds"),
    ("highest-node-flaps", "", "--bug skip-pre-vote", "bounds"),
    ("half-split", "", "--bug half-quorum", "durable-commit"),
    ("leader-is-cut-off", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("first-node-killed", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("first-node-cut-off", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("lagging-node-survives", "--workload set", "--bug ack-before-commit", "linearizable"),
    ("all-lose-power", "--workload set", "--bug no-fsync", "linearizable"),
    ("rolling-restart", "--rate 2000 --concurrency 60", "--bug stop-means-failure", "linearizable"),
    ("rolling-upgrade", "--system redis@7.2.8 --other-version 7.2.11 --workload set --rate 60", "--param appendonly=no", "lost-writes"),
    ("rolling-downgrade", "--system redis@7.2.8 --other-version 7.2.11 --workload set --rate 60", "--param appendonly=no", "lost-writes"),
    ("upgrade-after-member-change", "--system etcd@3.5.30 --other-version 3.5.0 --rate 60", "--system etcd@3.5.16", "same-configuration"),
    ("deaf-leader-returns", "--param retry_writes=on --operation-timeout 12s", "--bug retry-without-sessions", "at-most-once"),
    ("leader-disk-is-full", "", "--system ovsdb@4.0.0", "recovery"),
    ("follower-cannot-append", "", "--system ovsdb@4.0.0", "recovery"),
    ("compaction-during-repair", "--system etcd", "--system sofa-jraft", "replication"),
    ("old-leader-receives-requests", "--param request_timeout_ms=500", "--bug timeout-means-failure", "linearizable"),
    ("snapshot-to-old-leader", "", "--bug commit-past-match", "state-machine-safety"),
    ("leader-cannot-store-term", "", "--system pysyncobj@0.3.17", "election-safety"),
    ("late-responses-to-old-leader", "--system etcd@3.5.30", "--system etcd@3.5.16", "linearizable"),
    ("crash-while-catching-up", "", "--bug short-log-vote", "leader-completeness"),
    ("old-replies-confirm-read", "--system etcd", "--system consul", "linearizable"),
    ("cut-off-while-connecting", "--system etcd", "--system vault", "availability"),
    ("slow-rejoin", "--system etcd", "--system mysql", "linearizable"),
    ("leader-resumes-after-deadline", "--system etcd", "--system kubernetes", "bounds"),
    ("second-leader-is-cut-off", "--system vault", "--param unseal=repeat", "linearizable"),
    ("leader-disk-hangs", "", "--system etcd@3.4.23 --workload lease", "leases"),
    ("restart-after-failed-sync", "", "--system etcd@3.5.30", "same-states"),
    ("elections-on-slow-links", "", "--bug double-count-votes", "elections"),
    ("changes-during-election", "", "--bug two-changes-at-once", "membership"),
    ("leader-leads-again", "", "--bug accept-old-ack", "durable-commit"),
    ("transfers-on-slow-links", "", "--bug transfer-to-laggard", "elections"),
    ("damaged-first-segment", "--param segment_bytes=500", "--bug restart-empty", "durable-votes"),
    ("learner-during-elections", "", "--bug learner-counts", "durable-commit"),
    ("deposed-leader-restarts", "", "--bug clear-vote-on-step-down", "durable-votes"),
];

/// The options of the run that must fail, those of its control run, and the checker.
fn failure(name: &str) -> (RunSpec, RunSpec, String) {
    let (_, given, with, checker) = FAILURES.iter().find(|row| row.0 == name).expect(name);
    let control = RunSpec::from_words(&format!("--scenario {name} {given}")).expect(name);
    (RunSpec::from_words(with).expect(name).over(&control), control, (*checker).to_owned())
}

/// Whether the options select raft-kv, which can be simulated.
fn is_simulated(spec: &RunSpec) -> bool {
    spec.cluster.system.is_none()
}

#[apply(case)]
fn every_scenario_fails_on_its_bug_and_not_without_it() {
    let problems = sweep(0..FAILURES.len() as u64, |number| {
        let name = FAILURES[number as usize].0;
        let (broken, control, checker) = failure(name);
        if !is_simulated(&broken) {
            return None;
        }
        let violated = |run: &RunSpec, seed| {
            let planner = Planner::from_words(&format!("--mode simulated {}", run.to_options()));
            let findings = planner.and_then(|planner| simulate(&planner.plan(seed)?)).expect(name).judge();
            let violations = findings.into_iter().filter(|finding| finding.verdict() == Verdict::Invalid);
            violations.map(|finding| finding.checker).collect::<Vec<_>>()
        };
        let Some(seed) = (1..=20).find(|seed| violated(&broken, *seed).contains(&checker)) else {
            return Some(format!("{name}: {checker} found no violation"));
        };
        violated(&control, seed)
            .first()
            .map(|checker| format!("{name}, seed {seed}: {checker} fails the control run"))
    });
    assert_eq!(problems.into_values().flatten().collect::<Vec<_>>(), Vec::<String>::new());
}

#[apply(case)]
#[ignore = "downloads systems; runs every night"]
fn every_scenario_for_another_system_fails_on_it() {
    let scratch = Scratch::new("scenarios-fail");
    for name in FAILURES.iter().map(|row| row.0).filter(|name| !is_simulated(&failure(name).0)) {
        let (broken, control, checker) = failure(name);
        let run = |spec: &RunSpec, seed: u64| {
            let options: toml::Table = spec.to_toml().parse().expect("it is TOML");
            let options = options.into_iter().map(|(name, value)| match value {
                toml::Value::Boolean(_) => format!("--{name}"),
                toml::Value::String(text) => format!("--{name}={text}"),
                toml::Value::Table(_) => {
                    format!("--{name}={}", spec.cluster.param.as_ref().expect("only parameters are a table"))
                }
                number => format!("--{name}={number}"),
            });
            let mut command =
                harness(scratch.path(), &["test", "--keep-going", "--json", "--seed", &seed.to_string()]);
            object(&command.args(options).output().expect("the harness starts"))
        };
        let fails = |seed: &u64| {
            let findings = run(&broken, *seed)["findings"].take();
            let mut findings = findings.as_array().expect("a list").iter();
            findings.any(|finding| finding["checker"] == checker && finding["verdict"] == "invalid")
        };
        let seed = (1..=10).find(fails).unwrap_or_else(|| panic!("{name}: {checker} found no violation"));
        assert_ne!(run(&control, seed)["verdict"], "invalid", "the control run of {name}");
    }
}

/// Runs the scenario file with this text, requires the exit status, and returns the output.
#[track_caller]
fn run_file(scratch: &Scratch, text: &str, options: &str, status: i32) -> String {
    fs::write(scratch.path().join("mine.toml"), text).expect("it is ours");
    let mut command = harness(scratch.path(), &["test", "--seed=1", "--rate=30", "--scenario=mine.toml"]);
    let output = command
        .args(options.split_whitespace())
        .current_dir(scratch.path())
        .output()
        .expect("the harness starts");
    assert_eq!(output.status.code(), Some(status), "{text}\n{}", shown(&output));
    shown(&output)
}

#[apply(case)]
fn a_missed_expectation_is_unknown_and_a_broken_assertion_is_invalid() {
    let scratch = Scratch::new("expectations");
    for (line, status, message) in [
        ("expect leader_change", 0, "leader_changes"),
        ("expect quorum_losses because the file says so", 2, "the file says so"),
        ("expect quorum_losses if pre-vote=off", 0, ""),
        ("assert leader_changes <= 0 if pre-vote=on", 1, "leader_changes was 1"),
        ("partition n1->n1", 2, "the same node"),
        ("pause all # The old leader is down.", 0, ""),
        ("kill n1\npause n1", 2, "pause was installed 0 times"),
        ("assert leader_changes >= 2", 1, "leader_changes was 1"),
    ] {
        let text = format!("[mine]\nsteps = '''kill leader\nuntil successor\nwait 3\n{line}'''");
        let output = run_file(&scratch, &text, "--mode simulated --json", status);
        assert!(output.contains(message), "{output}");
    }
}

#[apply(case)]
fn a_mistake_is_refused_with_its_file_line_and_column() {
    let scratch = Scratch::new("mistakes");
    for (line, message) in [
        ("kil leader", "1: there is no fault `kil`, did you mean `kill`?"),
        ("{kill|pauze} leader", "7: there is no fault `pauze`"),
        ("kill leadr", "6: "),
        ("kill", "5: expected a target"),
        ("kill n1->n2", "6: "),
        ("{kill leader|kill @x}", "1: there is no role `x`"),
        ("loss:percent=0..500 one", "6: percent"),
        ("heal 2", "1: no fault number 2"),
        ("wait 3..1", "6: expected a number"),
        ("until sucessor", "7: there is no counter `sucessor`, did you mean `successors`?"),
        ("until outage_ms", "7: expected a counter of events"),
        ("assert votes < 3", "14: expected `>= N`"),
        ("wait {1|2", "6: expected choices"),
    ] {
        let output = run_file(&scratch, &format!("[mine]\nsteps = '''\npause one\n{line}\n'''"), "", 254);
        assert!(output.contains(&format!("mine.toml:4:{message}")), "{output}");
    }
    let output = run_file(&scratch, "nodes = 3\n[[steps]]\nat_ms = 500", "", 254);
    assert!(
        output.contains("mine.toml:2:1: this is the old notation") && output.contains("docs/scenarios.md"),
        "{output}"
    );
}

#[apply(case)]
fn a_scenario_whose_expectations_the_system_cannot_show_is_not_valid() {
    let text = "[mine]\nsteps = '''wait 1\nexpect appends'''";
    let output = run_file(&Scratch::new("unseen"), text, "--system black-box --mode simulated", 2);
    assert!(output.contains("appends"), "{output}");
}
