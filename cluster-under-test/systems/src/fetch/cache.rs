//! The cache of downloaded systems. Each version has its own directory:
//!
//! ```text
//! ~/.cache/harness/etcd-3.5.30-HASH/    HASH depends on the list of packages
//!     packages/      the downloaded package files
//!     root/          their contents
//!     fetched.json   their source, and the SHA-256 of each package and of the program
//! ```
//! `fetched.json` is written last, so an interrupted download is never mistaken for a complete one. Beside
//! it, `SHA256SUMS` has the lines that pin the packages.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::download::{Checksums, Download, RECORD, compare};
use super::tool::create_directory;
use super::{Package, debian};
use crate::error::{Error, Result};
use crate::file::{self, cache};
use crate::node::program::{Program, sha256, sha256_of};
use crate::system::System;

/// The file beside a description that pins its downloads, with lines such as `HASH  etcd-3.5.1/FILE`.
const PINS: &str = "SHA256SUMS";

/// The contents of `fetched.json`.
#[derive(Serialize, Deserialize)]
struct Fetched {
    source: Package,
    /// The SHA-256 of each file in `packages/`.
    packages: Checksums,
    program: Program,
}

fn directory(cache: &Path, system: &System, package: &Package) -> PathBuf {
    let hash = sha256_of(&serde_json::to_vec(package).expect("a package has string keys only"));
    cache.join(format!("{}-{}-{}", system.name, package.version, &hash[..8]))
}

fn pins(system: &System, package: &Package) -> Result<Checksums> {
    let text = system.file.beside(PINS)?;
    let prefix = format!("{}-{}/", system.name, package.version);
    let mut pins = Checksums::new();
    for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        let wrong = || Error::usage(format!("{PINS}: write `{line}` as HASH  {prefix}FILE"));
        let (hash, path) = line.split_once(' ').filter(|(_, path)| path.contains('/')).ok_or_else(wrong)?;
        let name = path.trim().trim_start_matches(['*', '.', '/']).strip_prefix(&prefix);
        pins.extend(name.map(|name| (name.to_owned(), hash.to_owned())));
    }
    Ok(pins)
}

/// Returns the program of a version if the program is in the cache. Does not use the network.
///
/// # Errors
///
/// Fails if the program in the cache has changed since its download.
pub fn cached(system: &System, package: &Package) -> Result<Option<Program>> {
    if let Some(cache) = file::cache_of_sudo_caller()
        && let Some(program) = cached_in(&cache, system, package)?
    {
        return Ok(Some(program));
    }
    cached_in(&cache()?, system, package)
}

fn cached_in(cache: &Path, system: &System, package: &Package) -> Result<Option<Program>> {
    let directory = directory(cache, system, package);
    let record = directory.join(RECORD);
    let Ok(text) = fs::read_to_string(&record) else { return Ok(None) };
    let Fetched { source, program, packages } = serde_json::from_str(&text).map_err(|error| {
        Error::harness(format!("{}: {error}", record.display()))
            .help(format!("remove {} and download it again", directory.display()))
    })?;
    // Programs contain the path of their root, so they do not work after the cache was moved.
    let is_in_place = directory.canonicalize().is_ok_and(|directory| program.path.starts_with(directory));
    if source != *package || !is_in_place {
        return Ok(None);
    }
    compare(&packages, &pins(system, package)?)?;
    program.verify()?;
    Ok(Some(program))
}

/// Returns the program of a version, and downloads it first if it is not in the cache.
pub(super) fn obtain(system: &System, package: &Package) -> Result<Program> {
    if let Some(program) = cached(system, package)? {
        return Ok(program);
    }

    let cache = cache()?;
    create_directory(&cache)?;
    let directory = directory(&cache, system, package);
    let path = directory.with_added_extension("lock");
    let lock = File::create(&path).and_then(|lock| lock.lock().map(|()| lock));
    let lock = lock.map_err(|error| Error::file("lock", &path, &error))?;
    // Another process may have downloaded the version while this process waited for the lock.
    if let Some(program) = cached(system, package)? {
        return Ok(program);
    }

    let name = &system.name;
    let version = &package.version;
    let _ = writeln!(std::io::stderr(), "  fetch    {name} {version} ({})", package.source());
    // The directory exists only after an interrupted download, or in a cache that was moved.
    let _ = fs::remove_dir_all(&directory);
    download(system, package, &directory, lock).map_err(|error| {
        let help = error.help.map(|help| help + "\n").unwrap_or_default();
        let option = system.file.selector();
        Error::harness(format!("failed to download {name} {version}: {}", error.message))
            .help(format!("{help}use another version, or your own program: --system {option} --binary PATH"))
    })
}

fn download(system: &System, package: &Package, directory: &Path, lock: File) -> Result<Program> {
    create_directory(directory)?;
    let directory = directory.canonicalize().map_err(|error| Error::file("find", directory, &error))?;
    let pins = pins(system, package)?;
    let download = Download::begin(&directory, &pins, lock)?;
    let exact = unpack(package, &download)?;
    let packages = download.verify()?;

    let root = &download.root;
    let path = root.join(package.fill(&package.program));
    if !path.canonicalize().is_ok_and(|file| file.is_file() && file.starts_with(root)) {
        return Err(Error::harness(format!("the packages do not contain {}", package.program)));
    }
    // Not every wheel marks its programs as executable.
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))
        .map_err(|error| Error::file("make executable", &path, &error))?;

    let version = package.version.clone();
    let program =
        Program { version, sha256: sha256(&path)?, path, package: Some(exact), ..Program::default() };
    if let Some(found) = system.file.version_of(&program)?
        && found != program.version
    {
        return Err(Error::harness(format!("the packages contain version {found}, not {}", program.version)));
    }

    // Write the checksums of the packages to a file from which the user can pin them.
    let line = |(name, hash)| format!("{hash}  {}-{}/{name}\n", system.name, package.version);
    let lines = packages.iter().map(line).collect::<String>();
    let list = directory.join(PINS);
    fs::write(&list, lines).map_err(|error| Error::file("write", &list, &error))?;
    let others = packages.keys().filter(|name| !name.ends_with(".deb")).count();
    if pins.is_empty() && others > package.archive.iter().len() {
        let advice = format!("to pin them, append {} to {PINS} beside the description", list.display());
        let _ = writeln!(std::io::stderr(), "warning: no checksums are pinned for this version; {advice}");
    }

    let fetched = Fetched { source: package.clone(), packages, program };
    let text = serde_json::to_string_pretty(&fetched).map_err(Error::harness)? + "\n";
    let record = directory.join(RECORD);
    file::replace(&record, text.as_bytes()).map_err(|error| Error::file("write", &record, &error))?;
    Ok(fetched.program)
}

/// Downloads and unpacks the packages of all sources. Returns the value of [`Program::package`].
fn unpack(package: &Package, download: &Download<'_>) -> Result<String> {
    // Conda comes first, because it creates the root itself.
    if !package.conda.is_empty() {
        download.conda(&package.filled(&package.conda))?;
    }
    create_directory(&download.root)?;
    let source = match &package.debian {
        Some(wanted) => debian::unpack(wanted, &package.version, download)?,
        None => package.source(),
    };
    if !package.maven.is_empty() {
        download.maven(&package.filled(&package.maven))?;
    }
    for (name, module) in &package.go {
        download.go(name, &package.fill(module))?;
    }
    if !package.pypi.is_empty() {
        download.pypi(&package.filled(&package.pypi))?;
    }
    if let Some(archive) = &package.archive {
        download.archive(archive)?;
    }
    Ok(source)
}
