//! A node repeats an unanswered write as a new request.
//!
//! The session table cannot detect the duplicate, and only a workload without guards shows it.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "retry-with-new-id",
    id: Some("K4"),
    about: "a node repeats an unanswered write as a new request (Raft thesis §6.3)",
    source: "redisraft#13",
    breaks: &["linearizable", "append"],
    exposed_by: "--scenario elections-on-slow-links --param retry_writes=on --operation-timeout 4s --workload unguarded-append",
    rules: &RetryWithNewId,
};

struct RetryWithNewId;

impl Rules for RetryWithNewId {
    fn retries_keep_request_id(&self) -> bool {
        false
    }
}
