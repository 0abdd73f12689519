//! What a search on real processes covers, and what it says about the rest.

use std::collections::BTreeMap;

use harness::plan::Plan;
use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, assert_contains, require_exactness, with_bundled, with_ordinary, with_toy};

/// Short runs of raft-kv.
const SHORT: &str =
    "nodes = 3, election-timeout = '300ms', heartbeat = '60ms', workload = 'set', time-limit = 2";

/// Writes `search.toml`: a search among these combinations, with these extra options in TOML.
fn write_search(checkout: &Checkout, system: &str, combinations: &str, options: &str) {
    require(Needs::Steps);
    let run = format!(
        "{{ system = '{system}', scenario = '{combinations}', mode = 'stepped', rate = 20, {options} }}"
    );
    checkout.write("search.toml", &format!("entries = [{{ name = 'a', search = true, run = {run} }}]"));
}

fn night(checkout: &Checkout, status: i32, day: u8, options: &str) -> Json {
    checkout.json(
        status,
        &format!("nightly search.toml --allow-programs --jobs 1 --night 2027-01-0{day} {options}"),
    )
}

#[apply(case)]
fn an_entry_without_faults_gets_the_guided_search() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_suite(&format!("mode = 'stepped', rate = 20, {SHORT}"));
    let summary = checkout.json(0, "nightly --night 2027-01-01 --runs 1 --jobs 1");
    assert!(summary["cases"][0]["search"]["combinations"].is_object(), "{summary}");
}

#[apply(case)]
fn a_combination_is_covered_only_if_its_phase_and_its_fault_have_occurred() {
    require(Needs::Disks);
    let checkout = with_ordinary("other-disk");
    // Its log shows campaigns, but no truncations.
    checkout.append("kv.toml", "candidate = 'became candidate'");
    write_search(
        &checkout,
        "./kv.toml",
        "voting+pause,voting+disk-crash,truncating+pause",
        "nodes = 3, time-limit = 3",
    );
    let summary = night(&checkout, 0, 1, "--runs 3");
    let case = &summary["cases"][0];
    let visits = |name: &str, field: &str| case["search"]["combinations"][name][field].as_u64().expect(name);
    assert!(visits("voting+pause", "covered") > 0, "{case}");
    for name in ["voting+disk-crash", "truncating+pause"] {
        assert!(visits(name, "attempts") > 0 && visits(name, "covered") == 0, "{case}");
    }
    for report in ["summary.md", "junit.xml", "index.html"] {
        let text = checkout.read(&format!("results/nightly/2027-01-01-1of1/{report}"));
        assert!(
            text.contains("1 of 3 combinations") && text.contains("to show 1 phase: truncating"),
            "{text}"
        );
    }
}

#[apply(case)]
fn the_page_marks_the_failed_combination_and_its_commands_work_in_another_checkout() {
    let checkout = Checkout::new();
    write_search(&checkout, "raft-kv", "leading+kill", &format!("bug = 'forget-vote', {SHORT}"));
    checkout.edit("search.toml", "search = true", "search = true, expect = 'valid'");
    let results = checkout.path("out");
    let summary =
        night(&checkout, 1, 1, &format!("--runs 1 --shrink-budget 0 --results {}", results.display()));
    let name = summary["failures"][0]["name"].as_str().expect("a failure");

    let laptop = Checkout::new();
    std::fs::rename(results.join("nightly/2027-01-01-1of1"), laptop.path("artifact"))
        .expect("one file system");
    let command = format!("<code>harness explain {name}</code>");
    assert_contains(&laptop.read("artifact/index.html"), &["leading+kill: failed", &command]);
    assert_contains(&laptop.read(&format!("artifact/examples/{name}/report.html")), &[&command]);
    assert_contains(&laptop.run(1, &format!("explain {name}")), &["logged before the violation"]);
}

#[apply(case)]
fn a_night_continues_the_visits_of_the_one_before() {
    require(Needs::Disks);
    let checkout = Checkout::new();
    write_search(&checkout, "black-box", "following+disk-crash", SHORT);
    let mut visits = Vec::new();
    for day in 1..=2 {
        night(&checkout, 0, day, "--runs 1 --keep-files");
        let plans = checkout.plans(&format!("results/nightly/2027-01-0{day}-1of1"));
        visits.extend(plans[0].search.iter().map(|goal| serde_json::json!(goal)["visit"].as_u64()));
    }
    assert!(
        visits.len() >= 2 && visits.iter().zip(0..).all(|(visit, nth)| *visit == Some(nth)),
        "{visits:?}"
    );
}

#[apply(case)]
fn a_phase_that_no_log_shows_does_not_raise_the_load() {
    let checkout = with_bundled("black-box");
    checkout.edit("mine.toml", "leader.snapshot_taken", "# ");
    write_search(&checkout, "./mine.toml", "snapshotting+kill", SHORT);
    let summary = night(&checkout, 0, 1, "--runs 1");
    assert_eq!(summary["cases"][0]["search"]["by_load_level"], Json::Null, "{summary}");
    assert!(checkout.read("results/nightly/2027-01-01-1of1/summary.md").contains("leader.snapshot_taken"));
}

#[apply(case)]
fn an_action_that_a_healthy_cluster_always_refuses_is_reported() {
    let checkout =
        with_toy("actions.defragment.command = ['sh', '-c', 'echo no such table >&2; exit 1']", "");
    write_search(&checkout, "./mine.toml", "leading+defragment", "nodes = 3");
    let text = checkout.run(2, "nightly search.toml --allow-programs --night 2027-01-01 --runs 2");
    assert!(text.contains("defragment failed in all") && text.contains("no such table"), "{text}");
    checkout.edit("mine.toml", "exit 1", "exit 0");
    assert!(
        checkout
            .run(0, "nightly search.toml --allow-programs --night 2027-01-01 --runs 1 --verbose")
            .contains("defragment ×")
    );
}

