//! Reads and encodes the times in the arguments of system calls.

use super::tracee::Tracee;

pub(super) type Registers = libc::user_regs_struct;

pub(super) const SECOND_NS: i64 = 1_000_000_000;

/// Returns the address of 128 unused bytes for new arguments. The program may use the 128 bytes below its stack pointer.
pub(super) fn scratch(registers: &Registers) -> u64 {
    (registers.rsp - 256) & !15
}

fn read_pair(tracee: Tracee, address: u64) -> Option<[i64; 2]> {
    let mut bytes = [0; 16];
    tracee.read(address, &mut bytes).ok()?;
    let word = |at: usize| i64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    Some([word(0), word(8)])
}

/// Reads a `timespec` and returns its value in nanoseconds, or `None` if the kernel would reject the `timespec`.
pub(super) fn read_timespec(tracee: Tracee, address: u64) -> Option<i64> {
    let [seconds, ns] = read_pair(tracee, address)?;
    if ns >= SECOND_NS { None } else { in_ns(seconds, ns) }
}

pub(super) fn read_timeval(tracee: Tracee, address: u64) -> Option<i64> {
    let [seconds, microseconds] = read_pair(tracee, address)?;
    in_ns(seconds, microseconds.saturating_mul(1_000))
}

fn in_ns(seconds: i64, ns: i64) -> Option<i64> {
    (seconds >= 0 && ns >= 0).then(|| seconds.saturating_mul(SECOND_NS).saturating_add(ns))
}

pub(super) fn timespec(ns: i64) -> [u8; 16] {
    pair(ns / SECOND_NS, ns % SECOND_NS)
}

/// Rounds up, because a wait must not end early.
pub(super) fn timeval(ns: i64) -> [u8; 16] {
    let microseconds = ns.saturating_add(999) / 1_000;
    pair(microseconds / 1_000_000, microseconds % 1_000_000)
}

fn pair(first: i64, second: i64) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&first.to_le_bytes());
    bytes[8..].copy_from_slice(&second.to_le_bytes());
    bytes
}
