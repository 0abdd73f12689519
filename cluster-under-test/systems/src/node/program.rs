//! The program of a system under test: its path, its version, and a check that the file has not changed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::{Error, Result};

/// The cache keeps the hashes of files from this size on. Every run checks its programs, and a large server
/// takes seconds.
const CACHED_BYTES_MIN: u64 = 1 << 20;
/// Two changes of a file within this time may get the same timestamp.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(2);

/// The program that the nodes run, as the plan of the run specifies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The version of the program. If it is unknown, the first digits of the program's SHA-256, or nothing
    /// for a program that may be an interpreter.
    pub version: String,
    /// The path of the executable. The program is not copied from this path, because it needs other files of
    /// its package, such as libraries.
    pub path: PathBuf,
    /// The SHA-256 of the executable.
    pub sha256: String,
    /// The source of a download; for Debian, the exact package, such as `etcd-server 3.4.23-4`. `None` if the
    /// user provided the program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub package: Option<String>,
    /// If `path` is a container image, its ID: the digest of its configuration, which has those of all
    /// layers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The [`publishable`] digests of the extra programs and files that a user's description names, by their
    /// paths.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub others: BTreeMap<PathBuf, String>,
}

impl Program {
    /// Whether it only stands for a download, and has no files yet.
    pub fn is_placeholder(&self) -> bool {
        self.package.is_some() && self.sha256.is_empty()
    }

    /// Updates the SHA-256 of each file that has changed. Returns whether a file has changed.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read.
    pub(crate) fn renew(&mut self) -> Result<bool> {
        let mut has_changed = false;
        // A description that was copied from another machine may have its scripts elsewhere.
        let others = self.others.iter_mut().filter(|(path, _)| path.exists());
        for (path, known) in others.chain([(&self.path, &mut self.sha256)]) {
            let mut found = sha256(path)?;
            if *path != self.path {
                found = publishable(path, &found).to_owned();
            }
            has_changed |= found != *known;
            if known.starts_with(&self.version) && found.len() >= self.version.len() {
                self.version = found[..self.version.len()].to_owned();
            }
            *known = found;
        }
        Ok(has_changed)
    }

    /// Checks that the file has not changed.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or its contents have changed.
    pub fn verify(&self) -> Result<()> {
        let found = sha256(&self.path)?;
        if found == self.sha256 {
            return Ok(());
        }
        let path = self.path.display();
        let message = format!(
            "{path} is not the expected program of version {}: its SHA-256 is {found}, not {}",
            self.version, self.sha256
        );
        Err(Error::harness(message)
            .help("remove its directory and download it again with `harness doctor --fetch SYSTEM`"))
    }
}

/// The part of a file's SHA-256 that may be published: all of it for code and images, and two digits for
/// small data files.
///
/// A data file may be nothing but a password. Two digits show nearly every change, but confirm no guess.
pub fn publishable<'a>(path: &Path, sha256: &'a str) -> &'a str {
    const CODE: [&str; 11] = ["bash", "class", "jar", "java", "js", "lua", "pl", "py", "rb", "sh", "ts"];
    let is_program = path.metadata().is_ok_and(|file| file.mode() & 0o111 != 0 || file.len() > 1 << 20);
    let is_script = path.extension().is_some_and(|extension| CODE.iter().any(|code| extension == *code));
    let is_image = path.ends_with("index.json");
    if is_program || is_script || is_image { sha256 } else { sha256.get(..2).unwrap_or(sha256) }
}

/// Returns the SHA-256 of a file, in hexadecimal digits.
///
/// # Errors
///
/// Fails if the file cannot be read.
pub fn sha256(path: &Path) -> Result<String> {
    let hashes = crate::file::cache().ok().map(|cache| cache.join("hashes"));
    cached_sha256(path, hashes.as_deref()).map_err(|error| Error::file("read", path, &error))
}

/// Like the index of Git, the directory `hashes` vouches for a file as long as it has the same inode and
/// ctime. Unlike the time of modification, no program can set these.
fn cached_sha256(path: &Path, hashes: Option<&Path>) -> io::Result<String> {
    let mut file = File::open(path)?;
    let status = file.metadata()?;
    let ctime = Duration::new(status.ctime().unsigned_abs(), status.ctime_nsec() as u32);
    let is_settled = SystemTime::UNIX_EPOCH.elapsed().is_ok_and(|now| now > ctime + TIMESTAMP_RESOLUTION);
    let hashes = if is_settled && status.len() >= CACHED_BYTES_MIN { hashes } else { None };
    let name = format!("{}-{}", status.dev(), status.ino());
    let stamp = format!("{} {} ", ctime.as_nanos(), status.len());
    if let Some(hashes) = hashes
        && let Ok(entry) = fs::read_to_string(hashes.join(&name))
        && let Some(hash) = entry.strip_prefix(&stamp)
    {
        return Ok(hash.to_owned());
    }
    let mut hasher = Sha256Writer::default();
    io::copy(&mut file, &mut hasher)?;
    let hash = hasher.finish();
    if let Some(hashes) = hashes
        && fs::create_dir_all(hashes).is_ok()
    {
        // Without this file, the hash is only computed again.
        let _ = crate::file::replace(&hashes.join(name), (stamp + &hash).as_bytes());
    }
    Ok(hash)
}

/// Returns the SHA-256 of a byte slice, in hexadecimal digits.
pub fn sha256_of(bytes: &[u8]) -> String {
    Sha256Writer(Sha256::new_with_prefix(bytes)).finish()
}

/// Hashes all that is written to it.
#[derive(Default)]
pub(crate) struct Sha256Writer(Sha256);

impl Sha256Writer {
    /// Returns the hash in hexadecimal digits.
    pub(crate) fn finish(self) -> String {
        self.0.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl io::Write for Sha256Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_hash_ends_with_a_change_that_keeps_the_size_and_the_time_of_modification() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("program");
        let hashes = scratch.path().join("hashes");
        for byte in [1, 2] {
            let bytes = vec![byte; CACHED_BYTES_MIN as usize];
            fs::write(&path, &bytes).expect("a temporary file");
            File::open(&path).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH)).expect("it is ours");
            std::thread::sleep(TIMESTAMP_RESOLUTION);
            for _ in 0..2 {
                assert_eq!(cached_sha256(&path, Some(&hashes)).expect("it exists"), sha256_of(&bytes));
                assert_eq!(fs::read_dir(&hashes).expect("the hash was cached").count(), 1);
            }
        }
    }

    #[test]
    fn a_changed_program_is_detected() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("program");
        std::fs::write(&path, "abc").expect("a temporary file");
        let program = Program {
            sha256: sha256(&path).expect("the file exists"),
            path: path.clone(),
            version: "1.0".to_owned(),
            ..Program::default()
        };
        // The standard that defines SHA-256 gives this hash for the text `abc`.
        assert_eq!(program.sha256, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        program.verify().expect("the file has not changed");
        std::fs::write(&path, "abd").expect("a temporary file");
        let error = program.verify().expect_err("the file has changed");
        assert!(error.message.contains("is not the expected program of version 1.0"), "{error}");
        // If a program does not report a version, the beginning of its hash is used as the version.
        let mut own = Program { version: program.sha256[..8].to_owned(), ..program };
        assert!(own.renew().expect("the file exists"));
        assert_eq!(own.version, own.sha256[..8]);
        assert!(!own.renew().expect("the file exists"));
        own.verify().expect("the hash was updated");
    }
}
