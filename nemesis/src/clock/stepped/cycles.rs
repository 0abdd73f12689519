//! Lets the CPU's cycle counter show the stepped time.
//!
//! Programs read that counter with the instructions `rdtsc` and `rdtscp`, and Go, for one, has seeded its random
//! numbers from it. The kernel can make these instructions raise SIGSEGV: see PR_SET_TSC(2const). The stepper
//! sees the signal first, performs the instruction, and discards the signal.

use std::io;

use crate::clock::node::tracee::Tracee;

/// The counter runs at 2 GHz.
pub(super) const CYCLES_PER_NS: i64 = 2;

/// Makes this process and its descendants stop whenever they read the counter.
pub(super) fn trap_readings() {
    // SAFETY: the call takes only integers. It cannot fail on x86-64.
    unsafe { libc::prctl(libc::PR_SET_TSC, libc::PR_TSC_SIGSEGV) };
}

/// If a thread has got SIGSEGV for reading the counter, gives it this value, and returns `true`.
#[cfg(target_arch = "x86_64")]
pub(super) fn emulate(tracee: Tracee, cycles: u64) -> io::Result<bool> {
    let mut registers = tracee.registers()?;
    let libc::user_regs_struct { rip, rax, rcx, rdx, .. } = &mut registers.0;
    let mut code = [0; 3];
    // A real fault may have left the instruction pointer anywhere. The bytes then stay zero.
    let _ = tracee.read(*rip, &mut code);
    match code {
        [0x0f, 0x31, _] => *rip += 2,
        // `rdtscp` also returns the number of the CPU.
        [0x0f, 0x01, 0xf9] => (*rip, *rcx) = (*rip + 3, 0),
        _ => return Ok(false),
    }
    (*rax, *rdx) = (cycles & 0xffff_ffff, cycles >> 32);
    tracee.set_registers(registers).map(|()| true)
}

/// Other architectures have no stepped runs.
#[cfg(not(target_arch = "x86_64"))]
pub(super) fn emulate(_tracee: Tracee, _cycles: u64) -> io::Result<bool> {
    Ok(false)
}
