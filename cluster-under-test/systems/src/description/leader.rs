//! The table `[leader]`: patterns for the events in the log of a node. A [preset](PRESETS) provides the
//! patterns for one Raft library.

use std::collections::{BTreeMap, BTreeSet};

use evidence::{Observable, Observables, Quirk};
use serde::{Deserialize, Serialize};

use super::Description;
use super::actions::{Action, CommandSpecs};
use super::command_spec::CommandSpec;
use super::pattern::Pattern;

/// The name of each library, and its preset: the fields of the table `[leader]`, and a table `[exceptions]`.
pub const PRESETS: &[(&str, &str)] = &[
    ("etcd-raft", include_str!("presets/etcd-raft.toml")),
    ("hashicorp-raft", include_str!("presets/hashicorp-raft.toml")),
    ("raft-rs", include_str!("presets/raft-rs.toml")),
    ("openraft", include_str!("presets/openraft.toml")),
    ("dragonboat", include_str!("presets/dragonboat.toml")),
    ("ratis", include_str!("presets/ratis.toml")),
    ("plain", include_str!("presets/plain.toml")),
];

/// Declares the table with its patterns, and the functions that go through all of them.
macro_rules! table {
    ($($(#[$doc:meta])+ $field:ident,)+) => {
        /// How the events of a node are recognized in its log.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields, expecting = "the table [leader]")]
        pub struct LeaderTable {
            /// The output stream with the log. By default both, unless `node.logs` names files and there is
            /// no library.
            pub(crate) log: Option<OutputStream>,
            /// The command or request whose output the patterns are applied to, instead of a log; see
            /// [`Observable::StepDown`].
            pub status: Option<CommandSpecs>,
            /// What the terms of the system promise.
            pub(crate) terms: Option<Terms>,
            $($(#[$doc])+
            #[serde(skip_serializing_if = "Option::is_none")]
            pub $field: Option<Pattern>,)+
        }

        impl LeaderTable {
            /// The patterns that are set, with the names of their fields.
            pub(crate) fn patterns(&self) -> Vec<(&'static str, &Pattern)> {
                [$((stringify!($field), &self.$field)),+].into_iter().filter_map(|(name, pattern)| Some((name, pattern.as_ref()?))).collect()
            }

            pub(super) fn patterns_mut(&mut self) -> impl Iterator<Item = &mut Option<Pattern>> {
                [$(&mut self.$field),+].into_iter()
            }
        }
    };
}

table! {
    /// The name of the Raft group in a line, for systems with several. Other lines are ignored.
    group,
    /// The ID by which the other nodes know this node.
    own_id,
    /// The current term of the node.
    term,
    /// A term that the node has not entered yet. It becomes the term of the next campaign or leadership that
    /// names none.
    next_term,
    /// The node becomes leader.
    leader,
    /// The node becomes follower.
    follower,
    /// The node requests votes.
    candidate,
    /// The node requests PreVotes.
    pre_candidate,
    /// The node discards its Raft state without a restart, so its terms begin again.
    reset,
    /// The node runs a variant of Raft in which a term can have several leaders.
    shared_terms,
    /// The node handles the request of a `node` for a vote or a PreVote, whose answer does not name that
    /// node.
    vote_request,
    /// The node votes for another `node`.
    vote_granted,
    /// The node refuses its vote to a `node`.
    vote_refused,
    /// A candidate receives the vote of a `node`.
    vote_received,
    /// The node shows its vote in its `term`: for a `node`, or none if this group does not match.
    own_vote,
    /// A pre-candidate receives the PreVote of a `node`.
    pre_vote_received,
    /// The node grants a PreVote to a `node`.
    pre_vote_granted,
    /// The node refuses a PreVote to a `node`, because it has a leader.
    pre_vote_refused,
    /// The node refuses a PreVote to a `node`, because the log of that node is behind.
    pre_vote_outdated,
    /// The `index` of the last entry of a candidate.
    last_index,
    /// The node removes its entries from an `index` on.
    truncation,
    /// The node has taken a snapshot.
    snapshot_taken,
    /// The leader sends a snapshot to a `node`.
    snapshot_sent,
    /// The node has installed a snapshot of its leader.
    snapshot_installed,
    /// The leader hands over to a `node`, or this node is asked to take over.
    transfer,
    /// The list of voters in a new configuration.
    voters,
    /// One voter in this list. By default, each word is one.
    voter,
}

/// What the terms of a system promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Terms {
    /// As in Raft, a node stores its term. This is the default.
    Durable,
    /// Each term has one leader, but a restarted node may have a lower term.
    Volatile,
    /// The system has no terms.
    None,
}

/// An output stream of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OutputStream {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// Both streams.
    Both,
}

/// What all systems with one Raft library have in common.
#[derive(Clone)]
struct Preset {
    leader: LeaderTable,
    quirks: BTreeMap<Quirk, String>,
}

impl Preset {
    fn from_library(library: &str) -> Option<Self> {
        static PARSED: parking_lot::Mutex<BTreeMap<&str, Preset>> = parking_lot::Mutex::new(BTreeMap::new());
        let (name, text) = PRESETS.iter().find(|(name, _)| *name == library)?;
        let (leader, quirks) = text.split_once("\n[exceptions]\n").unwrap_or((text, ""));
        let parse = || Self {
            leader: toml::from_str(leader).expect("a preset is valid"),
            quirks: toml::from_str(quirks).expect("a preset is valid"),
        };
        Some(PARSED.lock().entry(name).or_insert_with(parse).clone())
    }
}

impl LeaderTable {
    /// Returns the table of a library, if there is a preset for it.
    pub(super) fn preset(library: &str) -> Option<Self> {
        Some(Preset::from_library(library)?.leader)
    }

    pub(super) fn status_spec(&self) -> Option<&CommandSpec> {
        self.status.as_ref()?.0.first()
    }

    /// Returns what the table shows about roles and terms.
    fn roles_and_terms(&self) -> BTreeSet<Observable> {
        use Observable::{Leader, Role, StepDown, Term};
        match self.terms {
            Some(Terms::None) if self.status.is_some() => BTreeSet::new(),
            _ if self.status.is_some() => [Leader, Term].into(),
            Some(Terms::Durable) | None => Observables::from_raft_log().0,
            Some(Terms::Volatile) if self.candidate.is_some() => [Leader, StepDown, Term, Role].into(),
            Some(Terms::Volatile) => [Leader, StepDown, Term].into(),
            Some(Terms::None) => [Leader, StepDown].into(),
        }
    }
}

impl Description {
    /// Returns the quirks of the system and of its library, each with its reason.
    pub fn quirks(&self) -> BTreeMap<Quirk, String> {
        let of_library = self
            .library
            .as_deref()
            .and_then(Preset::from_library)
            .into_iter()
            .flat_map(|preset| preset.quirks);
        of_library.chain(self.exceptions.clone()).collect()
    }

    /// Returns the table `[leader]`, completed by the preset of the library.
    pub(crate) fn leader_table(&self) -> Option<LeaderTable> {
        if let Some(mut table) = self.leader.clone().filter(|table| table.status.is_some()) {
            table.follower.get_or_insert_with(|| Pattern::known(""));
            return Some(table);
        }
        let Some(mut preset) = self.library.as_deref().and_then(LeaderTable::preset) else {
            return self.leader.clone();
        };
        let mut table = self.leader.clone().unwrap_or_default();
        table.log.get_or_insert(OutputStream::Both);
        for (own, preset) in table.patterns_mut().zip(preset.patterns_mut()) {
            *own = own.take().or(preset.take());
        }
        Some(table)
    }

    /// Returns what the runs of the system can show. `has_trace` says whether its nodes get `{trace}`.
    pub(crate) fn observables(&self, has_trace: bool) -> Observables {
        let mut shown = match self.leader_table() {
            Some(table) => table.roles_and_terms(),
            None if has_trace => self.node.trace.clone().unwrap_or_else(Observables::from_trace).0,
            None => BTreeSet::new(),
        };
        // A leader that other nodes appoint need not keep the rules of Raft's elections.
        if !self.members_vote() {
            shown.retain(|kind| matches!(kind, Observable::Leader | Observable::StepDown | Observable::Term));
        }
        shown.extend(self.optional_observables());
        Observables(shown)
    }

    /// Returns what extra patterns, settings and actions show.
    fn optional_observables(&self) -> BTreeSet<Observable> {
        let table = self.leader_table().filter(|table| table.status.is_none()).unwrap_or_default();
        let mut status = self.actions.get(&Action::Status).into_iter().flat_map(|specs| &specs.0);
        let shown = [
            (Observable::Candidate, table.candidate.is_some()),
            (Observable::PreCandidate, table.pre_candidate.is_some()),
            (Observable::Vote, table.vote_granted.is_some() || table.vote_received.is_some()),
            (Observable::VoteReceived, table.vote_received.is_some()),
            (
                Observable::PreVoteGranted,
                table.pre_vote_granted.is_some() || table.pre_vote_received.is_some(),
            ),
            (Observable::PreVoteRefused, table.pre_vote_refused.is_some()),
            (Observable::ExactTimers, self.settings.exact_timers),
            (Observable::Truncation, table.truncation.is_some()),
            (Observable::SnapshotTaken, table.snapshot_taken.is_some()),
            (Observable::SnapshotInstalled, table.snapshot_installed.is_some()),
            (Observable::Transfer, table.transfer.is_some()),
            (Observable::Voters, table.voters.is_some()),
            (
                Observable::LastIndex,
                table.last_index.is_some() || status.any(|spec| spec.save.contains_key("last")),
            ),
            (Observable::Status, self.actions.contains_key(&Action::Status)),
            (Observable::Digest, self.actions.contains_key(&Action::Digest)),
            (Observable::Members, self.actions.contains_key(&Action::Members)),
            (Observable::Log, self.log.is_some()),
        ];
        shown.into_iter().filter_map(|(observable, is_shown)| is_shown.then_some(observable)).collect()
    }
}
