//! The models that a recorded history can be judged by, and the choice of a model for a history.

use std::fmt;
use std::str::FromStr;

use evidence::history::Object;
use evidence::text::ParseError;

use super::foreign::ForeignWorkload;
use super::stats::{OperationStats, Shape};

/// What the system under test promises about its operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ModelName {
    /// Registers with read, write, compare-and-set and delete.
    Register,
    /// A counter that clients read and add to.
    Counter,
    /// A set that is read as a whole and is linearizable.
    Set,
    /// A set that may return added elements late, but must not lose them.
    SetFull,
    /// A queue that returns its elements in the order in which they were added.
    FifoQueue,
    /// A queue that returns its elements in any order, each element once.
    UnorderedQueue,
    /// A queue that was emptied at the end: every added element must be returned.
    TotalQueue,
    /// A lock that one process holds at a time.
    Lock,
    /// An election with fencing tokens.
    Election,
    /// Lists with append, alone or in transactions.
    ListAppend,
}

/// All models with their names, other names that are accepted, and descriptions.
pub const MODELS: &[(ModelName, &str, &[&str], &str)] = &[
    (
        ModelName::Register,
        "register",
        &["cas-register", "kv"],
        "registers with read, write, compare-and-set, delete",
    ),
    (ModelName::Counter, "counter", &[], "a counter with reads and additions"),
    (ModelName::Set, "set", &[], "a set that is read as a whole; reads are linearizable"),
    (
        ModelName::SetFull,
        "set-full",
        &["g-set", "broadcast"],
        "a set that may show elements late, but never loses them",
    ),
    (ModelName::FifoQueue, "fifo-queue", &["queue"], "a queue that keeps the order of its elements"),
    (
        ModelName::UnorderedQueue,
        "unordered-queue",
        &[],
        "a queue without order; it returns each element once",
    ),
    (ModelName::TotalQueue, "total-queue", &[], "a queue that was emptied: each added element was returned"),
    (ModelName::Lock, "lock", &["mutex"], "a lock that is acquired and released in turn, by any process"),
    (ModelName::Election, "election", &[], "elections with fencing tokens"),
    (
        ModelName::ListAppend,
        "list-append",
        &["append", "list"],
        "lists with append, alone or in transactions",
    ),
];

impl ModelName {
    /// Returns the name, as on the command line.
    pub fn name(self) -> &'static str {
        MODELS.iter().find(|(model, ..)| *model == self).expect("every model is in the list").1
    }

    /// Returns the model that the operations of a recording show. The functions and the shape of the values
    /// determine the model. If several models fit, the function returns the one that promises the least about
    /// their order, because a correct system must not cause an alarm.
    pub(crate) fn from_stats(stats: &OperationStats<'_>, workload: Option<&str>) -> ModelName {
        // In the workloads of the harness, queues keep their order.
        if workload == Some("queue") {
            return ModelName::FifoQueue;
        }
        if !stats.micro_ops.is_empty() {
            return ModelName::ListAppend;
        }

        // Likewise, only the sets of the harness are known to show their elements at once.
        let set = if workload.is_some() { ModelName::Set } else { ModelName::SetFull };
        let has = |names: &[&str]| stats.has(names);
        let reads_collections = stats.replies.contains(&Shape::Collection);
        let only_reads = stats.has_only_reads();

        if has(&["drain"]) {
            ModelName::TotalQueue
        } else if has(&["enqueue", "dequeue"]) {
            ModelName::UnorderedQueue
        } else if has(&["acquire", "release", "lock", "unlock"]) {
            ModelName::Lock
        } else if has(&["campaign", "resign"]) {
            ModelName::Election
        } else if has(&["append"]) {
            ModelName::ListAppend
        } else if has(&["add", "broadcast"]) {
            if reads_collections { set } else { ModelName::Counter }
        } else if has(&["inc", "increment", "dec", "decrement", "subtract"]) {
            ModelName::Counter
        } else if !has(&["cas", "delete", "get", "put"]) && reads_collections && !stats.writes_collection {
            set
        } else if only_reads && stats.replies.iter().eq(&[Shape::Zero]) {
            ModelName::Counter
        } else {
            ModelName::Register
        }
    }

    /// Returns whether the model judges operations with this name.
    pub(crate) fn knows(self, function: &str) -> bool {
        let functions: &[&str] = match self {
            ModelName::Register => &["read", "get", "write", "put", "cas", "compare-and-set", "delete"],
            ModelName::ListAppend => &["txn", "r", "read", "get", "w", "write", "put", "append"],
            ModelName::Counter => &["read", "get", "add", "inc", "increment", "dec", "decrement", "subtract"],
            ModelName::Set | ModelName::SetFull => &["read", "get", "add", "broadcast", "write"],
            ModelName::FifoQueue | ModelName::UnorderedQueue | ModelName::TotalQueue => {
                &["enqueue", "dequeue", "drain"]
            }
            ModelName::Lock => &["acquire", "lock", "release", "unlock"],
            ModelName::Election => &["campaign", "resign"],
        };
        functions.contains(&function)
    }

    /// Returns the kind of object of the model.
    pub(crate) fn object(self) -> Object {
        match self {
            ModelName::Register => Object::Register,
            ModelName::Counter => Object::Counter,
            ModelName::Set | ModelName::SetFull => Object::Set,
            ModelName::FifoQueue | ModelName::UnorderedQueue | ModelName::TotalQueue => Object::Queue,
            ModelName::Lock => Object::Lock,
            ModelName::Election => Object::Election,
            ModelName::ListAppend => Object::List,
        }
    }
}

impl fmt::Display for ModelName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for ModelName {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        if let Some(workload) = ForeignWorkload::named(text) {
            return Err(ParseError(workload.to_string()));
        }
        let found = MODELS.iter().find(|(_, name, others, _)| *name == text || others.contains(&text));
        found.map(|(model, ..)| *model).ok_or_else(|| {
            let names: Vec<&str> = MODELS.iter().map(|(_, name, ..)| *name).collect();
            ParseError(format!("`{text}` is not a model; expected {}", names.join(", ")))
        })
    }
}
