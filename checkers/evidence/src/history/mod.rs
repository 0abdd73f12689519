//! The history of a run: the operations of logical clients with their results, and the faults that were
//! injected during the run.

mod appendix;
mod edn;
mod effect;
pub mod event_ref;
mod format_2;
pub mod json;
pub mod keys;
mod object;
mod operation;
mod receipt;
mod resource;
pub mod script;
mod stepping;
mod text;
pub mod trace;
mod values;
mod watch_event;
mod words;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::text::ParseError;

pub use appendix::{Appendix, RecordedSymptom};
pub use edn::Edn;
pub use effect::FaultEffect;
pub use event_ref::EventRef;
pub use keys::{ONLY_KEY, by_key};
pub use object::Object;
pub use operation::{EventIndex, History, HistoryBuilder, Operation, Recorded};
pub use operation::{is_answer, is_update, is_write};
pub use receipt::{Observation, Outcome, Receipt, Source};
pub use resource::Resource;
pub use stepping::Stepping;
pub use text::{Header, HistoryReader, write_line};
pub use values::Values;
pub(crate) use watch_event::revisions;
pub use watch_event::{Revision, WatchEvent};

/// The version of the history format, and the oldest one that is still read.
const FORMAT: u32 = 3;
const OLDEST_FORMAT: u32 = 2;

/// What an [`Event::Fault`] has in place of the name of a fault if it is the final heal.
pub const FINAL_HEAL: &str = "heal";

/// Nanoseconds since the start of the run ([`Header::origin_ns`]). All times come from the same clock, which
/// no fault changes.
pub type Time = u64;

/// One millisecond as a [`Time`].
pub const MILLISECOND: Time = 1_000_000;

/// A logical client that invokes one operation at a time. After an operation with an unknown outcome
/// (`info`), the logical client invokes no further operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProcessId(pub u32);

/// A node of the cluster, printed as `n1`, `n2`, ….
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u16);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.width().is_none() { write!(f, "n{}", self.0) } else { f.pad(&format!("n{}", self.0)) }
    }
}

impl std::str::FromStr for NodeId {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.strip_prefix('n')
            .and_then(|digits| digits.parse().ok())
            .filter(|&number| number > 0)
            .map(NodeId)
            .ok_or_else(|| ParseError(format!("`{text}` is not a node; nodes are named n1, n2, …")))
    }
}

impl Serialize for NodeId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// A value in an operation. Workloads write each value to a register at most once, which makes histories easy
/// to check.
pub type Value = u64;

/// An operation of a client. Each key is an independent object, and the workload determines the kind of
/// object (see [`Object`]). The operations have the same names as in Jepsen.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "f", rename_all = "kebab-case")]
pub enum Op {
    /// Read the whole object.
    Read {
        /// The key of the object.
        key: String,
    },
    /// Overwrite the register.
    Write {
        /// The key of the register.
        key: String,
        /// The new value.
        value: Value,
    },
    /// Set the register to `to` if it holds `from`.
    Cas {
        /// The key of the register.
        key: String,
        /// The expected value.
        from: Value,
        /// The new value.
        to: Value,
    },
    /// Remove the key. After a delete, the register behaves as if no value had ever been written.
    Delete {
        /// The key of the register.
        key: String,
    },
    /// Add to the end of the list.
    Append {
        /// The key of the list.
        key: String,
        /// The new last element.
        value: Value,
    },
    /// Add an element to the set, or an amount to the counter.
    Add {
        /// The key of the set or counter.
        key: String,
        /// The element or the amount.
        value: Value,
    },
    /// Add to the end of the queue.
    Enqueue {
        /// The key of the queue.
        key: String,
        /// The new last element.
        value: Value,
    },
    /// Remove the first element of the queue.
    Dequeue {
        /// The key of the queue.
        key: String,
    },
    /// Acquire the lock for the process. If the lock is not available in time, the result is `fail`.
    Acquire {
        /// The key of the lock.
        key: String,
    },
    /// Release the lock.
    Release {
        /// The key of the lock.
        key: String,
    },
    /// Become a candidate in the election, and wait until the process is elected. If the process is not
    /// elected in time, the result is `fail`, and the process remains a candidate.
    Campaign {
        /// The key of the election.
        key: String,
    },
    /// Give up the leadership.
    Resign {
        /// The key of the election.
        key: String,
    },
    /// Renew a lease. The first request for a key obtains the lease.
    Renew {
        /// The name that the client has given to the lease.
        key: String,
    },
    /// A transaction over lists: all micro-operations take effect atomically.
    Txn {
        /// The micro-operations, in order. The reply contains the results of the reads.
        ops: Vec<MicroOp>,
    },
    /// Receive the next events of all registers. If no event arrives in time, the result is `fail`.
    Watch {
        /// The first revision whose event the client wants.
        from: Revision,
    },
    /// Remove all elements of the queue. The reply is a [`Reply::ReadList`]. Only other tools record this
    /// operation.
    #[serde(skip_deserializing)]
    Drain {
        /// The key of the queue.
        key: String,
    },
    /// An operation that no built-in model knows.
    #[serde(skip_deserializing)]
    Other(Box<OtherOp>),
}

