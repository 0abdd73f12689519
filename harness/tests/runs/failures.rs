//! The life of a failure: it is found, shrunk, accepted, closed, and returns. All runs are stepped, so that
//! load changes nothing.

use std::collections::BTreeSet;

use nemesis::faults::Needs;
use nix::sys::signal::Signal;
use serde_json::{Value as Json, json};
use test_runner::require;

use crate::support::{Checkout, assert_contains, column, copy, finish, run_command, send, with_journal};

const TEST: &str = "test --system ./journal.toml --scenario ./steps.toml";

const ONE_RUN: &str = "--runs 1 --shrink-budget 0";

const SHRINKING: &str = "--runs 1 --shrink-budget 1h";

impl Checkout {
    /// Runs a night with these bugs, requires its exit status and the states of its failures, and returns its
    /// summary.
    #[track_caller]
    fn nightly(&self, day: u32, bugs: &str, options: &str, status: i32, states: &[&str]) -> Json {
        self.write("build", bugs);
        let summary =
            self.json(status, &format!("nightly --night 2027-01-0{day} --jobs 1 --allow-programs {options}"));
        assert_eq!(column(&summary["failures"], "state"), states, "{}", self.report(day));
        summary
    }

    fn report(&self, day: u32) -> String {
        self.read(&format!("results/nightly/2027-01-0{day}-1of1/summary.md"))
    }

    #[track_caller]
    fn reports(&self, day: u32, text: &str) {
        assert!(self.report(day).contains(text), "{text}\n{}", self.report(day));
    }

    /// Runs the first `accept` or `close` that the report of a night offers. Returns the file, and the
    /// output.
    fn commit(&self, day: u32, command: &str) -> (String, String) {
        let report = self.report(day);
        let start = format!("harness {command} ");
        let name = report.lines().find_map(|line| line.strip_prefix(&start)?.strip_suffix(" REASON"));
        let output = self.run(0, &format!("{command} {} issue-1", name.expect(&report)));
        let file = output.lines().find_map(|line| line.strip_prefix("  saved    ")).expect(&output);
        (file.to_owned(), output)
    }

    /// Takes the faults out of the suite, so that only a replay can show a bug.
    fn stop_faults(&self) {
        let calm = "faults = 'none', time-limit = 1, mode = 'stepped', nodes = 1";
        self.edit("nightly.toml", "scenario = './steps.toml'", calm);
    }
}

#[apply(case)]
fn a_failure_is_red_until_a_commit_accepts_or_closes_it_and_again_when_it_returns() {
    let checkout = with_journal("kill n1");
    let new = &checkout.nightly(1, "loss-at-restart", SHRINKING, 1, &["open"])["failures"][0];
    assert_eq!([&new["faults"], &new["shrunk"]["untested"]], [&json!(["kill"]), &json!([])]);
    let (rule, output) = checkout.commit(1, "accept");
    assert!(checkout.read(&rule).lines().count() == 8 && !output.contains("warning"), "{output}");

    checkout.edit("nightly.toml", "'a'", "'renamed'");
    assert_eq!(
        checkout.nightly(2, "loss-at-restart", SHRINKING, 0, &["accepted"])["acceptances"][0]["matches"],
        1
    );
    assert!(!checkout.path("results/nightly/2027-01-02-1of1/runs/triage").exists(), "it is not shrunk again");

    let (regression, output) = checkout.commit(2, "close");
    assert!(!checkout.path(&rule).exists(), "{output}");
    checkout.stop_faults();
    checkout.nightly(3, "", ONE_RUN, 0, &["closed"]);
    checkout.nightly(4, "loss-at-restart", "--budget 0", 1, &["open", "closed"]);
    checkout
        .reports(4, &format!("the regression scenario {} has failed", &regression["results/saved/".len()..]));
    checkout.run(1, &format!("replay {regression} --jobs 1"));
}

#[apply(case)]
fn a_failure_that_recurs_on_the_day_of_its_fix_stays_open() {
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    let (file, _) = checkout.commit(1, "close");
    checkout.nightly(1, "loss-at-restart", "--budget 0", 1, &["open", "closed"]);
    checkout.edit(&file, "issue-1", "another reason");
    checkout.nightly(2, "", "--budget 0", 1, &["open", "closed"]);
    checkout.commit(2, "close");
    checkout.nightly(3, "", ONE_RUN, 0, &["closed", "closed"]);
}

