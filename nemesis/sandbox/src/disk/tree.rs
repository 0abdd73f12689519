//! The files and directories of a faulty disk, in two versions. Programs read and change the volatile
//! version. After a power loss, only the durable version remains.
//!
//! ```text
//!               volatile                 durable
//! file          content, dirty pages     content
//! directory     names                    names as of the last sync of the directory (strict),
//!                                        and names as of the last sync of anything (ext4)
//!
//! write, resize, create, rename, unlink       change the volatile version
//! sync of a file                              its pages and size become durable, and in ext4 mode all names
//! sync of a directory                         its names become durable
//! power loss                                  the durable version replaces the volatile one
//! ```
//! A directory always has both durable versions of its names, strict and ext4. So each simulated power loss
//! can use either mode.
//!
//! In ext4 mode, the kernel also saves data that no program has synced: a file that replaces another one by a
//! rename (`auto_da_alloc` in ext4(5)), and everything that has been dirty for [`WRITEBACK_AFTER`].
//!
//! Links and special files are durable with their names, and extended attributes with any sync. Owners,
//! timestamps and permissions have only one version. This module does no I/O and starts no threads.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use fuser::FileType;
use nix::errno::Errno;

use super::content::{ByteCounter, Content};
use nix::unistd::{getegid, geteuid};

/// The inode number of the root, as defined by FUSE.
pub(super) const ROOT: u64 = 1;

/// The maximum length of a name, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 255;

/// The age at which Linux writes dirty data back: the default of `vm.dirty_expire_centisecs`.
pub(super) const WRITEBACK_AFTER: Duration = Duration::from_secs(30);

pub(super) type Attributes = BTreeMap<OsString, Vec<u8>>;
pub(super) type Names = BTreeMap<OsString, u64>;

/// Identifies a file on its disk, independently of its path. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u64);

#[derive(Debug)]
pub(super) struct Tree {
    pub(super) inodes: HashMap<u64, Inode>,
    next: u64,
    pub(super) account: ByteCounter,
    pub(super) capacity_bytes: u64,
    /// The number of writes that failed because the disk was full. Failures caused by a fault are not
    /// counted.
    pub(super) refused_by_capacity: u64,
    /// The time of the first change of a name or an extended attribute since the last sync.
    pub(super) names_changed: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Inode {
    pub(super) kind: InodeContent,
    /// The latest path of the inode, relative to the root and without a leading slash. The journal uses this
    /// path even after the file was unlinked.
    pub(super) path: Arc<str>,
    pub(super) mode: u16,
    /// The user and the group.
    pub(super) owner: (u32, u32),
    pub(super) accessed: SystemTime,
    pub(super) modified: SystemTime,
    pub(super) changed: SystemTime,
    /// The number of volatile names.
    pub(super) links: u32,
    pub(super) attributes: Attributes,
    pub(super) durable_attributes: Attributes,
    /// The content that the kernel has written back since the last sync. It is durable in ext4 mode.
    pub(super) written_back: Option<Content>,
    /// The time of the first change of the content since it was last saved.
    dirty_since: Option<Instant>,
    /// The number of references to the inode that the kernel holds.
    pub(super) lookups: u64,
}

#[derive(Debug)]
pub(super) enum InodeContent {
    File {
        volatile: Content,
        durable: Content,
        dirty: BTreeSet<u64>,
    },
    Directory {
        volatile: Names,
        strict: Names,
        ext4: Names,
    },
    /// A symbolic link with its target, a FIFO or a socket. The kernel implements the last two.
    Special(FileType, OsString),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InodeType {
    File,
    Directory,
    Special(FileType, OsString),
}

impl Tree {
    pub(super) fn new(capacity_bytes: u64) -> Self {
        let root = Inode { links: 1, ..Inode::new(InodeType::Directory, Arc::from(""), 0o755) };
        Self {
            inodes: HashMap::from([(ROOT, root)]),
            next: ROOT + 1,
            account: ByteCounter::default(),
            capacity_bytes,
            refused_by_capacity: 0,
            names_changed: None,
        }
    }

