//! The control page: memory that is shared by the harness, the tracer of a node, and the hook in each process
//! of the node.
//!
//! ```text
//!    0  seq: u64     sequence lock; odd during a write
//!    8  mask: u32    one bit per clock id: whether the clock is skewed
//!   16  last_stamp: i64   in a stepped run, the next timestamp for histories and traces
//!   24  steps: u64   in a stepped run, the ticks (upper half), and the readings since the last (lower half)
//!   32  busy: u64    in a stepped run, the CPU time of the node since it was last idle
//!   40  alarm: i64   in a stepped run, the tick at which the step controller wants to wake
//!   48  runs: u64    in a stepped run, a number that rises whenever the node has run
//!   56  has_trace: u32    whether the node writes a trace
//!   60  polling: u32      in a stepped run, the ticks for which a thread has been polling its clock
//!   64  16 entries of 32 bytes, one per clock id: base_real, base_fake, rate (32.32), origin of stepped time
//! 1024  the seccomp filter for the timeouts of sockets
//! ```
//! The hook reads the real time *between* its two checks of the sequence number. A writer reads the real time
//! after it has made the sequence number odd. So the hook never converts a real time after a change with the
//! mapping from before the change. Otherwise a change of the rate could make a clock go backward.
//!
//! The control page belongs to the node, not to a process, because the wrong clock of a real machine stays
//! wrong when a process restarts.

use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::num::NonZeroUsize;
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::net::UnixDatagram;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering, fence};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::mman::{MapFlags, ProtFlags, mmap};
use nix::unistd::Pid;

use super::mapping::{RATE_ONE, TimeMapping};
use super::unhooked::UnhookedClocks;
use super::{arch, socket_timeouts};
use crate::os::proc;
use crate::time::{Clock, Notice, now_ns};

const CLOCKS: usize = 16;
/// The descriptors of the pages begin here, below the usual limit of 1024 open files.
const FIRST_DESCRIPTOR: RawFd = 800;
/// The size of the control page in bytes: the smallest memory page.
pub(crate) const PAGE_BYTES: usize = 4096;
/// Stepped time passes in whole milliseconds.
pub(crate) const TICK_NS: i64 = 1_000_000;
/// Within a tick, each reading advances the clocks of its machine, because programs use the time as a unique
/// name, and divide by durations. The first readings, up to this number, add a microsecond each, which
/// `gettimeofday` can show. Later ones add about 8 ns, so that no clock gets a whole tick ahead of the
/// others.
pub(crate) const COARSE_READINGS: i64 = 500;
/// A thread that polls its clock would never leave the CPU. So at every reading of its machine with a
/// multiple of this number, the hook stops for the stepper: it yields, with [`SAMPLE_MARK`] as the argument.
pub(crate) const READINGS_PER_SAMPLE: i64 = 256;
pub(crate) const SAMPLE_MARK: u64 = 0x736d_0000;
/// Each reading is up to 7 ns early, by a hash of the time with this odd factor. Entropy sources, such as
/// that of Go's FIPS module, refuse a clock without jitter.
pub(crate) const JITTER_FACTOR: u64 = 0x5851_f42d_4c95_7f2d;
/// The offset of the [filter](super::socket_timeouts) for transfers on sockets.
pub(super) const FILTER_AT: u64 = 1024;

#[repr(C)]
struct PageEntry {
    base_real_ns: AtomicI64,
    base_fake_ns: AtomicI64,
    rate: AtomicI64,
    /// In a stepped run, the reading at its start; otherwise 0.
    origin_ns: AtomicI64,
}

#[repr(C, align(64))]
struct Layout {
    seq: AtomicU64,
    mask: AtomicU32,
    last_stamp_ns: AtomicI64,
    steps: AtomicU64,
    busy_ns: AtomicU64,
    alarm: AtomicI64,
    runs: AtomicU64,
    has_trace: AtomicU32,
    polling_ticks: AtomicU32,
    entries: [PageEntry; CLOCKS],
}

