//! Which failures a night takes for new ones, and that none is lost when a night is killed.

use std::process::Stdio;

use test_runner::{Needs, require};

use crate::support::{Checkout, assert_contains};

/// Returns a checkout whose night restarts `store.py` once in each run.
fn with_night() -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout
        .write_suite("system = './store.toml', scenario = './one-kill.toml', mode = 'stepped', rate = 10");
    checkout
}

impl Checkout {
    /// Runs a night in January with these flaws of `store.py`.
    #[track_caller]
    fn night(&self, day: u32, flaws: &str, runs: u32, status: i32) -> String {
        self.write("flaws", flaws);
        let text = self.run(
            status,
            &format!("nightly --night 2027-01-0{day} --runs {runs} --jobs 1 --shrink-budget 0 --allow-programs --verbose"),
        );
        let junit = self.read(&format!("results/nightly/2027-01-0{day}-1of1/junit.xml"));
        assert_eq!(junit.contains("<failure") || junit.contains("<error"), status != 0, "{junit}");
        text
    }
}

#[apply(case)]
fn another_assertion_and_a_lost_write_beside_an_open_crash_are_new_failures() {
    let checkout = with_night();
    checkout.night(1, "assert-metrics", 1, 1);
    assert_contains(
        &checkout.night(2, "assert-metrics lose-data", 1, 1),
        &["and 1 more failure", "failure  lost write"],
    );
    assert_contains(
        &checkout.night(3, "assert-commit", 1, 1),
        &["and 2 more failures", "commit <= last_index"],
    );
}

#[apply(case)]
fn a_panic_of_go_is_the_same_with_other_numbers_and_new_with_another_message() {
    let checkout = with_night();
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
        assert_contains(
            &checkout.night(day, "none", 1, status),
            &[headline, &checkers::text::identity(message)],
        );
    }
}

#[apply(case)]
fn a_death_for_another_reason_is_new() {
    let checkout = with_night();
    assert_contains(
        &checkout.night(1, "port-sometimes", 1, 2),
        &["unexpected exit (cannot bind the port for metrics)"],
    );
    assert_contains(
        &checkout.night(2, "fatal-mostly", 2, 1),
        &["and 1 more failure", "a committed entry is missing"],
    );
}

#[apply(case)]
fn the_failure_of_a_killed_night_survives_another_build_and_another_date() {
    for day in [1, 2] {
        let checkout = with_night();
        checkout.write("flaws", "lose-data");
        let mut command = checkout.command("nightly --night 2027-01-01 --runs 9 --jobs 1 --allow-programs");
        let mut night = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
        checkout.wait_for_text("results/nightly/2027-01-01-1of1/journal.jsonl", "{\"work\"");
        night.kill().and_then(|()| night.wait()).expect("it is our child");

        checkout.append("store.py", "# another build\n");
        assert_contains(
            &checkout.night(day, "none", 1, 1),
            &["lost write", "found by an earlier attempt", "  example  "],
        );
        assert_contains(&checkout.night(3, "none", 1, 1), &["lost write"]);
    }
}

#[apply(case)]
fn the_crash_of_the_run_in_progress_survives_the_end_of_its_night() {
    use nix::sys::signal::{Signal, killpg};
    use std::os::unix::process::CommandExt;

    for (signal, day) in [(Signal::SIGTERM, 1), (Signal::SIGKILL, 1), (Signal::SIGKILL, 2)] {
        let checkout = with_night();
        checkout.write("flaws", "assert-commit");
        let mut command = checkout.command("nightly --night 2027-01-01 --runs 1 --allow-programs");
        let mut night = command.process_group(0).spawn().expect("it starts");
        checkout.wait_for_text("results/nightly/2027-01-01-1of1/runs/latest/history.jsonl", "Assertion");
        killpg(nix::unistd::Pid::from_raw(night.id().cast_signed()), signal).expect("it is our child");
        night.wait().expect("it is our child");
        assert_contains(&checkout.night(day, "none", 1, 1), &["commit <= last_index", "  example  "]);
    }
}

#[apply(case)]
fn a_complete_run_counts_although_its_night_was_killed_before_recording_it() {
    let checkout = with_night();
    checkout.write("flaws", "assert-commit");
    checkout.run(
        1,
        "test --system store.toml --scenario one-kill.toml --mode stepped --rate 10 --results results/nightly/2027-01-01-1of1/runs",
    );
    assert_contains(&checkout.night(1, "none", 1, 1), &["commit <= last_index", "  example  "]);
}
