//! Correct designs raise no alarm, and no bug hides in what the harness allows them.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{
    Checkout, assert_contains, repository, require_exactness, with_described_ordinary, with_ordinary,
};

const OPTIONS: &str = "--system kv.toml --jobs 1 --election-timeout 500ms";
const ONE_VOTE: &str = "self.storage.vote in (None, peer) and ";

fn declare(checkout: &Checkout, line: &str) {
    checkout.edit("kv.toml", "[node]", &format!("{line}\n[node]"));
}

#[apply(case)]
fn a_lease_gets_its_line_and_then_passes_unless_it_is_too_long() {
    require_exactness();
    let checkout = with_ordinary("lease");
    let suite = format!("suite raft deposed-read {OPTIONS}");
    assert_contains(&checkout.run(1, &suite), &["moved the clocks apart", "`lease_reads = true`"]);

    checkout.edit("kv.toml", "settings = {", "settings = { lease_reads = true,");
    assert_contains(&checkout.run(0, &suite), &["1 test passed"]);

    checkout.edit("ordinary_variants.py", "LEASE = 0.9", "LEASE = 1.8");
    let text = checkout.run(1, &suite);
    assert!(text.contains("stale read") && !text.contains("lease_reads"), "{text}");
}

#[apply(case)]
fn a_stale_read_of_the_newest_leader_gets_no_hint_about_leases() {
    require_exactness();
    let text = with_ordinary("local-read").run(1, &format!("suite raft new-leader-read {OPTIONS}"));
    assert!(text.contains("stale read") && !text.contains("lease_reads"), "{text}");
}

#[apply(case)]
fn a_declared_lease_hides_no_forgotten_vote() {
    require_exactness();
    require(Needs::Disks);
    let checkout = with_ordinary("lease");
    checkout.edit("kv.toml", "settings = {", "settings = { lease_reads = true,");
    checkout.edit("kv.py", "self.storage.save_term(self.term, peer)", "self.storage.vote = peer");
    assert_contains(&checkout.run(1, &format!("suite raft durable-vote {OPTIONS}")), &["two leaders"]);
}

#[apply(case)]
fn local_reads_pass_and_hide_no_lost_write() {
    require_exactness();
    let checkout = with_ordinary("stale-reads");
    declare(&checkout, "defaults = { consistency = 'stale', recovery_limit_s = 4 }");
    let suite = format!("suite raft shorter-log {OPTIONS}");
    assert_contains(&checkout.run(0, &suite), &["1 test passed"]);
    checkout.edit("kv.py", "(None, peer) and position >= self.last_position()", "(None, peer)");
    checkout.run(1, &suite);
}

#[apply(case)]
fn udp_skips_the_tests_that_order_messages() {
    require_exactness();
    let text = with_ordinary("udp").run(2, &format!("suite raft shorter-log {OPTIONS}"));
    assert_contains(&text, &["in 1 run", "1 test skipped", "UDP"]);
}

#[apply(case)]
fn a_store_in_memory_is_never_restarted() {
    let checkout = with_ordinary("correct");
    declare(&checkout, "excluded_faults.kill = 'all state is in memory'");
    let text = checkout.run(2, &format!("suite raft all-restart durable-term {OPTIONS}"));
    assert_contains(&text, &["in 0 runs", "2 tests skipped", "all state is in memory"]);
}

#[apply(case)]
fn a_timeout_that_is_not_stated_proves_no_node_late() {
    let checkout = with_ordinary("correct");
    checkout.edit("kv.toml", "{election_ms}", "5000");
    let text = checkout.run(2, "suite raft leader-cut-off --system kv.toml");
    assert_contains(&text, &["1 test skipped", "`settings.election_ms`"]);

    checkout.write_steps(3, "partition leader; wait 6; heal");
    let text = checkout
        .run(0, "test --system kv.toml --scenario ./steps.toml --mode stepped --rate 5 --seed 1 --verbose");
    assert_contains(&text, &["it needs `settings.election_ms`"]);
}

#[apply(case)]
fn an_expected_error_may_have_the_status_of_a_success_but_hides_no_other_response() {
    let checkout = with_ordinary("correct");
    declare(&checkout, "expected_errors = '^200 .*UNAVAILABLE'");
    let busy = r#"def read(self, key):
        if random.random() < 0.3: return 200, '{"status":"UNAVAILABLE"}'"#;
    checkout.edit("kv.py", "def read(self, key):", busy);
    let test = "test --system kv.toml --mode stepped --nodes 3 --faults none --time-limit 2 --seed 1";
    checkout.run(0, test);
    checkout.edit("kv.py", "UNAVAILABLE", "GARBLED");
    assert_contains(&checkout.run(2, test), &["could not be judged"]);
}

