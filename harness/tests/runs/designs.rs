//! Correct designs raise no alarm, and no bug hides in what the harness allows them.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, repository, require_exactness, run_command, with_ordinary};

const OPTIONS: &str = "--system kv.toml --mode stepped --jobs 1 --election-timeout 500ms";

fn declare(checkout: &Checkout, line: &str) {
    checkout.edit("kv.toml", "[node]", &format!("{line}\n[node]"));
}

#[apply(case)]
fn a_measured_lease_gets_its_own_tests_which_fail_if_it_is_too_long() {
    require_exactness();
    let checkout = with_ordinary("lease");
    let suite = format!("suite raft deposed-read {OPTIONS}");
    assert_contains(&checkout.run(2, &suite), &["1 test skipped", "reads rely on a lease"]);
    let slow_clock = "suite raft lease-slow-clock --system kv.toml --mode stepped --election-timeout 1s";
    assert_contains(&checkout.run(0, slow_clock), &["1 test passed"]);

    checkout.edit("ordinary_variants.py", "LEASE = 0.9", "LEASE = 1.0");
    let text = checkout.run(1, slow_clock);
    assert!(text.contains("stale read") && !text.contains("exceeded that bound"), "{text}");

    // This is how a leader behaves that answers reads until CheckQuorum deposes it.
    checkout.edit("ordinary_variants.py", "LEASE = 1.0", "LEASE = 1.8");
    checkout.edit("kv.toml", "settings = {", "settings = { lease_reads = true,");
    assert_contains(&checkout.run(1, &suite), &["stale read on", "excuses no stale read"]);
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
    let text = checkout.run(2, "suite raft leader-cut-off --system kv.toml --mode real-time");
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

#[apply(case)]
fn a_vote_outside_of_the_data_leaves_its_promise_untested() {
    require_exactness();
    require(Needs::Disks);
    let checkout = with_tinykv();
    let suite = "suite raft durable-vote durable-vote-after-step-down --system kv.toml --jobs 1";
    assert_contains(&checkout.run(0, suite), &["2 tests passed"]);

    let votes = format!("\"-votes={}\", \"-bug=none\"", checkout.path("").display());
    checkout.edit("kv.toml", "\"-bug=none\"", &votes);
    assert_contains(&checkout.run(2, suite), &["1 promise not tested", "could not have failed"]);
}

#[apply(case)]
fn only_an_addition_shows_an_entry_that_is_applied_twice() {
    require(Needs::Steps);
    let checkout = with_tinykv();
    checkout.edit("kv.toml", "not_leader =", "add = 'POST /kv/{key}'\nnot_leader =");
    let test =
        "test --system kv.toml --mode stepped --nodes 3 --faults none --time-limit 3 --snapshot-entries 7";
    checkout.run(0, &format!("{test} --workload unguarded-counter"));

    checkout.edit("kv.toml", "\"-bug=none\"", "\"-repeats-entry\"");
    checkout.run(0, test);
    checkout.run(1, &format!("{test} --workload unguarded-counter"));
}

#[apply(case)]
fn a_store_that_cannot_boot_alone_skips_that_size() {
    require_exactness();
    let text = with_tinykv().run(0, "suite raft single-node all-restart --system kv.toml --jobs 1");
    assert_contains(&text, &["a single node does not serve", "harness test --budget 5m --system kv.toml"]);
}

/// A checkout with the store in Go, in the design `textbook`.
fn with_tinykv() -> Checkout {
    let checkout = Checkout::with_python();
    let mut build = checkout.program("go", "build -trimpath -buildvcs=false -o");
    run_command(
        0,
        build.arg(checkout.path("server")).current_dir(repository().join("harness/tests/fixtures/tinykv")),
    );
    checkout.write("kv.toml", &checkout.read("tinykv/kv.toml").replace("./tinykv", "./server"));
    checkout
}
