//! A record in other hands: without privileges, in another checkout, or after an edit of a module.

use nemesis::faults::Needs;
use nix::sys::signal::Signal;
use sandbox::net::{SandboxKind, doctor};
use test_runner::require;

use crate::support::container::{CONTAINER, refuse};
use crate::support::{
    Checkout, STEPPED_ALONE, assert_contains, copy, require_exactness, run_command, send, wait_for,
    with_journal, with_ordinary, with_toy,
};

const NIGHT: &str = "nightly nightly.toml --runs 1 --jobs 1 --allow-programs";
const RESTART: &str = "kill n1; wait 0.2; heal; wait 1";

/// Runs a stepped night that finds a lost write, and then takes all privileges away. Returns the name of the
/// failure.
fn after_a_red_night(steps: &str, bug: &str) -> (Checkout, String) {
    let checkout = with_journal(steps);
    checkout.write("build", bug);
    checkout.append("nightly.toml", "runs = 1");
    let night = checkout.json(1, &format!("{NIGHT} --night 2027-01-01 --shrink-budget 0"));
    let name = night["failures"][0]["name"].as_str().expect("a failure").to_owned();
    refuse(&CONTAINER);
    if doctor::probe(&test_runner::tun()).kind == Ok(SandboxKind::Cooperative) {
        test_runner::ignore("this machine has no seccomp notifications");
    }
    (checkout, name)
}

#[apply(case)]
#[ignore = "many runs"]
fn a_stepped_failure_is_replayed_closed_and_tested_in_real_time() {
    let (checkout, name) = after_a_red_night(RESTART, "loss-at-restart");
    let text = checkout.run(1, &format!("replay {name} --jobs 1"));
    assert_contains(&text, &["is replayed in real time", "the failure has recurred"]);
    assert_contains(&checkout.run(255, &format!("replay {name} --until violation")), &["cannot step a run"]);

    checkout.write("build", "");
    let text = checkout.run(0, &format!("replay {name} --runs 1"));
    assert_contains(&text, &["did not recur in 1 replay", "in this mode, so this may be chance"]);
    assert_contains(&checkout.run(0, &format!("close {name} fixed")), &["is tried here in real time"]);
    let text = checkout.run(0, &format!("{NIGHT} --night 2027-01-02"));
    assert_contains(&text, &["1 stepped scenario had", "in real time", "1 regression scenario"]);
}

#[apply(case)]
#[ignore = "many runs in real time"]
fn a_stepped_failure_is_shrunk_in_real_time() {
    let (checkout, name) = after_a_red_night(RESTART, "loss-at-restart");
    let text = checkout.run(0, &format!("shrink {name}"));
    assert_contains(&text, &["is shrunk in real time", "kill"]);
    assert!(!text.contains("mode=stepped"), "{text}");
}

#[apply(case)]
fn a_failure_that_needs_a_disk_says_so() {
    require(Needs::Disks);
    let (checkout, name) = after_a_red_night("power-loss n1; wait 0.2; heal; wait 1", "");
    for command in ["replay", "shrink"] {
        let text = checkout.run(255, &format!("{command} {name}"));
        assert_contains(&text, &["cannot inject power-loss, which needs a faulty disk"]);
    }
}

/// The description is in `test/`, and its script imports a module from outside that directory.
#[apply(case)]
#[each(["with-git", "without-git"])]
fn nodes_see_the_same_paths_in_every_checkout(kind: &str) {
    require_exactness();
    let checkout = with_toy("", "");
    let script =
        "import os, sys\nsys.path.append(os.path.dirname(__file__) + '/..')\nprint(__file__)\nimport mine";
    checkout.write("first/test/start.py", script);
    checkout.write("first/test/mine.toml", &checkout.edited("mine.toml", "mine.py", "start.py"));
    for name in ["mine.py", "toy.py"] {
        checkout.write(&format!("first/{name}"), &checkout.read(name));
    }
    if kind == "with-git" {
        checkout.write("first/.git/HEAD", "");
    }
    let run_in = |directory: &str, arguments: &str| {
        let mut command = checkout.command(arguments);
        run_command(0, command.current_dir(checkout.path(directory)))
    };
    let other = "a-checkout-with-a-much-longer-name";
    copy(&checkout.path("first"), &checkout.path(other));
    run_in("first/test", STEPPED_ALONE);
    let text = run_in(
        &format!("{other}/test"),
        "replay ../../first/test/results/latest --system mine.toml --runs 1",
    );
    assert_contains(&text, &["the same run as the record", "identical stdout and stderr"]);
}

#[apply(case)]
#[ignore = "many runs"]
fn a_replay_does_not_call_an_edited_module_the_same() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let test =
        "test --system kv.toml --nodes 3 --mode stepped --seed 1 --faults none --time-limit 1 --rate 10";
    assert_contains(&checkout.run(0, test), &["3 nodes of ordinary ·"]);
    checkout.edit("kv.py", "random.uniform(1, 2)", "random.uniform(2, 3)");
    let text = checkout.run(0, "replay --runs 1");
    assert_contains(&text, &["another run than the record", "a module or a class has changed"]);
    assert!(!text.contains("same"), "{text}");
}

#[apply(case)]
#[ignore = "many runs"]
#[each(["interrupted", "killed"])]
fn a_series_starts_anew_after_the_fix_of_a_module(end: &str) {
    let checkout = with_journal(RESTART);
    checkout.write("build", "");
    checkout.write("flaws.py", "bugs = ['loss-at-restart']");
    checkout.edit("journal.py", "bugs = open(build).read().split()", "from flaws import bugs");
    let series = "test --system journal.toml --scenario ./steps.toml --seed 1 --runs 4 --jobs 1";
    let mut first = checkout.start(series);
    wait_for("a failure", || {
        checkout
            .find("results", "journal.jsonl")
            .iter()
            .any(|journal| checkout.read(journal).contains("occurred"))
    });
    send(if end == "killed" { Signal::SIGKILL } else { Signal::SIGTERM }, &first);
    first.wait().expect("it is our child");

    checkout.write("flaws.py", "bugs = []");
    assert_contains(&checkout.run(0, series), &["flaws.py changed, so the series starts anew"]);
}
