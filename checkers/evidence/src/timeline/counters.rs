//! The named counters. A counter decides nothing: everything that it counts can happen in a correct run.
//!
//! To add one, add it to [`COUNTERS`]. Scenarios can then wait for it and expect it, reports show it, and
//! series compare it.

use super::state::ClusterState;
use crate::history::{MILLISECOND, NodeId, Time};
use crate::trace::{PreVoteAnswer, Role, SnapshotOrigin, TraceEvent, TransferProgress};
use crate::{Expectations, Observable};
use Counting::{Answers, Duration, Elsewhere, Events, OnlyLive, Onsets, Value, Writes};

/// A number about a run.
#[derive(Debug)]
pub struct Counter {
    /// A plural, or a name that ends with its unit.
    pub name: &'static str,
    /// What it counts, in one line.
    pub about: &'static str,
    /// One such event in plain words, if it is among those that faults are meant to provoke. Reports show
    /// only these counters by default.
    pub phrase: Option<&'static str>,
    /// The events that the evidence must show.
    pub needs: &'static [Observable],
    /// Whether its event is part of a failover that a fault has forced.
    pub needs_failover: bool,
    /// Whether its event is a request to the old leader.
    pub asks_old_leader: bool,
    /// Whether it counts attempts to get elected. With PreVote, most of them end before the node becomes a
    /// candidate, so the evidence must show pre-candidates too.
    counts_attempts: bool,
    pub(super) counting: Counting,
}

/// How a counter gets its value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Counting {
    /// The trace events that this function accepts, by node. It gets the state before the event.
    Events(fn(&ClusterState, NodeId, &TraceEvent) -> bool),
    /// How often this condition begins to hold.
    Onsets(fn(&ClusterState) -> bool),
    /// For how many milliseconds this condition holds.
    Duration(fn(&ClusterState) -> bool),
    /// A value that follows from the last state; `None` if the run does not have it.
    Value(fn(&ClusterState) -> Option<u64>),
    /// The successful operations, by node.
    Answers,
    /// The acknowledged writes that this function accepts, by node. It gets the time of the request.
    Writes(fn(&ClusterState, NodeId, Time) -> bool),
    /// The switch or the disks count it by node during the run, and no file records it.
    OnlyLive,
    /// A checker or a series computes it after the run.
    Elsewhere,
}

/// The name of the counter of successful operations.
pub const ANSWERS: &str = "answers";

