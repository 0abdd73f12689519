//! Keeps stepped time from passing while the host's disk works on a request for which no thread waits.
//!
//! A node that has submitted such a request sleeps like an idle one, so one sync could take seconds of its
//! time. There are three kinds:
//!
//! | request | remedy |
//! |---|---|
//! | direct I/O | `O_DIRECT` is dropped, and the kernel then completes reads and writes in the page cache |
//! | what io_uring passes to a worker, such as a sync | the worker counts as a thread of the node |
//! | a sync through `io_submit` | none: a kernel thread performs it, so the node cannot be stepped |
//!
//! A faulty disk needs only the second remedy, because it is a thread of the run.

use std::io;

use crate::time::skew::arch::legacy;
use crate::time::skew::arguments::SystemCall;
use crate::time::skew::filter::Timed;
use crate::time::skew::tracee::Tracee;

/// The call by which a process gets workers.
pub(super) const RING_SETUP: (i64, Timed) = (libc::SYS_io_uring_setup, Timed::Always);

/// The calls that matter on the host's disk.
pub(super) const ON_HOST_DISK: [(i64, Timed); 4] = [
    (libc::SYS_fcntl, Timed::SkippedIfSets(libc::O_DIRECT)),
    (libc::SYS_openat, Timed::IfFlag(2, libc::O_DIRECT)),
    (legacy::OPEN, Timed::IfFlag(1, libc::O_DIRECT)),
    (libc::SYS_io_submit, Timed::Always),
];

/// `IOCB_CMD_FSYNC` and `IOCB_CMD_FDSYNC`, and the offset of the operation in a `struct iocb`.
const SYNCS: [u16; 2] = [2, 3];
const OPERATION_AT: u64 = 16;

/// Makes a thread that begins to open a file do so without `O_DIRECT`. The caller must restore its arguments
/// when the call returns.
pub(super) fn open_buffered(tracee: Tracee) -> io::Result<()> {
    let registers = tracee.registers()?;
    let mut call = registers.call();
    let flags = if call.number == libc::SYS_openat { 2 } else { 1 };
    call.arguments[flags] &= !(libc::O_DIRECT as u64);
    tracee.set_registers(call.with_arguments(registers))
}

/// Whether a call of io_submit(2) requests a sync.
pub(super) fn submits_sync(tracee: Tracee, call: &SystemCall) -> bool {
    let [_context, count, list, ..] = call.arguments;
    let requests = (0..count).map_while(|nth| tracee.read_u64(list.wrapping_add(8 * nth)).ok());
    let mut operations =
        requests.map_while(|request| tracee.read_u64(request.wrapping_add(OPERATION_AT)).ok());
    operations.any(|operation| SYNCS.contains(&(operation as u16)))
}
