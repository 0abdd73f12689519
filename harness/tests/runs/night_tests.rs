//! The tests of the built-in suites within a night: their order, their failures, and what they may not do to
//! its status.

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, assert_contains, column, copy, require_exactness, with_ordinary, with_toy};

const NIGHT: &str = "nightly nightly.toml --jobs 1 --allow-programs --night";

/// The line of `kv.py` that refuses the vote to an outdated log, and the same line without that rule.
const COMPARES_LOGS: &str = "(None, peer) and position >= self.last_position()";
const IGNORES_LOGS: &str = "(None, peer) and position >= [0, 0]";

/// Returns the ordinary store, with a night that includes both suites.
fn with_night(variant: &str) -> Checkout {
    let checkout = with_ordinary(variant);
    let defaults = "defaults.run = { system = './kv.toml', election-timeout = '500ms' }";
    checkout.write("nightly.toml", &format!("include = ['raft', 'pre-vote']\n{defaults}\n"));
    checkout
}

/// Returns the only failure of a night's summary.
#[track_caller]
fn failure(summary: &Json) -> &Json {
    let [only] = &summary["failures"].as_array().expect("a list")[..] else {
        panic!("{}", summary["failures"])
    };
    only
}

#[apply(case)]
fn a_failed_test_is_closed_from_its_history_in_another_checkout_and_returns_with_its_bug() {
    require_exactness();
    let ci = with_night("correct");
    ci.edit("kv.py", COMPARES_LOGS, IGNORES_LOGS);
    let text = ci.run(1, &format!("{NIGHT} 2027-01-01 shorter-log"));
    assert_contains(&text, &["1 test failed", "fails like the test raft/shorter-log", "harness accept"]);
    assert_contains(&ci.read("results/latest/junit.xml"), &[r#"name="raft/shorter-log""#, "<failure"]);
    let summary = ci.read_json("results/latest/summary.json");
    let name = failure(&summary)["name"].as_str().expect("a name");

    let laptop = with_night("correct");
    laptop.write("bug.jsonl", &ci.read(&format!("results/latest/examples/{name}/history.jsonl")));
    assert_contains(&laptop.run(0, "close bug.jsonl fixed"), &[name]);

    copy(&laptop.path("results/saved"), &ci.path("results/saved"));
    ci.edit("kv.py", IGNORES_LOGS, COMPARES_LOGS);
    let fixed = ci.json(0, &format!("{NIGHT} 2027-01-02 shorter-log --budget 1h --shrink-budget 0"));
    assert_eq!(failure(&fixed)["state"], "closed");

    ci.edit("kv.py", COMPARES_LOGS, IGNORES_LOGS);
    let text = ci.run(1, &format!("{NIGHT} 2027-01-03 shorter-log"));
    assert_contains(&text, &["regression scenario", "1 test failed"]);
    assert_eq!(text.matches("harness accept").count(), 1, "{text}");
}

#[apply(case)]
fn accepting_a_failed_test_accepts_no_other_test() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write("nightly.toml", "include = ['raft']\ndefaults.run.bug = 'short-log-vote'");
    let night = format!("{NIGHT} 2027-01-01 shorter-log older-log");
    let summary = checkout.json(1, &night);
    let name = failure(&summary)["name"].as_str().expect("a name");

    let accept = format!("accept {name} issue-1");
    let first = checkout.run(0, &accept);
    assert_contains(&first, &["test=raft/shorter-log", "has also failed raft/older-log"]);
    assert!(!first.contains("test=raft/older-log"), "{first}");

    assert_contains(&checkout.run(0, &accept), &["test=raft/older-log"]);
    checkout.run(0, &night);
}

#[apply(case)]
fn the_history_of_a_shrunk_test_accepts_that_test() {
    require_exactness();
    let ci = Checkout::new();
    ci.write("nightly.toml", "include = ['raft']\ndefaults.run.bug = 'short-log-vote'");
    let summary = ci.json(1, &format!("{NIGHT} 2027-01-01 shorter-log --shrink-budget 1m"));
    let name = failure(&summary)["name"].as_str().expect("a name");

    let laptop = Checkout::new();
    laptop.write("bug.jsonl", &ci.read(&format!("results/latest/examples/{name}/history.jsonl")));
    assert_contains(&laptop.run(0, "accept bug.jsonl issue-1"), &[name, "test=raft/shorter-log"]);
}

#[apply(case)]
fn a_violated_assertion_can_be_replayed_shrunk_accepted_and_closed() {
    require_exactness();
    let checkout = with_night("leader-grants");
    let summary = checkout.json(1, &format!("{NIGHT} 2027-01-01 asked-leader"));
    let name = failure(&summary)["name"].as_str().expect("a name");
    assert!(name.starts_with("out-of-bounds"), "{name}");
    checkout.run(1, &format!("replay {name} --jobs 1"));
    checkout.run(0, &format!("shrink {name} --jobs 1"));

    checkout.run(0, &format!("accept {name} issue-1"));
    checkout.run(0, &format!("{NIGHT} 2027-01-01 asked-leader"));

    checkout.run(0, &format!("close {name} fixed"));
    checkout.run(1, &format!("{NIGHT} 2027-01-02 asked-leader --budget 0"));
    checkout.edit("kv.toml", "leader-grants", "correct");
    let summary = checkout.json(1, &format!("{NIGHT} 2027-01-03 asked-leader"));
    let replays = summary["regressions"].as_object().and_then(|all| all.values().next()).expect("one file");
    assert!(column(replays, "outcome").iter().all(|outcome| outcome == "passed"), "{replays}");
}

#[apply(case)]
fn the_self_test_precedes_the_tests_and_these_the_other_entries() {
    require_exactness();
    let checkout = Checkout::new();
    let short = "mode = 'stepped', nodes = 3, election-timeout = '300ms', heartbeat = '60ms'";
    let calm =
        format!("name = 'calm', run = {{ {short}, faults = 'none', time-limit = 1, workload = 'set' }}");
    let planted =
        format!("name = 'planted', run = {{ {short}, bug = 'stale-read', faults = 'partition:leader' }}");
    checkout.write("nightly.toml", &format!("include = ['raft']\nentries = [{{ {calm} }}, {{ {planted} }}]"));
    let text = checkout.output(&format!("{NIGHT} 2027-01-01 calm planted late-vote --runs 1"));

    let place = |case: &str| text.find(&format!(" {case}, seed 20270101000000")).expect(&text);
    assert!(place("planted") < place("raft/late-vote") && place("raft/late-vote") < place("calm"), "{text}");
}

#[apply(case)]
fn a_night_must_stage_some_test_and_give_each_a_run() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let fields = "rule = 'a rule'\nchecks = ['recovery']\nmust-stage = true\nruns = 2\nnodes = [1]\nprefers = 'workload=set'";
    checkout.write_test("a", &format!("{fields}\nneeds = ['exits']"), "wait 1; expect answers");
    checkout.write("nightly.toml", "include = ['./mine']");

    checkout.run(2, "suite nightly.toml --jobs 1");
    assert_contains(&checkout.run(2, &format!("{NIGHT} 2027-01-01")), &["1 test not staged"]);

    checkout.write_test("a", fields, "wait 1; expect answers");
    checkout.write_test("b", fields, "wait 1; expect answers");
    assert_contains(&checkout.run(0, &format!("{NIGHT} 2027-01-02")), &["2 tests passed"]);
    assert_contains(
        &checkout.run(2, &format!("{NIGHT} 2027-01-03 --budget 0")),
        &["2 tests not run", "the budget ended too early"],
    );
}

