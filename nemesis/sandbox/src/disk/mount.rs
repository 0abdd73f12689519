//! Mounts a faulty disk, and provides the handle to the disk.
//!
//! This module calls `mount(2)` directly and not `fusermount3`. `fusermount3` is not installed everywhere,
//! and needs a FUSE device that every user may open. The mount belongs to the mount namespace of the sandbox.
//! So the mount is not visible on the host, and the kernel removes the mount when the last process of the
//! sandbox ends.
//!
//! When the FUSE device is closed, the kernel aborts all requests to the disk. Only the harness has the
//! device open, and the harness never accesses the mount itself (see [`super::probe`]). So if the harness is
//! killed, nodes that wait for a reply get an error.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use fuser::{Config, Session, SessionACL};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{getegid, geteuid};
use rand_pcg::Pcg32;

use super::FaultyDisk;
use super::content::Content;
use super::delay::{DelayEnd, Delays};
use super::journal::Counts;
use super::power::{Losses, Mode, Unsynced};
use super::probe::{self, FileState, ProbeResults};
use super::rules::{DiskOperation, DiskRule, Pattern, RuleId};
use super::serve::{FuseServer, TRANSFER_BYTES_MAX};
use super::state::{DATA, EVERYTHING, PROBES, SharedDisk};
use super::tree::{FileId, InodeContent, InodeType, ROOT, Tree};

/// The maximum time to wait until the threads of the FUSE server exit, after the disk was unmounted.
const SERVER_EXIT_LIMIT: Duration = Duration::from_secs(2);

/// A mounted disk. When a `Disk` is dropped, the disk is unmounted and its data is deleted.
pub struct Disk {
    root: PathBuf,
    shared: Arc<SharedDisk>,
    session: Option<JoinHandle<io::Result<()>>>,
}

/// The error if a disk cannot be mounted.
#[derive(Debug, thiserror::Error)]
#[error("failed to {step} {}: {source}", .path.display())]
pub struct MountError {
    /// The step that failed.
    pub(crate) step: &'static str,
    /// The path that the step used.
    pub(crate) path: PathBuf,
    /// The cause.
    pub(crate) source: io::Error,
}

impl MountError {
    /// How the user can fix the problem.
    pub fn help(&self) -> &'static str {
        match self.source.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => crate::os::remedy(),
            _ => "run `harness doctor` to test it, or run without disk faults",
        }
    }
}

impl Disk {
    /// Mounts an empty disk over a directory. Beyond its capacity, writes fail with ENOSPC.
    ///
    /// # Errors
    ///
    /// The device cannot be opened, or the kernel refuses the mount.
    pub fn mount(device: &Path, at: &Path, capacity_bytes: u64) -> Result<Self, MountError> {
        let in_step = |step, path: &Path| {
            let path = path.to_owned();
            move |source: io::Error| MountError { step, path, source }
        };

        let opened = File::options().read(true).write(true).open(device);
        let opened = OwnedFd::from(opened.map_err(in_step("open the FUSE device", device))?);
        let options = format!(
            "fd={},rootmode=40000,user_id={},group_id={},default_permissions,allow_other,max_read={TRANSFER_BYTES_MAX}",
            opened.as_raw_fd(),
            geteuid(),
            getegid()
        );
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        mount(Some("faulty-disk"), at, Some("fuse.faulty-disk"), flags, Some(options.as_str()))
            .map_err(|errno| in_step("mount a disk over", at)(errno.into()))?;

        // If a later step fails, the disk must be unmounted. Without a FUSE server, the mount would block
        // every process that accesses the disk.
        let delays = Delays::start();
        let started = delays.and_then(|delays| {
            let shared = Arc::new(SharedDisk::new(formatted(capacity_bytes), delays));
            let server = FuseServer::new(Arc::clone(&shared));
            let session = Session::from_fd(server, opened, SessionACL::All, Config::default())?;
            // Unlike the handle from `Session::spawn`, that of a thread can be awaited with a time limit.
            Ok((shared, Builder::new().name("fuser-session".into()).spawn(|| session.run())?))
        });
        match started {
            Ok((shared, session)) => Ok(Self { root: at.to_owned(), shared, session: Some(session) }),
            Err(source) => {
                let _ = umount2(at, MntFlags::MNT_DETACH);
                Err(in_step("serve the disk at", at)(source))
            }
        }
    }

    /// Makes each sync of the node take between 50 % and 150 % of this time.
    pub fn set_sync_time(&self, mean: Duration, rng: Pcg32) {
        self.shared.lock().sync_time = (mean, rng);
    }

    /// Declares the files that match as logs: no rule affects them, and all that is written to them is
    /// appended to `copy` too. The pattern is relative to [`data`](Self::data).
    pub fn add_logs(&self, pattern: &str, copy: File) {
        self.shared.lock().logs.push((Pattern::new(&format!("{DATA}/{pattern}")), copy));
    }

