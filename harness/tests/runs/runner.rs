//! Tests the command line of this test program, so that no option of `cargo test` or nextest can silently switch tests off.

use std::process::Command;

#[apply(case)]
fn the_value_of_an_option_is_no_filter() {
    let listed = |words: &str| {
        let program = std::env::current_exe().expect("a test knows its binary");
        let output =
            Command::new(program).arg("--list").args(words.split_whitespace()).output().expect("it starts");
        String::from_utf8_lossy(&output.stdout).matches(": test\n").count()
    };
    let all = listed("");
    assert_eq!(["--color always", "--format terse", "runner::"].map(listed), [all, all, 1]);
    assert!((1..all).contains(&listed("--ignored")));
}
