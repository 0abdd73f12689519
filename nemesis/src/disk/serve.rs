//! The FUSE server of a faulty disk. The server applies the rules to each request of the kernel, and then executes the
//! request.
//!
//! The kernel caches almost nothing. Names and attributes expire immediately, and the kernel drops the cached pages of
//! a file when the file is opened again. So a program that opens a file after a power loss reads only the data that was
//! saved. The page cache stays enabled, because shared memory mappings of files need the cache. The kernel handles file
//! locks.
//!
//! No thread of the server waits while it holds the lock on the disk's state. Requests that must wait are put into a
//! queue, so both threads of the server can handle further requests.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use fuser::{
    BsdFileFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    OpenFlags, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry,
    ReplyStatfs, ReplyWrite, Request, TimeOrNow, WriteFlags,
};
use nix::errno::Errno;
use nix::unistd::{Gid, Uid, getegid, geteuid};

use super::content::{PAGE_BYTES, SECTOR_BYTES};
use super::delay::DelayEnd;
use super::journal::OperationResult;
use super::rules::{DiskAction, DiskOperation};
use super::state::{DiskState, NotExecuted, SharedDisk};
use super::tree::{Inode, InodeContent, InodeType, Tree};

const NO_CACHING: Duration = Duration::ZERO;
/// The generation of every inode. The generation is constant, because inode numbers are never reused.
const GENERATION: Generation = Generation(0);
const NAME_BYTES_MAX: u32 = 255;

pub(super) struct FuseServer {
    shared: Arc<SharedDisk>,
    owner: (Uid, Gid),
}

impl FuseServer {
    pub(super) fn new(shared: Arc<SharedDisk>) -> Self {
        Self { shared, owner: (geteuid(), getegid()) }
    }

    fn attributes(&self, number: u64, inode: &Inode) -> FileAttr {
        let (kind, size) = match &inode.kind {
            InodeContent::File { volatile, .. } => (FileType::RegularFile, volatile.size()),
            InodeContent::Directory { .. } => (FileType::Directory, PAGE_BYTES as u64),
        };
        FileAttr {
            ino: INodeNo(number),
            size,
            blocks: size.div_ceil(SECTOR_BYTES as u64),
            atime: inode.modified,
            mtime: inode.modified,
            ctime: inode.modified,
            crtime: inode.modified,
            kind,
            perm: inode.mode,
            nlink: 1,
            uid: self.owner.0.as_raw(),
            gid: self.owner.1.as_raw(),
            rdev: 0,
            blksize: PAGE_BYTES as u32,
            flags: 0,
        }
    }

    /// Returns the attributes of an inode for a reply. Also increments the reference count of the inode, because the
    /// kernel gets a reference with this reply.
    fn entry(&self, tree: &mut Tree, number: u64) -> Result<FileAttr, Errno> {
        let inode = tree.inodes.get_mut(&number).ok_or(Errno::ENOENT)?;
        inode.lookups += 1;
        Ok(self.attributes(number, inode))
    }

    /// Executes a request with the locked state, and passes its result to `answer`.
    fn handle<T>(
        &self,
        answer: impl FnOnce(Result<T, Errno>) + Send + 'static,
        work: impl FnOnce(&mut DiskState) -> Result<T, NotExecuted>,
    ) {
        let mut state = self.shared.lock();
        let result = work(&mut state);
        state.answer(result, answer);
    }

    /// Changes the names in a directory, if the rules permit it: creates, removes or renames an entry.
    fn change_name<T>(
        &self,
        operation: DiskOperation,
        (parent, name): (INodeNo, &OsStr),
        work: impl FnOnce(&mut Tree) -> Result<T, Errno>,
        answer: impl FnOnce(Result<T, Errno>) + Send + 'static,
    ) {
        self.handle(answer, |state| {
            let path = state.tree.path_in(parent.0, name)?;
            self.shared.admit(state, operation, &path)?;
            Ok(execute(state, operation, &path, (0, 0), work)?)
        });
    }

