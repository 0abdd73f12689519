//! Tests the command line of this test program, so that no option of `cargo test` or nextest can silently
//! switch tests off.

use std::process::Command;

use crate::support::{assert_contains, repository, run_command};

/// Returns the command for this program, without the selection under which this test runs.
fn tests() -> Command {
    let mut command = Command::new(std::env::current_exe().expect("a test knows its binary"));
    command.env_remove("HARNESS_TESTS_TIER").env_remove("HARNESS_TESTS_SHARD");
    command
}

/// Returns the names of the tests that these variables and arguments select.
fn listed(tier: &str, shard: &str, arguments: &str) -> Vec<String> {
    let mut command = tests();
    command.env("HARNESS_TESTS_TIER", tier).env("HARNESS_TESTS_SHARD", shard);
    let text = run_command(0, command.arg("--list").args(arguments.split_whitespace()));
    text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect()
}

#[apply(case)]
fn the_value_of_an_option_is_no_filter() {
    let count = |arguments| listed("all", "1/1", arguments).len();
    let all = count("");
    assert_eq!(["--color always", "--format terse", "runner::the_value"].map(count), [all, all, 1]);
}

#[apply(case)]
fn each_test_is_in_exactly_one_shard_of_one_tier() {
    let text = std::fs::read_to_string(repository().join(".ci/tiers.toml")).expect("a committed file");
    let tiers: toml::Table = toml::from_str(&text).expect("TOML");

    let mut selected = Vec::new();
    for name in tiers.keys() {
        for shard in ["1/3", "2/3", "3/3"] {
            selected.extend(listed(name, shard, ""));
        }
    }
    selected.sort();
    assert_eq!(selected, listed("all", "1/1", ""));
    assert_eq!(listed("", "1/1", ""), listed("quick", "1/1", ""));
}

#[apply(case)]
fn a_mistyped_tier_or_shard_is_an_error() {
    assert_contains(&run_command(1, tests().env("HARNESS_TESTS_TIER", "gates")), &["no tier `gates`"]);
    for shard in ["0/8", "9/8", "3"] {
        assert_contains(&run_command(1, tests().env("HARNESS_TESTS_SHARD", shard)), &["such as 2/8"]);
    }
}

#[apply(case)]
fn a_missing_python_is_reported_in_the_last_line() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let text = run_command(0, tests().arg("own_workloads::a_generator").env("PATH", empty.path()));
    assert_eq!(
        text.trim_end().lines().last(),
        Some("warning: 1 test did not run: this machine has no python3")
    );
}
