//! The files and directories of a faulty disk, in two versions. Programs read and change the volatile version. After a
//! power loss, only the durable version remains.
//!
//! ```text
//!               volatile                 durable
//! file          content, dirty pages     content
//! directory     names                    names as of the last sync of the directory (strict),
//!                                        and names as of the last sync of anything (ext4)
//!
//! write, resize, create, rename, unlink       change the volatile version
//! sync of a file                              its dirty pages and size become durable, and in ext4 mode all names
//! sync of a directory                         its names become durable
//! power loss                                  the durable version replaces the volatile one
//! ```
//! A directory always has both durable versions of its names, strict and ext4. So each simulated power loss can use
//! either mode.
//!
//! This module does no I/O and starts no threads. Timestamps and permissions have only one version. Hard links and
//! symbolic links are not supported, because no known database needs them in its data directory.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::sync::Arc;
use std::time::SystemTime;

use nix::errno::Errno;

use super::content::{Account, Content};

/// The inode number of the root, as defined by FUSE.
pub(super) const ROOT: u64 = 1;

pub(super) type Names = BTreeMap<OsString, u64>;

/// Identifies a file on its disk, independently of its path. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u64);

#[derive(Debug)]
pub(super) struct Tree {
    pub(super) inodes: HashMap<u64, Inode>,
    next: u64,
    pub(super) account: Account,
    pub(super) capacity_bytes: u64,
    /// The number of writes that failed because the disk was full. Failures caused by a fault are not counted.
    pub(super) refused_by_capacity: u64,
    /// Whether any name has changed since the last sync. If a name has changed, the next sync makes all names durable
    /// in ext4 mode.
    pub(super) names_changed: bool,
}

#[derive(Debug)]
pub(super) struct Inode {
    pub(super) kind: InodeContent,
    /// The latest path of the inode, relative to the root and without a leading slash. The journal uses this path even
    /// after the file was unlinked.
    pub(super) path: Arc<str>,
    pub(super) mode: u16,
    pub(super) modified: SystemTime,
    /// The number of references to the inode that the kernel holds.
    pub(super) lookups: u64,
}

#[derive(Debug)]
pub(super) enum InodeContent {
    File { volatile: Content, durable: Content, dirty: BTreeSet<u64> },
    Directory { volatile: Names, strict: Names, ext4: Names },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InodeType {
    File,
    Directory,
}

impl Tree {
    pub(super) fn new(capacity_bytes: u64) -> Self {
        let root = Inode::new(InodeType::Directory, Arc::from(""), 0o755);
        Self {
            inodes: HashMap::from([(ROOT, root)]),
            next: ROOT + 1,
            account: Account::default(),
            capacity_bytes,
            refused_by_capacity: 0,
            names_changed: false,
        }
    }

    pub(super) fn get(&self, number: u64) -> Result<&Inode, Errno> {
        self.inodes.get(&number).ok_or(Errno::ENOENT)
    }

    pub(super) fn lookup(&self, parent: u64, name: &OsStr) -> Result<u64, Errno> {
        self.names(parent)?.get(name).copied().ok_or(Errno::ENOENT)
    }

    /// The names in a directory, as programs see them.
    pub(super) fn names(&self, directory: u64) -> Result<&Names, Errno> {
        match &self.get(directory)?.kind {
            InodeContent::Directory { volatile, .. } => Ok(volatile),
            InodeContent::File { .. } => Err(Errno::ENOTDIR),
        }
    }

    pub(super) fn path_in(&self, parent: u64, name: &OsStr) -> Result<Arc<str>, Errno> {
        let parent = &self.get(parent)?.path;
        let name = name.to_string_lossy();
        Ok(if parent.is_empty() { name.into() } else { format!("{parent}/{name}").into() })
    }

    pub(super) fn create(
        &mut self,
        parent: u64,
        name: &OsStr,
        new: InodeType,
        mode: u32,
    ) -> Result<u64, Errno> {
        if self.names(parent)?.contains_key(name) {
            return Err(Errno::EEXIST);
        }
        let inode = Inode::new(new, self.path_in(parent, name)?, (mode & 0o7777) as u16);
        let number = self.next;
        self.next += 1;
        self.inodes.insert(number, inode);
        self.names_mut(parent)?.insert(name.to_owned(), number);
        Ok(number)
    }

    pub(super) fn unlink(&mut self, parent: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.lookup(parent, name)?;
        if matches!(self.get(number)?.kind, InodeContent::Directory { .. }) {
            return Err(Errno::EISDIR);
        }
        self.names_mut(parent)?.remove(name);
        Ok(())
    }

