//! `harness replay` and `harness shrink`.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, wait_for, with_journal, with_store};

const TEST: &str = "test --system ./journal.toml --scenario ./steps.toml";

#[apply(case)]
fn a_shrunk_scenario_keeps_its_parameters_and_its_replay_has_the_statuses_of_git_bisect() {
    require(Needs::Disks);
    let checkout = with_journal("power-loss n1");
    checkout.write("build", "loss-at-restart");
    checkout.run(1, &format!("{TEST} --param sync=on --seed 1"));
    let text = checkout.run(0, "shrink results/latest --jobs 1");
    assert!(text.contains("sync=on") && text.contains("needs a kill\n"), "{text}");
    let command = |label: &str| {
        let line = text.lines().find(|line| line.starts_with(label)).expect(label);
        line.split_whitespace().skip(2).collect::<Vec<_>>().join(" ")
    };
    for (bugs, status) in [("loss-at-restart", 1), ("does-not-boot", 125), ("", 0)] {
        checkout.write("build", bugs);
        checkout.run(status, &format!("{} --jobs 1", command("  replay ")));
    }
    checkout.run(0, &command("  run "));
}

#[apply(case)]
fn replays_find_a_bug_whose_random_numbers_have_shifted() {
    let checkout = with_journal("kill n1");
    checkout.write("build", "rare-loss");
    let fails = |seed: &u32| {
        checkout.command(&format!("{TEST} --seed {seed}")).output().expect("it starts").status.code()
            == Some(1)
    };
    (1..30).find(fails).expect("one seed in four fails");
    checkout.write("build", "rare-loss draws-an-id");
    let replayed = checkout.json(1, "replay results/latest --runs 21");
    assert!(
        replayed["rate"]["runs"] == 20 && (1..20).any(|hits| replayed["rate"]["hits"] == hits),
        "{replayed}"
    );
}

#[apply(case)]
fn a_failure_is_replayed_in_parallel_and_a_killed_shrink_is_resumed() {
    let checkout = with_journal("pause n1; heal; wait 1; kill n1");
    checkout.write("build", "loss-at-restart");
    checkout.run(1, &format!("{TEST} --seed 1"));
    let replayed = checkout.json(1, "replay --runs 2 --jobs 2");
    assert_eq!(replayed["reproduced"], 2, "{replayed}");
    assert_ne!(replayed["runs"][0]["run"], replayed["runs"][1]["run"]);

    let mut shrink = checkout.start("shrink --jobs 1");
    wait_for("a candidate that has failed", || {
        let states = checkout.find("results/shrink", "shrink.json");
        states.iter().any(|state| checkout.read_json(state)["accepted"][0].is_object())
    });
    shrink.kill().and_then(|()| shrink.wait()).expect("it is our child");
    let text = checkout.run(0, "shrink --budget 0");
    assert_contains(&text, &["continuing after ", "reached the time limit"]);

    let file = &checkout.find("results/shrink", "scenario.toml")[0];
    let scenario = checkout.read(file);
    let command = scenario.lines().next().expect("the first line has the command");
    let (_, options) = command.split_once("scenario.toml ").expect(command);
    checkout.run(1, &format!("test --scenario {file} {options}"));
}

