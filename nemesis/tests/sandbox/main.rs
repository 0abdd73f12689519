//! Tests of the faults and of the sandbox, with real namespaces, mounted disks and traced processes. Each test runs in
//! its own process.
//!
//! ```text
//! cargo test --workspace --test sandbox                    runs all tests
//! cargo test --workspace --test sandbox clock::hooked      runs the tests whose names contain `clock::hooked`
//! ```
//! Some tests start this program again: as a node, as a program that uses a mounted disk, or as a harness process that
//! the test kills. [`run_role`] lists these roles.

#[path = "../common/mod.rs"]
mod common;
mod runner;
mod support;

mod clock {
    pub(crate) mod faults;
    pub(crate) mod hooked;
    pub(crate) mod programs;
    pub(crate) mod waiter;
}
mod disk {
    pub(crate) mod faults;
    pub(crate) mod mounted;
    pub(crate) mod program;
}
mod net {
    pub(crate) mod faults;
    pub(crate) mod process_tree;
    pub(crate) mod rules;
}

use std::process::ExitCode;

use nemesis::clock::probe;

use runner::Test;

/// The tests of each module. The slowest tests start first, so that none of them runs alone at the end.
const TESTS: &[&[Test]] = &[
    net::faults::TESTS,
    net::faults::EACH_IMPAIRMENTS,
    clock::faults::TESTS,
    clock::programs::TESTS,
    net::rules::TESTS,
    disk::faults::TESTS,
    net::process_tree::TESTS,
    clock::hooked::TESTS,
    disk::mounted::TESTS,
];

fn main() -> ExitCode {
    let arguments = std::env::args().skip(1).collect::<Vec<_>>();
    match arguments.first().map(String::as_str) {
        Some(probe::ARGUMENT) => probe::main(),
        Some(first) if first.starts_with(support::ROLE) => {
            run_role(&first[support::ROLE.len()..], &arguments[1..])
        }
        _ => runner::run(&TESTS.concat(), &arguments),
    }
}

/// Runs this program in the role that a test selected with [`support::again`].
fn run_role(role: &str, arguments: &[String]) -> ExitCode {
    match role {
        runner::ROLE => runner::run_in_this_process(&TESTS.concat(), &arguments[0]),
        clock::waiter::ROLE => clock::waiter::main(&arguments[0]),
        clock::faults::KILLED_HARNESS => clock::faults::killed_harness(),
        disk::program::ROLE => disk::program::run_role(arguments),
        disk::program::KILLED_HARNESS => disk::program::killed_harness(&arguments[0]),
        net::faults::NODE => net::faults::echo(&arguments[0]),
        other => net::process_tree::run_role(other, &arguments[0]),
    }
}
