//! One node: the loop that owns the protocol and the store, and carries out the protocol's outputs.
//!
//! Every event (a tick, a message, a client's request, a completed write) becomes one [`Input`]. All inputs
//! that have arrived since the last iteration of the loop are handled in one step of the protocol. The node
//! carries out the outputs of a step before the next step. Under load, many commands therefore share one
//! write, one sync and one message to each follower. The node writes the trace events of a step before it
//! sends messages, writes to the log or answers clients. The loop never waits for a sync or for another node,
//! because the [`Host`] writes the log and sends the messages. [`process`] is the host of a real node, and
//! the simulation of the harness is another host.

mod apply;
mod error;
pub mod process;
mod requests;
mod settings;
mod ticker;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use evidence::trace::{Role, TraceEvent};
use tokio::sync::oneshot;

use crate::api::{Done, KnownMembers};
use crate::failpoint::{self, ArmedFailpoints};
use crate::kv::{Kv, Txn};
use crate::raft::rules::{LeaseClock, Rules};
use crate::raft::{
    AppendOutcome, Entry, Envelope, Index, Input, Members, Message, NodeId, Output, Payload, Raft, Recovered,
    RejectReason, RequestId, Term, Write,
};
use crate::trace::boot;

pub use self::apply::SnapshotJob;
pub use self::error::NodeError;
pub use self::settings::{RaftKvSettings, Tuning};
pub use self::ticker::Ticker;

/// The duration of one tick of the protocol.
pub const TICK: Duration = Duration::from_millis(10);
/// The maximum number of inputs in one step of the protocol. The results of the first input in a step are
/// delayed until the last input is handled.
pub const STEP_INPUTS_MAX: usize = 256;
/// The interval, in ticks, at which the node discards requests that have timed out or whose client has
/// disconnected.
const SWEEP_TICKS: u64 = 100;

/// The environment of a node: its trace, connections, disk and clocks. No method waits for a sync or for
/// another node.
pub trait Host {
    /// Adds an event to the trace. A crash loses the event until [`Host::flush_trace`] is called.
    fn trace(&mut self, event: TraceEvent);
    /// Writes a line to the log for operators at once.
    fn log(&mut self, line: &str);
    /// Writes the added events.
    fn flush_trace(&mut self) -> Result<(), NodeError>;
    /// Sends a message, or drops it.
    fn send(&mut self, envelope: Envelope);
    /// Prepares connections to these members.
    fn connect(&mut self, members: &Members);
    /// Starts a write. The host later passes [`Input::Persisted`] to the node.
    fn write(&mut self, write: Write);
    /// Starts a job. The host later passes the result of [`SnapshotJob::run`] to the node.
    fn take_snapshot(&mut self, job: SnapshotJob);
    /// Returns the time of the monotonic clock in ms, which is at least 1.
    fn monotonic_ms(&self) -> u64;
    /// Returns the time of day in ms.
    fn realtime_ms(&self) -> u64;
}

/// A client's request that waits for the protocol.
struct Waiting {
    txn: Txn,
    /// The term and the tick in which the request was last passed to the protocol.
    term: Term,
    tick: u64,
    /// Whether the request was proposed more than once.
    is_retried: bool,
    /// Whether this node's log has contained the request.
    was_appended: bool,
    reply: oneshot::Sender<Result<Done, RejectReason>>,
}

/// The reply channel of a client that requested a membership change or a leadership transfer.
type AdminReply = oneshot::Sender<Result<KnownMembers, RejectReason>>;

/// An effect outside of the node, such as a message. The node writes the trace before it carries out an
/// effect.
enum NodeEffect {
    Send(Envelope),
    Write(Write),
    /// Sends the reply for a command that was applied.
    Applied(oneshot::Sender<Result<Done, RejectReason>>, Done),
    AdminAnswer(AdminReply, Result<KnownMembers, RejectReason>),
    Answer(oneshot::Sender<Result<Done, RejectReason>>, Result<Done, RejectReason>),
}

/// A running node.
pub struct Node {
    /// Whether all peers refuse connections. The host keeps this value current, and only a planted bug uses
    /// it.
    pub is_refused_by_all: bool,
    raft: Raft,
    kv: Kv,
    rules: &'static Rules,
    retries_writes: bool,
    incarnation: u64,
    last_sequence: u64,
    waiting: BTreeMap<u64, Waiting>,
    admin_replies: BTreeMap<u64, AdminReply>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    failpoints: ArmedFailpoints,
    /// The highest index that this node has acknowledged to a leader.
    acknowledged: Index,
    /// The number of ticks since the node started.
    ticks: u64,
    /// The tick at which abandoned requests are next discarded.
    sweep_at: u64,
    /// The last index of the log when the node started.
    recovered_index: Index,
    /// The request of this node that was appended at each index. Only a planted bug fills this map.
    appended: BTreeMap<Index, RequestId>,
    /// The `seq` and the term of each write of a vote that is not durable yet.
    unstored_votes: VecDeque<(u64, Term)>,
    /// The effects of the current step.
    effects: Vec<NodeEffect>,
    applied_index: Index,
    snapshot_entries: u64,
    snapshot_index: Index,
    is_taking_snapshot: bool,
    leadership: Leadership,
}