/// All counters, in the order in which tables show them.
pub const COUNTERS: &[Counter] = &[
    // Clients.
    Counter {
        name: ANSWERS,
        about: "successful operations, by the node that the client asked first",
        needs: &[],
        ..counter(Answers)
    },
    Counter {
        name: "write_gap_ms",
        about: "the longest time without an acknowledged write, not counting the time in which faults left the clients no node with a majority",
        needs: &[],
        ..counter(Value(|state| Some(state.write_gap / MILLISECOND)))
    },
    Counter {
        name: "outage_ms",
        about: "like `write_gap_ms`, but without the gaps that ended before the first fault",
        needs: &[],
        ..counter(Value(|state| Some(state.outage? / MILLISECOND)))
    },
    Counter {
        name: "checked_writes",
        about: "acknowledged writes whose keys were read at the end; it needs a workload such as `set`",
        needs: &[],
        ..counter(Elsewhere)
    },
    Counter {
        name: "lost_writes",
        about: "checked writes that the final reads through all nodes missed; it needs a workload such as `set`",
        needs: &[],
        ..counter(Elsewhere)
    },
    Counter {
        name: "minority_writes",
        about: "writes that were sent and acknowledged in a part of the network without a majority of the voters; during a replacement, those are the new voters, from `until joint` on",
        needs: &[],
        ..counter(Writes(is_minority_write))
    },
    // Leaders.
    Counter {
        name: "leader_changes",
        about: "elections won after the first one; `until leader` waits for one",
        ..counter(Events(is_leader_change))
    },
    Counter {
        name: "minority_leaders",
        about: "elections won by a node that reached no majority of the voters; during a replacement, those are the new voters, from `until joint` on",
        ..counter(Events(|state, node, event| {
            is_leader_change(state, node, event)
                && state.replacing_since <= state.now
                && state.links.lacks_majority(node)
        }))
    },
    Counter {
        name: "term_rise",
        about: "increase of the highest term of any node",
        needs: &[Observable::Leader, Observable::Term],
        ..counter(Value(|state| Some(state.highest_term - state.first_term)))
    },
    Counter {
        name: "leader_losses",
        about: "faults that keep the leader's heartbeats from reaching a connected majority",
        ..counter(Onsets(has_lost_leader))
    },
    Counter {
        name: "successor_writes",
        about: "faults on a leader during which a new leader acknowledged a write",
        needs_failover: true,
        ..counter(Onsets(|state| {
            state.forced_failover().is_some_and(|failover| !failover.written.is_empty())
        }))
    },
    Counter {
        name: "successors",
        about: "failovers in which the new leader acknowledged a write, and a client then asked the old leader for the same key",
        phrase: Some("failover with a request to the old leader"),
        needs_failover: true,
        asks_old_leader: true,
        ..counter(Onsets(|state| state.forced_failover().is_some_and(|failover| failover.is_asked)))
    },
    Counter {
        name: "deposed_reads",
        about: "old leaders that still led when they got a read of a key that their successor had written (Raft thesis, 6.4)",
        asks_old_leader: true,
        ..counter(Onsets(|state| state.failover.as_ref().is_some_and(|failover| failover.is_read_as_leader)))
    },
    Counter {
        name: "two_leaders",
        about: "periods in which several nodes considered themselves leader, which is correct in different terms",
        phrase: Some("overlap of an old and a new leader"),
        ..counter(Onsets(|state| state.leaders().count() > 1))
    },
    Counter {
        name: "two_leaders_ms",
        about: "time in which several running nodes considered themselves leader, until the final heal",
        ..counter(Duration(has_two_running_leaders))
    },
    Counter {
        name: "leaderless_ms",
        about: "time in which no node considered itself leader although one was connected with a majority, until the final heal",
        ..counter(Duration(lacks_leader))
    },
    Counter {
        name: "stable_after_ms",
        about: "time from the last heal to the last won election; 0 if there was none after the heal",
        ..counter(Value(|state| Some(state.last_election.saturating_sub(state.last_heal?) / MILLISECOND)))
    },
    Counter {
        name: "step_downs",
        about: "leaders that stepped down without having seen a newer term (Raft thesis, 6.2)",
        ..counter(Events(is_step_down))
    },
    Counter {
        name: "transfers",
        about: "times that a leader asked its successor to campaign (Raft thesis, 3.10)",
        needs: &[Observable::Leader, Observable::Transfer],
        ..counter(Events(|_, _, event| {
            matches!(event, TraceEvent::Transfer { progress: TransferProgress::Sent, .. })
        }))
    },
    // Elections.
    Counter {
        name: "timeouts",
        about: "rounds of PreVotes, and campaigns",
        needs: &[Observable::Leader, Observable::Role, Observable::Candidate],
        counts_attempts: true,
        ..counter(Events(is_timeout))
    },
    Counter {
        name: "campaigns",
        about: "votes of nodes for themselves",
        needs: &[Observable::Leader, Observable::Role, Observable::Candidate],
        ..counter(Events(
            |_, node, event| matches!(event, TraceEvent::Vote { candidate, .. } if *candidate == node),
        ))
    },
    Counter {
        name: "votes",
        about: "all votes, as far as the logs show them",
        needs: &[Observable::Leader, Observable::Role, Observable::Candidate],
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::Vote { .. })))
    },
    Counter {
        name: "split_votes",
        about: "terms with several candidates",
        needs: &[Observable::Leader, Observable::Candidate],
        phrase: Some("term with several candidates"),
        ..counter(Events(is_second_candidate))
    },
    Counter {
        name: "challenges",
        about: "nodes that tried to get elected although the leader was connected to a majority (Raft thesis, 4.2.3 and 9.6)",
        needs: &[Observable::Leader, Observable::Role, Observable::Candidate],
        phrase: Some("PreVote or campaign against a healthy leader"),
        counts_attempts: true,
        ..counter(Events(is_challenge))
    },
    Counter {
        name: "quorumless_terms",
        about: "new terms that a node began without being in a healthy majority whose nodes are all connected",
        needs: &[Observable::Leader, Observable::Term],
        ..counter(Events(is_quorumless_term))
    },
    Counter {
        name: "terms_ahead",
        about: "by how much the highest term of any node exceeded that of the last leader in the end, or when `until rejoined` gave up",
        needs: &[Observable::Leader, Observable::Term],
        ..counter(Value(|state| state.terms_ahead_before_test.or(state.terms_ahead())))
    },
    Counter {
        name: "term_jumps",
        about: "times that the highest term rose by more than one, so that neither a log nor a status showed who began a term",
        needs: &[Observable::Leader, Observable::Term],
        ..counter(Events(is_term_jump))
    },
    Counter {
        name: "refused_pre_votes",
        about: "PreVotes that were refused because of a live leader (Raft thesis, 9.6)",
        needs: &[Observable::Leader, Observable::Role, Observable::PreVoteRefused],
        ..counter(Events(|state, _, event| {
            matches!(event, TraceEvent::PreVoteAnswer { answer: PreVoteAnswer::LeaderAlive, .. })
                && working_leader(state).is_some()
        }))
    },
    Counter {
        name: "quorum_losses",
        about: "periods in which the faults left no node connected with a majority",
        needs: &[],
        ..counter(Onsets(|state| state.links.disturbed && state.links.could_lead().next().is_none()))
    },
    // Logs and snapshots.
    Counter {
        name: "commits",
        about: "increases of the commit index of a node",
        needs: &[Observable::Entry],
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::Commit { .. })))
    },
    Counter {
        name: "appends",
        about: "batches of entries that a node appended to its log",
        needs: &[Observable::Entry],
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::Append { .. })))
    },
    Counter {
        name: "truncations",
        about: "removals of conflicting entries from the end of a log (Raft paper, 5.3)",
        needs: &[Observable::Leader, Observable::Truncation],
        phrase: Some("log truncation"),
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::Truncate { .. })))
    },
    Counter {
        name: "member_changes",
        about: "configurations that a node began to use",
        needs: &[Observable::Leader, Observable::Voters],
        ..counter(Events(|_, _, event| {
            matches!(event, TraceEvent::Members { .. } | TraceEvent::Voters { .. })
        }))
    },
    Counter {
        name: "snapshots",
        about: "snapshots that a node took or installed",
        needs: &[Observable::Leader, Observable::SnapshotInstalled],
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::Snapshot { .. })))
    },
    Counter {
        name: "taken_snapshots",
        about: "snapshots that a node took of its own state",
        needs: &[Observable::Leader, Observable::SnapshotTaken],
        ..counter(Events(|_, _, event| {
            matches!(event, TraceEvent::Snapshot { origin: SnapshotOrigin::Taken, .. })
        }))
    },
    Counter {
        name: "sent_snapshots",
        about: "snapshots that a leader began to send",
        needs: &[Observable::Entry],
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::SnapshotSent { .. })))
    },
    Counter {
        name: "installed_snapshots",
        about: "snapshots that a node received from its leader (Raft paper, 7)",
        needs: &[Observable::Leader, Observable::SnapshotInstalled],
        phrase: Some("snapshot installation"),
        ..counter(Events(|_, _, event| {
            matches!(event, TraceEvent::Snapshot { origin: SnapshotOrigin::Installed, .. })
        }))
    },
    Counter {
        name: "restores",
        about: "state machines that were loaded from a snapshot",
        needs: &[Observable::Entry],
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::Restore { .. })))
    },
    // Machines.
    Counter {
        name: "exits",
        about: "exits of nodes, for any reason",
        ..counter(Events(|_, _, event| matches!(event, TraceEvent::Exit)))
    },
    Counter {
        name: "syncs",
        about: "syncs that a node has begun, in a run with disk faults; only for `until`",
        needs: &[],
        ..counter(OnlyLive)
    },
    Counter {
        name: "packets",
        about: "packets of a node to other nodes; only for `until`",
        needs: &[],
        ..counter(OnlyLive)
    },
    Counter {
        name: "packets_per_s",
        about: "packets per second between nodes; only for a series",
        needs: &[],
        ..counter(Elsewhere)
    },
];

