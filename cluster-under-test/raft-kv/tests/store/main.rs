//! Tests of raft-kv from the outside: nodes as processes, their storage and transport, and the protocol on a
//! deterministic network.

#[macro_use]
extern crate test_runner;

mod api;
mod failpoints;
mod members;
mod node;
mod node_bugs;
mod protocol;
mod storage;
mod support;
mod transport;

fn main() -> std::process::ExitCode {
    test_runner::main(|role, _| panic!("there is no role {role}"))
}
