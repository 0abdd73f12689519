//! The events in which the nemesis records its way through the scripts of a schedule.
//!
//! A receipt proves a fault, and these events prove all other lines. [`crate::script`] answers the questions
//! that checkers ask about them.

use serde::{Deserialize, Serialize};

use super::trace::Term;
use super::{EventIndex, NodeId, Time, Value};

/// What the nemesis has done or seen, apart from injections and heals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, strum::IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ScriptEvent {
    /// A script begins. The steps up to the next such event belong to it.
    Script(ScriptStart),
    /// A line of that script has ended.
    Step(Box<Step>),
    /// `measure` has ended.
    Timers(Measurements),
    /// The nemesis has kept the faults on a leader in force to wait for a write. This says whether one has
    /// succeeded.
    Failover(bool),
    /// The terms that nodes of a stepped run have begun without a message from a leader.
    Timeouts(Vec<(NodeId, Term)>),
}

/// A [`ScriptEvent`] with its place in a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptEntry {
    /// The position of the event among all events of the history.
    pub index: EventIndex,
    /// When the event began.
    pub began: Time,
    /// When the event ended.
    pub time: Time,
    /// What has happened.
    pub event: ScriptEvent,
}

/// The beginning of a script. Scripts begin in the order of their schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptStart {
    /// The scenario or the fault from which the script was drawn.
    pub name: String,
    /// The number of the script's first injection; `None` if the script has no fault.
    pub first_injection: Option<usize>,
}

/// One line of a script. A shorthand such as `restart` is one line too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The line as its author has written it.
    pub text: String,
    /// The number of the line in the scenario's file, if there is a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<usize>,
    /// The kind of line. A shorthand has the kind of the part that failed, or else that of its last part.
    pub kind: StepKind,
    /// Whether the line may fail.
    #[serde(default, rename = "optional", skip_serializing_if = "std::ops::Not::not")]
    pub is_optional: bool,
    /// How the line ended.
    pub outcome: StepOutcome,
    /// The evidence of what the line did.
    #[serde(default, skip_serializing_if = "StepEffect::is_empty")]
    pub effect: StepEffect,
    /// The effect in words, for a step command that changed something. No decision depends on this text.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
}

/// The kinds of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepKind {
    /// The injection of a fault, whose receipt may come much later.
    Fault,
    /// `heal`.
    Heal,
    /// `wait`.
    Wait,
    /// `until`.
    Until,
    /// A step command, such as `elect`.
    Command,
    /// A step command that only gives all nodes the same leader and log at the start of a script.
    Opening,
}

/// How a line has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepOutcome {
    /// The line did what it says.
    Done,
    /// The run has ended first.
    Interrupted,
    /// The line timed out, or missed its aim.
    Failed(StepFailure),
}

/// Why a line has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepFailure {
    /// The instruction that has failed, as in a plan, but without the limit of a wait.
    pub instruction: String,
    /// What the evidence shows.
    pub cause: FailureCause,
    /// The node that has refused a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// The cause in words, with the nodes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub seen: String,
    /// Whether a node's random timeout may be the deeper cause.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_chance: bool,
    /// An earlier line that has gone wrong without failing, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<String>,
}

/// What the evidence shows about a line that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureCause {
    /// The event of an `until` has not occurred in time.
    TimedOut,
    /// The node whose message was awaited has sent no byte.
    NothingSent,
    /// Bytes arrived without waking the receiver, which must have closed the connection.
    CallExpired,
    /// A node has read a request, and sent nothing back.
    Unanswered,
    /// The voters have answered a candidate without electing it.
    VotesRefused,
    /// A leader has refused each write at once.
    WritesRefused,
    /// A node that does not lead has refused or redirected each write.
    NotForwarded,
    /// Another node than the intended one has campaigned.
    OtherCampaign,
    /// The log of a candidate has not shown the intended term.
    NoNewTerm,
    /// A node that the command needs was down, or its log shows no role.
    NodeDown,
    /// None of the nodes led.
    NoLeader,
    /// The leader has heard from its followers, but has committed nothing.
    NoCommit,
    /// No log has shown the installation of a snapshot.
    NoSnapshot,
    /// A disk has refused `sync`.
    SyncRefused,
    /// A request for a node's status has hung, so all clocks have run.
    StatusHung,
    /// `hold` could not keep the messages of Raft, because the nodes send them over UDP.
    NotHeld,
    /// The run is not stepped.
    NotStepped,
    /// A target stands for no node.
    NoTarget,
    /// The history has format 2, which stored the cause only in words.
    Unrecorded,
}