/// An operation of a user's own workload, or of one that only other tools run, with the values as they were
/// recorded. No built-in checker judges these values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct OtherOp {
    /// The name of the operation.
    #[serde(rename = "f")]
    pub function: String,
    /// The key of the object.
    pub key: String,
    /// The value of the request.
    pub value: Edn,
    /// Whether it changes the state, so that its success proves a commit. Other tools do not say.
    pub writes: Option<bool>,
    /// The value of a `fail` or an `info`. A transaction that was aborted can have read messages before.
    #[serde(skip)]
    pub partial: Option<Edn>,
}

impl Op {
    /// Returns the key of the object. Returns `None` for a transaction or a watch, which can access several
    /// keys.
    pub fn key(&self) -> Option<&str> {
        match self {
            Op::Read { key }
            | Op::Write { key, .. }
            | Op::Cas { key, .. }
            | Op::Delete { key }
            | Op::Append { key, .. }
            | Op::Add { key, .. }
            | Op::Enqueue { key, .. }
            | Op::Dequeue { key }
            | Op::Acquire { key }
            | Op::Release { key }
            | Op::Campaign { key }
            | Op::Resign { key }
            | Op::Renew { key }
            | Op::Drain { key } => Some(key),
            Op::Other(other) => Some(&other.key),
            Op::Txn { .. } | Op::Watch { .. } => None,
        }
    }

    /// Returns whether it is the plain read of a built-in workload, or any operation of a user's workload
    /// that does not write.
    pub fn is_read(&self) -> bool {
        if let Op::Other(other) = self {
            other.writes == Some(false)
        } else {
            matches!(self, Op::Read { .. })
        }
    }

    /// Like [`is_read`](Self::is_read), but also true for a transaction that only reads.
    pub fn is_read_only(&self) -> bool {
        match self {
            Op::Txn { ops } => ops.iter().all(|op| matches!(op, MicroOp::Read { .. })),
            _ => self.is_read(),
        }
    }

    /// Returns its key, or all keys of a transaction.
    pub fn keys(&self) -> Vec<&str> {
        match self {
            Op::Txn { ops } => ops.iter().map(MicroOp::key).collect(),
            _ => self.key().into_iter().collect::<Vec<_>>(),
        }
    }

    /// For an operation that has written, returns a key whose reads must show that. For a transaction, it is
    /// the key of the first append.
    pub fn written_key(&self) -> Option<&str> {
        match self {
            Op::Txn { ops } => ops.iter().find(|op| matches!(op, MicroOp::Append { .. })).map(MicroOp::key),
            _ => self.key(),
        }
    }

