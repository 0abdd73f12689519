//! What the evidence of a run can show: one set of [`Observable`]s.
//!
//! A missing event proves something only if the system would have reported it. So the plan lists the kinds of
//! events that the description makes visible, and each checker and counter lists those that it needs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A kind of event that a trace, a log or a response can show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Observable {
    /// A node leads.
    Leader,
    /// A leader loses its role, at the time at which that happens. Repeated status requests do not show this:
    /// they miss short terms, and a response may have the role of one moment and the term of another.
    StepDown,
    /// The term of a leader. Without it, the harness numbers the leaders in the order of their appearance.
    Term,
    /// The role and the term of a node that does not lead.
    Role,
    /// The terms are those of Raft: a node stores one before it answers in it, and every write needs the
    /// leader of one.
    DurableTerm,
    /// A node appends, stores, commits or applies an entry. Only a complete trace shows this. It has each
    /// event before other nodes or clients can observe its effect, while a line of a log may be late.
    Entry,
    /// Every answer to a PreVote, of nodes that keep exactly to the timers of the Raft paper.
    ExactTimers,
    /// A node begins a campaign.
    Candidate,
    /// A node requests PreVotes.
    PreCandidate,
    /// A node votes for another. The log of either the voter or the candidate may show this.
    Vote,
    /// A candidate receives a vote.
    VoteReceived,
    /// A node grants a PreVote. The log of either the voter or the candidate may show this.
    PreVoteGranted,
    /// A node refuses a PreVote because it has a leader.
    PreVoteRefused,
    /// A node removes entries from the end of its log.
    Truncation,
    /// A node takes a snapshot.
    SnapshotTaken,
    /// A node installs the snapshot of its leader.
    SnapshotInstalled,
    /// A leader asks its successor to campaign.
    Transfer,
    /// The voters change.
    Voters,
    /// A node reports the index of its last entry.
    LastIndex,
    /// On request, a node reports how far it has committed or applied.
    Status,
    /// On request, a node reports a digest of its state.
    Digest,
    /// On request, a node reports the members.
    Members,
    /// At the end of the run, a node reports the operations in its Raft log.
    Log,
}

impl Observable {
    /// What a description needs to make this visible.
    fn field(self) -> &'static str {
        match self {
            Self::Leader | Self::StepDown => "`library`, or patterns for its log in `[leader]`",
            Self::Term | Self::DurableTerm => "`leader.term`",
            Self::Role => "`leader.term` and `leader.candidate`",
            Self::Entry => "a trace (`{trace}`)",
            Self::ExactTimers => "`settings.exact_timers`",
            Self::Candidate => "`leader.candidate`",
            Self::PreCandidate => "`leader.pre_candidate`",
            Self::Vote => "`leader.vote_granted` (or `vote_received`)",
            Self::VoteReceived => "`leader.vote_received`",
            Self::PreVoteGranted => "`leader.pre_vote_granted` (or `pre_vote_received`)",
            Self::PreVoteRefused => "`leader.pre_vote_refused`",
            Self::Truncation => "`leader.truncation`",
            Self::SnapshotTaken => "`leader.snapshot_taken`",
            Self::SnapshotInstalled => "`leader.snapshot_installed`",
            Self::Transfer => "`leader.transfer`",
            Self::Voters => "`leader.voters`",
            Self::LastIndex => "`leader.last_index`",
            Self::Status => "`actions.status`",
            Self::Digest => "`actions.digest`",
            Self::Members => "`actions.members`",
            Self::Log => "`log.command`",
        }
    }
}

/// The kinds of events that the evidence of a run can show. The default is a [complete
/// trace](Self::of_trace).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observables(pub BTreeSet<Observable>);

impl Observables {
    /// Only the operations of the clients are known.
    pub const NONE: Self = Self(BTreeSet::new());

    /// Returns what the log of any Raft node shows, with patterns only for its roles and terms.
    pub fn from_raft_log() -> Self {
        use Observable::{DurableTerm, Leader, Role, StepDown, Term};
        Self([Leader, StepDown, Term, Role, DurableTerm].into())
    }

    /// Returns what a complete trace shows.
    pub fn from_trace() -> Self {
        let mut shown = Self::from_raft_log();
        shown.0.extend([
            Observable::Entry,
            Observable::Candidate,
            Observable::PreCandidate,
            Observable::PreVoteGranted,
            Observable::PreVoteRefused,
            Observable::Truncation,
            Observable::SnapshotTaken,
            Observable::SnapshotInstalled,
            Observable::Transfer,
            Observable::Voters,
        ]);
        shown
    }

    /// Returns whether this kind of event is visible.
    pub fn contains(&self, observable: Observable) -> bool {
        self.0.contains(&observable)
    }

    /// Returns whether the states of the replicas can be compared without reading them.
    pub fn shows_states(&self) -> bool {
        self.contains(Observable::Digest) || self.contains(Observable::Entry)
    }

    /// Returns what a description must add to make all that is `needed` visible; `None` if it already is.
    pub fn lacks(&self, needed: &[Observable]) -> Option<String> {
        let mut fields = Vec::new();
        for &observable in needed {
            if self.contains(observable) {
                continue;
            }
            fields.push(observable.field());
            // All other patterns build on these, and the preset of a library may bring them along.
            if matches!(observable, Observable::Leader | Observable::Role) {
                break;
            }
        }
        (!fields.is_empty()).then(|| fields.join(" and "))
    }
}

impl Default for Observables {
    fn default() -> Self {
        Self::from_trace()
    }
}
