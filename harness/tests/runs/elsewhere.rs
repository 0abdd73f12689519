//! A record in other hands: without privileges, in another checkout, or after an edit of a module.

use std::process::Stdio;

use nemesis::faults::Needs;
use nix::sys::signal::Signal;
use test_runner::require;

use crate::support::container::{refuse, require_relay};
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
    require_relay();
    (checkout, name)
}

#[apply(case)]
fn the_failure_of_a_privileged_night_is_replayed_closed_and_tested_in_a_container() {
    let (checkout, name) = after_a_red_night(RESTART, "loss-at-restart");
    let text = checkout.run(1, &format!("replay {name} --jobs 1"));
    assert!(text.contains("the failure has recurred") && !text.contains("in real time"), "{text}");

    checkout.write("build", "");
    assert_contains(&checkout.run(0, &format!("replay {name} --runs 1")), &["did not recur in 1 replay"]);
    checkout.run(0, &format!("close {name} fixed"));
    assert_contains(&checkout.run(0, &format!("{NIGHT} --night 2027-01-02")), &["1 regression scenario"]);
}

#[apply(case)]
fn a_replay_in_real_time_can_only_confirm_a_stepped_failure() {
    let (checkout, name) = after_a_red_night(RESTART, "loss-at-restart");
    refuse(&[libc::SYS_ptrace]);
    let replay = format!("replay {name} --runs 1");
    assert_contains(&checkout.run(1, &replay), &["is replayed in real time", "the failure has recurred"]);
    assert_contains(&checkout.run(255, &format!("replay {name} --until violation")), &["cannot step a run"]);

    checkout.write("build", "");
    let text = checkout.run(125, &replay);
    assert_contains(&text, &["a mode in which it was never seen"]);
    assert_eq!(text.contains("sudo"), !nix::unistd::geteuid().is_root(), "{text}");
    checkout.run(0, &format!("close {name} fixed"));
    let text = checkout.run(2, &format!("{NIGHT} --night 2027-01-02 --mode real-time"));
    assert_contains(&text, &["a pass proves nothing", "sudo"]);
}

#[apply(case)]
fn a_stepped_failure_is_shrunk_in_real_time() {
    let (checkout, name) = after_a_red_night(RESTART, "loss-at-restart");
    refuse(&[libc::SYS_ptrace]);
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
fn a_replay_does_not_call_an_edited_module_the_same() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let test =
        "test --system kv.toml --nodes 3 --mode stepped --seed 1 --faults none --time-limit 1 --rate 10";
    assert_contains(&checkout.run(0, test), &["3 nodes of ordinary ·"]);
    checkout.edit("kv.py", "random.uniform(1, 2)", "random.uniform(2, 3)");
    let text = checkout.run(0, "replay --runs 1");
    assert_contains(&text, &["a different run from the record", "a module or a class has changed"]);
    assert!(!text.contains("same"), "{text}");
}

#[apply(case)]
#[each(["interrupted", "killed"])]
fn a_series_starts_over_after_the_fix_of_a_module(end: &str) {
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
    assert_contains(&checkout.run(0, series), &["flaws.py changed, so the series starts over"]);
}

#[apply(case)]
fn a_series_continues_after_tee_and_starts_over_after_a_module_is_moved() {
    require(Needs::Steps);
    let checkout = with_toy("", "");
    checkout.write("lib/module.py", "");
    checkout.write("next/module.py", "");
    // Each attempt is interrupted after its first result.
    let series = format!("{STEPPED_ALONE} --runs 100000 --jobs 1");
    let attempt = |log: &str| {
        let mut command = checkout.command(&series);
        let mut harness = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
        let pipe = harness.stderr.take().expect("it is piped");
        let mut tee =
            checkout.program("tee", log).stdin(pipe).stdout(Stdio::null()).spawn().expect("it starts");
        checkout.wait_for_text(log, ", seed ");
        send(Signal::SIGTERM, &harness);
        harness.wait().and_then(|_| tee.wait()).expect("they are our children");
        checkout.read(log)
    };
    attempt("first");
    assert_contains(&attempt("second"), &["continuing after"]);
    for (from, to) in [("lib", "old"), ("next", "lib")] {
        std::fs::rename(checkout.path(from), checkout.path(to)).expect("a temporary directory");
    }
    assert_contains(&attempt("third"), &["the list of the files in the checkout changed"]);
}

#[apply(case)]
fn a_description_may_name_a_file_three_levels_above_its_checkout() {
    require(Needs::Steps);
    let checkout = with_toy("", "");
    checkout.write("a/b/repository/.git/HEAD", "");
    checkout
        .write("a/b/repository/mine.toml", &checkout.edited("mine.toml", "/mine.py", "/../../../mine.py"));
    checkout.run(0, &STEPPED_ALONE.replace("mine.toml", "a/b/repository/mine.toml"));
}
