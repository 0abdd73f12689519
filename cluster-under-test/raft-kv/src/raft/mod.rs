//! The Raft protocol as a pure state machine.
//!
//! [`Raft::step`] takes [`Input`]s (ticks, messages, requests of clients, completed writes) and returns the
//! [`Output`]s, which the caller carries out in order. The core uses no sockets, files, clocks or threads.
//! The only random values are the election timeouts, which come from a seeded generator. The same inputs
//! therefore give the same outputs, on a real network and in simulated time.
//!
//! # The protocol in one page
//!
//! Time is divided into **terms**, each with at most one leader (§5.1, §5.2). If a node receives no message
//! from a leader for a randomized time, it asks the other nodes for their **votes** in the next term. A node
//! that receives the votes of a majority becomes the leader. A node votes once per term, and only for a
//! candidate whose log is at least as up-to-date as its own (§5.4.1). The winner of an election therefore has
//! every committed entry.
//!
//! The leader appends its clients' commands to its **log** and sends them to the followers. A follower
//! accepts entries only if it has the entry that precedes them in the leader's log (§5.3). Two logs that
//! contain the same entry therefore also agree on all earlier entries. An entry of the leader's own term that
//! is durable on a majority of nodes is **committed**, and so are all entries before it (§5.4.2). Every node
//! applies the committed entries in order, so all nodes go through the same states.
//!
//! ```text
//!              timeout         PreVote majority         Vote majority
//!   Follower ─────────▶ PreCandidate ──────────▶ Candidate ──────────▶ Leader
//!      ▲                     │                       │                   │
//!      ├─ a newer term ──────┴───────────────────────┤                   │
//!      ├─ a leader of this term ─────────────────────┘                   │
//!      └─ a newer term, or no replies from a majority ───────────────────┘
//!   (without PreVote, a follower becomes a candidate directly)
//! ```
//!
//! | file | content | source |
//! |---|---|---|
//! | `election` | timeouts, votes, terms, CheckQuorum | §5.2, §5.4.1; thesis §4.2.3, §6.2 |
//! | `prevote` | asking for support before a campaign | thesis §9.6 |
//! | `replication` | sending entries to followers, conflicts, heartbeats | §5.3 |
//! | `commit` | committing and applying entries | §5.3, §5.4.2 |
//! | `proposal` | clients' commands, received directly or forwarded by followers | §8 |
//! | `read` | linearizable reads without log entries | §8; thesis §6.4 |
//! | `lease` | reads that depend on clocks instead of a round of messages | thesis §6.4.1 |
//! | `membership` | adding, promoting and removing nodes | thesis §4 |
//! | `transfer` | leadership transfer | thesis §3.10 |
//! | `snapshot` | compaction, InstallSnapshot in chunks | §7 |
//! | `durability` | actions that wait for the disk | Figure 2 |
//! | `log`, `progress` | the log in memory; the leader's view of a follower | §5.3, §7 |
//!
//! Every decision on which safety depends is a field of [`Rules`], with a reference to the section in the
//! paper.
//!
//! # What the caller must guarantee
//!
//! The caller of [`Raft::step`] must carry out the outputs in order. The caller must make writes durable in
//! the order of their `seq`, and report each write when it is durable. Messages may be lost, delayed,
//! reordered and duplicated, with one exception. A forwarded [`Message::Propose`] must be delivered at most
//! once, because the protocol does not detect duplicate commands. TCP never delivers a message twice.

mod commit;
mod durability;
mod election;
pub(crate) mod events;
mod lease;
mod log;
mod membership;
mod prevote;
mod progress;
mod proposal;
mod read;
mod replication;
pub mod rules;
mod snapshot;
mod transfer;
mod types;

use std::fmt;

use evidence::trace::{Role, TraceEvent};
use rand::SeedableRng;
use rand_pcg::Pcg32;

use self::durability::PendingWrites;
use self::election::{ElectionTimer, Votes};
use self::events::entry_digest;
use self::log::MemoryLog;
use self::membership::Configurations;
use self::read::ForwardedReads;
use self::replication::LeaderState;
use self::rules::{LogEnd, Rules};
use self::snapshot::PartialSnapshot;
use self::transfer::Transfer;
use crate::hash::Hasher;

