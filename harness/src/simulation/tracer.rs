//! The trace of a simulated node. The checkers get its events directly, without the text of a trace file.

use checkers::history::{NodeId, Time};
use checkers::trace::{
    Digest, Members, PreVoteAnswer, Role, SnapshotOrigin, TraceEvent, TraceLine, TransferPhase,
};
use raft_kv::raft;
use raft_kv::trace::{self, FORMAT, TraceEvent as Written, TracedLine};

pub(super) struct SimTracer {
    pub(super) node: NodeId,
    pub(super) lines: Vec<TraceLine>,
    /// The lines as a real node writes them, if the run is saved.
    pub(super) text: Option<Vec<String>>,
    /// The number of lines that survive a crash.
    flushed: usize,
    /// The events for which steps of the schedule wait, and how often each has occurred.
    pub(super) counts: Vec<(String, u64)>,
    /// The terms that the node has led.
    pub(super) led: Vec<u64>,
}

impl SimTracer {
    pub(super) fn new(node: NodeId, counted: &[&str], with_text: bool) -> Self {
        let counts = counted.iter().map(|&event| (event.to_owned(), 0)).collect();
        Self {
            node,
            lines: Vec::with_capacity(512),
            text: with_text.then(Vec::new),
            flushed: 0,
            counts,
            led: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, at: Time, event: Written) {
        if let Some(text) = &mut self.text {
            let line = TracedLine { format: FORMAT, node: self.node.0.into(), at, event: event.clone() };
            text.push(serde_json::to_string(&line).expect("a trace line has only string keys") + "\n");
        }
        let (name, event) = convert(event);
        self.count(name);
        if let TraceEvent::Role { role, term } = event {
            self.count(match role {
                Role::Follower => "role follower",
                Role::PreCandidate => "role pre_candidate",
                Role::Candidate => "role candidate",
                Role::Leader => "role leader",
            });
            self.led.extend((role == Role::Leader).then_some(term));
        }
        self.lines.push(TraceLine { at_ns: at, event });
    }

    pub(super) fn flush(&mut self) {
        self.flushed = self.lines.len();
    }

    /// Records the end of the node, at this failpoint if any. The lines that it has not flushed are lost.
    pub(super) fn exit(&mut self, at: Time, failpoint: Option<&str>) {
        self.lines.truncate(self.flushed);
        self.text.iter_mut().for_each(|text| text.truncate(self.flushed));
        if let Some(name) = failpoint {
            self.push(at, Written::Failpoint { name: name.to_owned() });
        }
        let line = TraceLine { at_ns: at, event: TraceEvent::Exit };
        self.text.iter_mut().for_each(|text| text.push(line.to_json(self.node)));
        self.lines.push(line);
        self.count("exit");
        self.flush();
    }

    fn count(&mut self, name: &str) {
        self.counts.iter_mut().filter(|(counted, _)| counted == name).for_each(|(_, times)| *times += 1);
    }
}

/// Returns the name of an event in a trace file, and the event that the checkers would read from this file.
fn convert(event: Written) -> (&'static str, TraceEvent) {
    let node_id = |node: raft::NodeId| NodeId(u16::try_from(node).unwrap_or(u16::MAX));
    let ids = |nodes: &[raft::NodeId]| nodes.iter().copied().map(node_id).collect();
    let digest = |digest: trace::Digest| Digest(digest.0);
    match event {
        Written::Boot { term, vote, snapshot_index, last_index, last_term, torn_bytes, .. } => (
            "boot",
            TraceEvent::Boot {
                term,
                vote: vote.map(node_id),
                snapshot_index,
                last_index,
                last_term,
                torn_bytes,
            },
        ),
        Written::Term { term } => ("term", TraceEvent::Term { term }),
        Written::Role { role, term } => ("role", TraceEvent::Role { role: role_of(role), term }),
        Written::Vote { term, candidate } => {
            ("vote", TraceEvent::Vote { term, candidate: node_id(candidate) })
        }
        Written::Append { term, prev_term, first_index, entries } => (
            "append",
            TraceEvent::Append {
                term,
                prev_term,
                first_index,
                entries: entries.into_iter().map(|(term, entry)| (term, digest(entry))).collect(),
            },
        ),
        Written::Truncate { from_index } => ("truncate", TraceEvent::Truncate { from_index }),
        Written::Durable { index, entry_term } => ("durable", TraceEvent::Durable { index, entry_term }),
        Written::Commit { term, index, entry_term } => {
            ("commit", TraceEvent::Commit { term, index, entry_term })
        }
        Written::Apply { index, entry_term, digest, state, request } => (
            "apply",
            TraceEvent::Apply {
                index,
                entry_term,
                digest: Digest(digest.0),
                state: Digest(state.0),
                request: request.map(|request| Digest(request.0)),
            },
        ),
        Written::Snapshot { index, entry_term, origin, data, members } => (
            "snapshot",
            TraceEvent::Snapshot {
                index,
                entry_term,
                origin: origin_of(origin),
                data: digest(data),
                members: Some(Box::new(Members {
                    voters: ids(&members.voters),
                    learners: ids(&members.learners),
                })),
            },
        ),
        Written::Restore { index, state } => ("restore", TraceEvent::Restore { index, state: digest(state) }),
        Written::Members { index, voters, learners } => {
            ("members", TraceEvent::Members { index, voters: ids(&voters), learners: ids(&learners) })
        }
        Written::PreVote { term } => ("pre_vote", TraceEvent::PreVote { term }),
        Written::PreVoteAnswer { term, candidate, answer } => (
            "pre_vote_answer",
            TraceEvent::PreVoteAnswer { term, candidate: node_id(candidate), answer: answer_of(answer) },
        ),
        Written::CampaignLost { term, votes, voters } => {
            ("campaign_lost", TraceEvent::CampaignLost { term, votes, voters })
        }
        Written::Read { term, index, lease_age_ms } => {
            ("read", TraceEvent::Read { term, index, lease_age_ms })
        }
        Written::MembersCommitted { index } => ("members_committed", TraceEvent::MembersCommitted { index }),
        Written::Matched { term, follower } => {
            ("matched", TraceEvent::Matched { term, follower: node_id(follower) })
        }
        Written::SnapshotChunk { index, offset } => {
            ("snapshot_chunk", TraceEvent::SnapshotChunk { index, offset })
        }
        Written::SnapshotSent { index, to } => {
            ("snapshot_sent", TraceEvent::SnapshotSent { index, to: node_id(to) })
        }
        Written::Transfer { term, to, phase } => {
            ("transfer", TraceEvent::Transfer { term, to: node_id(to), phase: phase_of(phase) })
        }
        Written::VoteStored { term } => ("vote_stored", TraceEvent::VoteStored { term }),
        Written::Messages { to, count } => ("messages", TraceEvent::Messages { to: node_id(to), count }),
        Written::Failpoint { name } => ("failpoint", TraceEvent::Failpoint { name }),
    }
}

fn role_of(role: raft::Role) -> Role {
    match role {
        raft::Role::Follower => Role::Follower,
        raft::Role::PreCandidate => Role::PreCandidate,
        raft::Role::Candidate => Role::Candidate,
        raft::Role::Leader => Role::Leader,
    }
}

fn origin_of(origin: trace::SnapshotOrigin) -> SnapshotOrigin {
    match origin {
        trace::SnapshotOrigin::Taken => SnapshotOrigin::Taken,
        trace::SnapshotOrigin::Installed => SnapshotOrigin::Installed,
    }
}

fn answer_of(answer: trace::PreVoteAnswer) -> PreVoteAnswer {
    match answer {
        trace::PreVoteAnswer::Granted => PreVoteAnswer::Granted,
        trace::PreVoteAnswer::LeaderAlive => PreVoteAnswer::LeaderAlive,
        trace::PreVoteAnswer::LogBehind => PreVoteAnswer::LogBehind,
        trace::PreVoteAnswer::TermPassed => PreVoteAnswer::TermPassed,
    }
}

fn phase_of(phase: trace::TransferPhase) -> TransferPhase {
    match phase {
        trace::TransferPhase::Requested => TransferPhase::Requested,
        trace::TransferPhase::Sent => TransferPhase::Sent,
        trace::TransferPhase::Done => TransferPhase::Done,
        trace::TransferPhase::Abandoned => TransferPhase::Abandoned,
    }
}
