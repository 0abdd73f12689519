//! `harness compare`: the sides differ only in what the user names, and the series ends when it has its
//! answer.

use std::collections::BTreeSet;

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, column};

#[apply(case)]
fn sides_in_different_modes_are_refused() {
    let command = "compare --a mode=stepped --b mode=real-time --faults kill --jobs 1";
    assert!(Checkout::new().run(254, command).contains("one mode"));
}

#[apply(case)]
fn sides_with_different_timeouts_get_one_rate() {
    let checkout = Checkout::new();
    let sides = "--a election-timeout=300ms --b election-timeout=2s";
    checkout.output(&format!(
        "compare --system black-box --nodes 3 {sides} --faults none --time-limit 3 --runs 1"
    ));
    let all = checkout.plans("results");
    assert!(all.len() >= 2 && all.iter().all(|plan| plan.rate == all[0].rate));
}

#[apply(case)]
fn both_sides_of_a_comparison_get_the_same_faults() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let summary = checkout.json(0,
        "compare --a pre-vote=off --b pre-vote=on --system black-box --mode stepped --nodes 3 --election-timeout 300ms --faults kill --time-limit 2s --runs 2",
    );
    let pairs = &summary["cases"][0]["pairs"];
    assert!(pairs["unequal"] == 0 && pairs["used"] == 2, "{pairs}");
}

#[apply(case)]
fn a_pair_that_misses_its_aim_is_replaced_and_counted() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    // A run that kills a follower misses the expectation.
    checkout.write("mine.toml", "[mine]\nsteps = '''kill {follower|leader}\nwait 3\nexpect leader_change'''");
    let summary = checkout.json(0,
        "compare --mode stepped --nodes 3 --a pre-vote=off --b pre-vote=on --scenario mine.toml --election-timeout 300ms --workload set --rate 20 --runs 2",
    );
    let pairs = &summary["cases"][0]["pairs"];
    assert!(pairs["used"] == 2 && pairs["replaced"].as_u64() > Some(0), "{pairs}");
    assert_eq!(summary["verdict"], "valid");
}

#[apply(case)]
fn each_side_of_a_comparison_runs_its_own_scenario() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    for fault in ["kill", "pause"] {
        checkout
            .write(&format!("{fault}.toml"), &format!("[a]\nnodes = [1]\nsteps = '''wait 1\n{fault} n1'''"));
    }
    let text = checkout.output("compare --a scenario=./kill.toml --b scenario=./pause.toml --mode stepped --runs 1 --rate 20 --jobs 2");
    assert_contains(&text, &["the sides had different faults in 1 pair"]);
    assert_contains(&checkout.read("results/latest/index.html"), &[r#""title":"asked for PreVotes""#]);
    let mut sides = BTreeSet::new();
    for file in checkout.find("results", "plan.json") {
        let plan = checkout.read_json(&file);
        sides.insert(format!("{} {}", plan["spec"]["scenario"], plan["schedule"][0]["steps"][1]));
    }
    assert_eq!(
        sides.into_iter().collect::<Vec<_>>(),
        [r#""./kill.toml" "kill n1""#, r#""./pause.toml" "pause n1""#]
    );
    assert_contains(&checkout.run(0, "clean --keep 1"), &["2 runs deleted", "/calibration/"]);
    assert_eq!(checkout.plans("results").len(), 1);
    // The story of one side now comes from its run, and the other from the journal.
    let explained = checkout.output("explain");
    let [_, killed, paused] = explained.split("What happened with").collect::<Vec<_>>()[..] else {
        panic!("{explained}")
    };
    assert_contains(killed, &["kill.toml", "n1 was killed"]);
    assert_contains(paused, &["pause.toml", "n1 was paused"]);
}

#[apply(case)]
fn a_comparison_ends_when_it_has_its_answer_and_its_report_fits_the_terminal() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write("away.toml", "[away]\nnodes = [3]\nsteps = '''partition follower\nwait 3'''");
    let command = "compare --mode stepped --a pre-vote=off --b pre-vote=on --scenario away.toml --election-timeout 300ms --workload set --rate 20 --jobs 1 --verbose";
    let output = checkout.command(command).env("COLUMNS", "80").output().expect("the harness starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("pre-vote=on was better"), "{text}");
    assert_eq!(checkout.finished_runs().len(), 2 * 9, "{text}");
    assert!(
        text.matches("term_rise").count() > 1 && text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
}

/// An isolated follower of Raft has no majority. With the Bully algorithm, it considers all others dead and
/// becomes leader.
#[apply(case)]
fn only_bully_has_two_leaders_at_once() {
    let checkout = Checkout::new();
    checkout.write_suite("scenario = 'isolated-follower-returns', rate = 100");
    let counters = "counters = ['leaderless_ms', 'two_leaders_ms', 'packets_per_s']";
    checkout.append("nightly.toml", &format!("faults-only = true\nexpect.allowed = ['any']\n{counters}"));
    let command = "suite nightly.toml --vary system=raft-kv --vary system=bully --runs 1";
    let summary = checkout.json(0, command);
    let value = |case: usize, name: &str| {
        summary["cases"][case]["samples"]["1"]["values"][name].as_f64().expect(name)
    };
    assert!(value(0, "packets_per_s") > 10.0 && value(1, "packets_per_s") > 10.0, "{summary}");
    assert!(value(0, "two_leaders_ms") == 0.0 && value(1, "two_leaders_ms") > 500.0, "{summary}");
    assert_eq!(column(&summary["cases"], "invalid"), [0, 1]);
    let page = checkout.read(&checkout.find("results", "index.html")[0]);
    assert!(page.contains("system=bully: the only run"));
}
