//! Verdicts rest on the timers that the calibration measures, and on evidence that a bug could have shown.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{
    Checkout, assert_contains, require_exactness, with_described_ordinary, with_ordinary, with_subclass,
};

const OPTIONS: &str = "--system kv.toml --jobs 1 --shrink-budget 0";

/// The ordinary store with a fixed election timeout, and a description that states this one.
fn with_timeouts(variant: &str, real_ms: u64, stated_ms: u64) -> Checkout {
    let checkout = with_ordinary(variant);
    checkout.edit("kv.toml", "{election_ms}", &real_ms.to_string());
    checkout.edit("kv.toml", "settings = {", &format!("settings = {{ election_ms = {stated_ms},"));
    checkout
}

#[apply(case)]
fn the_measurement_replaces_a_wrong_timeout_and_the_plan_records_it() {
    require_exactness();
    let checkout = with_timeouts("correct", 150, 1000);
    let text = checkout.run(0, &format!("suite raft shorter-log {OPTIONS} --keep-files"));
    assert_contains(&text, &["1 test passed", "not the 1000 ms of `election_ms`"]);

    let path = checkout.find("results", "plan.json").remove(0);
    let plan = checkout.read_json(&path);
    let shortest_ms = plan["calibration"]["measured"]["timers"]["shortest_ms"].as_u64();
    assert!(matches!(shortest_ms, Some(130..=165)), "{shortest_ms:?}");
    assert!(!checkout.run(0, &format!("test --plan {path}")).contains("calibrating"));
}

#[apply(case)]
#[each(["20", "20000"])]
fn a_stated_timeout_that_is_far_off_does_not_prevent_the_measurement(stated_ms: &str) {
    require_exactness();
    let checkout = with_timeouts("correct", 1000, stated_ms.parse().expect("a number"));
    let text = checkout.run(0, &format!("suite raft shorter-log {OPTIONS}"));
    assert_contains(&text, &["1 test passed", &format!("not the {stated_ms} ms of `election_ms`")]);
}

#[apply(case)]
fn timers_are_measured_although_no_log_shows_that_a_pre_candidate_follows_again() {
    require_exactness();
    let checkout = with_subclass(
        "def __init__(self, *arguments): super().__init__(*arguments[:3], 300)
def become(self, role):
    if role == 'follower' and getattr(self, 'asked_in', None) == self.term: self.role = role
    else: super().become(role)
    if role == 'pre-candidate': self.asked_in = self.term
def on_pre_vote(self, *arguments):
    if monotonic() - self.leader_heard_at > 3 * self.timeout: super().on_pre_vote(*arguments)
def has_quorum(self): return True",
    );
    checkout.edit("kv.toml", "[leader]", "[leader]\npre_candidate = 'became pre-candidate'");
    checkout.edit("kv.toml", "check_quorum = true", "check_quorum = false");
    let text = checkout.run(0, &format!("suite raft leader-cut-off {OPTIONS}"));
    assert_contains(&text, &["1 test passed", "not the 1000 ms of `election_ms`"]);
}

/// The log shows the return to the leader late; or the node stays a pre-candidate, with a short timer.
#[apply(case)]
#[each(["late-line", "retries"])]
fn the_end_of_a_pre_vote_round_is_not_measured_as_a_timeout(habit: &str) {
    require_exactness();
    let checkout = with_subclass(&format!(
        "HABIT, asked_in = '{habit}', None
def later(self, share, *call): asyncio.get_running_loop().call_later(share * self.timeout, *call)
def is_asking(self): return self.role == 'pre-candidate' and self.asked_in == self.term
def ask_for_pre_votes(self):
    self.asked_in = self.term
    super().ask_for_pre_votes()
    if self.HABIT == 'retries': self.set_timer(0.4 * self.timeout, self.ask_for_pre_votes)
    else: self.later(1, lambda: self.role == 'follower' and self.become('follower'))
def become(self, role):
    if role == 'follower' and self.is_asking(): self.role = role
    else: super().become(role)
def step_down(self):
    if not (self.HABIT == 'retries' and self.is_asking()): super().step_down()
def reset_election_timer(self):
    if not (self.HABIT == 'retries' and self.is_asking()): super().reset_election_timer()
def on_pre_vote(self, *arguments): self.later(0.3, super().on_pre_vote, *arguments)
def has_quorum(self): return True"
    ));
    checkout.edit("kv.toml", "[leader]", "[leader]\npre_candidate = 'became pre-candidate'");
    checkout.edit("kv.toml", "check_quorum = true", "check_quorum = false");
    let text = checkout.run(0, &format!("suite raft one-vote {OPTIONS}"));
    assert!(!text.contains("not the 1000 ms of `election_ms`"), "{text}");
}

#[apply(case)]
fn the_limits_of_the_boot_and_the_recovery_grow_with_the_timeout() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 0.1; kill all; until injected; heal");
    let timers = "--election-timeout 40s --heartbeat 4s";
    checkout.run(0, &format!("test --scenario ./steps.toml {timers} --mode stepped --rate 1 --seed 1"));
}