/// The defaults of a counter: it needs logs that show the leaders.
const fn counter(counting: Counting) -> Counter {
    Counter {
        name: "",
        about: "",
        phrase: None,
        needs: &[Observable::Leader],
        needs_failover: false,
        asks_old_leader: false,
        counts_attempts: false,
        counting,
    }
}

pub(super) fn position(name: &str) -> usize {
    COUNTERS.iter().position(|counter| counter.name == name).expect("names are checked when they are read")
}

impl Counter {
    /// Returns the counter with this name, which may lack the `s` of its plural.
    pub fn find(name: &str) -> Option<&'static Self> {
        COUNTERS.iter().find(|counter| counter.name == name || counter.name.strip_suffix('s') == Some(name))
    }

    /// Returns what the description of a system must add, so that its runs show this counter.
    pub fn lacks(&self, expected: &Expectations) -> Option<String> {
        expected.shown.lacks(&self.needs_in(expected))
    }

    /// Returns the events that the evidence of a run with these settings must show.
    pub fn needs_in(&self, expected: &Expectations) -> Vec<Observable> {
        let mut needed = self.needs.to_vec();
        if self.counts_attempts && expected.raft.is_some_and(|raft| raft.pre_vote) {
            needed.push(Observable::PreCandidate);
        }
        needed
    }

    /// Whether each node has its own value.
    pub fn is_by_node(&self) -> bool {
        matches!(self.counting, Events(_) | Answers | OnlyLive)
    }

    /// Whether the timeline counts it, so that each rise comes with an event.
    pub fn follows_events(&self) -> bool {
        !matches!(self.counting, OnlyLive | Elsewhere)
    }

    /// Whether it rises during the run, so that a scenario can wait for it.
    pub fn is_live(&self) -> bool {
        self.is_by_node() || matches!(self.counting, Onsets(_))
    }
}

