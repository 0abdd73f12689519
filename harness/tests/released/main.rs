//! Tests of released systems, which they download with Go, Maven, pip, conda and apt into the user's cache.
//!
//! Run them with `.ci/tier download --release`, or add a filter, such as `etcd::` or `kafka`.

#[macro_use]
extern crate test_runner;

#[path = "../support/mod.rs"]
mod support;

mod book;
mod etcd;
mod porcupine;
mod redis;
mod releases;
mod zookeeper;

fn main() -> std::process::ExitCode {
    test_runner::main(support::run_role)
}
