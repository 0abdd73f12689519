//! A mistake that keeps a system from running is reported once, and never as a skipped test.

use crate::support::{Checkout, assert_contains, require_exactness, with_ordinary};

/// Four tests that share one calibration run.
const SUITE: &str =
    "suite raft late-vote shorter-log older-log late-append --election-timeout 500ms --jobs 1";

#[apply(case)]
#[each(["--bug no-such-bug", "--param no_such_parameter=1", "--binary ./not-built"])]
fn a_mistake_in_the_options_of_a_system_is_no_skipped_test(options: &str) {
    // This test does not apply either, because of the option that follows it.
    let text = Checkout::new().run(254, &format!("suite pre-vote isolated-node --pre-vote off {options}"));
    assert!(text.contains("error") && !text.contains("skipped"), "{text}");
}

#[apply(case)]
fn a_missing_program_stops_only_the_tests_of_its_own_system() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.write("not-built.toml", &checkout.edited("kv.toml", "\"python3\"", "'./not-built'"));

    let systems = "--vary system=./not-built.toml --vary system=./kv.toml";
    let text = checkout.run(254, &format!("suite raft late-vote --election-timeout 500ms {systems}"));
    assert_contains(&text, &["`./not-built` not found", "1 test passed"]);
    assert!(!text.contains("skipped"), "{text}");
}

#[apply(case)]
#[each(["", "--mode stepped"])]
fn a_first_boot_that_fails_in_both_modes_ends_the_series(mode: &str) {
    let checkout = with_ordinary("correct");
    checkout.edit("kv.toml", "[node]", "[node]\nboot_limit_s = 3");
    checkout.edit("kv.toml", "port = 8080", "port = 8081");

    let text = checkout.run(255, &format!("{SUITE} --system kv.toml {mode}"));
    assert_eq!(text.matches("did not serve").count(), 1, "{text}");
    assert_eq!(text.matches("calibrating").count(), 2, "{text}");
    // An argument may be a password, and this text ends up in the log of a CI job.
    assert!(!text.contains("ordinary_bugs.py"), "{text}");
    let log = text.lines().find_map(|line| line.split_once("the command of n1 is in ")).expect(&text).1;
    assert_contains(&checkout.read(log), &["/ordinary_bugs.py correct ", "/nodes/n1/data 500"]);
    assert!(checkout.plans("results").is_empty(), "{text}");
}

#[apply(case)]
fn a_script_that_no_longer_boots_is_noticed_although_its_interpreter_is_the_same() {
    require_exactness();
    let checkout = with_ordinary("correct");
    checkout.run(0, "suite raft late-vote --election-timeout 500ms --system kv.toml");
    checkout.edit("ordinary_bugs.py", "import mmap", "import no_such_module");

    let text = checkout.run(255, &format!("{SUITE} --system kv.toml"));
    assert_contains(&text, &["ended while booting", "no_such_module"]);
    assert!(!text.contains(", seed 1") && !text.contains("skipped"), "{text}");
}

#[apply(case)]
fn a_crash_in_the_first_boot_is_one_failure() {
    let checkout = with_ordinary("correct");
    checkout.edit("ordinary_bugs.py", "import mmap", "import os; os.abort()");

    let text = checkout.run(1, &format!("{SUITE} --system kv.toml"));
    assert_contains(&text, &["node crashed", "failed its first boot"]);
    assert!(!text.contains(", seed 1") && !text.contains("skipped"), "{text}");
}
