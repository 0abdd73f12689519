//! Checks a mounted disk from outside: a child process accesses the disk through the kernel. If this child
//! process hangs, the harness continues without it.
//!
//! The harness serves the FUSE mount, so the harness must not access the mount itself. If the harness were
//! killed while one of its threads waited for a reply from the mount, this thread would keep the FUSE
//! connection open. The thread would then wait forever. Therefore a child process accesses the mount. The
//! only open file descriptor of the child is a pipe, so the child does not keep the FUSE connection open. If
//! the child does not respond in time, the harness kills the child and waits at most 200 ms for its end.
//!
//! Between `fork` and `_exit`, the child must not allocate memory, because another thread may have held the
//! allocator's lock at the time of the fork.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::signal::{Signal, kill};
use nix::sys::stat::Mode;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, fork, unlink};

use crate::os::read_to_end;

/// The time limit for each response of the child process, without the delay of a rule. Even on a busy
/// machine, the child responds within this limit.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

/// The output of a child that has read another part of a file. So the time limit does not depend on the size
/// of the file.
const STILL_READING: [u64; 2] = [u64::MAX; 2];

/// The size and the hash of a file, as read through the mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileState {
    /// The size in bytes.
    pub bytes: u64,
    /// The FNV-1a hash of the content.
    pub hash: u64,
}

/// The results of creating, writing, syncing, reading and removing a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeResults {
    /// `open` with `O_CREAT`.
    pub create: Result<(), Errno>,
    /// `pwrite` of 4 KiB.
    pub write: Result<(), Errno>,
    /// `fdatasync`.
    pub sync: Result<(), Errno>,
    /// `pread`, after opening the file again.
    pub read: Result<(), Errno>,
    /// The duration of the sync.
    pub sync_time: Duration,
}

/// Returns the sizes and hashes of files; `None` for those that do not exist. Each comes with its written
/// ranges, and only these are read: a log is often preallocated, and reading its zeros would cost more than
/// all the work of its node.
pub(super) fn look(files: &[(PathBuf, Vec<Range<u64>>)]) -> io::Result<Vec<Option<FileState>>> {
    let names = files.iter().map(|(path, _)| c_path(path)).collect::<io::Result<Vec<_>>>()?;
    let mut buffer = vec![0_u8; 1 << 20];
    let read = || {
        for (name, (_, ranges)) in names.iter().zip(files) {
            report(read_ranges(name, ranges, &mut buffer));
        }
    };
    // SAFETY: the names and the buffer are allocated before the fork.
    let results = unsafe { in_child(RESPONSE_LIMIT, files.len(), read) }?;
    let state = |result: Result<[u64; 2], Errno>| match result {
        Ok([bytes, hash]) => Ok(Some(FileState { bytes, hash })),
        Err(Errno::ENOENT) => Ok(None),
        Err(errno) => Err(errno.into()),
    };
    results.into_iter().map(state).collect()
}

pub(super) fn byte(root: &Path, path: &str, offset: u64) -> io::Result<u8> {
    let name = c_path(&root.join(path))?;
    // SAFETY: the name is allocated before the fork, and the rest are system calls.
    let results = unsafe { in_child(RESPONSE_LIMIT, 1, || report(read_byte(&name, offset))) }?;
    Ok(results[0]?[0] as u8)
}

/// Creates, writes, syncs, reads and removes a file. Returns the result of each step. `delay` is the expected
/// duration of the sync.
pub(super) fn probe(root: &Path, path: &str, delay: Duration) -> io::Result<ProbeResults> {
    let name = c_path(&root.join(path))?;
    let steps = || {
        let file = match open(&name, OFlag::O_CREAT | OFlag::O_RDWR) {
            Ok(file) => file,
            Err(errno) => return (0..4).for_each(|_| report(Err(errno.into()))),
        };
        report(Ok([0; 2]));
        report(file.write_at(&[0x55; 4096], 0).map(|_| [0; 2]));
        let began = Instant::now();
        report(file.sync_data().map(|()| [began.elapsed().as_nanos() as u64, 0]));
        // The file is opened again. The kernel then drops its cached pages, so the read reaches the FUSE
        // server.
        report(read_byte(&name, 0));
        let _ = unlink(name.as_c_str());
    };
    // SAFETY: the name is allocated before the fork, and the rest are system calls.
    let results = unsafe { in_child(RESPONSE_LIMIT + delay, 4, steps) }?;
    let [create, write, sync, read] = [0, 1, 2, 3].map(|step| results[step].map(drop));
    let sync_time = Duration::from_nanos(results[2].map_or(0, |[ns, _]| ns));
    Ok(ProbeResults { create, write, sync, read, sync_time })
}

/// Writes `bytes` to the start of a file, and creates the file if necessary.
pub(super) fn write(root: &Path, path: &str, bytes: &[u8], is_synced: bool) -> io::Result<()> {
    let name = c_path(&root.join(path))?;
    let write = || {
        let file = open(&name, OFlag::O_CREAT | OFlag::O_WRONLY)?;
        file.write_all_at(bytes, 0)?;
        if is_synced { file.sync_all() } else { Ok(()) }
    };
    // SAFETY: the name is allocated before the fork, and the rest are system calls.
    let results = unsafe { in_child(RESPONSE_LIMIT, 1, || report(write().map(|()| [0; 2]))) }?;
    Ok(results[0].map(drop)?)
}

