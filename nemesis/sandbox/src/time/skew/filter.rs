//! The seccomp filter of a process whose waits are traced. The filter stops a thread only when the thread
//! begins a wait with a timeout, sets a timer, or makes a call that a stepped run needs.
//!
//! ```text
//! call of a 32-bit program         → allow
//! system call is in waits::TRACED  → trace if it always has a timeout, if its pointer argument ≠ 0,
//!                                    or if its signed argument > 0; else allow
//! futex                            → trace if it is a wait with a timeout, else allow
//! ```
//! The filter does not stop waits without a timeout, because these waits do not depend on a clock. The filter
//! is installed before the program starts and cannot be removed. So the waits of a process are traced either
//! from the start or never.

use std::io;

use nix::errno::Errno;

use super::{arch, waits};

/// When the filter traces or skips a system call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Timed {
    Always,
    /// The system call has a timeout if the argument with this index is not a null pointer.
    IfPointer(u32),
    /// The system call has a timeout if the argument with this index, an `int`, is greater than zero.
    IfPositive(u32),
    /// The system call is traced if the argument with this index has this value.
    IfEqual(u32, i32),
    /// The same, with several values.
    IfAny(u32, &'static [i32]),
    /// The system call is traced if the argument with this index has this flag.
    IfFlag(u32, i32),
    /// `clock_gettime` is traced unless it reads a clock of CPU time, or has the [`HOOK_MARK`].
    IfNodeClock,
    /// The system call is not traced, and returns 0 without any effect.
    Skipped,
    /// The same for `fcntl`, but only if it sets the status flags of a file, and this flag is among them.
    SkippedIfSets(i32),
}

/// The sixth argument with which the hook of aarch64 reads the clock of the machine. One `mov` can load it.
pub(super) const HOOK_MARK: u32 = 0x686b_0000;

/// This machine, with the flags for 64 bits and little endian (`linux/audit.h`).
const OWN_ARCHITECTURE: u32 = 0xc000_0000 | arch::ELF_MACHINE as u32;
const TRACE: u32 = libc::SECCOMP_RET_TRACE;
const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;

const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const AND: u16 = (libc::BPF_ALU | libc::BPF_AND | libc::BPF_K) as u16;
const IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const IF_GREATER: u16 = (libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

/// The offsets of the fields in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const fn argument_low(nth: u32) -> u32 {
    16 + 8 * nth
}
const fn argument_high(nth: u32) -> u32 {
    argument_low(nth) + 4
}

fn op(code: u16, k: u32) -> libc::sock_filter {
    libc::sock_filter { code, jt: 0, jf: 0, k }
}

/// Returns a jump instruction that skips `then` instructions if the condition holds, and `otherwise`
/// instructions if not.
fn jump(code: u16, k: u32, then: u8, otherwise: u8) -> libc::sock_filter {
    libc::sock_filter { code, jt: then, jf: otherwise, k }
}

/// Assembles the filter as a BPF program. It also stops the `further` calls, whose conditions take
/// precedence.
pub(crate) fn program(further: &[(i64, Timed)]) -> Vec<libc::sock_filter> {
    let mut program = vec![
        op(LOAD, ARCHITECTURE),
        jump(IF_EQUAL, OWN_ARCHITECTURE, 1, 0),
        op(RETURN, ALLOW),
        op(LOAD, NUMBER),
    ];

    for &(number, timed) in further.iter().chain(waits::TRACED) {
        // A call that this architecture lacks has a negative number.
        let Ok(number) = u32::try_from(number) else { continue };

        // If the system call is `number`, the filter program runs this block, which decides whether the
        // system call is traced. Otherwise the program skips the block and compares the next number.
        let block = match timed {
            Timed::Always => vec![op(RETURN, TRACE)],
            Timed::Skipped => vec![op(RETURN, libc::SECCOMP_RET_ERRNO)],
            Timed::SkippedIfSets(flag) => vec![
                op(LOAD, argument_low(1)),
                jump(IF_EQUAL, libc::F_SETFL.cast_unsigned(), 0, 4),
                op(LOAD, argument_low(2)),
                op(AND, flag.cast_unsigned()),
                jump(IF_EQUAL, 0, 1, 0),
                op(RETURN, libc::SECCOMP_RET_ERRNO),
                op(RETURN, ALLOW),
            ],
            Timed::IfPointer(nth) => if_pointer(nth),
            Timed::IfEqual(nth, value) => vec![
                op(LOAD, argument_low(nth)),
                jump(IF_EQUAL, value.cast_unsigned(), 0, 1),
                op(RETURN, TRACE),
                op(RETURN, ALLOW),
            ],
            Timed::IfAny(nth, values) => {
                let mut block = vec![op(LOAD, argument_low(nth))];
                for value in values {
                    block.extend([jump(IF_EQUAL, value.cast_unsigned(), 0, 1), op(RETURN, TRACE)]);
                }
                block.push(op(RETURN, ALLOW));
                block
            }
            Timed::IfFlag(nth, flag) => vec![
                op(LOAD, argument_low(nth)),
                op(AND, flag.cast_unsigned()),
                jump(IF_EQUAL, 0, 1, 0),
                op(RETURN, TRACE),
                op(RETURN, ALLOW),
            ],
            Timed::IfNodeClock => vec![
                op(LOAD, argument_low(5)),
                jump(IF_EQUAL, HOOK_MARK, 5, 0),
                op(LOAD, argument_low(0)),
                jump(IF_GREATER, libc::CLOCK_TAI.cast_unsigned(), 3, 0),
                jump(IF_EQUAL, libc::CLOCK_PROCESS_CPUTIME_ID.cast_unsigned(), 2, 0),
                jump(IF_EQUAL, libc::CLOCK_THREAD_CPUTIME_ID.cast_unsigned(), 1, 0),
                op(RETURN, TRACE),
                op(RETURN, ALLOW),
            ],
            Timed::IfPositive(nth) => vec![
                op(LOAD, argument_low(nth)),
                jump(IF_EQUAL, 0, 2, 0),
                jump(IF_GREATER, i32::MAX as u32, 1, 0),
                op(RETURN, TRACE),
                op(RETURN, ALLOW),
            ],
        };

        program.push(jump(IF_EQUAL, number, 0, block.len() as u8));
        program.extend(block);
    }

    // A `futex` call is traced only if its command is a wait and has a timeout.
    let with_timeout = if_pointer(3);
    let futex = u32::try_from(libc::SYS_futex).expect("system calls have small numbers");
    program.push(jump(IF_EQUAL, futex, 0, (2 + waits::FUTEX_WAITS.len() + with_timeout.len()) as u8));
    program.extend([op(LOAD, argument_low(1)), op(AND, waits::FUTEX_COMMAND_MASK)]);
    for (nth, command) in waits::FUTEX_WAITS.into_iter().enumerate() {
        // If the command is not one of `FUTEX_WAITS`, the filter program jumps to the final `ALLOW`.
        let remaining = (waits::FUTEX_WAITS.len() - 1 - nth) as u8;
        let otherwise = if remaining == 0 { with_timeout.len() as u8 } else { 0 };
        program.push(jump(IF_EQUAL, command, remaining, otherwise));
    }
    program.extend(with_timeout);

    program.push(op(RETURN, ALLOW));
    program
}

