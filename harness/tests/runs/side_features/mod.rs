//! Features beside the main job, and rare cases within it. The gate compiles these tests, but only
//! `.ci/nightly/tests` runs them. After a change to one of these features, run
//! `cargo test --test runs side_features::NAME`.

mod addresses;
mod boots;
mod bully;
mod callers;
mod clients;
mod designs;
mod downloads;
mod exact;
mod frozen;
mod groups;
mod images;
mod in_flight;
mod inputs;
mod languages;
mod like_linux;
mod logs;
mod measured_timers;
mod members;
mod mutants;
mod nights;
mod own_workloads;
mod pages;
mod processes;
mod quorum;
mod series;
mod shards;
mod shortages;
mod spins;
mod states;
mod stores;
mod threads;
mod timers;
mod workloads;
