//! Finds a system by its name or its file.

use std::path::Path;

use super::System;
use crate::description::{DescriptionFile, bundled};
use crate::error::{Error, Result};
use crate::names;

/// The bundled descriptions whose nodes are hidden subcommands of the harness.
const BUILT_IN: [&str; 2] = ["raft-kv", "bully"];

/// Returns all systems that have a name: the descriptions in `bundled/`.
pub fn all() -> impl Iterator<Item = &'static System> + Clone {
    bundled::all().map(|file| described(file).expect("a bundled description is valid"))
}

/// Finds a bundled system by its name.
///
/// # Errors
///
/// Fails if no system has this name. The error suggests the most similar name.
pub fn find(name: &str) -> Result<&'static System> {
    bundled::named(name).map_or_else(|| names::find("system", name, all(), |system| &system.name), described)
}

/// Returns the system of a plan: that of its description, or else the one with this name.
///
/// # Errors
///
/// Fails if no system has this name, or if the description is invalid.
pub fn resolve(name: &str, file: Option<&DescriptionFile>) -> Result<&'static System> {
    file.map_or_else(|| find(name), described)
}

/// A description is checked again here, because it may come from a plan that was edited by hand.
fn described(file: &DescriptionFile) -> Result<&'static System> {
    static KNOWN: parking_lot::Mutex<Vec<&System>> = parking_lot::Mutex::new(Vec::new());
    if let Some(known) = KNOWN.lock().iter().find(|known| known.file == *file) {
        return Ok(known);
    }
    let invalid = |error: String| Error::usage(format!("{}: {error}", file.path.display()));
    file.description.check().map_err(|error| invalid(error.to_string()))?;
    let name = &*file.description.name;
    let is_built_in = BUILT_IN.contains(&name);
    if is_built_in && !file.is_bundled() {
        return Err(invalid(format!("name: `{name}` is the name of a built-in system; choose another name")));
    }
    // The leak is harmless: a command reads a handful of descriptions of a few kilobytes each, and then
    // exits.
    let system = Box::leak(Box::new(System::new(file.clone(), is_built_in)));
    KNOWN.lock().push(system);
    Ok(system)
}

/// Parses `NAME[@VERSION]` or `FILE.toml[@VERSION]` into a system and a version.
///
/// # Errors
///
/// Fails if the system does not exist or its description file is invalid. Also fails if the text specifies a
/// version of a system that cannot be downloaded.
pub fn find_version(text: &str) -> Result<(&'static System, Option<&str>)> {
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
        described(&DescriptionFile::read(Path::new(name))?)?
    } else {
        find(name).map_err(missing)?
    };
    if version.is_some() && system.download.is_empty() {
        let reason = if is_file(name) { "it has no table [[download]]" } else { "it is part of the harness" };
        return Err(
            Error::usage(format!("{name} has no versions: {reason}")).help(format!("use --system {name}"))
        );
    }
    Ok((system, version))
}
