//! The errors of descriptions, settings and downloads.

use std::fmt::Display;
use std::io;
use std::path::Path;

/// What has caused an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorOrigin {
    /// An invalid option, or an invalid file that the user has named.
    Usage,
    /// A failure of the machine, or of a program other than the system under test.
    Machine,
    /// The cluster did not serve within its limit, although no node ended or panicked.
    SlowBoot,
    /// A node exited during the boot, but did not crash.
    ExitAtBoot,
}

/// An error with advice for the user.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// What has caused the error.
    pub origin: ErrorOrigin,
    /// What went wrong, as a fragment that begins with a lowercase letter.
    pub message: String,
    /// What the user can do.
    pub help: Option<String>,
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn usage(message: impl Display) -> Self {
        Self { origin: ErrorOrigin::Usage, message: message.to_string(), help: None }
    }

    pub(crate) fn machine(message: impl Display) -> Self {
        Self { origin: ErrorOrigin::Machine, message: message.to_string(), help: None }
    }

    pub(crate) fn io(action: &str, path: &Path, source: &io::Error) -> Self {
        Self::machine(format!("failed to {action} {}: {source}", path.display()))
    }

    pub(crate) fn help(self, help: impl Display) -> Self {
        Self { help: Some(help.to_string()), ..self }
    }
}
