//! The life of a failure: it is found, shrunk, accepted, fixed, and returns. All runs are stepped, so that load changes nothing.

use std::process::Command;

use serde_json::{Value as Json, json};
use test_runner::{Needs, require};

use super::Checkout;
use crate::common::{object, shown};

const TEST: &str = "test --system ./journal.toml --scenario ./faults.toml";

/// Returns a checkout whose night injects these faults into `journal.py`, after a second of writes.
fn with_faults(name: &str, steps: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::new(name);
    let options = "nodes = [1]\nprefers = 'mode=stepped,workload=fresh-register,rate=20,concurrency=2'";
    checkout.write(
        "faults.toml",
        &format!("[faults]\n{options}\nsteps = '''wait 1\n{}'''", steps.replace("; ", "\n")),
    );
    checkout.write(
        "nightly.toml",
        "[[entries]]\nname = 'a'\nrun = { system = './journal.toml', scenario = './faults.toml' }",
    );
    checkout
}

impl Checkout {
    fn nightly(&self, day: u32, options: &str) -> Command {
        self.command(&format!(
            "nightly --night 2027-01-0{day} --jobs 1 --shrink-budget 1h --allow-programs --json {options}"
        ))
    }

    /// Runs a night with these bugs, requires the states of its failures, and returns them.
    #[track_caller]
    fn failures(&self, day: u32, bugs: &str, runs: u32, states: &[&str]) -> Vec<Json> {
        self.write("build", bugs);
        let output = self.nightly(day, &format!("--runs {runs}")).output().expect("the harness starts");
        let failures = object(&output)["failures"].as_array().expect("a list").clone();
        let fails_series = states.iter().any(|state| !["accepted", "closed", "fixed"].contains(state));
        let found = Vec::from_iter(failures.iter().filter_map(|failure| failure["state"].as_str()));
        assert_eq!(
            (&found[..], output.status.code()),
            (states, Some(fails_series.into())),
            "{}\n{}",
            self.report(day),
            String::from_utf8_lossy(&output.stderr)
        );
        failures
    }

    /// Runs a failing night that shrinks nothing, and so can compare only symptoms. Returns its report.
    #[track_caller]
    fn unshrunk_night(&self, day: u32, bugs: &str) -> String {
        self.write("build", bugs);
        self.run(1, &format!("nightly --night 2027-01-0{day} --runs 1 --shrink-budget 0s --allow-programs"));
        self.report(day)
    }

    fn report(&self, day: u32) -> String {
        self.read(&format!("results/nightly/2027-01-0{day}-1of1/summary.md"))
    }

    /// Runs the first command that the report of a night offers for an acceptance, with this option.
    fn decide(&self, day: u32, option: &str) {
        let report = self.report(day);
        let command = report
            .lines()
            .find_map(|line| line.strip_prefix("- $ harness ")?.strip_suffix("--accept REASON"));
        self.run(0, &format!("{} {option} issue-1", command.expect(&report)));
    }
}

#[apply(case)]
fn a_failure_is_red_until_it_is_accepted_or_fixed_and_again_when_it_returns() {
    let checkout = with_faults("life", "kill n1");
    let new = &checkout.failures(1, "loss-at-restart", 1, &["new"])[0];
    assert_eq!([&new["faults"], &new["shrunk"]["untested"]], [&json!(["kill"]), &json!([])]);
    assert!(checkout.report(1).starts_with("# INVALID: 1 new in 1 run; no history"));
    checkout.decide(1, "--accept");
    // Either checker can notice the loss first. Any other violation is another failure.
    let file = checkout.read(&format!("results/saved/{}.toml", new["name"].as_str().expect("a name")));
    let covered = &toml::from_str::<Json>(&file).expect("TOML")["decision"]["symptoms"].to_string();
    assert!(
        covered.contains("linearizable: lost-write") && !covered.contains("not-linearizable"),
        "{covered}"
    );

    let accepted = &checkout.failures(2, "loss-at-restart", 1, &["accepted"])[0];
    let plan = |run: &str| checkout.read(&format!("{run}/plan.json"));
    assert_eq!(
        plan(accepted["replays"][0]["run"].as_str().expect("a path")),
        plan("results/nightly/2027-01-01-1of1/runs/latest")
    );

    assert_eq!(checkout.failures(3, "", 1, &["fixed"])[0]["nights"]["passes"], 4);
    assert_eq!(checkout.failures(4, "loss-at-restart", 1, &["returned"])[0]["nights"]["first"], "2027-01-01");
}

