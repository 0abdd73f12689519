//! Shows a node the times of its files on its own clock.
//!
//! The [parent module](super) defines the terms. *Stepped time* is a virtual time that passes, in *ticks* of
//! 1 ms, only while all threads of the run are blocked. The *stepper* is the process that traces the run with
//! ptrace and advances that time.
//!
//! The kernel stamps files with the real time. A node that compares such a stamp with its stepped clock would
//! find a new file to be old, or to come from the future. So the stepper notes when each tick began in real
//! time, and converts the results of `stat`. Times before the run, and times that the node has set itself,
//! stay as they are.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::os::unix::fs::MetadataExt;

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::stat::futimens;
use nix::sys::time::TimeSpec;

use crate::time::Clock;
use crate::time::skew::arch::legacy;
use crate::time::skew::arguments::{SECOND_NS, read_timespec, timespec};
use crate::time::skew::tracee::Tracee;

/// The system calls that read or set the times of a file.
pub(super) const CALLS: [i64; 6] = [
    legacy::STAT,
    libc::SYS_fstat,
    legacy::LSTAT,
    libc::SYS_newfstatat,
    libc::SYS_statx,
    libc::SYS_utimensat,
];

const STAT_TIMES_AT: u64 = offset_of!(libc::stat, st_atime) as u64;
/// The offset of `stx_atime`. The times of statx(2) have the layout of a `timespec`, because their padding is
/// zero.
const STATX_TIMES_AT: u64 = 64;
const TIMESPEC_BYTES: u64 = 16;

/// The real clock with which the kernel stamps files.
///
/// That clock usually advances only every few milliseconds, in which many ticks can pass. But since Linux
/// 6.13, a file whose times were just read gets a precise stamp, and no later stamp of any file is earlier
/// ("multigrain timestamps" in the kernel's documentation). So touching such a file at each tick keeps the
/// ticks apart. On an older kernel, a node that uses the times of its files may see other ones in a replay.
pub(super) struct FileClock(File);

impl FileClock {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(memfd_create("file-clock", MFdFlags::MFD_CLOEXEC)?.into()))
    }

    /// Returns a real time in nanoseconds that lies after all stamps so far, and not after any later one.
    pub(super) fn advance(&self) -> io::Result<i64> {
        let now_ns = Clock::Realtime.now_ns()?;
        // The first stamp is still a coarse one if the coarse clock has advanced since the last call.
        for _ in 0..3 {
            futimens(&self.0, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW)?;
            let status = self.0.metadata()?;
            if status.ctime() * SECOND_NS + status.ctime_nsec() >= now_ns {
                break;
            }
        }
        Ok(now_ns)
    }
}

/// The file times of one machine, in nanoseconds.
#[derive(Default)]
pub(super) struct FileTimes {
    /// The beginning of each tick, in real time and on the clock of the machine.
    ticks: Vec<(i64, i64)>,
    /// The times that the node has passed to utimensat(2). They are already on its own clock.
    set_by_node: BTreeSet<i64>,
}

impl FileTimes {
    /// Notes that the machine has the time of day `own_ns` from this real time on.
    pub(super) fn tick(&mut self, real_ns: i64, own_ns: i64) {
        self.ticks.push((real_ns, own_ns));
    }

    /// Converts the times in the result of one of the [`CALLS`], unless the call has failed.
    pub(super) fn convert(&mut self, tracee: Tracee) -> io::Result<()> {
        let registers = tracee.registers()?;
        let call = registers.call();
        // The address of the first time, and the number of times that follow each other there.
        let (first, count) = match (call.number, call.arguments) {
            _ if registers.result() != 0 => return Ok(()),
            (libc::SYS_utimensat, [_, _, times, ..]) => (times, 2),
            (libc::SYS_statx, [.., result]) => (result + STATX_TIMES_AT, 4),
            (libc::SYS_newfstatat, [_, _, result, ..]) => (result + STAT_TIMES_AT, 3),
            (_, [_, result, ..]) => (result + STAT_TIMES_AT, 3),
        };
        for address in (0..count).map(|nth| first + nth * TIMESPEC_BYTES) {
            let Some(ns) = read_timespec(tracee, address) else { continue };
            // The stamp belongs to the last tick that had begun by then. If there is none, the file is older
            // than the run.
            let begun = self.ticks.partition_point(|&(real_ns, _)| real_ns <= ns);
            if call.number == libc::SYS_utimensat {
                self.set_by_node.insert(ns);
            } else if begun > 0 && !self.set_by_node.contains(&ns) {
                tracee.write(address, &timespec(self.ticks[begun - 1].1))?;
            }
        }
        Ok(())
    }
}
