//! Transactions over lists and registers, independent of the format of the history.

use std::collections::HashMap;

use crate::history::edn::Edn;
use crate::history::{Moment, NodeId, elements};

/// The position of a transaction in [`Transactions::list`].
pub(super) type TransactionId = usize;
/// The position of a key in [`Transactions::keys`].
pub(super) type Key = usize;

/// A value that was written or read, as a number. Equal values have equal numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Value(u32);

/// The transactions of a history, in the order of their invocations.
#[derive(Clone, Debug, Default)]
pub(super) struct Transactions {
    /// The name of the file that contains the history.
    pub(super) file: String,
    pub(super) list: Vec<Transaction>,
    pub(super) keys: Vec<String>,
    pub(super) values: Values,
    /// The initial value of every register. `None` for nil.
    pub(super) initial: Option<Value>,
}

/// One transaction.
#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub(super) process: u32,
    pub(super) node: Option<NodeId>,
    pub(super) invoked: Moment,
    /// The moment when the client received the reply or gave up.
    pub(super) completed: Option<Moment>,
    pub(super) outcome: Outcome,
    pub(super) steps: Vec<Step>,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    Aborted,
    /// The client does not know whether the transaction took effect.
    Unknown,
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Append {
        key: Key,
        value: Value,
    },
    Write {
        key: Key,
        value: Value,
    },
    /// A read of a list. The elements are `None` if the transaction did not commit.
    ReadList {
        key: Key,
        elements: Option<Vec<Value>>,
    },
    /// A read of a register. The value is `None` if the transaction did not commit.
    Read {
        key: Key,
        value: Option<Value>,
    },
}

impl Transaction {
    pub(super) fn has_committed(&self) -> bool {
        self.outcome == Outcome::Committed
    }

    pub(super) fn writes(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Append { .. } | Step::Write { .. }))
    }

    /// Returns the moment after which the transaction has no further effect. `None` if its outcome is unknown, because
    /// it can then take effect at any later time.
    pub(super) fn returned(&self) -> Option<Moment> {
        self.completed.filter(|_| self.outcome != Outcome::Unknown)
    }
}

/// The values of a history, by their numbers.
#[derive(Clone, Debug)]
pub(super) struct Values {
    numbers: HashMap<Edn, Value>,
    forms: Vec<Edn>,
}

impl Default for Values {
    fn default() -> Self {
        Values { numbers: HashMap::from([(Edn::Nil, Value::NIL)]), forms: vec![Edn::Nil] }
    }
}

impl Value {
    pub(super) const NIL: Value = Value(0);
}

impl Values {
    pub(super) fn number(&mut self, form: &Edn) -> Value {
        if let Some(&value) = self.numbers.get(form) {
            return value;
        }
        let value = Value(u32::try_from(self.forms.len()).expect("a file has fewer than 2³² values"));
        self.forms.push(form.clone());
        self.numbers.insert(form.clone(), value);
        value
    }

    /// Formats a value, for example `7`, `nil` or `"a"`.
    pub(super) fn show(&self, value: Value) -> String {
        self.forms[value.0 as usize].shown()
    }

    /// Formats the elements of a list in brackets.
    pub(super) fn show_list(&self, list: &[Value]) -> String {
        let number = |value: &Value| match &self.forms[value.0 as usize] {
            Edn::Integer(number) => u64::try_from(*number).ok(),
            _ => None,
        };
        match list.iter().map(number).collect::<Option<Vec<u64>>>() {
            Some(numbers) => elements(&numbers),
            None => {
                format!("[{}]", list.iter().map(|value| self.show(*value)).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

impl Transactions {
    /// Formats a step, for example `append x 1` or `r x [1, 2]`.
    pub(super) fn show(&self, step: &Step) -> String {
        match step {
            Step::Append { key, value } => format!("append {} {}", self.keys[*key], self.values.show(*value)),
            Step::Write { key, value } => format!("w {} {}", self.keys[*key], self.values.show(*value)),
            Step::ReadList { key, elements: Some(elements) } => {
                format!("r {} {}", self.keys[*key], self.values.show_list(elements))
            }
            Step::Read { key, value: Some(value) } => {
                format!("r {} {}", self.keys[*key], self.values.show(*value))
            }
            Step::ReadList { key, elements: None } | Step::Read { key, value: None } => {
                format!("r {}", self.keys[*key])
            }
        }
    }
}