pub use self::membership::{Member, MemberChange, Members, Suffrage};
pub use self::types::*;

/// The Raft state of one node.
pub struct Raft {
    config: Config,
    rules: &'static Rules,
    rng: Pcg32,
    /// The number of ticks since the node started.
    now: u64,
    /// The time of the node's clock in ms, as set by the last call of [`Raft::observe_clock`].
    clock_ms: u64,

    term: Term,
    vote: Option<NodeId>,
    state: RoleState,
    /// The leader of the current term, if it is known.
    leader: Option<NodeId>,
    timer: ElectionTimer,

    log: MemoryLog,
    commit: Index,
    /// The index of the last entry that was passed to the state machine. Outputs are carried out in order, so
    /// the node applies this entry before it carries out a later output.
    applied: Index,
    /// The latest snapshot, for followers that need compacted entries.
    snapshot: Option<Snapshot>,
    incoming: Option<PartialSnapshot>,
    configurations: Configurations,
    transfer: Option<Transfer>,
    reads: ForwardedReads,
    disk: PendingWrites,

    /// Whether there are entries that have not been sent to the followers yet.
    has_unsent: bool,
    /// The outputs of the current step.
    outputs: Vec<Output>,
}

/// The role of a node and the state that only this role has.
#[derive(Debug)]
enum RoleState {
    Follower,
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(LeaderState),
}

impl Raft {
    /// Creates the protocol state of a node that has just started, from the state on its disk. Carry out the
    /// returned outputs before the outputs of the first step.
    ///
    /// # Panics
    ///
    /// Panics if the configuration is invalid or the recovered state is inconsistent.
    pub fn new(config: Config, rules: &'static Rules, recovered: Recovered) -> (Self, Vec<Output>) {
        check_config(&config);

        let Recovered { hard_state, snapshot, entries } = recovered;
        let base = snapshot
            .as_ref()
            .map_or(LogEnd::default(), |snapshot| LogEnd { term: snapshot.term, index: snapshot.index });
        let log = MemoryLog::new(base, &entries);
        assert!(log.end().term <= hard_state.term, "a term is durable before its entries are");

        // Rebuild the configurations: first the one of the snapshot or of the founders, then those in the
        // log.
        let members = match &snapshot {
            Some(snapshot) if rules.recovers_members_from_snapshot => snapshot.members.clone(),
            Some(_) | None => Members::founders(&config.voters),
        };
        let mut configurations = Configurations::new(base.index, members);
        if rules.recovers_members_from_log {
            for entry in &entries {
                if let Payload::Members { members, .. } = &entry.payload {
                    configurations.push(entry.index, members.clone());
                }
            }
        }

        // Each node uses its own random stream: equal timeouts would cause split votes.
        let seed = Hasher::default().number(config.seed).number(config.id).finish();
        let mut rng = Pcg32::seed_from_u64(seed);
        let mut raft = Self {
            timer: ElectionTimer::new(config.election_ticks, &mut rng),
            rng,
            now: 0,
            clock_ms: 0,
            configurations,
            transfer: None,
            term: hard_state.term,
            vote: hard_state.vote,
            state: RoleState::Follower,
            leader: None,
            commit: base.index,
            applied: base.index,
            disk: PendingWrites::new(log.last_index()),
            log,
            snapshot,
            incoming: None,
            reads: ForwardedReads::default(),
            has_unsent: false,
            outputs: Vec::new(),
            config,
            rules,
        };

        if let Some(snapshot) = raft.snapshot.clone() {
            raft.outputs.push(Output::Restore(snapshot));
        }
        raft.log_role();
        raft.members_changed();
        let outputs = raft.finish_step();
        (raft, outputs)
    }

