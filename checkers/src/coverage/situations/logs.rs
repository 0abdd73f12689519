//! Situations around logs: conflicting entries, removed entries, entries that a later leader commits, and the
//! situations of Figure 8 in the Raft paper.

use std::collections::BTreeSet;

use super::cluster::Cluster;
use super::moment::Moment;
use super::{Frequent, Seen, Situation, Watch};
use crate::evidence::TraceCoverage;
use crate::history::trace::{LogIndex, Role, Term, TraceEvent};
use crate::history::{EventRef, NodeId};
use crate::raft::log_view::Holding;

/// After leader changes, the logs of nodes can contain conflicting entries.
pub(super) const DIVERGENT_LOGS: Situation = Situation {
    name: "divergent-logs",
    about: "two nodes held different entries at one index",
    source: "Raft paper, section 5.3, Figure 7",
    needs: TraceCoverage::Everything,
    steps: &[
        "a node appended",
        "it did so after the first term",
        "another node held a different entry at that index",
    ],
    watch: || Box::<DivergentLogs>::default(),
};

#[derive(Default)]
struct DivergentLogs {
    /// The pairs of nodes whose logs are known to conflict, so that each conflict is counted only once.
    diverged: BTreeSet<(NodeId, NodeId)>,
    first_term: Option<Term>,
}

impl Watch for DivergentLogs {
    fn frequent(&self) -> &'static [Frequent] {
        &[Frequent::Append]
    }

    fn after(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, event)) = now.traced() else { return };
        let TraceEvent::Append { term, first_index, entries, .. } = event else {
            if matches!(event, TraceEvent::Truncate { .. } | TraceEvent::Boot { .. }) {
                self.diverged.retain(|&(a, b)| a != id && b != id);
            }
            return;
        };
        seen.step(0);
        if *self.first_term.get_or_insert(*term) == *term {
            return;
        }
        seen.step(1);
        // If two logs contain the same entry, all entries before it are the same too (log matching). So if two logs
        // differ in any of the new entries, they also differ at the last index that both logs contain.
        let last = first_index + entries.len() as LogIndex - 1;
        for (other, node) in cluster.nodes().filter(|&(other, _)| other != id) {
            let common = last.min(node.log.last().unwrap_or(0));
            if common < *first_index {
                continue;
            }
            let mine = entries[(common - first_index) as usize].0;
            let pair = (id.min(other), id.max(other));
            match node.log.holding(common) {
                Holding::Term(theirs) if theirs != mine => {
                    if self.diverged.insert(pair) {
                        seen.reached(now.time, || {
                            let text = format!("at {common} {id} held term {mine} and {other} term {theirs}");
                            (text, vec![now.locate()])
                        });
                    }
                }
                Holding::Term(_) => drop(self.diverged.remove(&pair)),
                Holding::Missing { .. } | Holding::Unknown => {}
            }
        }
    }
}

/// Raft repairs divergent logs by removing the conflicting entries.
pub(super) const TAIL_TRUNCATED: Situation = Situation {
    name: "tail-truncated",
    about: "a node removed entries from the end of its log that conflicted with its leader's",
    source: "Raft paper, section 5.3 and Figure 2, AppendEntries rule 3",
    needs: TraceCoverage::Everything,
    steps: &["a node removed entries from its log"],
    watch: || Box::new(TailTruncated),
};

struct TailTruncated;

impl Watch for TailTruncated {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, &TraceEvent::Truncate { from_index })) = now.traced() else { return };
        let last = cluster.node(id).and_then(|node| node.log.last());
        seen.reached(now.time, || {
            let text = match last {
                Some(last) => format!("{id} removed entries {from_index} to {last}"),
                None => format!("{id} removed entries from {from_index} on"),
            };
            (text, vec![now.locate()])
        });
    }
}

/// An entry that its leader could not commit may be lost, or a later leader may commit it. In the situation
/// `tail-survives`, a later leader commits the entry, although the client may have timed out.
pub(super) const TAIL_SURVIVES: Situation = Situation {
    name: "tail-survives",
    about: "a leader committed an entry that the leader of an older term had left uncommitted",
    source: "Raft paper, section 5.4.2",
    needs: TraceCoverage::Everything,
    steps: &[
        "a leader of a newer term held an uncommitted entry of an older term",
        "that leader committed it",
    ],
    watch: || Box::new(Inherited { goal: Goal::Committed, open: None }),
};

/// An uncommitted entry of an older term can still be lost, even if a majority holds it, because counting replicas does
/// not commit entries of older terms.
pub(super) const FIGURE_8_WINDOW: Situation = Situation {
    name: "figure-8-window",
    about: "an uncommitted entry of an older term was on a majority while a leader of a newer term led",
    source: "Raft paper, section 5.4.2, Figure 8 (c)",
    needs: TraceCoverage::Everything,
    steps: &[
        "a leader of a newer term held an uncommitted entry of an older term",
        "that entry was on a majority",
    ],
    watch: || Box::new(Inherited { goal: Goal::Majority, open: None }),
};