fn if_pointer(nth: u32) -> Vec<libc::sock_filter> {
    vec![
        op(LOAD, argument_low(nth)),
        jump(IF_EQUAL, 0, 0, 2),
        op(LOAD, argument_high(nth)),
        jump(IF_EQUAL, 0, 1, 0),
        op(RETURN, TRACE),
        op(RETURN, ALLOW),
    ]
}

/// Installs the filter for this process and for every program that it executes. This function is called
/// between fork and exec, so it must not allocate memory.
pub(crate) fn install(program: &mut [libc::sock_filter]) -> io::Result<()> {
    let length = program.len() as libc::c_ushort;
    let program = libc::sock_fprog { len: length, filter: program.as_mut_ptr() };
    nix::sys::prctl::set_no_new_privs()?;
    // SAFETY: the filter program exists until the call has returned, and the call changes only this process.
    Errno::result(unsafe {
        libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program, 0, 0)
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Interprets the filter program like the kernel. Returns whether the system call is traced.
    fn run(number: i64, arguments: [u64; 6]) -> bool {
        let mut data = [0; 64];
        data[0..4].copy_from_slice(&(number as u32).to_le_bytes());
        data[4..8].copy_from_slice(&OWN_ARCHITECTURE.to_le_bytes());
        for (nth, argument) in arguments.iter().enumerate() {
            data[16 + 8 * nth..24 + 8 * nth].copy_from_slice(&argument.to_le_bytes());
        }
        let program = program(&[]);
        let mut at = 0;
        let mut value = 0;
        loop {
            let op = program[at];
            at += 1;
            let jumped = |holds: bool| usize::from(if holds { op.jt } else { op.jf });
            match op.code {
                LOAD => {
                    let from = op.k as usize;
                    value = u32::from_le_bytes(data[from..from + 4].try_into().expect("four bytes"));
                }
                AND => value &= op.k,
                IF_EQUAL => at += jumped(value == op.k),
                IF_GREATER => at += jumped(value > op.k),
                RETURN => return op.k == TRACE,
                other => panic!("the filter does not use the operation {other}"),
            }
        }
    }

    #[test]
    fn only_waits_with_a_timeout_are_traced() {
        const SOME: u64 = 0x7fff_0000_0000;
        const NEVER: u64 = u32::MAX as u64;
        assert!(run(libc::SYS_nanosleep, [SOME, 0, 0, 0, 0, 0]));
        assert!(run(libc::SYS_epoll_pwait, [3, SOME, 8, 250, 0, 0]));
        assert!(!run(libc::SYS_epoll_pwait, [3, SOME, 8, 0, 0, 0]));
        assert!(!run(libc::SYS_epoll_pwait, [3, SOME, 8, NEVER, 0, 0]));
        assert!(run(libc::SYS_ppoll, [SOME, 1, SOME, 0, 0, 0]));
        assert!(!run(libc::SYS_ppoll, [SOME, 1, 0, 0, 0, 0]));
        assert!(!run(libc::SYS_read, [SOME, 1, SOME, SOME, SOME, SOME]));
        assert!(!run(libc::SYS_write, [1, SOME, 3, 0, 0, 0]));
    }

    #[test]
    fn only_futex_waits_with_a_timeout_are_traced() {
        const TIMEOUT: u64 = 0x7fff_0000_0000;
        const PRIVATE: u64 = 128;
        const REALTIME: u64 = 256;
        for command in [0, 9, 11] {
            assert!(run(libc::SYS_futex, [1, command | PRIVATE, 0, TIMEOUT, 0, 0]), "{command}");
            assert!(!run(libc::SYS_futex, [1, command | PRIVATE, 0, 0, 0, 0]), "{command}");
        }
        assert!(run(libc::SYS_futex, [1, 9 | PRIVATE | REALTIME, 0, 0x10, 0, 0]));
        assert!(!run(libc::SYS_futex, [1, 1 | PRIVATE, i32::MAX as u64, TIMEOUT, 0, 0]), "a wake-up");
    }
}