    /// Returns the name of the operation, as in the field `f` of its file.
    pub fn name(&self) -> &str {
        if let Op::Other(other) = self { &other.function } else { self.kind().name() }
    }

    /// Returns the kind of the operation, without its arguments.
    pub fn kind(&self) -> OpKind {
        match self {
            Op::Read { .. } => OpKind::Read,
            Op::Write { .. } => OpKind::Write,
            Op::Cas { .. } => OpKind::Cas,
            Op::Delete { .. } => OpKind::Delete,
            Op::Append { .. } => OpKind::Append,
            Op::Add { .. } => OpKind::Add,
            Op::Enqueue { .. } => OpKind::Enqueue,
            Op::Dequeue { .. } => OpKind::Dequeue,
            Op::Acquire { .. } => OpKind::Acquire,
            Op::Release { .. } => OpKind::Release,
            Op::Campaign { .. } => OpKind::Campaign,
            Op::Resign { .. } => OpKind::Resign,
            Op::Renew { .. } => OpKind::Renew,
            Op::Txn { .. } => OpKind::Txn,
            Op::Watch { .. } => OpKind::Watch,
            Op::Drain { .. } => OpKind::Drain,
            Op::Other(_) => OpKind::Other,
        }
    }
}

/// Formats the operation of a run like [`Values::request`].
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Values::default().request(self))
    }
}

/// One micro-operation of a transaction, written as in Jepsen. An append is `["append","x",1]`. A read is
/// `["r","x",null]` in a request and `["r","x",[1,2]]` in a reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "RawMicroOp", try_from = "RawMicroOp")]
pub enum MicroOp {
    /// Add to the end of a list.
    Append {
        /// The key of the list.
        key: String,
        /// The new last element.
        value: Value,
    },
    /// Read a list.
    Read {
        /// The key of the list.
        key: String,
        /// The elements; `None` in a request.
        values: Option<Vec<Value>>,
    },
}

impl MicroOp {
    /// Returns the key of the list.
    pub fn key(&self) -> &str {
        match self {
            MicroOp::Append { key, .. } | MicroOp::Read { key, .. } => key,
        }
    }
}

/// The JSON form of a [`MicroOp`]: the function, the key, and the argument or the value that was read.
type RawMicroOp = (String, String, Option<Argument>);

#[derive(Serialize)]
#[serde(untagged)]
enum Argument {
    One(Value),
    Many(Vec<Value>),
}

/// The derived implementation would copy each list into a tree first.
impl<'de> Deserialize<'de> for Argument {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl<'de> serde::de::Visitor<'de> for Visitor {
            type Value = Argument;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a whole number or a list of whole numbers")
            }

            fn visit_u64<E>(self, value: u64) -> Result<Argument, E> {
                Ok(Argument::One(value))
            }

            fn visit_seq<A: serde::de::SeqAccess<'de>>(self, list: A) -> Result<Argument, A::Error> {
                Vec::deserialize(serde::de::value::SeqAccessDeserializer::new(list)).map(Argument::Many)
            }
        }

        deserializer.deserialize_any(Visitor)
    }
}

impl From<MicroOp> for RawMicroOp {
    fn from(op: MicroOp) -> RawMicroOp {
        match op {
            MicroOp::Append { key, value } => ("append".to_owned(), key, Some(Argument::One(value))),
            MicroOp::Read { key, values } => ("r".to_owned(), key, values.map(Argument::Many)),
        }
    }
}

impl TryFrom<RawMicroOp> for MicroOp {
    type Error = ParseError;