    pub(super) fn get(&self, number: u64) -> Result<&Inode, Errno> {
        self.inodes.get(&number).ok_or(Errno::ENOENT)
    }

    /// Returns an inode that is about to change.
    pub(super) fn touch(&mut self, number: u64) -> Result<&mut Inode, Errno> {
        let inode = self.inodes.get_mut(&number).ok_or(Errno::ENOENT)?;
        inode.changed = SystemTime::now();
        Ok(inode)
    }

    pub(super) fn lookup(&self, parent: u64, name: &OsStr) -> Result<u64, Errno> {
        if name.len() > NAME_BYTES_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        self.names(parent)?.get(name).copied().ok_or(Errno::ENOENT)
    }

    /// The names in a directory, as programs see them.
    pub(super) fn names(&self, directory: u64) -> Result<&Names, Errno> {
        match &self.get(directory)?.kind {
            InodeContent::Directory { volatile, .. } => Ok(volatile),
            _ => Err(Errno::ENOTDIR),
        }
    }

    /// Returns the directory that contains a directory, or else the root.
    pub(super) fn parent_of(&self, directory: u64) -> u64 {
        let path = self.get(directory).map_or("", |inode| &inode.path);
        let parent = Path::new(path).parent().unwrap_or(Path::new(""));
        parent.iter().try_fold(ROOT, |number, name| self.lookup(number, name)).unwrap_or(ROOT)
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
        let number = self.create_unnamed(parent, new, mode)?;
        self.link(number, parent, name).map(|()| number)
    }

    /// Creates an inode without a name, as `O_TMPFILE` does.
    pub(super) fn create_unnamed(&mut self, parent: u64, new: InodeType, mode: u32) -> Result<u64, Errno> {
        let path = self.path_in(parent, OsStr::new(&format!("#{}", self.next)))?;
        self.inodes.insert(self.next, Inode::new(new, path, (mode & 0o7777) as u16));
        self.next += 1;
        Ok(self.next - 1)
    }

    /// Gives an inode another name.
    pub(super) fn link(&mut self, number: u64, parent: u64, name: &OsStr) -> Result<(), Errno> {
        match self.lookup(parent, name) {
            Err(Errno::ENOENT) => self.set_name((parent, name), Some(number)),
            found => found.and(Err(Errno::EEXIST)),
        }
    }

    /// Makes a name refer to an inode, or removes the name.
    fn set_name(&mut self, (parent, name): (u64, &OsStr), number: Option<u64>) -> Result<(), Errno> {
        let names = self.names_mut(parent)?;
        let old = match number {
            Some(number) => names.insert(name.to_owned(), number),
            None => names.remove(name),
        };
        if let Some(old) = old {
            self.touch(old)?.links -= 1;
        }
        if let Some(number) = number {
            self.touch(number)?.links += 1;
            self.update_paths(number, self.path_in(parent, name)?);
        }
        Ok(())
    }

    /// Swaps the inodes of two names, as `RENAME_EXCHANGE` does. ext4 saves neither file.
    pub(super) fn exchange(&mut self, one: (u64, &OsStr), other: (u64, &OsStr)) -> Result<(), Errno> {
        let numbers = (self.lookup(one.0, one.1)?, self.lookup(other.0, other.1)?);
        self.set_name(one, Some(numbers.1))?;
        self.set_name(other, Some(numbers.0))
    }

    /// The extended attributes of an inode, which are about to change.
    pub(super) fn attributes_mut(&mut self, number: u64) -> Result<&mut Attributes, Errno> {
        self.names_changed.get_or_insert_with(Instant::now);
        Ok(&mut self.touch(number)?.attributes)
    }

    pub(super) fn unlink(&mut self, parent: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.lookup(parent, name)?;
        if matches!(self.get(number)?.kind, InodeContent::Directory { .. }) {
            return Err(Errno::EISDIR);
        }
        self.set_name((parent, name), None)
    }