#[apply(case)]
fn a_downloaded_failure_is_closed_by_a_fix_that_waits_for_its_review() {
    let ci = with_journal("kill n1");
    let laptop = Checkout::new();
    let name = ci.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"])["failures"][0]["name"].take();
    // The artifact of the action has no runs.
    std::fs::remove_dir_all(ci.path("results/nightly/2027-01-01-1of1/runs")).expect("our own files");
    copy(&ci.path("results/nightly/2027-01-01-1of1"), &laptop.path("artifact/nightly/2027-01-01-1of1"));
    let close = format!("close {}", name.as_str().expect("a name"));
    assert_contains(&laptop.run(254, &format!("{close} REASON")), &["the reason is missing"]);
    laptop.run(0, &format!("{close} fixed"));

    let shrunk = &ci.nightly(2, "loss-at-restart", SHRINKING, 1, &["open"])["failures"][0];
    assert_eq!([&shrunk["name"], &shrunk["shrunk"]["is_finished"]], [&name, &json!(true)]);
    copy(&laptop.path("results/saved"), &ci.path("results/saved"));
    ci.nightly(3, "", ONE_RUN, 0, &["closed"]);
}

#[apply(case)]
fn no_option_or_file_name_hides_an_open_failure_and_a_suite_tracks_none() {
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    checkout.write("other.toml", &checkout.read("nightly.toml"));
    checkout.remove("nightly.toml");
    assert_contains(&checkout.run(254, "nightly --list"), &["has no nightly.toml"]);
    checkout.nightly(
        2,
        "",
        "other.toml a --mode stepped --seed 1 --history elsewhere --budget 0",
        1,
        &["open"],
    );
    checkout.run(0, &format!("suite other.toml --allow-programs --jobs 1 {ONE_RUN}"));
}

#[apply(case)]
fn a_regression_scenario_gets_new_seeds_and_only_a_rule_that_names_it_accepts_its_failure() {
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    let rule = checkout.read(&checkout.commit(1, "accept").0);
    checkout.commit(1, "close");
    checkout.write("results/saved/another-bug.toml", &rule);
    for day in [2, 3] {
        checkout.nightly(day, "", "--budget 0 --keep-files", 2, &["closed"]);
    }
    let plans = [2, 3].map(|day| checkout.plans(&format!("results/nightly/2027-01-0{day}-1of1")));
    let seeds: BTreeSet<_> = plans.iter().flatten().map(|plan| plan.seed).collect();
    assert_eq!(seeds.len(), 3, "the recorded seed, and a new one in each night");

    checkout.nightly(4, "loss-at-restart", ONE_RUN, 1, &["open", "accepted", "closed"]);
    checkout.reports(4, r"its \`regressions\` do not list");
    checkout.commit(4, "accept");
    checkout.nightly(5, "loss-at-restart", ONE_RUN, 0, &["accepted", "accepted", "closed"]);
}

#[apply(case)]
fn a_night_names_each_committed_file_that_it_would_overlook() {
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    let (file, _) = checkout.commit(1, "close");
    checkout.write("results/saved/old.toml.txt", "");
    checkout
        .write("results/saved/typo.toml", "[[accept]]\nsystem = 'a'\nkinds = ['lost-wrte']\nreason = 'b'");
    checkout.write("new.toml", &checkout.edited("journal.toml", "name = \"journal\"", "name = \"new\""));
    checkout.edit("nightly.toml", "journal.toml", "new.toml");
    checkout.nightly(2, "", ONE_RUN, 2, &["closed"]);
    assert_contains(
        &checkout.report(2),
        &["old.toml.txt was ignored", r"\`lost-wrte\`", r"add \`retired = true\`"],
    );
    checkout.remove("results/saved/old.toml.txt");
    checkout.remove("results/saved/typo.toml");
    checkout.edit(&file, "reason", "retired = true\nreason");
    checkout.nightly(3, "", ONE_RUN, 0, &["closed"]);
}

#[apply(case)]
fn git_adds_only_the_saved_files() {
    test_runner::require_program("git");
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    let (rule, _) = checkout.commit(1, "accept");
    run_command(0, &mut checkout.program("git", "init --quiet"));
    let added = run_command(0, &mut checkout.program("git", "add --dry-run results"));
    assert_eq!(added.trim(), format!("add '{rule}'"));
}

#[apply(case)]
fn the_history_alone_has_the_failure_of_a_killed_night() {
    let checkout = with_journal("kill n1");
    checkout.write("build", "loss-at-restart");
    let mut night =
        checkout.command("nightly --night 2027-01-01 --jobs 1 --allow-programs").spawn().expect("it starts");
    let journal = "results/nightly/2027-01-01-1of1/journal.jsonl";
    checkout.wait_for_text(journal, "{\"run\"");
    night.kill().and_then(|()| night.wait()).expect("it is our child");
    checkout.remove(journal);
    checkout.nightly(2, "", "--budget 0", 1, &["open"]);
    assert_contains(&checkout.run(254, "nightly --history journal.py"), &["make it a directory"]);
}

