//! raft-kv: a Raft key-value store in which bugs can be planted by name.
//!
//! This crate is internal to the program `harness`, and its interface may change in any release.
//!
//! The protocol in [`raft`] is a state machine without I/O. A [`node`] connects it to a store, a disk and a
//! network. A planted bug replaces one of the rules of the Raft paper:
//!
//! ```
//! use raft_kv::{bugs::BUGS, raft::rules::PAPER};
//!
//! let bug = BUGS.iter().find(|bug| bug.name == "no-fsync").unwrap();
//! assert!(PAPER.syncs_writes && !bug.rules.syncs_writes);
//! ```

pub mod api;
pub mod bugs;
pub mod bully;
pub mod cli;
pub mod failpoint;
pub mod hash;
mod kv;
pub mod node;
pub mod raft;
pub mod storage;
pub mod trace;
pub mod transport;

/// The error of `postcard` for bytes in memory that it cannot decode.
type PostcardError = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;
