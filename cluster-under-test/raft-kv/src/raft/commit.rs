//! Committing entries and passing them to the state machine (§5.3, §5.4.2).
//!
//! A leader commits an entry of its own term when a majority of the voters has a durable replica. The
//! leader's own replica counts like any other replica. All entries before a committed entry are also
//! committed. Followers receive the commit index with the leader's next message. A node applies the committed
//! entries in order, and applies each entry only once until it restarts.

use evidence::trace::TraceEvent;

use super::{Index, NodeId, Output, Raft, RoleState};

impl Raft {
    /// Commits the entries that a quorum has. Does nothing unless this node is the leader.
    pub(super) fn advance_commit(&mut self) {
        let RoleState::Leader(leader) = &self.state else { return };
        if self.commit >= self.log.last_index() {
            return;
        }

        // Collect the match indexes of the nodes that count. The leader's own entries count only once they
        // are durable.
        let members = self.members();
        let counts = |node: &NodeId| {
            members.is_voter(*node) || (members.0.contains_key(node) && self.rules.counts_learners)
        };
        let others = leader.progress.iter().filter(|(node, _)| counts(node));
        let others = others.map(|(_, progress)| progress.matched);
        let own = (counts(&self.id()) || self.rules.counts_itself_when_removed).then_some(self.disk.durable);
        let mut matched: Vec<Index> = own.into_iter().chain(others).collect();
        if self.rules.counts_learners {
            // With the planted bug that counts learners, use only the highest match indexes, as many as there
            // are voters.
            matched.sort_unstable_by(|a, b| b.cmp(a));
            matched.truncate(members.voters().len());
        }

        let index = (self.rules.quorum_index)(self.rules, &matched);
        if index <= self.commit {
            return;
        }
        if self.rules.commits_only_current_term && self.log.term(index) != Some(self.term) {
            return;
        }

        self.commit_to(index);
        // A follower that forwarded a request answers its client when it applies the entry. Send the commit
        // index now, so that the client does not wait for the next heartbeat.
        self.broadcast();
        self.begin_round();
        self.drop_removed_members();
    }

    /// Raises the commit index to `index`, unless it is already at least as high.
    pub(super) fn commit_to(&mut self, index: Index) {
        self.invariant(index <= self.log.last_index(), "only entries in the log are committed");
        let index = index.min(self.log.last_index());
        if index <= self.commit {
            return;
        }
        let entry_term = self.log.term(index).expect("it is in the log and behind the base");
        let before = std::mem::replace(&mut self.commit, index);
        self.trace(TraceEvent::Commit { term: self.term, index, entry_term });
        self.trace_committed_members(before);
        self.apply();
    }

    fn apply(&mut self) {
        let entries = self.log.range(self.applied + 1, self.commit);
        let Some(last) = entries.last() else { return };
        self.applied = last.index;
        self.outputs.push(Output::Apply(entries));
        self.serve_applied_reads();
    }

    /// Whether the leader has committed an entry in its term. After this first commit, the leader's commit
    /// index includes all entries that former leaders committed.
    pub(super) fn has_committed_in_term(&self) -> bool {
        self.log.term(self.commit) == Some(self.term)
    }
}
