//! Checks a mounted disk from outside: a child process accesses the disk through the kernel. If this child process
//! hangs, the harness continues without it.
//!
//! The harness serves the FUSE mount, so the harness must not access the mount itself. If the harness were killed while
//! one of its threads waited for a reply from the mount, this thread would keep the FUSE connection open. The thread
//! would then wait forever. Therefore a child process accesses the mount. The only open file descriptor of the child is
//! a pipe, so the child does not keep the FUSE connection open. If the child does not respond in time, the harness
//! kills the child and waits at most 200 ms for its end.
//!
//! Between `fork` and `_exit`, the child must not allocate memory, because another thread may have held the allocator's
//! lock at the time of the fork.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, fork, pipe2};

/// The time limit for each response of the child process, without the delay of a rule. Even on a busy machine, the
/// child responds within this limit.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

/// The output of a child that has read another part of a file. So the time limit does not depend on the size of the file.
const STILL_READING: [u64; 3] = [u64::MAX; 3];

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
pub struct Probe {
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

/// Reads complete files and returns their sizes and hashes; `None` for files that do not exist.
pub(super) fn look(root: &Path, paths: &[String]) -> io::Result<Vec<Option<FileState>>> {
    let names = paths.iter().map(|path| c_path(&root.join(path))).collect::<io::Result<Vec<_>>>()?;
    let mut buffer = vec![0_u8; 1 << 20];
    let words = in_child(RESPONSE_LIMIT, move |out| {
        for name in &names {
            let (errno, bytes, hash) = read_all(name, &mut buffer, out);
            out.put([errno as u64, bytes, hash]);
        }
    })?;
    let seen = words.chunks_exact(3).filter(|words| **words != STILL_READING).map(|words| {
        match Errno::from_raw(words[0] as i32) {
            Errno::UnknownErrno => Ok(Some(FileState { bytes: words[1], hash: words[2] })),
            Errno::ENOENT => Ok(None),
            errno => Err(errno.into()),
        }
    });
    let seen = seen.collect::<io::Result<Vec<_>>>()?;
    if seen.len() == paths.len() { Ok(seen) } else { Err(no_response()) }
}

pub(super) fn byte(root: &Path, path: &str, offset: u64) -> io::Result<u8> {
    let name = c_path(&root.join(path))?;
    let words = in_child(RESPONSE_LIMIT, move |out| {
        let mut byte = [0];
        let errno = match open(&name, libc::O_RDONLY) {
            Ok(file) => errno_of(pread(file, &mut byte, offset)),
            Err(errno) => errno,
        };
        out.put([errno as u64, u64::from(byte[0]), 0]);
    })?;
    match words[..] {
        [0, byte, _] => Ok(byte as u8),
        [errno, _, _] => Err(Errno::from_raw(errno as i32).into()),
        _ => Err(no_response()),
    }
}

/// Creates, writes, syncs, reads and removes a file. Returns the result of each step. `delay` is the expected duration
/// of the sync.
pub(super) fn probe(root: &Path, path: &str, delay: Duration) -> io::Result<Probe> {
    let name = c_path(&root.join(path))?;
    let words = in_child(RESPONSE_LIMIT + delay, move |out| {
        let mut bytes = [0x55; 4096];
        let file = match open(&name, libc::O_CREAT | libc::O_RDWR) {
            Ok(file) => file,
            Err(errno) => return out.put([errno as u64, 0, 0]),
        };
        out.put([0, 0, 0]);
        let write = pwrite(file, &bytes);
        out.put([errno_of(write) as u64, 0, 0]);
        let began_ns = monotonic_ns();
        // SAFETY: the call takes only a file descriptor.
        let synced = unsafe { libc::fdatasync(file) };
        out.put([errno_of(synced as isize) as u64, monotonic_ns() - began_ns, 0]);
        // Open the file again. The kernel then drops the cached pages of the file, so the read reaches the FUSE server.
        let read = open(&name, libc::O_RDONLY)
            .map_or_else(|errno| errno, |file| errno_of(pread(file, &mut bytes, 0)));
        out.put([read as u64, 0, 0]);
        // SAFETY: `name` is a NUL-terminated string that outlives the call.
        unsafe { libc::unlink(name.as_ptr()) };
    })?;
    let step = |index: usize| match words.get(index * 3) {
        Some(0) => Ok(Ok(())),
        Some(&errno) => Ok(Err(Errno::from_raw(errno as i32))),
        None => Err(no_response()),
    };
    let create = step(0)?;
    let Err(errno) = create else {
        let sync_time = Duration::from_nanos(words.get(7).copied().unwrap_or(0));
        return Ok(Probe { create, write: step(1)?, sync: step(2)?, read: step(3)?, sync_time });
    };
    let failed = Err(errno);
    Ok(Probe { create, write: failed, sync: failed, read: failed, sync_time: Duration::ZERO })
}

/// Writes `bytes` to the start of a file, and creates the file if necessary.
pub(super) fn write(root: &Path, path: &str, bytes: &'static [u8], is_synced: bool) -> io::Result<()> {
    let name = c_path(&root.join(path))?;
    let words = in_child(RESPONSE_LIMIT, move |out| {
        let errno = match open(&name, libc::O_CREAT | libc::O_WRONLY) {
            Ok(file) => match errno_of(pwrite(file, bytes)) {
                // SAFETY: the call takes only a file descriptor.
                0 if is_synced => errno_of(unsafe { libc::fsync(file) } as isize),
                errno => errno,
            },
            Err(errno) => errno,
        };
        out.put([errno as u64, 0, 0]);
    })?;
    match words.first() {
        Some(0) => Ok(()),
        Some(&errno) => Err(Errno::from_raw(errno as i32).into()),
        None => Err(no_response()),
    }
}

/// The output of a child process, in groups of three words.
struct Output;

/// The descriptor of the pipe in the child.
const OUTPUT: RawFd = 0;

impl Output {
    fn put(&mut self, words: [u64; 3]) {
        let mut bytes = [0; 24];
        for (place, word) in bytes.chunks_exact_mut(8).zip(words) {
            place.copy_from_slice(&word.to_ne_bytes());
        }
        // SAFETY: the buffer belongs to this function and has this length. A write of fewer than PIPE_BUF bytes is
        // atomic.
        unsafe { libc::write(OUTPUT, bytes.as_ptr().cast(), bytes.len()) };
    }
}

/// Runs `work` in a child process and returns all words that it writes. `limit` is the maximum time between two
/// outputs.
fn in_child(limit: Duration, work: impl FnOnce(&mut Output)) -> io::Result<Vec<u64>> {
    let (from_child, to_parent) = pipe2(OFlag::O_CLOEXEC)?;
    // SAFETY: the child does not allocate memory and never returns.
    let child = match unsafe { fork() }? {
        ForkResult::Parent { child } => child,
        ForkResult::Child => {
            // SAFETY: the calls take only file descriptors. The child closes all descriptors except the pipe, including
            // the FUSE device.
            unsafe {
                libc::dup2(to_parent.as_raw_fd(), OUTPUT);
                libc::syscall(libc::SYS_close_range, OUTPUT + 1, u32::MAX, 0);
            }
            work(&mut Output);
            // SAFETY: `_exit` ends the child without running the exit handlers of the parent.
            unsafe { libc::_exit(0) }
        }
    };
    drop(to_parent);
    let mut bytes = Vec::new();
    let ended = read_until(File::from(from_child), limit, &mut bytes);
    reap(child);
    ended?;
    Ok(bytes.chunks_exact(8).map(|word| u64::from_ne_bytes(word.try_into().expect("eight bytes"))).collect())
}

fn read_until(mut pipe: File, limit: Duration, bytes: &mut Vec<u8>) -> io::Result<()> {
    let mut deadline = Instant::now() + limit;
    let mut buffer = [0; 4096];
    loop {
        let left_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        let timeout = PollTimeout::try_from(left_ms).unwrap_or(PollTimeout::MAX);
        match poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], timeout) {
            Ok(0) => return Err(no_response()),
            Ok(_) => match pipe.read(&mut buffer)? {
                0 => return Ok(()),
                length => {
                    bytes.extend_from_slice(&buffer[..length]);
                    deadline = Instant::now() + limit;
                }
            },
            Err(Errno::EINTR) => (),
            Err(errno) => return Err(errno.into()),
        }
    }
}

