//! Tests of the faults on real processes and in-memory links. Each fault must take effect and heal, and a
//! fault without effect must be detected.

mod actor;
mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod disks;
mod effects;
mod links;
mod maintenance;
mod members;
mod processes;
mod settings;
