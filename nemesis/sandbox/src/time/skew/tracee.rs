//! Accesses a traced process while the process is stopped: reads and writes its memory and registers, and
//! makes it execute system calls.
//!
//! To make a process execute a system call, the harness sets the instruction pointer of the process to a
//! system call instruction in the vDSO. The process then executes only this instruction. The code of the
//! process is not modified. If signals arrive during the system call, the harness sends them again
//! afterwards.

use std::io::{self, IoSlice, IoSliceMut};

use nix::errno::Errno;
use nix::sys::ptrace;
use nix::sys::signal::Signal;
use nix::sys::uio::{RemoteIoVec, process_vm_readv, process_vm_writev};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use super::arch::Registers;

/// A stopped thread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tracee(pub(crate) Pid);

impl Tracee {
    pub(crate) fn read(self, address: u64, bytes: &mut [u8]) -> io::Result<()> {
        let remote = RemoteIoVec { base: address as usize, len: bytes.len() };
        complete(process_vm_readv(self.0, &mut [IoSliceMut::new(bytes)], &[remote])?, remote.len)
    }

    /// Writes to memory that the process itself can write.
    pub(crate) fn write(self, address: u64, bytes: &[u8]) -> io::Result<()> {
        let remote = RemoteIoVec { base: address as usize, len: bytes.len() };
        complete(process_vm_writev(self.0, &[IoSlice::new(bytes)], &[remote])?, remote.len)
    }

    /// Writes to memory that the process cannot write, such as code. The address need not be aligned, but the
    /// last word must be mapped whole.
    pub(crate) fn patch(self, address: u64, bytes: &[u8]) -> io::Result<()> {
        for (part, at) in bytes.chunks(8).zip((address..).step_by(8)) {
            let mut word = self.read_u64(at)?.to_le_bytes();
            word[..part.len()].copy_from_slice(part);
            ptrace::write(self.0, at as ptrace::AddressType, i64::from_le_bytes(word))?;
        }
        Ok(())
    }

    pub(crate) fn read_u64(self, address: u64) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.read(address, &mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    pub(crate) fn registers(self) -> io::Result<Registers> {
        Ok(Registers(ptrace::getregs(self.0)?))
    }

    pub(crate) fn set_registers(self, registers: Registers) -> io::Result<()> {
        Ok(ptrace::setregs(self.0, registers.0)?)
    }

    /// Makes the kernel skip the system call at which seccomp has stopped the thread: see `SECCOMP_RET_TRACE`
    /// in seccomp(2). The thread gets these registers, with `result` as the result of the call.
    pub(crate) fn skip_call(self, mut registers: Registers, result: i64) -> io::Result<()> {
        registers.replace_call(self.0, -1)?;
        registers.set_result(result);
        self.set_registers(registers)
    }

    /// Drops the error of an access to this thread if the thread was killed meanwhile. Its exit is then a
    /// later event. A kill can surface as almost any error, but it is the only way out of a ptrace stop.
    pub(crate) fn unless_killed(self, result: io::Result<()>) -> io::Result<()> {
        match result {
            Err(_) if self.registers().is_err_and(|error| has_ended(&error)) => Ok(()),
            result => result,
        }
    }

    pub(crate) fn is_64_bit(self) -> io::Result<bool> {
        let mut bytes = [0_u8; size_of::<Registers>()];
        let mut buffer = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
        // SAFETY: the kernel writes at most `iov_len` bytes, and then stores their number there.
        Errno::result(unsafe {
            libc::ptrace(libc::PTRACE_GETREGSET, self.0.as_raw(), libc::NT_PRSTATUS as usize, &raw mut buffer)
        })?;
        // The registers of a 32-bit program take less room.
        Ok(buffer.iov_len == bytes.len())
    }

    /// Makes the process execute a system call. `instruction` is the address of a system call instruction in
    /// the process.
    pub(crate) fn system_call(self, instruction: u64, number: i64, arguments: [u64; 6]) -> io::Result<u64> {
        let before = self.registers()?;
        let mut registers = before;
        registers.prepare_call(instruction, number, &arguments);
        self.set_registers(registers)?;

        // Execute the one instruction, and hold back the signals that arrive in the meantime.
        let mut signals = Vec::new();
        loop {
            ptrace::step(self.0, None)?;
            match self.wait()? {
                WaitStatus::Stopped(_, Signal::SIGTRAP) => break,
                WaitStatus::Stopped(_, signal) => signals.push(signal),
                WaitStatus::PtraceEvent(..) => {}
                ended => {
                    return Err(io::Error::other(format!(
                        "the process ended during a system call: {ended:?}"
                    )));
                }
            }
        }

        // Restore the registers, and resend the signals that were held back.
        let result = self.registers()?.result();
        self.set_registers(before)?;
        for signal in signals {
            // SAFETY: the call takes only integers. `tkill` fails only if the process was killed in the
            // meantime.
            unsafe { libc::syscall(libc::SYS_tkill, self.0.as_raw(), signal as i32) };
        }

        match i32::try_from(result) {
            Ok(error @ -4095..=-1) => Err(io::Error::from_raw_os_error(-error)),
            _ => Ok(result.cast_unsigned()),
        }
    }

    /// Waits for the next stop of the process.
    pub(crate) fn wait(self) -> io::Result<WaitStatus> {
        loop {
            match waitpid(self.0, Some(WaitPidFlag::__WALL)) {
                Err(Errno::EINTR) => {}
                status => return Ok(status?),
            }
        }
    }
}

/// Whether ptrace or a file in `/proc` reports that there is no such thread.
pub(crate) fn has_ended(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ESRCH | libc::ENOENT))
}

/// Ignores that a thread has ended before a request could reach it.
pub(crate) fn unless_ended(result: nix::Result<()>) -> io::Result<()> {
    match result {
        Err(Errno::ESRCH) => Ok(()),
        result => Ok(result?),
    }
}

fn complete(done: usize, wanted: usize) -> io::Result<()> {
    if done == wanted {
        return Ok(());
    }
    Err(io::Error::other(format!("only {done} of {wanted} bytes of the process's memory are mapped")))
}
