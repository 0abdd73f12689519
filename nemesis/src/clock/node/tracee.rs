//! Accesses a traced process while the process is stopped: reads and writes its memory and registers, and makes it
//! execute system calls.
//!
//! To make a process execute a system call, the harness sets the instruction pointer of the process to a `syscall`
//! instruction in the vDSO. The process then executes only this instruction. The code of the process is not modified.
//! If signals arrive during the system call, the harness sends them again afterwards.

use std::io::{self, IoSlice, IoSliceMut};

use nix::errno::Errno;
use nix::sys::ptrace;
use nix::sys::signal::Signal;
use nix::sys::uio::{RemoteIoVec, process_vm_readv, process_vm_writev};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// The value of the code segment register in 64-bit processes.
const CODE_SEGMENT_64: u64 = 0x33;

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

    pub(crate) fn read_u64(self, address: u64) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.read(address, &mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    pub(crate) fn registers(self) -> io::Result<libc::user_regs_struct> {
        Ok(ptrace::getregs(self.0)?)
    }

    pub(crate) fn set_registers(self, registers: libc::user_regs_struct) -> io::Result<()> {
        Ok(ptrace::setregs(self.0, registers)?)
    }

    pub(crate) fn is_64_bit(self) -> io::Result<bool> {
        Ok(self.registers()?.cs == CODE_SEGMENT_64)
    }

    /// Makes the process execute a system call. `instruction` is the address of a `syscall` instruction in the process.
    pub(crate) fn system_call(self, instruction: u64, number: i64, arguments: [u64; 6]) -> io::Result<u64> {
        let before = self.registers()?;
        let mut registers = before;
        registers.rip = instruction;
        registers.rax = number as u64;
        // The process may be stopped in another system call. The value `u64::MAX` prevents the kernel from restarting
        // that system call now.
        registers.orig_rax = u64::MAX;
        [registers.rdi, registers.rsi, registers.rdx, registers.r10, registers.r8, registers.r9] = arguments;
        self.set_registers(registers)?;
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
        let result = self.registers()?.rax;
        self.set_registers(before)?;
        for signal in signals {
            // SAFETY: the call takes only integers. `tkill` fails only if the process was killed in the meantime.
            unsafe { libc::syscall(libc::SYS_tkill, self.0.as_raw(), signal as i32) };
        }
        match i32::try_from(result.cast_signed()) {
            Ok(error @ -4095..=-1) => Err(io::Error::from_raw_os_error(-error)),
            _ => Ok(result),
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

fn complete(done: usize, wanted: usize) -> io::Result<()> {
    if done == wanted {
        return Ok(());
    }
    Err(io::Error::other(format!("only {done} of {wanted} bytes of the process's memory are mapped")))
}