/// Syncs the whole disk, including the changed pages of mapped files. Waits for as long as a fault delays the
/// sync.
pub(super) fn sync_all(root: &Path) -> io::Result<()> {
    let name = c_path(&root.join(super::state::EVERYTHING))?;
    let sync = || {
        let directory = open(&name, OFlag::O_RDONLY)?;
        nix::unistd::syncfs(&directory)?;
        directory.sync_all()
    };
    // SAFETY: the name is allocated before the fork, and the rest are system calls.
    let results = unsafe { in_child(super::HANG, 1, || report(sync().map(|()| [0; 2]))) }?;
    Ok(results[0].map(drop)?)
}

/// The descriptor of the pipe in the child.
const OUTPUT: RawFd = 0;

/// Runs `work` in a child process, and returns the `count` results that it must [`report`]. `limit` is the
/// maximum time between two reports.
///
/// # Safety
///
/// `work` runs after a fork of a process with several threads. It must be async-signal-safe
/// (signal-safety(7)): it must not allocate memory, take a lock, or panic.
unsafe fn in_child(
    limit: Duration,
    count: usize,
    work: impl FnOnce(),
) -> io::Result<Vec<Result<[u64; 2], Errno>>> {
    let (from_child, to_parent) = io::pipe()?;
    // SAFETY: the child only runs `work`, for which the caller vouches, and never returns.
    let ForkResult::Parent { child } = unsafe { fork() }? else {
        // SAFETY: the calls take only file descriptors. The child closes all descriptors except the pipe,
        // including the FUSE device.
        unsafe {
            libc::dup2(to_parent.as_raw_fd(), OUTPUT);
            libc::syscall(libc::SYS_close_range, OUTPUT + 1, u32::MAX, 0);
        }
        work();
        // SAFETY: `_exit` ends the child without running the exit handlers of the parent.
        unsafe { libc::_exit(0) }
    };
    drop(to_parent);
    let bytes = read_to_end(from_child, limit);
    reap(child);
    let words = bytes?.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word)).collect::<Vec<_>>();
    let results = words.as_chunks().0.iter().map(|&[errno, first, second]| match errno {
        0 => Ok([first, second]),
        errno => Err(Errno::from_raw(errno as i32)),
    });
    let results = results.filter(|result| *result != Ok(STILL_READING)).collect::<Vec<_>>();
    if results.len() == count {
        Ok(results)
    } else {
        Err(io::Error::other("the probe of the disk ended early"))
    }
}

/// Reaps a child process. Kills the child if it does not exit within 20 ms. Gives up after 200 ms if the
/// child is blocked in the kernel.
fn reap(child: Pid) {
    let deadline = Instant::now() + Duration::from_millis(200);
    // A child that has closed the pipe normally exits immediately, so it is not killed at first.
    let mut polls_until_kill = 20;
    while let Ok(WaitStatus::StillAlive) = waitpid(child, Some(WaitPidFlag::WNOHANG)) {
        if polls_until_kill == 0 {
            let _ = kill(child, Signal::SIGKILL);
        }
        polls_until_kill -= i32::from(polls_until_kill >= 0);
        if Instant::now() > deadline {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

// The following functions run in the child process, so they must not allocate memory.

/// Returns the size of a file, and the hash of these ranges. Pages of zeros do not count, so it does not
/// matter whether they are read.
fn read_ranges(name: &CStr, ranges: &[Range<u64>], buffer: &mut [u8]) -> io::Result<[u64; 2]> {
    const ZEROS: &[u8] = &[0; 4096];
    const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;
    let mix = |hash: u64, value: u64| (hash ^ value).wrapping_mul(FNV_PRIME);
    let file = open(name, OFlag::O_RDONLY)?;
    let mut hash = FNV_OFFSET;
    for range in ranges {
        for start in range.clone().step_by(buffer.len()) {
            let wanted = buffer.len().min((range.end - start) as usize);
            let length = file.read_at(&mut buffer[..wanted], start)?;
            for (page, offset) in buffer[..length].chunks(ZEROS.len()).zip((start..).step_by(ZEROS.len())) {
                if *page != ZEROS[..page.len()] {
                    hash = page.iter().fold(mix(hash, offset), |hash, &byte| mix(hash, byte.into()));
                }
            }
            report(Ok(STILL_READING));
        }
    }
    Ok([nix::sys::stat::fstat(&file)?.st_size.cast_unsigned(), hash])
}

/// Sends a result to the parent process.
fn report(result: io::Result<[u64; 2]>) {
    let words = match result {
        Ok([first, second]) => [0, first, second],
        Err(error) => [error.raw_os_error().unwrap_or(libc::EIO) as u64, 0, 0],
    };
    // SAFETY: the buffer has this length. A write of fewer than PIPE_BUF bytes is atomic.
    unsafe { libc::write(OUTPUT, words.as_ptr().cast(), size_of_val(&words)) };
}

fn open(name: &CStr, flags: OFlag) -> nix::Result<File> {
    nix::fcntl::open(name, flags | OFlag::O_CLOEXEC, Mode::S_IRUSR | Mode::S_IWUSR).map(File::from)
}

fn read_byte(name: &CStr, offset: u64) -> io::Result<[u64; 2]> {
    let mut byte = [0];
    open(name, OFlag::O_RDONLY)?.read_at(&mut byte, offset)?;
    Ok([byte[0].into(), 0])
}