#[apply(case)]
fn an_accepted_crash_does_not_pass_the_regression_scenario_that_it_ends() {
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    checkout.commit(1, "close");
    checkout.edit("journal.py", "is_unlucky = ", "if journal.tell(): raise KeyError('known')\nis_unlucky = ");
    checkout.nightly(2, "", "--budget 0", 1, &["open", "closed"]);
    checkout.commit(2, "accept");
    checkout.nightly(3, "loss-at-restart", "--budget 0", 2, &["accepted", "closed"]);
    checkout.reports(3, "another failure has ended its test");
}

#[apply(case)]
fn ctrl_c_says_interrupted_unless_a_violation_is_already_recorded() {
    let checkout = with_journal("kill n1; heal; wait 3; pause n1; heal; wait 60000");
    let interrupt = |bugs: &str, command: &str, results: &str, status: i32| {
        checkout.write("build", bugs);
        let child = checkout.start(&format!("{command} --keep-going"));
        checkout.wait_for_text(&format!("{results}/latest/history.jsonl"), r#""fault":"pause""#);
        send(Signal::SIGINT, &child);
        finish(status, child)
    };
    let text = interrupt("", &format!("{TEST} --workload register --seed 1"), "results", 2);
    assert!(text.contains("UNKNOWN  interrupted; no violation so far\n  report"), "{text}");
    interrupt("loss-at-restart", "replay", "results/replay", 1);
}

#[apply(case)]
fn passed_replays_are_only_advice_and_a_regression_scenario_must_take_effect() {
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    checkout.edit("journal.toml", "name = \"journal\"", "name = \"renamed\"");
    checkout.nightly(2, "", ONE_RUN, 1, &["open"]);
    checkout.reports(2, "passed 10 replays since 2027-01-01");
    let (file, _) = checkout.commit(2, "close");
    let text = checkout.run(0, &format!("replay {file} --runs 2"));
    assert!(text.contains("did not recur in 2 replays") && text.contains("never measured"), "{text}");

    // A node that is down cannot be paused.
    checkout.edit(&file, "kill n1", "kill n1\npause n1");
    checkout.nightly(3, "", ONE_RUN, 2, &["closed"]);
    checkout.reports(3, "has tested nothing");
    checkout.run(125, &format!("replay {file} --runs 1"));
}

#[apply(case)]
fn a_replay_finds_a_crash_point_that_a_harmless_sync_has_moved() {
    require(Needs::Disks);
    let crash =
        "down = kill n1; disk-crash:operation=fsync:nth=1:unsynced=kept n1; heal down; until injected";
    let checkout = with_journal(crash);
    checkout.nightly(1, "rewrites-in-place", ONE_RUN, 1, &["open"]);
    let (file, _) = checkout.commit(1, "close");
    let summary = checkout.nightly(2, "rewrites-in-place writes-pid-file", ONE_RUN, 1, &["open", "closed"]);
    let replays = &summary["regressions"][file.trim_start_matches("results/saved/")];
    assert_eq!([&replays[0]["outcome"], &replays[1]["outcome"]], ["passed", "recurred"]);
    checkout.run(1, &format!("replay {file} --jobs 1"));
}

#[apply(case)]
fn an_accepted_failure_to_boot_counts_towards_the_share_of_inconclusive_runs() {
    let checkout = with_journal("kill n1");
    checkout.nightly(1, "one-bad-boot", "--runs 2 --shrink-budget 0", 2, &["open"]);
    let (rule, _) = checkout.commit(1, "accept");
    // The occurrence of the first night must match too, although this pattern is newer.
    checkout.edit(&rule, "reason", "log = 'unknown opt'\nreason");
    assert_eq!(checkout.nightly(2, "one-bad-boot", "--runs 3", 0, &["accepted"])["noise"], json!([1, 3]));
    checkout.nightly(3, "does-not-boot", ONE_RUN, 2, &["accepted"]);
}

#[apply(case)]
fn a_rule_covers_neither_a_violation_before_its_fault_nor_a_crash_after_its_violation() {
    let checkout = with_journal("kill n1; heal; wait 3");
    checkout.nightly(1, "loss-at-restart", ONE_RUN, 1, &["open"]);
    assert!(checkout.commit(1, "accept").1.contains("shrinking has not finished"));
    checkout.nightly(2, "loss-at-restart crash-at-a-loss", ONE_RUN, 1, &["open", "accepted"]);
    checkout.reports(2, "KeyError");
    checkout.commit(2, "accept");
    checkout.edit("steps.toml", "kill n1\nheal\nwait 3", "pause n1\nwait 1.5\nheal\nwait 3\nkill n1");
    checkout.edit("steps.toml", "fresh-register", "register");
    checkout.nightly(3, "loss-at-pause", ONE_RUN, 1, &["open", "accepted", "accepted"]);
    checkout.reports(3, "does not match: kill had not taken effect before");
}