#[apply(case)]
#[ignore = "second tier"]
fn an_acceptance_does_not_cover_its_symptom_under_another_fault_of_the_same_run() {
    let checkout = with_faults("two-bugs", "kill n1; heal; wait 1; pause n1; wait 1.5");
    checkout.failures(1, "loss-at-restart", 1, &["new"]);
    checkout.failures(2, "loss-at-restart", 1, &["open"]);
    checkout.decide(2, "--accept");
    checkout.failures(3, "loss-at-restart another-build", 1, &["accepted"]);
    let both = checkout.failures(4, "loss-at-restart loss-at-pause", 1, &["new", "accepted"]);
    assert_eq!([&both[0]["faults"], &both[1]["faults"]], [&json!(["pause"]), &json!(["kill"])]);
    checkout.failures(5, "loss-at-pause", 1, &["open", "fixed"]);
    checkout.failures(6, "", 1, &["fixed", "fixed"]);
    checkout.failures(6, "loss-at-pause", 1, &["returned", "fixed"]);
    // The report of the earlier attempt does not undo that.
    checkout.run(0, "report results/nightly/replaced/2027-01-06-1of1");
    checkout.failures(7, "loss-at-pause", 1, &["open", "fixed"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn an_acceptance_does_not_cover_a_second_bug_that_needs_only_some_of_its_faults() {
    for (steps, accepted, second, needed) in [
        (
            "kill n1; heal; wait 1; pause n1; wait 1.5",
            "loss-at-pause-after-restart",
            "loss-at-pause",
            json!(["pause"]),
        ),
        ("kill n1; heal; wait 3", "loss-at-restart", "loss-when-full", json!([])),
    ] {
        let checkout = with_faults(second, steps);
        checkout.failures(1, accepted, 1, &["new"]);
        checkout.decide(1, "--accept");
        checkout.failures(2, &format!("{accepted} another-build"), 1, &["accepted"]);
        let both = checkout.failures(3, &format!("{accepted} {second}"), 1, &["new", "accepted"]);
        assert_eq!(both[0]["faults"], needed);
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn attribution_keeps_the_violated_assertion() {
    require(Needs::Disks);
    let checkout =
        with_faults("assertion", "disk-hang n1; wait 2; heal; wait 6; assert write_gap_ms <= 1500");
    checkout.edit("nightly.toml", " }", ", param.sync = 'on' }");
    checkout.failures(1, "", 1, &["new"]);
    checkout.decide(1, "--accept");
    checkout.edit("faults.toml", "wait 2\n", "wait 0.2\nheal\nwait 0.3\nkill n1\n");
    checkout.failures(2, "", 1, &["accepted"]);
    checkout.failures(3, "stall", 1, &["new", "accepted"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn attribution_keeps_the_time_after_the_last_fault() {
    let checkout = with_faults("tail", "kill n1");
    checkout.failures(1, "loss-at-restart", 1, &["new"]);
    checkout.decide(1, "--accept");
    checkout.edit("nightly.toml", " }", ", time-limit = '20s' }");
    checkout.edit("journal.py", "tell() > 150", "tell() > 600");
    let report = checkout.unshrunk_night(2, "loss-at-restart loss-when-full");
    assert!(report.starts_with("# INVALID: 1 new, 1 accepted"), "{report}");
}

#[apply(case)]
#[ignore = "second tier"]
fn an_accepted_kill_covers_a_power_loss_only_if_a_kill_suffices() {
    require(Needs::Disks);
    let checkout = with_faults("variant", "kill n1");
    checkout.failures(1, "loss-at-restart", 1, &["new"]);
    checkout.decide(1, "--accept");
    checkout.edit("faults.toml", "kill n1", "power-loss n1");
    // A few whole runs decide this, so that a bug which hits every run does not keep a night shrinking.
    checkout.run(0, "nightly --night 2027-01-02 --runs 1 --shrink-budget 0s --allow-programs");
    assert!(checkout.report(2).starts_with("# KNOWN"), "{}", checkout.report(2));
    // The run with the kill in its place has failed too. As an occurrence of its own, it would be tested in turn.
    assert!(!checkout.read("results/nightly/2027-01-02-1of1/journal.jsonl").contains(r#""source":"other""#));

    // Without a history, the acceptance does not end with the fix.
    checkout.write("build", "no-sync");
    checkout.run(1, "nightly --night 2027-01-03 --runs 1 --shrink-budget 1h --allow-programs --history lost");
    assert!(checkout.report(3).contains("needs power-loss"), "{}", checkout.report(3));
}

#[apply(case)]
#[ignore = "second tier"]
fn neither_a_lack_of_time_nor_a_test_run_with_a_new_crash_lets_a_variant_pass_for_the_accepted_fault() {
    require(Needs::Disks);
    for (bug, steps, expected) in [
        ("loss-at-stop", "wait 7\nstop n1", "stop"),
        ("crash-if-long", "wait 7\npower-loss n1\nheal\nwait 4", "KeyError"),
    ] {
        let checkout = with_faults(bug, "kill n1");
        checkout.failures(1, &format!("loss-if-short {bug}"), 1, &["new"]);
        checkout.decide(1, "--accept");
        checkout.edit("faults.toml", "kill n1", steps);
        checkout.run(1, "nightly --night 2027-01-02 --runs 1 --shrink-budget 1s --allow-programs");
        let report = checkout.report(2);
        assert!(
            report.split("Accepted failures").next().is_some_and(|red| red.contains(expected)),
            "{report}"
        );
    }
}

/// Returns a checkout after two nights, of which the second has counted a loss at a pause as the loss at a restart of the first.
/// No ordinary run of a later night has a pause.
fn with_similar_run(name: &str) -> Checkout {
    let checkout = with_faults(name, "kill n1");
    checkout.unshrunk_night(1, "loss-at-restart loss-at-pause");
    checkout.edit("faults.toml", "kill n1", "pause n1\nwait 1.5");
    let report = checkout.unshrunk_night(2, "loss-at-restart loss-at-pause");
    assert!(report.starts_with("# INVALID: 1 open in"), "{report}");
    checkout.edit("faults.toml", "pause n1", "kill n1");
    checkout
}

#[apply(case)]
#[ignore = "second tier"]
fn a_second_bug_that_was_counted_as_the_first_is_red_after_the_fix_of_the_first() {
    let report = with_similar_run("similar-fixed").unshrunk_night(3, "loss-at-pause");
    assert!(
        report.starts_with("# INVALID: 1 new, 1 fixed") && report.contains("active faults: pause"),
        "{report}"
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn a_second_bug_that_was_counted_as_the_first_is_red_after_a_decision_on_the_first() {
    for (decision, bugs) in [("--accept", "loss-at-restart loss-at-pause"), ("--close", "loss-at-pause")] {
        let checkout = with_similar_run("similar-decided");
        checkout.decide(2, decision);
        let report = checkout.unshrunk_night(3, bugs);
        assert!(
            report.starts_with("# INVALID: 1 new") && report.contains("active faults: pause"),
            "{report}"
        );
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn an_acceptance_covers_no_new_crash_and_the_fix_of_one_branch_does_not_fix_another() {
    let checkout = with_faults("branches", "kill n1; heal; wait 3");
    checkout.write("other.toml", &checkout.edited("journal.toml", "/build", "/other"));
    checkout.write("other", "loss-at-restart");
    let other = checkout.edited("nightly.toml", "journal", "other").replace("'a'", "'b'");
    checkout.write("nightly.toml", &format!("{}\n{other}", checkout.read("nightly.toml")));
    checkout.failures(1, "loss-at-restart", 1, &["new", "new"]);
    checkout.edit("nightly.toml", "'b'", "'renamed'");
    checkout.failures(2, "", 1, &["open", "fixed"]);
    checkout.decide(2, "--accept");
    checkout.write("other", "loss-at-restart crash-at-a-loss");
    let output = checkout.nightly(3, "--runs 1").output().expect("it starts");
    assert!(
        output.status.code() == Some(1) && checkout.report(3).contains("KeyError"),
        "{}",
        checkout.report(3)
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn an_acceptance_ends_when_the_rate_jumps_and_clean_nights_excuse_nothing() {
    let checkout = with_faults("jump", "kill n1");
    let name = checkout.failures(1, "rare-loss", 10, &["new"])[0]["name"].clone();
    checkout.decide(1, "--accept");
    checkout.failures(2, "loss-at-restart", 4, &["worse"]);
    assert!(checkout.report(2).contains("in 4 of 4 runs of this series"));
    checkout.failures(3, "rare-loss", 1, &["open"]);

    std::fs::create_dir(checkout.path("old")).expect("our own directory");
    for year in 1600..2000 {
        let night = json!({ "night": format!("{year}-01-01"), "runs": { "a": 100 }, "failures": Vec::from_iter((year == 1630).then_some(&name)) });
        checkout.write(&format!("old/{year}-01-01.json"), &night.to_string());
    }
    checkout.run(1, "report results/nightly/2027-01-03-1of1 --history old");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_machine_without_the_fault_or_a_night_without_a_history_calls_nothing_fixed() {
    require(Needs::Disks);
    let checkout = with_faults("lost", "{power-loss|kill} n1");
    assert_eq!(checkout.failures(1, "", 2, &["new"])[0]["faults"], json!(["power-loss"]));
    checkout.decide(1, "--accept");
    checkout.edit("journal.py", "sync == \"on\"", "True");

    let night = checkout.nightly(2, "--runs 1");
    let mut confined = Command::new("unshare");
    confined.args([
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        "mount --bind /dev/null /dev/fuse && exec \"$0\" \"$@\"",
    ]);
    let output = confined
        .arg(night.get_program())
        .args(night.get_args())
        .current_dir(checkout.path(""))
        .output()
        .expect("it starts");
    let summary = object(&output);
    assert!(
        summary["verdict"] == "unknown" && summary["lost_faults"].to_string().contains("power-loss"),
        "{}",
        shown(&output)
    );
    assert!(
        summary["failures"][0]["state"] == "accepted"
            && checkout.report(2).contains("cannot be replayed here")
    );

    std::fs::remove_dir_all(checkout.path("results/nightly/history")).expect("our own files");
    checkout.failures(3, "", 1, &["accepted"]);
    checkout.failures(4, "", 1, &["fixed"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn only_a_person_closes_a_failure_that_never_recurs() {
    let checkout = with_faults("once", "kill n1");
    checkout.edit("journal.py", "is_unlucky = ", "is_unlucky = '01-01-1of1/runs/journal' in data # ");
    checkout.failures(1, "rare-loss", 1, &["new"]);
    checkout.failures(2, "", 1, &["open"]);
    assert!(checkout.report(2).contains("never recurred") && checkout.report(2).contains("cause not tested"));
    checkout.decide(2, "--close");
    checkout.failures(3, "", 1, &["closed"]);
    checkout.failures(4, "loss-at-restart", 1, &["returned"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn all_symptoms_of_a_missing_sync_are_one_failure() {
    require(Needs::Disks);
    let checkout = with_faults("symptoms", "");
    checkout.write("nightly.toml", "[[entries]]\nname = 'a'\nexpect = 'valid'\nrun = { system = 'black-box', bug = 'no-fsync', nodes = 3, scenario = 'all-crash', mode = 'stepped', rate = 4 }");
    assert!(checkout.failures(1, "", 3, &["new"])[0]["followed"][1].is_object());
    checkout.failures(2, "", 1, &["open"]);
    checkout.decide(2, "--accept");
    checkout.failures(3, "", 1, &["accepted"]);
}

#[apply(case)]
fn a_shrunk_scenario_keeps_its_parameters_and_its_replay_has_the_statuses_of_git_bisect() {
    require(Needs::Disks);
    let checkout = with_faults("bisect", "power-loss n1");
    checkout.write("build", "loss-at-restart");
    checkout.run(1, &format!("{TEST} --param sync=on --seed 1"));
    let text = checkout.run(0, "shrink results/latest --jobs 1");
    assert!(text.contains("sync=on") && text.contains("needs kill\n"), "{text}");
    let command = |label: &str| {
        let line = text.lines().find(|line| line.starts_with(label)).expect(label);
        Vec::from_iter(line.split_whitespace().skip(2)).join(" ")
    };
    for (bugs, status) in [("loss-at-restart", 1), ("does-not-boot", 125), ("", 0)] {
        checkout.write("build", bugs);
        checkout.run(status, &format!("{} --jobs 1", command("  fixed? ")));
    }
    checkout.run(0, &command("  run "));
}

#[apply(case)]
#[ignore = "second tier"]
fn replays_find_a_bug_whose_random_numbers_have_shifted() {
    let checkout = with_faults("shifted", "kill n1");
    checkout.write("build", "rare-loss");
    let fails = |seed: &u32| {
        checkout.command(&format!("{TEST} --seed {seed}")).output().expect("it starts").status.code()
            == Some(1)
    };
    (1..30).find(fails).expect("one seed in four fails");
    checkout.write("build", "rare-loss draws-an-id");
    let replayed =
        object(&checkout.command("replay results/latest --runs 21 --json").output().expect("it starts"));
    assert!(
        replayed["rate"]["runs"] == 20 && (1..20).any(|hits| replayed["rate"]["hits"] == hits),
        "{replayed}"
    );
}