// The assembly of the hook depends on these offsets and sizes.
const _: () = {
    assert!(
        offset_of!(Layout, seq) == 0 && offset_of!(Layout, mask) == 8 && offset_of!(Layout, entries) == 64
    );
    assert!(offset_of!(Layout, steps) == 24);
    assert!(size_of::<PageEntry>() == 32 && size_of::<Layout>() <= FILTER_AT as usize);
};

/// A control page in shared memory.
#[derive(Debug)]
pub(crate) struct Page {
    file: File,
    layout: NonNull<Layout>,
    writing: Mutex<()>,
    /// Its index among the pages of a stepped run, whose unskewed clocks differ slightly. Otherwise 0.
    pub(crate) machine: usize,
    pub(crate) unhooked: UnhookedClocks,
    /// The sender and the receiver of notices. They are sockets, because the tracer of a stepped run is
    /// another process.
    notices: (UnixDatagram, UnixDatagram),
}

// SAFETY: the memory is mapped as long as the `Page` exists, and all fields in this memory are atomic.
unsafe impl Send for Page {}
// SAFETY: all fields in the shared memory are atomic, and the mutex allows only one thread at a time to
// write.
unsafe impl Sync for Page {}

impl Page {
    /// Creates a page on which no clock is skewed.
    pub(crate) fn new(machine: usize) -> io::Result<Self> {
        let file = File::from(memfd_create("clock", MFdFlags::MFD_CLOEXEC)?);
        // Programs inherit the descriptor. With a fixed number, those that they open do not depend on the
        // caller.
        let wanted = FIRST_DESCRIPTOR + machine as RawFd;
        let file = rustix::io::fcntl_dupfd_cloexec(&file, wanted).map_or(file, File::from);
        file.set_len(PAGE_BYTES as u64)?;
        file.write_all_at(&socket_timeouts::transfer_filter(), FILTER_AT)?;
        let length = NonZeroUsize::new(PAGE_BYTES).expect("a page is not empty");
        let protection = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: the call maps a file of this length into unused memory, at an address that the kernel
        // chooses.
        let layout = unsafe { mmap(None, length, protection, MapFlags::MAP_SHARED, &file, 0) }?.cast();
        let notices = UnixDatagram::pair()?;
        notices.0.set_nonblocking(true)?;
        notices.1.set_nonblocking(true)?;
        Ok(Self {
            file,
            layout,
            writing: Mutex::default(),
            machine,
            unhooked: UnhookedClocks::default(),
            notices,
        })
    }

    /// The file descriptor of the shared memory, which other processes inherit.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    /// The address at which a process has mapped it; `None` if the process has no hook.
    pub(crate) fn address_in(&self, process: Pid) -> io::Result<Option<u64>> {
        let inode = self.file.metadata()?.ino();
        let mappings = proc::mappings(process, "/memfd:clock")?;
        Ok(mappings.iter().find(|mapping| mapping.inode == inode).map(|mapping| mapping.address.0))
    }

    pub(super) fn allow_trace(&self) {
        self.layout().has_trace.store(1, Ordering::Relaxed);
    }

    /// Whether a direct system call for this clock dates the events of a trace: see [`super::readings`].
    pub(crate) fn dates_trace(&self, id: i32) -> bool {
        id == libc::CLOCK_MONOTONIC && self.layout().has_trace.load(Ordering::Relaxed) == 1
    }

    /// Skews a reading of the real clock, with the mapping that was in force at that reading.
    pub(super) fn read_consistently(&self, id: i32, read: impl Fn() -> io::Result<i64>) -> io::Result<i64> {
        loop {
            let mapping = self.mapping(id);
            let real_ns = read()?;
            if self.mapping(id) == mapping {
                return Ok(mapping.map_or(real_ns, |mapping| mapping.fake_ns(real_ns)));
            }
        }
    }