/// A leader that resumes its term after a restart was not elected again.
fn is_leader_change(state: &ClusterState, node: NodeId, event: &TraceEvent) -> bool {
    let TraceEvent::Role { role: Role::Leader, term } = *event else { return false };
    state.newest.is_some_and(|newest| newest != (term, node))
}

/// A paused leader cannot step down, so its time would only measure the length of the pause.
fn has_two_running_leaders(state: &ClusterState) -> bool {
    let running = state.leaders().filter(|(node, _)| !state.is_paused(*node));
    !state.is_healed && running.count() > 1
}

/// While the faults leave no node a majority, no system can elect a leader.
fn lacks_leader(state: &ClusterState) -> bool {
    !state.is_healed
        && state.newest.is_some()
        && state.leader().is_none()
        && (!state.links.disturbed || state.links.possible_leaders().next().is_some())
}

fn has_lost_leader(state: &ClusterState) -> bool {
    let Some((_, leader)) = state.newest else { return false };
    let is_unheard = |&node: &NodeId| !state.links.receives_from(node, leader);
    state.links.topology.members().iter().any(is_unheard)
        && state.links.connected_majority().is_some_and(|nodes| nodes.iter().all(is_unheard))
}

fn is_step_down(state: &ClusterState, node: NodeId, event: &TraceEvent) -> bool {
    let TraceEvent::Role { role, term } = *event else { return false };
    role != Role::Leader && state.leaders().any(|leader| leader == (node, term))
}

/// A candidate that campaigns again may trace only its vote, and a log may show only the role. The first of
/// the two counts.
fn is_timeout(state: &ClusterState, node: NodeId, event: &TraceEvent) -> bool {
    let term = match *event {
        TraceEvent::PreVote { .. } => return true,
        TraceEvent::Role { role: Role::Candidate, term } => term,
        TraceEvent::Vote { term, candidate } if candidate == node => term,
        _ => return false,
    };
    let has_role = state
        .nodes
        .get(&node)
        .is_some_and(|latest| latest.role == Some(Role::Candidate) && latest.term == term);
    let has_voted = state.candidates.get(&term).is_some_and(|nodes| nodes.contains(&node));
    !has_role && !has_voted
}

fn is_second_candidate(state: &ClusterState, node: NodeId, event: &TraceEvent) -> bool {
    let TraceEvent::Vote { term, candidate } = *event else { return false };
    candidate == node
        && state.candidates.get(&term).is_some_and(|others| others.len() == 1 && !others.contains(&node))
}

fn is_quorumless_term(state: &ClusterState, node: NodeId, event: &TraceEvent) -> bool {
    let Some(term) = event.entered_term() else { return false };
    let Some((led_term, leader)) = state.newest else { return false };
    let is_resignation = state.resigns_into_next_term && node == leader && term == led_term.saturating_add(1);
    term > state.highest_term
        && !is_resignation
        && (state.links.lacks_majority(node) || state.links.connected_majority().is_none())
}

/// The node may have forwarded the write to any node that it reaches.
fn is_minority_write(state: &ClusterState, node: NodeId, requested_at: Time) -> bool {
    let links = &state.links;
    state.last_cut.is_some_and(|cut| cut.max(state.replacing_since) <= requested_at)
        && links.topology.members().contains(&node)
        && links.running.contains(&node)
        && !links.possible_leaders().any(|leader| links.connected(node, leader))
}

fn is_term_jump(state: &ClusterState, _: NodeId, event: &TraceEvent) -> bool {
    state.newest.is_some()
        && event.entered_term().is_some_and(|term| term.saturating_sub(state.highest_term) > 1)
}

fn is_challenge(state: &ClusterState, node: NodeId, event: &TraceEvent) -> bool {
    matches!(event, TraceEvent::Role { role: Role::Candidate | Role::PreCandidate, .. })
        && working_leader(state).is_some_and(|leader| leader != node)
}

/// The leader, if it is connected with a majority.
fn working_leader(state: &ClusterState) -> Option<NodeId> {
    state.leader().map(|(leader, _)| leader).filter(|&leader| !state.links.lacks_majority(leader))
}
