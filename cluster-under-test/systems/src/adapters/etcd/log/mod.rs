//! Extracts leaders, terms and votes from etcd's log. Each line of the log is a JSON object. The messages about
//! leaders, terms and votes come from etcd's Raft library, and are the same in etcd 3.4 and 3.5.
//!
//! The log identifies members by etcd's member IDs, and also contains the address of the member with each ID. etcd logs
//! an action before it performs the action: for example, a vote is in the log before it is on disk.

use std::collections::HashMap;

use checkers::history::NodeId;
use checkers::trace::{PreVoteAnswer, Role, Term, TraceEvent};
use serde::Deserialize;

use crate::{LogLine, NodeSpec, Translator};

/// The fields that this module reads from a line of the log.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct EtcdLogLine {
    ts: String,
    msg: String,
    local_member_id: Option<String>,
    added_peer_id: Option<String>,
    added_peer_peer_urls: Option<Vec<String>>,
    recovered_remote_peer_id: Option<String>,
    recovered_remote_peer_urls: Option<Vec<String>>,
    remote_peer_id: Option<String>,
    snapshot_index: Option<u64>,
}

/// The translator for the log that a node writes over all of its restarts.
pub(super) struct EtcdLog {
    node: NodeId,
    /// The address of each node, as it appears in a URL.
    addresses: Vec<(NodeId, String)>,
    /// The node of each member ID. Member IDs are hexadecimal.
    members: HashMap<String, NodeId>,
    /// Whether the node is starting and has not yet logged the state that it loaded from disk.
    is_starting: bool,
    term: Term,
}

impl EtcdLog {
    pub(super) fn new(node: &NodeSpec) -> Self {
        let url = |&(id, address): &(NodeId, std::net::Ipv4Addr)| (id, format!("//{address}:"));
        let addresses = node.members.iter().map(url).collect();
        Self { node: node.id, addresses, members: HashMap::new(), is_starting: true, term: 0 }
    }

    fn learn_member_ids(&mut self, line: &EtcdLogLine) {
        if let Some(id) = &line.local_member_id {
            self.members.insert(id.clone(), self.node);
        }
        let peers = [
            (&line.added_peer_id, &line.added_peer_peer_urls),
            (&line.recovered_remote_peer_id, &line.recovered_remote_peer_urls),
        ];
        for (id, urls) in peers {
            let (Some(id), Some(urls)) = (id, urls) else { continue };
            let node = self.addresses.iter().find(|(_, part)| urls.iter().any(|url| url.contains(part)));
            if let Some((node, _)) = node {
                self.members.insert(id.clone(), *node);
            }
        }
    }

    fn events(&mut self, message: &str) -> Vec<TraceEvent> {
        if message == "starting an etcd server" {
            self.is_starting = true;
            return Vec::new();
        }
        if let Some(disk) = message.strip_prefix("newRaft ") {
            return self.started(disk).unwrap_or_default();
        }
        if self.is_starting {
            // Ignore the messages before `newRaft`, which describe how the node restores its state from disk.
            return Vec::new();
        }
        self.role(message).or_else(|| self.vote(message)).unwrap_or_default()
    }

    /// Parses the line with which a leader begins to send a snapshot to a follower.
    fn snapshot_sent(&self, line: &EtcdLogLine) -> Option<TraceEvent> {
        let index = line.snapshot_index.filter(|_| line.msg == "sending database snapshot")?;
        let to = *self.members.get(line.remote_peer_id.as_ref()?)?;
        Some(TraceEvent::SnapshotSent { index, to })
    }

    /// Parses the state that a node has loaded from disk:
    /// `ID [peers: […], term: 2, commit: 127, applied: 102, lastindex: 128, lastterm: 2]`.
    fn started(&mut self, disk: &str) -> Option<Vec<TraceEvent>> {
        let number = |name: &str| {
            let (_, rest) = disk.split_once(name)?;
            rest.split([',', ']']).next()?.trim().parse::<u64>().ok()
        };
        let (term, snapshot_index) = (number(" term:")?, number(" applied:")?);
        let (last_index, last_term) = (number(" lastindex:")?, number(" lastterm:")?);
        self.is_starting = false;
        self.term = term;
        // The `Boot` event contains no vote, because the log does not show the vote that is stored on disk.
        let boot =
            TraceEvent::Boot { term, vote: None, snapshot_index, last_index, last_term, torn_bytes: 0 };
        Some(vec![boot, TraceEvent::Role { role: Role::Follower, term }])
    }

