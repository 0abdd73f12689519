//! The adapters, and the list of the built-in systems. No other module knows a system by its name.

use std::path::Path;
use std::sync::LazyLock;

use crate::description::{DescriptionFile, bundled};
use crate::error::{Error, Result};
use crate::names;
use crate::system::System;

mod bully;
mod described;
mod raft_kv;

use bully::Bully;
pub use raft_kv::{RaftKv, rules};

/// All built-in systems, in the order in which `harness list` shows them.
pub const SYSTEMS: &[&dyn System] = &[&RaftKv, &Bully];

/// Returns all systems that have a name: the built-in systems and the bundled descriptions of `examples/`.
pub fn all() -> impl Iterator<Item = &'static dyn System> + Clone {
    static BUNDLED: LazyLock<Vec<&'static dyn System>> = LazyLock::new(|| {
        bundled::all().map(|file| described::of(file).expect("a bundled description is valid")).collect()
    });
    // The descriptions are parsed only if the iterator gets to them.
    let bundled = std::iter::once(&BUNDLED).flat_map(|systems| systems.iter());
    SYSTEMS.iter().chain(bundled).copied()
}

/// Finds a built-in or bundled system by its name.
///
/// # Errors
///
/// Fails if no system has this name. The error suggests the most similar name.
pub fn find(name: &str) -> Result<&'static dyn System> {
    bundled::named(name)
        .map_or_else(|| names::find("system", name, all(), |system| system.name()), described::of)
}

/// Returns the system that the description file defines. If `described` is `None`, returns the built-in system `name`.
///
/// # Errors
///
/// Fails if no system has this name, or if the description is invalid.
pub fn of(name: &str, described: Option<&DescriptionFile>) -> Result<&'static dyn System> {
    described.map_or_else(|| find(name), described::of)
}

/// Parses `NAME[@VERSION]` or `FILE.toml[@VERSION]` into a system and a version.
///
/// # Errors
///
/// Fails if the system does not exist or its description file is invalid. Also fails if the text specifies a version of
/// a system that cannot be downloaded.
pub fn find_version(text: &str) -> Result<(&'static dyn System, Option<&str>)> {
    let is_file = |text: &str| Path::new(text).extension().is_some_and(|extension| extension == "toml");
    let (name, version) = match text.rsplit_once('@') {
        Some((name, version)) if !is_file(text) => (name, Some(version)),
        Some(_) | None => (text, None),
    };
    let description = format!("{name}.toml");
    let missing = |error: Error| match Path::new(&description).exists() {
        true => error.help(format!("for the description in this file, use --system ./{description}")),
        false => error,
    };
    let system = if is_file(name) {
        described::of(&DescriptionFile::read(Path::new(name))?)?
    } else {
        find(name).map_err(missing)?
    };
    if version.is_some() && system.facts().packages.is_empty() {
        let reason = if is_file(name) { "it has no table [[download]]" } else { "it is part of the harness" };
        return Err(
            Error::usage(format!("{name} has no versions: {reason}")).help(format!("use --system {name}"))
        );
    }
    Ok((system, version))
}
