//! A follower serves a read from a state that is too old.
//!
//! The follower receives the correct read index from the leader, but serves the read before it has applied all entries
//! up to this index.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "serve-before-applied",
    id: Some("R7"),
    about: "a follower serves a read before it has applied all entries up to the read index (Raft thesis §6.4)",
    source: "Raft thesis §6.4",
    breaks: &["linearizable"],
    exposed_by: "--faults kill:follower --param append_entries_max=1,pipeline_max=1",
    rules: &ServeBeforeApplied,
};

struct ServeBeforeApplied;

impl Rules for ServeBeforeApplied {
    fn reads_wait_for_apply(&self) -> bool {
        false
    }
}
