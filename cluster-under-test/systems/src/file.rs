//! Safe reading and writing of files that other users or programs may control.
//!
//! Reads have a size limit, because a path may name an endless device. Writes rename a new file, so they leave no partial
//! file, and replace a symbolic link instead of its target.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use crate::error::{Error, Result};

/// The maximum size of a plan, a scenario, a description or a list of findings.
const TEXT_BYTES_MAX: u64 = 64 << 20;

/// Reads a text file that was named on the command line or is in a run directory.
///
/// # Errors
///
/// Returns a usage error that names the file if the file cannot be read or is too large.
pub fn read(path: &Path) -> Result<String> {
    let refused =
        |reason: &dyn std::fmt::Display| Error::usage(format!("cannot read {}: {reason}", path.display()));
    let file = File::open(path).map_err(|error| refused(&error))?;
    let mut text = String::new();
    file.take(TEXT_BYTES_MAX + 1).read_to_string(&mut text).map_err(|error| refused(&error))?;
    if text.len() as u64 > TEXT_BYTES_MAX {
        return Err(refused(&format_args!("the file is larger than {} MiB", TEXT_BYTES_MAX >> 20)));
    }
    Ok(text)
}

/// Writes the text to a new file, and then renames the new file to `path`. The rename replaces an existing file or link
/// at `path`.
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
/// # Errors
///
/// Fails if no cache directory is configured, or if other users can write to the configured cache directory.
pub fn cache() -> Result<PathBuf> {
    let named = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = named("HARNESS_CACHE")
        .or_else(|| named("XDG_CACHE_HOME").map(|cache| cache.join("harness")))
        .or_else(|| named("HOME").map(|home| home.join(".cache/harness")))
        .ok_or_else(|| {
            Error::usage("no cache directory for downloaded systems: HOME is not set")
                .help("set HARNESS_CACHE to a directory")
        })?;
    match fs::metadata(&cache) {
        Ok(found) if is_writable_by_others(&found) => {
            let message =
                format!("other users can write to {}, which contains the programs to run", cache.display());
            Err(Error::usage(message).help("set HARNESS_CACHE to a directory of your own"))
        }
        Ok(_) | Err(_) => std::path::absolute(&cache).map_err(|error| Error::file("find", &cache, &error)),
    }
}

fn is_writable_by_others(directory: &fs::Metadata) -> bool {
    let is_ours = [0, geteuid().as_raw()].contains(&directory.uid());
    !is_ours || directory.mode() & 0o002 != 0
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_symbolic_link_is_replaced_and_not_followed() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let (victim, link) = (scratch.path().join("victim"), scratch.path().join("findings.json"));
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