/// What a line has done to the cluster, or seen of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepEffect {
    /// The data that the line delivered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub delivered: Vec<LinkBytes>,
    /// The data that the line dropped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<LinkBytes>,
    /// The writes that clients sent for the line.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub written: Vec<ScriptedWrite>,
    /// The winner of the election that the line staged, and the term.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elected: Option<(NodeId, Term)>,
    /// For `until read-back`: the leader, and whether it has answered a read of every key while it led.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_back: Option<(NodeId, bool)>,
    /// For `until rejoined`: each member has been part of a bare majority that has committed a write.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needed_all: bool,
    /// For `until joint`: a node has reported a joint configuration.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub saw_joint: bool,
}

/// A sender, a receiver, and a number of bytes between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkBytes(pub NodeId, pub NodeId, pub usize);

/// A write that a step command has sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptedWrite {
    /// The key of the write.
    pub key: String,
    /// The value, if the write sets a register.
    pub value: Option<Value>,
}

/// What `measure` has found out. An experiment that has failed has no value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Measurements {
    /// The shortest election timeout.
    pub shortest_ms: Option<u64>,
    /// The longest one.
    pub longest_ms: Option<u64>,
    /// For how long at least a follower has ignored candidates after it had heard from its leader.
    pub promise_ms: Option<u64>,
    /// For how long a node may ignore candidates after its start.
    pub start_ms: Option<u64>,
    /// The latest time at which a leader has answered a read, since it last heard from its followers.
    pub lease_ms: Option<u64>,
    /// Whether a follower that knows its leader takes a write, and neither redirects nor refuses it.
    pub forwards_writes: Option<bool>,
}

impl Step {
    /// Returns a required line that has ended without any effect.
    pub fn new(kind: StepKind, text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            line: None,
            kind,
            is_optional: false,
            outcome: StepOutcome::Done,
            effect: StepEffect::default(),
            account: String::new(),
        }
    }

    /// Why the line failed; `None` if it did not.
    pub fn failure(&self) -> Option<&StepFailure> {
        if let StepOutcome::Failed(failure) = &self.outcome { Some(failure) } else { None }
    }

    /// True if a required line has failed.
    pub fn has_left_script(&self) -> bool {
        self.failure().is_some() && !self.is_optional
    }

    /// True for a step command.
    pub fn is_command(&self) -> bool {
        matches!(self.kind, StepKind::Command | StepKind::Opening)
    }
}

impl StepFailure {
    /// Returns a failure without a deeper cause.
    pub fn new(instruction: impl Into<String>, cause: FailureCause, seen: impl Into<String>) -> Self {
        Self {
            instruction: instruction.into(),
            cause,
            node: None,
            seen: seen.into(),
            by_chance: false,
            earlier: None,
        }
    }
}

impl StepEffect {
    /// True if the line had no effect.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the effect of a later part of the same line.
    pub fn add(&mut self, later: Self) {
        later.delivered.into_iter().for_each(|bytes| bytes.add_to(&mut self.delivered));
        later.lost.into_iter().for_each(|bytes| bytes.add_to(&mut self.lost));
        self.written.extend(later.written);
        self.elected = later.elected.or(self.elected);
        self.read_back = later.read_back.or(self.read_back);
        self.needed_all |= later.needed_all;
    }
}

impl LinkBytes {
    /// Adds these bytes to the sum of their link. A link without bytes gets no sum.
    pub fn add_to(self, sums: &mut Vec<Self>) {
        let Self(from, to, bytes) = self;
        match sums.iter_mut().find(|sum| (sum.0, sum.1) == (from, to)) {
            Some(sum) => sum.2 += bytes,
            None if bytes > 0 => sums.push(self),
            None => {}
        }
    }
}

impl ScriptedWrite {
    /// Describes an operation, unless it writes nothing.
    pub fn of(op: &super::Op) -> Option<Self> {
        let value = if let super::Op::Write { value, .. } = op { Some(*value) } else { None };
        Some(Self { key: op.written_key().filter(|_| !op.is_read_only())?.to_owned(), value })
    }
}