    fn try_from((function, key, argument): RawMicroOp) -> Result<MicroOp, ParseError> {
        match (function.as_str(), argument) {
            ("append", Some(Argument::One(value))) => Ok(MicroOp::Append { key, value }),
            ("r", None) => Ok(MicroOp::Read { key, values: None }),
            ("r", Some(Argument::Many(values))) => Ok(MicroOp::Read { key, values: Some(values) }),
            ("append", _) => Err(ParseError("an append in a transaction needs one value".to_owned())),
            ("r", Some(Argument::One(_))) => {
                Err(ParseError("a read in a transaction has null or a list of values".to_owned()))
            }
            (unknown, _) => Err(ParseError(format!(
                "`{unknown}` is not an operation of a transaction; expected append or r"
            ))),
        }
    }
}

/// A kind of operation, as named in the field `f` of a history.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum OpKind {
    /// [`Op::Read`].
    Read,
    /// [`Op::Write`].
    Write,
    /// [`Op::Cas`].
    Cas,
    /// [`Op::Delete`].
    Delete,
    /// [`Op::Append`].
    Append,
    /// [`Op::Add`].
    Add,
    /// [`Op::Enqueue`].
    Enqueue,
    /// [`Op::Dequeue`].
    Dequeue,
    /// [`Op::Acquire`].
    Acquire,
    /// [`Op::Release`].
    Release,
    /// [`Op::Campaign`].
    Campaign,
    /// [`Op::Resign`].
    Resign,
    /// [`Op::Renew`].
    Renew,
    /// [`Op::Txn`].
    Txn,
    /// [`Op::Watch`].
    Watch,
    /// [`Op::Drain`].
    Drain,
    /// [`Op::Other`].
    Other,
}

impl OpKind {
    /// Returns the name of the kind in the field `f` of a history.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for OpKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The reply to a client after a successful operation (type `ok`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "kebab-case")]
pub enum Reply {
    /// The value that was read from a register or a counter; `null` if the key does not exist. Also the value
    /// of a counter that an addition returned.
    Read {
        /// The value.
        value: Option<Value>,
    },
    /// The elements that were read from a list or a set. The elements of a list are in the order of the list,
    /// and the elements of a set are in any order.
    ReadList {
        /// The elements; empty if the key does not exist.
        values: Vec<Value>,
    },
    /// The write took effect.
    Write,
    /// The compare-and-set took effect.
    Swapped,
    /// The compare-and-set had no effect, because the register did not hold the expected value.
    NotSwapped {
        /// The value that the register held instead of the expected value.
        seen: Option<Value>,
    },
    /// Like [`Reply::NotSwapped`], but the system did not return the value that the register held.
    Mismatch,
    /// The key was deleted.
    Delete,
    /// The element was added to the list.
    Append,
    /// The element was added to the set, or the amount to the counter.
    Add,
    /// The element was added to the queue.
    Enqueue,
    /// The removed element; `null` if the queue was empty.
    Dequeue {
        /// The element.
        value: Option<Value>,
    },
    /// The process has acquired the lock.
    Acquire,
    /// The process has released the lock.
    Release,
    /// The process was elected.
    Elected {
        /// The fencing token: a number that increases with each new leader. Other processes use the fencing
        /// token to reject requests of earlier leaders.
        token: Value,
    },
    /// The process led until it resigned.
    Resigned,
    /// The process no longer led when it resigned, because its session had expired at an unknown time.
    Deposed,
    /// The lease lasts at least for this time from the invocation.
    Renewed {
        /// The time in milliseconds.
        ttl_ms: u64,
    },
    /// The lease has ended.
    Expired,
    /// The transaction took effect.
    Txn {
        /// The micro-operations of the transaction, with the results of its reads.
        ops: Vec<MicroOp>,
    },
    /// All events from the requested revision up to the last event in this reply.
    Events {
        /// The events, in the order in which the client received them.
        events: Vec<WatchEvent>,
    },
    /// The watch was refused, because a compaction has discarded the requested revision.
    Compacted {
        /// The oldest revision from which a watch can start.
        revision: Revision,
    },
    /// The reply to an [`Op::Other`].
    #[serde(skip_deserializing)]
    Other {
        /// The value of the reply.
        value: Box<Edn>,
    },
}

/// Why an operation has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FailureReason {
    /// The reason for people. No verdict depends on it.
    #[serde(rename = "reason")]
    pub text: String,
    /// Whether the node reported success, but its response contains no valid result. The data of the node may
    /// be corrupt, so the run is not valid.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub invalid_response: bool,
    /// Whether the node gave a reply that neither the protocol nor the description declares. Faults cause
    /// many of these, but if a healthy cluster repeats them, the run is not valid.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undeclared: bool,
}