/// The role, the term and the leader of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leadership {
    role: Role,
    term: Term,
    leader: Option<NodeId>,
}

/// Returns a number that determines the order of the inputs within a step. Inputs with lower numbers are
/// handled first.
fn input_order(input: &Input) -> u8 {
    match input {
        // Client requests come first, so that one message to a follower contains both the new entries and the
        // new commit index.
        Input::Propose { .. } | Input::Read { .. } | Input::Change { .. } | Input::Transfer { .. } => 0,
        Input::Message(_) | Input::Persisted { .. } | Input::SnapshotTaken { .. } => 1,
        // Ticks come last, so that the messages that have arrived are handled before an election timeout is
        // checked.
        Input::Tick => 2,
    }
}

impl Node {
    /// Starts a node with the state from its disk. `torn_bytes` is the size of an incomplete record that the
    /// recovery has removed. `incarnation` must be different for each start of the node.
    pub fn start(
        settings: &RaftKvSettings,
        (recovered, torn_bytes): (Recovered, u64),
        incarnation: u64,
        failpoints: ArmedFailpoints,
        host: &mut dyn Host,
    ) -> Result<Self, NodeError> {
        host.trace(boot(&recovered, torn_bytes));
        host.flush_trace()?;
        failpoints.hit(failpoint::AFTER_RECOVERY);

        let (raft, mut outputs) = Raft::new(settings.raft(), settings.rules(), recovered);
        let mut node = Self {
            is_refused_by_all: false,
            leadership: Leadership { role: raft.role(), term: raft.term(), leader: raft.leader() },
            recovered_index: raft.last_index(),
            raft,
            kv: Kv::default(),
            rules: settings.rules(),
            retries_writes: settings.tuning.retry_writes,
            incarnation,
            last_sequence: 0,
            waiting: BTreeMap::new(),
            admin_replies: BTreeMap::new(),
            addresses: settings.membership.peers.clone(),
            failpoints,
            acknowledged: 0,
            ticks: 0,
            sweep_at: SWEEP_TICKS,
            appended: BTreeMap::new(),
            unstored_votes: VecDeque::new(),
            effects: Vec::new(),
            applied_index: 0,
            snapshot_entries: settings.snapshot_entries,
            snapshot_index: 0,
            is_taking_snapshot: false,
        };

        node.carry_out(&mut outputs, host)?;
        Ok(node)
    }

    /// Returns the state of the protocol.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Handles the inputs in one step of the protocol, and leaves `inputs` empty.
    pub fn step(&mut self, inputs: &mut Vec<Input>, host: &mut dyn Host) -> Result<(), NodeError> {
        inputs.sort_by_key(input_order);
        for input in &*inputs {
            match input {
                Input::Message(Envelope { message: Message::InstallSnapshot { done: true, .. }, .. }) => {
                    self.failpoints.hit(failpoint::BEFORE_SNAPSHOT_INSTALL);
                }
                Input::SnapshotTaken { .. } => self.is_taking_snapshot = false,
                Input::Persisted { seq } => {
                    while let Some((_, term)) = self.unstored_votes.pop_front_if(|(write, _)| *write <= *seq)
                    {
                        host.trace(TraceEvent::VoteStored { term });
                    }
                }
                Input::Tick => self.ticks += 1,
                _ => {}
            }
        }

        // From time to time, forget the requests whose clients no longer wait, and retry writes.
        if self.ticks >= self.sweep_at {
            self.waiting.retain(|_, waiting| !waiting.reply.is_closed());
            self.admin_replies.retain(|_, reply| !reply.is_closed());
            self.sweep_at = self.ticks + SWEEP_TICKS;
            self.retry_writes(inputs);
        }

        self.raft.observe_clock(match self.rules.lease_clock {
            LeaseClock::Monotonic => host.monotonic_ms(),
            LeaseClock::Realtime => host.realtime_ms(),
            LeaseClock::Ticks => self.ticks * u64::from(TICK.subsec_millis()),
        });

        // A change of leadership can add retried writes to the inputs, which then need another step.
        while !inputs.is_empty() {
            let before = self.leadership;
            let mut outputs = self.raft.step(inputs.drain(..));
            self.carry_out(&mut outputs, host)?;
            self.raft.reuse(outputs);
            if self.leadership != before {
                self.retry_writes(inputs);
            }
        }

        self.take_snapshot(host);
        Ok(())
    }