#[apply(case)]
fn a_night_gives_the_tests_no_run_on_a_system_that_is_not_raft() {
    require(Needs::Steps);
    let checkout = with_toy("settings = { election_ms = 300, pre_vote = true }", "");
    let calm = "{ name = 'calm', runs = 1, run = { nodes = 1, faults = 'none', time-limit = 1, rate = 20 } }";
    let defaults = "defaults.run = { system = './mine.toml', mode = 'stepped' }";
    checkout.write("nightly.toml", &format!("include = ['raft']\n{defaults}\nentries = [{calm}]"));

    let text = checkout.run(2, &format!("{NIGHT} 2027-01-01"));
    assert_contains(
        &text,
        &[" tests skipped", "“one leader per term” was not tested", "does not show its leader"],
    );

    checkout.remove("nightly.toml");
    checkout.run(0, "init --system ./mine.toml");
    assert_contains(&checkout.read("nightly.toml"), &["\n# include = "]);
}

#[apply(case)]
fn shards_divide_the_tests() {
    require_exactness();
    let checkout = Checkout::new();
    for number in [1, 2] {
        let suite = "suite raft half late-vote --election-timeout 500ms --jobs 1";
        assert_contains(&checkout.run(0, &format!("{suite} --shard {number}/2")), &["; 1 test passed\n"]);
    }

    let journals = checkout.find("results/raft", "journal.jsonl");
    let shards: Vec<_> = journals.iter().map(|path| path.trim_end_matches("/journal.jsonl")).collect();
    assert_contains(&checkout.run(0, &format!("report {}", shards.join(" "))), &["2 tests passed"]);
}
