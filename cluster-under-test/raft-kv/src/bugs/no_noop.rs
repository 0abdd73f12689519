//! A leader starts its term without an empty entry.
//!
//! Until a new leader has committed an entry in its own term, its commit index can be lower than the former leader's.
//! Without the empty entry, the new leader commits nothing until a client writes. Reads would have to wait for a
//! client's write, so this bug also lets the leader serve reads without waiting. Real case: redisraft#22.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "no-noop",
    id: Some("C12"),
    about: "a new leader appends no empty entry and serves reads although its commit index may be out of date (Raft §8)",
    source: "redisraft#22",
    breaks: &["reads"],
    exposed_by: "--faults kill:leader",
    rules: &NoNoop,
};

struct NoNoop;

impl Rules for NoNoop {
    fn appends_noop(&self) -> bool {
        false
    }

    fn reads_wait_for_commit_of_term(&self) -> bool {
        false
    }
}
