//! Golden stories that run Raft cores on a small deterministic network. For random schedules, see the crate
//! `self-test`.

mod monitor;
mod network;
mod print;
mod stories;