    fn sync(&self, operation: DiskOperation, number: INodeNo, reply: ReplyEmpty) {
        let (mut state, answer) = (self.shared.lock(), empty(reply));
        let Ok(path) = state.tree.get(number.0).map(|inode| Arc::clone(&inode.path)) else {
            return answer(Err(Errno::ENOENT));
        };
        let action = match self.shared.admit(&mut state, operation, &path) {
            Ok(action) => action,
            Err(refusal) => return state.answer(Err(refusal), answer),
        };
        match action {
            Some(DiskAction::Delay(time)) => {
                let shared = Arc::clone(&self.shared);
                // The state is still locked, so the rule cannot be disarmed before this delay is in the queue. So
                // disarming the rule can also end this delay.
                self.shared.delays.run_at(Instant::now() + time, move |end| match end {
                    DelayEnd::Abandoned => answer(Err(Errno::EIO)),
                    DelayEnd::Due => {
                        let mut state = shared.lock();
                        let done = sync(&mut state.tree, operation, number.0);
                        state.journal.record(operation, &path, 0, 0, OperationResult::Delayed);
                        answer(done);
                    }
                });
            }
            Some(DiskAction::FailAndForget(errno)) => {
                // If the sync is for a directory, no pages are dropped, and the names in the directory stay unsynced.
                let dropped = state.tree.forget_dirty(number.0).unwrap_or(0) as u64;
                state.journal.record(operation, &path, 0, dropped, OperationResult::Failed);
                answer(Err(errno));
            }
            Some(DiskAction::Lie) => {
                let dropped = state.tree.forget_dirty(number.0).unwrap_or(0);
                state.journal.record(operation, &path, 0, 0, OperationResult::Lied(dropped));
                answer(Ok(()));
            }
            None | Some(DiskAction::Fail(_) | DiskAction::Freeze) => {
                answer(execute(&mut state, operation, &path, (0, 0), |tree| sync(tree, operation, number.0)));
            }
        }
    }
}

/// Executes an operation that was admitted, and records it in the journal.
fn execute<T>(
    state: &mut DiskState,
    operation: DiskOperation,
    path: &Arc<str>,
    (offset, bytes): (u64, u64),
    work: impl FnOnce(&mut Tree) -> Result<T, Errno>,
) -> Result<T, Errno> {
    let done = work(&mut state.tree);
    let result = if done.is_ok() { OperationResult::Done } else { OperationResult::Refused };
    state.journal.record(operation, path, offset, bytes, result);
    done
}

fn sync(tree: &mut Tree, operation: DiskOperation, number: u64) -> Result<(), Errno> {
    match operation {
        DiskOperation::FsyncDirectory => tree.sync_directory(number),
        _ => tree.sync(number),
    }
}

fn to_fuse(errno: Errno) -> fuser::Errno {
    fuser::Errno::from_i32(errno as i32)
}

fn empty(reply: ReplyEmpty) -> impl FnOnce(Result<(), Errno>) + Send + 'static {
    move |result| match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(to_fuse(errno)),
    }
}

fn entry(reply: ReplyEntry) -> impl FnOnce(Result<FileAttr, Errno>) + Send + 'static {
    move |result| match result {
        Ok(attributes) => reply.entry(&NO_CACHING, &attributes, GENERATION),
        Err(errno) => reply.error(to_fuse(errno)),
    }
}

fn attributes(reply: ReplyAttr) -> impl FnOnce(Result<FileAttr, Errno>) + Send + 'static {
    move |result| match result {
        Ok(attributes) => reply.attr(&NO_CACHING, &attributes),
        Err(errno) => reply.error(to_fuse(errno)),
    }
}

