//! The FUSE server of a faulty disk. The server applies the rules to each request of the kernel, and then
//! executes the request.
//!
//! The kernel caches almost nothing. Names and attributes expire immediately, and the kernel drops the cached
//! pages of a file when the file is opened again. So a program that opens a file after a power loss reads
//! only the data that was saved. The page cache stays enabled, because shared memory mappings of files need
//! the cache. The kernel handles file locks.
//!
//! The server never waits while it holds the lock on the disk's state. Requests that must wait are put into a
//! queue, so the server can handle further requests.

use std::ffi::OsStr;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fuser::{
    FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    IoctlFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate,
    ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyStatfs, ReplyWrite, ReplyXattr,
    Request, SecurityContext, SetAttr, TimeOrNow, WriteFlags, XattrFlags,
};
use nix::errno::Errno;
use rand::RngExt;

use super::content::{PAGE_BYTES, SECTOR_BYTES};
use super::delay::DelayEnd;
use super::journal::OperationResult;
use super::rules::{DiskAction, DiskOperation};
use super::state::{DiskState, EVERYTHING, NotExecuted, PROBES, SharedDisk};
use super::tree::{Inode, InodeContent, InodeType, NAME_BYTES_MAX, Tree};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The maximum size of a read or a write. The kernel splits larger ones, and a fault can hit each part.
pub(super) const TRANSFER_BYTES_MAX: u32 = 128 << 10;
/// The name that the kernel gives to a file that is opened with `O_TMPFILE`. No other file can have it.
const UNNAMED: &str = "/";
const NO_CACHING: Duration = Duration::ZERO;
/// The generation of every inode. The generation is constant, because inode numbers are never reused.
const GENERATION: Generation = Generation(0);

pub(super) struct FuseServer {
    shared: Arc<SharedDisk>,
}

impl FuseServer {
    pub(super) fn new(shared: Arc<SharedDisk>) -> Self {
        Self { shared }
    }

    /// Creates an inode.
    fn make(
        &self,
        creator: Owner,
        (parent, name): (INodeNo, &OsStr),
        (new, mode): (InodeType, Mode),
        answer: impl FnOnce(Result<FileAttr, Errno>) + Send + 'static,
    ) {
        let mut mode = u32::from(mode.bits());
        let make = |tree: &mut Tree| {
            let directory = tree.get(parent.0)?;
            let inherits = u32::from(directory.mode) & libc::S_ISGID;
            let owner = (creator.uid, if inherits == 0 { creator.gid } else { directory.owner.1 });
            mode |= if new == InodeType::Directory { inherits } else { 0 };
            let number = match name == UNNAMED {
                true => tree.create_unnamed(parent.0, new, mode)?,
                false => tree.create(parent.0, name, new, mode)?,
            };
            tree.touch(number)?.owner = owner;
            // The kernel takes one link away from an unnamed file.
            Ok(FileAttr { nlink: 1, ..referenced(tree, number)? })
        };
        self.change_name(DiskOperation::Create, (parent, name), make, answer);
    }

