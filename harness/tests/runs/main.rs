//! Tests that run the harness program, on recorded or simulated runs or on real processes. Each module has
//! one subject.
//!
//! All tests are in one test program, so that they run in parallel, each in a process and a directory of its
//! own. `CONTRIBUTING.md` says which kind of run a test should use, and when it belongs to the second tier.

#[macro_use]
extern crate test_runner;

#[allow(dead_code, reason = "the tests of the checkers use the rest")]
#[path = "../../../checkers/tests/suite/story.rs"]
mod story;
mod support;

// A run from its start to its end.
mod boots;
mod fallback;
mod lifecycle;
mod like_linux;
mod main_job;
mod mutants;
mod readme;
mod scenarios;
mod scripts;
mod stepped;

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
mod evidence;
mod liveness;
mod logs;
mod shortages;
mod spins;
mod states;
mod workloads;

// Systems and their descriptions.
mod bully;
mod calibration;
mod clients;
mod descriptions;
mod downloads;
mod groups;
mod images;
mod own_workloads;
mod quorum;

// The record of a run.
mod check;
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
mod reports;
mod search;
mod series;
mod shards;

// The command line and the repository.
mod callers;
mod cli;
mod consent;
mod docs;
mod hostile;
mod runner;
mod stores;
mod structure;

// Released systems. Only these modules download anything; `.ci/second-tier` lists them too.
mod etcd;
mod redis;
mod releases;
mod zookeeper;

fn main() -> std::process::ExitCode {
    test_runner::main(|role, arguments| match role {
        // `.ci/unprivileged` starts the tests through this role.
        "container" => support::container::exec(arguments),
        _ => panic!("there is no role {role}"),
    })
}