    /// Handles inputs in order. Carry out the outputs in order before the next step. The commands of one call
    /// share one write, and are sent to each follower together.
    pub fn step(&mut self, inputs: impl IntoIterator<Item = Input>) -> Vec<Output> {
        for input in inputs {
            match input {
                Input::Tick => self.on_tick(),
                Input::Message(envelope) => self.on_message(envelope),
                Input::Propose { request, command } => {
                    self.on_client_request(request, Message::Propose { request, command });
                }
                Input::Read { request } => self.on_client_read(request),
                Input::Change { request, change } => {
                    self.on_client_request(request, Message::Change { request, change });
                }
                Input::Transfer { request, to } => self.on_client_transfer(request, to),
                Input::Persisted { seq } => self.on_persisted(seq),
                Input::SnapshotTaken { index, data } => self.on_snapshot_taken(index, data),
            }
        }
        self.finish_step()
    }

    /// Takes back the emptied outputs of the last step, so that the next step need not allocate memory for
    /// its outputs.
    pub(crate) fn reuse(&mut self, outputs: Vec<Output>) {
        assert!(outputs.is_empty(), "all outputs are carried out");
        self.outputs = outputs;
    }

    /// Returns how many of the next ticks cause no output, unless another input arrives first.
    pub fn idle_ticks(&self) -> u32 {
        let timer = match &self.state {
            RoleState::Leader(leader) => leader.ticks_until_due(&self.config),
            _ => self.ticks_until_election_due(),
        };
        let deadlines =
            self.reads.deadline().into_iter().chain(self.transfer.as_ref().map(|transfer| transfer.deadline));
        let due =
            deadlines.fold(u64::from(timer), |due, deadline| due.min(deadline.saturating_sub(self.now)));
        u32::try_from(due.saturating_sub(1)).expect("at most `timer`")
    }

    /// Has the effect of this number of ticks, which must be at most [`Raft::idle_ticks`].
    pub(crate) fn skip_ticks(&mut self, ticks: u32) {
        self.now += u64::from(ticks);
        match &mut self.state {
            RoleState::Leader(leader) => leader.advance(ticks),
            _ => self.timer.advance(ticks),
        }
    }

    /// Returns the id of this node.
    pub(crate) fn id(&self) -> NodeId {
        self.config.id
    }

