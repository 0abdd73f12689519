//! Tests of the layers of options, and of the schedules that plans draw.

use nemesis::script::{Condition, Instruction};
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use systems::error::Result;
use systems::program::Program;

use super::consent::Admitted;
use super::{Calibration, FaultSource, Kept, Plan, Planner, Trial, overrides};
use crate::search::{self, Search};
use crate::spec::{RunKind, RunSpec, Searching, scenario};

/// Draws a plan for a machine that supports all faults.
fn plan(options: &str, seed: u64) -> Result<Plan> {
    let spec = RunSpec::from_words(options)?;
    let kind = spec.kind(Searching::Never)?;
    search::planner(&Admitted::spec(spec, false)?, &kind, |_, _| Ok(()))?.plan(seed)
}

fn faults(plan: &Plan) -> Vec<&str> {
    plan.schedule.injections().map(|injection| injection.fault.name).collect()
}

#[test]
fn an_option_comes_from_the_command_line_or_else_from_the_scenario_or_else_from_the_defaults() {
    let resolved = |options| plan(options, 1).map(|plan| (plan.nodes, plan.rate)).expect(options);
    assert_eq!(resolved("--faults kill"), (5, 100));
    assert_eq!(resolved("--scenario half-split"), (4, 100));
    assert_eq!(resolved("--scenario half-split --rate 7"), (4, 7));
}

#[test]
fn the_clients_do_not_depend_on_the_source_of_the_faults() {
    let clients = |options| {
        let plan = plan(&format!("--nodes 3 {options}"), 1).expect(options);
        (plan.concurrency, plan.rate, plan.operation_timeout_ms, plan.short_timeout_ms)
    };
    for options in ["", "--scenario leading+kill", "--scenario leader-cut-off"] {
        assert_eq!(clients(options), clients("--faults kill"), "{options}");
    }
}

#[test]
fn a_plain_run_is_the_tour_without_what_is_impossible() {
    let all =
        ["follower-restarts", "leader-returns", "follower-returns", "leader-restarts", "pause", "clock-skew"];
    for (options, parts) in [
        ("", &all[..]),
        ("--rate 100 --workload set", &all),
        ("--system quorum", &all),
        ("--nodes 2", &all),
        ("--nodes 1", &["follower-restarts", "leader-restarts", "pause", "clock-skew"]),
        ("--reads lease", &all),
    ] {
        let plan = plan(options, 1).expect(options);
        let scripts: Vec<_> = plan.schedule.0.iter().map(|script| &*script.name).collect();
        assert_eq!(scripts, parts, "{options}");
        assert!(all.iter().all(|part| parts.contains(part) || plan.left_out.to_text().contains(part)));
        // Where no failover can be seen, each fault lasts for a fixed time.
        let seconds_max = if plan.system().shows_leader && plan.nodes >= 3 { 35 } else { 40 };
        assert!(plan.duration().as_secs() <= seconds_max, "{options}");
    }
}

#[test]
fn a_rate_that_the_harness_chooses_stays_within_the_bound_of_a_lease() {
    let rates = |options| {
        let plan = plan(options, 1).expect(options);
        let drifts = plan.schedule.injections().filter(|injection| injection.fault.name == "clock-rate");
        drifts.map(|injection| injection.params.number("rate_percent")).collect::<Vec<_>>()
    };

    assert_eq!(rates("--reads read-index"), [1500]);
    assert_eq!(rates("--reads lease"), [95]);
    assert!(rates("--reads lease --scenario slow-leader-is-cut-off").iter().any(|&rate| rate < 95));
}

#[test]
fn no_built_in_scenario_waits_for_more_answers_than_its_default_rate_gives() {
    let mut options = vec!["--mode stepped".to_owned()];
    options.extend(scenario::all().map(|scenario| format!("--mode stepped --scenario {}", scenario.name)));
    // Some scenarios need more options, such as another version.
    for plan in options.iter().filter_map(|options| plan(options, 1).ok()) {
        for step in plan.schedule.steps() {
            if let Instruction::Until(Condition::Counted { counter: "answers", times, .. }, limit_ms) =
                step.unmarked()
            {
                assert!(*times <= u64::from(plan.rate) * limit_ms / 1000, "{}: {step}", plan.schedule);
            }
        }
    }
}

#[test]
fn a_search_in_real_time_has_short_timeouts_unless_the_user_sets_one() {
    for (options, election_ms) in
        [("real-time", 500), ("real-time --heartbeat 200ms", 1000), ("stepped", 1000)]
    {
        let spec = RunSpec::from_words(&format!("--scenario leading+kill --mode {options}")).expect(options);
        let spec = Admitted::spec(spec, false).expect("raft-kv");
        let search =
            search::planner(&spec, &RunKind::Search, |_, _| Ok(())).and_then(Search::new).expect(options);
        let plan = search.plan_batch(&search.first_batches(1, 1)[0], 1).expect(options);
        assert_eq!(plan.settings.election_ms, election_ms, "{options}");
    }
}

