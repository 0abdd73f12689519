//! A node reports success when any entry is applied at the index of a request.
//!
//! A deposed leader acknowledges writes whose entries its successor has replaced.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "reply-by-index",
    id: Some("K3"),
    about: "a node reports success when any entry is applied at the index of a request (Raft §8)",
    source: "Raft §8",
    breaks: &["linearizable", "lost-writes"],
    exposed_by: "--faults partition:leader --workload set --operation-timeout 5s",
    rules: &ReplyByIndex,
};

struct ReplyByIndex;

impl Rules for ReplyByIndex {
    fn answers_by_request_id(&self) -> bool {
        false
    }
}