impl Filesystem for FuseServer {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut state = self.shared.lock();
        let found = state.tree.lookup(parent.0, name).and_then(|number| self.entry(&mut state.tree, number));
        entry(reply)(found);
    }

    fn forget(&self, _: &Request, number: INodeNo, lookups: u64) {
        self.shared.lock().tree.forget(number.0, lookups);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let state = self.shared.lock();
        let found = state.tree.get(number.0).map(|inode| self.attributes(number.0, inode));
        attributes(reply)(found);
    }

    fn setattr(
        &self,
        _: &Request,
        number: INodeNo,
        mode: Option<u32>,
        _uid: Option<u32>,
        _gid: Option<u32>,
        size: Option<u64>,
        _accessed: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _changed: Option<SystemTime>,
        _: Option<FileHandle>,
        _created: Option<SystemTime>,
        _changed_at: Option<SystemTime>,
        _backed_up: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        reply: ReplyAttr,
    ) {
        self.handle(attributes(reply), |state| {
            let inode = state.tree.inodes.get_mut(&number.0).ok_or(Errno::ENOENT)?;
            if let Some(mode) = mode {
                inode.mode = (mode & 0o7777) as u16;
            }
            match modified {
                Some(TimeOrNow::SpecificTime(time)) => inode.modified = time,
                Some(TimeOrNow::Now) => inode.modified = SystemTime::now(),
                None => (),
            }
            if let Some(size) = size {
                let path = Arc::clone(&inode.path);
                self.shared.admit(state, DiskOperation::Truncate, &path)?;
                execute(state, DiskOperation::Truncate, &path, (size, 0), |tree| {
                    tree.resize(number.0, size)
                })?;
            }
            Ok(self.attributes(number.0, state.tree.get(number.0)?))
        });
    }

    fn mkdir(&self, _: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, reply: ReplyEntry) {
        let make = |tree: &mut Tree| {
            let number = tree.create(parent.0, name, InodeType::Directory, mode & !umask)?;
            self.entry(tree, number)
        };
        self.change_name(DiskOperation::Create, (parent, name), make, entry(reply));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        _flags: i32,
        reply: ReplyCreate,
    ) {
        let make = |tree: &mut Tree| {
            let number = tree.create(parent.0, name, InodeType::File, mode & !umask)?;
            self.entry(tree, number)
        };
        self.change_name(DiskOperation::Create, (parent, name), make, |result| match result {
            Ok(attributes) => {
                reply.created(&NO_CACHING, &attributes, GENERATION, FileHandle(0), FopenFlags::empty());
            }
            Err(errno) => reply.error(to_fuse(errno)),
        });
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let remove = |tree: &mut Tree| tree.unlink(parent.0, name);
        self.change_name(DiskOperation::Unlink, (parent, name), remove, empty(reply));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let remove = |tree: &mut Tree| tree.rmdir(parent.0, name);
        self.change_name(DiskOperation::Unlink, (parent, name), remove, empty(reply));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        if flags.contains(RenameFlags::RENAME_EXCHANGE) {
            return reply.error(fuser::Errno::EINVAL);
        }
        let may_replace = !flags.contains(RenameFlags::RENAME_NOREPLACE);
        let rename = |tree: &mut Tree| tree.rename((parent.0, name), (new_parent.0, new_name), may_replace);
        self.change_name(DiskOperation::Rename, (parent, name), rename, empty(reply));
    }

    fn read(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let answer = move |result: Result<Vec<u8>, Errno>| match result {
            Ok(bytes) => reply.data(&bytes),
            Err(errno) => reply.error(to_fuse(errno)),
        };
        // The journal does not record reads, because they would displace writes and syncs from the journal. The
        // recorded writes and syncs show whether missing data was lost by the disk or by a bug.
        self.handle(answer, |state| {
            let path = Arc::clone(&state.tree.get(number.0)?.path);
            self.shared.admit(state, DiskOperation::Read, &path)?;
            Ok(state.tree.read(number.0, offset, size as usize)?)
        });
    }

    fn write(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        flags: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let length = bytes.len() as u32;
        let answer = move |result| match result {
            Ok(()) => reply.written(length),
            Err(errno) => reply.error(to_fuse(errno)),
        };
        self.handle(answer, |state| {
            let path = Arc::clone(&state.tree.get(number.0)?.path);
            match flags.contains(WriteFlags::FUSE_WRITE_CACHE) {
                true => self.shared.admit_writeback(state, &path)?,
                false => self.shared.admit(state, DiskOperation::Write, &path)?,
            };
            let write = |tree: &mut Tree| tree.write(number.0, offset, bytes);
            Ok(execute(state, DiskOperation::Write, &path, (offset, length.into()), write)?)
        });
    }

    fn fallocate(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        if mode & !libc::FALLOC_FL_KEEP_SIZE != 0 {
            return reply.error(fuser::Errno::EOPNOTSUPP);
        }
        self.handle(empty(reply), |state| {
            let Inode { path, kind: InodeContent::File { volatile, .. }, .. } = state.tree.get(number.0)?
            else {
                return Err(Errno::EISDIR.into());
            };
            // Pages that were never written use no memory, so no space has to be reserved.
            let (path, grows) = (Arc::clone(path), mode == 0 && offset + length > volatile.size());
            self.shared.admit(state, DiskOperation::Write, &path)?;
            let allocate =
                |tree: &mut Tree| if grows { tree.resize(number.0, offset + length) } else { Ok(()) };
            Ok(execute(state, DiskOperation::Write, &path, (offset, 0), allocate)?)
        });
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, number: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        // `fdatasync` also saves the size of the file, because new data cannot be read back without the new size.
        self.sync(DiskOperation::Fsync, number, reply);
    }

    fn fsyncdir(&self, _: &Request, number: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.sync(DiskOperation::FsyncDirectory, number, reply);
    }

    fn readdir(&self, _: &Request, number: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let state = self.shared.lock();
        let names = match state.tree.names(number.0) {
            Ok(names) => names,
            Err(errno) => return reply.error(to_fuse(errno)),
        };
        // The offset of `readdir` is an inode number, not a position. With positions, the next call would skip a file
        // if another file was removed between two calls. The entries are sorted by their inode numbers, so no entry is
        // returned twice.
        let mut entries = names.iter().filter(|(_, child)| **child > offset).collect::<Vec<_>>();
        entries.sort_unstable_by_key(|(_, child)| **child);
        for (name, &child) in entries {
            let kind = match state.tree.get(child) {
                Ok(Inode { kind: InodeContent::Directory { .. }, .. }) => FileType::Directory,
                Ok(_) | Err(_) => FileType::RegularFile,
            };
            if reply.add(INodeNo(child), child, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let state = self.shared.lock();
        let page = PAGE_BYTES as u64;
        let total = state.tree.capacity_bytes / page;
        let free = total.saturating_sub(state.tree.account.used_bytes() / page);
        let files = state.tree.inodes.len() as u64;
        reply.statfs(total, free, free, files + free, free, page as u32, NAME_BYTES_MAX, page as u32);
    }
}
