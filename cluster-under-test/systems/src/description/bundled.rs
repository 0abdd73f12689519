//! The descriptions in `bundled/` that are part of the harness program, so that `--system NAME` selects them.
//!
//! The path of a bundled description is relative to `bundled/`, and is the same on every machine. Before a
//! run, the harness writes their files into its cache, where nodes and client programs read them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use super::DescriptionFile;
use crate::error::{Error, Result};
use crate::file;
use crate::node::program::sha256_of;

// The paths of the bundled descriptions as `BUNDLED`, and the path and the contents of each file beside them
// as `FILES`.
include!(concat!(env!("OUT_DIR"), "/bundled.rs"));

/// Returns the bundled descriptions.
pub(crate) fn all() -> impl Iterator<Item = &'static DescriptionFile> + Clone {
    (0..BUNDLED.len()).map(nth)
}

/// Returns the bundled description of this system, without parsing the others.
pub(crate) fn named(name: &str) -> Option<&'static DescriptionFile> {
    BUNDLED.iter().position(|path| Path::new(path).file_stem().is_some_and(|stem| stem == name)).map(nth)
}

fn nth(number: usize) -> &'static DescriptionFile {
    static PARSED: [OnceLock<DescriptionFile>; BUNDLED.len()] = [const { OnceLock::new() }; BUNDLED.len()];
    PARSED[number].get_or_init(|| {
        let path = Path::new(BUNDLED[number]);
        DescriptionFile::parse(path, text(path).expect("a bundled description exists"))
            .expect("a bundled description is valid")
    })
}

pub(super) fn text(path: &Path) -> Option<&'static str> {
    FILES.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| *text)
}

/// Returns the directory of the files in the cache. Its name depends on their contents, so that different
/// builds of the harness can share the cache.
pub(crate) fn directory() -> Result<PathBuf> {
    static HASH: LazyLock<String> = LazyLock::new(|| sha256_of(format!("{FILES:?}").as_bytes()));
    Ok(file::cache()?.join(format!("bundled-{}", &HASH[..8])))
}

/// Writes the files that are missing in the cache or were changed there.
pub(crate) fn write() -> Result<()> {
    let directory = directory()?;
    for (name, text) in FILES {
        let path = directory.join(name);
        if !fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
            fs::create_dir_all(path.parent().expect("the file is in the cache"))
                .and_then(|()| file::replace(&path, text.as_bytes()))
                .map_err(|error| Error::file("write", &path, &error))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_description_that_is_bundled_is_valid() {
        let is_description = |name: &str, text: &str| name.ends_with(".toml") && text.contains("\n[node]");
        for (name, text) in FILES.iter().filter(|(name, text)| is_description(name, text)) {
            DescriptionFile::parse(Path::new(name), text).expect("the example is valid");
        }
        for (path, file) in BUNDLED.iter().zip(all()) {
            assert!(path.ends_with(&format!("/{}.toml", file.description.name)), "{path}");
        }
    }
}
