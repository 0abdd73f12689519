//! Temporary directories.

use std::fs;
use std::path::PathBuf;

/// A temporary directory that is deleted when dropped.
pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    pub(crate) fn new() -> Self {
        let name = std::env::temp_dir().join("nemesis-test-XXXXXX");
        Self(nix::unistd::mkdtemp(&name).expect("the temporary directory can be written to"))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