    /// Makes everything durable that programs have written. The receipts of later power losses mention it.
    ///
    /// # Errors
    ///
    /// A fault makes the sync fail.
    pub fn sync(&self) -> io::Result<()> {
        self.shared.lock().was_synced_after_boot = true;
        probe::sync_all(&self.root)
    }

    /// Tells the disk whether its node is starting.
    pub fn set_booting(&self, is_booting: bool) {
        self.shared.lock().is_booting = is_booting;
    }

    /// Whether the node has written to a file other than a log while it was not
    /// [starting](Self::set_booting).
    pub fn has_changed_after_boot(&self) -> bool {
        if !self.shared.lock().has_changed_after_boot {
            // The kernel keeps the changes of a mapped file to itself until another process opens that file.
            let data = self.files().into_keys().filter(|path| path.starts_with(DATA));
            let _ = self.look(&data.collect::<Vec<_>>());
        }
        self.shared.lock().has_changed_after_boot
    }

    /// Whether the FUSE server is running. If it has stopped, every call on the disk fails.
    pub fn is_served(&self) -> bool {
        self.session.as_ref().is_some_and(|session| !session.is_finished())
    }

    /// The calls that programs have made, although the disk does not support them.
    pub fn unsupported(&self) -> Vec<String> {
        self.shared.lock().unsupported.iter().cloned().collect()
    }

    /// The mount point.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The directory on the disk for the node's data.
    pub fn data(&self) -> PathBuf {
        self.root.join(DATA)
    }

    /// Deletes all data of the node, so that not even a power loss restores the data. Kill the node before
    /// this call.
    pub fn wipe(&self) {
        let mut state = self.shared.lock();
        let data = state.tree.lookup(ROOT, OsStr::new(DATA)).expect("a new disk contains it");
        state.tree.clear(data);
    }

    /// Performs `work` while no rule applies or counts. A fault that waits for the start of a node must not
    /// hit the files that the harness writes for this start.
    pub fn without_faults<T>(&self, work: impl FnOnce() -> T) -> T {
        self.shared.lock().are_faults_suspended = true;
        let result = work();
        self.shared.lock().are_faults_suspended = false;
        result
    }

    /// The number of writes that failed because the disk was full. Failures caused by a fault are not
    /// counted.
    pub fn refused_by_capacity(&self) -> u64 {
        self.shared.lock().tree.refused_by_capacity
    }

    /// Copies the files of the node into an existing directory. Unsynced data is included; symbolic links and
    /// special files are not.
    ///
    /// # Errors
    ///
    /// The directory cannot be written to.
    pub fn dump_to(&self, directory: &Path) -> io::Result<()> {
        let state = self.shared.lock();
        for (path, number) in state.tree.walk() {
            let Some(within) = path.strip_prefix(DATA).and_then(|path| path.strip_prefix('/')) else {
                continue;
            };
            let to = directory.join(within);
            match &state.tree.get(number).expect("it was found in the tree").kind {
                InodeContent::Directory { .. } => fs::create_dir_all(&to)?,
                // A link could point anywhere, and a run directory is sent to other people.
                InodeContent::Special(..) => (),
                InodeContent::File { volatile, .. } => volatile.save(&to)?,
            }
        }
        Ok(())
    }

    /// The files that the node has changed or synced, each with a kind of operation.
    pub fn uses(&self) -> Vec<(String, DiskOperation)> {
        self.shared.lock().journal.uses().map(|(path, operation)| (path.to_owned(), operation)).collect()
    }

    /// The journal as text: counts per file, and the latest operations.
    pub fn journal(&self) -> String {
        let state = self.shared.lock();
        format!("# mean time of a sync: {:?}\n{}", state.sync_time.0, state.journal.to_text())
    }
}

/// Creates a tree that contains the initial directories. A power loss does not remove these directories.
fn formatted(capacity_bytes: u64) -> Tree {
    let mut tree = Tree::new(capacity_bytes);
    for name in [DATA, PROBES, EVERYTHING] {
        tree.create(ROOT, OsStr::new(name), InodeType::Directory, 0o755).expect("the disk is empty");
    }
    tree.sync_directory(ROOT).expect("the root is a directory");
    tree
}

impl Disk {
    /// The ranges that `select` chooses in the current content of a file.
    fn ranges(&self, path: &str, select: fn(&Content) -> Vec<Range<u64>>) -> Vec<Range<u64>> {
        let Some(FileId(number)) = self.file(path) else { return Vec::new() };
        match self.shared.lock().tree.inodes.get(&number).map(|inode| &inode.kind) {
            Some(InodeContent::File { volatile, .. }) => select(volatile),
            _ => Vec::new(),
        }
    }
}

impl FaultyDisk for Disk {
    fn arm(&self, rule: DiskRule) -> RuleId {
        let rule = if crate::mutant::is("disk-does-nothing") {
            DiskRule { operations: Vec::new(), ..rule }
        } else {
            rule
        };
        self.shared.lock().rules.arm(rule)
    }

