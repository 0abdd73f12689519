//! Extracts masters and epochs from the log of a Redis node. The server and the sentinel of a node write to the same
//! log.
//!
//! ```text
//! 3142:M 17 Dec 2026 06:09:25.123 * Ready to accept connections          a server that is a master
//! 3142:S 17 Dec 2026 06:09:25.123 * Ready to accept connections          a server that is a replica
//! 3143:X 17 Dec 2026 06:09:31.604 # +vote-for-leader 00000003… 2         a sentinel
//! ```
//! The harness reports an epoch of the sentinels as a term. In each epoch, the sentinels elect at most one of
//! themselves, and the elected sentinel promotes a server to master. A node is reported as leader from the moment when
//! its server logs that it is *master* until the server logs a different role. When a server is promoted to master, it
//! logs which sentinel promoted it, but not the epoch. The sentinel on the same node logs this epoch: usually in its
//! vote for the sentinel that promotes the server, otherwise in a message within the next two seconds. A node whose
//! sentinel requests votes is reported as candidate, unless the server of this node is master.

use checkers::history::NodeId;
use checkers::trace::{Role, Term, TraceEvent};

use super::files::{FIRST_EPOCH, node_of};
use crate::adapters::etcd::stamp_ns;
use crate::protocol::redis::SERVER_PORT;
use crate::{LogLine, NodeSpec, Translator};

/// The translator for the log that a node writes over all of its restarts.
pub(super) struct RedisLog {
    /// The address and port of the server, as sentinels log them.
    server: String,
    /// The role that was last reported for the node. `None` before the first start of the node.
    role: Option<Role>,
    /// The epoch in which the node has the last reported role.
    term: Term,
    /// The newest epoch in the log of the sentinel.
    epoch: Term,
    /// The epoch and the candidate of the sentinel's last vote.
    vote: Option<(Term, NodeId)>,
    /// Whether the server has become master in an epoch that is not known yet.
    is_pending: bool,
}

impl RedisLog {
    pub(super) fn new(node: &NodeSpec) -> Self {
        let server = format!("{} {SERVER_PORT}", node.address);
        Self { server, role: None, term: FIRST_EPOCH, epoch: FIRST_EPOCH, vote: None, is_pending: false }
    }

    fn change_role(&mut self, role: Role, term: Term) -> Vec<TraceEvent> {
        self.is_pending = false;
        (self.role, self.term) = (Some(role), term);
        vec![TraceEvent::Role { role, term }]
    }

    fn server(&mut self, is_master: bool, message: &str) -> Vec<TraceEvent> {
        if message.starts_with("Running mode=") {
            // Most fields of the `Boot` event are empty, because Redis has no Raft log and its server does not store
            // votes.
            let (vote, term) = (None, self.term);
            let (snapshot_index, last_index, last_term, torn_bytes) = (0, 0, 0, 0);
            return vec![TraceEvent::Boot { term, vote, snapshot_index, last_index, last_term, torn_bytes }];
        }
        if message.starts_with("Ready to accept connections") {
            // A master that restarts remains master in the same epoch, without an election.
            return self.change_role(if is_master { Role::Leader } else { Role::Follower }, self.term);
        }
        // When a sentinel changes the role of a server, the server logs the name of this sentinel:
        // `MASTER MODE enabled (user request from 'id=7 addr=… name=sentinel-00000002-cmd …')`. The message
        // `REPLICAOF … enabled …` contains the name in the same format. Valkey writes `PRIMARY` for `MASTER`.
        let promoted_by = || node_of(message.split_once("name=sentinel-")?.1);
        let elected =
            |vote: Option<(Term, NodeId)>| vote.filter(|&(_, candidate)| promoted_by() == Some(candidate));
        if message.starts_with("MASTER MODE enabled") || message.starts_with("PRIMARY MODE enabled") {
            // Use the epoch of a vote for only one promotion. The same sentinel may later be elected in an epoch in
            // which the sentinel of this node did not vote for it.
            match elected(self.vote.take()) {
                Some((term, _)) => return self.change_role(Role::Leader, term),
                None => self.is_pending = true,
            }
        } else if message.starts_with("REPLICAOF ") && message.contains(" enabled ") {
            let term = elected(self.vote).map_or(self.term, |(term, _)| term.max(self.term));
            return self.change_role(Role::Follower, term);
        }
        Vec::new()
    }

