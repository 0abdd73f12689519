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
//! Without `O_DIRECT`, ext4 refuses a write with `RWF_NOWAIT`, so that flag is dropped as well.
//!
//! A faulty disk needs only the second remedy, because it is a thread of the run.

use std::io;

use nix::unistd::Pid;

use crate::os::proc;
use crate::time::skew::arch::{Registers, legacy};
use crate::time::skew::arguments::SystemCall;
use crate::time::skew::filter::Timed;
use crate::time::skew::tracee::Tracee;

/// The call by which a process gets workers.
pub(super) const RING_SETUP: (i64, Timed) = (libc::SYS_io_uring_setup, Timed::Always);

/// The calls that matter on the host's disk.
pub(super) const ON_HOST_DISK: [(i64, Timed); 5] = [
    (libc::SYS_pwritev2, Timed::IfFlag(5, libc::RWF_NOWAIT)),
    (libc::SYS_fcntl, Timed::SkippedIfSets(libc::O_DIRECT)),
    (libc::SYS_openat, Timed::IfFlag(2, libc::O_DIRECT)),
    (legacy::OPEN, Timed::IfFlag(1, libc::O_DIRECT)),
    (libc::SYS_io_submit, Timed::Always),
];

/// `IOCB_CMD_FSYNC` and `IOCB_CMD_FDSYNC`.
const SYNCS: [u16; 2] = [2, 3];
/// The offsets of the flags and the operation in a `struct iocb`.
const FLAGS_AT: u64 = 12;
const OPERATION_AT: u64 = 16;

/// If a thread begins to open a file with `O_DIRECT`, or to write to one with `RWF_NOWAIT`, returns the
/// registers of that call without the flag.
pub(super) fn buffered(process: Pid, mut registers: Registers) -> io::Result<Option<Registers>> {
    let mut arguments = registers.all_arguments();
    let is_file = || {
        let target = proc::descriptor_target(process, arguments[0] as i32)?;
        io::Result::Ok(target.is_some_and(|target| target.is_absolute()))
    };
    let (position, flag) = match registers.call().number {
        libc::SYS_openat => (2, libc::O_DIRECT),
        legacy::OPEN => (1, libc::O_DIRECT),
        libc::SYS_pwritev2 if arguments[5] & libc::RWF_NOWAIT as u64 != 0 && is_file()? => {
            (5, libc::RWF_NOWAIT)
        }
        _ => return Ok(None),
    };
    arguments[position] &= !(flag as u64);
    registers.set_arguments(&arguments);
    Ok(Some(registers))
}

/// Drops `RWF_NOWAIT` from the requests of io_submit(2). Returns whether one of them is a sync.
pub(super) fn prepare_requests(tracee: Tracee, call: &SystemCall) -> bool {
    let [_context, count, list, ..] = call.arguments;
    let mut has_sync = false;
    for request in (0..count).map_while(|nth| tracee.read_u64(list.wrapping_add(8 * nth)).ok()) {
        let field = |offset| tracee.read_u64(request.wrapping_add(offset));
        // The kernel reports a bad address.
        let (Ok(flags), Ok(operation)) = (field(FLAGS_AT), field(OPERATION_AT)) else { break };
        has_sync |= SYNCS.contains(&(operation as u16));
        if flags as i32 & libc::RWF_NOWAIT != 0 {
            let _ = tracee.write(request + FLAGS_AT, &(flags as i32 & !libc::RWF_NOWAIT).to_ne_bytes());
        }
    }
    has_sync
}
