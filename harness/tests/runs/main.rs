//! Tests that run the harness program, mostly on real processes. Each module has one subject.
//!
//! Run one module with `cargo test --test runs failures::`. `CONTRIBUTING.md` says which kind of run a test
//! should use.

#[macro_use]
extern crate test_runner;

#[allow(dead_code, reason = "the tests of the checkers use the rest")]
#[path = "../../../checkers/tests/suite/story.rs"]
mod story;
#[path = "../support/mod.rs"]
mod support;

// A run from its start to its end.
mod boots;
mod designs;
mod exact;
mod fallback;
mod frozen;
mod habits;
mod in_flight;
mod lifecycle;
mod like_linux;
mod measured_timers;
mod processes;
mod promises;
mod published;
mod raft_rules;
mod readme;
mod scenarios;
mod spins;
mod step_records;
mod stepped;
mod timers_and_leases;
mod unprivileged;

// Faults.
mod addresses;
mod clocks;
mod disks;
mod links;
mod members;
mod threads;
mod timers;

// Verdicts.
mod corpora;
mod crashes;
mod endings;
mod evidence;
mod liveness;
mod log_streams;
mod logged_terms;
mod logs;
mod mutants;
mod sharing;
mod shortages;
mod states;
mod unearned;

// Systems and their descriptions.
mod bully;
mod calibration;
mod clients;
mod descriptions;
mod downloads;
mod groups;
mod images;
mod languages;
mod ordinary;
mod own_workloads;
mod quorum;
mod replies;
mod stores;
mod workloads;

// The record of a run.
mod elsewhere;
mod histories;
mod pages;
mod records;
mod reproduce;

// Series of runs.
mod comparisons;
mod failures;
mod night_tests;
mod nights;
mod pre_vote;
mod random_faults;
mod search;
mod search_pairs;
mod series;
mod set_up;
mod shards;
mod suite_results;
mod suites;

// The command line.
mod callers;
mod inputs;
mod runner;

fn main() -> std::process::ExitCode {
    test_runner::main(support::run_role)
}
