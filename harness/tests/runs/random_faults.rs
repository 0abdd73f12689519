//! A night with random faults reports exactly those that its history proves.

use std::collections::BTreeMap;

use evidence::history::Time;
use harness::plan::Plan;
use nemesis::faults::Needs;
use serde_json::json;
use test_runner::require;

use crate::support::recorded_run::{RecordedRun, run_of};
use crate::support::{Checkout, assert_contains, wait_for};

#[apply(case)]
fn a_night_installs_partitions_kills_and_clock_skew_and_reports_them() {
    require(Needs::Clocks);
    let checkout = Checkout::new();
    checkout.write_suite("faults = 'partition,kill,clock-rate', nodes = 3, time-limit = 12, rate = 20");
    let run = night_with(&checkout, &["partition", "kill", "clock-rate"]);

    let findings = checkout.read(&format!("{run}/findings.json"));
    checkout.run(0, &format!("check {run}"));
    assert_eq!(checkout.read(&format!("{run}/findings.json")), findings, "`check` finds the same again");
}

#[apply(case)]
fn a_night_with_all_faults_names_those_left_out_and_has_the_plan_of_a_single_run() {
    let checkout = Checkout::new();
    checkout.write_suite("faults = 'all', time-limit = 15, rate = 20");
    let run = night_with(&checkout, &["partition", "kill", "pause"]);

    checkout.run(0, &format!("report {run}"));
    let mut reports = vec![
        checkout.run(0, &format!("check {run}")),
        checkout.run(0, &format!("check {run} --json")),
        checkout.read(&format!("{run}/report.html")),
        checkout.read(&format!("{NIGHT}/summary.json")),
    ];
    reports.extend(reports_of_night(&checkout));
    for report in reports {
        assert!(
            report.contains("it needs --other-version") || report.contains("has only one version"),
            "{report}"
        );
    }

    let mut plan = checkout.plans(&run).remove(0);
    let mut single = checkout
        .start(&format!("test --faults all --time-limit 15 --rate 20 --results single --seed {}", plan.seed));
    wait_for("the plan of a single run", || checkout.path("single/latest/plan.json").exists());
    single.kill().and_then(|()| single.wait()).expect("it is our child");
    // At its end, a run adds what its sandbox has lacked.
    plan.left_out.set_features(&Default::default());
    let single = checkout.plans("single").remove(0);
    assert_eq!(Plan { date: plan.date, case: plan.case.clone(), ..single }, plan);
}

const NIGHT: &str = "results/nightly/2026-12-05-1of1";

fn reports_of_night(checkout: &Checkout) -> [String; 3] {
    ["summary.md", "index.html", "junit.xml"].map(|name| checkout.read(&format!("{NIGHT}/{name}")))
}

/// Runs a night of one run, which must install these faults. Its reports must agree with its record, whose
/// directory is returned.
fn night_with(checkout: &Checkout, faults: &[&str]) -> String {
    let summary = checkout.json(0, "nightly --night 2026-12-05 --runs 1 --jobs 1 --keep-files");
    let run = format!("{NIGHT}/{}", run_of(&checkout.finished_runs()[0]));
    let record = RecordedRun::read(&checkout.path(&run));
    let mut installed = BTreeMap::<_, u64>::new();
    for injection in record.injections() {
        *installed.entry(injection.fault).or_default() += 1;
    }
    assert!(faults.iter().all(|fault| installed.contains_key(*fault)), "{installed:?}");
    let changes = record.leaders(0..Time::MAX).len() - 1;
    assert_eq!(summary["cases"][0]["covered"]["faults"], json!(installed));
    assert_eq!(summary["cases"][0]["leader_changes"], changes);

    let counts: Vec<_> = installed.iter().map(|(fault, times)| format!("{fault} ×{times}")).collect();
    for report in reports_of_night(checkout) {
        assert_contains(
            &report,
            &[
                &format!("faults that took effect: {}", counts.join(" · ")),
                &format!("leader_changes ×{changes}"),
            ],
        );
    }
    run
}
