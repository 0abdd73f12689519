//! Tests of the faults and of the sandbox, with real namespaces, mounted disks and traced processes. Each
//! test runs in its own process.
//!
//! ```text
//! cargo test --workspace --test sandbox                    runs all tests
//! cargo test --workspace --test sandbox clock::hooked      runs the tests whose names contain that
//! ```
//! Some tests start this program again: as a node, as a program that uses a mounted disk, or as a harness
//! process that the test kills. [`run_role`] lists these roles.

#[path = "../common/mod.rs"]
mod common;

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

fn main() -> ExitCode {
    test_runner::main(run_role)
}

/// Runs this program in the role that a test selected with [`test_runner::again`].
fn run_role(role: &str, arguments: &[String]) -> ExitCode {
    match role {
        clock::waiter::ROLE => clock::waiter::main(&arguments[0]),
        clock::faults::KILLED_HARNESS => clock::faults::killed_harness(),
        disk::program::ROLE => disk::program::run_role(arguments),
        disk::program::KILLED_HARNESS => disk::program::killed_harness(&arguments[0]),
        net::faults::NODE => net::faults::echo(&arguments[0]),
        other => net::process_tree::run_role(other, &arguments[0]),
    }
}
