//! Lets the stepper find out, without a system call, which threads have used its CPU.
//!
//! The kernel appends a record to a ring in shared memory whenever a thread of the run gets or leaves the
//! CPU: see `PERF_RECORD_SWITCH` in perf_event_open(2). That needs no privilege up to `perf_event_paranoid` =
//! 2, but some distributions and most containers refuse it.

use std::ffi::c_void;
use std::fs::File;
use std::io::{self, Read};
use std::num::NonZeroUsize;
use std::os::fd::FromRawFd;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use nix::unistd::Pid;

/// The first page of the mapping is a `struct perf_event_mmap_page`, which has the positions of the writer
/// and the reader. The ring follows it.
const DATA_HEAD_AT: u64 = 1024;
const DATA_TAIL_AT: u64 = 1032;
/// Room for 4096 records. A step has a few dozen. This is a multiple of every page size.
const RING_BYTES: u64 = 16 * 4096;

// From `linux/perf_event.h`.
const TYPE_SOFTWARE: u32 = 1;
const COUNT_SW_TASK_CLOCK: u64 = 1;
const SAMPLE_TID: u64 = 1 << 1;
const INHERIT: u64 = 1 << 1;
const EXCLUDE_KERNEL: u64 = 1 << 5;
const SAMPLE_ID_ALL: u64 = 1 << 18;
const CONTEXT_SWITCH: u64 = 1 << 26;
const FLAG_FD_CLOEXEC: u64 = 1 << 3;
const RECORD_SWITCH: u32 = 14;
const MISC_SWITCH_OUT: u16 = 1 << 13;
const MISC_SWITCH_OUT_PREEMPT: u16 = 1 << 14;

/// The first version of `struct perf_event_attr`, which all kernels accept.
#[derive(Default)]
#[repr(C)]
struct EventAttributes {
    kind: u32,
    size: u32,
    config: u64,
    sample_period: u64,
    sample_type: u64,
    read_format: u64,
    flags: u64,
    unused: [u64; 2],
}

/// One record of the ring.
pub(super) enum Switch {
    /// The thread has left the CPU because it waits for something.
    Blocked(Pid),
    /// The thread has got the CPU, or has left it although it can still run.
    Runnable(Pid),
    /// The ring was full, so any thread may have run.
    Lost,
}

/// The context switches on one CPU. As an iterator, it returns those that have not been read yet.
pub(super) struct ContextSwitches {
    mapping: NonNull<c_void>,
    /// The offset of the ring in the mapping. On aarch64, the size of a page depends on the kernel.
    ring_at: u64,
    event: File,
}

/// The CPU time of all threads whose switches are recorded, including those that have ended.
pub(super) struct CpuTime(File);

impl CpuTime {
    pub(super) fn read(&self) -> io::Result<Duration> {
        let mut count = [0; 8];
        (&self.0).read_exact(&mut count)?;
        Ok(Duration::from_nanos(u64::from_ne_bytes(count)))
    }
}

impl ContextSwitches {
    /// Begins to record the switches of this thread, and of all that it starts from now on.
    pub(super) fn open(cpu: usize, thread: Pid) -> io::Result<Self> {
        let event = open_event(cpu, thread)?;
        // SAFETY: the call takes and returns only integers.
        let ring_at = unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.cast_unsigned();
        let length = NonZeroUsize::new((ring_at + RING_BYTES) as usize).expect("the ring is not empty");
        let protection = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: the call maps unused memory, at an address that the kernel chooses.
        let mapping = unsafe { mmap(None, length, protection, MapFlags::MAP_SHARED, &event, 0) }?;
        Ok(Self { mapping, ring_at, event })
    }

    pub(super) fn cpu_time(&self) -> io::Result<CpuTime> {
        self.event.try_clone().map(CpuTime)
    }

    fn word(&self, offset: u64) -> &AtomicU64 {
        assert!(offset.is_multiple_of(8) && offset < self.ring_at + RING_BYTES);
        // SAFETY: the word is aligned and within the mapping, which lives as long as `self`.
        unsafe { AtomicU64::from_ptr(self.mapping.as_ptr().byte_add(offset as usize).cast()) }
    }
}

impl Iterator for ContextSwitches {
    type Item = Switch;

    fn next(&mut self) -> Option<Switch> {
        let tail = self.word(DATA_TAIL_AT).load(Ordering::Relaxed);
        if tail == self.word(DATA_HEAD_AT).load(Ordering::Acquire) {
            return None;
        }
        let read = |position| self.word(self.ring_at + position % RING_BYTES).load(Ordering::Relaxed);
        // A record is `type: u32, misc: u16, size: u16, pid: u32, tid: u32`.
        let header = read(tail);
        let thread = Pid::from_raw((read(tail + 8) >> 32) as i32);
        self.word(DATA_TAIL_AT).store(tail + (header >> 48), Ordering::Release);

        let direction = (header >> 32) as u16 & (MISC_SWITCH_OUT | MISC_SWITCH_OUT_PREEMPT);
        Some(match (header as u32, direction) {
            (RECORD_SWITCH, MISC_SWITCH_OUT) => Switch::Blocked(thread),
            (RECORD_SWITCH, _) => Switch::Runnable(thread),
            _ => Switch::Lost,
        })
    }
}

impl Drop for ContextSwitches {
    fn drop(&mut self) {
        // SAFETY: no reference into the mapping outlives `self`.
        let _ = unsafe { munmap(self.mapping, (self.ring_at + RING_BYTES) as usize) };
    }
}

fn open_event(cpu: usize, thread: Pid) -> io::Result<File> {
    let attributes = EventAttributes {
        kind: TYPE_SOFTWARE,
        size: size_of::<EventAttributes>() as u32,
        config: COUNT_SW_TASK_CLOCK,
        sample_type: SAMPLE_TID,
        flags: INHERIT | EXCLUDE_KERNEL | SAMPLE_ID_ALL | CONTEXT_SWITCH,
        ..EventAttributes::default()
    };
    // SAFETY: the call only reads the attributes.
    let descriptor = Errno::result(unsafe {
        libc::syscall(
            libc::SYS_perf_event_open,
            &raw const attributes,
            thread.as_raw(),
            cpu,
            -1,
            FLAG_FD_CLOEXEC,
        )
    })?;
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { File::from_raw_fd(descriptor as i32) })
}
