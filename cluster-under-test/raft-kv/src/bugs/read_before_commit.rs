//! A leader serves reads before it knows what is committed.
//!
//! The leader confirms with a majority that it is still the leader. But a new leader still has the commit index that it
//! had as a follower, and this index can be out of date. Real case: etcd#7331.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "read-before-commit",
    id: Some("R2"),
    about: "a new leader serves reads before it has committed an entry in its term (Raft thesis §6.4)",
    source: "etcd#7331",
    breaks: &["reads", "linearizable"],
    exposed_by: "--scenario elections-on-slow-links",
    rules: &ReadBeforeCommit,
};

struct ReadBeforeCommit;

impl Rules for ReadBeforeCommit {
    fn reads_wait_for_commit_of_term(&self) -> bool {
        false
    }
}
