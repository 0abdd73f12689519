//! Adapters for the systems under test: how each system is downloaded, started, accessed by clients and observed.
//!
//! An adapter implements [`System`]: it starts the processes of a node ([`StartNode`]), creates clients
//! ([`ConnectClient`]) and finds out which node leads ([`ObserveNode`]). An adapter does not depend on plans, workloads
//! or scenarios: these belong to the harness.
//!
//! Each built-in system has its own file or directory in this crate, and one entry in [`SYSTEMS`]. Many other systems
//! need no Rust code: a [description](described) in a TOML file is enough.

use std::path::Path;

pub mod error;
pub mod fetch;
pub mod file;
pub mod names;
pub mod program;
pub mod shell;

mod bully;
mod client;
mod described;
mod etcd;
mod http;
mod node;
mod observe;
mod raft_kv;
#[cfg(test)]
mod recorded;
mod redis;
mod settings;
mod system;
mod zookeeper;

pub use bully::Bully;
pub use client::{Client, ClientOptions, Guard, Lease, SESSION};
pub use described::DescriptionFile;
pub use etcd::Etcd;
pub use etcd::gateway::{Posted, simulated_client};
pub use http::RequestError;
pub use node::NodeSpec;
pub use observe::{LogLine, Observe, State, Translator};
pub use raft_kv::{RaftKv, rules};
pub use redis::Redis;
pub use settings::{Reads, Settings, TIMEOUT_MAX_MS};
pub use system::{
    AskStates, Change, ClientEndpoint, ConnectClient, Facts, Members, ObserveNode, Points, Removed,
    StartNode, System, VersionOf,
};
pub use zookeeper::ZooKeeper;

use error::{Error, Result};

/// All built-in systems, in the order in which `harness list` shows them.
pub const SYSTEMS: &[&dyn System] = &[&RaftKv, &Etcd, &Redis, &ZooKeeper, &Bully];

/// Finds a built-in system by its name.
///
/// # Errors
///
/// Fails if no built-in system has this name. The error suggests the most similar name.
pub fn find(name: &str) -> Result<&'static dyn System> {
    names::find("system", name, SYSTEMS.iter().copied(), |system| system.name())
}

/// Returns the system that the description file defines. If `described` is `None`, returns the built-in system `name`.
///
/// # Errors
///
/// Fails if no built-in system has this name, or if the description is invalid.
pub fn of(name: &str, described: Option<&DescriptionFile>) -> Result<&'static dyn System> {
    described.map_or_else(|| find(name), described::of)
}

/// Parses `NAME`, `NAME@VERSION` or `FILE.toml` into a system and a version.
///
/// # Errors
///
/// Fails if the system does not exist or its description file is invalid. Also fails if the text specifies a version of
/// a system that is part of the harness, because such a system has no versions.
pub fn find_version(text: &str) -> Result<(&'static dyn System, Option<&str>)> {
    let path = Path::new(text);
    if path.extension().is_some_and(|extension| extension == "toml") {
        return Ok((described::read(path)?, None));
    }
    let description = format!("{text}.toml");
    let Some((name, version)) = text.split_once('@') else {
        let missing = |error: Error| match Path::new(&description).exists() {
            true => error.help(format!("for the description in this file, use --system ./{description}")),
            false => error,
        };
        return Ok((find(text).map_err(missing)?, None));
    };
    let system = find(name)?;
    if system.facts().packages.is_empty() {
        return Err(Error::usage(format!("{name} has no versions: it is part of the harness"))
            .help(format!("use --system {name}")));
    }
    Ok((system, Some(version)))
}
