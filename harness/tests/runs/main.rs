//! Tests that run the harness program, mostly on real processes. Each module has one subject.
//!
//! Together they take many minutes, so plain `cargo test` leaves them to the gate. Run one module with
//! `cargo test --test runs failures::`. `CONTRIBUTING.md` says which kind of run a test should use, and when
//! it belongs to the nightly jobs.

#[macro_use]
extern crate test_runner;

#[allow(dead_code, reason = "the tests of the checkers use the rest")]
#[path = "../../../checkers/tests/suite/story.rs"]
mod story;
#[path = "../support/mod.rs"]
mod support;

// A run from its start to its end.
mod fallback;
mod habits;
mod lifecycle;
mod published;
mod raft_rules;
mod readme;
mod scenarios;
mod stepped;
mod timers_and_leases;
mod unprivileged;

// Faults.
mod clocks;
mod disks;
mod links;

// Verdicts.
mod corpora;
mod crashes;
mod endings;
mod evidence;
mod liveness;
mod log_streams;
mod logged_terms;
mod unearned;

// Systems and their descriptions.
mod calibration;
mod descriptions;
mod ordinary;
mod replies;

// The record of a run.
mod elsewhere;
mod histories;
mod records;
mod reproduce;

// Series of runs.
mod comparisons;
mod failures;
mod night_tests;
mod pre_vote;
mod random_faults;
mod search;
mod set_up;
mod suite_results;

// The command line.
mod runner;

// What the gate leaves to the nightly jobs.
mod side_features;

fn main() -> std::process::ExitCode {
    test_runner::main(support::run_role)
}
