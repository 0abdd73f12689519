//! raft-kv: a Raft key-value store in which bugs can be planted by name.

pub mod api;
pub mod bugs;
pub mod bully;
pub mod cli;
pub mod failpoint;
pub mod hash;
pub mod kv;
pub mod node;
pub mod raft;

pub mod storage;
pub mod trace;
pub mod transport;