    pub(super) fn rmdir(&mut self, parent: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.lookup(parent, name)?;
        if !self.names(number)?.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        self.set_name((parent, name), None)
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
                (true, InodeContent::Directory { volatile, .. }) if volatile.is_empty() => (),
                (true, InodeContent::Directory { .. }) => return Err(Errno::ENOTEMPTY),
                (true, _) => return Err(Errno::ENOTDIR),
                (false, InodeContent::Directory { .. }) => return Err(Errno::EISDIR),
                (false, _) => self.touch(number)?.write_back(),
            },
            Err(Errno::ENOENT) => (),
            Err(errno) => return Err(errno),
        }
        self.set_name(from, None)?;
        self.set_name(to, Some(number))
    }

    pub(super) fn read(&self, number: u64, offset: u64, length: usize) -> Result<Vec<u8>, Errno> {
        match &self.get(number)?.kind {
            InodeContent::File { volatile, .. } => Ok(volatile.read(offset, length)),
            _ => Err(Errno::EISDIR),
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

    /// Replaces a range of a file by zeros, and frees its pages. The size does not change.
    pub(super) fn punch(&mut self, number: u64, range: std::ops::Range<u64>) -> Result<(), Errno> {
        let (volatile, dirty) = self.file_mut(number)?;
        dirty.extend(volatile.punch(range));
        Ok(())
    }

    /// Makes everything durable, as `syncfs` does.
    pub(super) fn sync_all(&mut self) {
        self.inodes.values_mut().for_each(Inode::sync);
        self.commit_names();
        self.remove_unreachable();
    }

    /// Saves what has been dirty for too long at this time. Must be called before each change and each power
    /// loss.
    pub(super) fn write_back(&mut self, now: Instant) {
        let is_old = |since: Option<Instant>| since.is_some_and(|since| now >= since + WRITEBACK_AFTER);
        let mut has_saved = false;
        for inode in self.inodes.values_mut().filter(|inode| is_old(inode.dirty_since)) {
            inode.write_back();
            has_saved = true;
        }
        if has_saved || is_old(self.names_changed) {
            self.commit_names();
        }
    }

    /// Makes the content of a file durable. In ext4 mode, the sync also makes all names durable.
    pub(super) fn sync(&mut self, number: u64) -> Result<(), Errno> {
        self.inodes.get_mut(&number).ok_or(Errno::ENOENT)?.sync();
        self.commit_names();
        Ok(())
    }

    /// Marks the dirty pages of a file as clean without saving them. Returns the number of these pages.
    ///
    /// Linux also marks dirty pages as clean after a failed sync, so the next sync does not write these
    /// pages.
    pub(super) fn forget_dirty(&mut self, number: u64) -> Result<usize, Errno> {
        let (_, dirty) = self.file_mut(number)?;
        Ok(std::mem::take(dirty).len())
    }

    /// Makes the names in a directory durable.
    pub(super) fn sync_directory(&mut self, number: u64) -> Result<(), Errno> {
        self.sync(number)?;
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
        // The search visits all inodes. In a large tree, small files wait for the next sync.
        let is_large = matches!(&inode.kind, InodeContent::File { volatile, .. } if volatile.allocated_bytes() >= 1 << 16);
        if inode.lookups == 0 && inode.links == 0 && (is_large || self.inodes.len() < 256) {
            self.remove_unreachable();
        }
    }

    /// The paths and inode numbers of all files and directories below the root, as programs see them. A
    /// directory comes before its content.
    pub(super) fn walk(&self) -> Vec<(String, u64)> {
        self.walk_by(|inode| match &inode.kind {
            InodeContent::Directory { volatile, .. } => Some(volatile),
            _ => None,
        })
    }

    /// Like [`walk`](Self::walk), but `names` selects the version of the names in each directory. `names`
    /// returns `None` for a file.
    pub(super) fn walk_by<'a>(
        &'a self,
        names: impl Fn(&'a Inode) -> Option<&'a Names>,
    ) -> Vec<(String, u64)> {
        // In strict mode, renamed directories can contain each other.
        let mut found = Vec::new();
        let mut entered = BTreeSet::new();
        let mut pending = vec![(String::new(), ROOT)];
        while let Some((path, directory)) = pending.pop() {
            for (name, &number) in names(&self.inodes[&directory]).expect("only directories are pending") {
                let name = name.to_string_lossy();
                let path = if path.is_empty() { name.into_owned() } else { format!("{path}/{name}") };
                if matches!(self.inodes[&number].kind, InodeContent::Directory { .. })
                    && entered.insert(number)
                {
                    pending.push((path.clone(), number));
                }
                found.push((path, number));
            }
        }
        found
    }

    /// Deletes all inodes that are unreachable in every version of the names and to which the kernel has no
    /// reference.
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
        let mut entered = BTreeSet::new();
        while let Some((number, path)) = pending.pop() {
            if let (Ok(names), true) = (self.names(number), entered.insert(number)) {
                let child =
                    |name: &OsString| if path.is_empty() { String::new() } else { format!("{path}/") }
                        + &name.to_string_lossy();
                pending.extend(names.iter().map(|(name, &number)| (number, Arc::from(child(name)))));
            }
            self.inodes.get_mut(&number).expect("names lead to inodes").path = path;
        }
    }

    fn commit_names(&mut self) {
        if self.names_changed.take().is_none() {
            return;
        }
        for inode in self.inodes.values_mut() {
            inode.durable_attributes.clone_from(&inode.attributes);
            if let InodeContent::Directory { volatile, ext4, .. } = &mut inode.kind {
                ext4.clone_from(volatile);
            }
        }
        self.remove_unreachable();
    }

    fn names_mut(&mut self, directory: u64) -> Result<&mut Names, Errno> {
        self.names_changed.get_or_insert_with(Instant::now);
        let inode = self.touch(directory)?;
        inode.modified = inode.changed;
        match &mut inode.kind {
            InodeContent::Directory { volatile, .. } => Ok(volatile),
            _ => Err(Errno::ENOTDIR),
        }
    }

    fn file_mut(&mut self, number: u64) -> Result<(&mut Content, &mut BTreeSet<u64>), Errno> {
        let inode = self.touch(number)?;
        inode.modified = inode.changed;
        inode.dirty_since.get_or_insert_with(Instant::now);
        match &mut inode.kind {
            InodeContent::File { volatile, dirty, .. } => Ok((volatile, dirty)),
            _ => Err(Errno::EISDIR),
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
            InodeType::Special(kind, target) => InodeContent::Special(kind, target),
        };

        let now = SystemTime::now();
        let (attributes, durable_attributes) = Default::default();
        Self {
            kind,
            path,
            mode,
            owner: (geteuid().as_raw(), getegid().as_raw()),
            accessed: now,
            modified: now,
            changed: now,
            links: 0,
            attributes,
            durable_attributes,
            written_back: None,
            dirty_since: None,
            lookups: 0,
        }
    }

    /// Clears the setuid bit, and the setgid bit of a program, as a write or a new owner does: see chown(2).
    pub(super) fn drop_privileges(&mut self) {
        let is_program = u32::from(self.mode) & libc::S_IXGRP != 0;
        if self.file_type() != FileType::Directory {
            self.mode &= !(libc::S_ISUID | if is_program { libc::S_ISGID } else { 0 }) as u16;
        }
    }

    pub(super) fn file_type(&self) -> FileType {
        match self.kind {
            InodeContent::File { .. } => FileType::RegularFile,
            InodeContent::Directory { .. } => FileType::Directory,
            InodeContent::Special(kind, _) => kind,
        }
    }

    fn sync(&mut self) {
        self.dirty_since = None;
        match &mut self.kind {
            InodeContent::File { volatile, durable, dirty } => {
                if let Some(saved) = self.written_back.take() {
                    *durable = saved;
                }
                durable.copy_pages(volatile, std::mem::take(dirty));
            }
            InodeContent::Directory { volatile, strict, .. } => strict.clone_from(volatile),
            InodeContent::Special(..) => (),
        }
    }

    fn write_back(&mut self) {
        self.dirty_since = None;
        if let InodeContent::File { volatile, durable, dirty } = &self.kind {
            self.written_back
                .get_or_insert_with(|| durable.clone())
                .copy_pages(volatile, dirty.iter().copied());
        }
    }
}