    /// Returns the mapping from real time to fake time of the clock with this id, or `None` if the clock is
    /// not skewed.
    pub(crate) fn mapping(&self, id: i32) -> Option<TimeMapping> {
        let layout = self.layout();
        let entry = layout.entries.get(usize::try_from(id).ok()?)?;
        loop {
            let seq = layout.seq.load(Ordering::Acquire);
            let is_skewed = layout.mask.load(Ordering::Relaxed) >> id & 1 == 1;
            let mapping = entry.mapping();
            fence(Ordering::Acquire);
            if seq & 1 == 0 && layout.seq.load(Ordering::Relaxed) == seq {
                return is_skewed.then_some(mapping);
            }
            std::thread::yield_now();
        }
    }

    /// Reports to the harness what a tracer has seen. A notice is dropped if the queue is full. That takes
    /// hundreds of earlier notices, which already decide the verdict.
    pub(crate) fn notify(&self, notice: &Notice) {
        let _ = self.notices.0.send(&postcard::to_vec(notice).expect("a notice encodes into memory"));
    }

    pub(crate) fn next_notice(&self) -> Option<Notice> {
        let mut bytes = [0; 4096];
        self.notices.1.recv(&mut bytes).ok()?;
        postcard::from_bytes(&bytes).ok()
    }

    /// In a stepped run, the CPU time that the machine has used since it was last idle.
    pub(crate) fn busy(&self) -> Duration {
        Duration::from_nanos(self.layout().busy_ns.load(Ordering::Relaxed))
    }

    pub(crate) fn set_busy(&self, time: Duration) {
        self.layout().busy_ns.store(time.as_nanos() as u64, Ordering::Relaxed);
    }

    pub(crate) fn polling(&self) -> Duration {
        Duration::from_millis(self.layout().polling_ticks.load(Ordering::Relaxed).into())
    }

    pub(crate) fn set_polling(&self, ticks: i64) {
        self.layout().polling_ticks.store(ticks as u32, Ordering::Relaxed);
    }

    /// See [`stepper::set_alarm`](crate::time::stepper::set_alarm).
    pub(crate) fn alarm(&self) -> &AtomicI64 {
        &self.layout().alarm
    }

    /// See [`stepper::runs`](crate::time::stepper::runs).
    pub(crate) fn runs(&self) -> &AtomicU64 {
        &self.layout().runs
    }

    /// The stepped time since the start of the run.
    pub(crate) fn ticks(&self) -> i64 {
        (self.layout().steps.load(Ordering::Relaxed) >> 32) as i64
    }

    /// The beginning of the current tick of a stepped run on the clock with this id, before any skew.
    pub(crate) fn stepped_ns(&self, id: i32) -> Option<i64> {
        let origin_ns =
            self.layout().entries.get(usize::try_from(id).ok()?)?.origin_ns.load(Ordering::Relaxed);

        (origin_ns != 0).then_some(origin_ns + self.ticks() * TICK_NS)
    }

    /// How often programs have read a clock in the current tick.
    pub(crate) fn readings(&self) -> i64 {
        (self.layout().steps.load(Ordering::Relaxed) as u32).into()
    }

    /// Like [`stepped_ns`](Self::stepped_ns), plus the time that the readings in this tick have added: see
    /// [`COARSE_READINGS`]. The hook must compute exactly the same value.
    pub(crate) fn reading_ns(&self, id: i32) -> Option<i64> {
        let readings = self.readings();
        let tick_ns = self.stepped_ns(id)?;
        let mixed = (tick_ns + readings).cast_unsigned().wrapping_mul(JITTER_FACTOR);
        let jitter_ns = ((mixed ^ mixed >> 32).wrapping_mul(JITTER_FACTOR) >> 61).cast_signed();

        let added_ns = readings.min(COARSE_READINGS) * 1000 + 8 * readings - jitter_ns.min(readings);
        Some(tick_ns + added_ns.min(TICK_NS - 1))
    }

    /// Like [`reading_ns`](Self::reading_ns), but counts the reading, as the hook does.
    pub(super) fn take_reading_ns(&self, id: i32) -> Option<i64> {
        let ns = self.reading_ns(id)?;
        self.layout().steps.fetch_add(1, Ordering::Relaxed);
        Some(ns)
    }

