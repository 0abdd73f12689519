//! Makes `sync` and `syncfs` reach a faulty disk. The kernel does not pass these calls to a FUSE server, so a seccomp filter
//! hands them to a thread of the harness (seccomp_unotify(2)).

use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::probe;

nix::ioctl_readwrite!(receive_call, b'!', 0, libc::seccomp_notif);
nix::ioctl_readwrite!(send_result, b'!', 1, libc::seccomp_notif_resp);

/// Installs the filter for the current thread and for all processes that it starts. Returns the descriptor for [`serve`].
pub(crate) fn intercept() -> io::Result<OwnedFd> {
    let op = |code: u32, k: u32, jt: u8| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let mut program = [
        op(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        op(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_sync as u32, 2),
        op(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_syncfs as u32, 1),
        op(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        op(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    let install = |flags: libc::c_ulong| {
        // SAFETY: the program outlives the call.
        Errno::result(unsafe {
            libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
        })
    };
    // Signals do not interrupt a real sync. The flag for this exists since Linux 5.19.
    let listener =
        install(flags | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV).or_else(|_| install(flags))?;
    // SAFETY: the call has returned a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as i32) })
}

/// Performs the intercepted calls on the disk at `root`, until no thread or process has the filter.
pub(crate) fn serve(listener: OwnedFd, root: PathBuf) {
    let shared = Arc::new((listener, root));
    loop {
        let mut ready = [PollFd::new(shared.0.as_fd(), PollFlags::POLLIN)];
        if poll(&mut ready, PollTimeout::NONE).is_err() {
            continue;
        }
        if ready[0].all() != Some(true) {
            return;
        }
        // SAFETY: the structure consists of numbers, and the kernel requires that they are zero.
        let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: the kernel fills this structure. The call fails if the caller has ended meanwhile.
        if unsafe { receive_call(shared.0.as_raw_fd(), &raw mut call) }.is_ok() {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || perform(&shared.0, &shared.1, &call));
        }
    }
}

fn perform(listener: &OwnedFd, root: &Path, call: &libc::seccomp_notif) {
    let mut result = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: 0 };
    let is_syncfs = libc::c_long::from(call.data.nr) == libc::SYS_syncfs;
    let file = || std::fs::read_link(format!("/proc/{}/fd/{}", call.pid, call.data.args[0] as i32));
    // Without its own `/proc`, the sandbox cannot tell the file. Otherwise, the descriptor is invalid.
    let is_own_proc = || {
        std::fs::read_link("/proc/self").is_ok_and(|pid| pid == Path::new(&std::process::id().to_string()))
    };
    if is_syncfs && file().map_or(is_own_proc(), |file| !file.starts_with(root)) {
        result.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
    } else if let (Err(error), true) = (probe::sync_all(root), is_syncfs) {
        result.error = -error.raw_os_error().unwrap_or(libc::EIO);
    }
    // SAFETY: the kernel reads this structure. The call fails only if the caller no longer waits.
    let _ = unsafe { send_result(listener.as_raw_fd(), &raw mut result) };
}
