//! A voter forgets its vote when it restarts.
//!
//! The voter writes its term to disk, but not its vote. This bug rarely leads to two leaders in one term, because the
//! voter must restart between the requests of two candidates. However, the trace shows the missing vote whenever a
//! voter restarts in the term in which it voted. Real case: tikv#9579.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "forget-vote",
    id: Some("M1"),
    about: "a node does not write its vote to disk, so after a restart it can vote twice in one term (Raft Figure 2)",
    source: "tikv#9579",
    breaks: &["durable-votes"],
    exposed_by: "--faults kill",
    rules: &ForgetVote,
};

struct ForgetVote;

impl Rules for ForgetVote {
    fn persists_vote(&self) -> bool {
        false
    }
}
