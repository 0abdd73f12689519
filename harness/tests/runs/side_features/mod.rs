//! Features beside the main job. The gate compiles these tests, but only `.ci/nightly/tests` runs them. After
//! a change to one of these features, run `cargo test --test runs side_features::NAME`.

mod addresses;
mod bully;
mod callers;
mod clients;
mod designs;
mod downloads;
mod frozen;
mod groups;
mod images;
mod languages;
mod like_linux;
mod members;
mod mutants;
mod own_workloads;
mod pages;
mod quorum;
mod shards;
mod shortages;
mod spins;
mod stores;
mod threads;
mod workloads;