    fn sentinel(&mut self, message: &str) -> Vec<TraceEvent> {
        let mut words = message.split(' ');
        match words.next() {
            Some("+new-epoch") => {
                self.epoch = words.next().and_then(|epoch| epoch.parse().ok()).unwrap_or(self.epoch);
                Vec::new()
            }
            // The format of this message is `+vote-for-leader ID EPOCH`.
            Some("+vote-for-leader") => {
                let candidate = words.next().and_then(node_of);
                let term = words.next().and_then(|epoch| epoch.parse().ok());
                let Some((term, candidate)) = term.zip(candidate) else { return Vec::new() };
                self.vote = Some((term, candidate));
                vec![TraceEvent::Vote { term, candidate }]
            }
            Some("+try-failover") if self.role == Some(Role::Follower) => {
                self.change_role(Role::Candidate, self.epoch)
            }
            Some(end) if self.role == Some(Role::Candidate) && ends_candidacy(end) => {
                self.change_role(Role::Follower, self.term)
            }
            // The format of this message is `+switch-master NAME OLD_IP OLD_PORT NEW_IP NEW_PORT`.
            Some("+switch-master") if self.is_pending && message.ends_with(&self.server) => {
                self.change_role(Role::Leader, self.epoch)
            }
            _ => Vec::new(),
        }
    }
}

/// Returns whether this event of a sentinel ends the candidacy of its node. The candidacy also ends when the sentinel
/// is elected, because the sentinel may promote the server of another node to master.
fn ends_candidacy(event: &str) -> bool {
    event == "+elected-leader" || event.starts_with("-failover-abort")
}

impl Translator for RedisLog {
    fn read(&mut self, line: &str) -> LogLine {
        read(self, line).unwrap_or_default()
    }
}

fn read(log: &mut RedisLog, line: &str) -> Option<LogLine> {
    let (_, line) = line.split_once(':')?;
    let mut words = line.splitn(7, ' ');
    let (writer, day, month, year) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let (time, _level, message) = (words.next()?, words.next()?, words.next()?);
    const MONTHS: &str = "JanFebMarAprMayJunJulAugSepOctNovDec";
    let month = MONTHS.find(month)? / 3 + 1;
    let stamp_ns = stamp_ns(&format!("{year}-{month:02}-{day:0>2}T{time}Z"));
    let events = match writer {
        "M" | "S" => log.server(writer == "M", message),
        "X" => log.sentinel(message),
        // The writer `C` is a child process that writes a file, or a server that has not read its configuration yet.
        _ => Vec::new(),
    };
    Some(LogLine { stamp_ns, events })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::recorded::{events_of, node};

    const BOOT: &str =
        "Boot { term: 1, vote: None, snapshot_index: 0, last_index: 0, last_term: 0, torn_bytes: 0 }";

    #[test]
    fn a_promoted_replica_remains_master_after_a_restart() {
        let expected = [
            BOOT,
            "Role { role: Follower, term: 1 }",
            "Vote { term: 2, candidate: NodeId(2) }",
            "Role { role: Leader, term: 2 }",
            "Boot { term: 2, vote: None, snapshot_index: 0, last_index: 0, last_term: 0, torn_bytes: 0 }",
            "Role { role: Leader, term: 2 }",
        ];
        assert_eq!(events_of(RedisLog::new(&node(3)), include_str!("promoted.txt")), expected);
    }

    #[test]
    fn a_master_without_a_vote_in_the_log_is_reported_when_its_epoch_is_known() {
        let text = include_str!("promoted.txt");
        let without_votes = text.lines().filter(|line| !line.contains("+vote-for-leader"));
        let events = events_of(RedisLog::new(&node(3)), &without_votes.collect::<Vec<_>>().join("\n"));
        assert_eq!(events[1..3], ["Role { role: Follower, term: 1 }", "Role { role: Leader, term: 2 }"]);
    }

    /// The log in this test comes from a master that was paused. After the pause, this node remains master of the old
    /// epoch until another sentinel makes it a replica of the new master.
    #[test]
    fn a_returning_master_is_leader_of_its_old_epoch_until_it_is_demoted() {
        let expected = [
            BOOT,
            "Role { role: Leader, term: 1 }",
            "Vote { term: 2, candidate: NodeId(2) }",
            "Role { role: Follower, term: 2 }",
        ];
        assert_eq!(events_of(RedisLog::new(&node(1)), include_str!("returning_master.txt")), expected);
    }

    #[test]
    fn an_elected_sentinel_promotes_the_server_of_another_node() {
        let expected = [
            BOOT,
            "Role { role: Follower, term: 1 }",
            "Role { role: Candidate, term: 2 }",
            "Vote { term: 2, candidate: NodeId(2) }",
            // The first of these two equal events ends the candidacy of the node. The second event comes from the
            // server, which becomes a replica of the new master.
            "Role { role: Follower, term: 2 }",
            "Role { role: Follower, term: 2 }",
        ];
        assert_eq!(events_of(RedisLog::new(&node(2)), include_str!("elected_sentinel.txt")), expected);
    }

    #[test]
    fn timestamps_are_parsed() {
        let mut log = RedisLog::new(&node(1));
        let stamp_ns = |log: &mut RedisLog, line: &str| log.read(line).stamp_ns;
        let line = "31:M 24 Nov 2026 10:15:00.500 * Ready to accept connections";
        assert_eq!(stamp_ns(&mut log, line), Some(1_795_515_300_500_000_000));
        assert_eq!(stamp_ns(&mut log, "                _._"), None);
    }
}
