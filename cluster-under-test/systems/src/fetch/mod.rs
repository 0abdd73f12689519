//! Selects the program of a system, and downloads it into a cache with the ordinary package clients. Nothing
//! is installed.

use std::path::Path;

use crate::error::{Error, Result};
use crate::node::package::numbers;
use crate::node::program::Program;
use crate::system::System;

pub use crate::file::cache;
pub(crate) use crate::node::package::Debian;
pub use crate::node::package::{Package, is_installed};
pub use cache::cached;

mod cache;
mod debian;
mod download;
mod relocate;
mod sources;
mod tool;

/// Returns the program of this version of a system, or of the default version if `version` is `None`.
/// Downloads the program if it is not in the cache. Returns `None` if the system is part of the harness.
///
/// # Errors
///
/// Fails if the version is unknown, if the download fails, or if the program in the cache has changed since
/// its download.
pub fn program(system: &System, version: Option<&str>) -> Result<Option<Program>> {
    match choose(system, version)? {
        Some(package) => cache::obtain(system, &package).map(Some),
        None => system.recorded().map(|file| file.program(None)).transpose(),
    }
}

/// Like [`program`], but downloads nothing: returns a [placeholder](Program::is_placeholder), with which
/// options can be checked.
///
/// # Errors
///
/// Fails if the version is unknown.
pub fn placeholder(system: &System, version: Option<&str>) -> Result<Option<Program>> {
    Ok(choose(system, version)?.map(|package| Program {
        path: package.version.clone().into(),
        package: Some(package.source()),
        version: package.version,
        ..Program::default()
    }))
}

/// Returns this machine's download of the program of a plan, which may come from another machine. Returns
/// `None` if the user provided the program. The Debian revision in [`Program::package`] can differ from that
/// of the plan, because a mirror has only the latest revision.
///
/// # Errors
///
/// Fails if the download fails, or if the program in the cache has changed since its download.
pub fn equivalent(system: &System, wanted: &Program) -> Result<Option<Program>> {
    let Ok(Some(package)) = choose(system, Some(&wanted.version)) else { return Ok(None) };
    wanted.package.is_some().then(|| cache::obtain(system, &package)).transpose()
}

/// Returns a program that the user provides with `option`, with the version that the program reports.
///
/// # Errors
///
/// Fails if the program cannot be run or does not have the requested version.
pub fn from_file(system: &System, version: Option<&str>, option: &str, path: &Path) -> Result<Program> {
    let Some(file) = system.recorded() else {
        return Err(Error::usage(format!("{option}: {} is built into harness", system.name)));
    };
    let program = file.program(Some(path)).map_err(|error| error.within(option))?;
    if file.description.version_command.is_some()
        && let Some(version) = version
        && version != program.version
    {
        let message = format!("{} is {} {}, not {version}", path.display(), system.name, program.version);
        return Err(Error::usage(message));
    }
    Ok(program)
}

fn choose(system: &System, version: Option<&str>) -> Result<Option<Package>> {
    let packages = &system.download;
    let (Some(version), Some(newest)) = (version, packages.first()) else {
        return Ok(packages.first().cloned());
    };
    if let Some(package) = packages.iter().find(|package| package.version == version) {
        return Ok(Some(package.clone()));
    }
    // A later release with the same major version is expected in the source of the newest known release.
    let later = Package { version: version.to_owned(), ..newest.clone() };
    let source_has_version = newest.debian.is_some() || later.source() != newest.source();
    if let (Some(wanted), Some(known)) = (numbers(version), numbers(&newest.version))
        && source_has_version
        && wanted[0] == known[0]
        && wanted > known
    {
        return Ok(Some(later));
    }
    let name = &system.name;
    let known = packages.iter().map(|package| package.version.as_str()).collect::<Vec<_>>().join(", ");
    Err(Error::usage(format!("{name} {version} cannot be downloaded; available versions: {known}"))
        .help(format!("to test another version, use your own program: --system {name} --binary PATH")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn etcd() -> &'static System {
        crate::find("etcd").expect("it is bundled")
    }

    #[test]
    fn the_default_version_of_every_system_is_its_newest() {
        for system in crate::all() {
            let packages = &system.download;
            assert!(
                packages.iter().rev().is_sorted_by_key(|package| numbers(&package.version)),
                "{packages:?}"
            );
            packages.iter().try_for_each(Package::check).expect("the packages are valid");
        }
    }

    #[test]
    fn a_later_release_comes_from_the_source_of_the_newest_version() {
        let source = |version| Some(choose(etcd(), Some(version)).ok()??.source());
        assert!(source("3.7.100").is_some_and(|source| source.contains("server/v3@v3.7.100")));
        assert_eq!([source("3.5.4"), source("9.0.0"), source("3.8/..")], [None, None, None]);
    }

    #[test]
    fn a_program_of_the_user_is_not_replaced_by_a_download() {
        let own = Program { version: "3.5.30".into(), path: "/usr/bin/etcd".into(), ..Program::default() };
        assert_eq!(equivalent(etcd(), &own).expect("nothing is downloaded"), None);
    }
}
