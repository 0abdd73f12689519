//! Decodes the arguments of a traced system call, and reads and encodes the times to which they point.
//!
//! A [`SystemCall`] has the arguments in the order of the manual page. So its users name them in a slice
//! pattern, such as `[clock, flags, ..]`, and need not know the registers.

use super::arch::Registers;
use super::tracee::Tracee;

pub(crate) const SECOND_NS: i64 = 1_000_000_000;

/// The first five arguments of a system call. The tracer hardly ever needs the sixth.
pub(crate) type Arguments = [u64; 5];

/// The system call at which a thread is stopped. A call that the kernel restarts is equal to the interrupted
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SystemCall {
    /// One of `libc::SYS_*`.
    pub(crate) number: i64,
    pub(crate) arguments: Arguments,
    pub(crate) return_address: u64,
    pub(super) stack_pointer: u64,
}

impl SystemCall {
    /// Returns the registers with the arguments of this call.
    pub(crate) fn with_arguments(&self, mut registers: Registers) -> Registers {
        registers.set_arguments(&self.arguments);
        registers
    }

    /// Returns the address of 128 unused bytes for new arguments. They lie below the red zone of x86-64,
    /// which is the 128 bytes below the stack pointer that the program may use.
    pub(crate) fn scratch(&self) -> u64 {
        (self.stack_pointer - 256) & !15
    }
}

fn read_pair(tracee: Tracee, address: u64) -> Option<[i64; 2]> {
    let mut bytes = [0; 16];
    tracee.read(address, &mut bytes).ok()?;
    let word = |at: usize| i64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    Some([word(0), word(8)])
}

/// Reads a `timespec` and returns its value in nanoseconds, or `None` if the kernel would reject the
/// `timespec`.
pub(crate) fn read_timespec(tracee: Tracee, address: u64) -> Option<i64> {
    let [seconds, ns] = read_pair(tracee, address)?;
    if ns >= SECOND_NS { None } else { in_ns(seconds, ns) }
}

pub(crate) fn read_timeval(tracee: Tracee, address: u64) -> Option<i64> {
    let [seconds, microseconds] = read_pair(tracee, address)?;
    in_ns(seconds, microseconds.saturating_mul(1_000))
}

/// Like [`read_timeval`], for a call that refuses a million microseconds or more.
pub(crate) fn read_normal_timeval(tracee: Tracee, address: u64) -> Option<i64> {
    let [_, microseconds] = read_pair(tracee, address)?;
    read_timeval(tracee, address).filter(|_| microseconds < 1_000_000)
}

fn in_ns(seconds: i64, ns: i64) -> Option<i64> {
    (seconds >= 0 && ns >= 0).then(|| seconds.saturating_mul(SECOND_NS).saturating_add(ns))
}

pub(crate) fn timespec(ns: i64) -> [u8; 16] {
    pair(ns / SECOND_NS, ns % SECOND_NS)
}

/// Rounds up, because a wait must not end early.
pub(crate) fn timeval(ns: i64) -> [u8; 16] {
    let microseconds = ns.saturating_add(999) / 1_000;
    pair(microseconds / 1_000_000, microseconds % 1_000_000)
}

fn pair(first: i64, second: i64) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&first.to_le_bytes());
    bytes[8..].copy_from_slice(&second.to_le_bytes());
    bytes
}
