//! A reply proves only what the description declares, or what the boot has seen.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, STEPPED_ALONE, assert_contains, require_exactness, with_subclass, with_toy};

#[apply(case)]
fn a_value_that_cannot_be_parsed_is_unknown_at_once() {
    require(Needs::Steps);
    let checkout = with_toy("", "");
    checkout.edit("toy.py", "text = values[-1]", "text = b'0x' + values[-1]");
    assert_contains(&checkout.run(2, STEPPED_ALONE), &["could not be judged"]);
    let end = checkout.events("stage").pop().expect("a stage")["time"].as_u64();
    assert!(end < Some(10_000_000_000), "the run lasted {end:?} ns");
}

#[apply(case)]
fn such_a_value_does_not_hide_that_writes_fail() {
    require(Needs::Steps);
    let script = "began = time.monotonic()\ntoy.refuses = lambda: time.monotonic() > began + 1";
    let checkout = with_toy("expected_errors = '^421 '", script);
    checkout.edit("toy.py", "text = values[-1]", "text = b'0x' + values[-1]");
    checkout.edit("toy.py", "if refuses():", "if refuses() and self.command == 'PUT':");
    checkout.run(1, &format!("{STEPPED_ALONE} --recovery-limit 2"));
    checkout.assert_verdicts("invalid", &["recovery"]);
}

const CUT_OFF: &str =
    "test --system kv.toml --mode stepped --seed 1 --nodes 3 --rate 20 --scenario ./steps.toml";

/// A leader that steps down answers its waiting clients with this Python value, although their entries may
/// still commit. The leader of `steps.toml` can send, but hears nothing.
fn with_error(error: &str, methods: &str) -> Checkout {
    let checkout = with_subclass(&format!(
        "
def step_down(self):
    super().step_down()
    for index in list(self.waiting):
        for _, client in self.waiting.pop(index): client.set_result({error})
{methods}"
    ));
    checkout.write_steps(3, "wait 3; partition-deaf leader; wait 4; heal; wait 1");
    checkout
}

#[apply(case)]
fn an_undeclared_400_leaves_a_write_unknown() {
    require_exactness();
    let checkout = with_error("(400, 'leadership lost')", "");
    let test =
        "suite raft in-flight/write+majority+deposed+appends --system kv.toml --jobs 1 --shrink-budget 0";
    assert_contains(&checkout.run(0, test), &["1 test passed"]);

    checkout.edit("kv.toml", "not_leader =", "refused = '^400 '\nnot_leader =");
    checkout.run(1, test);
}

#[apply(case)]
fn a_request_that_is_always_malformed_gets_advice() {
    let checkout = with_error("None", "def apply(self, entry): return 400, 'bad request'");
    checkout.edit("kv.toml", "[node]", "[node]\nboot_limit_s = 5");
    assert_contains(
        &checkout.run(255, CUT_OFF),
        &["400 bad request", "check the request in the description"],
    );
}

/// Every answer is a success with a code. A read returns this Python expression.
fn with_envelope(value: &str) -> Checkout {
    let read = format!("def read(self, key): return 200, json.dumps(dict(code=0, msg='', data={value}))");
    let checkout = with_error("(200, json.dumps(dict(code=1003, msg='please retry', data=None)))", &read);
    checkout.edit("kv.toml", "not_leader =", "value = '/data'\nabsent.'/data' = '^null$'\nnot_leader =");
    checkout
}

#[apply(case)]
fn an_error_in_an_envelope_proves_no_missing_key() {
    let checkout = with_envelope("self.values.get(key)");
    let test = format!("{CUT_OFF} --election-timeout 300ms");
    assert_contains(&checkout.run(2, &test), &["proves no missing key", "please retry"]);

    checkout.edit("kv.toml", "[node]", "expected_errors = '\"code\": 1003'\n[node]");
    checkout.run(0, &test);
}

#[apply(case)]
fn an_envelope_hides_no_stale_read() {
    let checkout = with_envelope("self.values.get(key) if self.term == 1 else None");
    checkout.run(1, &format!("{CUT_OFF} --election-timeout 300ms --keep-going"));
    checkout.assert_verdicts("invalid", &["linearizable"]);
}