impl FailureReason {
    /// The text if another tool has recorded no error.
    pub const NOT_GIVEN: &str = "no reason given";

    /// Returns the reason for a response without a valid result.
    pub fn invalid_response(details: &str) -> Self {
        // The details may quote a response of many megabytes.
        let details = crate::text::log_lines::printable(details, 1000);
        Self { text: format!("invalid response: {details}"), invalid_response: true, undeclared: false }
    }

    /// Returns the reason for a reply whose meaning is unknown.
    pub fn undeclared(reply: impl Into<String>) -> Self {
        Self { undeclared: true, ..Self::from(reply) }
    }
}

impl<T: Into<String>> From<T> for FailureReason {
    fn from(text: T) -> Self {
        Self { text: text.into(), invalid_response: false, undeclared: false }
    }
}

/// The result of an operation, as far as the client knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Completion {
    /// The operation took effect.
    Ok(Reply),
    /// The operation had no effect and never will.
    Fail {
        /// The reason.
        #[serde(flatten)]
        reason: FailureReason,
    },
    /// The outcome is unknown: the operation may have taken effect already, may take effect later, or may
    /// never take effect.
    Info {
        /// The reason why the outcome is unknown.
        #[serde(flatten)]
        reason: FailureReason,
    },
}

/// One event of a history. A history lists the events in the order in which they were recorded, and their
/// times never decrease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A client is about to send a request.
    Invoke {
        /// The time just before the request was sent.
        time: Time,
        /// The client process.
        process: ProcessId,
        /// The node that receives the request.
        node: Option<NodeId>,
        /// The operation.
        op: Op,
    },
    /// A client received a reply or gave up.
    Complete {
        /// The time just after the client received the reply or gave up.
        time: Time,
        /// The client process.
        process: ProcessId,
        /// The node that received the request in the end, if that is not the node of the invocation.
        node: Option<NodeId>,
        /// The result.
        completion: Completion,
    },
    /// The nemesis injected or healed a fault.
    Fault {
        /// The time when the nemesis had collected all evidence of the injection or heal.
        time: Time,
        /// The time when the fault or heal started to take effect. `began` is never later than `time`,
        /// because the nemesis collects the evidence between these two times.
        began: Time,
        /// The number of the injection. The heal of an injection has the same number as the injection. `None`
        /// for the final heal of all faults.
        injection: Option<usize>,
        /// The name of the fault, as in `harness list faults`.
        fault: String,
        /// Whether the nemesis injected or healed the fault.
        action: FaultAction,
        /// The affected nodes.
        nodes: Vec<NodeId>,
        /// The outcome, with evidence.
        receipt: Receipt,
        /// The effect of the fault on the cluster from its injection to its heal. For a heal, the effect is
        /// empty.
        effect: Box<FaultEffect>,
    },
    /// The nemesis has gone on in its script.
    Script {
        /// When that ended.
        time: Time,
        /// When the event began.
        began: Time,
        /// What the nemesis has done.
        event: script::ScriptEvent,
    },
    /// A node exited on its own.
    UnexpectedExit {
        /// The time when the harness noticed the unexpected exit.
        time: Time,
        /// The node.
        node: NodeId,
        /// The exit status as text: `signal 6 (SIGABRT)`, `exit status 101`.
        status: String,
        /// Whether a panic or a crash of the node caused the exit. False if the node exited for another
        /// reason, for example because the disk was full.
        crash: bool,
        /// The message and the place with which the node ended; empty if its log shows none.
        cause: String,
        /// Why the node may have ended on purpose. The checker `crashes` decides whether that excuses the
        /// unexpected exit.
        intent: Option<ExitIntent>,
        /// The last lines of the node's log output.
        log: Vec<String>,
    },
    /// A node logged an error or a panic. Of the errors, a history contains at most one per node and second.
    NodeError {
        /// The time when the harness recorded the line.
        time: Time,
        /// The node.
        node: NodeId,
        /// Whether a thread of the node panicked. The process may still be running.
        panic: bool,
        /// The line of the log; for a panic, its message and place.
        text: String,
    },
    /// A process of a node crashed without a fault, and the node kept running.
    ChildCrash {
        /// The time when the harness recorded the crash.
        time: Time,
        /// The node.
        node: NodeId,
        /// The name of the process and the signal.
        text: String,
    },
    /// A node that used to sleep has computed for its recovery limit, without a pause, an answer or a fault.
    /// The run ends.
    Spin {
        /// The time when the limit had passed.
        time: Time,
        /// The node.
        node: NodeId,
        /// The last time at which the node was seen asleep, had answered, or was under a fault.
        began: Time,
        /// The CPU time that it has used since.
        cpu_ms: u64,
    },
    /// The system does not follow stepped time. The run ends.
    NotSteppable {
        /// The time when the harness recorded this.
        time: Time,
        /// The reason.
        text: String,
    },
    /// The nodes serve, but their logs show no leader. The run ends after its boot.
    NoVisibleLeader {
        /// The time when the harness gave up.
        time: Time,
        /// What the logs contain instead, and what to check.
        text: String,
    },
    /// A part of the harness has failed, such as its network or a faulty disk. The run cannot be judged.
    SandboxFailed {
        /// The time when the harness noticed this.
        time: Time,
        /// What has failed.
        text: String,
    },
    /// The machine was overloaded: the harness had to wait for a CPU or for the disk.
    Overload {
        /// The end of the measurement.
        time: Time,
        /// The end of the previous measurement.
        began: Time,
        /// How many times longer than usual a computation or a sync took.
        slowdown: u32,
    },
    /// The machine ran out of a resource. This event precedes the resulting exits.
    Shortage {
        /// The time of the measurement.
        time: Time,
        /// The resource.
        resource: Resource,
        /// How much was left, in bytes, threads or files.
        free: u64,
        /// The nodes that may have been refused the resource.
        nodes: Vec<NodeId>,
        /// Whether a node has grown by enough to be the cause.
        after_growth: bool,
    },
    /// A stepped run has ended.
    Stepped {
        /// The time of the event before it.
        time: Time,
        /// What a replay must know about the run.
        stepping: Box<Stepping>,
    },
    /// A stage of the run begins.
    Stage {
        /// The time when the stage begins.
        time: Time,
        /// The stage.
        stage: RunStage,
    },
}

/// What the harness knew about a node that ended by itself, and the rest of the history does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExitIntent {
    /// The cluster did not serve yet, so the node may have given up waiting for the others.
    Booting,
    /// Its disk had just returned an error.
    DiskError,
    /// The node had been removed from the cluster.
    Removed,
    /// The last line of its log matches `node.retry`.
    Retry,
}

/// The stages of a run, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunStage {
    /// Clients send operations while the nemesis injects faults.
    Drive,
    /// All faults have been healed, and clients continue to send operations. Every node must serve clients
    /// again.
    Recovery,
    /// Clients read every key through every node.
    FinalReads,
    /// The run has ended as planned. If a history does not contain the stage `End`, the run was interrupted.
    End,
}

/// What the nemesis did with a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultAction {
    /// The nemesis injected the fault.
    Inject,
    /// The nemesis healed the fault.
    Heal,
}
