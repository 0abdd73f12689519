//! The file operations of the storage. A node uses a directory of the operating system ([`OsDirectory`]), and
//! the simulation uses a directory in memory.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use nix::fcntl::{Flock, FlockArg};

use super::error::StorageError;

/// A data directory without subdirectories. The methods have the semantics of the corresponding system calls.
pub trait Directory: Send + Sync {
    /// Returns the path of the directory, for error messages.
    fn path(&self) -> &Path;
    /// Returns the names of all files, in any order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Returns the content of a file.
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// Creates a file, or empties an existing file.
    fn create(&self, name: &str) -> io::Result<Box<dyn OpenFile>>;
    /// Opens an existing file for writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn OpenFile>>;
    /// Renames a file. An existing file with the new name is replaced.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the names of the files durable.
    fn sync(&self) -> io::Result<()>;
    /// Makes the name of the directory itself durable.
    fn sync_parent(&self) -> io::Result<()>;
}

/// A file that is open for writing.
pub trait OpenFile: Send {
    /// Writes all bytes at this offset.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Truncates the file.
    fn truncate(&self, length: u64) -> io::Result<()>;
    /// Makes the content and the length of the file durable.
    fn sync(&self) -> io::Result<()>;
}

/// A directory of the operating system, locked for one node.
#[derive(Debug)]
pub struct OsDirectory {
    path: PathBuf,
    existed: bool,
    /// The kernel releases this lock when the process ends.
    _lock: Flock<File>,
}

impl OsDirectory {
    /// Creates the directory if necessary, and locks it.
    pub fn lock(dir: &Path) -> Result<Self, StorageError> {
        let failed = |action, path: &Path, source| StorageError::Io { action, path: path.to_owned(), source };
        let existed = dir.is_dir();
        fs::create_dir_all(dir).map_err(|error| failed("create", dir, error))?;
        let path = dir.join("LOCK");
        let file = File::create(&path).map_err(|error| failed("create", &path, error))?;
        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno {
            nix::errno::Errno::EWOULDBLOCK => StorageError::Locked { path },
            errno => failed("lock", &path, errno.into()),
        })?;
        Ok(Self { path: dir.to_owned(), existed, _lock: lock })
    }
}

impl Directory for OsDirectory {
    fn path(&self) -> &Path {
        &self.path
    }

    fn list(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.path)?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.path.join(name))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(File::create(self.path.join(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(OpenOptions::new().write(true).open(self.path.join(name))?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    fn sync_parent(&self) -> io::Result<()> {
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        match File::open(parent.unwrap_or(Path::new("."))).and_then(|parent| parent.sync_all()) {
            // The parent directory belongs to another user, who has created the data directory for this node.
            Err(error) if self.existed && error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            outcome => outcome,
        }
    }
}

impl OpenFile for File {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn truncate(&self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