/// In addition to the conditions of `figure-8-window`, a node without the entry could win an election and overwrite the
/// entry. So the entry can still be committed or lost, as in Figure 8 of the Raft paper.
pub(super) const FIGURE_8_OVERWRITABLE: Situation = Situation {
    name: "figure-8-overwritable",
    about: "as figure-8-window, and a node without the entry had a log that ends in a newer term than the entry's",
    source: "Raft paper, section 5.4.2, Figure 8 (c) and (d)",
    needs: TraceCoverage::Everything,
    steps: &[
        "a leader of a newer term held an uncommitted entry of an older term",
        "that entry was on a majority",
        "a node without it had a log that ends in a newer term than the entry's",
    ],
    watch: || Box::new(Inherited { goal: Goal::Overwritable, open: None }),
};

#[derive(Clone, Copy, PartialEq, Eq)]
/// The event that completes the situation.
enum Goal {
    Majority,
    Overwritable,
    Committed,
}

/// Tracks the first uncommitted entry that a new leader holds, if this entry is from an older term. Tracking one entry
/// is enough, because later entries are never on more nodes than the first entry.
struct Inherited {
    goal: Goal,
    open: Option<InheritedEntry>,
}

struct InheritedEntry {
    leader: NodeId,
    leader_term: Term,
    index: LogIndex,
    entry_term: Term,
    elected_at: EventRef,
    /// Whether the entry has been seen on a majority.
    on_majority: bool,
}

impl Watch for Inherited {
    fn frequent(&self) -> &'static [Frequent] {
        &[Frequent::Append, Frequent::Commit]
    }

    fn after(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, event)) = now.traced() else { return };
        match *event {
            TraceEvent::Role { role: Role::Leader, term } => {
                let index = cluster.committed() + 1;
                let entry_term = cluster.node(id).and_then(|node| node.log.term(index));
                self.open = entry_term.filter(|entry_term| *entry_term < term).map(|entry_term| {
                    seen.step(0);
                    let (leader, elected_at) = (id, now.locate());
                    InheritedEntry {
                        leader,
                        leader_term: term,
                        index,
                        entry_term,
                        elected_at,
                        on_majority: false,
                    }
                });
                self.count_copies(now, cluster, seen);
            }
            TraceEvent::Append { .. } => self.count_copies(now, cluster, seen),
            TraceEvent::Commit { index, .. } => {
                let Some(open) = self.open.take_if(|open| open.index <= index) else { return };
                // If any node records the commit of the entry, the entry is no longer tracked. But the situation is
                // complete only if the new leader itself records the commit in its own term.
                if self.goal == Goal::Committed && id == open.leader {
                    seen.reached(now.time, || {
                        let InheritedEntry { leader, leader_term, index, entry_term, elected_at, .. } = open;
                        let text = format!("{leader}, leader of term {leader_term}, committed entry {index}");
                        (format!("{text} of term {entry_term}"), vec![elected_at, now.locate()])
                    });
                }
            }
            _ => {}
        }
    }
}

impl Inherited {
    fn count_copies(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some(open) = self.open.as_mut() else { return };
        let holds =
            |node: &super::cluster::Node<'_>| node.log.holding(open.index) == Holding::Term(open.entry_term);
        let copies: Vec<NodeId> = cluster.nodes().filter(|(_, node)| holds(node)).map(|(id, _)| id).collect();
        if self.goal == Goal::Committed || !cluster.is_majority(copies.iter().copied()) {
            return;
        }
        let mut text =
            format!("entry {} of term {} was on {} nodes", open.index, open.entry_term, copies.len());
        text.push_str(&format!(" while {} led term {}", open.leader, open.leader_term));
        let events = vec![open.elected_at.clone(), now.locate()];
        match self.goal {
            Goal::Majority => self.open = None,
            Goal::Overwritable => {
                if !open.on_majority {
                    open.on_majority = true;
                    seen.step(1);
                }
                let last_term = |node: &super::cluster::Node<'_>| node.log.term(node.log.last()?);
                let rival = cluster.nodes().find(|(_, node)| {
                    !holds(node) && last_term(node).is_some_and(|last| last > open.entry_term)
                });
                let Some((rival, node)) = rival else { return };
                let last = last_term(node).expect("it was found by its last term");
                text.push_str(&format!(", and {rival}, whose log ends in term {last}, did not hold it"));
                self.open = None;
            }
            Goal::Committed => return,
        }
        seen.reached(now.time, || (text, events));
    }
}
