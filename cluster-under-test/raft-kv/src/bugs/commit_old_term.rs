//! A leader commits entries of earlier terms by counting replicas: Figure 8 of the Raft paper.
//!
//! Even if a majority has an entry of an earlier term, this entry is not committed yet. A node whose last entry has a
//! later term can still win an election and overwrite the old entry. Random schedules almost never show this bug, but
//! the golden test `figure_8_with_the_bug` does.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "commit-old-term",
    id: Some("C1"),
    about: "a leader commits entries of earlier terms by counting replicas (Raft §5.4.2 and Figure 8)",
    source: "Raft Figure 8",
    breaks: &["durable-commit"],
    exposed_by: "--scenario elections-on-slow-links --param append_entries_max=1",
    rules: &CommitOldTerm,
};

struct CommitOldTerm;

impl Rules for CommitOldTerm {
    fn commits_only_current_term(&self) -> bool {
        false
    }
}