    /// Parses a change of the node's role, such as `ID became follower at term 2`.
    fn role(&mut self, message: &str) -> Option<Vec<TraceEvent>> {
        let (_, became) = message.split_once(" became ")?;
        let (role, term) = became.split_once(" at term ")?;
        let term = term.parse().ok()?;
        let role = match role {
            "follower" => Role::Follower,
            "pre-candidate" => Role::PreCandidate,
            "candidate" => Role::Candidate,
            "leader" => Role::Leader,
            _ => return None,
        };
        let mut events = Vec::new();
        if term > self.term {
            self.term = term;
            events.push(TraceEvent::Term { term });
        }
        events.push(TraceEvent::Role { role, term });
        if role == Role::PreCandidate {
            events.push(TraceEvent::PreVote { term: term + 1 });
        }
        Some(events)
    }

    /// Parses the response of this node to the request of a candidate for a vote or a pre-vote. The candidate may be
    /// this node itself.
    fn vote(&self, message: &str) -> Option<Vec<TraceEvent>> {
        let term = |text: &str| text.rsplit_once(" at term ")?.1.split(':').next()?.parse::<Term>().ok();
        let member = |text: &str| self.members.get(text.split(' ').next()?).copied();
        if let Some((_, from)) = message.split_once(" received MsgVoteResp from ") {
            let candidate = member(from).filter(|&candidate| candidate == self.node)?;
            return Some(vec![TraceEvent::Vote { term: term(from)?, candidate }]);
        }
        if let Some((_, to)) = message.split_once(" cast MsgVote for ") {
            return Some(vec![TraceEvent::Vote { term: term(to)?, candidate: member(to)? }]);
        }
        let (from, answer) = match message.split_once(" rejected MsgPreVote from ") {
            Some((own, from)) if log_end(from)? < log_end(own)? => (from, PreVoteAnswer::LogBehind),
            Some((_, from)) => (from, PreVoteAnswer::TermPassed),
            None => (message.split_once(" ignored MsgPreVote from ")?.1, PreVoteAnswer::LeaderAlive),
        };
        // The log does not contain the term of a candidate that was refused a pre-vote. Assume that the candidate is in
        // the same term as this node.
        let (candidate, term) = (member(from)?, term(from)? + 1);
        Some(vec![TraceEvent::PreVoteAnswer { term, candidate, answer }])
    }
}

/// Parses the term and the index of the last Raft entry from a message such as `… [logterm: 3, index: 130…`.
fn log_end(text: &str) -> Option<(Term, u64)> {
    let (_, end) = text.split_once("[logterm: ")?;
    let (term, rest) = end.split_once(", index: ")?;
    Some((term.parse().ok()?, rest.split([',', ']']).next()?.parse().ok()?))
}

impl Translator for EtcdLog {
    fn read(&mut self, line: &str) -> LogLine {
        // When etcd panics, it writes lines that are not JSON.
        let Ok(line) = serde_json::from_str::<EtcdLogLine>(line) else { return LogLine::default() };
        self.learn_member_ids(&line);
        let mut events = self.events(&line.msg);
        events.extend(self.snapshot_sent(&line));
        LogLine { stamp_ns: stamp_ns(&line.ts), events }
    }
}