#[test]
fn workloads_that_cannot_share_a_run_are_refused() {
    for (list, reason) in [
        ("set+set", "occurs twice"),
        ("set+work-queue", "must run alone"),
        ("set+watch", "no client that watches"),
        ("set+", "no workload"),
    ] {
        let message = plan(&format!("--workload {list}"), 1).expect_err(list).message;
        assert!(message.contains(reason), "{list}: {message}");
    }
}

#[test]
fn a_preference_that_is_not_possible_is_left_out_and_named() {
    let stepped =
        plan("--scenario ../docs/finds/etcd-stale-read.toml --mode stepped", 1).expect("--tcp is not set");
    assert!(stepped.tcp.is_default() && stepped.left_out.to_text().contains("tcp."));
    assert_eq!(stepped.rate, 80);
    let slow = plan("--scenario ../docs/finds/etcd-revoked-lease.toml --heartbeat 200ms", 1)
        .expect("--election-timeout is not set");
    assert_eq!(slow.settings.election_ms, 1000);
}

#[test]
fn a_search_keeps_within_its_calibration_and_gives_a_seed_and_its_visits_the_same_plan_in_any_order() {
    let rng = &mut rand_pcg::Pcg64Mcg::seed_from_u64(1);
    let spec = RunSpec::from_words("--scenario all-crash,leader-cut-off,rounds,installing+kill")
        .expect("valid options");
    for refused in Trial::ALL {
        let obstacles = Trial::ALL.map(|trial| (trial, (trial == refused).then(|| "it fails".to_owned())));
        let calibration = Calibration { obstacles: obstacles.into(), measured: None };
        let first = rng.random_range(0..u64::MAX / 2);
        let mut seeds: Vec<_> = (first..first + 16).collect();
        let [one, other] = [(); 2].map(|()| {
            let admitted = Admitted::spec(spec.clone(), false).expect("raft-kv");
            let mut planner =
                search::planner(&admitted, &RunKind::Search, |_, _| Ok(())).expect("valid options");
            planner.calibrate(calibration.clone()).expect("valid options");
            let search = Search::new(planner).expect("a search");
            let batches = search.first_batches(seeds.len(), first);
            seeds.shuffle(rng);
            let mut plans: Vec<_> = seeds
                .iter()
                .map(|&seed| Plan {
                    date: 0,
                    ..search.plan_batch(&batches[(seed - first) as usize], seed).expect("a plan")
                })
                .collect();
            plans.sort_by_key(|plan| plan.seed);
            plans
        });
        assert_eq!(one, other);
        assert_eq!(one.iter().any(|plan| plan.stepped), refused != Trial::Stepping);
        for plan in one {
            assert_ne!(Some(plan.nodes), refused.nodes());
            assert!(plan.calibration == calibration && plan.left_out.to_text().contains("it fails"));
        }
    }
}

#[test]
fn a_search_draws_only_the_options_that_the_user_has_left_open() {
    let spec = RunSpec::from_words("--scenario leading+kill,following+pause --rate 7")
        .and_then(|spec| Admitted::spec(spec, false));
    let search = search::planner(&spec.expect("valid options"), &RunKind::Search, |_, _| Ok(()))
        .and_then(Search::new)
        .expect("valid options");
    let batches = search.first_batches(20, 1);
    let plans: Vec<_> = batches
        .iter()
        .zip(0..)
        .map(|(batch, seed)| search.plan_batch(batch, seed).expect("a plan"))
        .collect();
    assert!(plans.iter().all(|plan| plan.rate == 7));
    assert!(plans.iter().any(|plan| plan.nodes != plans[0].nodes));
}

#[test]
fn every_source_gives_plans_that_depend_only_on_the_seed_and_can_be_read_back() {
    for options in ["", "--faults all", "--faults kill,pause", "--scenario paired+kill"] {
        for seed in 0..10 {
            let drawn = plan(options, seed).expect(options);
            let text = serde_json::to_string(&drawn).expect("plain data");
            assert_eq!(serde_json::from_str::<Plan>(&text).expect(&text), drawn);
            assert_eq!(
                plan(&format!("{options} --bug stale-read"), seed).expect(options).schedule,
                drawn.schedule
            );
        }
    }
}

#[test]
fn each_named_fault_comes_alone_first_and_the_schedule_fits_the_time_limit() {
    for seed in 0..50 {
        let plan = plan("--faults kill,pause:n2,delay:delay_ms=77 --time-limit 30", seed).expect("a plan");
        let mut first: Vec<_> = plan.schedule.0[..3].iter().map(|script| &script.name).collect();
        first.sort();
        assert_eq!(first, ["delay", "kill", "pause"]);
        assert!((26_500..=30_000).contains(&plan.schedule.length_ms(0)));
        for line in plan.schedule.steps().map(Instruction::to_string) {
            assert!(!line.starts_with("pause") || line.ends_with(" n2") || line.contains('@'), "{line}");
            assert!(!line.starts_with("delay") || line.contains("delay_ms=77"), "{line}");
        }
    }
}

