//! Tests that run the harness program, mostly on real processes. Each module has one subject.
//!
//! Together they take many minutes, so plain `cargo test` leaves them to the gate. Run one module with
//! `cargo test --test runs nights::`. `CONTRIBUTING.md` says which kind of run a test should use, and when it
//! belongs to the second tier.

#[macro_use]
extern crate test_runner;

#[allow(dead_code, reason = "the tests of the checkers use the rest")]
#[path = "../../../checkers/tests/suite/story.rs"]
mod story;
#[path = "../support/mod.rs"]
mod support;

// A run from its start to its end.
mod boots;
mod fallback;
mod lifecycle;
mod like_linux;
mod mutants;
mod raft_rules;
mod readme;
mod scenarios;
mod stepped;
mod unprivileged;

// Faults.
mod addresses;
mod clocks;
mod disks;
mod links;
mod members;
mod processes;
mod threads;
mod timers;

// Verdicts.
mod crashes;
mod endings;
mod evidence;
mod languages;
mod liveness;
mod logs;
mod shortages;
mod spins;
mod states;
mod stores;
mod unearned;
mod workloads;

// Systems and their descriptions.
mod bully;
mod calibration;
mod clients;
mod descriptions;
mod designs;
mod downloads;
mod frozen;
mod groups;
mod images;
mod ordinary;
mod own_workloads;
mod quorum;

// The record of a run.
mod elsewhere;
mod exact;
mod histories;
mod pages;
mod records;
mod reproduce;

// Series of runs.
mod comparisons;
mod failures;
mod nights;
mod pre_vote;
mod random_faults;
mod search;
mod series;
mod shards;
mod suite_results;

// The command line.
mod callers;
mod runner;

fn main() -> std::process::ExitCode {
    test_runner::main(support::run_role)
}
