//! Golden stories that run Raft cores on a small deterministic network. For random schedules, see `harness test --simulated`.

mod judge;
mod network;
mod print;
mod stories;
