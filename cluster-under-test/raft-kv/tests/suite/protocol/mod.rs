//! Golden stories that run Raft cores on a small deterministic network. For random schedules, see `harness test --mode simulated`.

mod monitor;
mod network;
mod print;
mod stories;