#[test]
fn two_random_faults_never_take_down_a_majority_together() {
    let mut pairs = 0;
    for seed in 0..100 {
        for script in plan("--faults kill,pause", seed).expect("a plan").schedule.0 {
            if let [first, second] = script.injections().collect::<Vec<_>>()[..] {
                pairs += 1;
                assert!(first.target.count(5) + second.target.count(5) <= 2, "{script:?}");
            }
        }
    }
    assert!(pairs > 0);
}

#[test]
fn a_group_leaves_out_an_opt_in_fault_and_says_so() {
    for seed in 0..20 {
        let plan = plan("--faults disk", seed).expect("a plan");
        assert!(!faults(&plan).contains(&"bit-flip") && plan.left_out.to_text().contains("bit-flip"));
    }
    assert!(faults(&plan("--faults bit-flip", 1).expect("a plan")).contains(&"bit-flip"));
    let small = plan("--faults partitions --nodes 3", 1).expect("a plan");
    assert!(small.left_out.to_text().contains("needs a cluster of at least"));
}

#[test]
fn an_impossible_schedule_is_refused_with_the_reason() {
    for (options, reason) in [
        ("--faults kill,pause --time-limit 5", "at least 7 s"),
        ("--faults kill:n7", "at least 7 nodes"),
        ("--faults crash-at:point=nowhere", "has no failpoint `nowhere`"),
        ("--scenario half-split --time-limit 2", "at least 9 s"),
        ("--scenario half-split,chain-of-three", "has assertions"),
    ] {
        let message = plan(options, 1).expect_err(options).message;
        assert!(message.contains(reason), "{options}: {message}");
    }
}

#[test]
fn the_description_of_raft_kv_lists_all_its_failpoints() {
    for point in raft_kv::failpoint::FAILPOINTS {
        plan(&format!("--faults crash-at:point={}", point.name), 1).expect(point.name);
    }
}

/// Plans a run of etcd with programs that only claim to have these versions.
fn plan_of_etcd(options: &str, [first, other]: [&str; 2]) -> Result<Plan> {
    let program = |version: &str, path: &str| {
        Some(Program { version: version.into(), path: path.into(), ..Program::default() })
    };
    let programs = Plan {
        system: "etcd".into(),
        program: program(first, "/bin/true"),
        other_program: program(other, "/bin/false"),
        ..Plan::default()
    };
    let spec = RunSpec::from_words(options)?;
    let source = FaultSource::Named(scenario::select(spec.scenario.as_deref().expect("a scenario"))?);
    Planner::with_programs(&Admitted::for_test(programs), &spec, source)?.plan(1)
}

#[test]
fn an_unsupported_downgrade_is_refused() {
    for (options, versions) in [
        ("--scenario rolling-upgrade", ["3.5.30", "3.4.23"]),
        ("--scenario rolling-downgrade", ["3.4.23", "3.5.30"]),
    ] {
        assert!(
            plan_of_etcd(options, versions)
                .expect_err(options)
                .message
                .contains("cannot change from 3.5.30 to 3.4.23")
        );
    }
    plan_of_etcd("--scenario rolling-upgrade", ["3.4.23", "3.5.30"]).expect("an upgrade is supported");
}

#[test]
fn a_scenario_needs_all_its_changes_of_version_and_shows_both_programs() {
    let plan = plan_of_etcd("--scenario rolling-downgrade", ["3.5.16", "3.5.30"]).expect("one minor version");
    assert_eq!(plan.expectations.faults[0].times, 6);
    assert!(plan.commands().concat().contains("after a change of version"));
}

#[test]
fn a_plan_with_other_settings_keeps_its_faults_and_expects_what_a_test_with_them_would() {
    let kept = Kept { assertions: Vec::new(), outages: false };
    let common = "--faults kill --time-limit 20 --concurrency 25 --rate 100 --operation-timeout 2s";
    let recorded = plan(&format!("{common} --bug stale-read"), 1).expect("options");
    for options in [
        "--pre-vote off",
        "--check-quorum off",
        "--reads lease",
        "--election-timeout 700ms",
        "--param pipeline_max=4",
        "--nodes 3",
        "--workload set",
        "--recovery-limit 9s",
    ] {
        let changes = RunSpec::from_words(&format!("{options} --bug none")).expect(options);
        assert_eq!(overrides::differing(&recorded, &changes), changes);
        let changed = overrides::apply(&recorded, &changes, &kept).expect(options);
        let drawn = plan(&format!("{common} {options}"), 1).expect(options);
        assert_eq!(changed.schedule, recorded.schedule, "{options}");
        assert_eq!(
            (changed.settings, changed.expectations),
            (drawn.settings, drawn.expectations),
            "{options}"
        );
    }
    assert_eq!(
        overrides::differing(&recorded, &RunSpec::from_words("--pre-vote on").expect("options")),
        RunSpec::default()
    );

    let off = RunSpec::from_words("--pre-vote off").expect("options");
    let outage =
        overrides::apply(&recorded, &off, &Kept { outages: true, ..kept }).expect("raft-kv has the switch");
    assert!(outage.expectations.exceptions.is_empty(), "the outage that is sought must not be excused");
}
