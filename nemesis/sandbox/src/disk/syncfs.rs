//! Makes `sync` and `syncfs` reach a faulty disk. The kernel does not pass these calls to a FUSE server, so a
//! seccomp filter hands them to a thread of the harness.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::probe;
use crate::os::seccomp::{CallAnswer, CallListener, Intercepted, SystemCall};

/// Installs the filter for the current thread and for all processes that it starts.
pub(crate) fn intercept() -> io::Result<CallListener> {
    CallListener::install(&[libc::SYS_sync, libc::SYS_syncfs].map(Intercepted::Always))
}

/// Performs the intercepted calls on the disk at `root`, until no thread or process has the filter.
pub(crate) fn serve(listener: CallListener, root: PathBuf) {
    let shared = Arc::new((listener, root));
    while let Some(call) = shared.0.next() {
        let shared = Arc::clone(&shared);
        std::thread::spawn(move || shared.0.answer(&call, perform(&shared.1, &call)));
    }
}

fn perform(root: &Path, call: &SystemCall) -> io::Result<CallAnswer> {
    let is_syncfs = call.number == libc::SYS_syncfs;
    // Without its own `/proc`, the sandbox cannot tell the file. With it, an error means that the descriptor
    // is invalid.
    let is_own_proc = || {
        std::fs::read_link("/proc/self").is_ok_and(|pid| pid == Path::new(&std::process::id().to_string()))
    };
    if is_syncfs && call.file().map_or(is_own_proc(), |file| !file.starts_with(root)) {
        return Ok(CallAnswer::Continue);
    }
    // A child process syncs, because the harness must not access its own mount.
    match probe::sync_all(root) {
        Err(error) if is_syncfs => Err(error),
        _ => Ok(CallAnswer::Return(0)),
    }
}