    pub(super) fn rmdir(&mut self, parent: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.lookup(parent, name)?;
        if !self.names(number)?.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        self.names_mut(parent)?.remove(name);
        Ok(())
    }

    pub(super) fn rename(
        &mut self,
        from: (u64, &OsStr),
        to: (u64, &OsStr),
        may_replace: bool,
    ) -> Result<(), Errno> {
        let number = self.lookup(from.0, from.1)?;
        let moves_directory = matches!(self.get(number)?.kind, InodeContent::Directory { .. });
        match self.lookup(to.0, to.1) {
            Ok(replaced) if replaced == number => return Ok(()),
            Ok(_) if !may_replace => return Err(Errno::EEXIST),
            Ok(replaced) => match (moves_directory, &self.get(replaced)?.kind) {
                (false, InodeContent::File { .. }) => (),
                (true, InodeContent::Directory { volatile, .. }) if volatile.is_empty() => (),
                (true, InodeContent::Directory { .. }) => return Err(Errno::ENOTEMPTY),
                (true, InodeContent::File { .. }) => return Err(Errno::ENOTDIR),
                (false, InodeContent::Directory { .. }) => return Err(Errno::EISDIR),
            },
            Err(Errno::ENOENT) => (),
            Err(errno) => return Err(errno),
        }
        self.names_mut(from.0)?.remove(from.1);
        self.names_mut(to.0)?.insert(to.1.to_owned(), number);
        self.update_paths(number, self.path_in(to.0, to.1)?);
        Ok(())
    }

    pub(super) fn read(&self, number: u64, offset: u64, length: usize) -> Result<Vec<u8>, Errno> {
        match &self.get(number)?.kind {
            InodeContent::File { volatile, .. } => Ok(volatile.read(offset, length)),
            InodeContent::Directory { .. } => Err(Errno::EISDIR),
        }
    }

    pub(super) fn write(&mut self, number: u64, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        let more = Content::write_allocates_bytes_max(offset, bytes.len());
        if self.account.used_bytes() + more > self.capacity_bytes {
            self.refused_by_capacity += 1;
            return Err(Errno::ENOSPC);
        }
        let account = self.account.clone();
        let (volatile, dirty) = self.file_mut(number)?;
        dirty.extend(volatile.write(offset, bytes, &account));
        Ok(())
    }

    pub(super) fn resize(&mut self, number: u64, size: u64) -> Result<(), Errno> {
        let (volatile, dirty) = self.file_mut(number)?;
        dirty.extend(volatile.resize(size));
        Ok(())
    }

    /// Makes the content of a file durable. In ext4 mode, the sync also makes all names durable.
    pub(super) fn sync(&mut self, number: u64) -> Result<(), Errno> {
        let inode = self.inodes.get_mut(&number).ok_or(Errno::ENOENT)?;
        let InodeContent::File { volatile, durable, dirty } = &mut inode.kind else {
            return Err(Errno::EISDIR);
        };
        durable.copy_pages(volatile, std::mem::take(dirty));
        self.commit_names();
        Ok(())
    }

    /// Marks the dirty pages of a file as clean without saving them. Returns the number of these pages.
    ///
    /// Linux also marks dirty pages as clean after a failed sync, so the next sync does not write these pages.
    pub(super) fn forget_dirty(&mut self, number: u64) -> Result<usize, Errno> {
        let (_, dirty) = self.file_mut(number)?;
        Ok(std::mem::take(dirty).len())
    }

    /// Makes the names in a directory durable.
    pub(super) fn sync_directory(&mut self, number: u64) -> Result<(), Errno> {
        let inode = self.inodes.get_mut(&number).ok_or(Errno::ENOENT)?;
        let InodeContent::Directory { volatile, strict, .. } = &mut inode.kind else {
            return Err(Errno::ENOTDIR);
        };
        strict.clone_from(volatile);
        self.commit_names();
        self.remove_unreachable();
        Ok(())
    }

    /// Deletes everything below a directory, in all versions.
    pub(super) fn clear(&mut self, directory: u64) {
        let Some(Inode { kind: InodeContent::Directory { volatile, strict, ext4 }, .. }) =
            self.inodes.get_mut(&directory)
        else {
            return;
        };
        [volatile, strict, ext4].into_iter().for_each(Names::clear);
        self.remove_unreachable();
    }

