//! The suite `pre-vote`, which decides for each rule of PreVote and CheckQuorum whether a system keeps it.

use test_runner::{Needs, require};

use crate::support::{Checkout, with_bundled};

/// Requires that correct nodes keep the first rule of an entry, and that nodes with the bug break it.
#[track_caller]
fn only_the_bug_breaks(entry: &str, system: &str, bug: &str) {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let suite = format!(
        "suite pre-vote {entry} --system {system} --mode stepped --jobs 1 --shrink-budget 0 --vary election-timeout=300ms"
    );
    let correct = checkout.json(0, &suite);
    assert_eq!(correct["cases"][0]["rules"][0]["state"], "held", "{correct}");
    let broken = checkout.json(1, &format!("{suite} --bug {bug}"));
    assert_eq!(broken["cases"][0]["rules"][0]["state"], "broken", "{broken}");
}

#[apply(case)]
fn a_rule_of_pre_vote_is_held_or_broken() {
    only_the_bug_breaks("isolated-node", "raft-kv", "skip-pre-vote");
}

#[apply(case)]
#[ignore = "many runs"]
fn a_node_that_never_rejoins_or_never_times_out_again_breaks_a_rule() {
    only_the_bug_breaks("higher-term", "black-box", "ignore-older-leader");
    only_the_bug_breaks("returned-node", "black-box", "no-timeout-after-pre-vote");
}

#[apply(case)]
fn rules_that_need_a_missing_switch_or_action_do_not_apply_and_cost_no_run() {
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
        let (runs, state) = if case["name"] == "isolated-node" { (1, "held") } else { (0, "does-not-apply") };
        assert_eq!(case["runs"], runs, "{case}");
        assert!(
            case["rules"].as_array().expect("a list").iter().all(|rule| rule["state"] == state),
            "{case}"
        );
    }
}

#[apply(case)]
#[ignore = "many runs"]
fn all_rules_are_decided_before_a_failure_is_shrunk() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    // The first entry fails.
    let options = "--bug candidate-skips-pre-vote --mode stepped --jobs 1 --shrink-budget 5s";
    let output = checkout.command(&format!("suite pre-vote split-vote asked-leader {options}")).output();
    let progress = String::from_utf8(output.expect("the harness starts").stderr).expect("text");
    let position = |text| progress.find(text).unwrap_or_else(|| panic!("{text}: {progress}"));
    assert!(position("asked-leader, seed 1") < position("shrink"), "{progress}");
}

#[apply(case)]
#[ignore = "long runs"]
fn a_rule_whose_events_the_log_lacks_is_not_checked() {
    let checkout = with_bundled("black-box");
    let patterns = r"leader.term = 'became \S+ at term ([1-9]\d*)'
leader.leader = 'became leader'
leader.follower = 'became follower'";

    checkout.edit("mine.toml", "library = \"etcd-raft\"", patterns);

    let summary = checkout.json(2, "suite pre-vote former-leader --system mine.toml --runs 1");
    assert!(summary["cases"][0]["rules"][0]["state"] == "not-checked", "{summary}");
}
