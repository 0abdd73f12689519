//! Tests of released systems, which they download with Go, Maven, pip, conda and apt into the user's cache.
//!
//! The gate only compiles this program. Run it with `cargo test --release --test released`, or add a filter,
//! such as `etcd::` or `kafka`.

#[macro_use]
extern crate test_runner;

#[path = "../support/mod.rs"]
mod support;

mod book;
mod etcd;
mod redis;
mod releases;
mod zookeeper;

fn main() -> std::process::ExitCode {
    test_runner::main_for_large_systems(support::run_role)
}
