//! Hands system calls of other processes to a thread of the harness (seccomp_unotify(2)). This needs no
//! privileges.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::path::PathBuf;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use procfs_core::process::Status;

nix::ioctl_readwrite!(receive_call, b'!', 0, libc::seccomp_notif);
nix::ioctl_readwrite!(send_result, b'!', 1, libc::seccomp_notif_resp);
nix::ioctl_write_ptr!(check_call, b'!', 2, u64);
nix::ioctl_write_ptr!(add_descriptor, b'!', 3, libc::seccomp_notif_addfd);

/// The bit of `seccomp_data.arch` that all 64-bit calling conventions have (`linux/audit.h`).
const AUDIT_ARCH_64BIT: u32 = 0x8000_0000;

/// A system call that a filter intercepts.
#[derive(Clone, Copy)]
pub(crate) enum Intercepted {
    Always(libc::c_long),
    /// Only if the argument with this index, an `int`, is not 0.
    IfSet(libc::c_long, u32),
}

/// Receives the calls that a filter has intercepted.
pub(crate) struct CallListener(OwnedFd);

/// A call whose thread waits for the answer.
#[derive(Clone, Copy)]
pub(crate) struct SystemCall {
    id: u64,
    thread: u32,
    pub(crate) number: libc::c_long,
    pub(crate) arguments: [u64; 6],
}

/// The answer to a call that does not fail.
pub(crate) enum CallAnswer {
    /// The kernel performs the call.
    Continue,
    Return(i64),
}

impl CallListener {
    /// Installs a filter for the current thread and for all processes that it starts. A thread can have only
    /// one listener.
    pub(crate) fn install(calls: &[Intercepted]) -> io::Result<Self> {
        let op = |code: u32, k: u32, jt, jf| libc::sock_filter { code: code as u16, jt, jf, k };
        // The offsets are those of `struct seccomp_data`.
        let load = |offset| op(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0);
        let if_equal = |value, then, otherwise| op(libc::BPF_JMP | libc::BPF_JEQ, value, then, otherwise);
        let notify = op(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0, 0);
        let allow = op(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0);

        // A 32-bit program numbers its calls differently: its `pipe` would be taken for `connect`. So it is
        // not intercepted.
        let if_64_bit = op(libc::BPF_JMP | libc::BPF_JSET, AUDIT_ARCH_64BIT, 1, 0);
        let mut program = vec![load(4), if_64_bit, allow, load(0)];
        for call in calls {
            match *call {
                Intercepted::Always(number) => program.extend([if_equal(number as u32, 0, 1), notify]),
                Intercepted::IfSet(number, nth) => {
                    program.extend([
                        if_equal(number as u32, 0, 4),
                        load(16 + 8 * nth),
                        if_equal(0, 1, 0),
                        notify,
                        allow,
                    ]);
                }
            }
        }
        program.push(allow);

        let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        let install = |flags: libc::c_ulong| {
            // SAFETY: the program outlives the call.
            Errno::result(unsafe {
                libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
            })
        };

        // A signal should not interrupt a call that is being performed. The flag for this exists since Linux
        // 5.19.
        let listener =
            install(flags | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV).or_else(|_| install(flags))?;
        // SAFETY: the call has returned a new descriptor.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(listener as i32) }))
    }

    /// Waits for the next call. Returns `None` when no thread has the filter any more.
    pub(crate) fn next(&self) -> Option<SystemCall> {
        loop {
            let mut ready = [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)];
            if poll(&mut ready, PollTimeout::NONE).is_err() {
                continue;
            }
            if ready[0].revents()?.contains(PollFlags::POLLHUP) {
                return None;
            }
            // SAFETY: the structure consists of numbers, and the kernel requires that they are zero.
            let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
            // SAFETY: the kernel fills this structure. The call fails if the caller has ended meanwhile.
            if unsafe { receive_call(self.0.as_raw_fd(), &raw mut call) }.is_ok() {
                return Some(SystemCall {
                    id: call.id,
                    thread: call.pid,
                    number: call.data.nr.into(),
                    arguments: call.data.args,
                });
            }
        }
    }

    pub(crate) fn answer(&self, call: &SystemCall, answer: io::Result<CallAnswer>) {
        let mut result = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: 0 };
        match answer {
            Ok(CallAnswer::Continue) => result.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
            Ok(CallAnswer::Return(value)) => result.val = value,
            Err(error) => result.error = -error.raw_os_error().unwrap_or(libc::EIO),
        }
        // SAFETY: the kernel reads this structure. The call fails only if the caller no longer waits.
        let _ = unsafe { send_result(self.0.as_raw_fd(), &raw mut result) };
    }

    /// Gives the caller a copy of a descriptor, and returns its number there. `flags` is 0 or `O_CLOEXEC`.
    pub(crate) fn give(&self, call: &SystemCall, file: BorrowedFd<'_>, flags: i32) -> io::Result<i32> {
        let request = libc::seccomp_notif_addfd {
            id: call.id,
            flags: 0,
            srcfd: file.as_raw_fd() as u32,
            newfd: 0,
            newfd_flags: flags as u32,
        };
        loop {
            // SAFETY: the kernel only reads this structure.
            match unsafe { add_descriptor(self.0.as_raw_fd(), &raw const request) } {
                Err(Errno::EINTR) => {}
                result => return Ok(result?),
            }
        }
    }

    /// Opens the memory of the caller.
    pub(crate) fn memory(&self, call: &SystemCall) -> io::Result<File> {
        let memory = File::options().read(true).write(true).open(format!("/proc/{}/mem", call.thread))?;
        // If the caller still waits, no other process has taken its pid.
        // SAFETY: the kernel only reads the number.
        unsafe { check_call(self.0.as_raw_fd(), &raw const call.id) }?;
        Ok(memory)
    }
}

impl SystemCall {
    /// The link in `/proc` to a descriptor of the caller's process. It outlasts the calling thread.
    pub(crate) fn descriptor(&self, number: i32) -> PathBuf {
        let status = super::proc::parse::<Status>(format!("/proc/{}/status", self.thread));
        let process = status.ok().flatten().map(|status| status.tgid.cast_unsigned());
        format!("/proc/{}/fd/{number}", process.unwrap_or(self.thread)).into()
    }

    /// The link in `/proc` to the working directory of the caller.
    pub(crate) fn directory(&self) -> PathBuf {
        format!("/proc/{}/cwd", self.thread).into()
    }

    /// The file in the first argument: a path, or a name such as `socket:[4711]`.
    pub(crate) fn file(&self) -> io::Result<PathBuf> {
        fs::read_link(format!("/proc/{}/fd/{}", self.thread, self.arguments[0] as i32))
    }
}