/// Reaps a child process. Kills the child if it does not exit within 20 ms. Gives up after 200 ms if the child is
/// blocked in the kernel.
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

fn no_response() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the disk did not respond in time")
}

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

// The following functions run in the child process, so they must not allocate memory.

fn read_all(name: &CString, buffer: &mut [u8], out: &mut Output) -> (i32, u64, u64) {
    const ZEROS: &[u8] = &[0; 4096];
    const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const FNV_PRIME: u64 = 0x0100_0000_01b3;
    let file = match open(name, libc::O_RDONLY) {
        Ok(file) => file,
        Err(errno) => return (errno, 0, 0),
    };
    let (mut offset, mut hash) = (0_u64, FNV_OFFSET);
    loop {
        let length = pread(file, buffer, offset);
        if length <= 0 {
            // SAFETY: this function has opened the descriptor.
            unsafe { libc::close(file) };
            return (errno_of(length), offset, hash);
        }
        for page in buffer[..length as usize].chunks(ZEROS.len()) {
            // Preallocated files are mostly zeros, and a zero only multiplies the hash.
            hash = if page == ZEROS {
                hash.wrapping_mul(FNV_PRIME.wrapping_pow(ZEROS.len() as u32))
            } else {
                page.iter().fold(hash, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME))
            };
        }
        offset += length as u64;
        out.put(STILL_READING);
    }
}

fn open(name: &CString, flags: i32) -> Result<RawFd, i32> {
    // SAFETY: `name` is a NUL-terminated string that outlives the call.
    let file = unsafe { libc::open(name.as_ptr(), flags | libc::O_CLOEXEC, 0o600) };
    if file < 0 { Err(errno_of(-1)) } else { Ok(file) }
}

fn pread(file: RawFd, buffer: &mut [u8], offset: u64) -> isize {
    // SAFETY: the buffer belongs to the caller and has this length.
    unsafe { libc::pread(file, buffer.as_mut_ptr().cast(), buffer.len(), offset as libc::off_t) }
}

fn pwrite(file: RawFd, bytes: &[u8]) -> isize {
    // SAFETY: the buffer belongs to the caller and has this length.
    unsafe { libc::pwrite(file, bytes.as_ptr().cast(), bytes.len(), 0) }
}

/// Returns 0 if a system call succeeded, and its errno if the call failed. Use this function directly after the system
/// call, because the next call may replace the errno.
fn errno_of(returned: isize) -> i32 {
    // SAFETY: the location of `errno` belongs to this thread.
    if returned < 0 { unsafe { *libc::__errno_location() } } else { 0 }
}

fn monotonic_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // Use a direct system call, because clock faults do not affect its result. SAFETY: `time` is a local variable of
    // the type that the kernel writes.
    unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, &raw mut time) };
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}
