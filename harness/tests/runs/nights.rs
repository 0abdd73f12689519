//! Which failures a night takes for new ones, and that none is lost when a night is killed.

use std::process::Stdio;

use nemesis::faults::Needs;
use test_runner::require;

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
    /// Runs a night in January with these flaws of `store.py`, one line for each run.
    #[track_caller]
    fn night(&self, day: u32, flaws: &str, length: &str, status: i32) -> String {
        self.write("flaws", flaws);
        let text = self.run(
            status,
            &format!("nightly --night 2027-01-0{day} {length} --jobs 1 --shrink-budget 0 --allow-programs --verbose"),
        );
        let junit = self.read(&format!("results/nightly/2027-01-0{day}-1of1/junit.xml"));
        assert_eq!(junit.contains("<failure") || junit.contains("<error"), status != 0, "{junit}");
        text
    }
}

#[apply(case)]
fn another_assertion_and_a_lost_write_beside_an_open_crash_are_new_failures() {
    let checkout = with_night();
    let flaws = "assert-metrics\nassert-commit\nassert-metrics lose-data";
    checkout.night(1, flaws, "--runs 1", 1);
    let text = checkout.night(2, flaws, "--runs 3", 1);
    assert_contains(&text, &["and 2 more failures", "failure  lost write", "commit <= last_index"]);
}

#[apply(case)]
fn a_panic_of_go_is_the_same_with_other_numbers_and_new_with_another_message() {
    let checkout = with_night();
    checkout.night(1, "panic: removed all 3 voters", "--runs 1", 1);
    let text = checkout.night(2, "panic: removed all 15 voters\npanic: the log is corrupt", "--runs 2", 1);
    assert_contains(&text, &["seen in 1 of 2 runs · open since", "and 1 more failure", "the log is corrupt"]);
}

#[apply(case)]
fn an_exit_for_another_reason_is_new() {
    let checkout = with_night();
    assert_contains(
        &checkout.night(1, "port", "--runs 1", 2),
        &["unexpected exit (cannot bind the port for metrics)"],
    );
    let text = checkout.night(2, "port\nfatal", "--runs 2", 1);
    assert_contains(&text, &["and 1 more failure", "a committed entry is missing"]);
}

#[apply(case)]
fn the_failure_of_a_killed_night_survives_another_build_and_another_date() {
    for day in [1, 2] {
        let checkout = with_night();
        checkout.write("flaws", "lose-data");
        let mut command = checkout.command("nightly --night 2027-01-01 --runs 9 --jobs 1 --allow-programs");
        let mut night = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
        checkout.wait_for_text("results/nightly/2027-01-01-1of1/journal.jsonl", "{\"run\"");
        night.kill().and_then(|()| night.wait()).expect("it is our child");

        checkout.append("store.py", "# another build\n");
        assert_contains(
            &checkout.night(day, "none", "--budget 0", 1),
            &["lost write", "found by an earlier attempt", "  example  "],
        );
        assert_contains(&checkout.night(3, "none", "--budget 0", 1), &["lost write"]);
    }
}

#[apply(case)]
fn the_crash_of_the_run_in_progress_survives_the_end_of_its_night() {
    use nix::sys::signal::{Signal, killpg};
    use std::os::unix::process::CommandExt;

    for (signal, day) in [(Signal::SIGTERM, 1), (Signal::SIGKILL, 1), (Signal::SIGKILL, 2)] {
        let checkout = with_night();
        // In real time, the run lasts for a while after the crash.
        checkout.edit("nightly.toml", "'stepped'", "'real-time'");
        checkout.write("flaws", "assert-commit");
        let mut command = checkout.command("nightly --night 2027-01-01 --runs 1 --jobs 1 --allow-programs");
        let mut night = command.process_group(0).spawn().expect("it starts");
        checkout.wait_for_text("results/nightly/2027-01-01-1of1/runs/latest/history.jsonl", "Assertion");
        killpg(nix::unistd::Pid::from_raw(night.id().cast_signed()), signal).expect("it is our child");
        night.wait().expect("it is our child");
        assert_contains(
            &checkout.night(day, "none", "--budget 0", 1),
            &["commit <= last_index", "  example  "],
        );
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
    assert_contains(&checkout.night(1, "none", "--budget 0", 1), &["commit <= last_index", "  example  "]);
}

#[apply(case)]
#[each(["lenient", "a", "renamed"])]
fn an_unrecorded_run_is_judged_by_its_own_case_or_else_by_the_strictest(case: &str) {
    let checkout = with_night();
    let lenient = checkout.edited("nightly.toml", "'a'", "'lenient'") + "expect.allowed = ['any']";
    checkout.append("nightly.toml", &lenient);

    checkout.write("flaws", "assert-commit");
    let runs = "results/nightly/2027-01-01-1of1/runs";
    let options = "--system store.toml --scenario one-kill.toml --mode stepped --rate 10";
    checkout.run(1, &format!("test {options} --results {runs}"));
    checkout.edit(
        &format!("{runs}/latest/plan.json"),
        "\"seed\":",
        &format!("\"case\": \"{case}\", \"seed\":"),
    );

    let is_failure = case != "lenient";
    let text = checkout.night(1, "none", "--budget 0", if is_failure { 1 } else { 2 });
    assert_eq!(text.contains("commit <= last_index"), is_failure, "{text}");
}

/// The second night is continued on its own date, and replaced on the next.
#[apply(case)]
#[each(["2", "3"])]
fn an_unrecorded_run_counts_although_the_next_night_was_killed_too(day: &str) {
    let checkout = with_night();
    checkout.write("flaws", "assert-commit");
    let first = "results/nightly/2027-01-01-1of1";
    let options = "--system store.toml --scenario one-kill.toml --mode stepped --rate 10";
    checkout.run(1, &format!("test {options} --results {first}/runs"));
    checkout.write(&format!("{first}/journal.jsonl"), "");
    checkout.night(2, "none", "--budget 0", 1);

    // Leave only what the second night had written when it moved the first one away.
    let second = "results/nightly/2027-01-02-1of1";
    let journal = checkout.read(&format!("{second}/journal.jsonl"));
    let is_later = |line: &&str| line.starts_with("{\"failures\"");
    let beginning: String = journal.split_inclusive('\n').take_while(|line| !is_later(line)).collect();
    for directory in [second, "results/nightly/history"] {
        std::fs::remove_dir_all(checkout.path(directory)).expect(directory);
    }
    checkout.write(&format!("{second}/journal.jsonl"), &beginning);

    let text = checkout.night(day.parse().expect("a number"), "none", "--budget 0", 1);
    assert_contains(&text, &["commit <= last_index", "  example  "]);
}
