//! Safe reading and writing of files that other users or programs may control.
//!
//! Reads have a size limit, because a path may name an endless device. Writes rename a new file, so they
//! leave no partial file, and replace a symbolic link instead of its target.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use evidence::text::input::TextReader;
use nix::unistd::geteuid;

use crate::error::{Error, Result};

/// The maximum size of a plan, a scenario, a description or a list of findings.
const TEXT_BYTES_MAX: usize = 64 << 20;
const ROOT_HOME: &str = "/root";

/// Reads a text file that was named on the command line or is in a run directory. Its lines end with `\n`,
/// even if Git has checked it out with CRLF, so that its multi-line strings are the same everywhere.
///
/// # Errors
///
/// Returns a usage error that names the file if the file cannot be read or is too large.
pub fn read(path: &Path) -> Result<String> {
    let (text, reader) = read_with_invalid_bytes(path)?;
    reader.require_valid().map_err(|error| Error::usage(format!("{} {error}", path.display())))?;
    Ok(text)
}

/// Like [`read`], but replaces invalid bytes. The reader knows whether there were any.
pub(crate) fn read_with_invalid_bytes(path: &Path) -> Result<(String, TextReader<'static>)> {
    let refused =
        |reason: &dyn std::fmt::Display| Error::usage(format!("cannot read {}: {reason}", path.display()));
    let mut reader = TextReader::new(File::open(path).map_err(|error| refused(&error))?);
    let mut text = String::new();
    if !reader.append_to(&mut text, TEXT_BYTES_MAX).map_err(|error| refused(&error))? {
        return Err(refused(&format_args!("the file is larger than {} MiB", TEXT_BYTES_MAX >> 20)));
    }
    Ok((text.replace("\r\n", "\n"), reader))
}

/// Writes the text to a new file, and then renames the new file to `path`. The rename replaces an existing
/// file or link at `path`.
///
/// # Errors
///
/// Fails if the new file cannot be written or renamed. An existing file at `path` is then unchanged.
pub fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let directory = path.parent().ok_or(ErrorKind::IsADirectory)?;
    // The file gets the usual permissions. By default, only its owner could read it.
    let temporary = tempfile::Builder::new().make_in(directory, |name| File::create_new(name))?;
    temporary.as_file().write_all(text)?;
    temporary.persist(path)?;
    Ok(())
}

/// Returns the cache directory: the value of `HARNESS_CACHE`, or `harness` in the user's cache directory.
///
/// Under `sudo`, that directory may be another user's, who could not replace the files that root leaves in
/// it. So root takes its own.
///
/// # Errors
///
/// Fails if no cache directory is configured, or if other users can write to the configured cache directory.
pub fn cache() -> Result<PathBuf> {
    let mut cache = configured_cache()?;
    if let Some(owner) = owner_other_than_root(&cache)
        && (Some(owner) == sudo_caller() || path_in("HARNESS_CACHE").is_none())
    {
        cache = Path::new(ROOT_HOME).join(".cache/harness");
    }
    if is_writable_by_others(&cache, geteuid().as_raw()) {
        let message =
            format!("other users can write to {}, which contains the programs to run", cache.display());
        return Err(Error::usage(message).help("set HARNESS_CACHE to a directory of your own"));
    }
    Ok(cache)
}

/// The cache of the user who has called `sudo`, for reading only. Root can trust its programs, because
/// that user can name any program on the command line anyway.
pub(crate) fn cache_of_sudo_caller() -> Option<PathBuf> {
    let cache = configured_cache().ok()?;
    let caller = sudo_caller()?;
    (owner_other_than_root(&cache) == Some(caller) && !is_writable_by_others(&cache, caller)).then_some(cache)
}

/// Under `sudo`, keeps a package client from leaving root's files in the user's caches. It still reads the
/// user's configuration, which may name mirrors.
pub(crate) fn spare_user_caches(client: &mut Command) {
    if path_in("HOME").is_some_and(|home| owner_other_than_root(&home).is_some()) {
        for (name, path) in [
            ("XDG_CACHE_HOME", ".cache"),
            ("GOCACHE", ".cache/go-build"),
            ("GOPATH", "go"),
            ("GOMODCACHE", "go/pkg/mod"),
        ] {
            client.env(name, Path::new(ROOT_HOME).join(path));
        }
    }
}

fn configured_cache() -> Result<PathBuf> {
    let cache = path_in("HARNESS_CACHE")
        .or_else(|| path_in("XDG_CACHE_HOME").map(|cache| cache.join("harness")))
        .or_else(|| path_in("HOME").map(|home| home.join(".cache/harness")))
        .ok_or_else(|| {
            Error::usage("no cache directory for downloaded systems: HOME is not set")
                .help("set HARNESS_CACHE to a directory")
        })?;
    std::path::absolute(&cache).map_err(|error| Error::file("find", &cache, &error))
}

fn path_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn sudo_caller() -> Option<u32> {
    std::env::var("SUDO_UID").ok()?.parse().ok()
}

/// If this process is root: the other user who owns this directory, or the one in which it would be created.
fn owner_other_than_root(directory: &Path) -> Option<u32> {
    let owner = directory.ancestors().find_map(|path| path.metadata().ok())?.uid();
    (sandbox::os::is_root() && owner != 0).then_some(owner)
}

fn is_writable_by_others(directory: &Path, user: u32) -> bool {
    directory.metadata().is_ok_and(|found| ![0, user].contains(&found.uid()) || found.mode() & 0o002 != 0)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_symbolic_link_is_replaced_and_not_followed() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let victim = scratch.path().join("victim");
        let link = scratch.path().join("findings.json");
        fs::write(&victim, "precious").expect("a file");
        symlink(&victim, &link).expect("a link");
        replace(&link, b"found").expect("the directory is writable");
        assert_eq!(fs::read_to_string(&victim).expect("the file exists"), "precious");
        assert_eq!(fs::read_to_string(&link).expect("the file exists"), "found");
        assert_eq!(
            fs::read_dir(scratch.path()).expect("the directory is readable").count(),
            2,
            "no temporary file remains"
        );
    }

    #[test]
    fn reading_an_endless_device_fails() {
        let error = read(Path::new("/dev/zero")).expect_err("the device is endless");
        assert!(error.message.contains("/dev/zero") && error.message.contains("64 MiB"), "{error}");
    }
}
