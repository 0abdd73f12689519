//! Marks processes, so that they can be found without namespaces or control groups.
//!
//! A daemon leaves its parent, its process group and its session, and may clear its environment. But it keeps
//! its resource limits. The limit on file locks has had no effect since Linux 2.4.25 (getrlimit(2)), so its
//! value serves as the mark.

use std::hash::{BuildHasher, RandomState};
use std::io;

use nix::sys::resource::{Resource, setrlimit};

/// The lowest byte of a mark is the number of a node. A limit can only be lowered, so the sandbox has the
/// highest value.
const WHOLE_SANDBOX: u64 = 0xff;

/// The mark of all processes of a sandbox, or of those of one node in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessMark(u64);

impl ProcessMark {
    /// Draws the mark of a new sandbox.
    pub(crate) fn draw() -> Self {
        Self(RandomState::new().hash_one(std::process::id()) >> 1 | WHOLE_SANDBOX)
    }

    pub(crate) fn of_node(self, number: u8) -> Self {
        Self(self.0 & !WHOLE_SANDBOX | u64::from(number))
    }

    /// Marks this process and its future descendants. This function may be called between fork and exec.
    pub(crate) fn apply(self) -> io::Result<()> {
        Ok(setrlimit(Resource::RLIMIT_LOCKS, self.0, self.0)?)
    }

    /// Whether the process with this pid in `/proc` has the mark. A zombie still has it.
    pub(super) fn is_on(self, number: i32) -> bool {
        // Each kill and each pause asks this many times for every process of the machine. Parsing all limits
        // would take seconds.
        let limits = std::fs::read_to_string(format!("/proc/{number}/limits")).unwrap_or_default();
        let columns = limits.lines().find_map(|line| line.strip_prefix("Max file locks"));
        let hard = columns.and_then(|columns| columns.split_ascii_whitespace().nth(1)?.parse::<u64>().ok());
        hard.is_some_and(|mark| mark == self.0 || mark | WHOLE_SANDBOX == self.0)
    }
}
