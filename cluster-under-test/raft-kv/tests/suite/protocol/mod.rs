//! Golden stories that run Raft cores on a small deterministic network. For random schedules, see `harness test --simulated`.

mod monitor;
mod network;
mod print;
mod stories;