    fn disarm(&self, id: RuleId) -> u64 {
        let (hits, still_slow) = {
            let mut state = self.shared.lock();
            let before = state.rules.delay_ms();
            for (operation, inode) in std::mem::take(&mut state.postponed) {
                // The file may have been deleted since.
                let _ = super::serve::sync(&mut state.tree, operation, inode);
            }
            (state.rules.disarm(id), state.rules.delay_ms() == before)
        };
        // Complete the delayed operations now, so that the disk works at its normal speed from now on.
        if !still_slow {
            self.shared.delays.run_all(DelayEnd::Due);
        }
        hits
    }

    fn disarm_all(&self) -> usize {
        let armed = self.shared.lock().rules.clear();
        self.shared.delays.run_all(DelayEnd::Due);
        armed
    }

    fn hits(&self, id: RuleId) -> u64 {
        self.shared.lock().rules.hits(id)
    }

    fn counts(&self) -> Counts {
        self.shared.lock().journal.total()
    }

    fn unsynced(&self, mode: Mode) -> Losses {
        self.shared.lock().tree.unsynced(mode)
    }

    fn lose_power(&self, mode: Mode, unsynced: Unsynced, rng: &mut Pcg32) -> Losses {
        let mut state = self.shared.lock();
        state.write_back();
        state.postponed.clear();
        state.tree.lose_power(mode, unsynced, rng)
    }

    fn file(&self, path: &str) -> Option<FileId> {
        let tree = &self.shared.lock().tree;
        path.split('/').try_fold(ROOT, |parent, name| tree.lookup(parent, OsStr::new(name)).ok()).map(FileId)
    }

    fn path(&self, file: FileId) -> Option<String> {
        let walked = self.shared.lock().tree.walk();
        walked.into_iter().find(|(_, number)| FileId(*number) == file).map(|(path, _)| path)
    }

    fn flip(&self, path: &str, offset: u64, bit: u8) -> Option<u8> {
        let FileId(number) = self.file(path)?;
        let mut state = self.shared.lock();
        let inode = state.tree.inodes.get_mut(&number)?;
        match &mut inode.kind {
            InodeContent::File { volatile, durable, .. } => {
                let durable = inode.written_back.as_mut().unwrap_or(durable);
                let is_durable = durable.read(offset, 1) == volatile.read(offset, 1);
                let flipped = volatile.flip(offset, bit);
                if is_durable {
                    durable.flip(offset, bit);
                }
                flipped
            }
            _ => None,
        }
    }

    fn was_synced_after_boot(&self) -> bool {
        self.shared.lock().was_synced_after_boot
    }

    fn is_used(&self) -> bool {
        let has_written = self.shared.lock().journal.has_written_data();
        // The disk does not see writes to a mapped file until the kernel flushes them.
        has_written
            || self.files().iter().any(|(path, bytes)| {
                path.starts_with("data/") && *bytes > 0 && self.shared.lock().copy_of(path).is_none()
            })
    }

    fn filled_ranges(&self, path: &str) -> Vec<Range<u64>> {
        self.ranges(path, Content::filled_ranges)
    }

    fn files(&self) -> BTreeMap<String, u64> {
        let state = self.shared.lock();
        let walked = state.tree.walk();
        let files = walked.into_iter().filter_map(|(path, number)| match &state.tree.inodes[&number].kind {
            InodeContent::File { volatile, .. } => Some((path, volatile.size())),
            _ => None,
        });
        files.collect()
    }

    fn look(&self, paths: &[String]) -> io::Result<Vec<Option<FileState>>> {
        let written = |path: &String| (self.root.join(path), self.ranges(path, Content::written_ranges));
        probe::look(&paths.iter().map(written).collect::<Vec<_>>())
    }

    fn byte(&self, path: &str, offset: u64) -> io::Result<u8> {
        probe::byte(&self.root, path, offset)
    }

    fn probe(&self, pattern: &Pattern, delay: Duration) -> io::Result<ProbeResults> {
        probe::probe(&self.root, &format!("{PROBES}/{}", pattern.example()), delay)
    }

    fn wait_until_frozen(&self, limit: Duration) -> Option<(DiskOperation, String)> {
        let mut state = self.shared.lock();
        self.shared.frozen.wait_while_for(&mut state, |state| state.frozen_at.is_none(), limit);
        state.frozen_at.clone()
    }

    fn thaw(&self) {
        self.shared.lock().frozen_at = None;
        self.shared.fail_held();
    }

    fn abandon(&self) {
        self.shared.abandon();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.disarm_all();
        self.thaw();
        // If a process still has a file open, the detached mount exists until that process exits.
        match umount2(&self.root, MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::EINVAL) => (),
            Err(errno) => tracing::error!("failed to unmount {}: {errno}", self.root.display()),
        }
        self.shared.delays.close();
        let session = self.session.take().expect("only `drop` takes it");
        let deadline = Instant::now() + SERVER_EXIT_LIMIT;
        while !session.is_finished() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        if session.is_finished()
            && let Ok(Err(error)) = session.join()
        {
            tracing::error!("the FUSE server of {} failed: {error}", self.root.display());
        }
    }
}