    /// Records a call that the disk does not support, so that the run can report it.
    fn unsupported(&self, call: impl Into<String>, errno: Errno) -> fuser::Errno {
        self.shared.lock().unsupported.insert(call.into());
        to_fuse(errno)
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
        let mut state = self.shared.lock();
        let answer = empty(reply);
        let Ok(path) = state.tree.get(number.0).map(|inode| Arc::clone(&inode.path)) else {
            return answer(Err(Errno::ENOENT));
        };

        let operation = if *path == *EVERYTHING { DiskOperation::Fsync } else { operation };
        if !path.starts_with(PROBES) {
            state.journal.begin_sync();
        }
        let action = match self.shared.admit(&mut state, operation, &path) {
            Ok(action) => action,
            Err(refusal) => return state.answer(Err(refusal), answer),
        };

        // Without a fault, a sync takes a random time around the mean. The syncs of probes are exempt.
        let (mean, rng) = &mut state.sync_time;
        let usual = (!mean.is_zero() && !path.starts_with(PROBES))
            .then(|| DiskAction::Delay(mean.mul_f64(rng.random_range(0.5..1.5))));
        let result = if action.is_some() { OperationResult::Delayed } else { OperationResult::Done };

        match action.or(usual) {
            Some(DiskAction::Delay(time)) => {
                let shared = Arc::clone(&self.shared);
                // The state is still locked, so the rule cannot be disarmed before this delay is in the
                // queue. So disarming the rule can also end this delay.
                self.shared.delays.run_at(Instant::now() + time, move |end| match end {
                    DelayEnd::Abandoned => answer(Err(Errno::EIO)),
                    DelayEnd::Due => {
                        let mut state = shared.lock();
                        let done = sync(&mut state.tree, operation, number.0);
                        state.journal.record(operation, &path, 0, 0, result);
                        answer(done);
                    }
                });
            }
            Some(DiskAction::FailAndForget(errno)) => {
                // If the sync is for a directory, no pages are dropped, and the names in the directory stay
                // unsynced.
                let dropped = state.tree.forget_dirty(number.0).unwrap_or(0) as u64;
                state.journal.record(operation, &path, 0, dropped, OperationResult::Failed);
                answer(Err(errno));
            }
            Some(DiskAction::Lie) => {
                let dropped = state.tree.forget_dirty(number.0).unwrap_or(0);
                state.journal.record(operation, &path, 0, 0, OperationResult::Lied(dropped));
                answer(Ok(()));
            }
            Some(DiskAction::Postpone) => {
                state.postponed.push((operation, number.0));
                state.journal.record(operation, &path, 0, 0, OperationResult::Lied(0));
                answer(Ok(()));
            }
            None | Some(DiskAction::Fail(_) | DiskAction::Freeze) => {
                answer(execute(&mut state, operation, &path, (0, 0), |tree| sync(tree, operation, number.0)));
            }
        }
    }
}

fn stat(number: u64, inode: &Inode) -> FileAttr {
    let (size, allocated) = match &inode.kind {
        InodeContent::File { volatile, .. } => (volatile.size(), volatile.allocated_bytes()),
        InodeContent::Directory { .. } => (PAGE_BYTES as u64, PAGE_BYTES as u64),
        InodeContent::Special(_, target) => (target.len() as u64, 0),
    };
    FileAttr {
        ino: INodeNo(number),
        size,
        blocks: allocated / SECTOR_BYTES as u64,
        atime: inode.accessed,
        mtime: inode.modified,
        ctime: inode.changed,
        crtime: inode.changed,
        kind: inode.file_type(),
        perm: inode.mode,
        // As on btrfs, subdirectories do not count.
        nlink: inode.links,
        uid: inode.owner.0,
        gid: inode.owner.1,
        rdev: 0,
        blksize: PAGE_BYTES as u32,
        flags: 0,
    }
}

/// Returns the attributes of an inode for a reply with which the kernel gets a reference to it.
fn referenced(tree: &mut Tree, number: u64) -> Result<FileAttr, Errno> {
    let inode = tree.inodes.get_mut(&number).ok_or(Errno::ENOENT)?;
    inode.lookups += 1;
    Ok(stat(number, inode))
}