#[apply(case)]
fn a_fix_is_tested_and_closed_with_the_scenario_of_an_unfinished_shrink() {
    let checkout = with_journal("pause n1; heal; wait 1; kill n1");
    checkout.write("build", "loss-at-restart");
    checkout.run(1, "nightly --runs 1 --shrink-budget 0 --jobs 1 --allow-programs");
    let example = checkout.find("results/nightly", "failure.toml").remove(0);
    let name = example.rsplit('/').nth(1).expect("the directory of an example");

    let mut shrink = checkout.start(&format!("shrink {name} --jobs 1"));
    wait_for("a scenario without the pause", || {
        checkout
            .find("results/shrink", "failure.toml")
            .iter()
            .any(|file| !checkout.read(file).contains("pause n1"))
    });
    shrink.kill().and_then(|()| shrink.wait()).expect("it is our child");

    checkout.write("build", "");
    let text = checkout.run(125, &format!("replay {name} --runs 500 --budget 1s"));
    assert_contains(&text, &["replay   500 runs", "inconclusive: the budget has ended"]);
    let text = checkout.run(0, &format!("replay {name} --runs 2"));
    assert_contains(&text, &["as shrunk in", "run 2 of 2"]);
    assert!(!checkout.read("results/replay/latest/history.jsonl").contains(r#""fault":"pause""#));

    checkout.run(0, &format!("close {name} fixed"));
    let saved = checkout.read(&format!("results/saved/closed-{name}.toml"));
    assert!(saved.contains("kill n1") && !saved.contains("pause n1"), "{saved}");
}

#[apply(case)]
fn shrinking_removes_the_limits_and_workloads_that_a_failure_does_not_need() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let drawn =
        "--workload register+set+lock --param segment_bytes=500,pipeline_max=4,request_timeout_ms=4000";
    checkout.run(
        1,
        &format!("test --bug forget-vote --scenario one-kill.toml --mode stepped --rate 30 --election-timeout 300ms --seed 1 {drawn}"),
    );
    checkout.run(0, "shrink results/latest");
    let scenario = checkout.read(&checkout.find("results/shrink", "scenario.toml")[0]);
    assert!(
        !["segment_bytes", "pipeline_max", "+set", "+lock"].iter().any(|word| scenario.contains(word)),
        "{scenario}"
    );
    assert!(scenario.contains("request_timeout_ms=4000"), "a search does not try this parameter: {scenario}");
}

#[apply(case)]
fn the_replay_of_a_stepped_outage_tries_real_time_too() {
    let checkout = with_store(2, "time.sleep(9999)");
    checkout.run(1, "test --system store.toml --scenario one-kill.toml --seed 1 --rate 20 --mode stepped --recovery-limit 2");
    let text = checkout.run(1, "replay results/latest --allow-programs");
    assert!(text.contains("once more, in real time") && text.contains("control  in real time"), "{text}");
}

#[apply(case)]
fn a_replay_with_another_setting_says_whether_the_failure_depends_on_it() {
    require(Needs::Disks);
    let checkout = with_journal("power-loss n1");
    checkout.write("build", "");
    checkout.run(1, &format!("{TEST} --seed 1"));
    assert_contains(
        &checkout.run(0, "replay --runs 5 --param sync=on"),
        &[
            "record   results/journal",
            "did not recur in 5 replays with --param sync=on",
            "so it depends on them",
        ],
    );
    // The recorded seed fails by construction, so one run of each proves nothing.
    assert_contains(&checkout.run(125, "replay --runs 1 --param sync=on"), &["too rare"]);
    assert_contains(&checkout.run(1, "replay --runs 1 --rate 10"), &["has recurred with --rate 10"]);
    assert_contains(&checkout.run(254, "replay --pre-vote off"), &["--pre-vote"]);

    // After a fix, the setting proves nothing.
    checkout.edit("journal.py", "if sync == \"on\":", "if True:");
    assert_contains(
        &checkout.run(125, "replay --runs 1 --param sync=on"),
        &["nor with the recorded settings"],
    );
}

#[apply(case)]
fn a_replay_needs_a_compare_and_set_only_for_a_lost_update() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    // The store knows no POST, so no compare-and-set succeeds.
    checkout.edit(
        "store.toml",
        "client.http-kv.port = 8080",
        "client.http-kv = { port = 8080, cas = 'POST /{key}?from={from}' }",
    );
    checkout.write("flaws", "none");
    for (kind, status) in [("stale-read", 0), ("lost-update", 125)] {
        let header = format!("system = 'store'\nviolations = ['{kind}']\nfailure = 'short'\nreason = 'x'");
        let scenario = "nodes = [1]\nprefers = 'mode=stepped,rate=4,concurrency=2'\nsteps = 'wait 1s'";
        checkout.write("short.toml", &format!("[regression]\n{header}\n[short]\n{scenario}"));
        checkout.run(status, "replay short.toml --runs 1 --system store.toml");
        assert_contains(&checkout.read("results/replay/latest/findings.json"), &["no cas succeeded"]);
    }
}

#[apply(case)]
fn a_series_stands_for_its_first_failure_and_is_the_default() {
    let checkout = with_journal("kill n1");
    checkout.write("build", "");
    checkout.run(0, &format!("{TEST} --seed 1 --runs 1"));
    assert_contains(&checkout.run(254, "explain"), &["the series ", "has no failure"]);

    checkout.write("build", "loss-at-restart");
    checkout.run(1, "nightly --night 2027-01-01 --runs 1 --shrink-budget 0 --jobs 1 --allow-programs");
    let night = "results/nightly/2027-01-01-1of1";
    let explained = checkout.run(1, "explain");
    assert!(explained.starts_with(&format!("{night}/examples/lost-write-")), "{explained}");
    assert_eq!(checkout.run(1, &format!("explain {night}/summary.md")), explained);
    assert_contains(
        &checkout.run(1, &format!("replay {night} --runs 1")),
        &["/examples/lost-write-", "has recurred"],
    );
    assert_eq!(checkout.run(1, "explain"), explained, "a replay is no test");
}
