//! A read lease starts too late and therefore ends too late.
//!
//! After a follower has *received* a heartbeat, it grants no vote until one election timeout has passed. If the
//! follower's reply is delayed, a lease that starts with the reply lasts longer than the follower refuses to vote.
//! Another leader can then be elected, and the old leader returns old values.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "lease-from-reply",
    id: Some("R8"),
    about: "a read lease starts when the followers' replies arrive, not when the leader sent the heartbeat (Raft thesis §6.4.1)",
    source: "yugabyte#16",
    breaks: &["linearizable"],
    exposed_by: "--reads lease --scenario replies-outlive-leader",
    rules: &LeaseFromReply,
};

struct LeaseFromReply;

impl Rules for LeaseFromReply {
    fn lease_begins_at_send(&self) -> bool {
        false
    }
}
