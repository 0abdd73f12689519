//! The suite `pre-vote`, which tests rules of PreVote and CheckQuorum.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, column, with_bundled};

#[apply(case)]
fn tests_that_need_a_missing_switch_or_action_are_skipped_and_cost_no_run() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let description = r#"name = "always-pre-vote"
about = "a correct raft-kv in which PreVote cannot be switched off"
library = "etcd-raft"
settings = { election_ms = 1000, pre_vote = true, check_quorum = true }
client.etcd-v3.port = 2379
node.member = "{id}={address}:2380"
node.command = ["harness", "raft-kv", "--id={id}", "--peers={members}", "--listen-client={address}:2379", "--data-dir={data}", "--seed={seed}"]
"#;
    checkout.write("mine.toml", description);
    let entries = "benefit stickiness transfer isolated-node";
    let summary =
        checkout.json(0, &format!("suite pre-vote {entries} --system mine.toml --mode stepped --jobs 1"));
    for case in summary["cases"].as_array().expect("a list") {
        let (runs, state) = if case["name"] == "isolated-node" { (1, "passed") } else { (0, "skipped") };
        assert_eq!(case["runs"], runs, "{case}");
        assert!(
            case["tests"].as_array().expect("a list").iter().all(|rule| rule["state"] == state),
            "{case}"
        );
    }
}

#[apply(case)]
fn all_tests_are_decided_before_a_failure_is_shrunk() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    // The first entry fails.
    let options = "--bug candidate-skips-pre-vote --mode stepped --jobs 1 --shrink-budget 5s";
    let output = checkout.command(&format!("suite pre-vote split-vote asked-leader {options}")).output();
    let progress = String::from_utf8(output.expect("the harness starts").stderr).expect("text");
    let position = |text| progress.find(text).unwrap_or_else(|| panic!("{text}: {progress}"));
    assert!(position("asked-leader, seed 1") < position("shrink"), "{progress}");
}

// The two `[leader]` tables with the least that a description can show.
const THREE_PATTERNS: &str =
    r"leader = { term = 'became \S+ at term (\d+)', leader = 'became leader', follower = 'became follower' }";
const STATUS: &str = r#"leader.status = { request = "POST /v3/maintenance/status", body = "{}" }
leader.term = "/raftTerm"
leader.leader = { "/leader" = '(?<a>\d+)', "/header/member_id" = '(?<b>\d+)', where = "a == b" }"#;

/// `mine.toml` is raft-kv with this table `[leader]`.
fn with_leader_table(table: &str) -> Checkout {
    let checkout = with_bundled("black-box");
    checkout.edit("mine.toml", "library = \"etcd-raft\"", table);
    checkout.edit("mine.toml", r"leader.snapshot_taken = 'saved snapshot at index (\d+)'", "");
    checkout
}

const ON_MINE: &str = "--system mine.toml --mode stepped --jobs 1 --shrink-budget 0";

#[apply(case)]
fn a_status_shows_outcomes_and_a_test_about_messages_is_skipped() {
    require(Needs::Steps);
    let checkout = with_leader_table(STATUS);
    let suite = format!("suite pre-vote isolated-node former-leader {ON_MINE} --vary election-timeout=300ms");
    let output = checkout.output(&suite).split_whitespace().collect::<Vec<_>>().join(" ");
    assert_contains(&output, &["1 promise not tested", "3 tests passed, 1 skipped", "skipped former-leader"]);
}

#[apply(case)]
fn a_pattern_for_candidates_without_one_for_pre_candidates_costs_no_rule() {
    require(Needs::Steps);
    let checkout = with_leader_table(&THREE_PATTERNS.replace(" }", ", candidate = 'became candidate' }"));
    let summary =
        checkout.json(0, &format!("suite pre-vote isolated-node {ON_MINE} --vary election-timeout=300ms"));
    assert_eq!(column(&summary["cases"][0]["tests"], "state"), ["passed"; 3], "{summary}");
    assert_contains(&summary["cases"][0]["tests"][2].to_string(), &["rejoined nodes: 3", "limit: 20"]);
}

#[apply(case)]
fn a_test_is_not_staged_if_all_its_runs_miss_their_aim() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let fields = "rule = 'a rule'\nchecks = ['recovery']\nnodes = [1]\nprefers = 'workload=set'";
    checkout.write_test("a", fields, "wait 1; expect split_vote");
    let case = &checkout.json(2, "suite ./mine --jobs 1")["cases"][0];
    assert_eq!(case["runs"], 3, "{case}");
    assert_contains(&case["tests"][0].to_string(), &["not-staged", "split_votes was 0"]);
}