    /// Returns the current role.
    pub fn role(&self) -> Role {
        match self.state {
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate(_) => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// Returns the current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Returns the leader of the current term, which can be this node. Returns `None` if the leader is not
    /// known.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the index of the last entry in the log.
    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    /// Returns the index of the last entry that this node knows to be committed.
    pub fn commit_index(&self) -> Index {
        self.commit
    }

    /// Returns the index of the last entry that was passed to the state machine.
    pub fn applied_index(&self) -> Index {
        self.applied
    }

    /// Returns the index of the last entry that the latest snapshot includes, or 0.
    pub fn snapshot_index(&self) -> Index {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index)
    }

    /// Returns the entries after the compacted part of the log.
    pub fn entries(&self) -> Vec<Entry> {
        self.log.range(self.log.base.index + 1, self.log.last_index())
    }

    fn on_tick(&mut self) {
        self.skip_ticks(1);
        self.expire_forwarded_reads();
        self.expire_transfer();
        match self.state {
            RoleState::Leader(_) => self.tick_leader(),
            _ => self.tick_election(),
        }
    }

    fn on_message(&mut self, envelope: Envelope) {
        let Envelope { from, to, term, message } = envelope;
        // Ignore messages that are not for this node. Messages from non-members are accepted: a node whose
        // log is behind does not know all members (thesis §4.2.2). The code that counts votes and replicas
        // checks whether the sender is a member.
        if to != self.id() || from == self.id() {
            return;
        }

        match message {
            // `PreVote` requests and the replies that grant them carry the term in which the sender of the
            // request would campaign. The receiver must not adopt this term, because the sender has not
            // entered the term yet.
            Message::PreVote { last_index, last_term } => {
                self.on_pre_vote(from, term, LogEnd { term: last_term, index: last_index });
            }
            Message::PreVoteReply { granted: true } => self.on_pre_vote_granted(from, term),
            Message::Vote { transfer: false, last_index, last_term }
                if term > self.term && self.ignores_votes() =>
            {
                self.log_answer("ignored MsgVote from", from, LogEnd { term: last_term, index: last_index });
            }
            Message::PreVoteReply { granted: false } if !self.rules.adopts_term_of_pre_vote_refusal => {}
            Message::AppendReply { outcome, round }
                if term > self.term && !self.rules.adopts_term_of_append_reply =>
            {
                self.on_append_reply(from, outcome, round);
            }
            Message::Append { .. }
                if term < self.term && self.role() == Role::Follower && !self.rules.term_never_decreases =>
            {
                self.term = term;
                self.trace(TraceEvent::Term { term });
                self.log_role();
                self.on_message_of_term(from, message);
            }
            message => {
                if term > self.term {
                    self.become_follower(term);
                }
                if term < self.term {
                    self.on_message_of_old_term(from, message);
                } else {
                    self.on_message_of_term(from, message);
                }
            }
        }
    }

    fn on_message_of_term(&mut self, from: NodeId, message: Message) {
        match message {
            Message::TimeoutNow => self.on_timeout_now(from),
            Message::Vote { last_index, last_term, transfer: _ } => {
                self.on_vote(from, LogEnd { term: last_term, index: last_index });
            }
            Message::VoteReply { granted: true } => self.count_vote(from),
            Message::Append { prev_index, prev_term, entries, commit, round } => {
                if self.on_leader_contact(from) {
                    let prev = LogEnd { term: prev_term, index: prev_index };
                    self.on_append(from, prev, entries, commit, round);
                }
            }
            Message::AppendReply { outcome, round } => self.on_append_reply(from, outcome, round),
            Message::InstallSnapshot { index, last_term, members, offset, data, done, round } => {
                if self.on_leader_contact(from) {
                    let end = LogEnd { term: last_term, index };
                    let chunk = snapshot::Chunk { members, offset, data, done };
                    self.on_install_snapshot(from, end, chunk, round);
                }
            }
            Message::SnapshotReply { index, next_offset, installed, round } => {
                self.on_snapshot_reply(from, index, next_offset, installed, round);
            }
            _ => self.on_forwarded(from, message),
        }
    }

    /// Rejects a message of an earlier term and replies with the newer term, so that the sender adopts the
    /// newer term (§5.1).
    fn on_message_of_old_term(&mut self, from: NodeId, message: Message) {
        match message {
            Message::Append { .. } | Message::InstallSnapshot { .. } if !self.rules.answers_old_leader => {}
            Message::Append { prev_index, prev_term, entries, commit, round } => {
                if self.rules.rejects_old_leader || matches!(self.state, RoleState::Leader(_)) {
                    self.reply_conflict(from, prev_index, round);
                } else {
                    let prev = LogEnd { term: prev_term, index: prev_index };
                    self.on_append(from, prev, entries, commit, round);
                }
            }
            Message::InstallSnapshot { index, round, .. } => {
                self.send(from, Message::SnapshotReply { index, next_offset: 0, installed: false, round });
            }
            Message::Vote { .. } => self.send(from, Message::VoteReply { granted: false }),
            Message::VoteReply { granted: true } if !self.rules.checks_term_of_votes => self.count_vote(from),
            Message::AppendReply { outcome, round } if !self.rules.checks_term_of_acknowledgements => {
                self.on_append_reply(from, outcome, round);
            }
            // Forwarded client requests and the replies to them are valid in any term.
            _ => self.on_forwarded(from, message),
        }
    }

    /// Handles a forwarded request or its reply, and ignores any other message.
    fn on_forwarded(&mut self, from: NodeId, message: Message) {
        match message {
            Message::Propose { request, .. }
            | Message::Change { request, .. }
            | Message::ReadIndex { request }
                if self.role() != Role::Leader =>
            {
                self.send(from, Message::Reject { request, reason: RejectReason::NotLeader });
            }
            Message::Propose { request, command } => self.propose(request, command),
            Message::Change { request, change } => self.change(request, &change),
            Message::ReadIndex { request } => self.read(request),
            Message::ReadIndexReply { request, index } => self.on_read_index_reply(request, index),
            Message::Reject { request, reason } => self.on_reject(request, reason),
            _ => {}
        }
    }

    fn finish_step(&mut self) -> Vec<Output> {
        if std::mem::take(&mut self.has_unsent) {
            self.broadcast();
        }
        self.issue_write();
        self.check_invariants();
        std::mem::take(&mut self.outputs)
    }

    /// Moves the write of this step to the outputs, if there is anything to write.
    fn issue_write(&mut self) {
        if let Some(write) = self.disk.issue() {
            self.outputs.push(Output::Write(write));
        }
    }

    /// Checks the invariants that must hold between two steps.
    fn check_invariants(&self) {
        let last = self.log.end();
        self.invariant(self.applied <= self.commit, "only committed entries are applied");
        self.invariant(self.commit <= last.index, "only entries in the log are committed");
        self.invariant(self.log.base.index <= self.applied, "only applied entries are compacted");
        self.invariant(last.term <= self.term, "no entry is newer than the node's term");
        self.invariant(self.disk.durable <= last.index, "only entries in the log are durable");
        let leads = matches!(self.state, RoleState::Leader(_));
        self.invariant(
            leads == (self.leader == Some(self.id())),
            "`leader` is this node if and only if it leads",
        );
    }

    /// Panics if `holds` is false. With a planted bug, the node continues, so that the checkers can find the
    /// effects of the bug.
    fn invariant(&self, holds: bool, rule: &str) {
        assert!(holds || !self.rules.enforces_invariants, "{rule}: violated by {self:?}");
    }

    /// Returns the nodes to which this leader sends entries.
    fn followers(&self) -> Vec<NodeId> {
        let RoleState::Leader(leader) = &self.state else { return Vec::new() };
        leader.progress.keys().copied().collect()
    }

    fn is_quorum(&self, nodes: usize) -> bool {
        (self.rules.is_quorum)(nodes, self.members().voter_count())
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.outputs.push(Output::Send(self.envelope(to, message)));
    }

    fn envelope(&self, to: NodeId, message: Message) -> Envelope {
        Envelope { from: self.id(), to, term: self.term, message }
    }

    fn trace(&mut self, event: TraceEvent) {
        self.outputs.push(Output::Trace(event));
    }

    fn log(&mut self, text: fmt::Arguments<'_>) {
        if self.config.logs {
            self.outputs.push(Output::Log(format!("{} {text}", self.id())));
        }
    }

    fn log_role(&mut self) {
        let role = match self.role() {
            Role::Follower => "follower",
            Role::PreCandidate => "pre-candidate",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
        };
        self.log(format_args!("became {role} at term {}", { self.term }));
    }

    /// Logs the answer to a candidate whose log ends at `end`.
    fn log_answer(&mut self, answer: &str, from: NodeId, end: LogEnd) {
        let own = self.log.end();
        let vote = self.vote.unwrap_or(0);
        let term = self.term;
        self.log(format_args!(
            "[logterm: {}, index: {}, vote: {vote}] {answer} {from} [logterm: {}, index: {}] at term {term}",
            own.term, own.index, end.term, end.index
        ));
    }

    /// Appends entries to the log in memory and adds them to the write of this step.
    fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        self.trace(TraceEvent::Append {
            term: self.term,
            prev_term: self.log.end().term,
            first_index: first.index,
            entries: entries.iter().map(|entry| (entry.term, entry_digest(entry))).collect(),
        });
        self.log.append(entries);
        self.disk.append(entries);
        for entry in entries {
            if let Payload::Members { members, .. } = &entry.payload {
                self.adopt_members(entry.index, members.clone());
            }
        }
    }
}

impl fmt::Debug for Raft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { term, commit, applied, .. } = self;
        let id = self.id();
        let role = self.role();
        let last = self.last_index();
        let durable = self.disk.durable;
        write!(f, "n{id}@{term} {role:?} last={last} durable={durable} commit={commit} applied={applied}")
    }
}

fn check_config(config: &Config) {
    assert!(config.lease_ms.is_none() || config.check_quorum, "leases need CheckQuorum");
    assert!(config.heartbeat_ticks >= 1, "the heartbeat interval is at least 1 tick");
    assert!(
        config.election_ticks > config.heartbeat_ticks,
        "the election timeout is longer than the heartbeat interval (§5.6)"
    );
    assert!(
        config.append_entries_max >= 1 && config.pipeline_max >= 1,
        "append_entries_max and pipeline_max are at least 1"
    );
    assert!(config.snapshot_chunk_bytes >= 1, "snapshot_chunk_bytes is at least 1");
}
