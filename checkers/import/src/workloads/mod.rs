//! The checkers for workloads that only other tools run. Their operations are [`Op::Other`], with the recorded values.

pub(crate) mod bank;
pub(crate) mod log;
pub(crate) mod long_fork;
pub(crate) mod monotonic;
mod progress;
pub(crate) mod unique_ids;

use checkers::history::{Edn, Op, Operation, Reply};

/// Access to the recorded values of an [`Op::Other`].
trait RecordedValues {
    /// Returns the value of the invocation.
    fn request(&self) -> &Edn;

    /// Returns the value of the completion, if the operation took effect.
    fn result(&self) -> Option<&Edn>;

    /// Returns whether the operation is a read of one object.
    fn is_read(&self) -> bool;
}

impl RecordedValues for Operation {
    fn request(&self) -> &Edn {
        if let Op::Other(other) = &self.op { &other.value } else { &Edn::Nil }
    }

    fn result(&self) -> Option<&Edn> {
        if let Some(Reply::Other { value }) = self.reply() { Some(value) } else { None }
    }

    fn is_read(&self) -> bool {
        matches!(self.op.name(), "read" | "get" | "r")
    }
}
