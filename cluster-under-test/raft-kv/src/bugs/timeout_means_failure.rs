//! The API reports that a write had no effect when it has only timed out.
//!
//! Clients later read values whose writes have failed.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "timeout-means-failure",
    id: Some("K2"),
    about: "the API reports that a write had no effect when it has only timed out (Raft §8)",
    source: "jepsen#596",
    breaks: &["linearizable"],
    exposed_by: "--faults slow-fsync:all:delay_ms=200 --param request_timeout_ms=100",
    rules: &TimeoutMeansFailure,
};

struct TimeoutMeansFailure;

impl Rules for TimeoutMeansFailure {
    fn timeouts_are_indefinite(&self) -> bool {
        false
    }
}
