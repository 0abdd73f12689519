//! A follower accepts entries from the leader of an earlier term.
//!
//! A leader that was cut off does not know that it has been replaced. If a follower accepts the delayed messages of an
//! old leader, the old entries overwrite the new leader's entries.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "accept-old-append",
    id: Some("M10"),
    about: "a follower accepts AppendEntries requests from the leader of an earlier term (Raft Figure 2)",
    source: "Raft Figure 2",
    breaks: &["log-matching", "state-machine-safety", "monotone"],
    exposed_by: "--faults pause:leader,partition:leader --check-quorum off",
    rules: &AcceptOldAppend,
};

struct AcceptOldAppend;

impl Rules for AcceptOldAppend {
    fn rejects_old_leader(&self) -> bool {
        false
    }
}
