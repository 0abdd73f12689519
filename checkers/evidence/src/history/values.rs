//! The values of a history, and how they and the operations are shown.
//!
//! The checkers work with numbers. If another tool recorded a different kind of value, such as a string or a
//! negative number, a number stands for it. The system under test does not interpret values, so any
//! one-to-one mapping gives the same verdict.

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

use super::{Completion, Edn, MicroOp, Op, Reply, Value, revisions};

/// The recorded values for which numbers stand. The table of a run is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    /// The recorded values, in the order of their numbers.
    forms: IndexSet<Edn, FxBuildHasher>,
}

/// The first number that stands for another value.
const OTHERS_FROM: Value = 1 << 63;

/// The maximum number of elements or ranges that are listed.
const LISTED_MAX: usize = 8;

/// The number of ranges that are shown at the beginning if the ranges in the middle are left out.
const BEGINNING: usize = 3;

impl Values {
    /// Returns the number of an integer that stands for itself, as those from 0 to 2⁶³ − 1 do.
    #[inline]
    pub fn own_number(integer: i128) -> Option<Value> {
        Value::try_from(integer).ok().filter(|number| *number < OTHERS_FROM)
    }

    /// Returns the number for a recorded value.
    pub fn number(&mut self, form: &Edn) -> Value {
        if let &Edn::Integer(integer) = form
            && let Some(number) = Values::own_number(integer)
        {
            return number;
        }
        let (position, _) = self.forms.insert_full(form.clone());
        OTHERS_FROM + position as u64
    }

    /// Like [`Values::number`], for the content of a register. Returns `None` for nil, unless nil already has
    /// a number.
    pub fn held(&mut self, form: &Edn) -> Option<Value> {
        (*form != Edn::Nil || self.forms.contains(form)).then(|| self.number(form))
    }

    /// Returns the value that was recorded; nil for `None`.
    pub fn form(&self, value: impl Into<Option<Value>>) -> Edn {
        let Some(value) = value.into() else { return Edn::Nil };
        self.other(value).cloned().unwrap_or(Edn::Integer(value.into()))
    }

    fn other(&self, value: Value) -> Option<&Edn> {
        self.forms.get_index(usize::try_from(value.checked_sub(OTHERS_FROM)?).ok()?)
    }

    /// Formats a value, for example `7`, `nil` or `"a"`.
    pub fn show(&self, value: impl Into<Option<Value>>) -> String {
        self.form(value).shown()
    }

    /// Formats the elements of a list, for example `[1 … 36, 38 … 40]`. A long list is shown as ranges, of
    /// which the middle ones can be left out. Workloads write consecutive values, so a gap between two ranges
    /// shows a missing element.
    pub fn list(&self, values: &[Value]) -> String {
        let is_long = values.len() > LISTED_MAX;
        let follows =
            |a: &Value, b: &Value| is_long && a.checked_add(1) == Some(*b) && self.other(*b).is_none();
        let mut listed: Vec<String> = Vec::new();
        for run in values.chunk_by(follows) {
            match run {
                [first, _, .., last] => listed.push(format!("{first} … {last}")),
                few => listed.extend(few.iter().map(|&value| self.show(value))),
            }
        }
        if listed.len() > LISTED_MAX {
            listed.splice(BEGINNING..listed.len() - (LISTED_MAX - BEGINNING), ["…".to_owned()]);
        }
        format!("[{}]", listed.join(", "))
    }

    /// Formats a request without its key, for example `cas 1 2`, because the surrounding text usually names
    /// the key.
    pub fn request(&self, op: &Op) -> String {
        let arguments = match op {
            Op::Write { value, .. }
            | Op::Append { value, .. }
            | Op::Add { value, .. }
            | Op::Enqueue { value, .. } => self.show(*value),
            Op::Cas { from, to, .. } => format!("{} {}", self.show(*from), self.show(*to)),
            Op::Watch { from } => format!("from {from}"),
            Op::Txn { ops } => self.micro_ops(ops),
            Op::Other(other) if other.value != Edn::Nil => other.value.shown(),
            _ => return op.name().to_owned(),
        };
        format!("{} {arguments}", op.name())
    }

    /// Formats the micro-operations of a transaction, for example `append x 1, r y [1, 2]`.
    pub fn micro_ops(&self, ops: &[MicroOp]) -> String {
        let micro_op = |op: &MicroOp| match op {
            MicroOp::Append { key, value } => format!("append {key} {}", self.show(*value)),
            MicroOp::Read { key, values: None } => format!("r {key}"),
            MicroOp::Read { key, values: Some(values) } => format!("r {key} {}", self.list(values)),
        };
        ops.iter().map(micro_op).collect::<Vec<_>>().join(", ")
    }

    /// Formats an operation with its result: `read → 5`.
    pub fn result(&self, op: &Op, completion: Option<&Completion>) -> String {
        let request = self.request(op);
        let result = match completion {
            Some(Completion::Fail { .. }) => return format!("{request} ✗"),
            Some(Completion::Info { .. }) | None => return format!("{request} ?"),
            Some(Completion::Ok(reply)) => match reply {
                Reply::Txn { ops } => return format!("txn {}", self.micro_ops(ops)),
                Reply::Read { value } | Reply::Dequeue { value } => self.show(*value),
                Reply::ReadList { values } => self.list(values),
                Reply::NotSwapped { seen } => format!("saw {}", self.show(*seen)),
                Reply::Mismatch => "refused".to_owned(),
                Reply::Elected { token } => format!("elected, token {}", self.show(*token)),
                Reply::Deposed => "deposed".to_owned(),
                Reply::Renewed { ttl_ms } => format!("renewed for {ttl_ms} ms"),
                Reply::Expired => "expired".to_owned(),
                Reply::Events { events } => revisions(events),
                Reply::Compacted { revision } => format!("compacted before {revision}"),
                Reply::Other { value } if !matches!(op, Op::Other(other) if other.value == **value) => {
                    value.shown()
                }
                _ => return request,
            },
        };
        format!("{request} → {result}")
    }

    /// Names a value and the number of other values: `7`, or `7 and 2 more` if there are 3 values in all.
    pub fn and_more(&self, first: Value, all: usize) -> String {
        if all > 1 { format!("{} and {} more", self.show(first), all - 1) } else { self.show(first) }
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_elements_are_listed_and_many_are_abbreviated() {
        assert_eq!(Values::default().list(&[]), "[]");
        assert_eq!(Values::default().list(&[1, 2, 3, 4, 5, 6, 7, 8]), "[1, 2, 3, 4, 5, 6, 7, 8]");
        assert_eq!(Values::default().list(&[1, 2, 3, 4, 5, 7, 8, 9, 20]), "[1 … 5, 7 … 9, 20]");
        assert_eq!(Values::default().list(&[1, 2, 3, 4, 5, 6, 8, 9, 7]), "[1 … 6, 8, 9, 7]");
        let odd: Vec<u64> = (0..40).map(|value| 2 * value).collect();
        assert_eq!(Values::default().list(&odd), "[0, 2, 4, …, 70, 72, 74, 76, 78]");
    }
}
