//! A reply that the client cannot read is no proof of an outage.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{STEPPED_ALONE, assert_contains, with_toy};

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