/// Answers with the value of an extended attribute or with their list. With the size 0, the caller asks for
/// the length.
fn xattr(reply: ReplyXattr, size: u32, bytes: Option<Vec<u8>>) {
    match bytes {
        None => reply.error(to_fuse(Errno::ENODATA)),
        Some(bytes) if size == 0 => reply.size(bytes.len() as u32),
        Some(bytes) if bytes.len() > size as usize => reply.error(to_fuse(Errno::ERANGE)),
        Some(bytes) => reply.data(&bytes),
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

pub(super) fn sync(tree: &mut Tree, operation: DiskOperation, number: u64) -> Result<(), Errno> {
    match operation {
        DiskOperation::FsyncDirectory => tree.sync_directory(number),
        _ if *tree.get(number)?.path == *EVERYTHING => {
            tree.sync_all();
            Ok(())
        }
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

fn created(reply: ReplyCreate) -> impl FnOnce(Result<FileAttr, Errno>) + Send + 'static {
    move |result| match result {
        Ok(attributes) => {
            reply.created(&NO_CACHING, &attributes, GENERATION, FileHandle(0), FopenFlags::empty());
        }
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
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        config.set_max_write(TRANSFER_BYTES_MAX).expect("fuser accepts much longer writes");
        // Otherwise the kernel asks for the attribute `security.capability` before each write. The server
        // must then clear the setuid bits itself. Kernels before 5.11 refuse this.
        let _ = config.add_capabilities(InitFlags::FUSE_HANDLE_KILLPRIV_V2);
        // Otherwise the parts of a direct write arrive in any order, and later parts are written although an
        // earlier one has failed.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut state = self.shared.lock();
        let found = state.tree.lookup(parent.0, name).and_then(|number| referenced(&mut state.tree, number));
        entry(reply)(found);
    }

    fn forget(&self, _: &Request, number: INodeNo, lookups: u64) {
        self.shared.lock().tree.forget(number.0, lookups);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let state = self.shared.lock();
        let found = state.tree.get(number.0).map(|inode| stat(number.0, inode));
        attributes(reply)(found);
    }

    fn setattr(
        &self,
        _: &Request,
        number: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        drops_privileges: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr { mode, uid, gid, size, atime, mtime, .. } = changes;
        self.handle(attributes(reply), |state| {
            if let Some(size) = size {
                let path = Arc::clone(&state.tree.get(number.0)?.path);
                self.shared.admit(state, DiskOperation::Truncate, &path)?;
                execute(state, DiskOperation::Truncate, &path, (size, 0), |tree| {
                    tree.resize(number.0, size)
                })?;
            }

            let inode = state.tree.touch(number.0)?;
            if drops_privileges {
                inode.drop_privileges();
            }
            inode.mode = mode.map_or(inode.mode, |mode| mode.bits());
            inode.owner = (uid.unwrap_or(inode.owner.0), gid.unwrap_or(inode.owner.1));
            for (time, new) in [(&mut inode.accessed, atime), (&mut inode.modified, mtime)] {
                match new {
                    Some(TimeOrNow::SpecificTime(new)) => *time = new,
                    Some(TimeOrNow::Now) => *time = inode.changed,
                    None => (),
                }
            }
            Ok(stat(number.0, inode))
        });
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        creator: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.make(creator, (parent, name), (InodeType::Directory, mode), entry(reply));
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        creator: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let new = match kind {
            FileType::RegularFile => InodeType::File,
            FileType::NamedPipe | FileType::Socket => InodeType::Special(kind, "".into()),
            _ => return reply.error(self.unsupported("mknod of a device", Errno::EPERM)),
        };
        self.make(creator, (parent, name), (new, mode), entry(reply));
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        creator: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let link = InodeType::Special(FileType::Symlink, target.into());
        self.make(creator, (parent, name), (link, Mode::from_bits_truncate(0o777)), entry(reply));
    }

    fn readlink(&self, _: &Request, number: INodeNo, reply: ReplyData) {
        match self.shared.lock().tree.get(number.0) {
            Ok(Inode { kind: InodeContent::Special(_, target), .. }) => reply.data(target.as_bytes()),
            other => reply.error(to_fuse(other.err().unwrap_or(Errno::EINVAL))),
        }
    }

    fn link(&self, _: &Request, number: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let link =
            |tree: &mut Tree| tree.link(number.0, parent.0, name).and_then(|()| referenced(tree, number.0));
        self.change_name(DiskOperation::Create, (parent, name), link, entry(reply));
    }

    fn setxattr(
        &self,
        _: &Request,
        number: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        if name.as_bytes().starts_with(b"system.") {
            return reply.error(self.unsupported("access control lists", Errno::EOPNOTSUPP));
        }
        if !["user.", "trusted.", "security."]
            .iter()
            .any(|space| name.as_bytes().starts_with(space.as_bytes()))
        {
            return reply.error(to_fuse(Errno::EOPNOTSUPP));
        }

        self.handle(empty(reply), |state| {
            let attributes = state.tree.attributes_mut(number.0)?;
            match attributes.contains_key(name) {
                true if flags.contains(XattrFlags::XATTR_CREATE) => return Err(Errno::EEXIST.into()),
                false if flags.contains(XattrFlags::XATTR_REPLACE) => return Err(Errno::ENODATA.into()),
                _ => attributes.insert(name.to_owned(), value.to_vec()),
            };
            Ok(())
        });
    }

    fn getxattr(&self, _: &Request, number: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        let state = self.shared.lock();
        xattr(
            reply,
            size,
            state.tree.get(number.0).ok().and_then(|inode| inode.attributes.get(name).cloned()),
        );
    }

    fn listxattr(&self, _: &Request, number: INodeNo, size: u32, reply: ReplyXattr) {
        let list = |inode: &Inode| {
            inode.attributes.keys().flat_map(|name| [name.as_bytes(), b"\0"].concat()).collect()
        };
        xattr(reply, size, self.shared.lock().tree.get(number.0).ok().map(list));
    }

    fn removexattr(&self, _: &Request, number: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.handle(empty(reply), |state| {
            Ok(state.tree.attributes_mut(number.0)?.remove(name).map(drop).ok_or(Errno::ENODATA)?)
        });
    }

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        command: u32,
        _: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        // The types `f` and `X` belong to file systems. Others, such as those of terminals, fail on any file.
        reply.error(match (command >> 8) as u8 {
            b'f' | b'X' => self.unsupported(format!("ioctl {command:#x}"), Errno::ENOTTY),
            _ => to_fuse(Errno::ENOTTY),
        });
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        creator: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        self.make(creator, (parent, name), (InodeType::File, mode), created(reply));
    }

    fn tmpfile(
        &self,
        _: &Request,
        parent: INodeNo,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        creator: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        self.make(creator, (parent, OsStr::new(UNNAMED)), (InodeType::File, mode), created(reply));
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
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if flags.contains(RenameFlags::RENAME_WHITEOUT) {
            return reply.error(self.unsupported("RENAME_WHITEOUT", Errno::EINVAL));
        }
        let (from, to) = ((parent.0, name), (new_parent.0, new_name));
        let rename = |tree: &mut Tree| match flags.contains(RenameFlags::RENAME_EXCHANGE) {
            true => tree.exchange(from, to),
            false => tree.rename(from, to, !flags.contains(RenameFlags::RENAME_NOREPLACE)),
        };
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
        // The journal does not record reads, because they would displace writes and syncs from the journal.
        // The recorded writes and syncs show whether missing data was lost by the disk or by a bug.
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
            if flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID) {
                state.tree.touch(number.0)?.drop_privileges();
            }
            let path = Arc::clone(&state.tree.get(number.0)?.path);
            if let Some(mut copy) = state.copy_of(&path) {
                copy.write_all(bytes).map_err(|_| Errno::EIO)?;
                return Ok(state.tree.write(number.0, offset, bytes)?);
            }

            state.has_changed_after_boot |= !state.is_booting && !path.starts_with(PROBES);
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
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        // The kernel refuses the other modes by itself.
        let zeroes =
            mode.intersects(FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_ZERO_RANGE);
        self.handle(empty(reply), |state| {
            let Inode { path, kind: InodeContent::File { volatile, .. }, .. } = state.tree.get(number.0)?
            else {
                return Err(Errno::EISDIR.into());
            };

            // Pages that were never written use no memory, so no space has to be reserved.
            let grows =
                !mode.contains(FallocateFlags::FALLOC_FL_KEEP_SIZE) && offset + length > volatile.size();
            let path = Arc::clone(path);
            self.shared.admit(state, DiskOperation::Write, &path)?;

            let allocate = |tree: &mut Tree| {
                if zeroes {
                    tree.punch(number.0, offset..offset + length)?;
                }
                if grows { tree.resize(number.0, offset + length) } else { Ok(()) }
            };
            Ok(execute(state, DiskOperation::Write, &path, (offset, 0), allocate)?)
        });
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, number: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        // `fdatasync` also saves the size of the file, because new data cannot be read back without the new
        // size.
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
        // The offset of an entry is a hash of its name. With positions, the next call would skip a file if
        // another file was removed between two calls.
        let position = |name: &OsStr| BuildHasherDefault::<DefaultHasher>::new().hash_one(name) >> 2 | 4;
        let dots = [(1, OsStr::new("."), number.0), (2, OsStr::new(".."), state.tree.parent_of(number.0))];
        let entries =
            dots.into_iter().chain(names.iter().map(|(name, &child)| (position(name), &**name, child)));
        let mut entries: Vec<_> = entries.filter(|(position, ..)| *position > offset).collect();
        entries.sort_unstable();
        for (position, name, child) in entries {
            if reply.add(INodeNo(child), position, state.tree.inodes[&child].file_type(), name) {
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
        reply.statfs(total, free, free, files + free, free, page as u32, NAME_BYTES_MAX as u32, page as u32);
    }
}
