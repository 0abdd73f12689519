//! Tests that boot no cluster: the command line, commands on recorded or simulated runs, the book, and the
//! structure of the code. They are cheap, so plain `cargo test` runs them.

#[macro_use]
extern crate test_runner;

#[path = "../support/mod.rs"]
mod support;

mod action;
mod check;
mod cli;
mod consent;
mod docs;
mod history_files;
mod hostile;
mod own_files;
mod reports;
mod scripts;
mod structure;

fn main() -> std::process::ExitCode {
    test_runner::main(support::run_role)
}
