//! Tests that run the harness program on real processes, or on recorded runs.
//!
//! All tests are in one test program, so that they run in parallel. Each run has its own sandbox and directory, and
//! waits most of the time. Slow tests, and those that download a system, are marked as ignored. `.ci/second-tier` runs them.

// The module `story` knows this crate by the name of its package.
extern crate checkers as history_checker;
#[macro_use]
extern crate test_runner;

mod bully;
mod cases;
mod check;
mod cli;
mod clock;
mod common;
mod disk;
mod docs;
mod downloads;
mod etcd;
mod evidence;
mod hostile;
mod index;
mod machine;
mod main_job;
mod mutants;
mod own_system;
mod processes;
mod redis;
mod releases;
mod replication;
mod reports;
mod run;
mod runner;
mod saved;
mod scenarios;
mod search;
mod series;
mod shrink;
#[allow(dead_code, reason = "the tests of the checkers use the rest")]
#[path = "../../../checkers/tests/suite/story.rs"]
mod story;
mod structure;
mod verdicts;
mod workloads;
mod zookeeper;

fn main() -> std::process::ExitCode {
    // The longest test downloads and boots every released system.
    test_runner::main(std::time::Duration::from_secs(7200), |role, _| panic!("there is no role {role}"))
}