#[apply(case)]
fn the_suite_does_not_pass_without_the_rules_on_outcomes() {
    require(Needs::Steps);
    let checkout = with_leader_table(THREE_PATTERNS);
    let summary = checkout.json(2, &format!("suite pre-vote former-leader {ON_MINE}"));
    assert_eq!(summary["cases"][0]["tests"][0]["state"], "skipped", "{summary}");
    // The description no longer says whether the system has PreVote.
    checkout.edit("mine.toml", "\"--pre-vote={pre_vote_is}\", ", "");
    checkout.edit("mine.toml", "pre_vote_is = [{ if = \"pre_vote\", then = \"on\" }, \"off\"]", "");
    let summary = checkout.json(2, &format!("suite pre-vote isolated-node former-leader leader-returns {ON_MINE} --vary election-timeout=300ms"));
    assert_eq!(summary["cases"][0]["tests"][0]["state"], "skipped", "{summary}");
}

/// The bugs that terms and leaders are enough to find, each after the entry of the suite that finds it.
const VISIBLE_BUGS: [(&str, &str); 13] = [
    ("isolated-node", "skip-pre-vote"),
    ("isolated-node", "raise-term-on-pre-vote"),
    ("isolated-node", "pre-vote-despite-leader"),
    ("minority", "pre-vote-resets-timer"),
    ("newer-term", "silent-pre-vote-refusal"),
    ("newer-term", "ignore-refusal-term"),
    ("failed-round", "pre-candidate-keeps-leader"),
    ("earlier-rounds", "keep-old-pre-votes"),
    ("late-grant", "late-pre-vote-campaigns"),
    ("higher-term", "candidate-skips-pre-vote"),
    ("higher-term", "ignore-older-leader"),
    ("returned-node", "no-timeout-after-pre-vote"),
    ("check-quorum", "no-check-quorum"),
];

#[apply(case)]
fn a_correct_store_passes_the_whole_suite_with_three_patterns() {
    require(Needs::Steps);
    with_leader_table(THREE_PATTERNS).run(0, &format!("suite pre-vote {ON_MINE}"));
}

#[apply(case)]
#[each(VISIBLE_BUGS.map(|(_, bug)| bug))]
fn a_bug_fails_a_test_with_three_patterns(bug: &str) {
    assert_fails_a_test(THREE_PATTERNS, bug);
}

#[apply(case)]
#[each(VISIBLE_BUGS.map(|(_, bug)| bug))]
fn a_bug_fails_a_test_with_a_status(bug: &str) {
    assert_fails_a_test(STATUS, bug);
}

fn assert_fails_a_test(table: &str, bug: &str) {
    require(Needs::Steps);
    let (entry, _) = VISIBLE_BUGS.iter().find(|(_, known)| *known == bug).expect(bug);
    let summary = with_leader_table(table).json(1, &format!("suite pre-vote {entry} {ON_MINE} --bug {bug}"));
    assert!(column(&summary["cases"][0]["tests"], "state").contains(&"failed".into()), "{summary}");
}

#[apply(case)]
fn the_returning_leader_stays_cut_off_until_it_has_stepped_down() {
    let checkout = Checkout::new();
    checkout.simulate(1, "--scenario returning-leader --rate 30 --bug no-check-quorum");
    checkout.assert_verdicts("invalid", &["check-quorum"]);
    checkout.simulate(0, "--scenario returning-leader --rate 30");
    checkout.assert_verdicts("valid", &["check-quorum"]);
}

/// The followers still hear the deaf leader, so none of them campaigns.
#[apply(case)]
fn without_pre_vote_only_campaigns_extend_the_limit_of_an_outage() {
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 1; partition-deaf leader; wait 10; kill leader; wait 2.5; heal");
    checkout.simulate(1, "--scenario ./steps.toml --rate 30 --pre-vote off --check-quorum off");
    checkout.assert_verdicts("invalid", &["availability"]);
    let plan: serde_json::Value =
        serde_json::from_str(&checkout.read("results/latest/plan.json")).expect("it is JSON");
    assert_eq!(plan["expectations"]["majority_service"]["required"]["failed_elections_ms"], 12_000);
}