#[apply(case)]
fn a_read_after_the_end_of_any_lease_stages_nothing_and_gets_a_long_timeout() {
    require_exactness();
    let checkout = with_timeouts("lease", 150, 150);
    let suite = format!("suite raft lease-slow-clock {OPTIONS}");
    let text = checkout.run(2, &format!("{suite} --runs 1"));
    assert_contains(&text, &["1 test not staged", "without any margin", "harness test --plan"]);

    checkout.edit("kv.toml", "\"150\"", "\"{election_ms}\"");
    let summary = checkout.json(0, &suite);
    let reason = summary["cases"][0]["tests"][0]["reason"].to_string();
    assert_contains(&reason, &["with an election timeout of 4000 ms"]);
}

#[apply(case)]
fn a_log_beside_the_faulty_disk_stages_no_test_of_syncs_and_gets_no_further_seed() {
    require_exactness();
    require(Needs::Disks);
    let checkout = with_ordinary("correct");
    checkout.edit("kv.toml", "\"{data}\"", "\"{files}\"");
    let command = r#"files.conf = "id = {id}"
command = ["sh", "-c", "echo {id} > {data}/id; exec \"$@\"", "sh", "#;
    checkout.edit("kv.toml", "command = [", command);

    let text = checkout.run(2, &format!("suite raft durable-entries durable-term {OPTIONS}"));
    assert_contains(
        &text,
        &["2 runs (2 inconclusive)", "2 tests not staged", "no file in {data} has changed"],
    );
}

#[apply(case)]
fn a_step_that_fails_with_each_seed_ends_the_attempts() {
    require_exactness();
    let summary = Checkout::new().json(2, "suite raft durable-vote --jobs 1");
    let runs = summary["cases"][0]["runs"].as_u64();
    assert!(matches!(runs, Some(3..=5)), "{runs:?} of 8 runs");
}

#[apply(case)]
fn a_failed_step_names_the_earlier_one_that_left_a_node_behind() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let opening = "hold all; deliver all; elect n1; deliver all; cut = partition n1<->n2; until injected";
    checkout.write_steps(3, &format!("{opening}; write 1 at n1; deliver all; elect n2 by n3"));
    let text = checkout.run(2, "test --scenario ./steps.toml --rate 1 --seed 1");
    assert_contains(&text, &["n3 timed out, and won instead", "line 10, `deliver all`, left n2 behind"]);

    checkout.write_steps(3, &format!("{opening}; write 1 at n1; deliver all; until split_vote within 0.1"));
    let text = checkout.run(2, "test --scenario ./steps.toml --rate 1 --seed 1");
    assert_contains(&text, &["timed out", "line 10, `deliver all`, left n2 behind"]);
}

#[apply(case)]
fn a_size_that_the_description_excludes_skips_only_its_test() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.edit("kv.toml", "nodes > 1", "nodes == 3");
    let text = checkout.run(0, &format!("suite raft minority shorter-log {OPTIONS}"));
    assert_contains(&text, &["1 test passed, 1 skipped"]);
}

#[apply(case)]
fn an_edited_module_is_measured_again() {
    require_exactness();
    let checkout = with_subclass(
        "def __init__(self, *arguments): super().__init__(*arguments[:3], __import__('timeout').MS)",
    );
    for ms in [300, 3000] {
        checkout.write("timeout.py", &format!("MS = {ms}"));
        assert_contains(&checkout.run(0, &format!("suite raft leader-cut-off {OPTIONS}")), &["calibrating"]);
    }
}

#[apply(case)]
fn cached_timers_convict_no_store_whose_timeout_comes_from_elsewhere() {
    require_exactness();
    // The results are no part of the code.
    let checkout = with_subclass(
        "def __init__(self, *arguments): super().__init__(*arguments[:3], open(sys.path[0] + '/results/ms').read())",
    );

    checkout.write("results/ms", "300");
    checkout.run(0, &format!("suite raft one-vote {OPTIONS}"));
    checkout.write("results/ms", "3000");
    assert_contains(&checkout.run(0, &format!("suite raft leader-cut-off {OPTIONS}")), &["has changed"]);
}

#[apply(case)]
fn roles_from_a_status_are_enough_to_measure_a_lease() {
    require_exactness();
    let checkout = with_described_ordinary("lease", "status");
    let text = checkout.run(2, &format!("suite raft deposed-read {OPTIONS}"));
    assert_contains(&text, &["no failure", "reads rely on a lease"]);
}

#[apply(case)]
fn a_declared_lease_counts_although_none_was_seen() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.edit("kv.toml", "settings = {", "settings = { lease_reads = true,");
    let text = checkout.output(&format!("suite raft lease-pause {OPTIONS} --runs 1"));
    assert!(text.contains("in 1 run") && !text.contains("skipped"), "{text}");
}
