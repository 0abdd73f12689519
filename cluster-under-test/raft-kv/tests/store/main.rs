//! Tests of raft-kv from the outside: nodes as processes, their storage and transport, and the protocol on a
//! deterministic network.

mod api;
mod failpoints;
mod members;
mod node;
mod node_bugs;
mod protocol;
mod storage;
mod support;
mod transport;
