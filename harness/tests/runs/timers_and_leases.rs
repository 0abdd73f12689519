//! The tests of the suite `raft` that concern election timers, leases and members. `.ci/nightly/designs`
//! tries them on more designs of Raft.

use crate::support::{
    Checkout, add_switches, assert_contains, require_exactness, with_described_ordinary, with_ordinary,
};

const OPTIONS: &str = "--mode stepped --election-timeout 500ms --jobs 1 --shrink-budget 0";

/// The ordinary store without PreVote and CheckQuorum, which would keep most wrong timers from doing harm.
const TEXTBOOK: &str = "--system kv.toml --pre-vote off --check-quorum off";

fn with_switches() -> Checkout {
    let checkout = with_ordinary("correct");
    add_switches(&checkout);
    checkout
}

/// Figure 2 does not forbid this habit, so only the scenario outside of the suites may report it.
#[apply(case)]
fn a_timer_that_restarts_with_each_higher_term_fails_no_test_but_stalls_without_pre_vote() {
    require_exactness();
    let checkout = with_switches();
    let adopt = "def adopt_term(self, term):\n";
    let restart = "        if term > self.term:\n            self.reset_election_timer()\n";
    checkout.edit("kv.py", adopt, &format!("{adopt}{restart}"));

    let text = checkout.run(0, &format!("suite raft timer-refusal {TEXTBOOK} {OPTIONS}"));
    assert_contains(&text, &["1 test passed"]);

    let test = "test --system kv.toml --scenario outdated-node-campaigns-first --mode stepped --seed 1";
    assert_contains(&checkout.run(1, &format!("{test} --pre-vote off")), &["successor_writes was 0"]);
    checkout.run(0, &format!("{test} --pre-vote on"));
}

/// A candidate that repeats its requests can win without another timeout, which must not hide the bug.
#[apply(case)]
#[each(["timer-old-leader", "timer-refusal"])]
fn a_message_of_an_older_term_that_restarts_the_timer_fails_its_test(test: &str) {
    require_exactness();
    let checkout = with_switches();
    let handler = "    def on_request_vote(";
    let repeat = r#"        self.repeat_requests(self.term)

    def repeat_requests(self, term):
        if self.role == "candidate" and self.term == term:
            for peer in self.peers:
                self.send(peer, "request_vote", self.last_position())
            asyncio.get_running_loop().call_later(self.timeout / 5, self.repeat_requests, term)

"#;
    checkout.edit("kv.py", handler, &format!("{repeat}{handler}"));
    let suite = format!("suite raft {test} {TEXTBOOK} {OPTIONS}");
    assert_contains(&checkout.run(0, &suite), &["1 test passed"]);

    let is_outdated = "if term < self.term:\n";
    let restart = "            if self.role != 'leader':\n                self.reset_election_timer()\n";
    checkout.edit("kv.py", is_outdated, &format!("{is_outdated}{restart}"));
    assert_contains(&checkout.run(1, &suite), &["successor_writes was 0"]);
}

/// With CheckQuorum or PreVote, the bugs of these tests would go unnoticed.
#[apply(case)]
fn a_test_of_timers_does_not_pass_if_nothing_shows_that_the_outdated_node_was_heard() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let suite = format!("suite raft timer-old-leader timer-refusal --runs 1 --system kv.toml {OPTIONS}");
    assert_contains(&checkout.run(2, &suite), &["CheckQuorum is always on", "PreVote is always on"]);

    checkout.edit("kv.toml", "settings = { pre_vote = true, check_quorum = true }", "");
    assert_contains(&checkout.run(2, &suite), &["no failure in 2 runs", "2 tests not staged"]);
}

#[apply(case)]
fn an_assertion_is_not_judged_after_a_failed_step() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let elections = "hold all; deliver all; elect n1; deliver all; elect n2; deliver all";
    let assertion = "heal; assert leader_changes <= 0";
    let test = "test --system kv.toml --scenario ./steps.toml --rate 5 --seed 1";

    checkout.write_steps(3, &format!("{elections}; {assertion}"));
    checkout.run(1, test);

    checkout.write_steps(3, &format!("{elections}; deliver all until leader; {assertion}"));
    assert_contains(&checkout.run(2, test), &["a step has failed, and leader_changes was"]);
}

#[apply(case)]
fn a_transfer_that_the_store_makes_by_itself_explains_one_election_only() {
    require_exactness();
    let checkout = with_described_ordinary("priority", "full");
    let test = "test --system kv.toml --scenario ./steps.toml --rate 5 --seed 1";
    // n2 wins, and hands over to n1.
    let elections = "hold all; deliver all; elect n2 by n3; heal; wait 3";

    checkout.write_steps(3, &format!("{elections}; assert leader_changes <= 1"));
    assert_contains(&checkout.run(2, test), &["a leader may have handed over, and leader_changes was 2"]);

    checkout.write_steps(3, &format!("{elections}; assert leader_changes <= 0"));
    checkout.run(1, test);
}

#[apply(case)]
fn the_tests_of_leases_are_skipped_without_a_lease_or_without_drift() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let suite = format!("suite raft lease-* --system kv.toml {OPTIONS}");
    assert_contains(&checkout.run(2, &suite), &["7 tests skipped", "reads use no lease"]);

    checkout.edit("kv.toml", "settings = {", "settings = { lease_reads = true,");
    checkout.append("kv.toml", "[opt_in_faults]\nclock-rate = 'the lease has no margin'");
    let text = checkout.run(0, &suite.replace("lease-*", "lease-slow-clock lease-pause"));
    assert_contains(&text, &["1 test passed, 1 skipped", "[opt_in_faults]"]);
}

#[apply(case)]
fn the_suite_pre_vote_is_unknown_without_pre_vote() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.edit(
        "kv.toml",
        "pre_vote = true, check_quorum = true",
        "pre_vote = false, check_quorum = false",
    );
    checkout.edit("kv.toml", "[node]", "[node]\nenv = { PRE_VOTE = 'false', CHECK_QUORUM = 'false' }");

    let text = checkout.run(2, &format!("suite pre-vote --system kv.toml {OPTIONS} --runs 1"));
    assert_contains(&text, &["1 test passed", "22 tests: PreVote is always off"]);
}
