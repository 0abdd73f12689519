//! The commits of all nodes, and the rules for who may commit an entry (Raft paper, Figure 2).
//!
//! A leader counts copies only for entries of its own term, because a later leader can overwrite an older
//! entry even if a majority has it (Figure 8). A follower commits only entries that a leader has committed.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use evidence::Evidence;
use evidence::history::NodeId;
use evidence::history::trace::{LogIndex, Place, Role, Term, TraceEvent};

use crate::finding::ViolationKind;
use crate::raft::Violations;
use crate::raft::leader_logs::{EntryId, LeaderLogs};

/// A change of the commit index of a node.
#[derive(Clone, Copy)]
pub(super) struct Commit<'a> {
    pub(super) entry: EntryId,
    pub(super) place: Place<'a>,
    /// The voters in the configuration of the node; `None` if the trace does not show them.
    pub(super) voters: Option<&'a [NodeId]>,
    /// The term of the node.
    term: Term,
    at_ns: u64,
}

pub(super) struct Commits<'a> {
    /// The commits of the leader of each term, in order of time.
    of_leaders: BTreeMap<Term, Vec<Commit<'a>>>,
    /// The commits of other nodes, except for those that repeat a commit of their leader.
    of_followers: Vec<Commit<'a>>,
}

impl<'a> Commits<'a> {
    pub(super) fn from_evidence(evidence: &'a Evidence) -> Self {
        let mut of_leaders: BTreeMap<Term, Vec<Commit<'a>>> = BTreeMap::new();
        let mut of_followers = Vec::new();
        for trace in &evidence.traces {
            let mut voters = None;
            let mut as_leader = None;
            for (place, event) in trace.events() {
                match *event {
                    TraceEvent::Members { voters: ref latest, .. } => voters = Some(latest.as_slice()),
                    TraceEvent::Role { role: Role::Leader, term } => {
                        as_leader = Some(of_leaders.entry(term).or_default());
                    }
                    TraceEvent::Boot { .. } | TraceEvent::Role { .. } => as_leader = None,
                    TraceEvent::Commit { term, index, entry_term } => {
                        let commit =
                            Commit { entry: (index, entry_term), place, voters, term, at_ns: place.at_ns() };
                        as_leader.as_deref_mut().unwrap_or(&mut of_followers).push(commit);
                    }
                    _ => {}
                }
            }
        }

        for commits in of_leaders.values_mut() {
            commits.sort_by_key(|commit| commit.at_ns);
        }

        // A follower's commit needs no check of its own if the leader of its term had committed the same
        // entry by then.
        of_followers.retain(|commit| {
            let Some(known) = of_leaders.get(&commit.term) else { return true };
            let same = known.binary_search_by_key(&commit.entry, |known| known.entry);
            !same.is_ok_and(|same| known[same].at_ns <= commit.at_ns)
        });

        Self { of_leaders, of_followers }
    }

    /// Returns the earliest commit of each entry, in the order of the entries. At equal times, the leader
    /// comes first.
    ///
    /// A leader can commit several entries at once and record only the last commit index. A follower with
    /// another configuration may then be the first to record a lower commit index. The lower commit index is
    /// left out, because the higher commit index of the leader is checked instead.
    pub(super) fn earliest(&self) -> Vec<&Commit<'a>> {
        let of_leaders = self.of_leaders.values().flatten();
        let mut reached: Vec<(u64, LogIndex)> =
            of_leaders.clone().map(|commit| (commit.at_ns, commit.entry.0)).collect();
        reached.sort_unstable();
        // Replace each index by the highest index that any leader had committed up to that time.
        let mut highest = 0;
        for (_, index) in &mut reached {
            highest = highest.max(*index);
            *index = highest;
        }
        let is_highest = |commit: &&Commit<'a>| {
            let by_then = reached.partition_point(|(at_ns, _)| *at_ns <= commit.at_ns);
            reached[..by_then].last().is_none_or(|(_, index)| *index <= commit.entry.0)
        };
        let mut earliest: Vec<_> = of_leaders.chain(&self.of_followers).filter(is_highest).collect();
        earliest.sort_by_key(|commit| (commit.entry, commit.at_ns));
        earliest.dedup_by_key(|commit| commit.entry);
        earliest
    }

    pub(super) fn judge_leaders(&self, violations: &mut Violations<'_>) {
        for &Commit { entry: (index, entry_term), place, term, .. } in self.of_leaders.values().flatten() {
            if entry_term < term {
                let what = format!(
                    "advanced its commit index to entry {index} of term {entry_term} as leader of term {term}"
                );
                violations.add(ViolationKind::LeaderCommittedAnEntryOfAnEarlierTerm, place, &what, &[]);
            }
        }
    }

    /// Checks the commits of followers. All nodes must have left a trace.
    pub(super) fn judge_followers(&self, evidence: &Evidence, violations: &mut Violations<'_>) {
        let leader_logs = LazyCell::new(|| LeaderLogs::from_evidence(evidence));
        for &Commit { entry: (index, entry_term), place, term, at_ns, .. } in &self.of_followers {
            let Some(of_leader) = self.of_leaders.get(&term) else { continue };
            let includes = |known: &Commit<'_>| {
                let is_same = |held| held == entry_term;
                known.entry.0 >= index
                    && (is_same(known.entry.1) || leader_logs.term(known.entry, index).is_none_or(is_same))
            };

            // The leader of the same term almost always has the commit, so it comes first.
            let leaders = [of_leader].into_iter().chain(self.of_leaders.values());
            let by_then =
                leaders.flat_map(|known| known[..known.partition_point(|known| known.at_ns <= at_ns)].last());
            if by_then.clone().any(includes) {
                continue;
            }

            let highest = by_then.max_by_key(|known| known.entry);
            let proof = highest.map(|&Commit { entry: (index, term), place, .. }| {
                (place, format!("had committed its log up to entry {index} of term {term}"))
            });
            let what = format!(
                "committed entry {index} of term {entry_term} as a follower in term {term}, but no leader had committed it"
            );
            violations.add(
                ViolationKind::FollowerCommittedAnEntryThatNoLeaderHadCommitted,
                place,
                &what,
                proof.as_slice(),
            );
        }
    }
}
