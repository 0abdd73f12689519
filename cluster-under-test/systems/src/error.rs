//! Errors that end a command of the harness. Each error has a message, an origin and optional advice for
//! the user.
//!
//! An error is not a verdict on the system under test. If a cluster behaves incorrectly, the checkers report
//! a violation, never an [`Error`].

use std::path::{Path, PathBuf};
use std::{fmt, io};

use evidence::text::plain::one_line;

/// The end of the help for a file that users write, and that cannot be parsed.
pub const UPGRADING: &str =
    "if another version accepted this file, see \"Upgrading\" in `harness list docs CHANGELOG.md`";

/// What has caused an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorOrigin {
    /// An invalid option, or an invalid file that the user has named.
    Usage,
    /// A stored file in a format that only a newer version of the harness reads.
    NewerVersion,
    /// A failure of the machine, or of a program other than the system under test.
    Machine,
    /// The machine has run out of disk space, memory, processes or open files.
    Exhausted,
    /// A part of the harness has failed during a run, such as its network.
    Sandbox,
    /// The cluster did not serve within its limit, although no node ended or panicked.
    SlowBoot,
    /// A node exited during the boot, but did not crash.
    ExitAtBoot,
}

/// An error with advice for the user.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Error {
    /// The origin of the error.
    pub origin: ErrorOrigin,
    /// What went wrong, as a fragment that begins with a lowercase letter.
    pub message: String,
    /// The message without the places that [`within`](Self::within) has put before it; `None` if it has none.
    pub bare_message: Option<String>,
    /// What the user can do.
    pub help: Option<String>,
    /// The directory of the run that has ended with this error.
    pub run: Option<PathBuf>,
}

/// The result of a command.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error for an invalid command line or an invalid file.
    pub fn usage(message: impl fmt::Display) -> Self {
        Self {
            origin: ErrorOrigin::Usage,
            message: message.to_string(),
            bare_message: None,
            help: None,
            run: None,
        }
    }

    /// Creates an error for a failure of the harness or the machine.
    pub fn harness(message: impl fmt::Display) -> Self {
        Self {
            origin: ErrorOrigin::Machine,
            message: message.to_string(),
            bare_message: None,
            help: None,
            run: None,
        }
    }

    /// True if the machine or the harness has caused the error, which then says nothing about the system
    /// under test.
    pub fn is_accident(&self) -> bool {
        matches!(self.origin, ErrorOrigin::Exhausted | ErrorOrigin::Sandbox)
    }

    /// Adds advice for the user to the error.
    #[must_use]
    pub fn help(mut self, help: impl fmt::Display) -> Self {
        self.help = Some(help.to_string());
        self
    }

    /// Puts the place of the error, such as a file, before its message.
    #[must_use]
    pub fn within(self, place: impl fmt::Display) -> Self {
        let message = format!("{place}: {}", self.message);
        Self { message, bare_message: self.bare_message.or(Some(self.message)), ..self }
    }

    /// Creates an error for a failed operation on a file or directory.
    pub(crate) fn file(action: &str, path: &Path, source: &io::Error) -> Self {
        Self::harness(format!("failed to {action} {}: {source}", path.display()))
    }

    /// Creates an error for a failed operation on a file or directory of the results, with advice for common
    /// causes.
    pub fn io(action: &str, path: &Path, source: &io::Error) -> Self {
        let error = Self::file(action, path, source);
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self { origin: ErrorOrigin::Exhausted, ..error }.help("the disk is full: free some space, or write results to another directory with --results DIR")
            }
            io::ErrorKind::PermissionDenied => {
                error.help("check the owner and the permissions, or write results to another directory with --results DIR")
            }
            _ => error,
        }
    }
}

/// Every line of a displayed error has a prefix, and control characters are escaped. So a file name or an
/// excerpt of a log in the error can neither control the terminal nor imitate a verdict.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = self.message.lines().map(one_line);
        write!(f, "error: {}", lines.next().unwrap_or_default())?;
        lines.try_for_each(|line| write!(f, "\n       | {line}"))?;
        let mut help = self.help.iter().flat_map(|help| help.lines()).map(one_line);
        help.try_for_each(|line| write!(f, "\n  help: {line}"))
    }
}

impl std::error::Error for Error {}
