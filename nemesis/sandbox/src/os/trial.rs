//! Runs the tests that determine whether this machine supports a kind of fault, and defines their errors.

use std::fs;
use std::io::{self, PipeReader, Read, Write};
use std::os::fd::AsFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, fork};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The advice for the user if the harness has detected a defect in itself.
pub const DEFECT_HELP: &str =
    "this is a bug in harness, and says nothing about the system under test; please report it";

/// Why the machine does not support a kind of fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct MissingCapability {
    /// What failed.
    pub reason: String,
    /// How the user can solve the problem.
    pub help: String,
}

impl MissingCapability {
    /// `reason` says what the machine has refused, and `help` what the user can do.
    pub fn new(reason: &impl ToString, help: &str) -> Self {
        Self { reason: reason.to_string(), help: help.to_owned() }
    }
}

/// A test of a capability has shown a defect of the harness. This says nothing about the machine, so it is
/// never a reason to run without a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct Defect(pub String);

/// Why the test of a capability has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProbeError {
    /// The machine lacks the capability.
    #[error(transparent)]
    Missing(#[from] MissingCapability),
    /// The harness is at fault.
    #[error(transparent)]
    Defect(#[from] Defect),
}

impl ProbeError {
    /// What the user can do.
    pub fn help(&self) -> &str {
        match self {
            Self::Missing(missing) => &missing.help,
            Self::Defect(_) => DEFECT_HELP,
        }
    }
}

/// Checks that this process may fork, which the tests of the sandbox and of the disk do.
///
/// # Errors
///
/// The process has started a thread.
pub fn may_fork() -> Result<(), Defect> {
    match thread_count() {
        1 => Ok(()),
        count => Err(Defect(format!("the machine was probed too late: the process has {count} threads"))),
    }
}

/// The number of threads of this process; 1 if `/proc` cannot be read. The kernel makes a similar check: it
/// does not create a user namespace for a process with several threads.
pub(crate) fn thread_count() -> usize {
    let count = || fs::read_dir("/proc/self/task").map_or(1, Iterator::count);
    // The kernel lists a thread for a moment after it has been joined.
    let deadline = std::time::Instant::now() + Duration::from_secs(2);
    while count() > 1 && std::time::Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
    count()
}

/// Runs a test in a child process, which may change its namespaces. Returns `None` if the child ends without
/// a result. Fails if the process has more than one thread.
pub(crate) fn in_child<T: Serialize + DeserializeOwned>(test: impl FnOnce() -> T) -> io::Result<Option<T>> {
    // Even on a busy machine, a test ends within this limit.
    const LIMIT: Duration = Duration::from_secs(20);
    may_fork().map_err(io::Error::other)?;
    let (reader, mut writer) = io::pipe()?;
    io::stdout().flush()?;
    // SAFETY: the process has only one thread, so the child may run any code.
    let ForkResult::Parent { child } = unsafe { fork() }? else {
        drop(reader);
        if let Ok(Ok(result)) = catch_unwind(AssertUnwindSafe(|| postcard::to_vec(&test()))) {
            let _ = writer.write_all(&result);
        }
        // SAFETY: `_exit` ends the child without running the exit handlers of the parent.
        unsafe { libc::_exit(0) }
    };
    drop(writer);
    let result = read_to_end(reader, LIMIT);
    // When the child is killed, its FUSE connections are closed, and all requests that wait for them end.
    let _ = kill(child, Signal::SIGKILL);
    let _ = waitpid(child, None);
    Ok(postcard::from_bytes(&result?).ok())
}

/// Reads the output of a child process until its end. `limit` is the maximum time between two outputs.
pub(crate) fn read_to_end(mut pipe: PipeReader, limit: Duration) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut buffer = [0; 4096];
    let timeout = PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX);
    loop {
        match poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], timeout) {
            Ok(0) => {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "no response within the time limit"));
            }
            Ok(_) => match pipe.read(&mut buffer)? {
                0 => return Ok(bytes),
                length => bytes.extend_from_slice(&buffer[..length]),
            },
            Err(Errno::EINTR) => (),
            Err(errno) => return Err(errno.into()),
        }
    }
}
