//! Tests a correct cluster with a harness that has a deliberate defect. Each run must blame the harness.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, run_command};

const UNKNOWN: i32 = 2;

const ERROR: i32 = 255;

fn assert_detected(mutant: &str, faults: &str, status: i32, message: &str) {
    if !sandbox::mutant::ARE_BUILT {
        test_runner::ignore("a release build has no mutants");
    }
    let checkout = Checkout::new();
    let time_limit = if faults == "none" { "1" } else { "4" };
    let mut command = checkout.command(&format!(
        "test --nodes 3 --seed 1 --rate 50 --json --faults {faults} --time-limit {time_limit}"
    ));
    // With a link that stays cut, the run may wait for the whole recovery limit.
    command.args((mutant == "heal-misses-a-link").then_some("--recovery-limit=2"));
    let text = run_command(status, command.env("HARNESS_MUTANT", mutant));
    assert!(text.contains(message), "{mutant}: {text}");
    assert!(status != ERROR || text.contains("a bug in harness"), "{mutant}: {text}");
}

#[apply(case)]
fn a_recorder_that_drops_completions_is_detected() {
    assert_detected("recorder-drops-completions", "none", ERROR, "the harness recorded a wrong history");
}

#[apply(case)]
fn a_recorder_that_misdates_events_is_detected() {
    assert_detected("recorder-misdates-completions", "none", ERROR, "the harness recorded a wrong history");
    // This history is well-formed.
    assert_detected("recorder-misdates-events", "none", ERROR, "ns too early");
}

#[apply(case)]
fn a_nemesis_that_does_nothing_is_detected() {
    assert_detected("nemesis-does-nothing", "kill:n1", UNKNOWN, "the harness never tried to inject kill");
}

#[apply(case)]
fn a_nemesis_that_only_reports_success_is_detected() {
    assert_detected(
        "nemesis-only-reports-success",
        "kill:n1",
        UNKNOWN,
        "the harness could not prove the effect of kill",
    );
}

#[apply(case)]
fn a_switch_that_does_nothing_is_detected() {
    assert_detected(
        "switch-does-nothing",
        "partition:n1",
        UNKNOWN,
        "the harness could not prove the effect of partition",
    );
}

#[apply(case)]
fn a_clock_that_does_nothing_is_detected() {
    require(Needs::Clocks);
    assert_detected(
        "clock-does-nothing",
        "clock-step:n1:offset_ms=60000",
        UNKNOWN,
        "the harness could not prove the effect of clock-step",
    );
}

#[apply(case)]
fn a_disk_that_does_nothing_is_detected() {
    require(Needs::Disks);
    assert_detected(
        "disk-does-nothing",
        "disk-full:n1",
        UNKNOWN,
        "the harness could not prove the effect of disk-full",
    );
}

#[apply(case)]
fn a_heal_that_misses_one_link_is_detected() {
    assert_detected(
        "heal-misses-a-link",
        "partition:n1",
        UNKNOWN,
        "the harness could not prove the end of partition",
    );
}

#[apply(case)]
fn a_power_loss_that_keeps_the_tail_is_detected() {
    require(Needs::Disks);
    for faults in ["power-loss", "all"] {
        assert_detected("power-loss-keeps-tail", faults, ERROR, "keeps the unsynced tail");
    }
}
