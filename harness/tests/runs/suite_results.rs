//! What a suite of tests claims, and how it tells a failure.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, require_exactness, with_ordinary};

const OPTIONS: &str = "--system kv.toml --jobs 1 --election-timeout 500ms";

/// Returns the text of the line with this label.
#[track_caller]
fn line<'a>(text: &'a str, label: &str) -> &'a str {
    let found = text.lines().find_map(|line| line.strip_prefix(&format!("  {label} ")));
    found.unwrap_or_else(|| panic!("there is no line {label}: {text}")).trim()
}

#[apply(case)]
fn a_red_suite_leads_with_its_failures_and_tells_one_story() {
    require_exactness();
    require(Needs::Disks);
    let checkout = with_ordinary("renames-term");
    let text = checkout.run(1, &format!("suite raft half durable-vote durable-term {OPTIONS}"));
    assert_contains(line(&text, "INVALID"), &["2 tests failed, 1 passed"]);
    assert!(text.find("  failure ").expect(&text) < text.find("  story ").expect(&text), "{text}");
    assert_eq!(
        line(&text, "broken"),
        "one leader per term · 1 test passed · violated in a run of durable-vote · 5 more tests not selected"
    );
    assert_contains(&text, &["broken   votes survive a crash · 2 tests failed\n"]);
    assert_eq!(text.matches("  story ").count(), 1, "{text}");
    assert_eq!(
        line(&text, "retest"),
        "harness suite raft durable-vote durable-term --system kv.toml --election-timeout 500ms"
    );
    assert_contains(&checkout.read("results/latest/junit.xml"), &[r#"tests="3" failures="2" errors="0""#]);

    let name = line(&text, "explain").trim_start_matches("harness explain ");
    let example = format!("results/latest/examples/{name}");
    let plan = checkout.read_json(&format!("{example}/plan.json"));
    let about = plan["expectations"]["about"].as_str().expect("a sentence");
    let pages =
        ["results/latest/index.html", &format!("{example}/report.html")].map(|page| checkout.read(page));
    for story in [&text, &checkout.run(1, &format!("explain {name}")), &pages[0], &pages[1]] {
        assert_contains(story, &[about, "led term", "data/term (unsynced rename undone)"]);
    }
    assert!(!text.contains("were synced"), "{text}");

    // The page opens with the promises, and has no notation of the terminal.
    let (top, promises) = pages[0].split_once("id=\"promises\"").expect("a list of promises");
    let promises = promises.split_once("</section>").expect("its end").0;
    assert_contains(
        promises,
        &["violated in another run", "half", "broken", "durable-vote", "two leaders in one term"],
    );
    assert!(!top.contains(about) && !promises.contains('`') && !pages[0].contains("--verbose"), "{promises}");
}

#[apply(case)]
fn harm_in_the_ending_blames_no_rule_and_ends_the_run() {
    require_exactness();
    let checkout = with_ordinary("local-read");
    let fields = "rule = 'an innocent rule'\nchecks = ['linearizable']\nabout = 'nothing happens'\nnodes = [3]\n\
        each-node-leads = true\nrequires = 'workload=fresh-register,rate=5'";
    checkout.write_test("calm", fields, "pause follower");
    let text = checkout.run(1, &format!("suite ./mine --mode stepped {OPTIONS}"));
    assert_contains(line(&text, "failure"), &["stale read", "only in the ending"]);
    assert!(text.contains("violation in the ending") && !text.contains("innocent"), "{text}");

    // The leader is cut off as soon as it has acknowledged a write.
    let (_, after_the_write) = text.split_once(" acknowledged write").expect("a proof");
    assert_contains(after_the_write, &["the leader n", "won term"]);
    let history = checkout.read(&checkout.find("results/latest/examples", "history.jsonl")[0]);
    assert_contains(&history, &["the run ended before this line of the scenario was due"]);
}

#[apply(case)]
#[each(["pre-vote isolated-node --pre-vote off", "pre-vote check-quorum --vary check-quorum=off", "raft shorter-log --nodes 5"])]
fn an_option_that_contradicts_a_test_skips_it(arguments: &str) {
    let text = Checkout::new().run(2, &format!("suite {arguments}"));
    assert_contains(&text, &["in 0 runs", "but an option sets another value"]);
}

#[apply(case)]
fn a_promise_needs_its_essential_tests_and_junit_lists_all() {
    require_exactness();
    let checkout = Checkout::new();
    let suite = "suite raft --nodes 3 --jobs 1 --election-timeout 500ms half one-vote";
    assert_contains(
        &checkout.run(0, suite),
        &["1 test passed, 1 skipped", "one leader per term · 1 test passed, 1 skipped"],
    );
    assert_contains(
        &checkout.read("results/latest/junit.xml"),
        &[r#"tests="2" failures="0" errors="0" skipped="1""#],
    );

    let text = checkout.run(2, &suite.replace("--nodes 3", "--nodes 4"));
    assert_contains(&text, &["1 promise not tested; 1 test passed, 1 skipped"]);
    assert_contains(line(&text, "untested"), &["one leader per term", "one-vote was skipped"]);
}

#[apply(case)]
fn without_stepping_the_suite_runs_what_it_can_but_does_not_pass() {
    let suite = "suite raft one-vote own-vote all-restart --mode real-time --election-timeout 300ms";
    assert_contains(&Checkout::new().run(2, suite), &["1 test passed, 2 skipped"]);
}

#[apply(case)]
fn a_test_does_not_pass_if_its_assertion_was_not_in_force() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let fields =
        "rule = 'the term stays'\nmeasured-by = 'term_rise'\nruns = 1\nnodes = [1]\nprefers = 'workload=set'";
    checkout.write_test("a", fields, "wait 1; expect answers; assert term_rise <= 0 if pre-vote=on");
    checkout.run(0, "suite ./mine");
    assert_contains(&checkout.run(2, "suite ./mine --pre-vote off"), &["asserts nothing about term_rise"]);
}

#[apply(case)]
fn each_system_must_have_a_tested_promise() {
    require(Needs::Steps);
    let checkout = with_ordinary("correct");
    let without = checkout.edited("kv.toml", "pre_vote = true", "pre_vote = false");
    checkout.write("without.toml", &without);
    let fields = "rule = 'a rule'\nchecks = ['recovery']\nnodes = [3]\nrequires = 'pre-vote=on,rate=5'";
    checkout.write_test("a", fields, "wait 1; expect answers");

    let text = checkout.run(2, "suite ./mine --vary system=raft-kv --vary system=./without.toml --jobs 1");
    assert_contains(&text, &["1 test passed, 1 skipped", "a rule, on ./without.toml"]);
}

/// The steps of a test that no correct store stages: the candidate lacks a committed entry.
const NEVER_STAGED: &str =
    "opening; write 1 at n1; deliver n1<->n2 until commit; elect n3 by n2; heal; until served";
const A_RULE: &str = "rule = 'a rule'\nchecks = ['linearizable']\nnodes = [3]";

#[apply(case)]
fn a_user_s_test_is_skipped_if_an_option_rules_it_out_but_a_mistake_in_it_is_an_error() {
    let checkout = Checkout::new();
    checkout.write_test("stepped", A_RULE, "opening");
    checkout.write_test("plain", "rule = 'a rule'\nchecks = ['recovery']\nnodes = [1]", "wait 1");
    let suite = "suite ./mine --mode real-time --election-timeout 300ms --jobs 1";
    assert_contains(&checkout.run(2, suite), &["1 test passed, 1 skipped", "needs a stepped run"]);

    checkout.write_test("stepped", A_RULE, "kill n4");
    assert_contains(&checkout.run(254, suite), &["entry stepped", "n4"]);
}

/// Runs the `rerun` command of a report, and requires that its run has the plan that the command names.
#[track_caller]
fn rerun(checkout: &Checkout, report: &str, status: i32) -> serde_json::Value {
    let command = line(report, "rerun").trim_start_matches("harness ");
    let named = checkout.read_json(command.split(' ').nth(2).expect("a plan"));
    checkout.run(status, command);
    let repeated = checkout.read_json("results/latest/plan.json");
    for field in ["seed", "date", "settings", "schedule", "rate", "stepped", "test"] {
        assert!(!named[field].is_null() && repeated[field] == named[field], "{field}");
    }
    repeated
}

#[apply(case)]
fn a_test_that_is_not_staged_ends_after_three_seeds_and_names_its_step() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_test("a", A_RULE, NEVER_STAGED);
    let text = checkout.run(2, "suite ./mine --jobs 1");
    assert_contains(&text, &["in 3 runs", "1 test not staged"]);
    assert_contains(line(&text, "unstaged"), &["elect n3 by n2"]);

    // An interrupted series has no last line.
    let journal = &checkout.find("results/mine", "journal.jsonl")[0];
    rerun(&checkout, &text, 2);
    let lines = checkout.read(journal);
    checkout.write(journal, &format!("{}\n", lines.trim_end().rsplit_once('\n').expect("lines").0));
    let interrupted = checkout.run(255, &format!("report {}", journal.trim_end_matches("/journal.jsonl")));
    assert_contains(line(&interrupted, "unstaged"), &["elect n3 by n2"]);
}

#[apply(case)]
fn a_copy_of_a_built_in_test_fails_like_it_and_reruns_with_its_seed() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write("mine/copy.toml", &checkout.run(0, "list tests raft/replaced-write"));
    let text = checkout.run(1, "suite mine/copy.toml --bug ack-before-commit --seed 7 --jobs 1");
    assert_contains(line(&text, "failure"), &["in copy"]);

    let plan = rerun(&checkout, &text, 1);
    assert_eq!(
        (&plan["seed"], &plan["test"], &plan["case"]),
        (&7.into(), &"mine/copy".into(), &"copy".into())
    );
}
