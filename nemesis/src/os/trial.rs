//! The errors of the tests that determine whether this machine supports a kind of fault.

use std::fs;

/// The advice for the user if the harness has detected a defect in itself.
pub const DEFECT_HELP: &str =
    "this is a defect of the harness and says nothing about the system under test; please report it";

/// Why the machine does not support a kind of fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct MissingCapability {
    /// What failed.
    pub reason: String,
    /// How the user can solve the problem.
    pub help: String,
}

impl MissingCapability {
    pub(crate) fn new(reason: &impl ToString, help: &str) -> Self {
        Self { reason: reason.to_string(), help: help.to_owned() }
    }
}

/// A test of a capability has shown a defect of the harness. This says nothing about the machine, so it is never a reason
/// to run without a fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Defect(pub String);

/// Why the test of a capability has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrialError {
    /// The machine lacks the capability.
    #[error(transparent)]
    Missing(#[from] MissingCapability),
    /// The harness is at fault.
    #[error(transparent)]
    Defect(#[from] Defect),
}

impl TrialError {
    /// What the user can do.
    pub fn help(&self) -> &str {
        match self {
            Self::Missing(missing) => &missing.help,
            Self::Defect(_) => DEFECT_HELP,
        }
    }
}

/// Checks that this process may fork, which the tests of the sandbox and of the disk do.
pub(crate) fn may_fork() -> Result<(), Defect> {
    match thread_count() {
        1 => Ok(()),
        count => Err(Defect(format!("the machine was probed too late: the process has {count} threads"))),
    }
}

/// The number of threads of this process; 1 if `/proc` cannot be read. The kernel makes a similar check: it does not
/// create a user namespace for a process with several threads.
pub(crate) fn thread_count() -> usize {
    fs::read_dir("/proc/self/task").map_or(1, Iterator::count)
}
