//! Checks the outputs of all nodes and reports violations of Raft's guarantees.
//!
//! The monitor checks the guarantees in Figure 3 of the Raft paper, and that reads return all acknowledged
//! writes. The monitor uses only the outputs of the protocol core and shares no code with it. The monitor
//! therefore does not repeat the core's mistakes.

use std::collections::{BTreeMap, BTreeSet};

use evidence::trace::{Role, TraceEvent};
use raft_kv::raft::{Entry, Index, NodeId, Output, Payload, Raft, RequestId, Term};

use super::network::Node;

/// The outputs seen so far, and the violations found in them.
#[derive(Debug, Default)]
pub(crate) struct SafetyMonitor {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(NodeId, Term), NodeId>,
    applied: BTreeMap<Index, Entry>,
    terms: BTreeMap<NodeId, Term>,
    /// The last applied index of each node since its last start.
    states: BTreeMap<NodeId, Index>,
    answered: BTreeSet<String>,
    /// For each read, the writes that were acknowledged before the read started.
    reads: BTreeMap<RequestId, BTreeSet<String>>,
    violations: Vec<String>,
    /// The kinds of all violations so far.
    pub(crate) kinds: BTreeSet<&'static str>,
}

impl SafetyMonitor {
    pub(crate) fn read_begins(&mut self, request: RequestId) {
        self.reads.insert(request, self.answered.clone());
    }

    /// Records that a node has restarted. The node's term may be lower than before the crash if the last term
    /// was not durable.
    pub(crate) fn restarted(&mut self, id: NodeId) {
        self.terms.remove(&id);
        self.states.remove(&id);
    }

    pub(crate) fn answered(&mut self, command: &str) {
        self.answered.insert(command.to_owned());
    }

    pub(crate) fn take_violations(&mut self) -> Vec<String> {
        std::mem::take(&mut self.violations)
    }

    fn violation(&mut self, kind: &'static str, what: &str) {
        self.kinds.insert(kind);
        self.violations.push(format!("{kind}: {what}"));
    }

    /// Checks an output after the node has carried it out.
    pub(crate) fn output(&mut self, id: NodeId, node: &Node, output: &Output) {
        match output {
            Output::Trace(TraceEvent::Role { role: Role::Leader, term }) => {
                let other = *self.leaders.entry(*term).or_insert(id);
                if other != id {
                    self.violation("election-safety", &format!("n{other} and n{id} lead term {term}"));
                }
                self.leader_has_all(id, node.raft.as_ref().expect("it has just stepped"));
            }
            Output::Trace(TraceEvent::Vote { term, candidate }) => {
                let candidate = NodeId::from(candidate.0);
                let other = *self.votes.entry((id, *term)).or_insert(candidate);
                if other != candidate {
                    let what = format!("n{id} votes for n{other} and n{candidate} in term {term}");
                    self.violation("durable-votes", &what);
                }
            }
            Output::Trace(TraceEvent::Term { term }) => {
                let before = self.terms.insert(id, *term).unwrap_or(0);
                if before > *term {
                    self.violation("terms", &format!("n{id} goes back from term {before} to {term}"));
                }
            }
            Output::Apply(entries) => {
                for entry in entries {
                    self.state_moves(id, entry.index);
                    let other = self.applied.entry(entry.index).or_insert_with(|| entry.clone());
                    if other != entry {
                        let other = name(other);
                        let here = name(entry);
                        let what = format!("n{id} applies {here} where another applied {other}");
                        self.violation("state-machine-safety", &what);
                    }
                }
            }
            Output::Restore(snapshot) => {
                self.state_moves(id, snapshot.index);
                self.state_is_a_prefix(id, &node.state);
            }
            Output::ReadReady { request } => {
                let seen: BTreeSet<_> = node.state.iter().cloned().collect();
                let known = self.reads.get(request).expect("a read is served after it began");
                let missing: Vec<_> = known.difference(&seen).cloned().collect();
                if !missing.is_empty() {
                    self.violation("linearizable", &format!("a read at n{id} misses {}", missing.join(" ")));
                }
            }
            Output::Trace(_)
            | Output::Log(_)
            | Output::Send(_)
            | Output::Write(_)
            | Output::Rejected { .. }
            | Output::Transferred { .. }
            | Output::Members(_)
            | Output::AckEarly { .. } => {}
        }
    }

    /// Checks leader completeness (§5.4.3): a new leader has all entries that any node has applied.
    fn leader_has_all(&mut self, id: NodeId, leader: &Raft) {
        let log = leader.entries();
        let first = log.first().map_or(leader.last_index() + 1, |entry| entry.index);
        for (index, entry) in
            self.applied.range(first..).map(|(index, entry)| (*index, entry.clone())).collect::<Vec<_>>()
        {
            if log.iter().find(|stored| stored.index == index) != Some(&entry) {
                self.violation("leader-completeness", &format!("n{id} leads without {}", name(&entry)));
                return;
            }
        }
    }

    /// Checks that a state machine applies entries in order and never goes back.
    fn state_moves(&mut self, id: NodeId, to: Index) {
        let before = self.states.insert(id, to).unwrap_or(0);
        if to <= before {
            self.violation(
                "state-machine-safety",
                &format!("the state of n{id} goes back from {before} to {to}"),
            );
        }
    }

    fn state_is_a_prefix(&mut self, id: NodeId, state: &[String]) {
        let commands = self.applied.values().filter_map(|entry| match &entry.payload {
            Payload::Noop | Payload::Members { .. } => None,
            Payload::Command { command, .. } => Some(String::from_utf8_lossy(command).into_owned()),
        });
        if !commands.take(state.len()).eq(state.iter().cloned()) {
            self.violation("state-machine-safety", &format!("n{id} restores a state that no node had"));
        }
    }

    /// Checks log matching (§5.3): if two logs have an entry in common, they agree on all earlier entries.
    pub(crate) fn compare_logs<'a>(&mut self, nodes: impl Iterator<Item = &'a Node>) {
        let logs: Vec<_> =
            nodes.filter_map(|node| node.raft.as_ref().map(|raft| (node.id(), raft.entries()))).collect();
        for (i, (left, one)) in logs.iter().enumerate() {
            for (right, two) in &logs[i + 1..] {
                let two: BTreeMap<Index, &Entry> = two.iter().map(|entry| (entry.index, entry)).collect();
                let common: Vec<_> =
                    one.iter().filter_map(|entry| Some((entry, *two.get(&entry.index)?))).collect();
                let Some(last) = common.iter().rposition(|(one, two)| one.term == two.term) else { continue };
                if let Some((one, two)) = common[..=last].iter().find(|(one, two)| one != two) {
                    let what = format!("n{left} has {} and n{right} has {}", name(one), name(two));
                    self.violation("log-matching", &format!("{what} before an entry that both have"));
                }
            }
        }
    }
}

/// Returns an entry in the format of the stories: index@term, and the command.
pub(crate) fn name(entry: &Entry) -> String {
    let Entry { index, term, payload } = entry;
    match payload {
        Payload::Noop => format!("{index}@{term}"),
        Payload::Members { .. } => format!("{index}@{term}:members"),
        Payload::Command { command, .. } => format!("{index}@{term}:{}", String::from_utf8_lossy(command)),
    }
}