    fn carry_out(&mut self, outputs: &mut Vec<Output>, host: &mut dyn Host) -> Result<(), NodeError> {
        let led = self.leadership.role == Role::Leader;
        for output in outputs.drain(..) {
            self.perform(output, host)?;
        }

        self.leadership =
            Leadership { role: self.raft.role(), term: self.raft.term(), leader: self.raft.leader() };
        host.flush_trace()?;
        if !led && self.leadership.role == Role::Leader {
            self.failpoints.hit(failpoint::AFTER_LEADER_ELECTED);
        }

        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                NodeEffect::Send(envelope) => {
                    self.hit_failpoint_before_sending(&envelope);
                    host.send(envelope);
                }
                NodeEffect::Write(write) => {
                    let members = |entry: &Entry| matches!(entry.payload, Payload::Members { .. });
                    if write.entries.iter().any(members) {
                        self.failpoints.hit(failpoint::AFTER_MEMBERS_APPENDED);
                    }
                    let vote = write.hard_state.filter(|state| state.vote.is_some());
                    self.unstored_votes.extend(vote.map(|state| (write.seq, state.term)));
                    self.note_appended(&write.entries);
                    host.write(write);
                }
                NodeEffect::Applied(reply, done) => {
                    self.failpoints.hit(failpoint::BEFORE_CLIENT_REPLY);
                    let _ = reply.send(Ok(done));
                }
                // Sending a reply fails only if the client has disconnected. The request still takes effect.
                NodeEffect::AdminAnswer(reply, answer) => drop(reply.send(answer)),
                NodeEffect::Answer(reply, answer) => drop(reply.send(answer)),
            }
        }

        self.effects = effects;
        Ok(())
    }

    /// Crashes the node before it sends this message, if the failpoint for this kind of message is armed.
    fn hit_failpoint_before_sending(&mut self, envelope: &Envelope) {
        match envelope.message {
            Message::VoteReply { granted: true } => self.failpoints.hit(failpoint::BEFORE_VOTE_REPLY),
            Message::AppendReply { outcome: AppendOutcome::Matched { index }, .. }
                if index > self.acknowledged =>
            {
                self.failpoints.hit(failpoint::BEFORE_APPEND_REPLY);
                self.acknowledged = index;
            }
            Message::TimeoutNow => self.failpoints.hit(failpoint::BEFORE_TIMEOUT_NOW),
            _ => {}
        }
    }

    /// Carries out an output that stays inside the node. Adds any other output to `effects`.
    fn perform(&mut self, output: Output, host: &mut dyn Host) -> Result<(), NodeError> {
        match output {
            Output::Trace(event) => host.trace(event),
            Output::Log(line) => host.log(&line),
            Output::Send(envelope) => self.effects.push(NodeEffect::Send(envelope)),
            Output::Write(write) => self.effects.push(NodeEffect::Write(write)),
            Output::Apply(entries) => {
                for entry in entries {
                    self.apply(&entry, host)?;
                }
            }
            Output::Restore(snapshot) => self.restore(&snapshot, host)?,
            Output::ReadReady { request } => {
                if let Some(Waiting { txn, reply, .. }) = self.take_waiting(request) {
                    let done = Done { outcome: self.kv.read(&txn), term: self.raft.term() };
                    self.effects.push(NodeEffect::Answer(reply, Ok(done)));
                }
            }
            // Another proposal of this request may still be committed, so the client must not get a
            // rejection.
            Output::Rejected { request, .. } if self.is_retried(request) => {}
            Output::Rejected { request, reason } => {
                if let Some(Waiting { reply, was_appended, .. }) = self.take_waiting(request) {
                    assert!(
                        !was_appended || !self.rules.enforces_invariants,
                        "a request that a log has contained may be committed, and is never rejected"
                    );
                    self.effects.push(NodeEffect::Answer(reply, Err(reason)));
                } else if let Some(reply) = self.take_admin_reply(request) {
                    self.effects.push(NodeEffect::AdminAnswer(reply, Err(reason)));
                }
            }
            Output::Transferred { request } => {
                if let Some(reply) = self.take_admin_reply(request) {
                    self.effects.push(NodeEffect::AdminAnswer(reply, Ok(self.cluster())));
                }
            }
            Output::Members(members) => host.connect(&members),
            Output::AckEarly { request } => {
                if let Some(Waiting { txn, reply, .. }) = self.take_waiting(request) {
                    // A planted bug makes the leader answer before the command is applied. The reply is
                    // correct only if no other entry is applied before this command.
                    let outcome = self.kv.clone().apply(&txn, 0);
                    self.effects
                        .push(NodeEffect::Answer(reply, Ok(Done { outcome, term: self.raft.term() })));
                }
            }
        }
        Ok(())
    }
}
