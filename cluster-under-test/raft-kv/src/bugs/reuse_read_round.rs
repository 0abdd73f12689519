//! A read is confirmed by replies that are older than the read.
//!
//! Example: a leader is paused while its followers' replies are in its socket buffer. When the leader continues, it
//! accepts a read first and then processes the old replies. The old replies seem to confirm that this node is still the
//! leader, but another leader may have been elected during the pause. Real case: etcd#20418.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "reuse-read-round",
    id: Some("R3"),
    about: "a leader confirms a read with replies that followers may have sent before the read arrived (Raft thesis §6.4)",
    source: "etcd#20418",
    breaks: &["linearizable"],
    exposed_by: "--scenario replies-outlive-leader",
    rules: &ReuseReadRound,
};

struct ReuseReadRound;

impl Rules for ReuseReadRound {
    fn reads_begin_new_round(&self) -> bool {
        false
    }
}
