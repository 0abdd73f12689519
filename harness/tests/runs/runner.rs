//! Tests the command line of this test program, so that no option of `cargo test` or nextest can silently
//! switch tests off.

use std::process::Command;

use crate::support::run_command;

#[apply(case)]
fn the_value_of_an_option_is_no_filter() {
    let listed = |words: &str| {
        let program = std::env::current_exe().expect("a test knows its binary");
        let output =
            Command::new(program).arg("--list").args(words.split_whitespace()).output().expect("it starts");
        String::from_utf8_lossy(&output.stdout).matches(": test\n").count()
    };
    let all = listed("");
    assert_eq!(["--color always", "--format terse", "runner::the_value"].map(listed), [all, all, 1]);
    assert!((1..all).contains(&listed("--ignored")));
}

#[apply(case)]
fn a_missing_python_is_reported_in_the_last_line() {
    let mut tests = Command::new(std::env::current_exe().expect("a test knows its binary"));
    let empty = tempfile::tempdir().expect("a temporary directory");
    let text = run_command(0, tests.arg("own_workloads::a_generator").env("PATH", empty.path()));
    assert_eq!(
        text.trim_end().lines().last(),
        Some("warning: 1 test did not run: this machine has no python3")
    );
}