#[apply(case)]
fn a_search_checks_the_assertions_of_a_description() {
    require(Needs::Steps);
    let scenarios =
        "defaults.scenarios = '''\n[quiet]\nsteps = \"pause n1\\nwait 1\\nassert answers <= 1\"\n'''";
    let checkout = with_toy(scenarios, "");
    let text = checkout.run(1, "test --system mine.toml --mode stepped --nodes 3 --runs 3 --jobs 1");
    assert_contains(&text, &["too many answers"]);
}

#[apply(case)]
fn a_search_tolerates_no_exit() {
    let checkout = Checkout::with_python();
    checkout.edit("dies-in-search.toml", "sleep 8", "sleep 3");
    checkout.write("short.toml", "[short]\nsteps = \"partition follower\\nwait 3\"");
    let text = checkout.run(
        1,
        "test --system dies-in-search.toml --scenario short.toml --nodes 3 --time-limit 4s --runs 3 --jobs 3",
    );
    assert_contains(&text, &["node crashed (FATAL: a committed entry is missing from the log)", "in 1 of"]);
}

#[apply(case)]
fn the_plans_of_a_search_do_not_depend_on_the_number_of_jobs() {
    let checkout = Checkout::new();
    checkout.write("short.toml", "[short]\nnodes = [3]\nsteps = '{kill|pause|partition} follower'");
    let run = "{ system = 'black-box', scenario = './short.toml', rate = 10 }";
    checkout.write("suite.toml", &format!("entries = [{{ name = 'a', search = true, run = {run} }}]"));
    let mut all = Vec::new();
    for jobs in [1, 3] {
        checkout.output(&format!(
            "suite suite.toml --keep-files --seed 5 --runs 3 --jobs {jobs} --results jobs-{jobs}"
        ));
        all.extend(checkout.plans(&format!("jobs-{jobs}")));
    }
    assert_eq!(all.len(), 6);
    let mut by_seed = BTreeMap::new();
    for plan in all {
        assert!(plan.date > 0);
        let plan = Plan { date: 0, ..plan };
        // A trial on a busy machine is not stored, so the next command may get another calibration, which is
        // an input.
        let inputs = (plan.seed, format!("{:?}", plan.calibration));
        assert_eq!(*by_seed.entry(inputs).or_insert(plan.clone()), plan);
    }
}

#[apply(case)]
fn a_stepped_run_asks_an_old_leader_before_it_steps_down() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write("cut.toml", "[cut]\nnodes = [3]\nsteps = \"wait 1\\npartition leader\\nuntil successor\"");
    let summary = checkout.json(1, "test --scenario cut.toml --mode stepped --bug stale-read --runs 4");
    let counters = &summary["cases"][0]["covered"]["counters"];
    assert!(counters["deposed_reads"].as_u64() >= Some(2), "{counters}");
}

#[apply(case)]
fn the_end_of_a_search_abandons_a_slow_boot() {
    // The first boot belongs to the calibration.
    let script = "if 'calibration' not in os.path.realpath(sys.argv[1]): time.sleep(100000)";
    let checkout = with_toy("node.boot_limit_s = 3600", script);
    let text = checkout.run(2, "test --system mine.toml --budget 20s --jobs 1 --mode real-time");
    assert!(text.contains("the budget ended too early"), "{text}");
}

#[apply(case)]
fn a_run_that_the_budget_cuts_short_counts_for_what_it_has_shown() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition leader; wait 60000");
    for (bug, status, cut_short) in [("", 2, 1), ("--bug no-check-quorum", 1, 0)] {
        let summary = checkout.json(
            status,
            &format!("test --scenario ./steps.toml --mode stepped --budget 20s --jobs 1 {bug}"),
        );
        let case = &summary["cases"][0];
        assert!(case["cut_short"] == cut_short && case["runs"] == 1 - cut_short, "{case}");
        assert_eq!(summary["failures"][0].is_null(), bug.is_empty(), "{summary}");
    }
}

#[apply(case)]
fn the_ending_of_a_script_does_not_hide_a_stuck_node() {
    let checkout = Checkout::new();
    let bug = "--system black-box --bug ignore-older-leader --pre-vote off --rate 5 --nodes 3";
    let heal = "partition follower; wait 5; heal; wait 0.7";
    for wait in ["optional until answer by all within 25", "until recovered"] {
        checkout.write_steps(3, &format!("{heal}; {wait}; bare-majority"));
        checkout.simulate(1, &format!("{bug} --scenario ./steps.toml"));
        assert_contains(&checkout.finding("recovery")["summary"].to_string(), &["node did not recover"]);
    }
}

#[apply(case)]
fn the_story_of_a_variant_names_its_test_and_its_changes() {
    require_exactness();
    let checkout = Checkout::new();
    write_search(&checkout, "black-box", "variants", "bug = 'ack-before-commit', nodes = 3");
    checkout.edit("search.toml", "search = true", "search = true, expect = 'valid'");
    let text = checkout.run(1, "suite ./search.toml --runs 3 --jobs 1 --seed 1 --shrink-budget 0");
    let name = text.split_whitespace().skip_while(|word| *word != "explain").nth(3).expect("a failure");
    assert_contains(&checkout.run(1, &format!("explain {name}")), &[", varied: "]);
}
