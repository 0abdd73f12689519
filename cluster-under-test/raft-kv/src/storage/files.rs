//! Access to the files of a data directory, with errors that name the action and the file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::directory::{Directory, OpenFile};
use super::error::StorageError;
use crate::failpoint::ArmedFailpoints;
use crate::raft::rules::Rules;

/// The files of a node. The thread that writes the log and the thread that writes snapshots each have a
/// clone.
#[derive(Clone)]
pub struct Files {
    pub(super) dir: Arc<dyn Directory>,
    pub(super) rules: &'static Rules,
    pub(super) failpoints: ArmedFailpoints,
}

/// An open file with its name.
pub(super) struct NamedFile {
    open: Box<dyn OpenFile>,
    dir: Arc<dyn Directory>,
    name: String,
}

impl Files {
    /// Returns the files in this directory.
    pub fn new(dir: Arc<dyn Directory>, rules: &'static Rules) -> Self {
        Self { dir, rules, failpoints: ArmedFailpoints::default() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn list(&self) -> Result<Vec<String>, StorageError> {
        self.dir.list().map_err(failed("list", &*self.dir, ""))
    }

    pub(super) fn read(&self, name: &str) -> Result<Vec<u8>, StorageError> {
        self.dir.read(name).map_err(failed("read", &*self.dir, name))
    }

    pub(super) fn create(&self, name: String) -> Result<NamedFile, StorageError> {
        let open = self.dir.create(&name).map_err(failed("create", &*self.dir, &name))?;
        Ok(NamedFile { open, dir: Arc::clone(&self.dir), name })
    }

    pub(super) fn open(&self, name: String) -> Result<NamedFile, StorageError> {
        let open = self.dir.open(&name).map_err(failed("open", &*self.dir, &name))?;
        Ok(NamedFile { open, dir: Arc::clone(&self.dir), name })
    }

    pub(super) fn rename(&self, file: &NamedFile, to: &str) -> Result<(), StorageError> {
        self.dir.rename(&file.name, to).map_err(failed("rename", &*self.dir, &file.name))
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.dir.remove(name).map_err(failed("remove", &*self.dir, name))
    }

    pub(super) fn sync_dir(&self) -> Result<(), StorageError> {
        self.dir.sync().map_err(failed("sync", &*self.dir, ""))
    }

    pub(super) fn sync_parent(&self) -> Result<(), StorageError> {
        self.dir.sync_parent().map_err(failed("sync", &*self.dir, ".."))
    }
}

impl NamedFile {
    pub(super) fn write(&self, bytes: &[u8], offset: u64) -> Result<(), StorageError> {
        self.open.write(bytes, offset).map_err(failed("write", &*self.dir, &self.name))
    }

    pub(super) fn truncate(&self, length: u64) -> Result<(), StorageError> {
        self.open.truncate(length).map_err(failed("cut", &*self.dir, &self.name))
    }

    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.open.sync().map_err(failed("sync", &*self.dir, &self.name))
    }
}

fn failed(action: &'static str, dir: &dyn Directory, name: &str) -> impl FnOnce(io::Error) -> StorageError {
    move |source| StorageError::Io { action, path: dir.path().join(name), source }
}