/// Converts a timestamp such as `2026-11-24T18:43:27.899Z` to nanoseconds since 1970.
pub(crate) fn stamp_ns(text: &str) -> Option<u64> {
    let since_1970 = humantime::parse_rfc3339(text).ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
    since_1970.as_nanos().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::recorded::{events_of, node};

    #[test]
    fn first_start_without_pre_vote() {
        let events = events_of(EtcdLog::new(&node(2)), include_str!("first_life_3_4.jsonl"));
        let expected = [
            "Boot { term: 0, vote: None, snapshot_index: 0, last_index: 0, last_term: 0, torn_bytes: 0 }",
            "Role { role: Follower, term: 0 }",
            "Term { term: 1 }",
            "Role { role: Follower, term: 1 }",
            "Term { term: 2 }",
            "Role { role: Candidate, term: 2 }",
            "Vote { term: 2, candidate: NodeId(2) }",
            "Role { role: Leader, term: 2 }",
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn restart_and_vote_for_another_node() {
        let events = events_of(EtcdLog::new(&node(2)), include_str!("second_life_3_4.jsonl"));
        let expected = [
            "Boot { term: 2, vote: None, snapshot_index: 102, last_index: 128, last_term: 2, torn_bytes: 0 }",
            "Role { role: Follower, term: 2 }",
            "Term { term: 3 }",
            "Role { role: Follower, term: 3 }",
            "Term { term: 4 }",
            "Role { role: Follower, term: 4 }",
            "Vote { term: 4, candidate: NodeId(3) }",
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn pre_vote_in_etcd_3_5() {
        let events = events_of(EtcdLog::new(&node(2)), include_str!("pre_vote_3_5.jsonl"));
        let expected = [
            "Boot { term: 2, vote: None, snapshot_index: 102, last_index: 128, last_term: 2, torn_bytes: 0 }",
            "Role { role: Follower, term: 2 }",
            "Term { term: 3 }",
            "Role { role: Follower, term: 3 }",
            "Role { role: PreCandidate, term: 3 }",
            "PreVote { term: 4 }",
            "Term { term: 4 }",
            "Role { role: Candidate, term: 4 }",
            "Vote { term: 4, candidate: NodeId(2) }",
            "Role { role: Leader, term: 4 }",
            "Term { term: 5 }",
            "Role { role: Follower, term: 5 }",
            "PreVoteAnswer { term: 6, candidate: NodeId(1), answer: LogBehind }",
        ];
        assert_eq!(events, expected);
    }

    #[test]
    fn a_pre_vote_is_rejected_if_the_log_is_behind() {
        let mut log = EtcdLog::new(&node(3));
        log.members.insert("27f6149fe1377152".to_owned(), NodeId(2));
        let refused = |from: &str| {
            let own = "ca0da426652b0826 [logterm: 3, index: 1091, vote: ca0da426652b0826]";
            let line = format!("{own} rejected MsgPreVote from 27f6149fe1377152 {from} at term 3");
            match log.vote(&line).as_deref() {
                Some([TraceEvent::PreVoteAnswer { term: 4, answer, .. }]) => *answer,
                other => panic!("{line}: {other:?}"),
            }
        };
        assert_eq!(refused("[logterm: 2, index: 1100]"), PreVoteAnswer::LogBehind);
        assert_eq!(refused("[logterm: 3, index: 1090]"), PreVoteAnswer::LogBehind);
        assert_eq!(refused("[logterm: 3, index: 1091]"), PreVoteAnswer::TermPassed);
    }

    #[test]
    fn a_pre_vote_is_rejected_while_a_leader_is_alive() {
        let events = events_of(EtcdLog::new(&node(1)), include_str!("refusal_3_4.jsonl"));
        let refused = "PreVoteAnswer { term: 4, candidate: NodeId(3), answer: LeaderAlive }";
        assert!(events.contains(&refused.to_owned()), "{events:?}");
        assert_eq!(events.last().map(String::as_str), Some("Role { role: Follower, term: 4 }"));
    }

    #[test]
    fn timestamps_are_parsed_with_their_fraction() {
        assert_eq!(stamp_ns("1970-01-01T00:00:01.000250Z"), Some(1_000_250_000));
        assert_eq!(stamp_ns("1970-01-01T00:00:00.000Z"), Some(0));
        assert_eq!(stamp_ns("2000-02-29T00:00:00.001Z"), Some(951_782_400_001_000_000));
        assert_eq!(stamp_ns("2026-11-24T10:15:00.500Z"), Some(1_795_515_300_500_000_000));
        assert_eq!(stamp_ns("2026-11-24 10:15:00"), None);
    }
}
