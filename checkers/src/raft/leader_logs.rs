//! The logs that the leaders of a run have created, as one tree.
//!
//! The leader of a term creates consecutive entries after the last entry of its log. By log matching, the
//! index and the term of one entry then determine all earlier entries, on every node:
//!
//! ```text
//! 1@1 ── 2@1 ── 3@1
//!         └──── 3@2 ── 4@2 ── 5@4
//! ```
//!
//! So the tree also shows entries that a node received in a snapshot or found on its disk. If a term had two
//! leaders, or if a log contradicts the tree, all entries are unknown. Other checkers report these
//! violations.

use std::collections::BTreeMap;
use std::fmt;

use evidence::Evidence;
use evidence::history::NodeId;
use evidence::history::trace::{LogIndex, Place, Role, Term, TraceEvent};
use evidence::text::names;

/// The index and the term of an entry.
pub(super) type EntryId = (LogIndex, Term);

/// A membership configuration, with the event that shows it.
#[derive(Clone, Copy)]
pub(super) struct KnownMembers<'a> {
    /// The index of the entry or of the snapshot; 0 for an initial configuration.
    pub(super) index: LogIndex,
    pub(super) voters: &'a [NodeId],
    pub(super) learners: &'a [NodeId],
    pub(super) place: Place<'a>,
}

/// The entries of all leaders.
#[derive(Default)]
pub(super) struct LeaderLogs<'a> {
    branches: BTreeMap<Term, Branch<'a>>,
    /// The initial configurations. A node that joins later may start with another one than the founders.
    initial: Vec<KnownMembers<'a>>,
}

/// The entries that the leader of one term created.
struct Branch<'a> {
    elected: Place<'a>,
    /// The entry before the first entry of the term.
    parent: EntryId,
    last: LogIndex,
    /// The configuration at `parent`, if it is known, and then the configurations that the leader appended.
    configurations: Vec<KnownMembers<'a>>,
}

impl<'a> LeaderLogs<'a> {
    pub(super) fn from_evidence(evidence: &'a Evidence) -> Self {
        let mut leader_logs = Self::read(evidence).unwrap_or_default();
        // A parent has a lower term, so its branch is complete before it is needed.
        for (term, mut branch) in std::mem::take(&mut leader_logs.branches) {
            branch.configurations.splice(..0, leader_logs.configuration(branch.parent));
            leader_logs.branches.insert(term, branch);
        }
        leader_logs
    }

    /// Returns `None` if the logs do not form a tree.
    fn read(evidence: &'a Evidence) -> Option<Self> {
        let mut leader_logs = Self::default();
        // The parent of the first entry of each term, in the log of each node.
        let mut parents: Vec<(Term, EntryId)> = Vec::new();

        for trace in &evidence.traces {
            let mut leads = None;
            for (place, event) in trace.events() {
                match *event {
                    TraceEvent::Role { role: Role::Leader, term } => leads = Some((term, place)),
                    TraceEvent::Boot { .. } | TraceEvent::Role { .. } | TraceEvent::Term { .. } => {
                        leads = None;
                    }
                    TraceEvent::Append { prev_term, first_index, ref entries, .. } => {
                        let mut parent = (first_index - 1, prev_term);
                        for &(term, _) in entries {
                            if term != parent.1 {
                                parents.push((term, parent));
                            }
                            if let Some((_, elected)) = leads.filter(|(led, _)| *led == term) {
                                leader_logs.create(term, elected, parent)?;
                            }
                            parent = (parent.0 + 1, term);
                        }
                    }
                    TraceEvent::Members { index, ref voters, ref learners } => {
                        let configuration = KnownMembers { index, voters, learners, place };
                        if index == 0 {
                            leader_logs.initial.push(configuration);
                        } else if let Some(branch) =
                            leads.and_then(|(term, _)| leader_logs.branches.get_mut(&term))
                        {
                            branch.configurations.push(configuration);
                        }
                    }
                    _ => {}
                }
            }
        }

        // In a tree, all logs agree with the leader of a term on the parent of the term's first entry.
        let agrees = |(term, parent): &(Term, EntryId)| {
            leader_logs.branches.get(term).is_none_or(|branch| branch.parent == *parent)
        };
        parents.iter().all(agrees).then_some(leader_logs)
    }

    /// Adds the entry that a leader appended after `parent`. Returns `None` if it does not continue its
    /// branch.
    fn create(&mut self, term: Term, elected: Place<'a>, parent: EntryId) -> Option<()> {
        let empty = || Branch { elected, parent, last: parent.0, configurations: Vec::new() };
        let branch = self.branches.entry(term).or_insert_with(empty);
        let continues = branch.elected.node() == elected.node() && branch.last == parent.0;
        (continues && branch.parent.1 < term).then(|| branch.last += 1)
    }

    fn branch(&self, (index, term): EntryId) -> Option<&Branch<'a>> {
        self.branches.get(&term).filter(|branch| branch.parent.0 < index && index <= branch.last)
    }

    /// Returns the election of the leader of `term`, and the last entry that this leader created.
    pub(super) fn leader(&self, term: Term) -> Option<(Place<'a>, EntryId)> {
        self.branches.get(&term).map(|branch| (branch.elected, (branch.last, term)))
    }

    /// Returns the term at `index` of the log that ends with `end`. Returns `None` if the entry is missing or
    /// unknown.
    pub(super) fn term(&self, mut end: EntryId, index: LogIndex) -> Option<Term> {
        while index < end.0 {
            let parent = self.branch(end)?.parent;
            end = if parent.0 < index { (index, end.1) } else { parent };
        }
        (index == end.0).then_some(end.1)
    }

    /// Returns the latest configuration of the log that ends with `end`, if it is known and differs from
    /// `found`.
    pub(super) fn contradiction(&self, end: EntryId, found: &KnownMembers<'_>) -> Option<KnownMembers<'a>> {
        let latest = self.configuration(end)?;
        let allowed = if latest.index == 0 { &self.initial } else { std::slice::from_ref(&latest) };
        (!allowed.iter().any(|allowed| allowed.has_members_of(found))).then_some(latest)
    }

    fn configuration(&self, end: EntryId) -> Option<KnownMembers<'a>> {
        if end.0 == 0 {
            return self.initial.first().copied();
        }
        self.branch(end)?.configurations.iter().rfind(|known| known.index <= end.0).copied()
    }
}

impl KnownMembers<'_> {
    fn has_members_of(&self, other: &KnownMembers<'_>) -> bool {
        let within = |some: &[NodeId], all: &[NodeId]| some.iter().all(|node| all.contains(node));
        let same = |one, other| one == other || (within(one, other) && within(other, one));
        same(self.voters, other.voters) && same(self.learners, other.learners)
    }

    /// Names the configuration for a report.
    pub(super) fn source(&self) -> String {
        match self.index {
            0 => "the initial configuration".to_owned(),
            index => format!("the configuration in entry {index}"),
        }
    }
}

impl fmt::Display for KnownMembers<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.voters {
            [] => write!(f, "no voters")?,
            voters => write!(f, "the voters {}", names(voters))?,
        }
        match self.learners {
            [] => Ok(()),
            learners => write!(f, " and the learners {}", names(learners)),
        }
    }
}
