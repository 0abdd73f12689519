//! Nights, searches and comparisons of described systems.

use std::process::Stdio;

use serde_json::Value as Json;
use test_runner::{Needs, require};

use super::Checkout;
use crate::common::{object, wait_for};

impl Checkout {
    /// Runs a night in January with these flaws of `store.py`.
    #[track_caller]
    fn night(&self, day: u32, flaws: &str, runs: u32, status: i32) -> String {
        self.write("flaws", flaws);
        let text = self.run(
            status,
            &format!("nightly night.toml --night 2027-01-0{day} --runs {runs} --jobs 3 --shrink-budget 0 --allow-programs --verbose"),
        );
        let junit = self.read(&format!("results/night/2027-01-0{day}-1of1/junit.xml"));
        assert_eq!(junit.contains("<failure") || junit.contains("<error"), status != 0, "{junit}");
        text
    }

    /// Returns the summary of a series.
    fn summary(&self, arguments: &str) -> Json {
        object(&self.command(&format!("{arguments} --json")).output().expect("the harness starts"))
    }
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}: {text}");
}

#[apply(case)]
#[ignore = "second tier"]
fn another_assertion_is_a_new_failure() {
    let checkout = Checkout::new("assertions");
    checkout.night(1, "assert-metrics", 1, 1);
    has(&checkout.night(2, "assert-commit", 1, 1), &["and 1 more failure", "commit <= last_index"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn a_panic_of_go_is_the_same_with_other_numbers_and_new_with_another_message() {
    let checkout = Checkout::new("panics");
    let store = checkout.read("store.py");
    for (day, message, status, headline) in [
        (1, "removed all 3 voters", 1, "seen in 1 of 1 run\n"),
        (2, "removed all 15 voters", 1, "seen in 1 of 1 run · open since"),
        (3, "the log is corrupt", 1, "and 1 more failure"),
    ] {
        checkout.write(
            "store.py",
            &store.replace(
                "if starts == 2:",
                &format!("if starts == 2:\n    log('panic: {message}\\n'); sys.exit(2)"),
            ),
        );
        has(&checkout.night(day, "none", 1, status), &[headline, &checkers::text::identity(message)]);
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn lost_writes_beside_an_open_crash_are_new() {
    let checkout = Checkout::new("beside");
    checkout.night(1, "assert-metrics", 1, 1);
    has(&checkout.night(2, "assert-metrics lose-data", 1, 1), &["and 1 more failure", "failure  lost write"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn a_death_for_another_reason_is_new() {
    let checkout = Checkout::new("deaths");
    has(&checkout.night(1, "port-sometimes", 1, 2), &["unexpected exit (cannot bind the port for metrics)"]);
    has(&checkout.night(2, "fatal-mostly", 2, 1), &["and 1 more failure", "a committed entry is missing"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn a_search_tolerates_no_death() {
    let checkout = Checkout::new("search");
    checkout.edit("dies-in-search.toml", "sleep 8", "sleep 3");
    checkout.write("short.toml", "[short]\nsteps = \"partition follower\\nwait 3\"");
    let text = checkout.run(1, "test --system dies-in-search.toml --scenario short.toml --nodes 3 --speed 1 --time-limit 4s --runs 3 --jobs 3");
    has(&text, &["node crashed (FATAL: a committed entry is missing from the log)", "in 1 of"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn the_failure_of_a_killed_night_survives_another_build_and_another_date() {
    for day in [1, 2] {
        let checkout = Checkout::new(&format!("killed-{day}"));
        checkout.write("flaws", "lose-data");
        let mut command =
            checkout.command("nightly night.toml --night 2027-01-01 --runs 9 --jobs 1 --allow-programs");
        let mut night = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
        let directory = checkout.path("results/night/2027-01-01-1of1");
        wait_for("the first run", || {
            std::fs::read_to_string(directory.join("journal.jsonl"))
                .is_ok_and(|journal| journal.contains("{\"work\""))
        });
        night.kill().and_then(|()| night.wait()).expect("it is our child");

        checkout.write("store.py", &(checkout.read("store.py") + "# another build\n"));
        has(
            &checkout.night(day, "none", 1, 1),
            &["lost write", "found by an earlier attempt", "  example  "],
        );
        has(&checkout.night(3, "none", 1, 1), &["lost write"]);
    }
}

#[apply(case)]
fn a_series_names_the_promises_that_no_run_checked() {
    let summary = Checkout::new("unchecked").summary(
        "test --system correct.toml --nodes 1 --faults none --time-limit 1 --rate 50 --runs 2 --jobs 2",
    );
    let not_checked = summary["cases"][0]["not_checked"].to_string();
    assert!(not_checked.contains("one leader per term") && !not_checked.contains("panics"), "{summary}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_series_with_changed_scenarios_starts_anew() {
    require(Needs::Steps);
    let checkout = Checkout::new("scenarios");
    let run = |fault: &str| {
        checkout.write("mine.toml", &format!("[one]\nsteps = \"{fault} leader\\nuntil successor\""));
        checkout
            .run(0, "test --system black-box --mode stepped --scenario mine.toml --time-limit 5s --runs 1")
    };
    run("kill");
    has(&run("pause"), &["scenario changed, so the series starts anew"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn both_sides_of_a_comparison_get_the_same_faults() {
    require(Needs::Steps);
    let checkout = Checkout::new("paired");
    let summary = checkout.summary(
        "compare --a pre-vote=off --b pre-vote=on --system black-box --mode stepped --nodes 3 --time-limit 5s --runs 2",
    );
    let pairs = &summary["cases"][0]["pairs"];
    assert!(pairs["unequal"] == 0 && pairs["used"] == 2, "{pairs}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_pair_that_misses_its_aim_is_replaced_and_counted() {
    require(Needs::Steps);
    let checkout = Checkout::new("replaced");
    // A run that kills a follower misses the expectation.
    checkout.write("mine.toml", "[mine]\nsteps = '''kill {follower|leader}\nwait 3\nexpect leader_change'''");
    let summary = checkout.summary(
        "compare --mode stepped --nodes 3 --a pre-vote=off --b pre-vote=on --scenario mine.toml --rate 5 --runs 2",
    );
    let pairs = &summary["cases"][0]["pairs"];
    assert!(pairs["used"] == 2 && pairs["replaced"].as_u64() > Some(0), "{pairs}");
    assert_eq!(summary["verdict"], "valid");
}

#[apply(case)]
#[ignore = "second tier"]
fn the_crash_of_the_run_in_progress_survives_the_end_of_its_night() {
    use nix::sys::signal::{Signal, killpg};
    use std::os::unix::process::CommandExt;

    for (signal, day) in [(Signal::SIGTERM, 1), (Signal::SIGKILL, 1), (Signal::SIGKILL, 2)] {
        let checkout = Checkout::new(&format!("in-progress-{signal}-{day}"));
        checkout.write("flaws", "assert-commit");
        let mut command = checkout.command("nightly night.toml --night 2027-01-01 --runs 1 --allow-programs");
        let mut night = command.process_group(0).spawn().expect("it starts");
        let history = checkout.path("results/night/2027-01-01-1of1/runs/latest/history.jsonl");
        wait_for("the crash", || {
            std::fs::read_to_string(&history).is_ok_and(|history| history.contains("Assertion"))
        });
        killpg(nix::unistd::Pid::from_raw(night.id().cast_signed()), signal).expect("it is our child");
        night.wait().expect("it is our child");
        has(&checkout.night(day, "none", 1, 1), &["commit <= last_index", "  example  "]);
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_complete_run_counts_although_its_night_was_killed_before_recording_it() {
    let checkout = Checkout::new("uncounted");
    checkout.write("flaws", "assert-commit");
    checkout.run(
        1,
        "test --system store.toml --scenario one-kill.toml --results results/night/2027-01-01-1of1/runs",
    );
    has(&checkout.night(1, "none", 1, 1), &["commit <= last_index", "  example  "]);
}
