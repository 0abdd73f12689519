//! A restarted node serves reads from its store before it has applied its log again.
//!
//! The store then contains only the state of the last snapshot.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "read-before-replay",
    id: Some("D1"),
    about: "a restarted node serves reads from its store before it has applied its log again (Raft §8)",
    source: "redisraft#18",
    breaks: &["linearizable"],
    exposed_by: "--faults kill:all",
    rules: &ReadBeforeReplay,
};

struct ReadBeforeReplay;

impl Rules for ReadBeforeReplay {
    fn reads_wait_for_replay(&self) -> bool {
        false
    }
}