/// A store that logs each PreVote request with the term that its sender would begin. The description has
/// this line with the pattern `term`.
fn with_logged_requests(variant: &str, pattern: &str) -> Checkout {
    require_exactness();
    let checkout = with_ordinary(variant);
    checkout.edit("kv.py", "in term {self.term}", "term={self.term}");
    let receive = "def receive(self, peer, term, kind, arguments):";
    let log =
        "if kind == 'request_pre_vote': print(f'vote request term={term + 1} pre=true', file=sys.stderr)";
    checkout.edit("kv.py", receive, &format!("{receive}\n        {log}"));
    checkout.edit("kv.toml", r"term = 'in term (\d+)'", pattern);
    checkout
}

const ANY_TERM: &str = r"term = 'term=(\d+)'";

#[apply(case)]
#[each(["raft one-vote", "pre-vote isolated-node"])]
fn the_term_of_a_logged_request_proves_no_violation(test: &str) {
    let text = with_logged_requests("correct", ANY_TERM).run(2, &format!("suite {test} {OPTIONS}"));
    assert_eq!(text.matches("`leader.term`").count(), 1, "{text}");
    assert_contains(&text, &["`vote request term="]);
}

#[apply(case)]
fn the_patterns_of_the_readme_ignore_requests_and_still_find_bugs() {
    let readme = std::fs::read_to_string(repository().join("README.md")).expect("the README");
    let line = readme.lines().find(|line| line.starts_with("term = ")).expect("its pattern");
    let isolated = format!("suite pre-vote isolated-node {OPTIONS}");

    let checkout = with_logged_requests("correct", line);
    checkout.run(0, &isolated);
    checkout.run(0, "init");
    assert_contains(&checkout.read("mykv.toml"), &[line.split("  #").next().expect("a line")]);

    checkout.edit("kv.py", ONE_VOTE, "");
    assert_contains(&checkout.run(1, &format!("suite raft one-vote {OPTIONS}")), &["two leaders"]);
    let text = with_logged_requests("skips-pre-vote", line).run(1, &isolated);
    assert_contains(&text, &["broken   an isolated node keeps its term"]);
    assert_eq!(text.matches("  broken ").count(), 1, "{text}");
}

#[apply(case)]
#[ignore = "needs enough CPU within a limit in real time"]
fn doctor_quotes_a_term_without_a_role_and_accepts_a_node_that_cannot_lead_alone() {
    let checkout = with_logged_requests("correct", r"term = 'became \S+ term=(\d+)'");
    checkout.edit("kv.toml", "requires.", "# requires.");
    checkout.edit("kv.toml", "[node]", "[node]\nboot_limit_s = 8");
    assert_contains(&checkout.run(0, "doctor --system kv.toml"), &["1 node: NO: a single node"]);
    checkout.edit("kv.toml", r"became \S+ ", "");
    assert_contains(&checkout.output("doctor --system kv.toml"), &["without a role", "vote request term=1"]);
}

#[apply(case)]
fn followers_may_refuse_the_writes_of_random_rounds() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.write_steps(3, "hold all; deliver all; elect n1; deliver all; optional write 1 at n2; rounds 4");
    checkout.run(0, "test --system kv.toml --scenario ./steps.toml --rate 5 --seed 1");
    assert_contains(&checkout.read("results/latest/history.jsonl"), &["n2 refused every write"]);
}

#[apply(case)]
fn short_advances_fire_no_timer() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let advances = "advance 1ms at n2; ".repeat(30);
    checkout.write_steps(
        3,
        &format!(
            "hold all; deliver all; elect n1; deliver all; {advances}heal; until served; assert timeouts <= 0"
        ),
    );
    checkout.run(0, "test --scenario ./steps.toml --rate 5 --seed 1 --pre-vote off");
}

#[apply(case)]
fn a_status_that_hangs_costs_one_timeout_per_command() {
    require_exactness();
    let checkout = with_described_ordinary("correct", "status");
    checkout.write_steps(
        3,
        "hold all; deliver all; elect n1; deliver all; pause n3; until injected; elect n2 by n3",
    );
    let text = checkout.run(2, "test --system kv.toml --scenario ./steps.toml --rate 1 --seed 1");
    assert_contains(&text, &["status of n3 hung"]);
    let end = checkout.events("stage").pop().expect("the run has stages");
    assert!(end["time"].as_u64() < Some(20_000_000_000), "{end}");
}