    pub(crate) fn is_stepped(&self) -> bool {
        self.stepped_ns(libc::CLOCK_MONOTONIC).is_some()
    }

    pub(crate) fn set_origin(&self, clock: Clock, ns: i64) {
        for &id in clock.ids() {
            self.layout().entries[id as usize].origin_ns.store(ns, Ordering::Relaxed);
        }
    }

    /// Sets the stepped time, and resets the number of readings.
    pub(crate) fn set_ticks(&self, ticks: i64) {
        self.layout().steps.store((ticks as u64) << 32, Ordering::Relaxed);
    }

    /// Returns the stepped time on MONOTONIC, plus the nanoseconds that make it later than all earlier
    /// results.
    pub(crate) fn stamp_ns(&self) -> i64 {
        let last = &self.layout().last_stamp_ns;
        last.fetch_max(self.stepped_ns(libc::CLOCK_MONOTONIC).unwrap_or(0), Ordering::Relaxed);
        last.fetch_add(1, Ordering::Relaxed)
    }

    /// The mapping with which the tracer converts timeouts for the kernel. In real time, it equals
    /// [`mapping`](Self::mapping).
    ///
    /// In a stepped run, it is a stopped clock that has shown the node's current reading for one real second.
    /// So a deadline that has passed ends its wait at once, and the kernel never ends any other wait: the
    /// stepper does that.
    pub(crate) fn mapping_of_timers(&self, id: i32) -> Option<TimeMapping> {
        // The harness reads only whole ticks. Its client programs share its page, and their readings must not
        // lengthen its waits.
        let now = if self.machine == 0 { self.stepped_ns(id) } else { self.reading_ns(id) };
        let Some(stepped_ns) = now else { return self.mapping(id) };
        let base_fake_ns = self.mapping(id).map_or(stepped_ns, |mapping| mapping.fake_ns(stepped_ns));
        Some(TimeMapping { base_real_ns: now_ns(id).ok()? - 1_000_000_000, base_fake_ns, rate: 0 })
    }

    /// Moves both clocks of a stepped run as if this time had passed at their current rates.
    pub(crate) fn run_ahead(&self, time_ns: i64) {
        let Some(now) = self.stepped_ns(libc::CLOCK_MONOTONIC) else { return };
        // This is no skew, which a heal would take back. The unskewed MONOTONIC must stay as it is, because
        // it dates the lines of the node's log.
        for &id in Clock::Realtime.ids() {
            self.layout().entries[id as usize].origin_ns.fetch_add(time_ns, Ordering::Relaxed);
        }
        let mapping = self.mapping(libc::CLOCK_MONOTONIC).unwrap_or(TimeMapping::identity(now));
        self.change(Clock::Monotonic, mapping.fake_ns(now + time_ns) - mapping.fake_ns(now), mapping.rate);
    }

    /// Adds a step to the current time of a clock, and sets its rate.
    pub(crate) fn change(&self, clock: Clock, step_ns: i64, rate: i64) {
        self.write(|layout| {
            let mut mask = layout.mask.load(Ordering::Relaxed);
            for &id in clock.ids() {
                // Skip the alarm clocks if the machine does not have the device that they need. Programs
                // cannot read these clocks either.
                let Ok(real_ns) = self.reading_ns(id).map_or_else(|| now_ns(id), Ok) else { continue };
                let entry = &layout.entries[id as usize];
                let before =
                    if mask >> id & 1 == 1 { entry.mapping() } else { TimeMapping::identity(real_ns) };
                entry.set(before.changed(real_ns, step_ns, rate));
                mask |= 1 << id;
            }
            layout.mask.store(mask, Ordering::Relaxed);
        });
    }

    /// Makes a clock show the correct time again, without the offset of earlier steps.
    pub(crate) fn clear(&self, clock: Clock) {
        self.write(|layout| {
            let bits = clock.ids().iter().fold(0, |bits, id| bits | 1 << id);
            layout.mask.fetch_and(!bits, Ordering::Relaxed);
        });
    }

