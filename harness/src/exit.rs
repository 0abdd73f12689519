//! The exit statuses of all commands. They are those of Jepsen, plus one for `git bisect`.

use std::process::ExitCode;

use checkers::Verdict;
use serde::{Deserialize, Serialize};
use systems::error::{Error, ErrorOrigin};

/// How a command ends. Files have it as its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::FromRepr)]
#[serde(into = "u8", try_from = "u8")]
#[repr(u8)]
pub enum Exit {
    /// The result is valid, or a command without a verdict has done its work.
    Success = 0,
    /// A violation was found.
    Invalid = 1,
    /// The evidence does not suffice for a verdict.
    Unknown = 2,
    /// The replays say nothing about their failure. `git bisect run` then skips the commit.
    Inconclusive = 125,
    /// The command or a file has a mistake.
    Usage = 254,
    /// The harness or the machine has failed, or the work was interrupted.
    Error = 255,
}

impl From<Verdict> for Exit {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Valid => Self::Success,
            Verdict::Invalid => Self::Invalid,
            Verdict::Unknown => Self::Unknown,
        }
    }
}

impl From<&Error> for Exit {
    fn from(error: &Error) -> Self {
        if matches!(error.origin, ErrorOrigin::Usage | ErrorOrigin::NewerVersion) {
            Self::Usage
        } else {
            Self::Error
        }
    }
}

impl From<&clap::Error> for Exit {
    /// Help and version are not errors, and go to standard output.
    fn from(error: &clap::Error) -> Self {
        if error.use_stderr() { Self::Usage } else { Self::Success }
    }
}

impl From<Exit> for u8 {
    fn from(exit: Exit) -> Self {
        exit as Self
    }
}

impl TryFrom<u8> for Exit {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, &'static str> {
        Self::from_repr(number).ok_or("no command has this exit status")
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(u8::from(exit))
    }
}
