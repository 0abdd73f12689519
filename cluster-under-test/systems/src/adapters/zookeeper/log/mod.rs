//! Extracts leaders and epochs from ZooKeeper's log. An epoch in ZooKeeper corresponds to a term in Raft.
//!
//! When a quorum has acknowledged the epoch of a new leader, the leader logs a transaction ID. The upper half of this
//! transaction ID is the epoch. A server is reported as leader only after it has logged this transaction ID, because it
//! may still lose its followers before. Candidates are never reported, because ZooKeeper's candidates do not request
//! votes in a new epoch. The log does not show the leader and the epoch of a follower. So a server is reported as
//! follower only when its process starts, and when it stops being the leader.

use checkers::trace::{Role, Term, TraceEvent};

use crate::adapters::etcd::stamp_ns;
use crate::{LogLine, Translator};

/// The translator for the log that a node writes over all of its restarts.
#[derive(Default)]
pub(super) struct ZooKeeperLog {
    /// Whether the node is starting and has not yet logged the state that it loaded from disk.
    is_starting: bool,
    /// The newest epoch in the log.
    epoch: Term,
    is_leader: bool,
}

impl ZooKeeperLog {
    fn events(&mut self, message: &str) -> Vec<TraceEvent> {
        if message.starts_with("Starting quorum peer") {
            self.is_starting = true;
        } else if let Some((_, zxid)) = message.split_once("highest zxid is ")
            && self.is_starting
        {
            return self.started(zxid).unwrap_or_default();
        } else if message.starts_with("Have quorum of supporters") {
            return self.elected(message).unwrap_or_default();
        } else if message.starts_with("Peer state changed: looking") && self.is_leader {
            self.is_leader = false;
            return vec![TraceEvent::Role { role: Role::Follower, term: self.epoch }];
        }
        Vec::new()
    }

    /// Parses the transaction ID in `Snapshot loaded in 15 ms, highest zxid is 0x20000001a, digest is 1371985504`.
    fn started(&mut self, zxid: &str) -> Option<Vec<TraceEvent>> {
        let last_index = number(zxid)?;
        self.is_starting = false;
        self.is_leader = false;
        self.epoch = epoch(last_index);
        let (term, last_term) = (self.epoch, self.epoch);
        let boot =
            TraceEvent::Boot { term, vote: None, snapshot_index: 0, last_index, last_term, torn_bytes: 0 };
        Some(vec![boot, TraceEvent::Role { role: Role::Follower, term }])
    }

    /// Parses the message of a new leader:
    /// `Have quorum of supporters, sids: [[1, 3]]; starting up and setting last processed zxid: 0x200000000`.
    fn elected(&mut self, message: &str) -> Option<Vec<TraceEvent>> {
        let (_, zxid) = message.split_once("last processed zxid: ")?;
        self.epoch = epoch(number(zxid)?);
        self.is_leader = true;
        let term = self.epoch;
        Some(vec![TraceEvent::Term { term }, TraceEvent::Role { role: Role::Leader, term }])
    }
}

/// Parses the hexadecimal number at the beginning of a text, as in `0x20000001a, …`.
fn number(text: &str) -> Option<u64> {
    u64::from_str_radix(text.strip_prefix("0x")?.split(',').next()?.trim(), 16).ok()
}

/// Returns the epoch of a transaction ID.
fn epoch(zxid: u64) -> Term {
    zxid >> 32
}

impl Translator for ZooKeeperLog {
    /// The format of a message in the log is `2026-11-24T18:43:27.899Z INFO Leader - message`. Lines in any other
    /// format belong to stack traces and banners.
    fn read(&mut self, line: &str) -> LogLine {
        let Some((head, message)) = line.split_once(" - ") else { return LogLine::default() };
        let Some(timestamp) = head.split(' ').next().and_then(stamp_ns) else { return LogLine::default() };
        LogLine { stamp_ns: Some(timestamp), events: self.events(message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::recorded::events_of;

    const BOOT: &str =
        "Boot { term: 0, vote: None, snapshot_index: 0, last_index: 0, last_term: 0, torn_bytes: 0 }";

    #[test]
    fn a_killed_leader_restarts_as_follower() {
        let events = events_of(ZooKeeperLog::default(), include_str!("killed_leader.txt"));
        let expected = [
            BOOT,
            "Role { role: Follower, term: 0 }",
            "Term { term: 2 }",
            "Role { role: Leader, term: 2 }",
            BOOT,
            "Role { role: Follower, term: 0 }",
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn a_leader_that_was_paused_steps_down() {
        let events = events_of(ZooKeeperLog::default(), include_str!("woken_leader.txt"));
        let expected = [
            BOOT,
            "Role { role: Follower, term: 0 }",
            "Term { term: 1 }",
            "Role { role: Leader, term: 1 }",
            "Role { role: Follower, term: 1 }",
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn the_epoch_is_the_upper_half_of_the_newest_transaction_id() {
        let mut log = ZooKeeperLog { is_starting: true, ..ZooKeeperLog::default() };
        let line = "2026-11-24T10:15:00.500Z INFO ZKDatabase - Snapshot loaded in 15 ms, highest zxid is 0x30000001a, digest is 7";
        let LogLine { stamp_ns, events } = log.read(line);
        assert_eq!(stamp_ns, Some(1_795_515_300_500_000_000));
        let is_starting =
            |event: &TraceEvent| matches!(event, TraceEvent::Boot { term: 3, last_term: 3, .. });
        assert!(events.first().is_some_and(is_starting), "{events:?}");
        assert_eq!(
            log.read(line).events,
            [],
            "the snapshot is loaded again after an election, which is not a start"
        );
    }
}