    /// Restores the normal rate of a clock and keeps its accumulated offset.
    pub(crate) fn keep_offset(&self, clock: Clock) {
        self.change(clock, 0, RATE_ONE);
    }

    fn write(&self, change: impl FnOnce(&Layout)) {
        // If an earlier writer panicked, the sequence number is still odd. The current write makes the number
        // even again, so that readers continue.
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let layout = self.layout();
        let seq = layout.seq.load(Ordering::Relaxed) | 1;
        layout.seq.store(seq, Ordering::Relaxed);
        arch::complete_stores();
        change(layout);
        fence(Ordering::SeqCst);
        layout.seq.store(seq.wrapping_add(1), Ordering::Release);
    }

    fn layout(&self) -> &Layout {
        // SAFETY: the mapped memory is at least as large as `Layout` and exists as long as `self`. Memory
        // that contains only zeros is a valid `Layout`.
        unsafe { self.layout.as_ref() }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        // SAFETY: `new` created the mapping with this size, and no reference into it outlives `self`.
        unsafe { libc::munmap(self.layout.as_ptr().cast(), PAGE_BYTES) };
    }
}

impl PageEntry {
    fn mapping(&self) -> TimeMapping {
        TimeMapping {
            base_real_ns: self.base_real_ns.load(Ordering::Relaxed),
            base_fake_ns: self.base_fake_ns.load(Ordering::Relaxed),
            rate: self.rate.load(Ordering::Relaxed),
        }
    }

    fn set(&self, mapping: TimeMapping) {
        self.base_real_ns.store(mapping.base_real_ns, Ordering::Relaxed);
        self.base_fake_ns.store(mapping.base_fake_ns, Ordering::Relaxed);
        self.rate.store(mapping.rate, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_clock_is_skewed_and_restored_independently() {
        let page = Page::new(0).expect("a memfd can be made");
        assert_eq!(page.mapping(libc::CLOCK_REALTIME), None);
        page.change(Clock::Realtime, 5, RATE_ONE);
        let mapping = page.mapping(libc::CLOCK_REALTIME).expect("it is skewed");
        assert_eq!(mapping.base_fake_ns - mapping.base_real_ns, 5);
        assert_eq!(page.mapping(libc::CLOCK_MONOTONIC), None);
        page.change(Clock::Realtime, 2, RATE_ONE);
        let mapping = page.mapping(libc::CLOCK_REALTIME).expect("it is skewed");
        assert_eq!(mapping.base_fake_ns - mapping.base_real_ns, 7, "steps add up");
        page.clear(Clock::Realtime);
        assert_eq!(page.mapping(libc::CLOCK_REALTIME), None);
    }

    #[test]
    fn stepped_readings_rise_by_irregular_steps_within_their_tick() {
        let page = Page::new(1).expect("a memfd can be made");
        page.set_origin(Clock::Monotonic, 1 << 40);
        let read = |_| page.take_reading_ns(libc::CLOCK_MONOTONIC).expect("it is stepped");
        let readings: Vec<i64> = (0..50_000).map(read).collect();
        assert!(readings[0] == 1 << 40 && readings[49_999] < readings[0] + TICK_NS);

        let steps: Vec<i64> = readings.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert!(steps.iter().all(|&step| step > 0));
        for window in steps.chunks(512) {
            assert!(window.iter().filter(|&&step| step == window[0]).count() < 128);
        }
    }

    #[test]
    fn a_clock_keeps_its_offset_when_its_rate_is_restored() {
        let page = Page::new(0).expect("a memfd can be made");
        page.change(Clock::Monotonic, 1_000, 2 * RATE_ONE);
        page.keep_offset(Clock::Monotonic);
        let mapping = page.mapping(libc::CLOCK_MONOTONIC).expect("it is still skewed");
        assert_eq!(mapping.rate, RATE_ONE);
        assert!(mapping.base_fake_ns - mapping.base_real_ns >= 1_000);
    }
}