    /// Called when the kernel releases `lookups` references to an inode.
    pub(super) fn forget(&mut self, number: u64, lookups: u64) {
        let Some(inode) = self.inodes.get_mut(&number) else { return };
        inode.lookups = inode.lookups.saturating_sub(lookups);
        if inode.lookups == 0 {
            self.remove_unreachable();
        }
    }

    /// The paths and inode numbers of all files and directories below the root, as programs see them. A directory comes
    /// before its content.
    pub(super) fn walk(&self) -> Vec<(String, u64)> {
        self.walk_by(|inode| match &inode.kind {
            InodeContent::Directory { volatile, .. } => Some(volatile),
            InodeContent::File { .. } => None,
        })
    }

    /// Like [`walk`](Self::walk), but `names` selects the version of the names in each directory. `names` returns
    /// `None` for a file.
    pub(super) fn walk_by<'a>(
        &'a self,
        names: impl Fn(&'a Inode) -> Option<&'a Names>,
    ) -> Vec<(String, u64)> {
        let mut found = Vec::new();
        let mut pending = vec![(String::new(), ROOT)];
        while let Some((path, directory)) = pending.pop() {
            for (name, &number) in names(&self.inodes[&directory]).expect("only directories are pending") {
                let name = name.to_string_lossy();
                let path = if path.is_empty() { name.into_owned() } else { format!("{path}/{name}") };
                if matches!(self.inodes[&number].kind, InodeContent::Directory { .. }) {
                    pending.push((path.clone(), number));
                }
                found.push((path, number));
            }
        }
        found
    }

    /// Deletes all inodes that are unreachable in every version of the names and to which the kernel has no reference.
    pub(super) fn remove_unreachable(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut pending = vec![ROOT];
        pending.extend(self.inodes.iter().filter(|(_, inode)| inode.lookups > 0).map(|(&number, _)| number));
        reached.extend(&pending);
        while let Some(number) = pending.pop() {
            let Some(Inode { kind: InodeContent::Directory { volatile, strict, ext4 }, .. }) =
                self.inodes.get(&number)
            else {
                continue;
            };
            let children = volatile.values().chain(strict.values()).chain(ext4.values());
            pending.extend(children.filter(|&&child| reached.insert(child)));
        }
        self.inodes.retain(|number, _| reached.contains(number));
    }

    /// Sets the path of an inode, and updates the paths of everything below it.
    pub(super) fn update_paths(&mut self, number: u64, path: Arc<str>) {
        let mut pending = vec![(number, path)];
        while let Some((number, path)) = pending.pop() {
            if let Ok(names) = self.names(number) {
                let child =
                    |name: &OsString| if path.is_empty() { String::new() } else { format!("{path}/") }
                        + &name.to_string_lossy();
                pending.extend(names.iter().map(|(name, &number)| (number, Arc::from(child(name)))));
            }
            self.inodes.get_mut(&number).expect("names lead to inodes").path = path;
        }
    }

    fn commit_names(&mut self) {
        if !std::mem::take(&mut self.names_changed) {
            return;
        }
        for inode in self.inodes.values_mut() {
            if let InodeContent::Directory { volatile, ext4, .. } = &mut inode.kind {
                ext4.clone_from(volatile);
            }
        }
        self.remove_unreachable();
    }

    fn names_mut(&mut self, directory: u64) -> Result<&mut Names, Errno> {
        self.names_changed = true;
        let inode = self.inodes.get_mut(&directory).ok_or(Errno::ENOENT)?;
        inode.modified = SystemTime::now();
        match &mut inode.kind {
            InodeContent::Directory { volatile, .. } => Ok(volatile),
            InodeContent::File { .. } => Err(Errno::ENOTDIR),
        }
    }

    fn file_mut(&mut self, number: u64) -> Result<(&mut Content, &mut BTreeSet<u64>), Errno> {
        let inode = self.inodes.get_mut(&number).ok_or(Errno::ENOENT)?;
        inode.modified = SystemTime::now();
        match &mut inode.kind {
            InodeContent::File { volatile, dirty, .. } => Ok((volatile, dirty)),
            InodeContent::Directory { .. } => Err(Errno::EISDIR),
        }
    }
}

impl Inode {
    fn new(new: InodeType, path: Arc<str>, mode: u16) -> Self {
        let kind = match new {
            InodeType::File => {
                let (volatile, durable, dirty) = Default::default();
                InodeContent::File { volatile, durable, dirty }
            }
            InodeType::Directory => {
                InodeContent::Directory { volatile: Names::new(), strict: Names::new(), ext4: Names::new() }
            }
        };
        Self { kind, path, mode, modified: SystemTime::now(), lookups: 0 }
    }
}
